//! Intents: the endpoints to dial, what the peer there must show, and how the attempts went.

use std::time::Duration;

use smallvec::SmallVec;

use super::backoff::{Backoff, STABLE_AFTER};
use super::descriptor::{Expected, Wanted};
use crate::clock::{ClockTime, Moment, WatchTime};
use crate::endpoint::Endpoint;
use crate::state::connection::ending::End;
use crate::state::ids::{ConnectionIx, TopologyIx};
use crate::state::peer::{ConnectionId, Failure, LostReason};

/// An endpoint to dial, and the state of its connection.
#[derive(Debug)]
pub(crate) struct Intent {
    pub(crate) topology: TopologyIx,
    pub(crate) endpoint: Endpoint,
    /// The endpoint of the last attempt, and the peer that was expected there. They differ from `endpoint`
    /// and `expected` if the host has changed these since.
    pub(crate) dialled: Option<Wanted>,
    pub(crate) expected: Expected,
    pub(crate) backoff: Backoff,
    /// When the connection became ready, and the back-off before that.
    pub(crate) on_trial: Option<(ClockTime, Backoff)>,
    pub(crate) phase: IntentPhase,
    /// The connection that was dialled for it, until the sweep removes it. Only the table changes this and the next.
    pub(crate) connection: Option<ConnectionIx>,
    /// How many of its sockets have a connection, and how many are closed and wait for their last event.
    pub(crate) open_sockets: u32,
    pub(crate) closed_sockets: u32,
    /// Whether the intent came from a descriptor and not from the host's own list of endpoints.
    pub(crate) is_described: bool,
    /// An accepted connection of the same peer. The hello of that connection waits until this intent's sockets
    /// are physically closed.
    pub(crate) waiting_hello: Option<ConnectionId>,
    /// How the last attempt or the last connection ended.
    pub(crate) last_end: Option<End>,
    /// When the last attempt or the last connection ended, or when the intent was created.
    pub(crate) last_end_at: ClockTime,
    /// Whether the intent ever had a ready connection.
    pub(crate) was_ready: bool,
    pub(crate) outage: Outage,
    /// Whether the publisher there has answered the beacon's filter with something else than a beacon, and has sent none since.
    pub(crate) greets: bool,
}

impl Intent {
    /// Notes that the intent's connection is ready.
    pub(crate) fn note_ready(&mut self, now: ClockTime) {
        let before = self.backoff.clone();
        self.begin_afresh();
        self.on_trial = Some((now, before));
        self.was_ready = true;
    }

    /// Notes the end of a connection or an attempt. If the acceptor closes each connection soon after it is ready,
    /// the waits grow as after failed attempts.
    pub(crate) fn note_end(&mut self, end: End, now: ClockTime) {
        (self.last_end, self.last_end_at) = (Some(end), now);
        let brief = self.on_trial.take().filter(|(ready_at, _)| now.since(*ready_at) < STABLE_AFTER);
        if let (End::Lost(LostReason::Rejected(_)), Some((_, before))) = (end, brief) {
            self.backoff = before;
        }
    }

    /// Begins to wait for the next attempt, and returns its time.
    pub(crate) fn back_off(&mut self, moment: &Moment) -> ClockTime {
        let failure = self.last_end.and_then(End::failure);
        let retry = self.backoff.next_attempt(failure, moment.now);
        self.phase = IntentPhase::waiting(retry, moment);
        retry
    }

    /// Forgets earlier failures, because the connection is ready or the intent now leads to another peer.
    pub(crate) fn begin_afresh(&mut self) {
        self.backoff.reset();
        self.on_trial = None;
        self.outage = Outage::default();
    }

    /// Returns whether a held hello may still wait for the physical close of the intent's last sockets.
    pub(crate) fn may_hold_hello(&self, now: ClockTime) -> bool {
        now < self.last_end_at.plus(CLOSE_TIMEOUT)
    }
}

/// The failed attempts of an intent since its connection was last ready, or since its creation.
#[derive(Debug, Default)]
pub(crate) struct Outage {
    pub(crate) attempts: u32,
    /// When the first attempt failed.
    pub(crate) since: Option<ClockTime>,
    /// The kinds of failure that the host was notified of. Each kind is reported once, even if different
    /// failures alternate.
    told: SmallVec<Failure, 2>,
}

impl Outage {
    /// Counts a failed attempt. Returns whether this kind of failure is new to the host.
    pub(crate) fn failed(&mut self, failure: Failure, now: ClockTime) -> bool {
        self.attempts = self.attempts.saturating_add(1);
        self.since.get_or_insert(now);
        // A hostile peer can make up any number of unknown reasons. They count as one kind.
        let failure = failure.kind();
        let is_new = !self.told.contains(&failure);
        if is_new {
            self.told.push(failure);
        }
        is_new
    }
}

/// How long an attempt waits for the physical close of an earlier connection to the same endpoint or RID, in
/// watched time. A held hello waits for such a close equally long, but in clock time.
pub(crate) const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The state of an intent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum IntentPhase {
    /// The next attempt is due at `retry`. It also waits until the sockets of the last attempt are physically
    /// closed, but not beyond `give_up`.
    Waiting { retry: ClockTime, give_up: WatchTime },
    /// The intent has a connection, ready or on its way.
    Connected { connection: ConnectionIx },
    /// The intent needs no connection while this other connection leads to the same peer.
    Covered { connection: ConnectionIx },
    /// The handshake showed that no connection is needed. The engine does not dial again.
    NotRequired,
    /// The host no longer wants this connection. A new intent can take this place when nothing is left of the
    /// last connection.
    Retired,
    /// The host stopped.
    Off,
}

impl IntentPhase {
    /// Makes the state in which the next attempt is due at `retry`. `moment` is the current turn's.
    pub(crate) const fn waiting(retry: ClockTime, moment: &Moment) -> Self {
        Self::Waiting { retry, give_up: moment.watched.plus(CLOSE_TIMEOUT) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::RejectReason;

    #[test]
    fn each_kind_of_failure_is_reported_once_in_an_outage_and_unknown_reasons_are_one_kind() {
        let mut outage = Outage::default();
        let reasons = [1, 1_000, 1_001, 2, 1];
        let failures = reasons.map(|number| Failure::Refused(RejectReason::from_number(number)));
        assert_eq!(
            failures.map(|failure| outage.failed(failure, ClockTime::START)),
            [true, true, false, true, false]
        );
        assert_eq!((outage.attempts, outage.told.len()), (5, 3));
    }
}
