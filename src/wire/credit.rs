//! The numbers of flow control that both ends must agree on (WIRE.md): the admission extension, and what a
//! record costs.

use super::batch::{self, Extent};
use super::values::Command;

pub(crate) use super::grant::Grant;

/// The id of the admission extension that announces credit.
pub(crate) const CREDIT_EXTENSION: u8 = 2;
/// The id of the admission extension by which a node takes part in reclaiming credit. It has no content.
pub(crate) const RECLAIM_EXTENSION: u8 = 5;
/// The id of the admission extension by which a mesh node promises a grant on the completion lane for each probe. It has no
/// content.
pub(crate) const WATCHED_LANE_EXTENSION: u8 = 6;
/// The id of the admission extension by which a mesh node asks for small frames on the completion lane. It has no content.
pub(crate) const SMALL_FRAMES_EXTENSION: u8 = 7;
/// What each record costs besides its batched size.
pub(crate) const RECORD_CHARGE: u64 = 32;
/// What each ZeroMQ message with payload costs besides its records. It bounds the number of reads between a
/// receiver and the next probe. The frames of the smallest window fit libzmq's default receive queue.
pub(crate) const FRAME_CHARGE: u64 = 512;
/// The smallest window of a receiver that is not paused.
pub(crate) const WINDOW_MIN: u32 = 64 << 10;
/// How far a sender may exceed its limit after it has said that it closes.
pub(crate) const CLOSING_ALLOWANCE: u64 = 64 << 20;
/// The smallest limit on batches that an admission may announce.
const BATCH_BYTES_MIN: u32 = 1024;
/// The largest batch that this node takes.
pub(crate) const BATCH_BYTES_MAX: u32 = 256 << 10;

/// The content of the admission extension.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Terms {
    /// The first limit of the lane that the admission opens.
    pub(crate) limit: u32,
    /// The largest batch that the node takes, in bytes.
    pub(crate) batch_bytes_max: u32,
}

impl Terms {
    /// Returns this node's terms. `record_bytes_max` is the topology's limit on records (0: no limit).
    #[inline]
    pub(crate) fn own(limit: u32, record_bytes_max: u32) -> Self {
        let batch_bytes_max = match record_bytes_max {
            0 => BATCH_BYTES_MAX,
            bytes => bytes.min(BATCH_BYTES_MAX),
        };
        Self { limit, batch_bytes_max }
    }

    /// Finds valid terms among the extensions of an admission.
    pub fn announced<'a>(mut extensions: impl Iterator<Item = (u8, &'a [u8])>) -> Option<Self> {
        let (_, bytes) = extensions.find(|(id, _)| *id == CREDIT_EXTENSION)?;
        let both = u64::from_be_bytes(bytes.try_into().ok()?);
        let terms = Self { limit: (both >> 32) as u32, batch_bytes_max: both as u32 };
        (terms.batch_bytes_max >= BATCH_BYTES_MIN).then_some(terms)
    }

    pub fn to_bytes(self) -> [u8; 8] {
        (u64::from(self.limit) << 32 | u64::from(self.batch_bytes_max)).to_be_bytes()
    }
}

/// The head of a fragment of a large record.
pub(crate) const FRAGMENT_HEAD: [u8; 5] = [0x5A, 0x4D, 1, Command::Fragment.number(), 0];

/// Returns what a record costs. `bytes` is the size of its head and parts together.
pub(crate) const fn cost(bytes: usize, parts: usize) -> u64 {
    batch::batched_bytes(bytes, parts) as u64 + RECORD_CHARGE
}

/// Returns what several records cost.
pub(crate) const fn cost_of(Extent { records, bytes }: Extent) -> u64 {
    bytes + records as u64 * RECORD_CHARGE
}

/// Returns whether a record with this head costs credit: an application record, or a fragment of one.
pub fn is_charged(head: &[u8]) -> bool {
    batch::is_application(head) || head == FRAGMENT_HEAD
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_batch_is_as_large_as_the_largest_record_and_never_above_256_kib() {
        for (record_bytes_max, batch_bytes_max) in
            [(0, 262_144), (1_024, 1_024), (262_143, 262_143), (262_145, 262_144), (u32::MAX, 262_144)]
        {
            assert_eq!(Terms::own(7, record_bytes_max), Terms { limit: 7, batch_bytes_max });
        }
    }

    #[test]
    fn terms_have_eight_bytes_and_allow_batches_of_at_least_1024() {
        let said = |id: u8, bytes: &'static [u8]| Terms::announced([(0, &[][..]), (id, bytes)].into_iter());
        assert_eq!(said(2, &[0, 0, 0, 7, 0, 0, 4, 0]), Some(Terms { limit: 7, batch_bytes_max: 1_024 }));
        assert_eq!(said(1, &[0, 0, 0, 7, 0, 0, 4, 0]), None);
        assert_eq!(said(2, &[0, 0, 0, 7, 0, 0, 3, 255]), None);
        assert_eq!(said(2, &[0, 0, 4, 0]), None);
        assert_eq!(said(2, &[0, 0, 0, 7, 0, 0, 4, 0, 0]), None);
    }
}
