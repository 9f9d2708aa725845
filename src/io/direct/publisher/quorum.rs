//! Required subscribers: refuses a message of `try_publish` while too few subscribers want its topic, and tells when to
//! try again.
//!
//! An accepted message must reach each subscriber that was counted for it, even one that is about to drain. A drain
//! cancels the filters and reads up to a marker, which follows all that was accepted before the cancel. But a drain does
//! not wait for a publisher of which it has heard nothing, because that one may not exist. So a numbered subscriber offers
//! to confirm that it has heard from this publisher. Its first marker asks for that, and it counts only once it has confirmed.

use super::Publisher;
use crate::io::direct::filters::Prefix;

/// How far a subscriber is from counting.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Joining {
    /// It has offered a confirmation, for which its next marker must ask.
    Offered,
    /// The end of its next change is the confirmation.
    Asked,
    Done,
}

#[derive(Default)]
pub(super) struct Quorum {
    /// How many subscribers must want a topic.
    required: usize,
    /// Counts the checks, so that a subscriber with overlapping filters counts once in each.
    checks: u64,
    /// What all topics begin with that were refused since the host was last invited to retry. A filter that cannot
    /// match them does not wake the host.
    awaited: Option<Prefix>,
}

impl Quorum {
    pub(super) fn of(subscribers: u32) -> Self {
        Self { required: subscribers as usize, ..Self::default() }
    }
}

impl Publisher {
    /// Returns whether enough subscribers want a topic. Otherwise notes that the host waits for them.
    #[inline]
    pub(super) fn check_quorum(&mut self, topic: &[u8]) -> bool {
        if self.quorum.required == 0 || self.count_wanting(topic) >= self.quorum.required {
            return true;
        }
        let awaited = self.quorum.awaited.get_or_insert_with(|| topic.into());
        awaited.truncate(awaited.iter().zip(topic).take_while(|(one, other)| one == other).count());
        false
    }

    fn count_wanting(&mut self, topic: &[u8]) -> usize {
        self.quorum.checks += 1;
        let mut wanting = 0;
        self.filters.find(topic, |slot| {
            let subscriber = &mut self.subscribers[slot as usize];
            let is_new =
                std::mem::replace(&mut subscriber.counted_in, self.quorum.checks) != self.quorum.checks;
            wanting +=
                usize::from(is_new && subscriber.link.is_some() && subscriber.joining == Joining::Done);
        });
        wanting
    }

    /// Takes a subscriber's offer of a confirmation, if any subscriber is required.
    pub(super) fn begin_joining(&mut self, slot: u32) {
        let subscriber = &mut self.subscribers[slot as usize];
        // With filters, this is a proxy, whose earlier subscribers must go on counting.
        if self.quorum.required > 0 && subscriber.filters.is_empty() {
            subscriber.joining = Joining::Offered;
        }
    }

    /// Returns whether the marker that is about to be queued must ask for the confirmation.
    pub(super) fn asks_to_confirm(&mut self, slot: u32) -> bool {
        let joining = &mut self.subscribers[slot as usize].joining;
        let is_offered = *joining == Joining::Offered;
        if is_offered {
            *joining = Joining::Asked;
        }
        is_offered
    }

    /// Notes the end of a subscriber's change, which may be its confirmation.
    pub(super) fn end_joining(&mut self, slot: u32) {
        let joining = &mut self.subscribers[slot as usize].joining;
        if *joining == Joining::Asked {
            *joining = Joining::Done;
            self.note_interest(slot, &[]);
        }
    }

    /// Lets the host try again if a subscriber's new filter may complete the quorum of a refused topic. A subscriber that
    /// has just joined passes the empty filter, which stands for all of its filters.
    pub(super) fn note_interest(&mut self, slot: u32, filter: &[u8]) {
        let connected = self.subscribers.len() - self.departed.len();
        if connected >= self.quorum.required && self.subscribers[slot as usize].joining == Joining::Done {
            let may_match = |topics: &mut Prefix| topics.starts_with(filter) || filter.starts_with(topics);
            self.store.has_new_room |= self.quorum.awaited.take_if(may_match).is_some();
        }
    }
}
