//! What one connection knows of the callers' time-outs: when held records arrived, and which requests were given up.

use std::collections::VecDeque;
use std::time::Duration;

use super::holds::Holds;
use super::overload::{Caller, Wait};
use crate::clock::ClockTime;
use crate::wire::calls::GivenUp;

/// How many given-up requests a connection remembers beyond those that are known to be open or to come.
const GIVEN_UP_SPARE: usize = 16_384;
/// Frames that arrive within this time share one entry, and so do all beyond the most entries.
const ARRIVALS_APART: Duration = Duration::from_millis(1);
const ARRIVALS_MAX: usize = 4_096;

/// Whether the caller of a request still waits.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RequestStatus {
    /// How long the caller waits at most. Zero if its time-out has passed, or if it is gone. `None` if the caller has not said it,
    /// like a session or a peer that speaks only the base protocol. The time in the network is not subtracted.
    pub time_left: Option<Duration>,
    /// Whether the caller has cancelled the request.
    pub is_cancelled: bool,
    /// The time since this engine read the request.
    pub waited: Duration,
    /// Whether the caller takes [pieces](crate::Outbox::send_piece) before the reply.
    pub is_streamed: bool,
}

impl RequestStatus {
    /// Returns whether the caller has given up, so that it would drop an answer.
    pub fn is_expired(self) -> bool {
        self.is_cancelled || self.time_left == Some(Duration::ZERO)
    }
}

/// The same in nanoseconds. Most hosts never ask, so they do not pay for the conversion.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct StatusNanos {
    pub(crate) left: Option<u64>,
    is_cancelled: bool,
    waited: u64,
    pub(crate) is_streamed: bool,
}

impl StatusNanos {
    /// Returns whether the caller waits, and less than a fifth of its time-out has passed.
    #[inline]
    pub(crate) fn is_early(self) -> bool {
        !self.is_cancelled && self.left.is_none_or(|left| self.waited < left / 4)
    }

    #[inline]
    pub(crate) fn is_expired(self) -> bool {
        self.is_cancelled || self.left == Some(0)
    }

    pub(crate) fn status(self) -> RequestStatus {
        let Self { left, is_cancelled, waited, is_streamed } = self;
        RequestStatus {
            time_left: left.map(Duration::from_nanos),
            is_cancelled,
            waited: Duration::from_nanos(waited),
            is_streamed,
        }
    }
}

/// A request as it arrived.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Asked {
    /// Its number among the records of its connection.
    pub(crate) record: u64,
    pub(crate) arrived: ClockTime,
    pub(crate) deadline: Option<ClockTime>,
    /// Whether it was let through after a long wait. If its caller then gives it up, that can show overload (`overload.rs`).
    pub(crate) has_waited: bool,
    pub(crate) stream: Streaming,
}

/// Whether the reply to a request is streamed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Streaming {
    No,
    Wanted,
    /// A piece has been sent.
    Begun,
}

pub(crate) fn caller_of(request: GivenUp) -> Caller {
    if request.has_timed_out() { Caller::TimedOut } else { Caller::Cancelled }
}

#[derive(Debug, Default)]
pub(crate) struct Deadlines {
    /// The position of the end of a held frame in the stream of records, and when that frame was read.
    arrivals: VecDeque<(u64, ClockTime)>,
    /// Requests of the peer, by ascending record, and when it has said so. Some may not have arrived yet.
    given_up: VecDeque<(GivenUp, ClockTime)>,
    /// The record and the time-out of the last request that [has waited](Asked::has_waited) and has ended. Its caller may yet say that
    /// this was too late, because the wait in the socket is unknown here.
    pub(crate) last_waited: Option<(u64, u64)>,
    /// `None` until a layer first holds the peer's requests back.
    pub(crate) holds: Option<Box<Holds>>,
}

