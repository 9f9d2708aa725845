//! The send queue of one connection: everything that the engine has accepted and the transport has not taken. A
//! *slot* is a free place in the transport's own queue.
//!
//! Payload leaves in the order in which it was accepted, as far as credit and slots allow. Control records need
//! no credit, and one that waits for a slot gets the next one.

use std::collections::VecDeque;

use super::control::{Control, Controls};
use super::credit::Credit;
use super::entry::{Entry, FrameLimits, Load, Outgoing, Refusal, frame_cost};
use crate::collections::pool::Pool;
use crate::wire::Correlation;
use crate::wire::batch::{self, FIRST_AT, SENT_BYTES_MAX, SENT_RECORDS_MAX};
use crate::wire::credit::{FRAME_CHARGE, Grant, Terms, WINDOW_MIN};

/// The largest batched size of a small record. A queue counts small records and large ones apart.
const SMALL_BYTES_MAX: usize = 4 << 10;
/// A queue takes this many batches of [`SENT_RECORDS_MAX`] and [`SENT_BYTES_MAX`], besides the transport's frames.
const BATCHES_MAX: usize = 33;
/// The largest batch for a peer with credit, and the largest record in it. That record fits the credit that
/// every receiver grants in the end.
const BATCH_BYTES_MAX: usize = 120 << 10;
const BATCHABLE_BYTES_MAX: usize = 24 << 10;
const _: () = assert!(BATCHABLE_BYTES_MAX as u64 + 2 * FRAME_CHARGE <= WINDOW_MIN as u64 / 2);
/// Requests wait while their replies find no room, so a queue takes this many times more small replies.
const REPLY_RECORDS_FACTOR: usize = 16;
const REPLY_BYTES_FACTOR: usize = 4;

/// The transport of the connection has ended. The caller must end the connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TransportLost;

/// The send queue of one connection. See the [module](self).
#[derive(Debug)]
pub(crate) struct SendQueue {
    pub(crate) controls: Controls,
    entries: VecDeque<Entry>,
    load: Load,
    capacity: Load,
    /// The batched size of all that has not left, and the size from which no large record is taken.
    bytes: u64,
    bytes_max: u64,
    /// The largest batch to send; 0 if the peer takes none.
    batch_bytes_max: u32,
    /// The smallest batched size that joins no batch, and the smallest that is not small.
    batchable_end: usize,
    small_end: usize,
    frame_limits: FrameLimits,
    credit: Option<Credit>,
    is_socket_full: bool,
}

impl Default for SendQueue {
    /// Makes the queue for a peer without credit, whose records wait in the transport. One large record may
    /// wait here, because only a send shows that a slot has become free.
    fn default() -> Self {
        Self {
            controls: Controls::default(),
            entries: VecDeque::new(),
            load: Load::default(),
            capacity: Load::of_batches(BATCHES_MAX, 1),
            bytes: 0,
            bytes_max: u64::MAX,
            batch_bytes_max: 0,
            batchable_end: 0,
            small_end: 0,
            frame_limits: FrameLimits::NONE,
            credit: None,
            is_socket_full: false,
        }
    }
}

impl SendQueue {
    /// Sets the largest batch of a peer without credit.
    pub(crate) fn allow_batches(&mut self, bytes_max: u32) {
        if self.credit.is_none() {
            self.limit_batches(bytes_max.min(SENT_BYTES_MAX as u32));
        }
    }

    /// Lets the queue take the `frames` that its transport has no queue for.
    pub(crate) fn widen(&mut self, frames: u16) {
        self.capacity = Load::of_batches(BATCHES_MAX + usize::from(frames), 1 + u32::from(frames));
    }

    /// Puts the queue under credit. Records then wait here, so it also takes the transport's `frames`.
    pub(crate) fn use_credit(&mut self, terms: Terms, frames: u16, carries_replies: bool) {
        self.credit = Some(Credit::new(terms.limit));
        self.limit_batches(terms.batch_bytes_max.min(BATCH_BYTES_MAX as u32));
        self.capacity = Load::of_batches(BATCHES_MAX + usize::from(frames), frames.into());
        if carries_replies {
            self.capacity.small *= REPLY_RECORDS_FACTOR as u32;
            self.capacity.small_bytes *= REPLY_BYTES_FACTOR as u32;
        }
    }

