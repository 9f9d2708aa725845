//! An entry of a send queue: a batch or one large record, and how it leaves in frames that fit the credit.

use smallvec::SmallVec;

use super::control::Control;
use super::credit::Credit;
use crate::wire::batch::{self, FIRST_AT, SENT_BYTES_MAX, SENT_RECORDS_MAX};
use crate::wire::credit::{self, FRAGMENT_HEAD, FRAME_CHARGE, WINDOW_MIN};
use crate::wire::{Correlation, Record};

/// What a queue gives to the transport.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Outgoing<'a> {
    Control(Control),
    /// The record that gives this much credit back.
    Release(u64),
    /// The head and the parts of a plain record or a fragment, or a batch without parts.
    Payload(&'a [u8], &'a [&'a [u8]]),
}

/// Why the transport took nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Refusal {
    NoSlot,
    /// The step has written enough. The payload leaves with the next flush.
    QuotaSpent,
    Lost,
}

/// How a large record is cut under credit, even if the window could take it whole.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FrameLimits {
    /// The largest record that leaves in one frame.
    pub(crate) whole_bytes: u32,
    pub(crate) fragment_bytes: u32,
}

impl FrameLimits {
    pub(super) const NONE: Self = Self { whole_bytes: u32::MAX, fragment_bytes: u32::MAX };
}

/// An amount of waiting payload.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Load {
    pub(super) small: u32,
    pub(super) small_bytes: u32,
    pub(super) large: u32,
}

/// Records in the layout of a batch. A record that may not be batched is alone in its entry.
#[derive(Debug)]
pub(super) struct Entry {
    pub(super) bytes: Vec<u8>,
    /// The first byte that has not left.
    at: usize,
    /// The records that have not left.
    pub(super) records: u32,
    /// How many records the connection had accepted with the first one of this entry.
    pub(super) serial: u64,
    pub(super) load: Load,
    pub(super) is_batch: bool,
}

impl Load {
    pub(super) fn of_batches(batches: usize, large: u32) -> Self {
        Self {
            small: batches as u32 * SENT_RECORDS_MAX,
            small_bytes: (batches * SENT_BYTES_MAX) as u32,
            large,
        }
    }

    #[inline]
    pub(super) fn add(&mut self, batched: usize, is_small: bool) {
        if is_small {
            self.small += 1;
            self.small_bytes += batched as u32;
        } else {
            self.large += 1;
        }
    }

    #[inline]
    pub(super) fn subtract(&mut self, other: Self) {
        self.small -= other.small;
        self.small_bytes -= other.small_bytes;
        self.large -= other.large;
    }
}

impl Entry {
    #[inline]
    pub(super) fn new(bytes: Vec<u8>, serial: u64, is_batch: bool) -> Self {
        Self { bytes, at: FIRST_AT, records: 0, serial, load: Load::default(), is_batch }
    }

    /// Counts a record that was written.
    #[inline]
    pub(super) fn count(&mut self, batched: usize, is_small: bool) {
        self.records += 1;
        self.load.add(batched, is_small);
    }

    /// Removes the request with this correlation, unless it has begun to leave. Returns its batched size.
    pub(super) fn withdraw(&mut self, correlation: Correlation) -> Option<usize> {
        let mut at = Some(self.at).filter(|at| self.is_batch || *at == FIRST_AT)?;
        loop {
            let record = batch::cut(&self.bytes, at)?;
            let end = record.end;
            if Record::is_request_with(record.head, correlation) {
                self.bytes.drain(at..end);
                self.records -= 1;
                return Some(end - at);
            }
            at = end;
        }
    }

    pub(super) fn rest(&self) -> &[u8] {
        &self.bytes[self.at..]
    }

