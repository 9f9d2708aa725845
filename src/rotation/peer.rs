//! A peer's account in the rotation: its share, its hold and its counters.
//!
//! The *share* is what the peer may deliver in one rotation. Charges add up until the first cap is reached, and the
//! record that crosses a cap is still served, so even an oversized record makes progress. The *hold* queues the records
//! that were read but must wait.

use std::collections::VecDeque;

use super::ring::{Linked, Neighbours};
use super::watermark::Reads;
use super::{COUNT_CAP, Caps, Load};

/// The cap that ended a peer's share.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cap {
    /// 64 records.
    Records,
    /// [`Caps::bytes`].
    Bytes,
    /// [`Caps::time`].
    Time,
}

/// A peer's use of its share in one rotation. A charge for a new rotation resets it.
#[derive(Debug)]
pub(super) struct Share {
    rotation: u64,
    /// Nanoseconds.
    time: u64,
    bytes: u64,
    records: u16,
    spent: Option<Cap>,
}

impl Share {
    const UNTOUCHED: Self = Self { rotation: 0, time: 0, bytes: 0, records: 0, spent: None };

    /// Returns the cap that ended the share in this rotation, if any.
    #[inline]
    pub(super) fn spent(&self, rotation: u64) -> Option<Cap> {
        let cap = self.spent?;
        (self.rotation == rotation).then_some(cap)
    }

    /// Ends the share of `rotation` early. It then reports the time cap, but no counter includes it.
    pub(super) fn end(&mut self, rotation: u64) {
        *self = Self { rotation, spent: Some(Cap::Time), ..Self::UNTOUCHED };
    }

    /// Returns what is left of the share. Valid only after a charge in the running rotation, which resets the sums.
    #[inline]
    pub(super) fn left(&self, caps: &Caps) -> Load {
        Load {
            records: COUNT_CAP.saturating_sub(self.records).into(),
            bytes: caps.bytes.saturating_sub(self.bytes),
        }
    }

    /// Charges the share of `rotation`. If this charge is the first in that rotation to reach a cap, returns
    /// that cap.
    #[inline]
    fn charge(&mut self, rotation: u64, caps: &Caps, cost: Cost) -> Option<Cap> {
        if self.rotation != rotation {
            *self = Self { rotation, ..Self::UNTOUCHED };
        }
        let reached = match cost {
            Cost::Records(Load { records, bytes }) => {
                self.records = self.records.saturating_add(records as u16);
                self.bytes = self.bytes.saturating_add(bytes);
                if self.records >= COUNT_CAP {
                    Some(Cap::Records)
                } else {
                    (self.bytes >= caps.bytes).then_some(Cap::Bytes)
                }
            }
            Cost::Time { nanos, cap_nanos } => {
                self.time = self.time.saturating_add(nanos);
                (self.time >= cap_nanos).then_some(Cap::Time)
            }
        };
        if reached.is_none() || self.spent.is_some() {
            return None;
        }
        self.spent = reached;
        self.spent
    }
}

/// A charge to a share.
#[derive(Debug, Clone, Copy)]
pub(super) enum Cost {
    Records(Load),
    /// `cap_nanos` is [`Caps::time`], already converted for the hot path.
    Time {
        nanos: u64,
        cap_nanos: u64,
    },
}

/// An entry of a hold: a record, or the rest of a batch.
#[derive(Debug)]
struct Entry<R> {
    /// `None` while it is being handled.
    content: Option<R>,
    /// Size of its first record.
    bytes: u64,
    /// All its records.
    load: Load,
}

/// Held records, in the order in which they were read.
#[derive(Debug)]
pub(super) struct Hold<R> {
    entries: VecDeque<Entry<R>>,
    load: Load,
}

impl<R> Default for Hold<R> {
    fn default() -> Self {
        Self { entries: VecDeque::new(), load: Load::default() }
    }
}

impl<R> Hold<R> {
    pub(super) fn load(&self) -> Load {
        self.load
    }

    /// Appends an entry. `bytes` is the size of its first record, and `load` that of all its records.
    pub(super) fn push(&mut self, content: R, bytes: u64, load: Load) {
        self.entries.push_back(Entry { content: Some(content), bytes, load });
        self.load.add(load);
    }

    /// Lets `append` add records to the last entry, and returns their load. Returns `None` if that entry is lent or
    /// missing.
    pub(super) fn extend(&mut self, append: impl FnOnce(&mut R) -> Load) -> Option<Load> {
        let last = self.entries.back_mut()?;
        let load = append(last.content.as_mut()?);
        last.load.add(load);
        self.load.add(load);
        Some(load)
    }

