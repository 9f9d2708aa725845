//! Tells a subscriber the names of the topics that its queue drops. Only records carry a topic's name, so the subscriber
//! could otherwise report no gap for a topic of which it gets nothing.
//!
//! The first dropped envelope of a topic leaves a [`Name`] in its place in the queue. To the subscriber that is like the
//! envelope without its records: it learns the topic, and from which number on it misses records. Later numbers and counts
//! then reveal the drops, as for any topic. A name keeps its place, so it also precedes a marker and the stop notice.
//!
//! A topic is named again in two cases:
//!
//! * A cut drops an older envelope than the one that was named. The loss then begins earlier than the first name says.
//! * A marker was queued since. It may confirm a filter that has come back. The subscriber then takes the first jump behind
//!   it for the effect of the removal, so the name must show where that jump ends. A queue holds only one marker at a time, so
//!   its names stay bounded.
//!
//! A queue holds names as numbers, in lists. A list becomes a message only when the link has taken all before it. The text
//! of each name is kept once for all subscribers.

use super::by_topic::ByTopic;
use crate::wire::numbered::{self, Dropped, STATUS_TOPIC, Source};
use crate::wire::zmtp;

/// The size of a [`Name`] in a list.
pub(super) const LISTED_BYTES: usize = 12;

/// Stands for a dropped envelope.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Name {
    topic: u32,
    first: u64,
}

impl Name {
    pub(super) fn to_listed(self) -> [u8; LISTED_BYTES] {
        let mut bytes = [0; LISTED_BYTES];
        bytes[..8].copy_from_slice(&self.first.to_le_bytes());
        bytes[8..].copy_from_slice(&self.topic.to_le_bytes());
        bytes
    }

    fn of_listed([first @ .., a, b, c, d]: [u8; LISTED_BYTES]) -> Self {
        Self { topic: u32::from_le_bytes([a, b, c, d]), first: u64::from_le_bytes(first) }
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
            let Name { topic, first } = Name::of_listed(*listed);
            let name = self.texts.get(topic).and_then(Option::as_deref).unwrap_or_default();
            Dropped { topic, first, name }.emit(envelope);
            list = rest;
        }
        zmtp::put_message(message, &STATUS_TOPIC, &[envelope]);
    }
}

/// Which topics were named to one subscriber since its last marker.
#[derive(Default)]
pub(crate) struct Names {
    /// The sequence number of the record that each topic was named for, or 0.
    named_at: ByTopic<u64>,
}

impl Names {
    /// Returns the name that must take the place of a dropped message, if any.
    #[inline]
    pub(crate) fn of_dropped(&mut self, message: &[u8], texts: &mut TopicTexts) -> Option<Name> {
        let ([text, envelope], _) = zmtp::split_pair(message)?;
        let (topic, first) = numbered::position_of(envelope)?;
        let named_at = self.named_at.entry(topic);
        if (1..=first).contains(named_at) {
            return None;
        }
        *named_at = first + 1;
        texts.texts.entry(topic).get_or_insert_with(|| text.into());
        Some(Name { topic, first })
    }
}
