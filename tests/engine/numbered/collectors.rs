//! A publisher is not declared dead while its record is arriving, however slowly its subscriber reads.

use std::io::Write;
use std::time::Duration;

use wakeful::{Endpoint, Event, Pressure, Publisher, Registration, Subscriber, Transport, host_fn};
use wakeful_testkit::{Node, any_path, arrive, channel, ms, s, seeded, spend, transport, until, zmtp};

use super::wire::{RawPublisher, raw_pair_of, records, silent_raw_pair};
use super::{story, subscriber};

const PIECE_BYTES: usize = 4 << 10;

fn direct_node() -> Node {
    Node::of(transport::builder_on(Transport::Direct, seeded()).build().unwrap())
}

fn set(sink: &mut Node, pressure: Pressure) {
    sink.engine.set_registration_pressure(&Registration::Subscriber(channel()), pressure).unwrap();
}

#[test]
fn a_collector_that_takes_one_large_record_a_second_loses_none_of_30_producers() {
    const PRODUCERS: usize = 30;
    let payload = vec![0; 5_000_000];
    let mut collector = Subscriber::new(channel()).backpressure().filter(b"");
    let mut sources = Vec::new();
    for _ in 0..PRODUCERS {
        let mut source = direct_node();
        let publisher = Publisher::new(channel(), any_path()).require_subscribers(1);
        collector = collector
            .publisher(Endpoint::try_from(&source.engine.bind_publisher(publisher).unwrap()).unwrap());
        sources.push(source);
    }
    let mut sink = direct_node();
    sink.engine.subscribe(collector).unwrap();
    for source in &mut sources {
        until(&mut [source, &mut sink], "the collector", |nodes| {
            nodes[0].now += ms(15);
            nodes[0].engine.try_publish(&channel(), b"t", &[b"hello"]).is_ok()
        });
    }
    for source in &mut sources {
        (0..2).for_each(|_| source.engine.try_publish(&channel(), b"t", &[&payload]).unwrap());
    }
    let mut taken = 0;
    for _ in 0..10_000 {
        let before = taken;
        for source in &mut sources {
            let _ = source.turn();
        }
        let mut host = host_fn(|event, outbox| match event {
            Event::Published { parts, .. } if parts[0].len() == payload.len() => {
                taken += 1;
                outbox
                    .set_registration_pressure(&Registration::Subscriber(channel()), Pressure::Paused)
                    .unwrap();
            }
            Event::PublisherLost { reason, .. } => panic!("lost after {taken} records: {reason}"),
            _ => {}
        });
        let _ = sink.engine.turn_at(sink.now, &mut host);
        if taken > before {
            for _ in 0..10 {
                for source in &mut sources {
                    let _ = source.pass(ms(100));
                }
                let _ = sink.pass(ms(99));
            }
            set(&mut sink, Pressure::Running);
        }
        if taken == 2 * PRODUCERS {
            break;
        }
    }
    assert_eq!(taken, 2 * PRODUCERS);
    assert!(story(&mut sink).iter().all(|line| line == "ready" || line == "t=hello"));
}

/// Returns a raw publisher and its subscriber, on the transport that reads a record in parts.
fn raw_pair() -> (RawPublisher, Node) {
    transport::pin(Transport::Direct);
    raw_pair_of(subscriber(true).backpressure())
}

/// Writes one piece each half second, which the subscriber leaves unread for `unread` of that time. Returns the subscriber's last
/// event of the first round that has any, with its time.
fn trickle<'a>(pieces: impl Iterator<Item = &'a [u8]>, unread: Duration) -> Option<(String, Duration)> {
    trickle_to(raw_pair(), pieces, unread)
}

