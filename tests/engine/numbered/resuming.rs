//! A subscriber that goes on after the start of a drain keeps its feed, or is told what it has missed.

use wakeful::{Event, HostState, OwnedEvent, Pressure, Publisher, Registration, Target, Transport, host_fn};
use wakeful_testkit::mesh::{count, mesh, mesh_pair};
use wakeful_testkit::proxy::Proxy;
use wakeful_testkit::steps::next_token;
use wakeful_testkit::{Node, channel, ms, mute, pass_all, s, settle, spend, transport};

use super::stream_ends::{connect, direct, drain};
use super::{broadcast, expect, pair, publish, publisher, story, subscribe, subscriber};

#[test]
fn the_feed_of_a_relocating_subscriber_lasts_as_long_as_its_calls() {
    for (is_numbered, start) in [(false, broadcast as fn(_) -> _), (true, broadcast), (true, direct)] {
        let (mut source, at) = start(publisher(is_numbered));
        let (mut sink, mut successor) = mesh_pair();
        sink.engine.subscribe(subscriber(is_numbered).publisher(at)).unwrap();
        expect(&mut source, &mut sink, &["ready"]);
        let rid = sink.peers()[0].parse().unwrap();
        sink.engine.relocate(sink.now + s(40)).unwrap();
        pass_all(&mut [&mut sink, &mut source, &mut successor], ms(33), ms(11));

        let mut open = None;
        for _ in 0..30 {
            sink.engine.request(Target::Node(&mesh(), &rid), &[b"state"], s(10)).unwrap();
            if let Some(earlier) = open.replace(next_token(&mut [&mut successor, &mut sink])) {
                successor.engine.reply(earlier, &[]).unwrap();
            }
            publish(&mut source, "t", "live");
            pass_all(&mut [&mut sink, &mut source, &mut successor], ms(100), ms(50));
        }
        assert_eq!(count(&sink.events(), |it| matches!(it, OwnedEvent::Published { .. })), 30);
        successor.engine.reply(open.unwrap(), &[]).unwrap();
        pass_all(&mut [&mut sink, &mut source, &mut successor], s(1), ms(50));
        assert!(sink.engine.is_drain_complete());
    }
}

#[test]
fn calls_that_the_feed_itself_causes_leave_time_for_a_complete_stop() {
    let (mut source, at) = direct(publisher(true));
    let (mut sink, mut successor) = mesh_pair();
    sink.engine.subscribe(subscriber(true).publisher(at)).unwrap();
    expect(&mut source, &mut sink, &["ready"]);
    let rid = sink.peers()[0].parse().unwrap();
    sink.engine.relocate(sink.now + s(3)).unwrap();
    let mut open = None;
    for _ in 0..60 {
        publish(&mut source, "t", "live");
        pass_all(&mut [&mut source, &mut sink, &mut successor], ms(50), ms(50));
        let earlier = open.take();
        if sink.events().iter().any(|it| matches!(it, OwnedEvent::Published { .. })) {
            sink.engine.request(Target::Node(&mesh(), &rid), &[b"record"], s(10)).unwrap();
            open = Some(next_token(&mut [&mut successor, &mut sink]));
        }
        if let Some(token) = earlier {
            successor.engine.reply(token, &[]).unwrap();
        }
    }
    assert!(sink.engine.is_drain_complete());
}

#[test]
fn a_call_that_ends_just_before_the_deadline_does_not_bring_the_feed_back() {
    for is_numbered in [false, true] {
        let (mut source, at) = direct(publisher(is_numbered));
        let (mut sink, mut successor) = mesh_pair();
        sink.engine.subscribe(subscriber(is_numbered).publisher(at)).unwrap();
        expect(&mut source, &mut sink, &["ready"]);
        publish(&mut source, "t", "known");
        expect(&mut source, &mut sink, &["t=known"]);
        let rid = sink.peers()[0].parse().unwrap();
        sink.engine.relocate(sink.now + s(3)).unwrap();
        pass_all(&mut [&mut source, &mut sink, &mut successor], ms(50), ms(50));
        sink.engine.request(Target::Node(&mesh(), &rid), &[b"state"], s(10)).unwrap();
        let token = next_token(&mut [&mut successor, &mut sink]);
        pass_all(&mut [&mut source, &mut sink, &mut successor], ms(2_600), ms(20));
        successor.engine.reply(token, &[]).unwrap();
        pass_all(&mut [&mut source, &mut sink, &mut successor], ms(400), ms(20));
        assert!(sink.engine.is_drain_complete() && !story(&mut sink).contains(&"closed".into()));
    }
}

