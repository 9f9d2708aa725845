//! Watermarks. Before a deadline takes effect, the engine must have seen what had arrived. A *watermark* is the end of that input, and
//! nothing that arrives later moves it.
//!
//! Whoever waits for a deadline keeps a [`Watermark`], and asks again until it is read. Its socket goes first in the next pass that
//! [reads ahead](super::ahead). There the caller *sets* the watermark: the socket counts the bytes that wait, and seems empty behind
//! them. So a watermark is reached when its socket is found empty. A socket has one set watermark at a time, which serves all earlier askers.
//!
//! libzmq counts no bytes, and its sockets must really be empty. This file has all that stands in for the count.

use super::peer::PeerAccount;
use super::socket::SocketAccount;
use super::{AccountKey, Load, Rotation};

/// Without a count of bytes, a watermark lies at most so many records ahead. On a shared socket, so many records also end a round.
/// Few sockets have more connections than that.
pub(super) const RECORDS_MAX: u64 = 1 << 17;
/// A peer without credit is read only as fast as the host handles it. So its replies get a lower bound: one record for each
/// pending request, and so many more.
const FURTHER_REPLIES_MAX: u32 = 1_024;

/// The end of the input that a peer had at one moment.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Watermark {
    /// The socket's number of reads then, or zero if it had no input.
    number: u64,
    /// What was read of the peer then, and how many more records reach the watermark without a count of bytes.
    read: Load,
    records_max: u32,
}

/// The watermarks of one socket. They are numbered by its reads.
#[derive(Debug)]
pub(super) struct Watermarks {
    /// The records that were read from a shared socket, and the watermarks that were set on any.
    reads: u64,
    newest: u64,
    /// The watermarks below the first number are set, and those below the second are reached.
    set: u64,
    reached: u64,
    /// Each connection of a shared socket has had its turn since the reads below this number.
    round: u64,
    /// Whether a watermark waits for the next pass that reads ahead.
    pub(super) needs_pass: bool,
    counts_bytes: bool,
}

/// When a peer's records were read from a shared socket.
#[derive(Debug, Default)]
pub(super) struct Reads {
    /// The numbers of the last two, older first.
    last: [u64; 2],
    /// The last round that brought none.
    missed_round: u64,
}

impl Watermarks {
    pub(super) const NONE: Self =
        Self { reads: 1, newest: 0, set: 1, reached: 1, round: 0, needs_pass: false, counts_bytes: false };

    /// Returns whether a watermark must be set before the next read.
    pub(super) fn needs_setting(&self) -> bool {
        let is_asked_for = self.newest >= self.set;
        let is_last_reached = self.set == self.reached;
        is_asked_for && is_last_reached
    }

    /// Returns whether the socket will seem empty at a watermark, whatever its peer sends.
    pub(super) fn bounds_reading(&self) -> bool {
        self.counts_bytes && self.set > self.reached
    }

    /// Notes that the socket was found empty. Returns whether it had watermarks, behind which it may have more.
    #[inline]
    pub(super) fn reach(&mut self) -> bool {
        let has_any = self.newest >= self.reached;
        if has_any {
            self.reached = self.set;
            self.needs_pass = self.needs_setting();
        }
        has_any
    }

    /// Notes that a shared socket has brought a record, of a known peer or not. Other peers may keep such a socket from ever
    /// being empty. So a watermark is also reached by a whole round that brings nothing of its peer.
    ///
    /// libzmq's fair queue serves all connections with input in turn. So between two reads of one peer, every
    /// other peer with input is served. There are two exceptions:
    ///
    /// * libzmq may have taken the first record of a round out of its connection's queue before the round began.
    /// * If libzmq finds a connection empty, it puts another connection at that position in its order of
    ///   service. That connection is then served once before its turn, so two of its records can be read with
    ///   no other connection in between.
    ///
    /// So the first record does not count, whichever peer sent it, and a round ends with the third further record of one peer.
    #[inline]
    pub(super) fn note_read(&mut self, of_peer: Option<&mut Reads>) {
        self.reads += 1;
        if let Some(reads) = of_peer {
            reads.missed_round = self.missed_round(reads);
            self.round = self.round.max(reads.last[0].saturating_sub(1));
            reads.last = [reads.last[1], self.reads];
        }
        self.round = self.round.max(self.reads.saturating_sub(RECORDS_MAX));
    }

    /// Returns the last round that has brought nothing of a peer.
    fn missed_round(&self, reads: &Reads) -> u64 {
        if self.round > reads.last[1] { self.round } else { reads.missed_round }
    }
}

