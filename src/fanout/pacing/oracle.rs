//! Compares the pacing with its predecessor.

use std::ops::Range;
use std::time::Duration;

use super::{Absence, Action, Load, NEXT_RECORD, Pacing, READING_MAX};
use crate::clock::{ClockTime, RealTime};
use crate::model::with_seeds;

#[derive(Debug)]
struct Backlog {
    /// The stream positions of the backlog. Its end is the watermark.
    found: Range<u64>,
    /// When the host has been back for as long as it was away.
    until: RealTime,
    /// Whether the subscriber was on course at the last review.
    is_shrinking: bool,
}

impl Backlog {
    fn new(unread: Range<u64>, until: RealTime) -> Self {
        Self { found: unread, until, is_shrinking: false }
    }

    /// Compares the backlog with the input that is `unread` now. Returns `None` once its time is over.
    fn review(self, unread: Range<u64>, now: RealTime) -> Option<Self> {
        let read = unread.start.saturating_sub(self.found.start);
        let arrived = unread.end.saturating_sub(self.found.end);
        (now < self.until).then_some(Self { is_shrinking: read >= 2 * arrived, ..self })
    }
}

#[derive(Default)]
struct Old {
    waiting: usize,
    topics_max: usize,
    read_since: Option<ClockTime>,
    flushing_since: Option<ClockTime>,
    backlog: Option<Backlog>,
    catch_up: Absence,
    is_behind: bool,
    caught_up_at: RealTime,
}

impl Old {
    /// Takes part in a new catch-up if the socket `is_full`, and leaves one that is over. No record waits through two catch-ups,
    /// unless its backlog is shrinking. `unread` returns the stream positions of the input, and may take a system call.
    fn follow(
        &mut self,
        catch_up: Absence,
        now: RealTime,
        is_full: impl FnOnce() -> bool,
        unread: impl Fn() -> Option<Range<u64>>,
    ) {
        self.backlog = self.backlog.take().and_then(|backlog| backlog.review(unread()?, now));
        if std::mem::replace(&mut self.catch_up, catch_up) != catch_up {
            self.is_behind = self.read_since.is_none() && is_full();
            if !self.is_backlog_shrinking() {
                // A short absence must not take away the time that a long one has left.
                let earlier = self.backlog.as_ref().map_or(RealTime::START, |backlog| backlog.until);
                self.backlog =
                    unread().map(|unread| Backlog::new(unread, earlier.max(catch_up.backlog_until)));
            }
        }
        self.is_behind &= now < catch_up.refill_until;
    }

    /// Returns whether an empty socket is about to bring newer records, because its publisher is within one or just was.
    fn expects_more(&mut self, is_within_record: bool, now: RealTime) -> bool {
        if is_within_record {
            self.caught_up_at = now.plus(NEXT_RECORD);
        }
        self.is_behind && now < self.caught_up_at
    }

    /// Returns whether the records must go to the host before more is read.
    fn must_flush(&mut self, now: ClockTime) -> bool {
        let is_over = |since: ClockTime| now.since(since) >= READING_MAX;
        let has_read_enough = self.read_since.is_some_and(is_over) && !self.is_backlog_shrinking();
        self.flushing_since =
            self.flushing_since.filter(|since| !is_over(*since)).or(has_read_enough.then_some(now));
        self.flushing_since.is_some() && !self.is_behind || self.waiting > self.topics_max
    }

    fn is_backlog_shrinking(&self) -> bool {
        self.backlog.as_ref().is_some_and(|backlog| backlog.is_shrinking)
    }

    /// Notes that the socket was found empty, or that another socket takes its place.
    fn forget_backlog(&mut self) {
        self.backlog = None;
    }

    fn deliver(&mut self) {
        self.waiting -= 1;
        self.read_since = None;
        self.flushing_since = self.flushing_since.filter(|_| self.waiting > 0);
        self.is_behind = false;
    }

    fn load(&self) -> Load {
        match self.waiting {
            0 => Load::Empty,
            topics if topics <= self.topics_max => Load::Some,
            _ => Load::Overfull,
        }
    }
}

#[test]
fn the_pacing_agrees_with_its_predecessor() {
    let seen = std::cell::RefCell::new(std::collections::BTreeMap::<String, u64>::new());
    with_seeds(20_000, |dice, _| {
        let (mut old, mut new) =
            (Old { topics_max: dice.pick(&[1, 5, 1_000]), ..Old::default() }, Pacing::default());
        let (mut now, mut absence, mut stream) = (RealTime::START, Absence::default(), 0..0);
        let (emptiness, absences, step) =
            (dice.pick(&[2, 20, 2_000]), dice.pick(&[3, 30, 100]), dice.pick(&[50, 500, 3_000]));
        let (has_positions, arrivals) = (dice.below(5) > 0, dice.pick(&[1, 40, 100, 300]));
        let micros = |it: usize| Duration::from_micros(it as u64);
        for _turn in 0..200 {
            let gap = if dice.below(absences) == 0 {
                micros(100_000 + dice.size(&[0, 400_000, 5_000_000]))
            } else {
                micros(dice.size(&[0, 1_000, 20_000]))
            };
            now = now.plus(gap);
            if gap >= crate::clock::STALE_INPUT_GAP {
                absence = Absence::of(gap, now);
            }
            let turn = now.as_clock();
            for _share in 0..dice.below(3) {
                let (is_full, mut is_socket_empty) = (dice.below(4) > 0, false);
                let unread = has_positions.then(|| stream.clone());
                old.follow(absence, now, || is_full, || unread.clone());
                new.begin_share(absence, now, || is_full, || unread.clone());
                for _step in 0..dice.below(8) {
                    now = now.plus(micros(dice.below(step)));
                    stream.end += dice.below(arrivals) as u64;
                    let mut delivers = old.waiting > 0 && (is_socket_empty || old.must_flush(turn));
                    assert_eq!(
                        new.next(old.load(), turn),
                        if delivers { Action::Deliver } else { Action::Read }
                    );
                    let name: String = format!("{:?}", new.state).chars().take(7).collect();
                    *seen.borrow_mut().entry(name).or_default() += 1;
                    if !delivers && dice.below(emptiness) > 0 {
                        (is_socket_empty, stream.start) = (false, stream.start + 100);
                        if dice.below(10) > 0 {
                            old.read_since.get_or_insert(turn);
                            old.waiting += usize::from(old.waiting == 0 || dice.below(3) == 0);
                            new.note_record(turn);
                        }
                    } else if !delivers {
                        let is_within_record = dice.below(2) == 0;
                        old.forget_backlog();
                        new.note_empty_socket(is_within_record, now);
                        let waits = old.expects_more(is_within_record, now);
                        delivers = !waits && old.waiting > 0;
                        let expected = if waits {
                            Action::Wait
                        } else if delivers {
                            Action::Deliver
                        } else {
                            Action::Read
                        };
                        assert_eq!(new.next(old.load(), turn), expected);
                        *seen.borrow_mut().entry(format!("empty: {expected:?}")).or_default() += 1;
                        if !delivers {
                            break;
                        }
                        is_socket_empty = true;
                    }
                    if delivers {
                        old.deliver();
                        new.note_delivery(old.waiting == 0);
                    }
                }
            }
        }
    });
    println!("{seen:?}");
    assert_eq!(seen.borrow().len(), 8);
}
