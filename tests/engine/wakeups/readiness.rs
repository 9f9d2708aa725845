//! After a lost wake-up, a record would wait for ever.
//!
//! A loop that reads one socket until it is empty starves other sockets. A loop
//! that stops early may get no second event.

use std::time::Duration;

use wakeful::internal::OfferFlowControl;
use wakeful::{DueReason, Event, Outbox, OwnedEvent, Report, SendError};
use wakeful_testkit::transport;
use wakeful_testkit::*;

use super::follower::{Cause, Counts, Follower, Trigger, follow_until, rest};

const FLOOD: usize = 10_000;
const QUIET: usize = 500;

fn roomy() -> Config {
    Config { queue_frames_max: 10_000, ..seeded() }
}

/// Without credit, records wait in the transport.
fn engine(config: Config, has_credit: bool) -> wakeful::Engine {
    transport::builder(config).flow_control(has_credit).build().unwrap()
}

fn burst_arrives(trigger: Trigger) {
    let mut nodes: Vec<_> =
        (0..3).map(|_| Follower::of(engine(roomy(), false), trigger, Counts::default())).collect();
    let servers = [nodes[0].serve("server")];
    nodes[1].connect("flooder", &servers);
    nodes[2].connect("quiet", &servers);
    follow_until(&mut nodes, "all ready", |nodes| {
        nodes.iter().map(|node| node.host.ready).sum::<usize>() == 4
    });
    rest(&mut nodes);

    for (node, count) in [(2, QUIET), (1, FLOOD)] {
        for number in 0..count {
            let part: &[u8] = &number.to_be_bytes();
            let watchdog = Watchdog::new();
            // On a busy machine, libzmq's own thread may not have made room yet.
            while let Err(error) = nodes[node].engine.outbox().send(&channel(), &[part]) {
                assert!(error == SendError::WouldBlock && watchdog.has_time(), "{error}");
                std::thread::yield_now();
            }
        }
        flush_deferred(&mut nodes[node].engine);
    }
    // From here on neither client is turned, so both stay silent.
    arrive();
    let server = &mut nodes[0];
    let mut causes = Vec::new();
    let mut per_turn_max = 0;
    while server.host.from.len() < FLOOD + QUIET {
        let before = server.host.from.len();
        arrive();
        let Some(cause) = server.follow(Duration::ZERO) else { break };
        let came = &server.host.from[before..];
        if !came.is_empty() {
            causes.push(cause);
        }
        per_turn_max = per_turn_max.max(came.iter().filter(|from| **from == b"flooder").count());
    }
    assert_eq!(
        server.host.from.len(),
        FLOOD + QUIET,
        "every record must arrive by the descriptor and `work_left` alone"
    );
    assert!(!causes.contains(&Cause::Due), "no record may wait for a timer");
    assert!(
        causes.len() >= FLOOD / 64,
        "the cap must end a share each 64 records, not {} times in all",
        causes.len()
    );
    assert_eq!(per_turn_max, 64, "a whole share of 64 records must fit into a turn");
    let last_quiet = server.host.from.iter().rposition(|from| from == b"quiet").unwrap();
    assert!(last_quiet < FLOOD / 2, "the quiet peer must be served between batches, not at {last_quiet}");
}

/// Reported in tokio-rs/mio#45.
#[test]
fn a_level_triggered_host_gets_every_record_of_a_burst() {
    burst_arrives(Trigger::Level);
}

/// Reported in tokio-rs/mio#45.
#[test]
fn an_edge_triggered_host_gets_every_record_of_a_burst() {
    burst_arrives(Trigger::Edge);
}

/// Creates a connected server and client. Neither has anything to do before its next due time.
fn idle_pair(trigger: Trigger) -> Vec<Follower<Log>> {
    idle_pair_with(trigger, true)
}

