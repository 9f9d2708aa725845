//! Counts the application records of one connection in both directions, so that each end knows what arrived.

use std::collections::VecDeque;

use super::dispositions::Dispositions;
use crate::wire::credit::Grant;
use crate::wire::{Record, batch};

/// What is known of the one-way messages that this host has sent. Requests are not counted, because each ends
/// with an event of its own.
///
/// A message is confirmed when the peer's engine has passed it to its host and has said so, which it does
/// within 50 ms unless that host [defers](crate::Outbox::defer_confirmation) it. A peer without flow control confirms
/// nothing. The engine never sends a message again.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Delivery {
    /// Messages of which the peer has said nothing yet. They are the last ones sent on their connection. The
    /// peer may have handled some of them, so sending them again can duplicate them.
    pub pending: u64,
    /// Earlier messages that the peer discarded, because its host was not serving, had stopped or gave them up.
    pub discarded: u64,
}

impl Delivery {
    /// Returns how many messages are not confirmed as handled: the pending and the discarded ones.
    pub fn unconfirmed(self) -> u64 {
        self.pending + self.discarded
    }

    /// Returns whether every message is confirmed as handled.
    pub fn is_confirmed(self) -> bool {
        self.unconfirmed() == 0
    }

    pub(crate) fn plus(self, other: Self) -> Self {
        Self { pending: self.pending + other.pending, discarded: self.discarded + other.discarded }
    }
}

/// What a peer has confirmed of the messages on one connection. They are numbered from 1, as in a
/// [`Receipt`](crate::Receipt).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Confirmed {
    count: u64,
    /// The peer discarded no message outside these numbers: the first is excluded, the second included.
    doubted: (u64, u64),
}

impl Confirmed {
    /// Returns how many messages the peer has handled or discarded. These are the first ones. All later ones are
    /// pending.
    pub fn count(self) -> u64 {
        self.count
    }

    /// Returns whether the peer's host is known to have got the message with this number.
    ///
    /// A peer reports only how many messages it has discarded. So this is false of all messages from the first report
    /// with a discard to the last such report, although some of them may have been handled.
    pub fn is_handled(self, number: u64) -> bool {
        (1..=self.count).contains(&number) && !(self.doubted.0 < number && number <= self.doubted.1)
    }
}

/// The counts of one connection since its start.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    /// Application records that this engine accepted for sending, and the one-way messages among them.
    pub(crate) accepted: u64,
    pub(crate) messages: u64,
    /// Requests among them that were withdrawn from the queue.
    pub(crate) withdrawn: Withdrawn,
    /// How many records were accepted when the last `lastCall` left. The peer waits for all of them.
    pub(crate) announced: u64,
    /// The peer's last word on these messages.
    pub(crate) confirmed: Confirmed,
    peer_discarded: u64,
    /// The id of the last probe, and how many records had left before it.
    probed: (u64, u64),
    /// Records that left before a probe that was answered.
    acknowledged: u64,
    /// The number of the last record that is no request. A request needs no confirmation but its own end.
    last_one_way: u64,
    /// Application records of the peer that were read, or have begun to arrive in fragments.
    pub(crate) read: u64,
    /// The bytes of the last of them that are still to be read.
    fragment_bytes_missing: usize,
    /// The number of the last reply among them that may have had to wait.
    pub(crate) last_reply: u64,
    /// How many records the peer has promised in a `lastCall`.
    pub(crate) promised: u64,
    /// Messages that were discarded because this host had stopped.
    pub(crate) too_late: u64,
    /// Application records of the peer that were handled or discarded here.
    pub(crate) taken: u64,
    /// What has become of the one-way messages among them.
    pub(crate) dispositions: Dispositions,
    /// Whether the peer has not been told the disposition of some of them.
    pub(crate) owes_confirmation: bool,
}

impl Ledger {
    #[inline]
    pub(crate) fn accept(&mut self, record: &Record<'_>) {
        self.accepted += 1;
        self.messages += u64::from(record.is_message());
        if record.is_message() || !record.carries_new_work() {
            self.last_one_way = self.accepted;
        }
    }

