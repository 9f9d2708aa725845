//! What a host is, and how it behaves.

use crate::payload::{self, NUMBER_BYTES};
use crate::run::draws::{below, one_in};

/// The role of a node, with the numbers of the nodes that it must be connected to.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Role {
    #[default]
    Server,
    Client {
        servers: Vec<usize>,
    },
    /// A server at its front, and a client of its backs.
    Gateway {
        backs: Vec<usize>,
    },
    /// A server that only a gateway calls.
    Back,
    Mesh {
        peers: Vec<usize>,
    },
    Publisher,
    Subscriber {
        publishers: Vec<usize>,
    },
}

impl Role {
    /// Returns the nodes that this one must be connected to.
    pub fn wanted(&self) -> &[usize] {
        match self {
            Self::Client { servers: nodes }
            | Self::Gateway { backs: nodes }
            | Self::Mesh { peers: nodes }
            | Self::Subscriber { publishers: nodes } => nodes,
            Self::Server | Self::Back | Self::Publisher => &[],
        }
    }

    /// Returns whether the host sends records of its own accord.
    pub fn speaks(&self) -> bool {
        matches!(self, Self::Client { .. } | Self::Mesh { .. } | Self::Publisher)
    }

    pub fn is_fanout(&self) -> bool {
        matches!(self, Self::Publisher | Self::Subscriber { .. })
    }

    pub fn is_gateway(&self) -> bool {
        matches!(self, Self::Gateway { .. })
    }
}

/// The behaviour of a host. All times are in nanoseconds.
#[derive(Debug, Clone, Copy, Default)]
pub struct Style {
    /// The delay from a wake-up to the turn.
    pub reaction: u64,
    /// The shortest time between two turns.
    pub interval: u64,
    /// The time that the host needs for one received record.
    pub cost: u64,
    /// The time between two bursts of records that the host sends. Zero: it sends none.
    pub every: u64,
    /// The number of records in one burst.
    pub burst: u32,
    /// The number of further records in the first burst that finds a peer. A publisher sends them on one topic.
    pub surge: u32,
    /// The usual size of a record. Each is up to a quarter larger or smaller.
    pub bytes: usize,
    /// One record in `odd_one_in` has any size from 0 to about `odd_bytes`.
    pub odd_one_in: u64,
    pub odd_bytes: usize,
    /// The bytes that are left for such records. They bound the cost of a run.
    pub odd_total: usize,
    /// This many records at the start of each burst are requests.
    pub asks: u32,
    /// The time-out of every other request. Zero: all have the long one.
    pub short_patience: u64,
    /// Whether the host cancels some of its requests.
    pub cancels: bool,
    /// How many events the host answers with calls that cause more events.
    pub echoes: u64,
    /// The number of keys that the host calls by. Zero: it calls by channel, by RID and by peer.
    pub keys: u8,
    /// Whether the calls of a key must stay in order when it moves.
    pub keeps_key_order: bool,
    /// The most requests that each member has from this host.
    pub requests_per_member_max: Option<u32>,
    /// Whether the host gives up the waiting records of a peer that is gone.
    pub closes_early: bool,
    /// After this many sent records, the host is calm: its bursts are at least 5 s apart.
    pub sent_max: u64,
    /// The most records in a burst of a calm host.
    pub calm_burst_max: u32,
    /// The time from a request to its reply. Zero: the host replies from within the handler.
    pub answers_after: u64,
    /// The usual size of a reply, if that is more than `bytes`.
    pub reply_bytes: usize,
    /// The longest time for which the host defers the confirmation of a message. Zero: it defers none.
    pub defers_for: u64,
    /// Whether it confirms some of those as discarded.
    pub discards: bool,
    /// A gateway pauses its front while it has this many unfinished orders.
    pub orders_max: usize,
}

impl Style {
    /// Draws the size of a record.
    pub fn draw_size(&mut self, usual: usize) -> usize {
        if self.odd_total == 0 || !one_in(self.odd_one_in) {
            return (usual - usual / 4 + below(usual as u64 / 2) as usize).max(NUMBER_BYTES);
        }
        let bytes = payload::draw_size(self.odd_bytes);
        self.odd_total = self.odd_total.saturating_sub(bytes);
        bytes
    }
}
