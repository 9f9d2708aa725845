//! The lists and buffers that the send queues of all connections share. An entry can outlive its connection.

use std::collections::VecDeque;

use crate::clock::{ClockTime, RealTime};
use crate::flow::Buffers;
use crate::name::ChannelName;
use crate::state::ids::{ConnectionIx, TopologyIx};
use crate::state::peer::ConnectionId;

#[derive(Debug)]
pub(crate) struct Sending {
    /// Connections whose queues will be flushed soon.
    pub(crate) open: Vec<ConnectionIx>,
    /// Connections whose queues found no slot.
    pub(crate) stuck: Vec<ConnectionId>,
    /// When payload of a stuck queue last made progress. Progress sets this to `None`, and the next turn sets it
    /// to its own time.
    pub(crate) moved_at: Option<ClockTime>,
    /// When the queues were last flushed while records were being received.
    pub(crate) flushed_at: RealTime,
    /// Whether a flush has left payload behind since the engine last looked for grants.
    pub(crate) is_starved: bool,
    /// When a turn or a call between turns last looked for grants.
    pub(crate) looked_at: RealTime,
    /// Connections that get their credit when the host's pause ends.
    pub(crate) withheld: Vec<ConnectionId>,
    /// Connections whose senders have credit that they could give back.
    pub(crate) grown: Vec<ConnectionId>,
    /// When the engine last looked for unused credit, and when for unused buffers.
    pub(crate) reclaimed_at: ClockTime,
    pub(crate) trimmed_at: ClockTime,
    /// When each connection must confirm the messages that it has handled, the earliest first.
    pub(crate) confirmations: VecDeque<(ClockTime, ConnectionId)>,
    /// Channels on which a call was refused, because no member had room.
    pub(crate) full_channels: Vec<(TopologyIx, ChannelName)>,
    /// Connections that tell their peers of given-up requests in the next turn.
    pub(crate) cancelling: Vec<ConnectionId>,
    /// Publishers whose open batch will be sent soon.
    pub(crate) batches: Vec<TopologyIx>,
    /// Publishers whose subscribers have changed lately.
    pub(crate) changed: Vec<TopologyIx>,
    pub(crate) buffers: Buffers,
}

impl Default for Sending {
    fn default() -> Self {
        Self {
            open: Vec::new(),
            stuck: Vec::new(),
            moved_at: None,
            flushed_at: RealTime::START,
            is_starved: false,
            looked_at: RealTime::START,
            withheld: Vec::new(),
            grown: Vec::new(),
            reclaimed_at: ClockTime::START,
            trimmed_at: ClockTime::START,
            confirmations: VecDeque::new(),
            full_channels: Vec::new(),
            cancelling: Vec::new(),
            batches: Vec::new(),
            changed: Vec::new(),
            buffers: Buffers::default(),
        }
    }
}

/// The lists of [`Sending`] that a connection is on.
#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "the lists are independent")]
pub(crate) struct Listed {
    pub(crate) open: bool,
    pub(crate) stuck: bool,
    pub(crate) withheld: bool,
    pub(crate) grown: bool,
    pub(crate) confirmations: bool,
}
