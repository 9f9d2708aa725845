//! A subscriber learns when it has the present state.

use wakeful::{OwnedEvent, Publisher, RegisterError, Transport};
use wakeful_testkit::fanout::WithQueue;
use wakeful_testkit::proxy::Proxy;
use wakeful_testkit::{Node, channel, claim, context, ms, pass_all, s, settle, until};

use super::retained::retaining;
use super::stream_ends::{direct, on};
use super::{
    expect, numbered_ends, publish, publish_together, publisher, step_until, story, subscribe, subscriber,
};

#[test]
fn the_event_follows_the_retained_records_of_a_connect_and_of_each_added_filter() {
    // After a reconnect, only a subscriber with `numbered()` is spared the retained records that it has.
    let repeated: &[_] =
        if wakeful_testkit::transport::is_all_direct() { &["t1=a", "t2=b", "u=c"] } else { &[] };
    for (end, repeated) in [
        (subscriber(true), repeated),
        (subscriber(true).keep_latest(), repeated),
        (subscriber(true).numbered(), &[]),
    ] {
        let (mut source, at) = retaining(publisher(true), 1 << 20);
        publish_together(&mut source, [("t1", "a"), ("t2", "b"), ("u", "c"), ("v", "d")]);
        let mut sink = subscribe(end.report_caught_up(), &at);
        expect(&mut source, &mut sink, &["ready", "t1=a", "t2=b", "caught up"]);
        for filter in [b"u", b"w", b"x"] {
            sink.engine.add_filter(&channel(), filter).unwrap();
        }
        sink.engine.remove_filter(&channel(), b"w").unwrap();
        expect(&mut source, &mut sink, &["u=c", "caught up u", "caught up x"]);

        sink.engine.set_publisher_endpoints(&channel(), &[]).unwrap();
        settle(&mut [&mut sink, &mut source]);
        story(&mut sink);
        publish(&mut source, "x", "e");
        sink.engine.set_publisher_endpoints(&channel(), &[at]).unwrap();
        expect(
            &mut source,
            &mut sink,
            &[&["ready"], repeated, &["x=e", "caught up u", "caught up x", "caught up"]].concat(),
        );
    }
}

#[test]
fn without_retained_records_the_event_proves_that_the_filter_is_in_force() {
    let (mut source, at) = direct(publisher(true));
    let mut sink = subscribe(subscriber(true).report_caught_up(), &at);
    expect(&mut source, &mut sink, &["ready", "caught up"]);
    sink.engine.add_filter(&channel(), b"u").unwrap();
    expect(&mut source, &mut sink, &["caught up u"]);
    publish(&mut source, "u", "first");
    expect(&mut source, &mut sink, &["u=first"]);
}

#[test]
fn a_publisher_without_markers_is_reported_and_a_classic_subscriber_is_refused() {
    let (mut source, at) = on(Transport::Libzmq, publisher(true).numbered());
    let mut sink = subscribe(subscriber(true).numbered().report_caught_up(), &at);
    expect(&mut source, &mut sink, &["ready", "unsupported"]);
    publish(&mut source, "t", "a");
    expect(&mut source, &mut sink, &["t=a"]);
    let refused = Node::new().engine.subscribe(subscriber(false).report_caught_up());
    assert_eq!(refused, Err(RegisterError::CatchUpNeedsNumbered));
}

#[test]
fn the_event_tells_the_run_even_if_no_record_comes() {
    let (mut source, at) = direct(publisher(true));
    let mut sink = subscribe(subscriber(true).report_caught_up(), &at);
    step_until(&mut source, &mut sink, "the event", |sink| sink.inbox.events.len() == 2);
    let OwnedEvent::CaughtUp { run, .. } = sink.events()[1] else { panic!() };
    assert_eq!(run, source.engine.last_sequence(&channel(), b"t").unwrap().run);
}

