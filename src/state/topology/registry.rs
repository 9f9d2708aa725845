//! The last snapshot of the host's service registry for a topology, and since when the registry cannot be
//! read (contract §7). A registry that cannot be read changes no connection.
//! Its last snapshot holds until a newer one arrives.

use std::hash::Hash;

use crate::clock::ClockTime;
use crate::state::dial::descriptor::digest;

/// A snapshot of a service registry: all its entries for one mesh or channel at one moment.
///
/// With a revision, an older snapshot never replaces a newer one. As the revision, use the number that the
/// registry itself raises with each change.
///
/// Without a revision, a snapshot counts as newer than all before it, and revisions may start again after it.
/// When a registry has begun to count from the beginning, pass one snapshot without a revision.
///
/// ```
/// # use wakeful::{Descriptors, PublisherDescriptor};
/// # let publishers: Vec<PublisherDescriptor> = Vec::new();
/// let plain = Descriptors::from(&publishers);
/// let versioned = Descriptors::at(7, &publishers);
/// # let _ = (plain, versioned);
/// ```
#[derive(Debug, PartialEq, Eq)]
pub struct Descriptors<'a, T> {
    /// The registry's revision at the moment of the snapshot.
    pub revision: Option<u64>,
    /// All entries for the mesh or channel.
    pub entries: &'a [T],
}

impl<'a, T> Descriptors<'a, T> {
    /// Makes a snapshot of the entries at a revision of the registry.
    pub const fn at(revision: u64, entries: &'a [T]) -> Self {
        Self { revision: Some(revision), entries }
    }
}

impl<T> Clone for Descriptors<'_, T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> Copy for Descriptors<'_, T> {}

impl<'a, T> From<&'a [T]> for Descriptors<'a, T> {
    fn from(entries: &'a [T]) -> Self {
        Self { revision: None, entries }
    }
}

impl<'a, T> From<&'a Vec<T>> for Descriptors<'a, T> {
    fn from(entries: &'a Vec<T>) -> Self {
        Self::from(entries.as_slice())
    }
}

impl<'a, T, const N: usize> From<&'a [T; N]> for Descriptors<'a, T> {
    fn from(entries: &'a [T; N]) -> Self {
        Self::from(entries.as_slice())
    }
}

/// The state of one topology's service registry.
#[derive(Debug, Default)]
pub(crate) struct Registry {
    /// The revision of the newest accepted snapshot, and the digest of its entries.
    newest: Option<(u64, u64)>,
    /// When the last snapshot was accepted.
    pub(crate) taken: Option<ClockTime>,
    /// When a read first failed; `None` while the registry can be read.
    pub(crate) unavailable: Option<ClockTime>,
    /// How many reads in a row have failed.
    pub(crate) failed_reads: u32,
}

/// Why a snapshot is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outdated {
    /// A newer snapshot was accepted before. This is its revision.
    Older(u64),
    /// A snapshot with the same revision was accepted before, and its entries were different.
    Conflicting,
}

impl Registry {
    pub(crate) fn revision(&self) -> Option<u64> {
        self.newest.map(|(revision, _)| revision)
    }

    /// Checks whether a snapshot may follow the snapshots that were accepted before.
    pub(crate) fn judge<T: Hash>(&self, snapshot: Descriptors<'_, T>) -> Result<(), Outdated> {
        match (snapshot.revision, self.newest) {
            (Some(revision), Some((newest, _))) if revision < newest => Err(Outdated::Older(newest)),
            (Some(revision), Some((newest, content)))
                if revision == newest && content != digest(snapshot.entries) =>
            {
                Err(Outdated::Conflicting)
            }
            _ => Ok(()),
        }
    }

    /// Accepts a snapshot. The registry then counts as readable.
    pub(crate) fn take<T: Hash>(&mut self, snapshot: Descriptors<'_, T>, now: ClockTime) {
        self.newest = snapshot.revision.map(|revision| (revision, digest(snapshot.entries)));
        (self.taken, self.unavailable, self.failed_reads) = (Some(now), None, 0);
    }

    /// Notes that the registry could not be read.
    pub(crate) fn note_failure(&mut self, now: ClockTime) {
        self.unavailable.get_or_insert(now);
        self.failed_reads = self.failed_reads.saturating_add(1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: ClockTime = ClockTime::START;

    #[test]
    fn an_older_revision_is_refused() {
        let mut registry = Registry::default();
        registry.take(Descriptors::at(7, &["a"]), NOW);
        assert_eq!(registry.judge(Descriptors::at(6, &["b"])), Err(Outdated::Older(7)));
        assert_eq!(registry.judge(Descriptors::at(8, &["b"])), Ok(()));
        assert_eq!(registry.revision(), Some(7));
    }

    #[test]
    fn snapshots_of_one_revision_must_have_the_same_entries_in_any_order() {
        let mut registry = Registry::default();
        registry.take(Descriptors::at(7, &["a", "b"]), NOW);
        assert_eq!(registry.judge(Descriptors::at(7, &["b", "a"])), Ok(()));
        assert_eq!(registry.judge(Descriptors::at(7, &["a"])), Err(Outdated::Conflicting));
        assert_eq!(registry.judge(Descriptors::at(7, &["a", "a", "b"])), Err(Outdated::Conflicting));
    }

    #[test]
    fn a_snapshot_without_a_revision_begins_a_new_count() {
        let mut registry = Registry::default();
        registry.take(Descriptors::at(7, &["a"]), NOW);
        assert_eq!(registry.judge(Descriptors::from(&["b"])), Ok(()));
        registry.take(Descriptors::from(&["b"]), NOW);
        assert_eq!(registry.judge(Descriptors::at(1, &["a"])), Ok(()));
    }

    #[test]
    fn failures_are_counted_from_the_first_until_a_snapshot_is_taken() {
        let mut registry = Registry::default();
        let later = NOW.plus(std::time::Duration::from_secs(3));
        registry.note_failure(NOW);
        registry.note_failure(later);
        assert_eq!((registry.unavailable, registry.failed_reads), (Some(NOW), 2));
        registry.take(Descriptors::from(&["a"]), later);
        assert_eq!((registry.taken, registry.unavailable, registry.failed_reads), (Some(later), None, 0));
    }
}
