//! The lists that the send queues of all connections share. An entry can outlive its connection.

use std::collections::VecDeque;

use smallvec::SmallVec;

use crate::clock::{ClockTime, RealTime};
use crate::collections::timer_heap::TimerHeap;
use crate::collections::worklist::Worklist;
use crate::flow::HostFrames;
use crate::name::ChannelName;
use crate::state::ids::{ConnectionIx, TopologyIx};
use crate::state::peer::ConnectionId;
use crate::task::{PendingSet, Task, Tracked};

/// Why a call to a channel met `WouldBlock`. `members` is a digest of the members that took calls then: with
/// other members, a key may have another owner.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Obstacle {
    /// No member had room.
    AllFull,
    /// No member had both room and a place for a request.
    AllBusy,
    /// The owner of the key had no room.
    OwnerFull { owner: ConnectionId, members: u64 },
    /// The key has moved, and its old owner has not finished these messages.
    Unconfirmed { messages: MessagesSoFar, members: u64 },
    /// The key has moved, and its old owner has requests with it. `releases` is the engine's count of released keys at the refusal.
    Held { releases: u64, members: u64 },
}

impl Obstacle {
    /// Returns whether this one clears no later than a `later` one, so that one event serves for both.
    pub(crate) fn covers(self, later: Self) -> bool {
        match (self, later) {
            (Self::Held { members, .. }, Self::Held { members: later, .. }) => members == later,
            _ => self == later,
        }
    }
}

/// A channel on which calls were refused.
#[derive(Debug)]
pub(crate) struct Refused {
    pub(crate) topology: TopologyIx,
    pub(crate) channel: ChannelName,
    pub(crate) obstacles: SmallVec<Obstacle, 8>,
}

/// The messages on a connection up to one of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct MessagesSoFar {
    pub(crate) connection: ConnectionId,
    /// The position of the last among all records.
    pub(crate) serial: u64,
    pub(crate) count: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Sending {
    /// Connections whose queues will be flushed soon.
    pub(crate) open: Tracked<Worklist<ConnectionIx>>,
    /// Which list of writes the next step begins with.
    pub(crate) next_list: usize,
    /// Connections whose sockets were full at the last flush.
    pub(crate) full: Tracked<Worklist<ConnectionId>>,
    /// When payload for a full socket last made progress. Progress sets this to `None`, and the next turn sets it
    /// to its own time.
    pub(crate) moved_at: Option<ClockTime>,
    /// When the queues must be flushed again while records are being received.
    pub(crate) flush_at: RealTime,
    /// Whether calls between turns wait for a flush. A turn is due then.
    pub(crate) is_deferred: bool,
    /// Whether payload has been blocked, for lack of credit or of a slot, since the engine last polled for grants.
    pub(crate) is_blocked: bool,
    /// When a turn or a call between turns last polled for grants.
    pub(crate) polled_at: RealTime,
    /// How many polls between turns have read records. No turn reports those.
    pub(crate) reads_between_turns: u64,
    /// Connections whose senders have credit that they could give back.
    pub(crate) grown: Tracked<Worklist<ConnectionId>>,
    /// When the engine last searched for unused credit, and when for unused buffers.
    pub(crate) reclaimed_at: ClockTime,
    pub(crate) trimmed_at: ClockTime,
    /// When it last repeated the writes for which the kernel had no buffers.
    pub(crate) retried_at: RealTime,
    /// When each connection must confirm the messages that it has handled, the earliest first.
    pub(crate) confirmations: Tracked<VecDeque<(ClockTime, ConnectionId)>>,
    /// Channels on which a call was refused, until the host has heard that it is worth trying again.
    pub(crate) refused: Tracked<Vec<Refused>>,
    /// The owner of the key, if the latest refused call to a channel had a key, and that owner had no room or place for it.
    pub(crate) refused_by: Option<ConnectionId>,
    /// When the next abandoned request of each connection loses its place, by the number of the connection.
    pub(crate) abandoned: Tracked<TimerHeap<ClockTime>>,
    /// How often a place has returned, at any member.
    pub(crate) places_freed: u64,
    /// How many clients and mesh nodes have had a first ready peer.
    pub(crate) starts: u64,
    /// Connections that tell their peers of given-up requests in the next turn.
    pub(crate) cancelling: Tracked<VecDeque<ConnectionId>>,
    /// Publishers whose open envelope will be sent soon.
    pub(crate) envelopes: Tracked<Vec<TopologyIx>>,
    /// Publishers whose subscribers have changed lately.
    pub(crate) changed: Tracked<Vec<TopologyIx>>,
    /// While a beacon waits for a strict budget: the count of writes that completes it.
    pub(crate) beacon: Tracked<Option<u64>>,
    /// The buffer for the head of the record that is being sent.
    pub(crate) head: Vec<u8>,

    pub(crate) host_frames: HostFrames,
}

impl Sending {
    pub(crate) fn new(pending_set: &PendingSet) -> Self {
        Self {
            open: pending_set.list(&[Task::Writes]),
            full: pending_set.list(&[Task::FullQueues]),
            grown: pending_set.list(&[Task::Credit]),
            confirmations: pending_set.list(&[Task::Confirmations]),
            refused: pending_set.list(&[Task::Refusals]),
            abandoned: pending_set.list(&[Task::Places]),
            cancelling: pending_set.list(&[Task::Cancels]),
            envelopes: pending_set.list(&[Task::Writes]),
            changed: pending_set.list(&[Task::Subscribers]),
            beacon: pending_set.list(&[Task::Beacons]),
            ..Self::default()
        }
    }
}

/// The lists of [`Sending`] that a connection is on.
#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "the lists are independent")]
pub(crate) struct Listed {
    pub(crate) open: bool,
    pub(crate) full: bool,
    /// It gets its credit from the scan that follows the host's pause.
    pub(crate) owed_credit: bool,
    pub(crate) grown: bool,
    /// On the list of `Ends`.
    pub(crate) touched: bool,
    pub(crate) confirmations: bool,
}