    /// Cuts the payload of a queue under credit into smaller frames. A batch gets at most the size of a fragment.
    pub(crate) fn limit_frames(&mut self, limits: FrameLimits) {
        self.frame_limits = limits;
        self.limit_batches(self.batch_bytes_max.min(limits.fragment_bytes));
    }

    fn limit_batches(&mut self, bytes_max: u32) {
        let most = if self.credit.is_some() { BATCHABLE_BYTES_MAX } else { SMALL_BYTES_MAX };
        let end = (bytes_max as usize).saturating_sub(FIRST_AT - 1);
        (self.batch_bytes_max, self.batchable_end, self.small_end) =
            (bytes_max, end.min(most + 1), end.min(SMALL_BYTES_MAX + 1));
    }

    /// Bounds the queue in bytes. Small records count only their own bytes, so that they get in behind an upload.
    pub(crate) fn bound(&mut self, bytes_max: u64) {
        self.bytes_max = bytes_max;
        self.capacity.small_bytes = u64::from(self.capacity.small_bytes).min(bytes_max) as u32;
    }

    pub(crate) fn credit(&self) -> Option<&Credit> {
        self.credit.as_ref()
    }

    /// Applies a grant. Returns whether it is valid.
    pub(crate) fn apply(&mut self, grant: &Grant) -> bool {
        self.credit.as_mut().is_some_and(|credit| credit.apply(grant))
    }

    /// Says that the connection closes, and lets the waiting payload use the closing allowance.
    pub(crate) fn hurry(&mut self) {
        if let Some(credit) = self.credit.as_mut().filter(|credit| !credit.is_closing) {
            credit.is_closing = true;
            self.controls.insert(Control::Closing);
        }
    }

    /// Returns whether the queue takes a record of this batched size.
    #[inline]
    pub(crate) fn has_room(&self, batched: usize) -> bool {
        if self.is_small(batched) { self.takes_small() } else { self.takes_large() }
    }

    /// Returns whether the queue would refuse a record of some size.
    #[inline]
    pub(crate) fn is_full(&self) -> bool {
        !(self.takes_small() && self.takes_large())
    }

    /// Returns whether the payload has reached the bound in bytes, and may find a slot.
    pub(crate) fn is_at_bound(&self) -> bool {
        self.bytes >= self.bytes_max && !self.is_socket_full
    }

    /// Returns whether the payload is still below that bound with a record of this batched size.
    pub(crate) fn stays_below_bound(&self, batched: usize) -> bool {
        self.bytes + (batched as u64) < self.bytes_max
    }

    fn takes_small(&self) -> bool {
        self.load.small < self.capacity.small && self.load.small_bytes < self.capacity.small_bytes
    }

    fn takes_large(&self) -> bool {
        self.load.large < self.capacity.large && self.bytes < self.bytes_max
    }

    /// Returns whether the queue is at most half full, so that a refused host can send more than one record.
    pub(crate) fn is_writable(&self) -> bool {
        self.is_half_empty_for(usize::MAX)
    }

    /// Returns the same for one record of this batched size. The bound in bytes does not apply to a small one.
    pub(crate) fn is_half_empty_for(&self, batched: usize) -> bool {
        let Self { load, capacity, .. } = self;
        let has_small = load.small <= capacity.small / 2 && load.small_bytes <= capacity.small_bytes / 2;
        has_small
            && load.large <= capacity.large / 2
            && (self.is_small(batched) || self.bytes <= self.bytes_max / 2)
    }

    pub(crate) fn has_payload(&self) -> bool {
        !self.entries.is_empty()
    }

    /// Returns a serial before which all records have left; `None` if none waits.
    #[inline]
    pub(crate) fn first_serial(&self) -> Option<u64> {
        self.entries.front().map(|entry| entry.serial)
    }

    /// Returns whether the last flush ended for lack of a slot.
    pub(crate) fn is_socket_full(&self) -> bool {
        self.is_socket_full
    }

