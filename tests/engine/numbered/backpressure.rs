//! `try_publish` refuses a record that a queue would drop.

use wakeful::{Event, OwnedEvent, Publisher, SendError, Transport, host_fn};
use wakeful_testkit::fanout::WithQueue;
use wakeful_testkit::{Node, any_path, channel, settle, until};

use super::stream_ends::{connect, direct, on};
use super::{expect, publish, publisher, subscribe, subscriber};

/// Publishes until a refusal lasts. Returns how many records were accepted.
fn fill(source: &mut Node) -> u64 {
    let (payload, mut accepted) = (vec![0; 100_000], 0);
    until(&mut [source], "a lasting refusal", |nodes| {
        settle(nodes);
        nodes[0].events();
        let engine = &mut nodes[0].engine;
        let more = (0..100).map_while(|_| engine.try_publish(&channel(), b"t", &[&payload]).ok()).count();
        accepted += more as u64;
        more == 0
    });
    accepted
}

pub(super) fn is_writable(source: &mut Node) -> bool {
    source
        .events()
        .iter()
        .any(|it| matches!(it, OwnedEvent::Writable { channel: Some(name), .. } if *name == channel()))
}

#[test]
fn a_refusal_changes_nothing_and_concerns_only_the_topics_of_the_full_subscriber() {
    let (source, at) = direct(publisher(true).retain_latest(1 << 20).with_queue(20, 100_000));
    let (mut source, _frozen) = connect((source, at.clone()), subscriber(true).with_queue(2, 100_000));
    let accepted = fill(&mut source);
    assert_eq!(source.engine.try_publish(&channel(), b"t", &[b"refused"]), Err(SendError::WouldBlock));
    assert_eq!(source.engine.try_publish(&channel(), b"t2", &[b"refused"]), Err(SendError::WouldBlock));
    assert_eq!(source.engine.last_sequence(&channel(), b"t").unwrap().number, accepted);
    assert_eq!(source.engine.try_publish(&channel(), b"u", &[b"taken"]), Ok(()));

    let mut other = subscribe(super::unfiltered(true).filter(b"t2").filter(b"u"), &at);
    expect(&mut source, &mut other, &["ready", "u=taken"]);
    let snapshot = source.engine.snapshot();
    assert_eq!(snapshot.subscribers.iter().map(|it| it.is_full).collect::<Vec<_>>(), [true, false]);
    assert_eq!(snapshot.counters.published_dropped, 0);
    publish(&mut source, "t2", "regardless");
    expect(&mut source, &mut other, &["t2=regardless"]);
}

#[test]
fn writable_follows_when_the_subscriber_reads_removes_its_filter_or_leaves() {
    let remedies: [fn(&mut Option<Node>); 3] = [
        |sink| _ = sink.as_mut().unwrap().pass(std::time::Duration::ZERO),
        |sink| {
            let sink = sink.as_mut().unwrap();
            sink.engine.remove_filter(&channel(), b"t").unwrap();
            sink.flush();
        },
        |sink| *sink = None,
    ];
    for remedy in remedies {
        let (mut source, sink) =
            connect(direct(publisher(true).with_queue(20, 100_000)), subscriber(true).with_queue(2, 100_000));
        fill(&mut source);
        let mut sink = Some(sink);
        until(&mut [&mut source], "room", |nodes| {
            remedy(&mut sink);
            is_writable(nodes[0])
        });
        assert_eq!(source.engine.try_publish(&channel(), b"t", &[]), Ok(()));
    }
}

/// Records that share an outbox are staged until it is dropped, or with deferred flushing until the next turn.
#[test]
fn writable_does_not_come_for_a_reserve_that_staged_records_have_taken() {
    // Only the buffers of a path stay full.
    let source = direct(Publisher::new(channel(), any_path()).with_queue(40, 5_000));
    let (mut source, mut sink) = connect(source, subscriber(false).with_queue(2, 5_000));
    let flood = "x".repeat(5_000);
    // The queue holds 80 records, of which 10 are its reserve.
    until(&mut [&mut source], "a long queue", |nodes| {
        publish(nodes[0], "t-flood", &flood);
        settle(nodes);
        nodes[0].engine.snapshot().subscribers[0].queued == 65
    });
    let mut outbox = source.engine.outbox();
    let accepted = (0..80)
        .take_while(|_| outbox.try_publish(&channel(), b"t-alarm", &[flood.as_bytes()]).is_ok())
        .count();
    drop(outbox);
    settle(&mut [&mut source]);
    assert_eq!((accepted, is_writable(&mut source)), (10, false));

    until(&mut [&mut source, &mut sink], "room", |nodes| is_writable(nodes[0]));
    assert_eq!(source.engine.try_publish(&channel(), b"t-alarm", &[]), Ok(()));
}

