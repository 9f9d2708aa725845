//! Hosts with long frames or slow handlers, whose work does not fit the budget of a turn.

use std::time::Duration;

use wakeful::{EngineBuilder, Event, Server, SessionEvent, Transport, host_fn};
use wakeful_testkit::mesh::named;
use wakeful_testkit::{
    Config, Node, any, arrive, channel, clock, ms, rid, s, seeded, spend, transport, zmtp,
};

use super::builder;
use super::events::unanswered;
use crate::sessions::kit::{Rig, endpoint, listener};

/// Returns a builder without any choice of a budget.
fn unbudgeted() -> EngineBuilder {
    builder(false)
}

/// Runs a plain `turn` whose handler needs 1 ms for each event, and returns how many of them were `counted`.
fn slow_turn(node: &mut Node, counted: impl Fn(&Event<'_>) -> bool) -> usize {
    let mut count = 0;
    let mut slow = host_fn(|event, _| {
        count += usize::from(counted(&event));
        spend(ms(1));
    });
    node.engine.turn(&mut slow).polled().unwrap();
    count
}

/// Does `work`, and spends the rest of a frame outside the engine.
fn frame<T>(length: Duration, work: impl FnOnce() -> T) -> T {
    let end = clock::now() + length;
    let result = work();
    spend(end.saturating_duration_since(clock::now()));
    result
}

#[test]
fn time_outs_do_not_pile_up_at_60_hz_although_they_exceed_the_default_budget() {
    let mut node = Node::at_present(unbudgeted().build().unwrap());
    let (mut server, _) = unanswered(&mut node, 0, s(1));
    let mut open = 0;
    for _ in 0..300 {
        (0..5).for_each(|_| _ = node.engine.request(&named("back"), &[b"?"], ms(100)).unwrap());
        open += 5;
        open -= frame(s(1) / 60, || slow_turn(&mut node, |event| matches!(event, Event::Completed { .. })));
        arrive();
        server.poll();
        assert!(open <= 5 * 7, "{open} requests are more than those of 117 ms");
    }
}

#[test]
fn a_host_at_20_hz_hears_of_400_sessions_within_29_frames() {
    let mut rig = Rig::on(Node::at_present(unbudgeted().build().unwrap()), listener());
    let _players: Vec<_> = (0..400).map(|_| zmtp::connect(&endpoint(rig.address))).collect();
    clock::set_tick(Duration::from_micros(20));
    let is_opened = |event: &Event<'_>| matches!(event, Event::Session(SessionEvent::Opened { .. }));
    let opened = (0..29).map(|_| frame(ms(50), || slow_turn(&mut rig.node, is_opened)));
    assert_eq!(opened.sum::<usize>(), 400);
}

/// Returns a node for which 100 events wait once it has done `between` two turns.
fn with_events(builder: EngineBuilder, between: impl FnOnce(&mut Node)) -> (Node, impl Sized) {
    let mut node = Node::at_present(builder.build().unwrap());
    let (server, requests) = unanswered(&mut node, 100, s(60));
    slow_turn(&mut node, |_| true);
    between(&mut node);
    assert!(requests.into_iter().all(|request| node.engine.cancel(request)));
    (node, server)
}

#[test]
fn events_get_the_time_outside_the_engine_up_to_25_ms() {
    for (absence, events) in [(ms(0), 2..=3), (ms(10), 12..=13), (ms(800), 27..=28)] {
        let (mut node, _server) = with_events(unbudgeted(), |_| spend(absence));
        let count = slow_turn(&mut node, |_| true);
        assert!(events.contains(&count), "{count} after {absence:?}");
    }
}

#[test]
fn a_wait_earns_events_no_time() {
    let (mut node, _server) = with_events(unbudgeted(), |node| {
        (0..5).for_each(|_| node.engine.wait(Some(ms(10))).unwrap());
    });
    assert!(slow_turn(&mut node, |_| true) <= 3);
}

#[test]
fn events_keep_any_budget_that_the_host_has_chosen() {
    let by_config = transport::builder(Config { receiving_time_max: ms(1), ..seeded() }).strict_budget(false);
    for chosen in [builder(true), unbudgeted().receiving_time_max(ms(2)), by_config] {
        let (mut node, _server) = with_events(chosen, |_| spend(ms(50)));
        assert!(slow_turn(&mut node, |_| true) <= 2);
    }
    let (mut node, _server) = with_events(unbudgeted(), |_| spend(ms(50)));
    let begun = clock::now();
    let _ = node.engine.turn_for(ms(2), &mut host_fn(|_, _| spend(ms(1))));
    assert!(clock::now() - begun < ms(3));
}

const CROWD: usize = 200;

/// Returns a server at whose port a crowd waits, and which takes the time `step` for each accept.
fn slowly_accepting(step: Duration) -> (Node, impl Sized) {
    transport::pin(Transport::Direct);
    let mut node = Node::at_present(unbudgeted().build().unwrap());
    let at = node.serve(Server::new(channel(), rid("server"), any()));
    clock::set_tick(step);
    (node, (0..CROWD).map(|_| zmtp::connect(&at)).collect::<Vec<_>>())
}

fn has_accepted_all(node: &Node) -> bool {
    node.engine.sockets().open > CROWD
}

#[test]
fn a_host_at_2_hz_accepts_a_crowd_in_two_frames_however_often_it_turns_in_each() {
    for turns in 1..=3 {
        let (mut node, _crowd) = slowly_accepting(ms(1) / 2);
        for _ in 0..2 {
            frame(ms(500), || (0..turns).for_each(|_| _ = node.engine.turn_for(ms(2), &mut node.inbox)));
        }
        assert!(has_accepted_all(&node), "{turns} turns");
    }
}

#[test]
fn a_host_at_1_khz_gets_no_long_turn_for_a_crowd_even_after_a_stall() {
    let (mut node, _crowd) = slowly_accepting(ms(1) / 10);
    spend(s(3));
    assert!((0..1_000).any(|_| {
        let begun = clock::now();
        frame(ms(1), || _ = node.engine.turn_for(ms(1) / 5, &mut node.inbox));
        assert!(clock::now() - begun < ms(3));
        has_accepted_all(&node)
    }));
}

#[test]
fn a_long_job_in_the_handler_earns_a_crowd_its_time() {
    transport::pin(Transport::Direct);
    let (mut node, at) = super::serving(unbudgeted());
    let client = wakeful_testkit::raw::Raw::join("client", &at, &mut node);
    let _crowd: Vec<_> = (0..CROWD).map(|_| zmtp::connect(&at)).collect();
    client.message("job");
    arrive();
    clock::set_tick(ms(1) / 2);
    let mut working = host_fn(|event, _| {
        if matches!(event, Event::Message { .. }) {
            spend(ms(500));
        }
    });
    let _ = node.engine.turn_at(node.now, &mut working);
    assert!(has_accepted_all(&node));
}
