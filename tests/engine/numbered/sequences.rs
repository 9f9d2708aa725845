//! The numbers that hosts can read, and the first records of a topic.

use wakeful::{Event, OwnedEvent, Sequence, host_fn};
use wakeful_testkit::fanout::WithQueue;
use wakeful_testkit::{any_path, channel, settle, wait_until};

use super::wire::{STATUS, counts, raw_pair, records};
use super::{hear, pair, publish, publish_together, publisher, publisher_at, story, subscriber};

#[test]
fn a_handler_reads_the_number_that_the_publisher_has_read() {
    for (is_numbered, keeps_latest) in [(true, false), (true, true), (false, false)] {
        let end = subscriber(is_numbered);
        let source = if is_numbered { publisher(true) } else { publisher(false).classic() };
        let (mut source, mut sink) = pair(source, if keeps_latest { end.keep_latest() } else { end });
        let number = |sequence: Option<Sequence>| sequence.map(|it| it.number);
        assert_eq!(number(source.engine.last_sequence(&channel(), b"t")), is_numbered.then_some(0));
        // The batch is longer than a share, so a part of it is held.
        publish_together(&mut source, (1..200_u8).map(|number| ("t", [number])));
        publish_together(&mut source, [("t2", [1]), ("t", [200])]);
        let mut last = None;
        wait_until("the last record", || {
            let mut host = host_fn(|event, outbox| {
                let Event::Published { parts, sequence, .. } = event else {
                    return assert_eq!(outbox.sequence(), None);
                };
                let place = u64::from(parts.get(0).unwrap()[0]);
                assert_eq!((number(sequence), outbox.sequence()), (is_numbered.then_some(place), sequence));
                last = last.or((place == 200).then(|| outbox.sequence()));
            });
            let _ = (source.turn(), sink.engine.turn_at(sink.now, &mut host));
            last.is_some()
        });
        assert_eq!(
            (last, sink.engine.outbox().sequence()),
            (Some(source.engine.last_sequence(&channel(), b"t")), None)
        );
    }
}

#[test]
fn lost_first_records_are_reported_from_the_first_counts_on() {
    let (raw, mut sink) = raw_pair();
    raw.send(b"t0", &[&records(0, 3, &["a"])]);
    raw.send(STATUS, &[&counts(&[4, 10])]);
    raw.send(STATUS, &[&counts(&[4, 11, 1])]);
    raw.send(b"t1", &[&records(1, 12, &["b"])]);
    raw.send(b"t2", &[&records(2, 1, &["c"])]);
    hear(&mut sink, &["t0=a", "t1 missed 2", "t1=b", "t2 missed 1", "t2=c"]);
    // The publisher may not have known this filter yet.
    sink.engine.add_filter(&channel(), b"u").unwrap();
    raw.send(b"u", &[&records(3, 5, &["d"])]);
    hear(&mut sink, &["u=d"]);
}

#[test]
fn a_subscriber_that_has_just_become_ready_learns_of_a_first_record_that_met_a_full_queue() {
    // A Unix socket stays full. TCP's timers could make room for the first record.
    let publisher = publisher_at(any_path(), true);
    let (mut source, mut sink) =
        pair(publisher.with_queue(2, 1 << 20), subscriber(true).with_queue(2, 1 << 20));
    // Each round lets the sockets take what they can.
    for _ in 0..30 {
        publish_together(&mut source, [("t", vec![b'x'; 1 << 20])]);
        settle(&mut [&mut source]);
    }
    publish(&mut source, "t-new", "first");
    source.flush();
    settle(&mut [&mut sink, &mut source]);
    // Only an agreed connection brings the count before the next beacon.
    let lines = ["t-new missed 1", "t-new=second"];
    let (early, late) = lines.split_at(wakeful_testkit::transport::is_all_direct().into());
    assert_eq!(Vec::from_iter(story(&mut sink).into_iter().filter(|line| line.starts_with("t-new"))), early);
    publish(&mut source, "t-new", "second");
    source.flush();
    hear(&mut sink, late);
}

#[test]
fn a_retained_copy_makes_up_for_the_last_record_of_a_gap_once() {
    let (raw, mut sink) = raw_pair();
    raw.send(b"t", &[&records(0, 0, &["a"])]);
    raw.send(STATUS, &[&counts(&[3])]);
    for (first, text) in [(1, "b"), (2, "c"), (2, "c"), (3, "d")] {
        raw.send(b"t", &[&records(0, first, &[text])]);
    }
    hear(&mut sink, &["t=a", "t missed 2", "t=c", "t=d"]);
}

#[test]
fn an_inbox_keeps_the_number_of_each_record() {
    let (mut source, mut sink) = pair(publisher(true), subscriber(true));
    publish_together(&mut source, [("t", "a"), ("t", "b")]);
    source.flush();
    let mut inbox = wakeful::Inbox::default();
    wait_until("both records", || {
        sink.engine.turn_at(sink.now, &mut inbox).polled().unwrap();
        inbox.len() == 2
    });
    let [first, second] = [(); 2].map(|()| match inbox.pop() {
        Some(OwnedEvent::Published { sequence, .. }) => sequence,
        other => panic!("{other:?}"),
    });
    assert_eq!((first.unwrap().number, second), (1, source.engine.last_sequence(&channel(), b"t")));
}