#[test]
fn a_publisher_behind_a_proxy_is_reported_as_unsupported_and_its_records_arrive() {
    let (mut source, at) = retaining(publisher(true).numbered(), 1 << 20);
    publish(&mut source, "t", "retained");
    let [upstream, downstream] = [zmq::XSUB, zmq::XPUB].map(|kind| context().socket(kind).unwrap());
    upstream.connect(at.as_str()).unwrap();
    downstream.bind("tcp://127.0.0.1:*").unwrap();
    let proxy = downstream.get_last_endpoint().unwrap().unwrap();
    claim(&proxy);
    let mut expect_through_proxy = |sink: &mut Node, lines: &[&str]| {
        step_until(&mut source, sink, "the events", |sink| {
            for (from, to) in [(&upstream, &downstream), (&downstream, &upstream)] {
                while let Ok(frames) = from.recv_multipart(zmq::DONTWAIT) {
                    to.send_multipart(frames, 0).unwrap();
                }
            }
            sink.inbox.events.len() >= lines.len()
        });
        assert_eq!(story(sink), lines);
    };
    let mut first = subscribe(subscriber(true).numbered().report_caught_up(), &proxy.parse().unwrap());
    expect_through_proxy(&mut first, &["ready", "unsupported", "t=retained"]);
    let mut second = subscribe(subscriber(true).numbered().report_caught_up(), &proxy.parse().unwrap());
    expect_through_proxy(&mut second, &["ready", "unsupported"]);
}

#[test]
fn the_event_waits_for_topics_that_were_dropped_during_the_replay() {
    let (mut source, at) = retaining(publisher(true).with_queue(10, 10_000), 1 << 30);
    let change_all =
        |source: &mut Node| (0..2_000).for_each(|it| publish(source, &format!("t{it}"), &"x".repeat(10_000)));
    change_all(&mut source);
    let mut sink = subscribe(subscriber(true).report_caught_up().with_queue(2, 10_000), &at);
    step_until(&mut source, &mut sink, "ready", |sink| !sink.inbox.events.is_empty());
    settle(&mut [&mut source]);
    assert!(source.engine.snapshot().subscribers[0].queued <= 20, "the marker does not hurry the replay");
    change_all(&mut source);
    let mut topics = std::collections::BTreeSet::new();
    until(&mut [&mut sink, &mut source], "the event", |nodes| {
        nodes[0].events().into_iter().any(|event| {
            if let OwnedEvent::Published { topic, .. } = &event {
                topics.insert(topic.clone());
            }
            matches!(event, OwnedEvent::CaughtUp { .. })
        })
    });
    assert_eq!(topics.len(), 2_000);
}

#[test]
fn a_filter_that_is_added_during_a_drain_is_reported_after_a_resume() {
    let (mut source, at) = retaining(publisher(true), 1 << 20);
    publish(&mut source, "u", "a");
    let mut sink = subscribe(subscriber(true).report_caught_up(), &at);
    expect(&mut source, &mut sink, &["ready", "caught up"]);
    sink.engine.drain(sink.now + s(40)).unwrap();
    pass_all(&mut [&mut sink], ms(600), ms(100));
    sink.engine.add_filter(&channel(), b"u").unwrap();
    sink.engine.resume().unwrap();
    expect(&mut source, &mut sink, &["u=a", "caught up u"]);
}

#[test]
fn a_second_connection_makes_up_for_the_records_that_the_first_has_lost() {
    for (kind, (publisher, subscriber)) in numbered_ends().enumerate() {
        let is_default = kind == 0 && wakeful_testkit::transport::is_all_direct();
        let (mut source, at) = retaining(publisher, 1 << 20);
        publish_together(&mut source, [("t", "a"), ("u", "b")]);
        let first = Proxy::to(&at);
        let mut sink = subscribe(subscriber.report_caught_up(), &first.endpoint);
        expect(&mut source, &mut sink, &["ready", "t=a", "caught up"]);
        sink.engine.set_publisher_endpoints(&channel(), &[first.endpoint.clone(), at.clone()]).unwrap();
        expect(&mut source, &mut sink, &["ready", "caught up"]);

        first.freeze();
        sink.engine.add_filter(&channel(), b"u").unwrap();
        settle(&mut [&mut sink, &mut source]);
        assert_eq!(story(&mut sink), [""; 0]);
        sink.engine.set_publisher_endpoints(&channel(), &[at]).unwrap();
        // A default subscriber's host clears its state at the loss, and so gets all of it again.
        let state: &[_] = if is_default { &["t=a", "u=b"] } else { &["u=b"] };
        expect(&mut source, &mut sink, &[&["retired"], state, &["caught up u"]].concat());
    }
}

