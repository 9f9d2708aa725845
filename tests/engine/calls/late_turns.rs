//! Time-outs that meet unread input: what has arrived comes first, within a bound.

use std::cell::Cell;
use std::time::{Duration, Instant};

use wakeful::internal::OfferFlowControl;
use wakeful::internal::{TestClock, with_test_clock};
use wakeful::{Event, OwnedEvent, Pressure, RequestId, Target, Unanswered, host_fn};
use wakeful_testkit::mesh::{listening, mesh, mesh_pair, named, weight};
use wakeful_testkit::raw::{self};
use wakeful_testkit::steps::replied;
use wakeful_testkit::{
    Config, Node, arrive, channel, clock, ms, pair, rid, s, seeded, settle, spend, transport, until_ready,
    wait_until,
};

const REQUESTS: usize = 100;

fn ask(caller: &mut Node, to: Target<'_>) -> Vec<RequestId> {
    let asked = (0..REQUESTS).map(|_| caller.engine.request(to, &[b"?"], s(2)).unwrap()).collect();
    caller.flush();
    asked
}

/// Answers all requests but the first. Returns the events that the caller must get.
fn answer(server: &mut Node, asked: &[RequestId]) -> Vec<OwnedEvent> {
    settle(&mut [server]);
    let tokens = server.events().into_iter().filter_map(|event| match event {
        OwnedEvent::Request { token, .. } => Some(token),
        _ => None,
    });
    for token in tokens.skip(1) {
        server.engine.reply(token, &[b"!"]).unwrap();
    }
    asked[1..].iter().map(|request| replied(*request, b"!")).chain([timed_out(asked[0])]).collect()
}

fn timed_out(request: RequestId) -> OwnedEvent {
    OwnedEvent::Unanswered { request, why: Unanswered::TimedOut }
}

fn outcomes(caller: &mut Node) -> Vec<OwnedEvent> {
    caller.now += s(3);
    settle(&mut [caller]);
    caller
        .events()
        .into_iter()
        .filter(|event| matches!(event, OwnedEvent::Replied { .. } | OwnedEvent::Unanswered { .. }))
        .collect()
}

#[test]
fn a_late_turn_takes_the_replies_that_have_arrived_before_any_time_out() {
    let ((mut server, mut client), (mut a, mut b), (mut c, mut d)) = (pair(), mesh_pair(), mesh_pair());
    let (channel, mesh, [to_a, to_b]) = (channel(), mesh(), ["a", "b"].map(rid));
    for (caller, server, to) in [
        (&mut client, &mut server, Target::Channel(&channel)),
        (&mut a, &mut b, Target::Node(&mesh, &to_b)),
        (&mut d, &mut c, Target::Node(&mesh, &to_a)),
    ] {
        let asked = ask(caller, to);
        let expected = answer(server, &asked);
        settle(&mut [server]);
        assert_eq!(outcomes(caller), expected);
    }
}

#[test]
fn so_it_does_with_hundreds_of_replies_if_its_queue_holds_twice_as_many() {
    // Without flow control, no window holds them back.
    let builder = transport::builder(Config { queue_frames_max: 1_200, ..seeded() }).flow_control(false);
    let (mut server, at) = Node::server_with(Config { queue_frames_max: 1_200, ..seeded() }, "server");
    let mut client = Node::of(builder.build().unwrap()).dialling("client", &at);
    until_ready(&mut [&mut server, &mut client], 1);
    let asked: Vec<_> = (0..6).flat_map(|_| ask(&mut client, Target::Channel(&channel()))).collect();
    settle(&mut [&mut client, &mut server]);
    let expected = answer(&mut server, &asked);
    settle(&mut [&mut server]);
    assert_eq!(outcomes(&mut client), expected);
}

#[test]
fn so_does_a_host_whose_handler_outlasts_each_turn() {
    let (mut server, mut client) = pair();
    let asked = ask(&mut client, Target::Channel(&channel()));
    let (expected, mut events) = (answer(&mut server, &asked), Vec::new());
    settle(&mut [&mut server]);
    client.now += s(3);
    wait_until("all outcomes", || {
        let mut slow = host_fn(|event, _| {
            if let Event::Completed { .. } = event {
                events.push(OwnedEvent::from(event));
                spend(ms(3));
            }
        });
        let _ = client.engine.turn_at(client.now, &mut slow);
        events.len() == REQUESTS
    });
    assert_eq!(events, expected);
}

#[test]
fn so_does_a_node_that_has_answered_itself() {
    let (mut node, _) = Node::listens(listening("a").serve(named("work"), weight(100)));
    let asked = ask(&mut node, Target::MeshChannel(&mesh(), &named("work")));
    let expected = answer(&mut node, &asked);
    assert_eq!(outcomes(&mut node), expected);
}