    /// Returns the bytes of the payload that waits.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns whether a record of this batched size joins a batch.
    pub(crate) fn is_batchable(&self, batched: usize) -> bool {
        batched < self.batchable_end
    }

    fn is_small(&self, batched: usize) -> bool {
        batched < self.small_end
    }

    /// Counts a record of this batched size as part of the last batch, if it joins that. Returns the batch, to which the caller
    /// must append it. Otherwise the caller should flush first.
    #[inline]
    pub(crate) fn join(&mut self, batched: usize) -> Option<&mut Vec<u8>> {
        let (batches, is_small) = (self.is_batchable(batched), self.is_small(batched));
        let last = self.entries.back_mut()?;
        let joins = last.is_batch
            && batches
            && last.bytes.len() + batched <= self.batch_bytes_max as usize
            && (self.credit.is_some() || last.records < SENT_RECORDS_MAX);
        if !joins {
            return None;
        }
        last.count(batched, is_small);
        self.load.add(batched, is_small);
        self.bytes += batched as u64;
        Some(&mut last.bytes)
    }

    /// Does the same, and also begins a batch in an empty queue. `serial` counts the records of the connection.
    #[inline(always)]
    pub(crate) fn join_or_begin(
        &mut self,
        serial: u64,
        batched: usize,
        pool: &mut Pool,
    ) -> Option<&mut Vec<u8>> {
        if self.has_payload() || !self.is_batchable(batched) {
            return self.join(batched);
        }
        self.add_entry(serial, batched, pool)
    }

    /// Copies any record of this batched size into the queue.
    pub(crate) fn push(
        &mut self,
        serial: u64,
        head: &[u8],
        parts: &[&[u8]],
        batched: usize,
        pool: &mut Pool,
    ) {
        let write = |batch: &mut Vec<u8>| batch::put(batch, head, parts);
        if self.join(batched).map(write).is_none() {
            self.add_entry(serial, batched, pool).map(write);
        }
    }

    #[inline(always)]
    fn add_entry(&mut self, serial: u64, batched: usize, pool: &mut Pool) -> Option<&mut Vec<u8>> {
        let (mut bytes, is_small) = (pool.take_for(FIRST_AT + batched), self.is_small(batched));
        if bytes.capacity() < FIRST_AT + batched {
            bytes.reserve_exact(FIRST_AT + batched);
        }
        bytes.extend_from_slice(&batch::BEGINNING);
        let mut entry = Entry::new(bytes, serial, self.is_batchable(batched));
        entry.count(batched, is_small);
        self.entries.push_back(entry);
        self.load.add(batched, is_small);
        self.bytes += batched as u64;
        self.entries.back_mut().map(|entry| &mut entry.bytes)
    }

    /// Removes a request, unless it has begun to leave. Returns whether it did.
    pub(crate) fn withdraw(&mut self, serial: u64, correlation: Correlation, pool: &mut Pool) -> bool {
        let Some(at) = self.entries.partition_point(|entry| entry.serial <= serial).checked_sub(1) else {
            return false;
        };
        let Some(batched) = self.entries[at].withdraw(correlation) else { return false };
        let mut load = Load::default();
        load.add(batched, self.is_small(batched));
        self.entries[at].load.subtract(load);
        self.load.subtract(load);
        self.bytes -= batched as u64;
        if let Some(entry) = self.entries[at].rest().is_empty().then(|| self.entries.remove(at)).flatten() {
            self.free(entry, pool);
        }
        true
    }

    /// Sends a plain record without a copy into the queue, if nothing waits and credit allows. Returns whether
    /// the record has left.
    pub(crate) fn send_directly(
        &mut self,
        batched: usize,
        transmit: impl FnOnce() -> Result<(), Refusal>,
    ) -> Result<bool, TransportLost> {
        let cost = frame_cost(batched, 1);
        let is_next =
            !self.has_payload() && !self.is_socket_full && !self.controls.contains(Control::Closing);
        if !is_next
            || batched > self.frame_limits.whole_bytes as usize
            || self.credit.is_some_and(|credit| cost > credit.frame_cost_max())
        {
            return Ok(false);
        }
        self.note_result(transmit())?;
        if !self.is_socket_full {
            self.spend(cost);
        }
        Ok(!self.is_socket_full)
    }