#[test]
fn a_second_connection_takes_over_the_waiting_records_of_the_first() {
    let (mut source, at) = direct(publisher(true));
    let first = Proxy::to(&at);
    let mut sink = subscribe(subscriber(true).keep_latest(), &first.endpoint);
    expect(&mut source, &mut sink, &["ready"]);
    sink.engine.set_publisher_endpoints(&channel(), &[first.endpoint.clone(), at]).unwrap();
    expect(&mut source, &mut sink, &["ready"]);
    let topics: Vec<_> = (0..100).map(|topic| format!("t{topic}")).collect();
    publish_together(&mut source, topics.iter().map(|topic| (topic.as_str(), "a")));
    let mut seen = Vec::new();
    until(&mut [&mut source], "the newest record of each topic", |nodes| {
        let mut slow = wakeful::host_fn(|event, _| {
            if let wakeful::Event::Published { topic, parts, .. } = event {
                seen.push((topic == b"t99", parts.get(0).unwrap()[0]));
                wakeful_testkit::spend(ms(3));
            }
        });
        let _ = sink.engine.turn_at(sink.now, &mut slow);
        if !seen.is_empty() {
            first.freeze();
            sink.now += ms(100);
            // The first connection has timed out by then, and still has records.
            if seen.len() == 70 {
                publish(nodes[0], "t99", "b");
            }
        }
        seen.contains(&(true, b'b')) && seen.iter().filter(|it| !it.0).count() == 99
    });
    settle(&mut [&mut sink]);
    assert!(!story(&mut sink).contains(&"t99=a".into()));
    assert!(seen.iter().filter(|it| it.0).is_sorted());
}

/// Returns a publisher, a subscriber with two connections to it, and the frozen path of the first, which holds a record.
fn with_a_delayed_record(publisher: Publisher) -> (Node, Node, Proxy) {
    let (mut source, at) = direct(publisher);
    let first = Proxy::to(&at);
    let mut sink = subscribe(subscriber(true), &first.endpoint);
    expect(&mut source, &mut sink, &["ready"]);
    sink.engine.set_publisher_endpoints(&channel(), &[first.endpoint.clone(), at]).unwrap();
    expect(&mut source, &mut sink, &["ready"]);
    publish(&mut source, "t", "known");
    expect(&mut source, &mut sink, &["t=known"]);
    first.freeze();
    // The proxy may still pass on what it was about to read.
    source.engine.send_beacon(&channel()).unwrap();
    settle(&mut [&mut sink, &mut source]);
    publish(&mut source, "t", "delayed");
    (source, sink, first)
}

#[test]
fn a_drain_is_incomplete_if_no_counts_have_shown_what_a_standby_ignored_before_it_took_over() {
    let (mut source, mut sink, first) = with_a_delayed_record(publisher(true).numbered());
    pass_all(&mut [&mut sink, &mut source], ms(6_500), ms(250));
    publish(&mut source, "t2", "later");
    expect(&mut source, &mut sink, &["t2=later"]);
    first.thaw();
    sink.engine.drain(sink.now + s(40)).unwrap();
    pass_all(&mut [&mut sink, &mut source], s(2), ms(100));
    assert!(sink.events().iter().any(|event| matches!(event, OwnedEvent::Stopped { .. })));
    assert!(!sink.engine.is_drain_complete());
}

#[test]
fn an_agreed_standby_reports_what_it_ignored_when_it_takes_over() {
    wakeful_testkit::transport::pin(Transport::Direct);
    let (mut source, mut sink, first) = with_a_delayed_record(publisher(true));
    pass_all(&mut [&mut sink, &mut source], ms(6_500), ms(250));
    publish(&mut source, "t2", "later");
    settle(&mut [&mut source, &mut sink]);
    assert_eq!(story(&mut sink), ["t2=later", "t missed 1"]);
    first.thaw();
    sink.engine.drain(sink.now + s(40)).unwrap();
    pass_all(&mut [&mut sink, &mut source], s(2), ms(100));
    assert!(sink.engine.is_drain_complete());
}

#[test]
fn a_second_connection_whose_drain_has_ended_leaves_the_records_to_the_first() {
    let (mut source, mut sink, first) = with_a_delayed_record(publisher(true));
    sink.engine.drain(sink.now + s(40)).unwrap();
    pass_all(&mut [&mut sink, &mut source], s(12), ms(250));
    assert_eq!(story(&mut sink), [""; 0]);
    first.thaw();
    settle(&mut [&mut sink, &mut source]);
    assert!(story(&mut sink).contains(&"t=delayed".into()));
}