fn trickle_to<'a>(
    (mut raw, mut sink): (RawPublisher, Node),
    pieces: impl Iterator<Item = &'a [u8]>,
    unread: Duration,
) -> Option<(String, Duration)> {
    let began = sink.now;
    for piece in pieces.take(150) {
        set(&mut sink, Pressure::Paused);
        raw.0.write_all(piece).unwrap();
        arrive();
        let _ = sink.turn();
        let _ = sink.pass(unread);
        set(&mut sink, Pressure::Running);
        let _ = sink.turn();
        let _ = sink.pass(ms(500).saturating_sub(unread));
        if let Some(line) = story(&mut sink).pop() {
            return Some((line, sink.now - began));
        }
    }
    None
}

/// Returns a record that takes 40 s in pieces of 4 KiB, and the line of its event.
fn large_record() -> (Vec<u8>, String) {
    let text = "x".repeat(80 * PIECE_BYTES);
    (zmtp::record(&[b"t", &records(0, 0, &[&text])]), format!("t={text}"))
}

#[test]
fn a_large_record_may_take_long_but_a_publisher_that_stops_within_it_is_lost() {
    let (record, expected) = large_record();
    for unread in [ms(0), ms(400)] {
        let (line, time) = trickle(record.chunks(PIECE_BYTES), unread).unwrap();
        assert!(line == expected && time > s(40), "{line:.20} at {time:?}");
        let half = record.chunks(PIECE_BYTES).take(40).chain(std::iter::repeat(&b""[..]));
        let (line, time) = trickle(half, unread).unwrap();
        assert!(line == "noRecord" && time.abs_diff(s(20 + 15)) <= s(1), "{line:.20} at {time:?}");
    }
}

#[test]
fn neither_an_empty_socket_nor_commands_earn_time() {
    for piece in [&b""[..], &b"\x04\x07\x04PING\0\0".repeat(500)] {
        let (line, time) = trickle(std::iter::repeat(piece), ms(400)).unwrap();
        assert!(line == "noRecord" && time <= s(16), "{line} at {time:?}");
    }
}

#[test]
fn the_first_record_of_a_publisher_may_take_long_too() {
    transport::pin(Transport::Direct);
    let (record, expected) = large_record();
    let first_event = |bytes| {
        trickle_to(silent_raw_pair(subscriber(true).numbered().backpressure()), record.chunks(bytes), ms(0))
    };
    assert!(first_event(PIECE_BYTES).unwrap().0 == expected);
    assert_eq!(first_event(1).unwrap().0, "TimedOut");
}

/// Each turn finds only what a socket holds.
#[test]
fn a_host_that_works_for_a_second_between_its_turns_keeps_the_publisher_of_a_large_record() {
    let ((mut raw, mut sink), (record, expected)) = (raw_pair(), large_record());
    for piece in record.chunks(PIECE_BYTES) {
        raw.0.write_all(piece).unwrap();
        arrive();
        let _ = sink.pass(s(1));
    }
    assert!(story(&mut sink) == [expected]);
}

/// The large record arrives in the time of the handlers, as it does through a small socket.
#[test]
fn a_slow_handler_for_one_publisher_does_not_cost_another_its_large_record() {
    let (mut raw, mut sink) = raw_pair();
    let (mut source, at) = super::stream_ends::direct(super::publisher(true));
    let slow = sink.engine.snapshot().sources[0].source.endpoint().clone();
    sink.engine.set_publisher_endpoints(&channel(), &[slow, at]).unwrap();
    super::expect(&mut source, &mut sink, &["ready"]);
    let mut is_delivered = false;
    for piece in large_record().0.chunks(PIECE_BYTES).chain([&b""[..]]) {
        super::publish(&mut source, "t", "small");
        let _ = source.pass(s(1));
        arrive();
        let mut host = host_fn(|event, _| match event {
            Event::Published { parts, .. } if parts[0].len() > PIECE_BYTES => is_delivered = true,
            Event::Published { .. } => {
                raw.0.write_all(piece).unwrap();
                spend(s(1));
            }
            other => assert!(!matches!(other, Event::PublisherLost { .. }), "{other:?}"),
        });
        let _ = sink.engine.turn_at(sink.now, &mut host);
        sink.now += s(1);
        arrive();
        let _ = sink.engine.turn_at(sink.now, &mut host);
    }
    assert!(is_delivered);
}
