//! Paces the retained messages and the counts that a subscriber lacks. They enter the queue in *rounds* of up to 128 messages
//! or 64 KiB, and the next round begins when the last has left. So new messages never wait behind much of a replay.
//!
//! Each round waits for the whole queue ahead of it, and in overload the queue is very long. So there a round may weigh an
//! eighth of the bound. *Overload* means that the queue has a backlog, and that the feed alone has outrun the link since the last
//! round: the queue has grown, dropped a record, or refused one of `try_publish`. A subscriber that keeps up with the feed gets
//! small rounds, because large ones would keep its backlog alive. So does one that has stalled, because no cut can free a round.
//!
//! A round enters even a full queue, or a fast feed would starve the replay. Once queued, its messages count against the
//! queue's bound like any others. But a large round raises that bound by its weight, or it would make a burst overflow that fits.

use super::entries::{Entries, Position};
use super::{BACKLOG_DIVISOR, Queue};
use crate::fanout::bound::weigh;
use crate::fanout::store::{EntryKind, Store};

/// The most messages of a round. With more, a queue would exceed its bound further. With fewer, a replay of small
/// messages would take more writes.
const ROUND_MESSAGES_MAX: usize = 128;
/// A round ends at this size. With more, new messages would wait longer on a slow link. With less, a replay would take
/// more writes.
pub(crate) const ROUND_BYTES_MAX: usize = 64 << 10;
/// In overload, a round may weigh the bound divided by this. With a larger share, the queue would exceed its bound further. With
/// a smaller one, a replay beside a flood would take longer.
const SHARE_DIVISOR: usize = 8;

/// How fast a replay enters the queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Pace {
    InRounds,
    /// For a closing publisher, and for a draining subscriber.
    AtOnce,
}

/// The replayed messages of the present round. The round is over when all of them have left the queue.
#[derive(Default)]
pub(super) struct Round {
    messages: usize,
    bytes: usize,
    /// The position behind the last of them.
    pub(super) end: Position,
    /// What the round may weigh, if it has begun in overload.
    share: usize,
    /// The queue's weight behind the last replayed message of any round. It is 0 if the queue has since lacked room, or
    /// been empty.
    weight_after: usize,
}

impl Round {
    pub(super) fn weight(&self) -> usize {
        weigh(self.messages, self.bytes)
    }

    /// Returns by how much the round raises the queue's bound.
    #[inline]
    pub(super) fn excess(&self) -> usize {
        if self.share == 0 { 0 } else { self.weight() }
    }

    /// Notes that the queue has dropped or refused a message.
    #[inline]
    pub(super) fn note_lack_of_room(&mut self) {
        self.weight_after = 0;
    }

    /// Ends the round if its messages have left.
    #[inline]
    pub(super) fn follow(&mut self, entries: &Entries) {
        if entries.keys().is_empty() {
            *self = Self::default();
        } else if entries.ahead_of(self.end) == 0 {
            *self = Self { weight_after: self.weight_after, ..Self::default() };
        }
    }
}

impl Queue {
    /// Returns whether the queue takes another replayed message.
    pub(crate) fn takes_replayed(&self, pace: Pace) -> bool {
        let Round { messages, bytes, share, .. } = self.round;
        pace == Pace::AtOnce
            || self.round.weight() < share
            || (messages < ROUND_MESSAGES_MAX && bytes < ROUND_BYTES_MAX)
    }

    pub(crate) fn push_counts(&mut self, message: Vec<u8>, store: &mut Store) {
        let key = store.adopt(message, EntryKind::Control);
        self.push_replayed(key, store);
    }

    /// Appends a message of a round, and takes over one reference.
    pub(crate) fn push_replayed(&mut self, key: u32, store: &mut Store) {
        let weight_max = store.bound.weight_max;
        if self.round.messages == 0 {
            let is_overloaded =
                self.entries.sums().weight > self.round.weight_after.max(weight_max / BACKLOG_DIVISOR);
            self.round.share =
                if is_overloaded && !self.has_stalled(store) { weight_max / SHARE_DIVISOR } else { 0 };
        }
        self.append(key, 0, store);
        self.round.messages += 1;
        self.round.bytes += store.get(key).len();
        self.round.end = self.entries.end();
        self.round.weight_after = self.entries.sums().weight;
        self.review(store);
    }
}
