//! The send queue of one lane: everything that the engine has accepted and the transport has not taken. A
//! *slot* is a free place in the transport's own queue.
//!
//! Payload leaves in the order in which it was accepted, as far as credit and slots allow. Control records need
//! no credit, and one that waits for a slot gets the next one.

use std::collections::VecDeque;

use smallvec::SmallVec;

use super::buffers::Buffers;
use super::control::{Control, Controls};
use super::credit::Credit;
use crate::wire::credit::{self, FRAME_CHARGE, Grant, PIECE_HEAD, Terms, WINDOW_MIN};
use crate::wire::pack::{self, FIRST_AT, SENT_BYTES_MAX, SENT_RECORDS_MAX};

/// The largest packed size of a small record. A queue counts small records and large ones apart.
const SMALL_BYTES_MAX: usize = 4 << 10;
/// A queue takes this many packs of [`SENT_RECORDS_MAX`] and [`SENT_BYTES_MAX`], besides the transport's frames.
const PACKS_MAX: usize = 33;
/// The largest pack for a peer with credit, and the largest record in it. That record fits the credit that
/// every receiver grants in the end.
const PACK_BYTES_MAX: usize = 120 << 10;
const PACKED_BYTES_MAX: usize = 24 << 10;
const _: () = assert!(PACKED_BYTES_MAX as u64 + 2 * FRAME_CHARGE <= WINDOW_MIN as u64 / 2);
/// A host cannot slow the requests that it has to answer, so a queue takes this many times more small replies.
const REPLY_RECORDS_FACTOR: usize = 16;
const REPLY_BYTES_FACTOR: usize = 4;

/// What a queue gives to the transport.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Outgoing<'a> {
    Control(Control),
    /// The head and the parts of a plain record or a piece, or a pack without parts.
    Payload(&'a [u8], &'a [&'a [u8]]),
}

/// Why the transport took nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Refusal {
    NoSlot,
    Lost,
}

/// The transport of the connection has ended. The caller must end the connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TransportLost;

/// An amount of waiting payload.
#[derive(Debug, Clone, Copy, Default)]
struct Load {
    small: u32,
    small_bytes: u32,
    large: u32,
}

/// Records in the layout of a pack. A record that may not be packed is alone in its entry.
#[derive(Debug)]
struct Entry {
    bytes: Vec<u8>,
    /// The first byte that has not left.
    at: usize,
    /// The records that have not left.
    records: u32,
    load: Load,
    is_pack: bool,
}

/// The send queue of one lane. See the [module](self).
#[derive(Debug)]
pub(crate) struct SendQueue {
    pub(crate) controls: Controls,
    entries: VecDeque<Entry>,
    load: Load,
    capacity: Load,
    /// The largest pack to send; 0 if the peer takes none.
    pack_bytes_max: u32,
    credit: Option<Credit>,
    is_stuck: bool,
}

impl Load {
    fn of_packs(packs: usize, large: u32) -> Self {
        Self { small: packs as u32 * SENT_RECORDS_MAX, small_bytes: (packs * SENT_BYTES_MAX) as u32, large }
    }

    #[inline]
    fn add(&mut self, packed: usize, is_small: bool) {
        if is_small {
            self.small += 1;
            self.small_bytes += packed as u32;
        } else {
            self.large += 1;
        }
    }

    fn take(&mut self, other: Self) {
        self.small -= other.small;
        self.small_bytes -= other.small_bytes;
        self.large -= other.large;
    }
}

impl Default for SendQueue {
    /// Makes the queue for a peer without credit, whose records wait in the transport. One large record may
    /// wait here, because only a send shows that a slot has become free.
    fn default() -> Self {
        Self {
            controls: Controls::default(),
            entries: VecDeque::new(),
            load: Load::default(),
            capacity: Load::of_packs(PACKS_MAX, 1),
            pack_bytes_max: 0,
            credit: None,
            is_stuck: false,
        }
    }
}

impl SendQueue {
    /// Sets the largest pack of a peer without credit.
    pub(crate) fn allow_packs(&mut self, bytes_max: u32) {
        if self.credit.is_none() {
            self.pack_bytes_max = bytes_max.min(SENT_BYTES_MAX as u32);
        }
    }

    /// Puts the queue under credit. Records then wait here, so it also takes the transport's `frames`.
    pub(crate) fn use_credit(&mut self, terms: Terms, frames: u16, carries_replies: bool) {
        self.credit = Some(Credit::new(terms.limit));
        self.pack_bytes_max = terms.pack_bytes_max.min(PACK_BYTES_MAX as u32);
        self.capacity = Load::of_packs(PACKS_MAX + usize::from(frames), frames.into());
        if carries_replies {
            self.capacity.small *= REPLY_RECORDS_FACTOR as u32;
            self.capacity.small_bytes *= REPLY_BYTES_FACTOR as u32;
        }
    }

    #[inline]
    pub(crate) fn credit(&self) -> Option<&Credit> {
        self.credit.as_ref()
    }

    /// Applies a grant. Returns whether it is valid.
    pub(crate) fn apply(&mut self, grant: &Grant) -> bool {
        self.credit.as_mut().is_some_and(|credit| credit.apply(grant))
    }

