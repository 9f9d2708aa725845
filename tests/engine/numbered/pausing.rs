//! A subscriber with backpressure stops reading while its host has paused it, and does not watch that time.

use wakeful::{Event, HostState, OwnedEvent, Pressure, RegisterError, Registration, SendError, host_fn};
use wakeful_testkit::fanout::WithQueue;
use wakeful_testkit::mesh::{mesh, mesh_pair, named};
use wakeful_testkit::proxy::Proxy;
use wakeful_testkit::steps::next_token;
use wakeful_testkit::{Node, any_path, arrive, channel, fill_by, ms, pass_all, s, settle, until};

use super::stream_ends::{Drained, connect, direct, drain, publish_many};
use super::{
    broadcast, expect, hear, numbered_ends, pair, publish, publish_together, publisher, publisher_at, story,
    subscribe, subscriber,
};

fn set(sink: &mut Node, pressure: Pressure) {
    sink.engine.set_registration_pressure(&Registration::Subscriber(channel()), pressure).unwrap();
}

fn paused_pair(is_numbered: bool) -> (Node, Node) {
    let (source, mut sink) = pair(publisher(is_numbered), subscriber(is_numbered).backpressure());
    set(&mut sink, Pressure::Paused);
    (source, sink)
}

#[test]
fn a_rest_of_a_minute_loses_no_record_and_no_publisher() {
    for is_numbered in [false, true] {
        let (mut source, mut sink) = paused_pair(is_numbered);
        publish(&mut source, "t", "waits");
        pass_all(&mut [&mut source, &mut sink], s(60), s(1));
        assert!(sink.events().is_empty());
        set(&mut sink, Pressure::Running);
        pass_all(&mut [&mut source, &mut sink], s(20), s(1));
        assert_eq!(story(&mut sink), ["t=waits"]);
    }
}

#[test]
fn a_publisher_that_fell_silent_in_the_rest_gets_its_verdict_afterwards() {
    for is_numbered in [false, true] {
        let (_frozen, mut sink) = paused_pair(is_numbered);
        pass_all(&mut [&mut sink], s(60), s(1));
        set(&mut sink, Pressure::Running);
        pass_all(&mut [&mut sink], s(13), s(1));
        assert!(sink.events().is_empty());
        pass_all(&mut [&mut sink], ms(3_100), ms(100));
        assert_eq!(story(&mut sink), ["noRecord"]);
    }
}

#[test]
fn a_rest_does_not_let_a_second_connection_take_over() {
    let (mut source, at) = direct(publisher(true));
    let detour = Proxy::to(&at);
    let mut sink = subscribe(subscriber(true).backpressure().publisher(detour.endpoint.clone()), &at);
    expect(&mut source, &mut sink, &["ready", "ready"]);
    for rest in 0..4 {
        set(&mut sink, Pressure::Paused);
        publish_many(&mut source, 200, 1);
        pass_all(&mut [&mut source, &mut sink], s(2), s(1));
        // The standby discards its copies, while the host takes only the first of the others.
        set(&mut sink, Pressure::Running);
        let _ = sink.turn();
        set(&mut sink, Pressure::Paused);
        pass_all(&mut [&mut source, &mut sink], s(8), s(1));
        set(&mut sink, Pressure::Running);
        settle(&mut [&mut sink, &mut source]);
        assert_eq!(story(&mut sink), ["t=x"; 200], "rest {rest}");
    }
}

#[test]
fn short_pauses_do_not_keep_a_second_connection_from_taking_over() {
    let (mut source, at) = direct(publisher(true));
    let first = Proxy::to(&at);
    let mut sink = subscribe(subscriber(true).backpressure(), &first.endpoint);
    expect(&mut source, &mut sink, &["ready"]);
    sink.engine.set_publisher_endpoints(&channel(), &[first.endpoint.clone(), at]).unwrap();
    expect(&mut source, &mut sink, &["ready"]);
    first.freeze();
    for _ in 0..8 {
        pass_all(&mut [&mut source, &mut sink], s(1), ms(500));
        set(&mut sink, Pressure::Paused);
        pass_all(&mut [&mut source, &mut sink], ms(20), ms(20));
        set(&mut sink, Pressure::Running);
    }
    publish(&mut source, "t", "late");
    settle(&mut [&mut source, &mut sink]);
    assert_eq!(story(&mut sink), ["t=late"]);
}

#[test]
fn short_pauses_do_not_hide_a_dead_publisher() {
    let (_frozen, mut sink) = paused_pair(true);
    for _ in 0..32 {
        pass_all(&mut [&mut sink], ms(500), ms(250));
        set(&mut sink, Pressure::Running);
        pass_all(&mut [&mut sink], ms(100), ms(50));
        set(&mut sink, Pressure::Paused);
    }
    assert_eq!(story(&mut sink), ["noRecord"]);
}

#[test]
fn the_last_records_of_a_publisher_that_has_closed_wait_for_the_end_of_the_rest() {
    for (is_numbered, reason) in [(false, "transport"), (true, "orderly")] {
        let (mut source, mut sink) = paused_pair(is_numbered);
        publish(&mut source, "t", "last");
        drop(source.into_engine());
        pass_all(&mut [&mut sink], s(60), s(1));
        sink.inbox.events.retain(|it| !matches!(it, OwnedEvent::PublisherDisconnected { .. }));
        assert!(sink.events().is_empty());
        set(&mut sink, Pressure::Running);
        pass_all(&mut [&mut sink], ms(50), ms(10));
        hear(&mut sink, &["t=last", reason]);
    }
}

