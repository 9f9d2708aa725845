//! Totals of each topology, for metrics. The engine itself never reads them.

use super::traffic::Sent;
use crate::collections::histogram::Histogram;
use crate::rotation::AccountCounters;
use crate::state::events::Unanswered;
use crate::state::peer::{Failure, LostReason};
use crate::tls::TlsFailure;
use crate::wire::RejectReason;

/// The totals of one topology since it was registered. A connection counts its own traffic while it exists.
/// Its counts are added here when it is removed.
#[derive(Debug, Clone)]
pub(crate) struct Totals {
    /// Connections that became ready, publishers included.
    pub(crate) opened: u64,
    /// Warnings to the host that a probe stayed unanswered for a whole interval.
    pub(crate) missed: u64,
    pub(crate) lost: Tally<{ LostReason::NAMES.len() }>,
    /// Failed attempts to connect.
    pub(crate) failed: Tally<{ Failure::NAMES.len() }>,
    /// Failed handshakes of TLS: of attempts to connect, and of accepted connections.
    pub(crate) tls_failed: TlsTally,
    pub(crate) tls_refused: TlsTally,
    /// When its own certificate expires, in Unix time.
    pub(crate) tls_expiry: Option<u64>,
    /// Refused hellos.
    pub(crate) refused: Tally<15>,
    /// Completed requests of this host.
    pub(crate) completed: Tally<6>,
    /// How long their callers have waited.
    pub(crate) request_times: Histogram,
    /// Records received from connections that have been removed.
    pub(crate) received: AccountCounters,
    /// Records sent to connections that have been removed, and published records.
    pub(crate) sent: Sent,
    pub(crate) round_trips: Histogram,
    /// Messages that were not confirmed as handled when their connection ended.
    pub(crate) unconfirmed: u64,
    /// Published records that never arrived.
    pub(crate) missed_records: u64,
    /// Published records that a newer one has replaced here.
    pub(crate) skipped_records: u64,
}

/// Counts by kind. Each kind has a name.
#[derive(Debug, Clone)]
pub(crate) struct Tally<const KINDS: usize>([(&'static str, u64); KINDS]);

/// Failures of TLS by kind.
#[derive(Debug, Clone, Default)]
pub(crate) struct TlsTally {
    counts: [u64; TlsFailure::NAMES.len()],
    pub(crate) is_under_tls: bool,
}

impl TlsTally {
    pub(crate) fn count(&mut self, failure: TlsFailure) {
        self.counts[failure as usize] += 1;
    }

    /// Returns each kind that can occur, with its count. An end without TLS has only one.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&'static str, u64)> {
        let all = TlsFailure::NAMES.into_iter().zip(self.counts);
        all.filter(|(name, _)| self.is_under_tls || *name == TlsFailure::TlsWanted.name())
    }
}

impl Totals {
    pub(crate) fn new() -> Self {
        let unanswered = Unanswered::NAMES;
        Self {
            opened: 0,
            missed: 0,
            unconfirmed: 0,
            missed_records: 0,
            skipped_records: 0,
            lost: Tally::of(LostReason::NAMES),
            failed: Tally::of(Failure::NAMES),
            tls_failed: TlsTally::default(),
            tls_refused: TlsTally::default(),
            tls_expiry: None,
            refused: Tally::of(RejectReason::NAMES),
            completed: Tally::of([
                "replied",
                "declined",
                unanswered[0],
                unanswered[1],
                unanswered[2],
                unanswered[3],
            ]),
            received: AccountCounters::default(),
            sent: Sent::default(),
            round_trips: Histogram::default(),
            request_times: Histogram::default(),
        }
    }

    /// Counts a request of this host that has got its reply, or was declined, after `nanos`.
    #[inline]
    pub(crate) fn count_answered(&mut self, is_declined: bool, nanos: u64) {
        self.completed.0[usize::from(is_declined)].1 += 1;
        self.request_times.add(nanos);
    }

    /// Counts a request of this host that has ended without an answer after `nanos`.
    pub(crate) fn count_unanswered(&mut self, why: Unanswered, nanos: u64) {
        self.completed.count(why.name());
        self.request_times.add(nanos);
    }
}

impl<const KINDS: usize> Tally<KINDS> {
    pub(crate) fn of(names: [&'static str; KINDS]) -> Self {
        Self(names.map(|name| (name, 0)))
    }

    /// Counts one more of this kind.
    pub(crate) fn count(&mut self, name: &str) {
        let entry = self.0.iter_mut().find(|(there, _)| *there == name);
        debug_assert!(entry.is_some(), "unknown kind: {name}");
        if let Some((_, count)) = entry {
            *count += 1;
        }
    }

    /// Returns each kind with its count.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&'static str, u64)> {
        self.0.iter().copied()
    }
}
