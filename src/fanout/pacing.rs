//! Decides when a feed under `keep_latest` reads, waits and delivers. The host should get the newest record of each topic, and no old
//! one while a newer one has arrived or is on its way.
//!
//! So a feed reads until its socket is empty, and then delivers all that waits. Three rules make exceptions:
//!
//! 1. **Input that never ends** would keep all records from the host. So after reading for 20 ms, the feed *flushes*: it delivers for
//!    up to 20 ms, although the socket has more. It also delivers while too many topics wait.
//! 2. **After an [`Absence`] of the host, a deep buffer** such as a ring can hold seconds of records. The flush is put off while the
//!    feed is on course to work off that [`Backlog`]. Only `ipc://` on the direct transport shows one: TCP keeps most of it at the sender.
//! 3. **After an absence, a socket may be full** of stale records, while the newer ones wait at the publisher. During the short [`Refill`]
//!    that follows, the flush is put off too, and an empty socket is worth a wait. Any socket with 32 KiB of unread input counts as full.
//!    A feed that the absence has interrupted after it had read a record gets no refill, or a host that is often away would get nothing.
//!
//! | state | the feed | leaves it | for |
//! |---|---|---|---|
//! | `Idle` | reads | at a record | `Reading` |
//! | `Reading` | reads | after 20 ms | the first that applies: `WorkingOff` if the backlog shrinks, `Refilling` in a refill, `Flushing` |
//! | `WorkingOff` | reads | when the backlog stops shrinking | `Refilling` in a refill, or else `Flushing` |
//! | `Refilling` | reads | after 20 ms | the same as `Reading` |
//! | | | when the refill ends | `Flushing`, for the rest of those 20 ms |
//! | `Flushing` | delivers | after 20 ms | `Idle` |
//!
//! In any state, the feed also delivers if too many topics wait, or if the socket is empty and no refill is about to bring more. A delivery
//! ends the refill. It leads to `Idle`, unless a flush is due and more records wait.
//!
//! There are two clocks. The 20 ms are measured between the beginnings of turns (`ClockTime`), so they cannot pass within one turn. The
//! limits of backlog and refill are compared with a fresh reading (`RealTime`), at the beginning of each share.

use std::ops::Range;
use std::time::Duration;

use crate::clock::{ClockTime, Moment, RealTime, STALE_INPUT_GAP, nanos};

/// How long a feed reads before it flushes, and the longest flush. Watermarks alone would not do, because libzmq, TCP and a full ring
/// hide how much waits behind them. With less, a slow handler would fall behind there. With more, a subscriber that cannot keep up would
/// deliver more rarely.
const READING_MAX: Duration = Duration::from_millis(20);
/// A publisher with a backlog of large records begins the next one within this time. With less, the host would get an old record in
/// such a gap. With more, it would wait longer for the last record of the backlog.
const NEXT_RECORD: Duration = Duration::from_millis(5);

/// What a feed does next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Action {
    Read,
    /// End the share, and read again in the next, although the socket is empty now.
    Wait,
    /// Deliver the record that has waited longest.
    Deliver,
}

/// How many topics wait for the host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fill {
    Empty,
    Some,
    Overfull,
}

/// The last gap of at least 100 ms between the beginnings of two turns, as the limits that it sets for all feeds. So a sleep or a slow
/// handler counts too.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Absence {
    /// A refill may take a quarter of the absence, and at most 100 ms.
    refill_until: RealTime,
    /// Working off a backlog may take as long as the absence.
    backlog_until: RealTime,
}

impl Absence {
    #[inline]
    pub(crate) fn note_turn(&mut self, moment: &Moment, now: RealTime) {
        if moment.gap_nanos >= nanos(STALE_INPUT_GAP) {
            *self = Self::of(moment.gap(), now);
        }
    }