#[test]
fn a_pause_in_the_handler_holds_the_rest_of_a_batch() {
    for (publisher, subscriber) in numbered_ends() {
        let (mut source, mut sink) = pair(publisher, subscriber.backpressure());
        publish_together(&mut source, [("t", "a"), ("t", "b"), ("t", "c")]);
        settle(&mut [&mut source]);
        for expected in [b"a", b"b", b"c"] {
            let mut got = Vec::new();
            let mut host = host_fn(|event, outbox| {
                let Event::Published { parts, .. } = event else { panic!("{event:?}") };
                got.push(parts[0].to_vec());
                outbox
                    .set_registration_pressure(&Registration::Subscriber(channel()), Pressure::Paused)
                    .unwrap();
            });
            for _ in 0..20 {
                arrive();
                let _ = sink.engine.turn_at(sink.now, &mut host);
            }
            assert_eq!(got, [expected]);
            set(&mut sink, Pressure::Running);
        }
    }
}

#[test]
fn a_pause_holds_up_the_publisher_and_nothing_else_in_its_engine() {
    let (mut source, at) = direct(publisher(true).with_queue(4, 1 << 20));
    let (mut client, mut sink) = mesh_pair();
    sink.engine
        .subscribe(
            subscriber(true).backpressure().publisher(at).with_queue(2, 1 << 20).on(sink.engine.transport()),
        )
        .unwrap();
    expect(&mut source, &mut sink, &["ready"]);
    set(&mut sink, Pressure::Paused);
    let (frame, mut accepted) = (vec![0; 1 << 20], 0);
    while source.engine.try_publish(&channel(), b"t", &[&frame]) != Err(SendError::WouldBlock) {
        accepted += 1;
        assert!(accepted < 100);
        settle(&mut [&mut source, &mut sink]);
    }
    client.engine.request((&mesh(), &named("work")), &[b"?"], s(60)).unwrap();
    let _unanswered = next_token(&mut [&mut sink, &mut client]);
    assert!(sink.events().is_empty());
    set(&mut sink, Pressure::Running);
    until(&mut [&mut sink, &mut source], "all frames", |nodes| nodes[0].inbox.events.len() == accepted);
    assert!(sink.events().iter().all(|it| matches!(it, OwnedEvent::Published { .. })));
}

#[test]
fn a_drain_waits_for_the_end_of_the_pause() {
    for is_numbered in [false, true] {
        let (mut source, mut sink) =
            connect(direct(publisher(is_numbered)), subscriber(is_numbered).backpressure());
        set(&mut sink, Pressure::Paused);
        publish(&mut source, "t", "waits");
        settle(&mut [&mut source]);
        sink.engine.drain(sink.now + s(40)).unwrap();
        pass_all(&mut [&mut source, &mut sink], s(20), s(1));
        assert_eq!(sink.engine.snapshot().host, HostState::Draining);
        set(&mut sink, Pressure::Running);
        assert_eq!(drain(&mut sink, ms(50), ms(0), |_| settle(&mut [&mut source])), Drained::whole(1));
    }
}

#[test]
fn a_drain_does_not_release_a_producer_that_waits() {
    // TCP's buffers grow while they are read, which would also make room for the producer.
    let feed = publisher_at(any_path(), true);
    let source = direct(feed.require_subscribers(1).with_queue(4, 100_000));
    let (mut source, mut sink) = connect(source, subscriber(true).backpressure().with_queue(2, 100_000));
    settle(&mut [&mut sink, &mut source]);
    let record = vec![0; 100_000];
    let produce = |source: &mut Node| {
        fill_by(|| {
            let _ = source.turn();
            let offers = std::iter::repeat_with(|| source.engine.try_publish(&channel(), b"t", &[&record]));
            offers.take_while(Result::is_ok).count()
        })
    };
    let (backlog, mut more) = (produce(&mut source), 0);
    let drained = drain(&mut sink, ms(50), ms(50), |_| more += produce(&mut source));
    assert_eq!(drained, Drained::whole((backlog + more) as u64));
    assert!(more < backlog / 4, "{more} after {backlog}");
}

#[test]
fn a_publisher_that_is_dialled_in_a_pause_becomes_ready_after_it() {
    let (mut source, at) = broadcast(publisher(true));
    let mut sink = subscribe(subscriber(true).backpressure(), &at);
    set(&mut sink, Pressure::Paused);
    pass_all(&mut [&mut source, &mut sink], s(60), s(1));
    assert!(sink.events().is_empty());
    set(&mut sink, Pressure::Running);
    expect(&mut source, &mut sink, &["ready"]);
}

#[test]
fn the_pressure_of_the_engine_still_delivers_published_records() {
    let (mut source, mut sink) = pair(publisher(true), subscriber(true).backpressure());
    sink.engine.set_pressure(Pressure::Paused);
    publish(&mut source, "t", "a");
    expect(&mut source, &mut sink, &["t=a"]);
}

#[test]
fn only_a_subscriber_with_the_setting_can_be_paused_and_it_cannot_keep_the_latest() {
    let mut sink = Node::new();
    let both = subscriber(true).backpressure().keep_latest();
    assert_eq!(sink.engine.subscribe(both), Err(RegisterError::BackpressureWithKeepLatest));
    sink.engine.subscribe(subscriber(true)).unwrap();
    let paused =
        sink.engine.set_registration_pressure(&Registration::Subscriber(channel()), Pressure::Paused);
    assert_eq!(paused, Err(RegisterError::NotApplicable));
}
