//! An entry that may have gone back in time. This module must not know the client or a clock.
//!
//! After a restore, etcd gives its revisions a second time. So an unknown entry with a revision that this host has
//! passed is either old, or was written since the restore. Only the living renew their leases, and that tells them apart.

use std::time::Duration;

use tokio::time::Instant;

use crate::messages::{LeaseStatus, Record};

pub(crate) struct Doubt {
    pub(crate) record: Record,
    pub(crate) since: Instant,
    /// The first status of the lease under the present leader, and when it had arrived.
    first: Option<(LeaseStatus, Instant)>,
}

impl Doubt {
    pub(crate) fn new(record: Record, since: Instant) -> Self {
        Self { record, since, first: None }
    }

    /// Takes the status of the lease, with the times around its request. Returns whether the lease was renewed.
    pub(crate) fn is_renewed(&mut self, status: LeaseStatus, asked: Instant, answered: Instant) -> bool {
        if !(1..=status.seconds_granted).contains(&status.seconds_left) {
            // It has expired, or a new leader has not started its clock yet.
            self.first = None;
            return false;
        }
        match &self.first {
            // Each new leader gives all leases their full time.
            Some((first, at)) if first.header.raft_term == status.header.raft_term => {
                let seconds = |status: &LeaseStatus| Duration::from_secs(status.seconds_left.unsigned_abs());
                // etcd rounds down to whole seconds.
                let rounding = Duration::from_millis(1_100);
                seconds(&status).saturating_add(asked.saturating_duration_since(*at))
                    > seconds(first) + rounding
            }
            _ => {
                self.first = Some((status, answered));
                false
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::messages::Header;

    /// Takes the milliseconds, the term and the seconds left of each status.
    fn is_renewed(statuses: &[(u64, u64, i64)]) -> bool {
        let begun = Instant::now();
        let mut doubt = Doubt::new(Record::default(), begun);
        statuses.iter().any(|&(millis, raft_term, seconds_left)| {
            let (header, at) = (Header { revision: 1, raft_term }, begun + Duration::from_millis(millis));
            doubt.is_renewed(LeaseStatus { header, seconds_left, seconds_granted: 15 }, at, at)
        })
    }

    #[test]
    fn only_a_renewal_shows_life() {
        assert!(is_renewed(&[(0, 2, 14), (3_000, 2, 14)]));
        assert!(is_renewed(&[(0, 2, 15), (3_000, 2, 12), (6_000, 2, 12)]));
        assert!(!is_renewed(&[(0, 2, 14), (990, 2, 14), (3_990, 2, 11), (20_000, 2, 0), (23_000, 2, -1)]));
        assert!(!is_renewed(&[(0, 2, 14), (6_000, 3, i64::MAX), (9_000, 3, 15), (12_000, 3, 12)]));
    }
}