    /// Applies a grant. Returns false if it takes something back, or confirms more than was accepted.
    pub(crate) fn apply(&mut self, grant: &Grant) -> bool {
        let is_valid = grant.handled >= self.confirmed.count - self.peer_discarded
            && grant.discarded >= self.peer_discarded
            && grant.handled.saturating_add(grant.discarded) <= self.messages;
        if is_valid {
            self.confirm(grant.handled, grant.discarded);
        }
        is_valid
    }

    /// Confirms the messages of a node to itself.
    pub(crate) fn confirm_own(&mut self) {
        let (handled, discarded) = self.dispositions.known();
        self.confirm(handled, discarded);
    }

    fn confirm(&mut self, handled: u64, discarded: u64) {
        let Confirmed { count, doubted } = &mut self.confirmed;
        if discarded > self.peer_discarded {
            *doubted = (if self.peer_discarded == 0 { *count } else { doubted.0 }, handled + discarded);
        }
        (*count, self.peer_discarded) = (handled + discarded, discarded);
    }

    /// Counts a fragment that was read. The first fragment of a record announces its size and its head.
    pub(crate) fn read_fragment(&mut self, bytes: &[u8], is_awaited: impl FnOnce(&[u8]) -> bool) {
        if self.fragment_bytes_missing == 0 {
            self.read += 1;
            let (head, _, size) = batch::read_preamble(bytes).unwrap_or_default();
            self.fragment_bytes_missing = size;
            if is_awaited(head) {
                self.last_reply = self.read;
            }
        } else {
            self.fragment_bytes_missing = self.fragment_bytes_missing.saturating_sub(bytes.len());
        }
    }

    /// Returns how many records of the peer are known, and have not reached the host or were too late for it.
    pub(crate) fn unhandled(&self) -> u64 {
        self.read.max(self.promised).saturating_sub(self.taken) + self.too_late
    }

    pub(crate) fn delivery(&self) -> Delivery {
        Delivery { pending: self.messages - self.confirmed.count, discarded: self.peer_discarded }
    }

    /// Notes that a probe has left, ahead of the records from the serial `behind`. Only the first probe with an id
    /// counts, because any of them may be the one that is answered.
    pub(crate) fn probe_left(&mut self, id: u64, behind: Option<u64>) {
        if self.probed.0 != id {
            self.probed = (id, behind.map_or(self.accepted, |serial| serial - 1));
        }
    }

    pub(crate) fn probe_answered(&mut self) {
        self.acknowledged = self.acknowledged.max(self.probed.1);
    }

    /// Returns whether an ACK shows that the peer has read every message and reply. A peer without credit
    /// gives no better sign.
    pub(crate) fn is_acknowledged(&self) -> bool {
        self.is_acknowledged_until(self.accepted)
    }

    /// Returns the same for the records up to this serial.
    pub(crate) fn is_acknowledged_until(&self, serial: u64) -> bool {
        self.acknowledged >= self.last_one_way.min(serial)
    }
}

/// The requests that never left. The peer counts only records that arrive, so each lowers the numbers behind it.
///
/// A record's *serial* is its place among the accepted records, and never changes. Its number on the wire is the
/// serial less the withdrawals before it. Recent withdrawals are listed, so that many cost one renumbering.
#[derive(Debug, Default)]
pub(crate) struct Withdrawn {
    /// The withdrawals that the numbers of all pending requests reflect.
    pub(crate) applied: u64,
    /// The serials of the others, ascending.
    recent: VecDeque<u64>,
}

impl Withdrawn {
    pub(crate) fn add(&mut self, serial: u64) {
        self.recent.insert(self.recent.partition_point(|each| *each < serial), serial);
    }

    /// Returns how many recent withdrawals lie before this serial.
    pub(crate) fn before(&self, serial: u64) -> u64 {
        self.recent.partition_point(|each| *each < serial) as u64
    }

    pub(crate) fn recent(&self) -> usize {
        self.recent.len()
    }

    pub(crate) fn total(&self) -> u64 {
        self.applied + self.recent.len() as u64
    }

    /// Notes that all pending requests were renumbered.
    pub(crate) fn note_applied(&mut self) {
        self.applied = self.total();
        self.recent.clear();
    }
}