#[test]
fn a_publisher_on_libzmq_refuses_the_call() {
    let (mut source, _) = on(Transport::Libzmq, publisher(false));
    assert_eq!(source.engine.try_publish(&channel(), b"t", &[]), Err(SendError::NeedsDirect));
}

#[test]
fn all_records_reach_a_fast_and_a_slow_subscriber_through_short_queues() {
    const RECORDS: u32 = 20_000;
    // The records overflow a queue of 1,000.
    for is_numbered in [false, true] {
        let (mut source, at) = direct(publisher(is_numbered).with_queue(1_000, 1_000));
        let mut sinks = [4, 1].map(|turns| {
            let mut sink = subscribe(subscriber(is_numbered), &at);
            expect(&mut source, &mut sink, &["ready"]);
            (sink, turns, 0_u32)
        });
        let (mut sent, mut refusals) = (0, 0);
        until(&mut [&mut source], "all records", |nodes| {
            if sent == 0 || is_writable(nodes[0]) {
                let mut outbox = nodes[0].engine.outbox();
                while sent < RECORDS
                    && outbox
                        .try_publish(
                            &channel(),
                            &[b't', (sent / 2) as u8],
                            &[&sent.to_be_bytes(), &[0; 1_000]],
                        )
                        .is_ok()
                {
                    sent += 1;
                }
                refusals += u32::from(sent < RECORDS);
            }
            assert!(nodes[0].engine.snapshot().subscribers.iter().all(|it| it.queued <= 2_000));
            for (sink, turns, received) in &mut sinks {
                let mut host = host_fn(|event, _| {
                    let Event::Published { parts, .. } = event else { panic!("{event:?}") };
                    assert_eq!(parts.get(0).unwrap(), received.to_be_bytes());
                    *received += 1;
                });
                (0..*turns).for_each(|_| _ = sink.engine.turn_at(sink.now, &mut host));
            }
            sinks.iter().all(|it| it.2 == RECORDS)
        });
        assert!(refusals > 0);
    }
}

#[test]
fn alarms_pass_in_order_while_a_flood_keeps_the_queue_full() {
    const ALARMS: u8 = 20;
    for (is_numbered, records) in [(false, 2), (true, 2), (false, 40), (true, 40)] {
        let (mut source, mut sink) = connect(
            direct(publisher(is_numbered).with_queue(records, 50_000)),
            subscriber(is_numbered).with_queue(2, 50_000),
        );
        let (flood, mut sent, mut is_refused, mut alarms) = ("x".repeat(50_000), 0, false, Vec::new());
        let dropped = |source: &Node| source.engine.snapshot().counters.published_dropped;
        until(&mut [&mut source], "all alarms", |nodes| {
            let before = dropped(nodes[0]);
            while dropped(nodes[0]) == before {
                publish(nodes[0], "t-flood", &flood);
            }
            let has_room = is_writable(nodes[0]);
            is_refused &= !has_room;
            let sent_before = sent;
            while !is_refused && sent < ALARMS {
                is_refused = nodes[0]
                    .engine
                    .try_publish(&channel(), b"t-alarm", &[&[sent], flood.as_bytes()])
                    .is_err();
                sent += u8::from(!is_refused);
                // An alarm that waited for the next turn would join the queue behind that turn's `Writable`.
                nodes[0].flush();
            }
            assert!(!has_room || sent > sent_before || sent == ALARMS, "the flood has taken the room");
            // A new reserve comes on top of a full queue, and is an eighth of its bound. Counts take one more message.
            let (queued, bound) = (nodes[0].engine.snapshot().subscribers[0].queued, 2 * records as usize);
            assert!(
                queued <= bound + bound.div_ceil(8) + usize::from(is_numbered),
                "{queued} messages for {bound}"
            );
            let _ = sink.turn();
            alarms.extend(sink.events().into_iter().filter_map(|event| match event {
                OwnedEvent::Published { topic, parts, .. } if topic == b"t-alarm" => Some(parts[0][0]),
                _ => None,
            }));
            alarms.len() >= ALARMS.into()
        });
        assert_eq!(alarms, (0..ALARMS).collect::<Vec<_>>());
    }
}
