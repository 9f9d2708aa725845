//! `try_publish` waits for the subscribers that a publisher requires, so that their restarts lose nothing.

use wakeful::{Event, HostState, LostReason, OwnedEvent, RegisterError, SendError, Transport, host_fn};
use wakeful_testkit::fanout::WithQueue;
use wakeful_testkit::{Node, channel, context, ms, pass_all, s, seeded, settle, transport, until};

use super::backpressure::is_writable;
use super::stream_ends::{connect, direct};
use super::{expect, publish, publisher, subscribe, subscriber, unfiltered};

fn offer(source: &mut Node, topic: &str) -> Result<(), SendError> {
    source.engine.try_publish(&channel(), topic.as_bytes(), &[b"x"])
}

#[test]
fn a_record_is_refused_until_enough_subscribers_want_its_topic() {
    for is_numbered in [false, true] {
        let (mut source, at) = direct(publisher(is_numbered).require_subscribers(2));
        // Its two filters do not make this subscriber count twice.
        let mut first = subscribe(subscriber(is_numbered).filter(b"t1"), &at);
        expect(&mut source, &mut first, &["ready"]);
        settle(&mut [&mut first, &mut source]);
        assert_eq!(offer(&mut source, "t1"), Err(SendError::WouldBlock));
        publish(&mut source, "t1", "regardless");
        expect(&mut source, &mut first, &["t1=regardless"]);

        let mut second = subscribe(unfiltered(is_numbered).filter(b"u"), &at);
        expect(&mut source, &mut second, &["ready"]);
        settle(&mut [&mut second, &mut source]);
        source.events();
        assert_eq!(offer(&mut source, "t1"), Err(SendError::WouldBlock));
        second.engine.add_filter(&channel(), b"v").unwrap();
        settle(&mut [&mut second, &mut source]);
        assert!(!is_writable(&mut source), "a filter for other topics does not wake the host");

        second.engine.add_filter(&channel(), b"t").unwrap();
        until(&mut [&mut source, &mut second], "writable", |nodes| is_writable(nodes[0]));
        assert_eq!(offer(&mut source, "t1"), Ok(()));
        assert_eq!(offer(&mut source, "u"), Err(SendError::WouldBlock));
        expect(&mut source, &mut first, &["t1=x"]);
        expect(&mut source, &mut second, &["t1=x"]);

        drop(second);
        settle(&mut [&mut source]);
        assert_eq!(offer(&mut source, "t1"), Err(SendError::WouldBlock));
    }
}

#[test]
fn a_plain_sub_counts() {
    let (mut source, at) = direct(publisher(false).require_subscribers(1));
    assert_eq!(offer(&mut source, "t"), Err(SendError::WouldBlock));
    let plain = context().socket(zmq::SUB).unwrap();
    plain.set_subscribe(b"t").unwrap();
    plain.connect(wakeful_testkit::tls::through(&at).as_str()).unwrap();
    until(&mut [&mut source], "writable", |nodes| is_writable(nodes[0]));
    assert_eq!(offer(&mut source, "t"), Ok(()));
    source.flush();
    assert_eq!(plain.recv_multipart(0).unwrap(), [b"t", b"x"]);
}

#[test]
fn a_draining_subscriber_counts_until_its_cancel_and_is_reported_until_it_disconnects() {
    let source = direct(publisher(true).require_subscribers(1).report_subscribers());
    let (mut source, mut sink) = connect(source, subscriber(true));
    pass_all(&mut [&mut sink, &mut source], ms(100), ms(100));
    assert!(matches!(source.events()[..], [OwnedEvent::Subscribers { count: 1, .. }]));
    sink.engine.drain(sink.now + s(40)).unwrap();
    assert_eq!(offer(&mut source, "t"), Ok(()));
    pass_all(&mut [&mut sink], s(1), ms(100));
    pass_all(&mut [&mut source], s(1), ms(100));
    assert_eq!(offer(&mut source, "t"), Err(SendError::WouldBlock));
    assert!(source.events().is_empty());

    sink.engine.resume().unwrap();
    until(&mut [&mut source, &mut sink], "writable", |nodes| is_writable(nodes[0]));
    assert_eq!(offer(&mut source, "t"), Ok(()));
    expect(&mut source, &mut sink, &["t=x", "t=x"]);
}

