//! Sends an agreed subscriber the counts that it lacks (`fanout/recount.rs`), and the envelope that makes this
//! publisher ready.
//!
//! A recount of dropped topics begins when the queue has run empty, and at the latest with the next beacon. If it began
//! with each drop, the counts of an overloaded feed could take more of the link than its records. It enters the queue
//! in the rounds of a replay, and only behind any replay: a retained record reveals its own gap, which would otherwise
//! count that record too.
//!
//! A count is true at the end of the queue, so the subscriber's staged messages must be written or queued first.

use super::{Publisher, Recipient};
use crate::collections::pool::Pool;
use crate::fanout::{Pace, TopicTable};
use crate::io::direct::link::Links;
use crate::io::shared::Shared;
use crate::wire::agreement::Format;
use crate::wire::numbered::{Dropped, ENVELOPE_BYTES_MAX, STATUS_TOPIC, TOPIC_BYTES_MAX};
use crate::wire::zmtp;

impl Publisher {
    /// Begins a recount for each subscriber that has had drops.
    pub(super) fn begin_recounts(&mut self) {
        for slot in 0..self.subscribers.capacity() {
            if let Some(subscriber) = self.subscribers.get_mut(slot).filter(|it| it.recount.is_owed()) {
                subscriber.recount.begin();
                self.list_replay(slot as u32);
            }
        }
    }

    /// Takes one step of a subscriber's recount, if its round has room.
    pub(super) fn queue_counts(&mut self, slot: u32, pace: Pace, pool: &mut Pool) {
        let subscriber = &mut self.subscribers[slot as usize];
        if !subscriber.recount.is_under_way() || !subscriber.queue.takes_replayed(pace) {
            return;
        }
        let (mut envelope, mut recount) = (pool.take(), std::mem::take(&mut subscriber.recount));
        self.topics.source.begin_changed(&mut envelope);
        let empty_bytes = envelope.len();
        recount.step(
            self.topics.len(),
            |topic| subscriber.wants(self.topics.name(topic), &self.filters),
            |topic| {
                Dropped { topic, first: self.topics.count(topic), name: self.topics.name(topic) }
                    .emit(&mut envelope);
                envelope.len() + Dropped::HEAD_BYTES + TOPIC_BYTES_MAX <= ENVELOPE_BYTES_MAX
            },
        );
        subscriber.recount = recount;
        if envelope.len() > empty_bytes {
            let mut message =
                pool.take_exact(envelope.len() + STATUS_TOPIC.len() + 2 * zmtp::header_bytes(envelope.len()));
            zmtp::put_message(&mut message, &STATUS_TOPIC, &[&envelope]);
            subscriber.queue.push_counts(message, &mut self.store);
        }
        pool.give_back(envelope);
    }

    /// Queues all counts that a subscriber lacks, without pacing.
    pub(super) fn queue_counts_at_once(&mut self, slot: u32, pool: &mut Pool) {
        while self.subscribers[slot as usize].recount.is_owed() {
            self.subscribers[slot as usize].recount.begin();
            self.queue_counts(slot, Pace::AtOnce, pool);
        }
    }

    /// Notes that a subscriber has set the beacon's filter, which follows its initial ones. An agreed one is then owed
    /// the announcement.
    pub(super) fn note_beacon_filter(&mut self, slot: u32) {
        let subscriber = &mut self.subscribers[slot as usize];
        if subscriber.format == Format::Agreed && subscriber.announcement == Announcement::NotDue {
            subscriber.announcement = Announcement::Due;
        }
    }

    /// Sends a subscriber its announcement, if that is due. It must follow the first marker.
    pub(in crate::io::direct) fn announce(&mut self, shared: &mut Shared, links: &mut Links, slot: u32) {
        let Recipient { announcement: state @ Announcement::Due, link: Some(link), .. } =
            &mut self.subscribers[slot as usize]
        else {
            return;
        };
        let link = *link;
        *state = Announcement::Sent;
        self.write_staged(shared, links, slot);
        self.queue_status(shared, slot, TopicTable::emit_announcement);
        self.write_queue(shared, links, slot, link);
    }
}

/// The state of the announcement to an agreed subscriber.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Announcement {
    NotDue,
    Due,
    Sent,
}
