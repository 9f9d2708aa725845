//! The direct transport closes accepted connections, and each is a socket of its own.

use std::io::Write;

use wakeful::{Failure, LostReason, OwnedEvent, Pressure, RejectReason, Silence, Subscriber, Transport};
use wakeful_testkit::fanout::ticks;
use wakeful_testkit::raw::{ACK, PROBE, REJECT, REPLY, ack, channel_request, channel_send, probe, reject};
use wakeful_testkit::steps::{losses, lost, next_token, texts};
use wakeful_testkit::stream::{ALL, End, TCP, pass, ready, run};
use wakeful_testkit::zmtp::{Trap, large, record};
use wakeful_testkit::{CHANNEL, Config, Node, Watchdog, ms, s, seeded, settle, transport, until, until_lost};

use super::{Wire, hello, server, server_with};

fn close(node: &mut Node) {
    let id = node.engine.snapshot().connections[0].peer.connection();
    assert!(node.engine.close(id));
}

/// The peer never closes. Only a closed file descriptor makes the kernel reset its connection.
#[test]
fn a_verdict_a_close_and_a_protocol_error_each_free_the_place_and_the_file_descriptor() {
    let (mut node, at) = server_with(Config { connections_max: 1, ..seeded() });
    for reason in [LostReason::Silence(Silence::NoAnswer), LostReason::Closed, LostReason::Protocol] {
        let mut wire = Wire::ready(&mut node, &at, "peer");
        match reason {
            LostReason::Closed => close(&mut node),
            LostReason::Protocol => wire.write(&mut node, &record(&[b"no record"])),
            _ => (0..32).for_each(|_| _ = node.pass(ms(500))),
        }
        assert_eq!(wire.await_command(&mut node, REJECT), reject(14));
        wire.await_end(&mut node);
        assert_eq!(losses(&mut node), [reason]);
        let snapshot = node.engine.snapshot();
        assert_eq!((snapshot.connections.len(), snapshot.fenced_open, snapshot.unadmitted), (0, 0, 0));
        until(&mut [&mut node], "a reset", |_| wire.offer(b"x").is_none());
        assert_eq!(node.events(), []);
    }
}

#[test]
fn a_host_that_only_waits_and_turns_frees_the_file_descriptor_of_a_peer_that_says_nothing() {
    wakeful_testkit::in_real_time("the host follows the real clock");
    let (mut node, at) = server();
    let mut wire = Wire::ready(&mut node, &at, "peer");
    close(&mut node);
    let watchdog = Watchdog::new();
    while node.engine.turn(&mut node.inbox).next.is_some() {
        watchdog.check("a turn stays due");
        node.engine.wait(Some(s(1))).unwrap();
    }
    // No turn reads these bytes. So only a closed socket ends this wait.
    wakeful_testkit::wait_until("a reset", || wire.offer(b"x").is_none());
}

fn stopped_with_a_large_reply() -> (Node, Wire) {
    let (mut node, at) = server();
    let mut wire = Wire::ready(&mut node, &at, "peer");
    wire.write(&mut node, &record(&[&channel_request(1, CHANNEL), b"?"]));
    let token = next_token(&mut [&mut node]);
    node.engine.reply(token, &[&vec![7; 16 << 20]]).unwrap();
    // A drain gives the close time until its deadline.
    node.engine.drain(node.now + s(60)).unwrap();
    node.engine.stop(&mut node.inbox);
    (node, wire)
}

/// A socket that closes after the stop gives its buffers back.
#[test]
fn a_stopped_engine_sets_no_timer_to_free_spare_buffers() {
    let (mut node, mut wire) = stopped_with_a_large_reply();
    until(&mut [&mut node], "the end", |_| wire.read().has_ended);
    drop(wire);
    until(&mut [&mut node], "the last close", |nodes| nodes[0].engine.sockets().open == 0);
    settle(&mut [&mut node]);
    assert_eq!(node.engine.next_due(), None);
}