fn idle_pair_with(trigger: Trigger, has_credit: bool) -> Vec<Follower<Log>> {
    let mut nodes: Vec<_> =
        (0..2).map(|_| Follower::of(engine(seeded(), has_credit), trigger, Log::default())).collect();
    // Without credit the tests fill the kernel's buffers. TCP's timers can make room in them much later.
    let at = if has_credit { any() } else { any_path() };
    let bound = nodes[0].engine.serve(wakeful::Server::new(channel(), rid("server"), at)).unwrap();
    nodes[1].connect("client", &[(&bound).try_into().unwrap()]);
    let is_ready =
        |node: &Follower<Log>| node.host.events.iter().any(|event| matches!(event, OwnedEvent::Ready { .. }));
    follow_until(&mut nodes, "both ready", |nodes| nodes.iter().all(is_ready));
    rest(&mut nodes);
    for node in &mut nodes {
        node.host.events.clear();
        assert!(!node.look(), "an idle engine's descriptor must be silent");
    }
    nodes
}

#[test]
fn after_repeated_turns_the_descriptor_shows_whether_work_is_left() {
    for trigger in [Trigger::Edge, Trigger::Level] {
        let mut nodes = idle_pair(trigger);
        let mut outbox = nodes[1].engine.outbox();
        (0..300).for_each(|_| outbox.send(&channel(), &[b"!"]).unwrap());
        drop(outbox);
        flush_deferred(&mut nodes[1].engine);
        arrive();
        let server = &mut nodes[0];
        for budget in [Duration::ZERO, Duration::ZERO, s(10)] {
            assert!(server.look());
            server.forget_edge();
            assert_eq!(server.engine.turn_for(budget, &mut server.host).work_left, budget.is_zero());
        }
        assert_eq!(server.host.events.len(), 300);
        assert!(!server.look());
    }
}

#[test]
fn a_request_between_turns_that_makes_the_next_due_time_earlier_wakes_the_host() {
    for trigger in [Trigger::Edge, Trigger::Level] {
        let mut nodes = idle_pair(trigger);
        let client = &mut nodes[1];
        let request = client.engine.outbox().request(&channel(), &[b"?"], ms(30)).unwrap();
        assert_eq!(
            client.follow(ms(100)),
            Some(Cause::Descriptor),
            "the descriptor must wake the host, because the next due time is now earlier"
        );
        let report = client.turn();
        let due = report.next.unwrap().at;
        // The time-out of a call between turns counts from the engine's clock.
        assert!(due <= clock::now() + ms(30), "the report must have the earlier time");
        client.now = due;
        assert_eq!(client.follow(Duration::ZERO), Some(Cause::Due));
        let ended = OwnedEvent::Unanswered { request, why: wakeful::Unanswered::TimedOut };
        assert_eq!(client.host.events, [ended]);
    }
}

#[test]
fn a_cancellation_between_turns_wakes_the_host_and_the_next_turn_reports_it() {
    for trigger in [Trigger::Edge, Trigger::Level] {
        let mut nodes = idle_pair(trigger);
        let client = &mut nodes[1];
        let request = client.engine.outbox().request(&channel(), &[b"?"], s(30)).unwrap();
        while client.follow(ms(20)).is_some() {}
        assert!(client.engine.outbox().cancel(request));
        assert_eq!(client.follow(ms(100)), Some(Cause::Descriptor));
        let ended = OwnedEvent::Unanswered { request, why: wakeful::Unanswered::Cancelled };
        assert_eq!(client.host.events, [ended]);
    }
}

#[test]
fn a_host_that_turns_only_when_due_gets_the_loss_of_a_peer() {
    for trigger in [Trigger::Edge, Trigger::Level] {
        let mut nodes = idle_pair(trigger);
        let mut server = nodes.remove(0);
        // Dropping the client's engine announces its stop and closes the connection. Whichever the server
        // notices first, its host must get the loss.
        drop(nodes);
        let watchdog = Watchdog::new();
        while server.host.events.is_empty() {
            watchdog.check("no loss");
            server.follow(ms(50));
            // Virtual time passes, as it does for a host that sleeps until the next due time.
            server.now += ms(1);
        }
        assert!(matches!(server.host.events[..], [OwnedEvent::Lost { .. }]), "{:?}", server.host.events);
    }
}