    /// Sends what can leave, except the `deferred` control records.
    pub(crate) fn flush<T: AsMut<Pool>>(
        &mut self,
        deferred: Controls,
        transport: &mut T,
        mut transmit: impl FnMut(&mut T, Outgoing<'_>) -> Result<(), Refusal>,
    ) -> Result<(), TransportLost> {
        // Older payload goes before a new control record, but payload beyond the limit only after its notice.
        let is_payload_first = !self.is_socket_full && !self.controls.contains(Control::Closing);
        let mut send = || {
            if is_payload_first {
                self.send_payload(transport, &mut transmit)?;
            }
            while let Some(kind) = self.controls.first(deferred) {
                if kind == Control::Release {
                    // A sender with waiting payload needs all its credit.
                    let spare =
                        self.credit.filter(|_| !self.has_payload()).map_or(0, |credit| credit.spare());
                    transmit(transport, Outgoing::Release(spare))?;
                    self.spend(spare);
                } else {
                    transmit(transport, Outgoing::Control(kind))?;
                }
                self.controls.remove(kind);
                if kind == Control::Greeting {
                    // The greeting contained everything that the update would say.
                    self.controls.remove(Control::Update);
                }
            }
            if is_payload_first { Ok(()) } else { self.send_payload(transport, &mut transmit) }
        };
        let result = send();
        self.note_result(result)
    }

    /// Does the same for a queue without control records.
    #[inline]
    pub(crate) fn flush_payload<T: AsMut<Pool>>(
        &mut self,
        transport: &mut T,
        mut transmit: impl FnMut(&mut T, Outgoing<'_>) -> Result<(), Refusal>,
    ) -> Result<(), TransportLost> {
        let result = self.send_payload(transport, &mut transmit);
        self.note_result(result)
    }

    /// Drops the payload that waits. It is never sent.
    pub(crate) fn drop_payload(&mut self, pool: &mut Pool) {
        for entry in std::mem::take(&mut self.entries) {
            pool.give_back(entry.bytes);
        }
        (self.load, self.bytes) = (Load::default(), 0);
    }

    /// Drops everything that waits.
    pub(crate) fn clear(&mut self) {
        (self.entries, self.load, self.bytes) = (VecDeque::new(), Load::default(), 0);
        (self.controls, self.is_socket_full) = (Controls::default(), false);
    }

    #[inline]
    fn note_result(&mut self, sent: Result<(), Refusal>) -> Result<(), TransportLost> {
        self.is_socket_full = sent == Err(Refusal::NoSlot);
        if sent == Err(Refusal::Lost) { Err(TransportLost) } else { Ok(()) }
    }

    #[inline]
    fn spend(&mut self, cost: u64) {
        if let Some(credit) = &mut self.credit {
            credit.spend(cost);
        }
    }

    #[inline]
    fn send_payload<T: AsMut<Pool>>(
        &mut self,
        transport: &mut T,
        transmit: &mut impl FnMut(&mut T, Outgoing<'_>) -> Result<(), Refusal>,
    ) -> Result<(), Refusal> {
        while let Some(entry) = self.entries.front_mut() {
            let before = entry.rest().len();
            let sent =
                entry.send(self.credit.as_ref(), self.frame_limits, &mut |frame| transmit(transport, frame));
            let Some(cost) = (if sent == Err(Refusal::QuotaSpent) { None } else { sent? }) else { break };
            let left = entry.rest().len();
            self.bytes -= (before - left) as u64;
            self.spend(cost);
            if let Some(entry) = (left == 0).then(|| self.entries.pop_front()).flatten() {
                self.free(entry, transport.as_mut());
            }
        }
        Ok(())
    }

    #[inline]
    fn free(&mut self, entry: Entry, pool: &mut Pool) {
        self.load.subtract(entry.load);
        pool.give_back(entry.bytes);
    }
}