/// Input at a closed socket would reset the connection, and destroy what the kernel has not sent.
#[test]
fn the_last_records_reach_a_peer_that_goes_on_writing() {
    let (mut node, mut wire) = stopped_with_a_large_reply();
    until(&mut [&mut node], "the end", |_| {
        wire.offer(&record(&[&probe(3)]));
        wire.read().has_ended
    });
    let last: Vec<_> = wire.messages(usize::MAX).into_iter().filter(|it| it[0][3] != PROBE).collect();
    assert_eq!((last[0][0][3], last[0][1].len()), (REPLY, 16 << 20));
    assert_eq!(last.last().unwrap()[0][3], wakeful_testkit::raw::UPDATE, "the notice of the stop comes last");
}

#[test]
fn records_that_came_before_a_reset_are_delivered_although_a_write_has_failed() {
    let (mut node, at) = server();
    let mut wire = Wire::ready(&mut node, &at, "peer");
    let both = [record(&[&probe(2)]), record(&[&channel_send(CHANNEL), b"word"])];
    assert_eq!(wire.offer(&both.concat().repeat(300)), Some(300 * both.concat().len()));
    drop(wire);
    until_lost(&mut [&mut node]);
    let events = node.events();
    assert_eq!(texts(&events).len(), 300);
    assert!(matches!(events.last(), Some(OwnedEvent::Lost { reason: LostReason::Transport, .. })));
}

#[test]
fn a_full_table_closes_each_newcomer_and_answers_100_hellos_a_second() {
    let (mut node, at) = server_with(Config { connections_max: 1, ..seeded() });
    let first = Wire::ready(&mut node, &at, "first");
    let mut turned_away = |first_record: &[u8]| {
        let mut wire = Wire::met(&mut node, &at, "DEALER");
        wire.write(&mut node, first_record);
        wire
    };
    let mut wires = vec![turned_away(&record(&[&probe(1)]))];
    wires.extend((0..120).map(|_| turned_away(&hello("late"))));
    for wire in &mut wires {
        wire.await_end(&mut node);
    }
    assert_eq!(wires[0].input, b"");
    let answers: Vec<_> = wires.iter_mut().flat_map(|wire| wire.messages(usize::MAX)).collect();
    assert_eq!(answers, vec![[reject(12)]; 100]);
    assert_eq!(node.engine.snapshot().counters.refused, 120);
    drop(first);
    until_lost(&mut [&mut node]);
    Wire::ready(&mut node, &at, "late");
}

#[test]
fn endless_parts_a_record_above_the_limit_and_bad_zmtp_are_protocol_errors_before_the_record_is_complete() {
    let mut node = super::node_with(seeded());
    let server =
        wakeful::Server::new(CHANNEL.parse().unwrap(), "server".parse().unwrap(), wakeful_testkit::any());
    let at = node.serve(server.message_bytes_max(10_000));
    let head = [large(1, 12), channel_send(CHANNEL)].concat();
    let too_long = [large(1, 9000), vec![0; 9000], large(1, 9000)].concat();
    for (count, rest) in (1..).zip([b"\x01\0".repeat(255), too_long].into_iter().chain(bad_frames(10_000))) {
        let mut wire = Wire::ready(&mut node, &at, "peer");
        wire.write(&mut node, &[&head[..], &rest].concat());
        wire.await_end(&mut node);
        until_lost(&mut [&mut node]);
        assert_eq!(losses(&mut node), [LostReason::Protocol]);
        assert_eq!(node.engine.snapshot().counters.protocol_errors, count);
    }
}

/// Returns a frame above the limit, two with bad flags, and a malformed command.
fn bad_frames(bytes_max: u64) -> [Vec<u8>; 4] {
    [large(0, bytes_max + 1), b"\x08\0".to_vec(), b"\x05\0".to_vec(), b"\x04\x01\x09".to_vec()]
}