#[test]
fn records_sent_by_a_handler_leave_without_another_wake_up() {
    let mut nodes = idle_pair(Trigger::Edge);
    nodes[0].host.echo = true;
    let request = nodes[1].engine.outbox().request(&channel(), &[b"echo"], s(30)).unwrap();
    follow_until(&mut nodes, "a reply", |nodes| !nodes[1].host.events.is_empty());
    assert_eq!(nodes[1].host.events, [OwnedEvent::Replied { request, parts: vec![b"echo".to_vec()] }]);
}

/// Sends to the server until the queue stays full. Returns the number of accepted records.
fn fill(client: &mut Follower<Log>, part: &[u8]) -> usize {
    fill_by(|| {
        let sent = {
            let mut outbox = client.engine.outbox();
            std::iter::from_fn(|| outbox.send(&channel(), &[part]).ok()).count()
        };
        let _ = client.turn();
        sent
    })
}

/// A slot that comes free may cause no wake-up, so a waiting control record needs a timer. Large records never
/// wait in the engine, so only the control record can make this turn due.
#[test]
fn a_control_record_that_waits_for_room_in_a_full_queue_makes_the_next_turn_due() {
    let mut nodes = idle_pair_with(Trigger::Edge, false);
    fill(&mut nodes[1], &[7; 5_000]);

    nodes[1].engine.prepare().unwrap();
    let next = nodes[1].turn().next.unwrap();
    assert_eq!(next.reason, DueReason::QueueFull);
    assert!(next.at < nodes[1].now + ms(100), "the next attempt must come soon");
}

/// The queue to the server is full, so the last accepted records wait in the engine. They make the next turn
/// due. The host makes only the turns that are due, and every accepted record arrives.
#[test]
fn records_that_wait_for_room_in_a_full_queue_make_the_next_turn_due() {
    for trigger in [Trigger::Edge, Trigger::Level] {
        let mut nodes = idle_pair_with(trigger, false);
        let sent = fill(&mut nodes[1], b"a record");
        let next = nodes[1].turn().next.unwrap();
        assert_eq!(next.reason, DueReason::QueueFull);
        assert!(next.at < nodes[1].now + ms(100), "the next attempt must come soon");

        let mut came = 0;
        follow_until(&mut nodes, "the records that waited for room", |nodes| {
            let events = nodes[0].host.events.drain(..);
            came += events.filter(|event| matches!(event, OwnedEvent::Message { .. })).count();
            came == sent
        });
    }
}

/// The server makes no turn, so no slot comes free. At first a turn is due every millisecond. A peer that reads nothing
/// for longer must not keep the host that busy.
#[test]
fn records_for_a_peer_that_does_not_read_make_a_turn_due_every_50_ms_at_most() {
    let mut nodes = idle_pair_with(Trigger::Edge, false);
    let sent = fill(&mut nodes[1], b"a record");
    let client = &mut nodes[1];
    let mut due_within = |span| {
        let (end, mut turns) = (client.now + span, 0);
        loop {
            let next = client.turn().next.unwrap();
            if next.at > end {
                client.now = end;
                return turns;
            }
            (client.now, turns) = (next.at, turns + 1);
        }
    };
    due_within(ms(100));
    let turns = due_within(s(1));
    assert!((20..=30).contains(&turns), "{turns} turns in a second");

    let mut came = 0;
    follow_until(&mut nodes, "the records that waited for room", |nodes| {
        let events = nodes[0].host.events.drain(..);
        came += events.filter(|event| matches!(event, OwnedEvent::Message { .. })).count();
        came == sent
    });
}

#[test]
fn the_file_descriptor_is_silent_after_an_idle_turn() {
    for trigger in [Trigger::Edge, Trigger::Level] {
        let mut nodes = idle_pair(trigger);
        let mut nothing = |_: Event<'_>, _: &mut Outbox<'_>| {};
        for _ in 0..200 {
            let node = &mut nodes[0];
            let Report { work_left, .. } = node.engine.turn_at(node.now, &mut nothing);
            assert!(
                !work_left && !node.look(),
                "after an idle turn no work is left and the descriptor is silent"
            );
        }
    }
}