#[test]
fn a_classic_subscriber_that_resumes_before_its_cancel_misses_nothing() {
    let (mut source, mut sink) = pair(publisher(false), subscriber(false));
    sink.engine.drain(sink.now + s(40)).unwrap();
    for tick in 0..20 {
        if tick == 5 {
            sink.engine.resume().unwrap();
        }
        publish(&mut source, "t", "live");
        pass_all(&mut [&mut source, &mut sink], ms(100), ms(100));
    }
    assert_eq!(story(&mut sink), ["t=live"; 20]);
}

#[test]
fn one_that_resumes_after_its_cancel_gets_its_backlog_and_then_reconnects() {
    let (mut source, mut sink) = pair(publisher(false), subscriber(false));
    sink.engine.drain(sink.now + s(40)).unwrap();
    let mut published = 0;
    while published == 0 || !sink.inbox.events.is_empty() {
        sink.events();
        publish(&mut source, "t", "live");
        published += 1;
        pass_all(&mut [&mut source, &mut sink], ms(50), ms(50));
    }
    assert_eq!(sink.engine.snapshot().host, HostState::Draining);
    sink.engine.resume().unwrap();
    pass_all(&mut [&mut source, &mut sink], s(6), ms(100));
    publish(&mut source, "t", "again");
    expect(&mut source, &mut sink, &["closed", "ready", "t=again"]);
}

/// Returns a publisher and its subscriber, which has taken back a drain that has skipped one record.
fn resumed(publisher: Publisher) -> (Node, Node) {
    let (mut source, mut sink) = connect(direct(publisher), subscriber(true));
    publish(&mut source, "t", "before");
    expect(&mut source, &mut sink, &["t=before"]);
    sink.engine.drain(sink.now + s(40)).unwrap();
    pass_all(&mut [&mut sink], ms(300), ms(100));
    settle(&mut [&mut source]);
    publish(&mut source, "t", "skipped");
    sink.engine.resume().unwrap();
    (source, sink)
}

#[test]
fn a_subscriber_that_resumes_with_a_backlog_has_its_filters_again_at_once() {
    transport::pin(Transport::Direct);
    let (mut source, mut sink) = connect(direct(publisher(true)), subscriber(true).backpressure());
    let input = Registration::Subscriber(channel());
    sink.engine.set_registration_pressure(&input, Pressure::Paused).unwrap();
    publish(&mut source, "t", "backlog");
    sink.engine.drain_registration(&input, None).unwrap();
    pass_all(&mut [&mut source, &mut sink], s(1), ms(100));
    sink.engine.resume_registration(&input).unwrap();
    pass_all(&mut [&mut source, &mut sink], ms(100), ms(100));
    publish(&mut source, "t", "meanwhile");
    sink.engine.set_registration_pressure(&input, Pressure::Running).unwrap();
    expect(&mut source, &mut sink, &["t=backlog", "t=meanwhile"]);
}

#[test]
fn one_that_has_had_a_record_without_a_number_reconnects_instead() {
    transport::pin(Transport::Direct);
    let (mut source, mut sink) = connect(direct(publisher(true)), subscriber(true));
    let long = "t".repeat(300);
    publish(&mut source, &long, "");
    expect(&mut source, &mut sink, &[&format!("{long}=")]);
    sink.engine.drain(sink.now + s(40)).unwrap();
    pass_all(&mut [&mut sink], ms(300), ms(100));
    sink.engine.resume().unwrap();
    pass_all(&mut [&mut source, &mut sink], s(1), ms(50));
    expect(&mut source, &mut sink, &["closed", "ready"]);
}