    fn of(gap: Duration, now: RealTime) -> Self {
        Self { refill_until: now.plus(STALE_INPUT_GAP.min(gap / 4)), backlog_until: now.plus(gap) }
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum State {
    /// No record was read since the last delivery.
    #[default]
    Idle,
    Reading {
        since: ClockTime,
    },
    /// A flush is due, but the backlog shrinks.
    WorkingOff,
    /// A flush has been due since then, but the refill lasts.
    Refilling {
        since: ClockTime,
    },
    Flushing {
        since: ClockTime,
    },
}

/// What the last read of this share has found.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Socket {
    #[default]
    MayHaveInput,
    Empty,
    /// It is empty, but the publisher is still refilling it.
    AboutToFill,
}

/// The time in which a publisher replaces the stale content of a full socket. It ends with the first delivery at the latest.
#[derive(Debug, Default)]
struct Refill {
    /// Until when an empty socket is worth a wait, because a record was arriving just before.
    next_record_by: RealTime,
}

/// The input that an absence has left, until the socket is empty.
///
/// The feed is on course to work it off if it has read at least twice as many bytes as have arrived behind it. The time is the limit
/// where bytes mislead: a full socket hides what arrives, and a backlog can be older than the absence.
///
/// Reading only to the end of the backlog would not do. The records there are as old as the reading has taken, and older still if the
/// ring was full.
#[derive(Debug)]
struct Backlog {
    /// Its positions in the stream.
    found: Range<u64>,
    until: RealTime,
    /// Whether the feed was on course at the last review.
    is_shrinking: bool,
}

impl Backlog {
    /// Compares the backlog with the input that is `unread` now. Returns `None` once its time is over.
    fn review(self, unread: Range<u64>, now: RealTime) -> Option<Self> {
        let read = unread.start.saturating_sub(self.found.start);
        let arrived = unread.end.saturating_sub(self.found.end);
        (now < self.until).then_some(Self { is_shrinking: read >= 2 * arrived, ..self })
    }
}

#[derive(Debug, Default)]
pub(crate) struct Pacing {
    state: State,
    socket: Socket,
    /// The last absence that this feed has seen, and what is left of it.
    absence: Absence,
    refill: Option<Refill>,
    backlog: Option<Backlog>,
}

impl Pacing {
    /// Advances the state, and returns what to do next in a turn that began at `now`.
    #[inline]
    pub(super) fn advance(&mut self, fill: Fill, now: ClockTime) -> Action {
        match (self.socket, fill) {
            (Socket::AboutToFill, _) => return Action::Wait,
            (_, Fill::Empty) => return Action::Read,
            (Socket::Empty, _) => return Action::Deliver,
            (Socket::MayHaveInput, _) => {}
        }
        let is_over = |since| now.since(since) >= READING_MAX;
        self.state = match self.state {
            State::Reading { since } | State::Refilling { since } if is_over(since) => self.due_flush(now),
            State::WorkingOff => self.due_flush(now),
            State::Refilling { since } if self.refill.is_none() => State::Flushing { since },
            State::Flushing { since } if is_over(since) => State::Idle,
            state => state,
        };
        if matches!(self.state, State::Flushing { .. }) || fill == Fill::Overfull {
            Action::Deliver
        } else {
            Action::Read
        }
    }

    /// Returns the state of a feed that has read for long enough.
    fn due_flush(&self, now: ClockTime) -> State {
        if self.is_backlog_shrinking() {
            State::WorkingOff
        } else if self.refill.is_some() {
            State::Refilling { since: now }
        } else {
            State::Flushing { since: now }
        }
    }

    pub(crate) fn is_refilling(&self) -> bool {
        self.refill.is_some()
    }

    fn is_backlog_shrinking(&self) -> bool {
        self.backlog.as_ref().is_some_and(|backlog| backlog.is_shrinking)
    }

    /// Begins a share: reviews what is left of an absence, and takes note of a new one. `unread` returns the positions of the input in
    /// the stream. Both closures may take a system call.
    pub(crate) fn begin_share(
        &mut self,
        absence: Absence,
        now: RealTime,
        is_socket_full: impl FnOnce() -> bool,
        unread: impl Fn() -> Option<Range<u64>>,
    ) {
        self.socket = Socket::MayHaveInput;
        self.backlog = self.backlog.take().and_then(|backlog| backlog.review(unread()?, now));
        if std::mem::replace(&mut self.absence, absence) != absence {
            self.note_absence(is_socket_full, unread);
        }
        self.refill.take_if(|_| now >= absence.refill_until);
    }

    fn note_absence(
        &mut self,
        is_socket_full: impl FnOnce() -> bool,
        unread: impl Fn() -> Option<Range<u64>>,
    ) {
        let has_read_since_delivery = !matches!(self.state, State::Idle | State::Flushing { .. });
        self.refill = (!has_read_since_delivery && is_socket_full()).then(Refill::default);
        // A backlog that shrinks keeps its measure. Any other begins anew, and does not count as shrinking before the next share has
        // reviewed it. So a flush that has become due during the absence is not put off.
        if !self.is_backlog_shrinking() {
            // A short absence must not take away the time that a long one has left.
            let until =
                self.absence.backlog_until.max(self.backlog.as_ref().map_or(RealTime::START, |it| it.until));
            self.backlog = unread().map(|found| Backlog { found, until, is_shrinking: false });
        }
    }

    /// Notes a record that now waits for the host.
    #[inline]
    pub(super) fn note_record(&mut self, now: ClockTime) {
        self.socket = Socket::MayHaveInput;
        if self.state == State::Idle {
            self.state = State::Reading { since: now };
        }
    }

    /// Notes that a read has brought no whole record. `is_arriving` is true while a part of one is buffered. So a publisher that is
    /// stuck within a record is awaited for the whole refill.
    pub(crate) fn note_empty_socket(&mut self, is_arriving: bool, now: RealTime) {
        self.backlog = None;
        if let Some(refill) = self.refill.as_mut().filter(|_| is_arriving) {
            refill.next_record_by = now.plus(NEXT_RECORD);
        }
        let is_about_to_fill = self.refill.as_ref().is_some_and(|refill| now < refill.next_record_by);
        self.socket = if is_about_to_fill { Socket::AboutToFill } else { Socket::Empty };
    }

    /// Notes that a record was taken for the host, and whether it was the last that waited.
    #[inline]
    pub(super) fn note_delivery(&mut self, is_last: bool) {
        self.refill = None;
        self.state = match self.state {
            State::Refilling { since } | State::Flushing { since } if !is_last => State::Flushing { since },
            _ => State::Idle,
        };
    }

    /// Forgets all that it knows of the socket, because another takes its place.
    pub(super) fn forget_socket(&mut self) {
        (self.socket, self.backlog) = (Socket::MayHaveInput, None);
    }
}

#[cfg(test)]
mod tests;
