//! Read watermarks: they tell when everything that had arrived by some moment has been read.
//!
//! A deadline must not take effect while the awaited ACK or reply sits unread in a socket. But it cannot wait for an
//! empty socket either, or a flood would postpone it for ever. So it waits for a *watermark*: the end of the input that
//! has arrived. Once the watermark is set, later input does not move it.
//!
//! 1. **Requested.** The owner of the deadline gets a [`Watermark`], and checks it in each turn. The socket moves to
//!    the head of the [read-ahead](super::ahead) queue. If the poll has shown it empty, the watermark is reached at
//!    once.
//! 2. **Set.** The read-ahead pass has the transport count the bytes that wait. The socket will seem empty after them.
//!    This covers all requests so far. A later request waits until this watermark is reached.
//! 3. **Reached.** A read finds the socket empty. The caller clears the transport's watermark, and reading continues.
//!
//! # Without a byte count
//!
//! libzmq cannot count the bytes that wait, so a flooded socket never seems empty. Two more rules reach a watermark
//! there:
//!
//! * **The peer has missed a round.** A shared socket takes a record from each connection with input, round-robin. If a
//!   whole round after the request has nothing from the peer, its queue was empty. This rule beats a flood from other
//!   peers.
//! * **The peer has sent a great many records** since the request ([`RECORDS_MAX`]). This rule beats its own flood.
//!
//! # Numbering
//!
//! Each socket has a logical clock, `Watermarks::reads`. A watermark's number is the clock's value at the request, so
//! the socket needs only a few thresholds, however many deadlines wait.
//!
//! For example, a quiet peer was last read at 40, and its watermark has number 100. Three records of a flooder are then
//! read at 103, 104 and 105. That proves a whole round since any number below 102. The round had nothing from the quiet
//! peer, so its watermark is reached.

use super::peer::PeerAccount;
use super::socket::SocketAccount;
use super::{AccountKey, Load, Rotation};

/// Without a byte count, a watermark is reached after this many records of its peer. This many ticks of any socket
/// also count as a round, even if no sender is known. The value is a generous bound on both a peer's queue and a
/// socket's connections. With less, a deadline could miss an answer that had arrived. With more, a flood would postpone
/// it for longer.
pub(super) const RECORDS_MAX: u64 = 1 << 17;
/// How many records, beyond one for each awaited reply, an RPC's time-out waits for from a peer without credit. Such a
/// peer is read only as fast as the host handles it, so [`RECORDS_MAX`] would take too long. With less, a reply behind
/// other records could time out although it had arrived. With more, time-outs under a flood would come later.
const FURTHER_REPLIES_MAX: u32 = 1_024;

/// The end of the input that a peer had at one moment.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Watermark {
    /// The socket's logical clock at the request. Zero if the socket was empty, which always counts as reached.
    number: u64,
    /// The total that had been read from the peer at the request.
    read: Load,
    /// Without a byte count, the watermark is reached after this many further records.
    records_max: u32,
}

/// The state of all watermarks of one socket. `reached <= set <= reads` always holds.
#[derive(Debug)]
pub(super) struct Watermarks {
    /// The logical clock. It ticks for each read of a shared socket, each other read that is charged to no peer, and
    /// each setting of a watermark.
    reads: u64,
    /// The number of the watermark that was requested last.
    newest: u64,
    /// All watermarks with a lower number have been set.
    set: u64,
    /// All watermarks with a lower number were reached, because the socket was found empty after they were set.
    reached: u64,
    /// For all watermarks with a lower number, libzmq has made a whole round over the connections since the request.
    round_start: u64,
    /// Whether a watermark keeps the socket in the read-ahead queue.
    pub(super) needs_pass: bool,
    /// Whether the transport could count the waiting bytes when a watermark was last set. False on libzmq.
    counts_bytes: bool,
}

/// When a peer's records were read from a shared socket.
#[derive(Debug, Default)]
pub(super) struct Reads {
    /// The socket's logical clock at the peer's last two records, older first.
    last: [u64; 2],
    /// The result of `Watermarks::missed_round` just before the peer's newest record. Remembering it keeps a watermark
    /// reached when the peer sends again.
    missed_round: u64,
}