#[test]
fn a_drain_that_begins_before_that_reconnect_is_incomplete() {
    transport::pin(Transport::Direct);
    let (mut source, mut sink) = connect(direct(publisher(true)), subscriber(true).backpressure());
    let (input, long) = (Registration::Subscriber(channel()), "t".repeat(300));
    publish(&mut source, &long, "");
    expect(&mut source, &mut sink, &[&format!("{long}=")]);
    sink.engine.set_registration_pressure(&input, Pressure::Paused).unwrap();
    publish(&mut source, "t", "backlog");
    sink.engine.drain_registration(&input, None).unwrap();
    pass_all(&mut [&mut source, &mut sink], s(1), ms(100));
    sink.engine.resume_registration(&input).unwrap();
    pass_all(&mut [&mut source, &mut sink], ms(500), ms(100));
    publish(&mut source, "t", "skipped");
    sink.engine.drain(sink.now + s(20)).unwrap();
    sink.engine.set_registration_pressure(&input, Pressure::Running).unwrap();
    pass_all(&mut [&mut source, &mut sink], s(3), ms(50));
    assert!(matches!(sink.events().last(), Some(OwnedEvent::Stopped { is_complete: false, .. })));
}

#[test]
fn a_drain_after_a_long_pause_lets_no_standby_take_the_backlog_away() {
    transport::pin(Transport::Direct);
    let (mut source, at) = direct(publisher(true));
    let (second, input) = (Proxy::to(&at), Registration::Subscriber(channel()));
    let mut sink = subscribe(subscriber(true).backpressure(), &at);
    expect(&mut source, &mut sink, &["ready"]);
    sink.engine.set_publisher_endpoints(&channel(), &[at, second.endpoint.clone()]).unwrap();
    expect(&mut source, &mut sink, &["ready"]);
    for _ in 0..100 {
        publish(&mut source, "t", "backlog");
        source.flush();
    }
    settle(&mut [&mut source]);
    let mut handled = 0;
    let mut host = host_fn(|event, outbox| {
        spend(ms(1));
        handled += usize::from(matches!(event, Event::Published { .. }));
        if handled == 20 {
            outbox.set_registration_pressure(&input, Pressure::Paused).unwrap();
        }
    });
    (0..200).for_each(|_| _ = sink.engine.turn_at(sink.now, &mut host));
    pass_all(&mut [&mut source, &mut sink], s(8), ms(50));
    sink.engine.drain_registration(&input, None).unwrap();
    pass_all(&mut [&mut source, &mut sink], ms(200), ms(50));
    sink.engine.set_registration_pressure(&input, Pressure::Running).unwrap();
    pass_all(&mut [&mut source, &mut sink], s(3), ms(50));
    assert_eq!(sink.events().iter().filter(|it| matches!(it, OwnedEvent::Published { .. })).count(), 80);
}

#[test]
fn a_drain_right_after_the_end_of_the_active_connection_reports_what_the_standby_has_ignored() {
    transport::pin(Transport::Direct);
    let (mut source, at) = direct(publisher(true));
    let (first, (_listener, silent)) = (Proxy::to(&at), mute());
    let mut sink = subscribe(subscriber(true), &first.endpoint);
    expect(&mut source, &mut sink, &["ready"]);
    publish(&mut source, "t", "known");
    expect(&mut source, &mut sink, &["t=known"]);
    sink.engine.set_publisher_endpoints(&channel(), &[first.endpoint.clone(), at]).unwrap();
    expect(&mut source, &mut sink, &["ready"]);
    first.freeze();
    publish(&mut source, "t", "ignored");
    settle(&mut [&mut source, &mut sink]);
    first.leads_to(&silent);
    first.tear();
    first.thaw();
    expect(&mut source, &mut sink, &["transport"]);
    assert_eq!(drain(&mut sink, ms(50), ms(0), |_| settle(&mut [&mut source])).missed, 1);
}

#[test]
fn a_second_drain_is_incomplete_while_nothing_has_shown_what_the_first_has_skipped() {
    for has_counts in [false, true] {
        let (mut source, mut sink) = resumed(publisher(true).numbered());
        settle(&mut [&mut sink, &mut source]);
        if has_counts {
            source.engine.send_beacon(&channel()).unwrap();
        }
        let drained = drain(&mut sink, ms(50), ms(0), |_| settle(&mut [&mut source]));
        assert_eq!((drained.missed, drained.is_complete), (has_counts.into(), has_counts));
    }
}

#[test]
fn on_an_agreed_connection_a_second_drain_reports_at_once_what_the_first_has_skipped() {
    transport::pin(Transport::Direct);
    let (mut source, mut sink) = resumed(publisher(true));
    let drained = drain(&mut sink, ms(50), ms(0), |_| settle(&mut [&mut source]));
    assert_eq!((drained.missed, drained.is_complete), (1, true));
}