#[test]
fn a_publisher_that_breaks_zmtp_is_lost_for_that_after_its_earlier_records() {
    const ENVELOPE_BYTES_MAX: u64 = 32 << 10;
    let default = Subscriber::new(ticks()).filter(b"t").message_bytes_max(4096);
    // A subscriber that may get envelopes has room for a full one.
    let cases = [(default.clone().classic(), 2 * 4096), (default, ENVELOPE_BYTES_MAX)];
    for (subscriber, bad) in
        cases.into_iter().flat_map(|(it, limit)| bad_frames(limit).map(|bad| (it.clone(), bad)))
    {
        let (mut node, trap) = (super::node_with(seeded()), Trap::new());
        node.engine.subscribe(subscriber.publisher(trap.endpoint.clone())).unwrap();
        let mut stream = trap.met(&mut node);
        stream.write_all(&[record(&[b"t", b"valid"]), bad].concat()).unwrap();
        until(&mut [&mut node], "the loss", |nodes| {
            matches!(nodes[0].inbox.events.last(), Some(OwnedEvent::PublisherLost { .. }))
        });
        let events = node.events();
        assert!(matches!(
            events[1..],
            [OwnedEvent::Published { .. }, OwnedEvent::PublisherLost { reason: LostReason::Protocol, .. }]
        ));
        assert_eq!(node.engine.snapshot().counters.protocol_errors, 1);
    }
}

#[test]
fn in_a_pause_a_peer_without_credit_stops_only_its_own_connection() {
    let (mut node, at) = server_with(Config { pause_records_max: 10, ..seeded() });
    let [mut loud, mut quiet] = ["loud", "quiet"].map(|name| Wire::ready(&mut node, &at, name));
    node.engine.set_pressure(Pressure::Paused);
    loud.write(&mut node, &record(&[&channel_send(CHANNEL), b"loud"]).repeat(100));

    for _ in 0..40 {
        let _ = node.pass(ms(500));
        quiet.write(&mut node, &record(&[&probe(9)]));
        let records = std::iter::repeat_with(|| quiet.next(&mut node).remove(0));
        for asked in records.take_while(|head| head[3] != ACK).collect::<Vec<_>>() {
            quiet.write(&mut node, &record(&[&ack(u64::from_be_bytes(asked[5..].try_into().unwrap()))]));
        }
    }
    assert_eq!(lost(&node.events()), [("loud".to_owned(), LostReason::Silence(Silence::NoAnswerPaused))]);
    quiet.write(&mut node, &record(&[&channel_send(CHANNEL), b"quiet"]));
    node.engine.set_pressure(Pressure::Running);
    until(&mut [&mut node], "the held message", |nodes| texts(&nodes[0].inbox.events) == ["quiet"]);
}

/// libzmq reports the end of a connection before its last records can be read.
#[test]
fn a_dialler_on_libzmq_that_turns_late_learns_why_it_was_refused() {
    let (mut node, at) = server();
    node.engine.drain(None).unwrap();
    transport::pin(Transport::Libzmq);
    let mut client = Node::client("client", &at);
    wakeful_testkit::wait_until("the refusal", || {
        let _ = client.turn();
        settle(&mut [&mut node]);
        node.engine.snapshot().counters.refused > 0
    });
    until(&mut [&mut client], "the failure", |nodes| !nodes[0].inbox.events.is_empty());
    let refused = Failure::Refused(RejectReason::RuntimeNotServing);
    assert!(matches!(client.events()[..], [OwnedEvent::Failed { failure, .. }] if failure == refused));
}

/// A turn takes only a share of the records, and a second. So the backlog outlasts the time in which a peer must answer.
#[test]
fn a_long_backlog_of_a_peer_that_has_closed_is_delivered_without_a_verdict() {
    const RECORDS: usize = 1000;
    let (mut node, at) = server_with(Config { share_bytes_max: 4096, ..seeded() });
    let mut wire = Wire::ready(&mut node, &at, "peer");
    wire.write(&mut node, &record(&[&channel_send(CHANNEL), &[b'w'; 100]]).repeat(RECORDS));
    wire.stream.shutdown(std::net::Shutdown::Write).unwrap();
    let begin = node.now;
    while node.engine.snapshot().connections.len() == 1 {
        assert!(node.now < begin + s(6000), "no end");
        let _ = node.pass(s(1));
    }
    let events = node.events();
    assert!(node.now > begin + s(20), "the backlog is too short");
    assert_eq!(
        (texts(&events).len(), lost(&events)),
        (RECORDS, vec![("peer".to_owned(), LostReason::Transport)])
    );
}