    /// Says that the connection closes, and lets the waiting payload use the closing allowance.
    pub(crate) fn hurry(&mut self) {
        if let Some(credit) = self.credit.as_mut().filter(|credit| !credit.may_exceed) {
            credit.may_exceed = true;
            self.controls.insert(Control::Closing);
        }
    }

    /// Returns whether the queue takes a record of this packed size.
    #[inline]
    pub(crate) fn has_room(&self, packed: usize) -> bool {
        if self.is_small(packed) {
            self.load.small < self.capacity.small && self.load.small_bytes < self.capacity.small_bytes
        } else {
            self.load.large < self.capacity.large
        }
    }

    /// Returns whether the queue is at most half full, so that a refused host can send more than one record.
    pub(crate) fn is_writable(&self) -> bool {
        let Self { load, capacity, .. } = self;
        load.small <= capacity.small / 2
            && load.small_bytes <= capacity.small_bytes / 2
            && load.large <= capacity.large / 2
    }

    pub(crate) fn has_payload(&self) -> bool {
        !self.entries.is_empty()
    }

    /// Returns whether the last flush ended for lack of a slot.
    pub(crate) fn is_stuck(&self) -> bool {
        self.is_stuck
    }

    /// Returns the bytes of the payload that waits.
    pub(crate) fn bytes(&self) -> u64 {
        self.entries.iter().map(|entry| entry.rest().len() as u64).sum()
    }

    /// Returns whether a record of this packed size joins a pack.
    #[inline]
    pub(crate) fn packs(&self, packed: usize) -> bool {
        let most = if self.credit.is_some() { PACKED_BYTES_MAX } else { SMALL_BYTES_MAX };
        packed <= most && packed + FIRST_AT <= self.pack_bytes_max as usize
    }

    #[inline]
    fn is_small(&self, packed: usize) -> bool {
        packed <= SMALL_BYTES_MAX && packed + FIRST_AT <= self.pack_bytes_max as usize
    }

    /// Returns whether a record of this packed size joins the last pack. If not, the caller should flush first.
    #[inline(always)]
    pub(crate) fn joins(&self, packed: usize) -> bool {
        self.entries.back().is_some_and(|last| {
            last.is_pack
                && self.packs(packed)
                && last.bytes.len() + packed <= self.pack_bytes_max as usize
                && (self.credit.is_some() || last.records < SENT_RECORDS_MAX)
        })
    }

    /// Copies a record of this packed size into the queue. The caller has checked that there is room.
    #[inline]
    pub(crate) fn push(&mut self, head: &[u8], parts: &[&[u8]], packed: usize, buffers: &mut Buffers) {
        debug_assert!(self.has_room(packed));
        if !self.joins(packed) {
            let (bytes, is_pack) = (buffers.take(), self.packs(packed));
            self.entries.push_back(Entry { bytes, at: FIRST_AT, records: 0, load: Load::default(), is_pack });
        }
        self.append(packed, |pack| pack::put(pack, head, parts));
    }

    /// Lets `write` add a record of this packed size to the last pack, which it [joins](Self::joins).
    #[inline(always)]
    pub(crate) fn append(&mut self, packed: usize, write: impl FnOnce(&mut Vec<u8>)) {
        let is_small = self.is_small(packed);
        let Some(last) = self.entries.back_mut() else { return };
        write(&mut last.bytes);
        last.records += 1;
        last.load.add(packed, is_small);
        self.load.add(packed, is_small);
    }

    /// Sends a plain record without a copy into the queue, if nothing waits and credit allows. Returns whether
    /// the record has left.
    pub(crate) fn pass(
        &mut self,
        packed: usize,
        transmit: impl FnOnce() -> Result<(), Refusal>,
    ) -> Result<bool, TransportLost> {
        let cost = frame_cost(packed, 1);
        let is_next = !self.has_payload() && !self.is_stuck && !self.controls.contains(Control::Closing);
        if !is_next || self.credit.is_some_and(|credit| cost > credit.frame_cost_max()) {
            return Ok(false);
        }
        self.settle(transmit())?;
        if !self.is_stuck {
            self.spend(cost);
        }
        Ok(!self.is_stuck)
    }