impl<R> Rotation<R> {
    /// Returns what was read of a peer since a watermark. Some of it may be held.
    pub(crate) fn read_since(&self, key: AccountKey, watermark: Watermark) -> Load {
        let Some(peer) = self.peer(key) else { return Load::default() };
        Load {
            records: (peer.counters.served as u32)
                .wrapping_add(peer.load().records)
                .wrapping_sub(watermark.read.records),
            bytes: (peer.counters.bytes + peer.load().bytes).saturating_sub(watermark.read.bytes),
        }
    }

    /// Returns whether a peer's socket waits for a share.
    pub(crate) fn is_readable(&self, key: AccountKey) -> bool {
        self.accounts(key).is_some_and(|(_, socket)| socket.readable)
    }

    /// Returns whether the last poll has shown that a peer's socket has no input.
    pub(crate) fn is_empty(&self, key: AccountKey) -> bool {
        !self.is_readable(key) && !self.is_poll_incomplete
    }

    /// Marks what has arrived of a peer. That costs nothing if its socket is empty.
    pub(crate) fn watermark(&mut self, key: AccountKey) -> Watermark {
        let watermark = Watermark {
            number: 0,
            read: self.read_since(key, Watermark::default()),
            records_max: RECORDS_MAX as u32,
        };
        let Some((peer, socket)) = self.accounts(key).filter(|_| !self.is_empty(key)) else {
            return watermark;
        };
        let (index, number) = (peer.socket, socket.watermarks.reads);
        self.update_socket(index, |socket| {
            socket.watermarks.newest = number;
            socket.watermarks.needs_pass = true;
            // After a poll that was not complete, only a read can show that the socket is empty.
            socket.readable = true;
        });
        self.read_first(index);
        Watermark { number, ..watermark }
    }

    /// Does the same for the time-out of one of so many `pending` requests.
    pub(crate) fn reply_watermark(&mut self, key: AccountKey, pending: u32) -> Watermark {
        let mut watermark = self.watermark(key);
        if self.peer(key).is_some_and(|peer| !peer.has_credit) {
            watermark.records_max = pending + FURTHER_REPLIES_MAX;
        }
        watermark
    }

    /// Returns whether a peer's input is read up to a watermark. Some of it may be held.
    pub(crate) fn has_reached(&self, key: AccountKey, watermark: Watermark) -> bool {
        let Some((peer, SocketAccount { watermarks, .. })) = self.accounts(key) else { return true };
        let was_found_empty = self.is_empty(key) || watermark.number < watermarks.reached;
        let has_missed_a_round = watermark.number < watermarks.missed_round(&peer.reads);
        let has_brought_enough =
            !watermarks.counts_bytes && self.read_since(key, watermark).records >= watermark.records_max;
        was_found_empty || has_missed_a_round || has_brought_enough
    }

    /// Returns whether a peer's input is read up to the watermark in this place. If there is none, watermarks what has arrived by now.
    pub(crate) fn has_read(&mut self, key: AccountKey, slot: &mut Option<Watermark>) -> bool {
        let watermark = *slot.get_or_insert_with(|| self.watermark(key));
        self.has_reached(key, watermark)
    }

    /// Returns whether the caller must set a watermark on the socket that it is about to read ahead.
    pub(crate) fn wants_watermark(&self) -> bool {
        self.serving.as_ref().is_some_and(|serving| self.sockets[serving.socket].watermarks.needs_setting())
    }

    /// Notes that the caller has done that, and whether the socket could count its bytes.
    pub(crate) fn note_watermark(&mut self, counts_bytes: bool) {
        let Some(serving) = &self.serving else { return };
        let watermarks = &mut self.sockets[serving.socket].watermarks;
        watermarks.reads += 1;
        (watermarks.set, watermarks.counts_bytes) = (watermarks.reads, counts_bytes);
    }

    /// Leaves the socket that was about to be read ahead to its shares, because only a handler can take its input.
    pub(crate) fn leave_to_shares(&mut self) {
        if let Some(serving) = self.serving.take() {
            self.update_socket(serving.socket, |socket| socket.watermarks.needs_pass = false);
        }
    }

    /// Notes that the socket being served was found empty, although its service goes on. Returns whether the caller must clear
    /// its watermark.
    pub(crate) fn reach_watermark(&mut self) -> bool {
        let Some(index) = self.serving.as_ref().map(|serving| serving.socket) else { return false };
        let has_watermarks = self.sockets[index].watermarks.reach();
        self.relink(index);
        has_watermarks
    }

    fn accounts(&self, key: AccountKey) -> Option<(&PeerAccount<R>, &SocketAccount)> {
        self.peer(key).map(|peer| (peer, &self.sockets[peer.socket]))
    }
}