impl Watermarks {
    pub(super) const NONE: Self = Self {
        reads: 1,
        newest: 0,
        set: 1,
        reached: 1,
        round_start: 0,
        needs_pass: false,
        counts_bytes: false,
    };

    /// Returns whether a watermark must be set before the next read. An earlier one must be reached first: the
    /// transport keeps only one, and moving it for each request could postpone the earlier deadline for ever.
    pub(super) fn needs_setting(&self) -> bool {
        let is_requested = self.newest >= self.set;
        let is_last_reached = self.set == self.reached;
        is_requested && is_last_reached
    }

    /// Returns whether the socket will seem empty at a watermark, whatever its peer sends.
    pub(super) fn bounds_reading(&self) -> bool {
        self.counts_bytes && self.set > self.reached
    }

    /// Notes that the socket was found empty. Returns whether a watermark was outstanding, in which case the socket may
    /// still have input.
    ///
    /// A watermark that is only requested is not reached. After a short read, the transport reports an empty socket
    /// without asking the kernel again, so it can miss newer input. Setting a watermark makes it ask.
    #[inline]
    pub(super) fn reach(&mut self) -> bool {
        let has_any = self.newest >= self.reached;
        if has_any {
            self.reached = self.set;
            self.needs_pass = self.needs_setting();
        }
        has_any
    }

    /// Notes a read of a shared socket, and infers the rounds that libzmq has completed. `of_peer` is `None` if the
    /// sender is unknown.
    ///
    /// libzmq's fair queue serves all connections with input in turn. So between two reads of one peer, every
    /// other peer with input is served. There are two exceptions:
    ///
    /// * libzmq may have taken the first record of a round out of its connection's queue before the round began.
    /// * If libzmq finds a connection empty, it puts another connection at that position in its order of
    ///   service. That connection is then served once before its turn, so two of its records can be read with
    ///   no other connection in between.
    ///
    /// So a round is proven only by three records of one peer (second exception), with at least one tick between the
    /// request and the first of them (first exception). That tick is only a margin: setting the watermark ticks, too.
    #[inline]
    pub(super) fn note_read(&mut self, of_peer: Option<&mut Reads>) {
        self.reads += 1;
        if let Some(reads) = of_peer {
            reads.missed_round = self.missed_round(reads);
            self.round_start = self.round_start.max(reads.last[0].saturating_sub(1));
            reads.last = [reads.last[1], self.reads];
        }
        self.round_start = self.round_start.max(self.reads.saturating_sub(RECORDS_MAX));
    }

    /// Returns the logical clock at the start of the last round without a record from this peer. Its watermarks with a
    /// lower number are reached.
    fn missed_round(&self, reads: &Reads) -> u64 {
        if self.round_start > reads.last[1] { self.round_start } else { reads.missed_round }
    }
}

impl<R> Rotation<R> {
    /// Returns how much was read from a peer since a watermark was requested, whether it was handled or is held.
    ///
    /// Records that leave the hold unhandled (`drop_held`, `take_held`) drop out of the total. `records` can then wrap to
    /// a huge number, so that a watermark without a byte count is reached early. That is tolerated, and nothing relies on
    /// it: a hold is emptied in that way only when its connection ends or hands its records to another.
    pub(crate) fn read_since(&self, key: AccountKey, watermark: Watermark) -> Load {
        let Some(peer) = self.peer(key) else { return Load::default() };
        Load {
            records: (peer.counters.served as u32)
                .wrapping_add(peer.load().records)
                .wrapping_sub(watermark.read.records),
            bytes: (peer.counters.bytes + peer.load().bytes).saturating_sub(watermark.read.bytes),
        }
    }

    /// Returns whether a peer's socket may have unread input.
    pub(crate) fn is_readable(&self, key: AccountKey) -> bool {
        self.accounts(key).is_some_and(|(_, socket)| socket.readable)
    }

