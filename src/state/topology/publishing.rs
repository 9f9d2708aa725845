//! The state of a publisher: its subscribers, and on a numbered channel its topics.

use std::collections::{HashMap, VecDeque};

use crate::clock::ClockTime;
use crate::collections::route_hash::RouteHashes;
use crate::fanout::Contents;
use crate::wire::numbered::{Source, TOPIC_BYTES_MAX, TOPICS_MAX};

#[derive(Debug, Default)]
pub(crate) struct Publishing {
    /// The frames since libzmq last looked for free slots, and after how many it must look again.
    pub(crate) frames: u32,
    pub(crate) refresh_every: u32,
    pub(crate) subscribers: usize,
    /// Each number of subscribers that the host has not got yet, and when it is due. `None` if it wants no events.
    pub(crate) reports: Option<VecDeque<(ClockTime, usize)>>,
    /// When the subscribers last changed, and when the publisher next acts on that.
    pub(crate) changed: Option<(ClockTime, ClockTime)>,
    pub(crate) numbers: Option<Numbers>,
    /// How many records it has dropped, once its socket has ended and cannot tell any more.
    pub(crate) dropped: Option<u64>,
}

/// The topics of a numbered publisher, and the records that will share the next frame.
#[derive(Debug)]
pub(crate) struct Numbers {
    pub(crate) source: Source,
    indexes: HashMap<Box<[u8]>, u32, RouteHashes>,
    /// How many records were published on each topic.
    pub(crate) counts: Vec<u64>,
    /// The topic of `envelope`, and its index.
    pub(crate) topic: Vec<u8>,
    pub(crate) index: u32,
    /// An envelope, or nothing.
    pub(crate) envelope: Vec<u8>,
    pub(crate) enveloped: Contents,
    /// A record that is retained needs an envelope of its own.
    pub(crate) shares_frames: bool,
}

impl Numbers {
    pub(crate) fn new(source: Source, shares_frames: bool) -> Self {
        Self {
            source,
            indexes: HashMap::default(),
            counts: Vec::new(),
            topic: Vec::new(),
            index: 0,
            envelope: Vec::new(),
            enveloped: Contents::default(),
            shares_frames,
        }
    }

    /// Returns how many records were published on a topic.
    pub(crate) fn count_of(&self, topic: &[u8]) -> u64 {
        self.indexes.get(topic).map_or(0, |index| self.counts[*index as usize])
    }

    /// Begins an envelope. Returns false if the topic is too long, or one too many.
    #[inline]
    pub(crate) fn begin(&mut self, topic: &[u8]) -> bool {
        if let Some(index) = self.indexes.get(topic) {
            self.index = *index;
        } else if self.counts.len() < TOPICS_MAX && topic.len() <= TOPIC_BYTES_MAX {
            self.index = self.counts.len() as u32;
            self.indexes.insert(topic.into(), self.index);
            self.counts.push(0);
        } else {
            return false;
        }
        topic.clone_into(&mut self.topic);
        self.source.begin_records(self.index, self.counts[self.index as usize], &mut self.envelope);
        true
    }
}