impl Deadlines {
    /// Notes that the records up to the position `last` are held, and those up to `taken` are gone.
    pub(crate) fn note_held(&mut self, last: u64, taken: u64, now: ClockTime) {
        self.arrival(taken + 1);
        let is_full = self.arrivals.len() >= ARRIVALS_MAX;
        match self.arrivals.back_mut() {
            Some(newest) if is_full => *newest = (last, now),
            Some((until, at)) if now.since(*at) < ARRIVALS_APART => *until = last,
            _ => self.arrivals.push_back((last, now)),
        }
    }

    /// Returns when the record that ends at this position was read, if it was held. Forgets all earlier ones.
    #[inline]
    pub(crate) fn arrival(&mut self, position: u64) -> Option<ClockTime> {
        while self.arrivals.front()?.0 < position {
            self.arrivals.pop_front();
        }
        self.arrivals.front().map(|(_, at)| *at)
    }

    /// Notes that the peer has given up a request. No request before the record `oldest` is open or to come.
    pub(crate) fn give_up(&mut self, request: GivenUp, oldest: u64, now: ClockTime) {
        while self.given_up.front().is_some_and(|(first, _)| first.record() < oldest) {
            self.given_up.pop_front();
        }
        if let Err(at) = self.find(request.record()) {
            self.given_up.insert(at, (request, now));
        }
    }

    /// Returns whether the peer has reported a time-out or a cancellation.
    #[inline]
    pub(crate) fn has_given_up(&self) -> bool {
        !self.given_up.is_empty()
    }

    /// Returns whether a cancel record has named this request.
    pub(crate) fn is_given_up(&self, asked: &Asked) -> bool {
        self.entry_of(asked).is_some()
    }

    /// Keeps the memory in proportion to the `known` requests, which are open or to come. The records up to `taken` have
    /// arrived, and `open` lists those that wait for an answer, ascending.
    pub(crate) fn bound(&mut self, taken: u64, known: usize, open: impl Iterator<Item = u64>) {
        let most = known + GIVEN_UP_SPARE;
        if self.given_up.len() <= 2 * most {
            return;
        }
        let mut open = open.peekable();
        self.given_up.retain(|(request, _)| {
            while open.next_if(|record| *record < request.record()).is_some() {}
            request.record() > taken || open.peek() == Some(&request.record())
        });
        self.given_up.truncate(most);
    }

    #[inline]
    pub(crate) fn status(&self, asked: &Asked, now: ClockTime) -> StatusNanos {
        let has_timed_out = self.entry_of(asked).map(|(request, _)| request.has_timed_out());
        StatusNanos {
            left: if has_timed_out == Some(true) {
                Some(0)
            } else {
                asked.deadline.map(|at| at.nanos_since(now))
            },
            is_cancelled: has_timed_out == Some(false),
            waited: now.nanos_since(asked.arrived),
            is_streamed: asked.stream != Streaming::No,
        }
    }

    /// Returns the wait of a request that has a time-out. That of a cancelled one has ended with its cancellation.
    #[inline]
    pub(crate) fn wait(&self, asked: &Asked, now: ClockTime) -> Option<Wait> {
        let (deadline, entry) = (asked.deadline?, self.entry_of(asked));
        let end = entry.filter(|(request, _)| !request.has_timed_out()).map_or(now, |(_, at)| at);
        let unreported = if deadline <= now { Caller::TimedOut } else { Caller::Waits };
        Some(Wait {
            arrived: asked.arrived,
            waited: end.nanos_since(asked.arrived),
            timeout: deadline.nanos_since(asked.arrived),
            caller: entry.map_or(unreported, |(request, _)| caller_of(request)),
            was_long: asked.has_waited,
        })
    }

    #[inline]
    fn entry_of(&self, asked: &Asked) -> Option<(GivenUp, ClockTime)> {
        let known = Some(&self.given_up).filter(|all| !all.is_empty())?;
        Some(known[self.find(asked.record).ok()?])
    }

    fn find(&self, record: u64) -> Result<usize, usize> {
        self.given_up.binary_search_by_key(&record, |(each, _)| each.record())
    }
}
