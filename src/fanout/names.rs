//! Tells a subscriber the names of the topics that its queue drops. Only records carry a topic's name, so the subscriber
//! could otherwise report no gap for a topic of which it gets nothing.
//!
//! The first dropped envelope of a topic leaves a [`Name`] in its place in the queue. To the subscriber that is like the
//! envelope without its records: it learns the topic, and from which number on it misses records. Later numbers and counts
//! reveal all further drops, as for any topic. A name keeps its place, so it also precedes a marker and the stop notice.
//!
//! A topic is named again in two cases:
//!
//! * A cut drops an envelope from before the one that was named.
//! * A marker has confirmed the topic's filter since. The subscriber takes the first jump behind that marker for the effect
//!   of a removed filter, so the name must show where that jump ends.
//!
//! A queue holds names as numbers, in lists. A list becomes a message only when the link has taken all before it. The text
//! of each name is kept once for all subscribers.

use super::by_topic::ByTopic;
use crate::wire::numbered::{self, Dropped, STATUS_TOPIC, Source};
use crate::wire::zmtp;

/// The size of a [`Name`] in a list.
pub(super) const LISTED_BYTES: usize = 16;

/// Stands for a dropped envelope.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Name {
    topic: u32,
    first: u64,
    count: u32,
}

impl Name {
    pub(super) fn to_listed(self) -> [u8; LISTED_BYTES] {
        (u128::from(self.topic) << 96 | u128::from(self.count) << 64 | u128::from(self.first)).to_le_bytes()
    }

    fn of_listed(bytes: [u8; LISTED_BYTES]) -> Self {
        let all = u128::from_le_bytes(bytes);
        Self { topic: (all >> 96) as u32, count: (all >> 64) as u32, first: all as u64 }
    }
}

/// The text of each topic that any queue has dropped, by its index.
#[derive(Default)]
pub(crate) struct TopicTexts {
    texts: ByTopic<Option<Box<[u8]>>>,
}

impl TopicTexts {
    /// Writes the message for a list of names.
    pub(crate) fn emit(
        &self,
        source: Source,
        mut list: &[u8],
        envelope: &mut Vec<u8>,
        message: &mut Vec<u8>,
    ) {
        source.begin_dropped(envelope);
        while let Some((listed, rest)) = list.split_first_chunk() {
            let Name { topic, first, count } = Name::of_listed(*listed);
            let name = self.texts.get(topic).and_then(Option::as_deref).unwrap_or_default();
            Dropped { topic, first, count, name }.emit(envelope);
            list = rest;
        }
        zmtp::put_message(message, &STATUS_TOPIC, &[envelope]);
    }
}

#[derive(Clone, Copy)]
struct Named {
    /// How many records the topic had before the envelope that was named.
    first: u64,
    /// The value of [`Names::confirmed`] at the topic's last drop.
    confirmed: u64,
}

impl Default for Named {
    fn default() -> Self {
        Self { first: u64::MAX, confirmed: 0 }
    }
}

/// Which topics were named to one subscriber.
#[derive(Default)]
pub(crate) struct Names {
    topics: ByTopic<Named>,
    /// The serial up to which markers have confirmed the subscriber's filters.
    confirmed: u64,
    /// Whether dropped records are sent again, as retained ones are. Their names then report no loss by themselves.
    is_retaining: bool,
}

impl Names {
    pub(crate) fn new(is_retaining: bool) -> Self {
        Self { is_retaining, ..Self::default() }
    }

    /// Notes that a marker was queued, which confirms the filters up to this serial.
    pub(crate) fn note_marker(&mut self, serial: u64) {
        self.confirmed = serial;
    }

    /// Returns the name that must take the place of a dropped message with `records` records, if any. `oldest_filter` returns the
    /// serial of the subscriber's oldest filter that matches a topic.
    #[inline]
    pub(crate) fn of_dropped(
        &mut self,
        (message, records): (&[u8], u32),
        texts: &mut TopicTexts,
        oldest_filter: impl FnOnce(&[u8]) -> Option<u64>,
    ) -> Option<Name> {
        let ([text, envelope], _) = zmtp::split_pair(message)?;
        let (topic, first) = numbered::position_of(envelope)?;
        let named = self.topics.entry(topic);
        let confirmed_before = std::mem::replace(&mut named.confirmed, self.confirmed);
        let has_new_filter =
            || confirmed_before < self.confirmed && oldest_filter(text) > Some(confirmed_before);
        if first >= named.first && !has_new_filter() {
            return None;
        }
        named.first = first;
        texts.texts.entry(topic).get_or_insert_with(|| text.into());
        Some(Name { topic, first, count: if self.is_retaining { 0 } else { records } })
    }
}
