//! The state of a publisher above its transport: its subscribers, and on libzmq its topics.

use std::collections::VecDeque;

use crate::clock::ClockTime;
use crate::fanout::TopicTable;

#[derive(Debug, Default)]
pub(crate) struct Publishing {
    /// Whether it sends envelopes to every subscriber.
    pub(crate) is_numbered: bool,
    pub(crate) subscribers: usize,
    /// Each number of subscribers that the host has not got yet, and when it is due. `None` if it wants no events.
    pub(crate) reports: Option<VecDeque<(ClockTime, usize)>>,
    /// When the subscribers last changed, and when the publisher next acts on that.
    pub(crate) changed: Option<(ClockTime, ClockTime)>,
    /// Set on libzmq.
    pub(crate) broadcast: Option<Broadcast>,
    /// How many records it has dropped, once its socket has ended and cannot tell any more.
    pub(crate) dropped: Option<u64>,
}

/// What a publisher keeps for a PUB socket of libzmq, which sends all subscribers the same bytes.
#[derive(Debug)]
pub(crate) struct Broadcast {
    /// The frames since libzmq last looked for free slots, and after how many it must look again.
    pub(crate) frames: u32,
    pub(crate) refresh_every: u32,
    pub(crate) numbers: Option<Numbers>,
}

/// The topics of a numbered publisher on libzmq, and the records that will share the next frame.
#[derive(Debug)]
pub(crate) struct Numbers {
    pub(crate) topics: TopicTable,
    /// An envelope, or nothing.
    pub(crate) envelope: Vec<u8>,
    /// The index of its topic.
    pub(crate) index: u32,
}