/// Returns only when the sockets are closed. A dropped `End` would linger on another thread, and reset nothing.
fn drop_and_wait(mut end: End) {
    end.engine = transport::engine(seeded());
}

/// Over TCP, the receiver's first grant would reset the connection, and destroy what is still in the sender's kernel.
#[test]
fn a_receiver_that_has_stood_still_reads_what_the_kernel_of_a_closed_sender_has_kept() {
    transport::pin(Transport::Direct);
    for way in ALL {
        let [receiver, mut sender] = way.pair();
        sender.fill(60, 4000);
        drop_and_wait(sender);
        let mut ends = [receiver];
        pass(&mut ends, ms(400));
        run(&mut ends, |ends| !ends[0].host.lost.is_empty());
        assert_eq!((ends[0].host.messages, ends[0].host.lost[0].0), (60, LostReason::Orderly), "{way:?}");
    }
}

/// The first turn has no time for all sockets, so the time-outs set a watermark on one before its prefetch begins.
#[test]
fn time_outs_do_not_cost_the_replies_that_the_kernels_of_closed_servers_have_kept() {
    transport::pin(Transport::Direct);
    let (mut ends, endpoints): (Vec<_>, Vec<_>) = (0..3).map(|_| TCP[0].receiver()).unzip();
    ends.insert(0, TCP[0].sender(&endpoints));
    let mut ends = ready(ends);
    for _ in 0..600 {
        ends[0].request(1, ms(300)).unwrap();
    }
    run(&mut ends, |ends| ends[1..].iter().all(|server| server.host.tokens.len() == 200));
    for mut server in ends.drain(1..) {
        server.answer(4000);
        drop_and_wait(server);
    }
    pass(&mut ends, s(1));
    wakeful_testkit::clock::set_tick(ms(3));
    run(&mut ends, |ends| ends[0].host.lost.len() == 3);
    assert_eq!(ends[0].host.replies, 600);
}

/// After some of these numbers of turns, a time-out has set a watermark that is not reached yet.
#[test]
fn a_watermark_from_before_a_stall_does_not_cut_the_prefetch_short() {
    transport::pin(Transport::Direct);
    for turns in [2, 3, 6] {
        let (mut ends, endpoints): (Vec<_>, Vec<_>) = (0..3).map(|_| TCP[0].receiver()).unzip();
        ends.insert(0, TCP[0].sender(&endpoints));
        let mut ends = ready(ends);
        for _ in 0..3 {
            ends[0].request(1, ms(50)).unwrap();
        }
        ends[0].ask(600);
        run(&mut ends, |ends| ends[1..].iter().all(|server| server.host.tokens.len() == 201));
        let _unanswered: Vec<_> = ends[1..].iter_mut().map(|server| server.host.tokens.remove(0)).collect();
        for server in &mut ends[1..] {
            for token in server.host.tokens.drain(..30) {
                server.engine.reply(token, &[&[0; 1000]]).unwrap();
            }
            server.turn();
        }
        wakeful_testkit::arrive();
        wakeful_testkit::clock::set_tick(ms(3));
        ends[0].now = wakeful_testkit::clock::now() + ms(100);
        (0..turns).for_each(|_| ends[0].turn());
        wakeful_testkit::clock::set_tick(ms(2) / 1000);
        for mut server in ends.drain(1..) {
            server.answer(4000);
            drop_and_wait(server);
        }
        pass(&mut ends, s(1));
        run(&mut ends, |ends| ends[0].host.lost.len() == 3);
        assert_eq!(ends[0].host.replies, 600, "{turns} turns");
    }
}
