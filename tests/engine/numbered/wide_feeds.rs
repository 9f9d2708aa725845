//! Envelopes of many topics that arrive in one read mean the same as if each had come alone.

use std::io::Write;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use wakeful::{Event, Host, Outbox, Pressure, Registration, Report, Subscriber, host_fn};
use wakeful_testkit::{Dice, Node, arrive, channel, ms, settle, settle_by, spend, zmtp};

use super::wire::{RawPublisher, STATUS, counts, raw_pair_of, records};
use super::{hear, story, subscriber};

const TOPICS: [&str; 4] = ["t0", "tick/EUR", "trades/XETRA/DE0007164600/level-two", "unwanted"];

fn frame(topic: usize, first: u64, texts: &[&str]) -> Vec<u8> {
    zmtp::record(&[TOPICS[topic].as_bytes(), &records(topic as u32, first, texts)])
}

fn write(raw: &mut RawPublisher, frames: &[Vec<u8>]) {
    raw.0.write_all(&frames.concat()).unwrap();
    arrive();
}

/// Returns a subscriber whose socket holds `count` records that alternate between two topics. Each has its position
/// as its text.
fn with_backlog(subscriber: Subscriber, count: usize) -> (RawPublisher, Node) {
    let (mut raw, sink) = raw_pair_of(subscriber);
    let frames: Vec<_> = (0..count).map(|at| frame(at % 2, at as u64 / 2, &[&at.to_string()])).collect();
    write(&mut raw, &frames);
    (raw, sink)
}