    /// Sends what can leave, except the `deferred` control records.
    pub(crate) fn flush(
        &mut self,
        deferred: Controls,
        buffers: &mut Buffers,
        mut transmit: impl FnMut(Outgoing<'_>) -> Result<(), Refusal>,
    ) -> Result<(), TransportLost> {
        // Older payload goes before a new control record, but payload beyond the limit only after its notice.
        let is_payload_first = !self.is_stuck && !self.controls.contains(Control::Closing);
        let mut send = || {
            if is_payload_first {
                self.send_payload(buffers, &mut transmit)?;
            }
            while let Some(kind) = self.controls.first(deferred) {
                transmit(Outgoing::Control(kind))?;
                self.controls.remove(kind);
                if kind == Control::Greeting {
                    // The greeting contained everything that the update would say.
                    self.controls.remove(Control::Update);
                }
            }
            if is_payload_first { Ok(()) } else { self.send_payload(buffers, &mut transmit) }
        };
        let result = send();
        self.settle(result)
    }

    /// Drops the payload that waits. It is never sent.
    pub(crate) fn drop_payload(&mut self) {
        (self.entries, self.load) = (VecDeque::new(), Load::default());
    }

    /// Drops everything that waits.
    pub(crate) fn clear(&mut self) {
        self.drop_payload();
        (self.controls, self.is_stuck) = (Controls::default(), false);
    }

    fn settle(&mut self, sent: Result<(), Refusal>) -> Result<(), TransportLost> {
        self.is_stuck = sent == Err(Refusal::NoSlot);
        if sent == Err(Refusal::Lost) { Err(TransportLost) } else { Ok(()) }
    }

    fn spend(&mut self, cost: u64) {
        if let Some(credit) = &mut self.credit {
            credit.spend(cost);
        }
    }

    fn send_payload(
        &mut self,
        buffers: &mut Buffers,
        transmit: &mut impl FnMut(Outgoing<'_>) -> Result<(), Refusal>,
    ) -> Result<(), Refusal> {
        while let Some(entry) = self.entries.front_mut() {
            let Some(cost) = entry.send(self.credit.as_ref(), transmit)? else { break };
            if entry.rest().is_empty() {
                self.load.take(entry.load);
                buffers.give_back(std::mem::take(&mut entry.bytes));
                self.entries.pop_front();
            }
            self.spend(cost);
        }
        Ok(())
    }
}

impl Entry {
    fn rest(&self) -> &[u8] {
        &self.bytes[self.at..]
    }

    /// Sends the next frame. Returns its cost, or `None` if the entry must wait for credit.
    fn send(
        &mut self,
        credit: Option<&Credit>,
        transmit: &mut impl FnMut(Outgoing<'_>) -> Result<(), Refusal>,
    ) -> Result<Option<u64>, Refusal> {
        let (mut end, mut records) = (self.bytes.len(), self.records);
        if let Some(credit) = credit {
            let cost = frame_cost(end - self.at, records);
            let is_in_pieces = !self.is_pack && self.at > FIRST_AT;
            if is_in_pieces || cost > credit.frame_cost_max() {
                // A large part of a pack leaves at once, because unused credit is missing on a long link.
                let splits = self.is_pack && credit.available() >= WINDOW_MIN.into();
                if !is_in_pieces && !splits && credit.is_worth_waiting(cost) {
                    return Ok(None);
                }
                if !self.is_pack {
                    return self.send_piece(credit, transmit);
                }
                (end, records) = self.fitting(credit.frame_cost_max());
            }
        }
        if records == 0 {
            return Ok(None);
        }
        if self.is_pack {
            // The bytes before `at` have left, so the beginning of a pack can take their place.
            let frame = &mut self.bytes[self.at - FIRST_AT..end];
            frame[..FIRST_AT].copy_from_slice(&pack::BEGINNING);
            transmit(Outgoing::Payload(frame, &[]))?;
        } else {
            let record = self.record_at(self.at);
            let parts: SmallVec<[&[u8]; 8]> = record.each_part().collect();
            transmit(Outgoing::Payload(record.head, &parts))?;
        }
        let cost = frame_cost(end - self.at, records);
        (self.at, self.records) = (end, self.records - records);
        Ok(Some(cost))
    }

    fn send_piece(
        &mut self,
        credit: &Credit,
        transmit: &mut impl FnMut(Outgoing<'_>) -> Result<(), Refusal>,
    ) -> Result<Option<u64>, Refusal> {
        let piece_cost = |bytes: usize| credit::cost(PIECE_HEAD.len() + bytes, 1) + FRAME_CHARGE;
        let rest = self.rest();
        let bytes = if self.at == FIRST_AT {
            rest.len() - self.record_at(FIRST_AT).parts.len()
        } else {
            let window = if credit.may_exceed { credit.frame_cost_max() } else { credit.window() };
            let quarter = window.clamp(WINDOW_MIN.into(), u32::MAX.into()) / 4;
            rest.len().min((quarter - piece_cost(0)) as usize)
        };
        if piece_cost(bytes) > credit.available() {
            return Ok(None);
        }
        transmit(Outgoing::Payload(&PIECE_HEAD, &[&rest[..bytes]]))?;
        self.at += bytes;
        Ok(Some(piece_cost(bytes)))
    }

    /// Returns the end and the number of the next records that this much credit pays for.
    fn fitting(&self, available: u64) -> (usize, u32) {
        let (mut end, mut records) = (self.at, 0);
        while records < self.records {
            let next = self.record_at(end).end;
            if frame_cost(next - self.at, records + 1) > available {
                break;
            }
            (end, records) = (next, records + 1);
        }
        (end, records)
    }

    fn record_at(&self, at: usize) -> pack::Packed<'_> {
        pack::cut(&self.bytes, at).expect("`push` wrote a whole record here")
    }
}

fn frame_cost(packed: usize, records: u32) -> u64 {
    credit::cost_of_packed(packed as u64, records) + FRAME_CHARGE
}