/// Its drain would not wait for a publisher of which it has heard nothing.
#[test]
fn a_numbered_subscriber_counts_only_once_it_has_heard_from_the_publisher() {
    let (mut source, at) = direct(publisher(true).numbered().require_subscribers(1));
    let raw = context().socket(zmq::XSUB).unwrap();
    raw.set_rcvtimeo(30_000).unwrap();
    raw.connect(wakeful_testkit::tls::through(&at).as_str()).unwrap();
    let change = |number: u8| [1, 0].map(|kind| [&[kind][..], b"\x01ZLF1N\x00", &[number]].concat());
    for message in [&change(0)[..], &change(1), &[b"\x01t".to_vec()]].concat() {
        raw.send(message, 0).unwrap();
    }
    until(&mut [&mut source], "the filter", |nodes| {
        nodes[0].engine.snapshot().subscribers.iter().any(|it| it.filters == 1)
    });
    assert_eq!(offer(&mut source, "t"), Err(SendError::WouldBlock));
    let first_marker = raw.recv_multipart(0).unwrap();
    assert_eq!(first_marker[1][15..], [0, 0, 0, 3]);
    for message in change(1) {
        raw.send(message, 0).unwrap();
    }
    until(&mut [&mut source], "writable", |nodes| is_writable(nodes[0]));
    assert_eq!(offer(&mut source, "t"), Ok(()));
}

#[test]
fn more_subscribers_than_may_connect_cannot_be_required() {
    let refused =
        Node::new().engine.bind_publisher(publisher(true).subscribers_max(2).require_subscribers(3));
    assert!(matches!(&refused, Err(RegisterError::Setting(_))), "{refused:?}");
}

#[test]
fn a_publisher_on_libzmq_cannot_require_any() {
    let mut engine = transport::builder_on(Transport::Libzmq, seeded()).build().unwrap();
    let refused = engine.bind_publisher(publisher(true).require_subscribers(1));
    assert_eq!(refused, Err(RegisterError::RequireNeedsDirect));
}

#[test]
#[ignore = "computes very long"]
fn a_million_records_reach_a_reader_that_restarts_20_times() {
    const RECORDS: u32 = 1_000_000;
    const LIVES: u32 = 21;
    let (mut source, at) = direct(publisher(true).numbered().require_subscribers(1).with_queue(4, 4));
    let (mut sent, mut received) = (0_u32, 0_u32);
    for life in 1..=LIVES {
        let transport = [Transport::Direct, Transport::Libzmq][life as usize % 2];
        let mut sink = Node::of(transport::builder_on(transport, seeded()).build().unwrap());
        let end = subscriber(true).numbered();
        let end = if life % 3 == 0 { end.backpressure() } else { end };
        sink.engine.subscribe(end.publisher(at.clone())).unwrap();
        // The producer may run ahead only so far, or a drain could take all records before the last restart.
        let limit = RECORDS * life / LIVES;
        let (drains_at, mut has_stopped) = (if life < LIVES { sent + 1 } else { RECORDS }, false);
        until(&mut [&mut source], "the end of a drain", |nodes| {
            let mut outbox = nodes[0].engine.outbox();
            for _ in 0..300.min(limit - sent) {
                sent += u32::from(outbox.try_publish(&channel(), b"t", &[&sent.to_be_bytes()]).is_ok());
            }
            drop(outbox);
            let mut host = host_fn(|event, _| match event {
                Event::Published { parts, .. } => {
                    assert_eq!(parts[0], received.to_be_bytes());
                    received += 1;
                }
                Event::Stopped { .. } => has_stopped = true,
                Event::PublisherReady { .. } | Event::PublisherLost { reason: LostReason::Stopped, .. } => {}
                other => panic!("{other:?}"),
            });
            let _ = sink.engine.turn_at(sink.now, &mut host);
            match sink.engine.snapshot().host {
                HostState::Serving if received >= drains_at => {
                    sink.engine.drain(sink.now + s(40)).unwrap();
                }
                HostState::Draining => sink.now += ms(10),
                _ => {}
            }
            nodes[0].now += ms(1);
            has_stopped
        });
        assert!(sink.engine.is_drain_complete());
        assert_eq!(received, sent, "in life {life}");
        assert_eq!(received == RECORDS, life == LIVES);
    }
    source.events();
    source.engine.drain(source.now + s(40)).unwrap();
    pass_all(&mut [&mut source], s(1), ms(100));
    assert!(source.engine.is_drain_complete());
}