/// Turns once, and calls `act` with the position of each record of [`with_backlog`].
fn turn(sink: &mut Node, seen: &mut Vec<usize>, act: impl Fn(usize, &mut Outbox<'_>)) -> Report {
    let mut host = host_fn(|event, outbox| {
        if let Event::Published { parts, .. } = event {
            let position = String::from_utf8_lossy(&parts[0]).parse().unwrap();
            seen.push(position);
            act(position, outbox);
        }
    });
    sink.engine.turn_at(sink.now, &mut host)
}

fn take_all(sink: &mut Node, seen: &mut Vec<usize>, act: impl Fn(usize, &mut Outbox<'_>)) {
    settle_by(|| turn(sink, seen, &act).work_left);
}

/// Returns frames that are mostly in order, with some gaps, duplicates, counts and shared envelopes.
fn draw_frames(dice: &mut Dice) -> Vec<Vec<u8>> {
    let mut next = [0; TOPICS.len()];
    let draw = |_| {
        let topic = dice.index(TOPICS.len());
        let text = "x".repeat(dice.pick(&[0, 8, 64, 220, 221, 222, 1_000]).unwrap());
        let (first, count) = match dice.roll(16) {
            0 => return zmtp::record(&[STATUS, &counts(&next)]),
            1 => (next[topic] + 1 + dice.roll(3), 1),
            2 => (next[topic].saturating_sub(1), 1),
            3 => (next[topic], 3),
            _ => (next[topic], 1),
        };
        next[topic] = first + count as u64;
        frame(topic, first, &vec![text.as_str(); count])
    };
    (0..60).map(draw).collect()
}

/// Returns the events and sequence numbers of a host whose handler changes a filter now and then.
fn play(seed: u64, frames_per_write: usize) -> (Vec<String>, Vec<u64>) {
    let filters = Subscriber::new(channel()).numbered().filter(b"t0").filter(b"ti").filter(b"tr");
    let ((mut raw, mut sink), mut dice, mut numbers) = (raw_pair_of(filters), Dice(seed), Vec::new());
    for frames in draw_frames(&mut dice).chunks(frames_per_write) {
        write(&mut raw, frames);
        let mut host = host_fn(|event, outbox| {
            if let Some(sequence) = outbox.sequence() {
                numbers.push(sequence.number);
                if dice.roll(8) == 0 && !outbox.remove_filter(&channel(), b"ti").unwrap() {
                    outbox.add_filter(&channel(), b"ti").unwrap();
                }
            }
            sink.inbox.on_event(event, outbox);
        });
        settle_by(|| sink.engine.turn_at(sink.now, &mut host).work_left);
    }
    (story(&mut sink), numbers)
}

#[test]
fn records_gaps_and_numbers_do_not_depend_on_how_many_frames_arrive_together() {
    for seed in 0..6 {
        let alone = play(seed, 1);
        assert!(alone.1.len() > 20, "seed {seed}");
        for frames_per_write in [7, 60] {
            assert_eq!(play(seed, frames_per_write), alone, "seed {seed}");
        }
    }
}

#[test]
fn a_faulty_envelope_among_good_ones_ends_the_connection_in_its_place() {
    let good = records(0, 3, &["a"]);
    let changed = |at: usize| {
        let mut envelope = good.clone();
        envelope[at] ^= 0xc0;
        vec![envelope]
    };
    // The magic, the kind, the channel, the run, the topic's index, the number, and the lengths of the record.
    let fields = [0, 2, 3, 7, 15, 19, 28, 29, 33].map(changed);
    let too_large = records(0, 3, &[&"x".repeat(4_095)]);
    let others = [vec![[&good[..], &[0]].concat()], vec![good.clone(), Vec::new()], vec![too_large]];
    for parts in fields.into_iter().chain(others) {
        let (mut raw, mut sink) = raw_pair_of(subscriber(true).message_bytes_max(4_096));
        let faulty: Vec<_> = [&b"t0"[..]].into_iter().chain(parts.iter().map(Vec::as_slice)).collect();
        write(
            &mut raw,
            &[frame(0, 0, &["a"]), frame(0, 1, &["a"]), frame(0, 2, &["a"]), zmtp::record(&faulty)],
        );
        hear(&mut sink, &["t0=a", "t0=a", "t0=a", "protocol"]);
    }
}

#[test]
fn filters_hold_if_a_publisher_confuses_the_names_and_indexes_of_its_topics() {
    let (mut raw, mut sink) = raw_pair_of(subscriber(true).filter(b"mark"));
    let named = |name: &[u8], index, first| zmtp::record(&[name, &records(index, first, &["a"])]);
    write(&mut raw, &[named(b"t0", 0, 0), named(b"u0", 0, 1), named(b"t0", 1, 0)]);
    hear(&mut sink, &["t0=a", "t0=a"]);
    sink.engine.remove_filter(&channel(), b"t").unwrap();
    settle(&mut [&mut sink]);
    write(&mut raw, &[named(b"mark", 2, 0), named(b"t0", 0, 2), named(b"mark", 2, 1)]);
    hear(&mut sink, &["mark=a", "mark=a"]);
}

#[test]
fn a_panic_or_a_pause_in_the_handler_keeps_all_later_records() {
    let set = |outbox: &mut Outbox<'_>, pressure| {
        outbox.set_registration_pressure(&Registration::Subscriber(channel()), pressure).unwrap();
    };
    for (last, panics) in [(20, true), (21, true), (20, false), (21, false)] {
        let ((_raw, mut sink), mut seen) = (with_backlog(subscriber(true).backpressure(), 50), Vec::new());
        let outcome = catch_unwind(AssertUnwindSafe(|| {
            take_all(&mut sink, &mut seen, |position, outbox| match (position == last, panics) {
                (true, true) => resume_unwind(Box::new(())),
                (true, false) => set(outbox, Pressure::Paused),
                (false, _) => {}
            });
        }));
        assert_eq!((outcome.is_err(), seen.len()), (panics, last + 1));
        set(&mut sink.engine.outbox(), Pressure::Running);
        take_all(&mut sink, &mut seen, |_, _| {});
        assert_eq!(seen, (0..50).collect::<Vec<_>>());
    }
}

#[test]
fn a_drain_that_a_handler_begins_takes_each_record_once() {
    let ((_raw, mut sink), mut seen) = (with_backlog(subscriber(true), 500), Vec::new());
    take_all(&mut sink, &mut seen, |position, outbox| {
        if position == 20 {
            outbox.drain(None).unwrap();
        }
    });
    assert_eq!(seen, (0..500).collect::<Vec<_>>());
}

#[test]
fn no_record_follows_a_handler_that_removes_its_publisher() {
    for last in [20, 21] {
        let ((_raw, mut sink), mut seen) = (with_backlog(subscriber(true), 50), Vec::new());
        take_all(&mut sink, &mut seen, |position, outbox| {
            if position == last {
                outbox.set_publisher_endpoints(&channel(), &[]).unwrap();
            }
        });
        let missed = sink.engine.snapshot().counters.published_missed;
        assert_eq!((seen.len(), missed), (last + 1, 49 - last as u64));
    }
}

#[test]
fn a_turn_takes_one_share_of_records_and_of_time() {
    let share = 64;
    let ((_raw, mut sink), mut seen) = (with_backlog(subscriber(true), 3 * share), Vec::new());
    let report = turn(&mut sink, &mut seen, |_, _| {});
    assert_eq!((seen.len(), report.records as usize, report.work_left), (share, share, true));
    // Up to 16 records that were fast until now share a reading of the clock.
    for expected in [1..=16, 1..=1, 1..=1] {
        let records = turn(&mut sink, &mut seen, |_, _| spend(ms(1))).records;
        assert!(expected.contains(&records), "{records}");
    }
}
