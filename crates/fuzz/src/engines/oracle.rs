//! The host of both engines. It compares what arrives with what was sent.

use std::collections::{BTreeSet, VecDeque};

use wakeful::{Completion, Counters, DeclineReason, Event, Host, Outbox, Parts, RequestId};

/// The first part of a request that need not reach the handler.
pub const HASTY: &[u8] = b"a hasty request";

type Record = Vec<&'static [u8]>;

#[derive(Default)]
pub struct Oracle {
    /// The calls or published records that have not arrived. The server answers each request with its own parts.
    records: VecDeque<Record>,
    replies: VecDeque<Record>,
    /// Whether the publisher's queue can overflow.
    may_drop: bool,
    /// How many published records were passed over, and how many of all were in a gap.
    skipped: u64,
    missed: u64,
    /// The sequence number of the last record that was delivered or reported. `None` before the first that is delivered.
    accounted: Option<u64>,
    /// The hasty requests that have not ended, and how many the server has declined to shed load.
    hasty: BTreeSet<RequestId>,
    shed: u64,
    pub is_damaged: bool,
}

impl Oracle {
    pub fn new(may_drop: bool) -> Self {
        Self { may_drop, ..Self::default() }
    }

    pub fn expect(&mut self, record: Record) {
        self.records.push_back(record);
    }

    pub fn expect_hasty(&mut self, request: RequestId) {
        self.hasty.insert(request);
    }

    /// Checks that all that has not arrived is in the counters of the listening engine.
    pub fn check_end(&self, counters: &Counters, is_agreed: bool) {
        let missing = self.skipped + self.records.len() as u64;
        assert_eq!((missing, self.replies.len()), (counters.published_dropped, 0), "records are missing");
        assert!(missing == 0 || self.may_drop, "a long queue has dropped records");
        assert!(self.missed <= missing, "a gap has records that were not dropped");
        assert!(self.missed == missing || !is_agreed, "a dropped record is in no gap");
        assert!(self.hasty.is_empty(), "a request has not ended");
        assert!(self.shed <= counters.requests_shed + counters.requests_expired, "a decline is not counted");
    }

    /// Takes the next record, or under `may_drop` the next that has these parts. Returns it if it has them.
    fn take(&mut self, parts: Parts<'_>) -> Option<Record> {
        let parts: Vec<_> = parts.iter().collect();
        while self.may_drop && self.records.pop_front_if(|record| *record != parts).is_some() {
            self.skipped += 1;
        }
        self.records.pop_front().filter(|record| *record == parts)
    }
}

impl Host for Oracle {
    fn on_event(&mut self, event: Event<'_>, outbox: &mut Outbox<'_>) {
        let is_right = match event {
            Event::Message { parts, .. } => self.take(parts).is_some(),
            Event::Published { parts, sequence, .. } => {
                let number = sequence.map(|sequence| sequence.number);
                let expected =
                    std::mem::replace(&mut self.accounted, number).map(|last| last.saturating_add(1));
                assert!(
                    expected.is_none() || expected == number || self.is_damaged,
                    "a gap is wrong or missing"
                );
                self.take(parts).is_some()
            }
            Event::Request { parts, token, .. } if parts.get(0) == Some(HASTY) => {
                _ = outbox.reply(token, &[HASTY]);
                true
            }
            Event::Request { parts, token, .. } => {
                let record = self.take(parts);
                let is_right = record.is_some();
                // The engine declines a request whose reply has found no room.
                let is_answered = outbox.reply(token, &parts.slices()).is_ok();
                self.replies.extend(record.filter(|_| is_answered));
                is_right
            }
            Event::Completed { request, outcome } if self.hasty.remove(&request) => match outcome {
                Completion::Reply(parts) => parts.iter().eq([HASTY]),
                Completion::Declined(DeclineReason::CapacityExceeded | DeclineReason::DeadlineExceeded) => {
                    self.shed += 1;
                    true
                }
                _ => true,
            },
            Event::Completed { outcome: Completion::Reply(parts), .. } => {
                self.replies.pop_front() == Some(parts.iter().collect())
            }
            Event::Gap { missed, .. } if self.may_drop => {
                // A damaged stream can name any number.
                self.missed = self.missed.saturating_add(missed);
                self.accounted = self.accounted.map(|last| last.saturating_add(missed));
                true
            }
            Event::Lost { .. } | Event::PublisherLost { .. } | Event::Failed { .. } | Event::Gap { .. } => {
                return assert!(self.is_damaged, "{event:?}");
            }
            _ => true,
        };
        assert!(is_right || self.is_damaged, "a record is damaged, repeated or out of order");
    }
}
