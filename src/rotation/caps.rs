//! The limits of a rotation: how much one peer may deliver in a turn (its share), and how much may be held for it. The
//! fields of [`Caps`] state the trade-offs behind the defaults.

use std::time::Duration;

/// The most records that one rotation serves to one peer. Fixed by contract §4; no setting changes it.
pub(crate) const COUNT_CAP: u16 = 64;

/// The smallest allowed [`Caps::bytes`].
pub(crate) const BYTES_MIN: u64 = 4 << 10;
/// The default of [`Caps::bytes`]. It ends a share before [`COUNT_CAP`] only if records average over 4 KiB.
pub(crate) const BYTES_DEFAULT: u64 = 256 << 10;
/// The largest allowed [`Caps::bytes`].
pub(crate) const BYTES_MAX: u64 = 16 << 20;
/// The smallest allowed [`Caps::time`].
pub(crate) const TIME_MIN: Duration = Duration::from_micros(50);
/// The default of [`Caps::time`]. It ends a share before [`COUNT_CAP`] only if records average about 4 µs or more.
pub(crate) const TIME_DEFAULT: Duration = Duration::from_micros(250);
/// The largest allowed [`Caps::time`].
pub(crate) const TIME_MAX: Duration = Duration::from_millis(10);
/// The smallest allowed [`Caps::turn_time`].
pub(crate) const TURN_TIME_MIN: Duration = Duration::from_micros(100);
/// The default of [`Caps::turn_time`]: the time of eight default shares.
pub(crate) const TURN_TIME_DEFAULT: Duration = Duration::from_millis(2);
/// The largest allowed [`Caps::turn_time`].
pub(crate) const TURN_TIME_MAX: Duration = Duration::from_millis(100);

const _: () = assert!(BYTES_MIN <= BYTES_DEFAULT && BYTES_DEFAULT <= BYTES_MAX);
const _: () = assert!(TIME_MIN.as_nanos() <= TIME_DEFAULT.as_nanos());
const _: () = assert!(TIME_DEFAULT.as_nanos() <= TIME_MAX.as_nanos());
// The default turn has time for several peers that use their whole time cap.
const _: () = assert!(TURN_TIME_DEFAULT.as_nanos() >= 4 * TIME_DEFAULT.as_nanos());
const _: () = assert!(TURN_TIME_MIN.as_nanos() >= 2 * TIME_MIN.as_nanos());
const _: () = assert!(TURN_TIME_MAX.as_nanos() >= TIME_MAX.as_nanos());

/// All caps except [`COUNT_CAP`]. They limit a peer's share of one rotation, and the rotation itself (contract
/// §4).
///
/// `config.rs` checks these values against their bounds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Caps {
    /// Bytes of one peer's records that one rotation serves. The record that crosses the cap is still served.
    ///
    /// The cap also bounds the bytes in one peer's hold. A larger cap moves large records in fewer rotations.
    /// A smaller cap needs less memory for holds. Unless the host pauses, the hold of each peer on a shared
    /// socket contains at most this many bytes plus two records or batches. After a pause it can contain more,
    /// until the backlog is served.
    pub(crate) bytes: u64,
    /// Time that one rotation spends on one peer's records. It includes the time in which the host handles
    /// these records. So if the host handles one peer's records slowly, only that peer's share gets smaller.
    ///
    /// With a larger cap, records that the host handles slowly need fewer turns. With a smaller cap, other
    /// peers wait for a shorter time while the host handles such records.
    pub(crate) time: Duration,
    /// Time for all receiving in one turn. [`STRIDE_MAX`](super::meter::STRIDE_MAX) says by how much a turn
    /// can exceed it.
    ///
    /// A larger value spreads the fixed cost of a turn over more records. A smaller value returns to the
    /// host's loop sooner.
    pub(crate) turn_time: Duration,
}

impl Default for Caps {
    fn default() -> Self {
        Self { bytes: BYTES_DEFAULT, time: TIME_DEFAULT, turn_time: TURN_TIME_DEFAULT }
    }
}

#[cfg(test)]
impl Caps {
    /// No caps at all, not even [`COUNT_CAP`]. Tests compare the caps with this.
    pub(super) const LIFTED: Self =
        Self { bytes: u64::MAX, time: Duration::MAX, turn_time: Duration::from_secs(3_600) };

    pub(super) fn are_lifted(&self) -> bool {
        *self == Self::LIFTED
    }
}

/// How much may be held before reading stops. Reaching one of the two limits is enough. The record that
/// reaches a limit is kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct HoldLimits {
    /// Records.
    pub(crate) records: u32,
    /// Bytes of all these records.
    pub(crate) bytes: u64,
}

impl HoldLimits {
    /// The limits of one peer's hold while the host is not paused. A full hold is as large as one share, so
    /// the next rotation can serve it.
    pub(super) fn of_share(caps: &Caps) -> Self {
        Self { records: COUNT_CAP.into(), bytes: caps.bytes }
    }

    pub(super) fn reached(self, load: Load) -> bool {
        load.records >= self.records || load.bytes >= self.bytes
    }
}

/// An amount of input: held, handled or still allowed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Load {
    /// Records.
    pub(crate) records: u32,
    /// Bytes of all these records.
    pub(crate) bytes: u64,
}

impl Load {
    /// The load of a single record.
    pub(crate) const fn of_one(bytes: u64) -> Self {
        Self { records: 1, bytes }
    }

    pub(super) fn add(&mut self, of: Self) {
        self.records += of.records;
        self.bytes += of.bytes;
    }

    pub(super) fn subtract(&mut self, of: Self) {
        self.records -= of.records;
        self.bytes -= of.bytes;
    }
}