    /// Returns whether a peer's socket is known to have no input. An incomplete poll may just not have reported it yet.
    pub(crate) fn is_empty(&self, key: AccountKey) -> bool {
        !self.is_readable(key) && !self.is_poll_incomplete
    }

    /// Requests a watermark after all that has arrived from a peer. If its socket is empty, this causes no read.
    pub(crate) fn watermark(&mut self, key: AccountKey) -> Watermark {
        let watermark = Watermark {
            number: 0,
            read: self.read_since(key, Watermark::default()),
            records_max: RECORDS_MAX as u32,
        };
        let Some((peer, socket)) = self.accounts(key) else { return watermark };
        if self.is_empty(key) {
            return watermark;
        }
        let index = peer.socket;
        let number = socket.watermarks.reads;
        self.update_socket(index, |socket| {
            socket.watermarks.newest = number;
            socket.watermarks.needs_pass = true;
            // After a poll that was not complete, only a read can show that the socket is empty.
            socket.readable = true;
        });
        self.read_first(index);
        Watermark { number, ..watermark }
    }

    /// Requests a watermark for the time-out of an RPC. `pending` is the number of replies that this peer owes.
    ///
    /// A peer with credit keeps the safer limit of [`RECORDS_MAX`], because reading its input waits for no handler.
    pub(crate) fn reply_watermark(&mut self, key: AccountKey, pending: u32) -> Watermark {
        let mut watermark = self.watermark(key);
        if self.peer(key).is_some_and(|peer| !peer.has_credit) {
            watermark.records_max = pending + FURTHER_REPLIES_MAX;
        }
        watermark
    }

    /// Returns whether a peer's input has been read up to a watermark, or the peer is gone. Read does not mean handled:
    /// some of the input may be held.
    pub(crate) fn has_reached(&self, key: AccountKey, watermark: Watermark) -> bool {
        let Some((peer, SocketAccount { watermarks, .. })) = self.accounts(key) else { return true };
        // `is_empty` is only defensive: a socket stays readable until all its watermarks are below `reached`.
        let was_found_empty = self.is_empty(key) || watermark.number < watermarks.reached;
        let has_missed_a_round = watermark.number < watermarks.missed_round(&peer.reads);
        let has_brought_enough =
            !watermarks.counts_bytes && self.read_since(key, watermark).records >= watermark.records_max;
        was_found_empty || has_missed_a_round || has_brought_enough
    }

    /// Returns whether the watermark in `slot` is reached. If `slot` is empty, first requests a watermark and stores it
    /// there.
    pub(crate) fn has_read(&mut self, key: AccountKey, slot: &mut Option<Watermark>) -> bool {
        let watermark = *slot.get_or_insert_with(|| self.watermark(key));
        self.has_reached(key, watermark)
    }

    /// Returns whether the caller must set a watermark on the socket that it is about to read ahead.
    pub(crate) fn wants_watermark(&self) -> bool {
        self.serving.as_ref().is_some_and(|serving| self.sockets[serving.socket].watermarks.needs_setting())
    }

    /// Notes that the caller has set a watermark on the socket being read ahead, and whether its transport counts
    /// bytes.
    pub(crate) fn note_watermark(&mut self, counts_bytes: bool) {
        let Some(serving) = &self.serving else { return };
        let watermarks = &mut self.sockets[serving.socket].watermarks;
        // The tick separates the requests so far, which this watermark covers, from later ones.
        watermarks.reads += 1;
        watermarks.set = watermarks.reads;
        watermarks.counts_bytes = counts_bytes;
    }

    /// Stops reading the current socket ahead. This is for a session or a `keep_latest` subscriber, which do not read
    /// ahead into a hold. The watermark stays set, and the socket's ordinary shares read up to it.
    pub(crate) fn leave_to_shares(&mut self) {
        if let Some(serving) = self.serving.take() {
            self.update_socket(serving.socket, |socket| socket.watermarks.needs_pass = false);
        }
    }

    /// Notes that the socket being served was found empty, but does not end its service. Returns whether the caller
    /// must clear the transport's watermark.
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