    /// Sends the next frame. Returns its cost, or `None` if the entry must wait for credit.
    #[inline]
    pub(super) fn send(
        &mut self,
        credit: Option<&Credit>,
        limits: FrameLimits,
        transmit: &mut impl FnMut(Outgoing<'_>) -> Result<(), Refusal>,
    ) -> Result<Option<u64>, Refusal> {
        let (end, records) = (self.bytes.len(), self.records);
        if self.is_batch
            && credit.is_none_or(|credit| credit.covers_frame(frame_cost(end - self.at, records)))
        {
            return self.send_batch(end, records, transmit);
        }
        self.send_slow_path(credit, limits, transmit)
    }

    /// Sends the next records of a batch, up to `end`.
    #[inline]
    fn send_batch(
        &mut self,
        end: usize,
        records: u32,
        transmit: &mut impl FnMut(Outgoing<'_>) -> Result<(), Refusal>,
    ) -> Result<Option<u64>, Refusal> {
        // The bytes before `at` have left, so the beginning of a batch can take their place.
        let frame = &mut self.bytes[self.at - FIRST_AT..end];
        frame[..FIRST_AT].copy_from_slice(&batch::BEGINNING);
        transmit(Outgoing::Payload(frame, &[]))?;
        Ok(Some(self.advance(end, records)))
    }

    /// Does the same as [`Entry::send`] for a large record, and for a batch that the credit does not pay for.
    #[inline(never)]
    fn send_slow_path(
        &mut self,
        credit: Option<&Credit>,
        limits: FrameLimits,
        transmit: &mut impl FnMut(Outgoing<'_>) -> Result<(), Refusal>,
    ) -> Result<Option<u64>, Refusal> {
        if let Some(credit) = credit {
            let cost = frame_cost(self.rest().len(), self.records);
            let is_in_fragments =
                !self.is_batch && (self.at > FIRST_AT || self.rest().len() > limits.whole_bytes as usize);
            if is_in_fragments || cost > credit.frame_cost_max() {
                // A large part leaves at once, because unused credit is missing on a long link.
                let splits = credit.available() >= WINDOW_MIN.into();
                if !is_in_fragments && !splits && credit.is_worth_waiting(cost) {
                    return Ok(None);
                }
                if !self.is_batch {
                    return self.send_fragment(credit, limits.fragment_bytes as usize, transmit);
                }
                let (end, records) = self.fitting(credit.frame_cost_max());
                return if records == 0 { Ok(None) } else { self.send_batch(end, records, transmit) };
            }
        }
        let record = self.record_at(self.at);
        transmit(Outgoing::Payload(record.head, &record.each_part().collect::<SmallVec<[&[u8]; 8]>>()))?;
        Ok(Some(self.advance(self.bytes.len(), 1)))
    }

    /// Notes that the records up to `end` have left, and returns their cost.
    #[inline]
    fn advance(&mut self, end: usize, records: u32) -> u64 {
        let cost = frame_cost(end - self.at, records);
        (self.at, self.records) = (end, self.records - records);
        cost
    }

    fn send_fragment(
        &mut self,
        credit: &Credit,
        bytes_max: usize,
        transmit: &mut impl FnMut(Outgoing<'_>) -> Result<(), Refusal>,
    ) -> Result<Option<u64>, Refusal> {
        let fragment_cost = |bytes: usize| credit::cost(FRAGMENT_HEAD.len() + bytes, 1) + FRAME_CHARGE;
        let rest = self.rest();
        let bytes = if self.at == FIRST_AT {
            rest.len() - self.record_at(FIRST_AT).parts.len()
        } else {
            let window = if credit.is_closing { credit.frame_cost_max() } else { credit.window() };
            let quarter = window.clamp(WINDOW_MIN.into(), u32::MAX.into()) / 4;
            let cost_max = quarter.min(credit.available().max(WINDOW_MIN.into()));
            rest.len().min(bytes_max).min((cost_max - fragment_cost(0)) as usize)
        };
        if fragment_cost(bytes) > credit.available() {
            return Ok(None);
        }
        transmit(Outgoing::Payload(&FRAGMENT_HEAD, &[&rest[..bytes]]))?;
        self.at += bytes;
        Ok(Some(fragment_cost(bytes)))
    }

    /// Returns the end and the number of the next records that this much credit pays for.
    fn fitting(&self, available: u64) -> (usize, u32) {
        let room = usize::try_from(available.saturating_sub(FRAME_CHARGE)).unwrap_or(usize::MAX);
        let (bytes, records) = batch::fitting(self.rest(), room, credit::RECORD_CHARGE as usize);
        (self.at + bytes, records)
    }

    fn record_at(&self, at: usize) -> batch::Batched<'_> {
        batch::cut(&self.bytes, at).expect("`push` wrote a whole record here")
    }
}

pub(super) fn frame_cost(batched: usize, records: u32) -> u64 {
    credit::cost_of_batched(batched as u64, records) + FRAME_CHARGE
}