/// A clock whose process can be stopped between the poll of a `wait` and the next reading, as by SIGSTOP.
#[derive(Debug)]
struct Stoppable;

thread_local! {
    static WHILE_STOPPED: Cell<Option<Box<dyn FnOnce()>>> = const { Cell::new(None) };
    static HAS_SLEPT: Cell<bool> = const { Cell::new(false) };
}

impl TestClock for Stoppable {
    fn now(&self) -> Instant {
        if let Some(happen) = HAS_SLEPT.take().then(|| WHILE_STOPPED.take()).flatten() {
            happen();
        }
        clock::now()
    }

    fn before_sleep(&self, _: Duration) {
        HAS_SLEPT.set(true);
    }
}

#[test]
fn replies_that_arrive_while_the_process_is_stopped_in_a_wait_do_not_time_out() {
    let (mut server, at) = Node::server("server");
    // The kit's waits would watch the descriptor, and then each turn polls anyway.
    let engine = with_test_clock(transport::builder(seeded()), &Stoppable).build().unwrap();
    let mut client = Node::at_present(engine).dialling("client", &at);
    let mut exchange = |client: &mut Node| {
        for _ in 0..10 {
            while client.engine.turn(&mut client.inbox).work_left {}
            settle(&mut [&mut server]);
        }
    };
    exchange(&mut client);
    let asked = ask(&mut client, Target::Channel(&channel()));
    exchange(&mut client);
    client.events();
    let (answers, answered) = std::sync::mpsc::channel();
    WHILE_STOPPED.set(Some(Box::new(move || {
        let expected = answer(&mut server, &asked);
        settle(&mut [&mut server]);
        spend(ms(2_050));
        answers.send((server, expected)).unwrap();
    })));
    client.engine.wait(Some(ms(1))).unwrap();
    while client.engine.turn(&mut client.inbox).work_left {}
    let (_server, expected) = answered.try_recv().unwrap();
    assert_eq!(outcomes(&mut client), expected);
}

#[test]
fn a_pause_puts_no_time_out_off() {
    let (mut server, mut client) = pair();
    let asked = ask(&mut client, Target::Channel(&channel()));
    answer(&mut server, &asked);
    client.engine.set_pressure(Pressure::Paused);
    assert_eq!(outcomes(&mut client), asked.into_iter().map(timed_out).collect::<Vec<_>>());
}

/// The client has a long queue. Behind a short one, libzmq's thread could let the socket run empty.
fn raw_pair() -> (raw::Raw, Node) {
    let mut server = raw::Raw::server("server");
    let config = Config { queue_frames_max: 1_000, ..seeded() };
    let mut client = Node::with(config).dialling("client", &server.endpoint);
    server.hello(&mut client);
    server.admit(&mut client);
    (server, client)
}

#[test]
fn a_reply_behind_late_ones_of_a_server_without_flow_control_has_arrived_too() {
    let (mut server, mut client) = raw_pair();
    let request = client.engine.request(&channel(), &[b"?"], s(2)).unwrap();
    let number = server.wait(&mut client, raw::CHANNEL_REQUEST).number();
    (0..400).for_each(|late| server.send(&raw::reply(u64::MAX - late, 0), &[]));
    server.send(&raw::reply(number, 0), &[b"!"]);
    arrive();
    assert_eq!(outcomes(&mut client), [replied(request, b"!")]);
}

#[test]
fn a_server_that_floods_puts_a_time_out_off_by_a_bounded_number_of_records() {
    let (mut server, mut client) = raw_pair();
    let request = client.engine.request(&channel(), &[b"?"], ms(100)).unwrap();
    let mut later = Vec::new();
    for _ in 0..=200 {
        client.engine.request(&channel(), &[b"?"], s(60)).unwrap();
        later.push(server.wait(&mut client, raw::CHANNEL_REQUEST).number());
    }
    let handled = |client: &Node| wakeful_testkit::steps::served(client, "server");
    let (before, mut sent) = (handled(&client), 0);
    client.now += ms(100);
    wait_until("the time-out", || {
        while sent < handled(&client) - before + 300 {
            sent += 1;
            // Only a reply to a pending request is worth waiting for.
            let pending = later.get(sent as usize / 10).filter(|_| sent % 10 == 0);
            server.send(&raw::reply(pending.copied().unwrap_or(u64::MAX - sent), 0), &[]);
        }
        arrive();
        let _ = client.turn();
        client.events().contains(&timed_out(request))
    });
    // The direct transport counts the bytes that have arrived.
    let expected = if client.is_direct() { 300..500 } else { 1_200..1_600 };
    assert!(expected.contains(&(handled(&client) - before)), "{}", handled(&client) - before);
}