/// The engine has a server without clients, and a publisher that sends only a beacon every 5 s. So the engine
/// is rarely due.
#[test]
fn a_host_that_turns_when_due_has_no_stall_however_rarely_it_is_due() {
    let mut node = Node::at_present(transport::engine(seeded()));
    let any = || "tcp://127.0.0.1:0".parse().unwrap();
    node.engine.serve(wakeful::Server::new(channel(), rid("server"), any())).unwrap();
    node.engine.bind_publisher(wakeful::Publisher::new("ticks".parse().unwrap(), any())).unwrap();
    let _ = node.turn();
    let stalls = |node: &Node| {
        let is_stall = |event: &&wakeful::OwnedEvent| matches!(event, wakeful::OwnedEvent::Stalled { .. });
        (node.inbox.events.iter().filter(is_stall).count(), node.engine.snapshot().stalls)
    };
    for _ in 0..10 {
        let due = node.engine.next_due().expect("a beacon is due").at;
        let _ = node.pass(due.saturating_duration_since(node.now));
    }
    assert_eq!(stalls(&node), (0, 0));
    assert!(node.engine.snapshot().longest_gap > s(4));
    // A turn that comes later than it was due is a stall.
    let _ = node.pass(s(7));
    assert_eq!(stalls(&node), (1, 1));
}

/// For work that a call adds between turns, `next_due` can return the time of the last turn. The host's
/// lateness is measured only from the time at which it calls `next_due`.
#[test]
fn a_host_that_was_idle_and_then_connects_has_no_stall() {
    let mut node = Node::at_present(transport::engine(seeded()));
    let _ = node.turn();
    spend(ms(1_300));
    node.engine
        .connect(wakeful::Client::new(channel(), rid("client")).server("tcp://127.0.0.1:1".parse().unwrap()))
        .unwrap();
    // The turn begins at the time at which the host asks, so it cannot be late.
    node.now = clock::now();
    assert!(node.engine.next_due().is_some());
    let _ = node.turn();
    assert_eq!(node.engine.snapshot().stalls, 0);
    assert!(node.engine.snapshot().longest_gap > s(1));
}

#[test]
fn a_host_that_tries_a_taken_port_in_each_turn_does_not_wake_itself() {
    let (taken, _) = mute();
    let bind = format!("tcp://{}", taken.local_addr().unwrap());
    let mut node = Follower::new(seeded(), Trigger::Level, Counts::default());
    rest(std::slice::from_mut(&mut node));
    let refused =
        node.engine.listen_sessions(wakeful::SessionListener::new(channel(), bind.parse().unwrap()));
    assert!(matches!(refused, Err(wakeful::RegisterError::Io { .. })), "{refused:?}");
    assert!(!node.look());
}

/// A host that tries again after each wait would spin.
#[test]
fn a_refused_listener_ends_no_wait_and_leaves_no_socket() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let at = || format!("tcp://{}", taken.local_addr().unwrap()).parse().unwrap();
    let mut engine = transport::engine(seeded());
    for is_mesh in [false, true] {
        let is_refused = if is_mesh {
            let lanes = wakeful::Lanes { application: any(), completion: at() };
            engine.join(wakeful_testkit::mesh::plain("node").listen(lanes)).is_err()
        } else {
            engine.serve(wakeful::Server::new(channel(), rid("server"), at())).is_err()
        };
        let begun = std::time::Instant::now();
        engine.wait(Some(ms(50))).unwrap();
        assert!(is_refused && begun.elapsed() >= ms(50), "mesh: {is_mesh}");
        wakeful_testkit::wait_until("no socket is left", || {
            !engine.turn(&mut wakeful::Inbox::default()).work_left && engine.sockets().open == 0
        });
    }
}