    pub(super) fn first(&self) -> Option<&R> {
        self.entries.front()?.content.as_ref()
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Lends the first entry, and returns the size of its first record with it. The entry still counts as held until it
    /// is [removed](Self::pop).
    pub(super) fn lend(&mut self) -> Option<(R, u64)> {
        let entry = self.entries.front_mut()?;
        Some((entry.content.take()?, entry.bytes))
    }

    /// Takes back the rest of the lent entry.
    pub(super) fn take_back(&mut self, content: R, bytes: u64, load: Load) {
        let Some(entry) = self.entries.front_mut() else { return };
        self.load.subtract(entry.load);
        self.load.add(load);
        *entry = Entry { content: Some(content), bytes, load };
    }

    /// Removes the lent entry.
    pub(super) fn pop(&mut self) {
        if let Some(entry) = self.entries.pop_front() {
            self.load.subtract(entry.load);
        }
    }

    pub(super) fn clear(&mut self) {
        self.entries.clear();
        self.load = Load::default();
    }

    /// Returns for how many entries memory is allocated.
    pub(super) fn capacity(&self) -> usize {
        self.entries.capacity()
    }
}

/// Counts a peer's records since it was added.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct AccountCounters {
    /// Records handled.
    pub(crate) served: u64,
    /// Their bytes.
    pub(crate) bytes: u64,
    /// Records that were put into the peer's hold.
    pub(crate) held: u64,
    /// Rotations in which the cap of 64 records ended its share.
    pub(crate) capped_by_records: u64,
    /// Rotations in which the byte cap ended its share.
    pub(crate) capped_by_bytes: u64,
    /// Rotations in which the time cap ended its share.
    pub(crate) capped_by_time: u64,
}

impl AccountCounters {
    /// Adds the counters of another account.
    pub(crate) fn add(&mut self, other: &Self) {
        self.served += other.served;
        self.bytes += other.bytes;
        self.held += other.held;
        self.capped_by_records += other.capped_by_records;
        self.capped_by_bytes += other.capped_by_bytes;
        self.capped_by_time += other.capped_by_time;
    }

    #[cold]
    pub(super) fn capped(&mut self, cap: Cap) {
        let count = match cap {
            Cap::Records => &mut self.capped_by_records,
            Cap::Bytes => &mut self.capped_by_bytes,
            Cap::Time => &mut self.capped_by_time,
        };
        *count += 1;
    }
}

#[derive(Debug)]
pub(super) struct PeerAccount<R> {
    /// The caller's number for this peer.
    pub(super) owner: u32,
    /// The index of its socket.
    pub(super) socket: u32,
    /// After a record of this peer, the clock is read if at least this many records were handled since the
    /// last reading. Records of all peers count. 1 until the peer is known to be fast.
    pub(super) stride: u8,
    /// Its links in the socket's ring of holders. It is linked exactly while it has a hold and `waits_for_room` is
    /// false.
    pub(super) neighbours: Neighbours,
    pub(super) share: Share,
    pub(super) reads: Reads,
    /// `None` if no record of this peer is held. A hold contains at least one record. Boxed, because few
    /// peers have a hold at the same time.
    pub(super) hold: Option<Box<Hold<R>>>,
    pub(super) counters: AccountCounters,
    /// Credit (flow control) bounds this peer's hold. So the hold counts against no limit of the socket, and never
    /// stops the reading.
    pub(super) has_credit: bool,
    /// The first held record is a request whose reply would not fit into the send queue. So the hold is skipped, and
    /// does not make its socket ready.
    pub(super) waits_for_room: bool,
    /// Whether the host has paused it alone, on a socket that goes on.
    pub(super) is_paused: bool,
    /// The number of the last event that the host must get before this peer's next record.
    pub(super) awaited_event: u64,
}

impl<R> PeerAccount<R> {
    pub(super) fn new(owner: u32, socket: u32) -> Self {
        Self {
            owner,
            socket,
            stride: 1,
            neighbours: Neighbours::OUT,
            share: Share::UNTOUCHED,
            reads: Reads::default(),
            hold: None,
            counters: AccountCounters::default(),
            has_credit: false,
            waits_for_room: false,
            is_paused: false,
            awaited_event: 0,
        }
    }

    /// Charges the peer's share of `rotation`. If this charge is the first in that rotation to reach a cap,
    /// counts that cap and returns it.
    #[inline]
    pub(super) fn charge(&mut self, rotation: u64, caps: &Caps, cost: Cost) -> Option<Cap> {
        #[cfg(test)]
        if caps.are_lifted() {
            return None;
        }
        let cap = self.share.charge(rotation, caps, cost)?;
        self.counters.capped(cap);
        Some(cap)
    }

    pub(super) fn load(&self) -> Load {
        self.hold.as_ref().map_or(Load::default(), |hold| hold.load())
    }

    /// Returns the load that counts against the limits of the socket.
    pub(super) fn limited_load(&self) -> Load {
        if self.has_credit { Load::default() } else { self.load() }
    }
}

impl<R> Linked for PeerAccount<R> {
    fn neighbours(&mut self) -> &mut Neighbours {
        &mut self.neighbours
    }
}
