//! Records that a mesh node sends to itself, because a channel call may pick the calling node (contract §3). Such
//! records never leave the engine.
//!
//! The caps and the pause apply to these records, too. The number of waiting messages and requests is
//! limited, as in a socket's queue. Replies are bounded by the number of open requests, and pieces by their windows. The node's connection
//! to itself has no deadline.

use std::collections::VecDeque;

use crate::io::Inbound;
use crate::state::ids::ConnectionIx;
use crate::wire::Command;

/// Records from nodes of this engine to themselves, each with the node's connection to itself. As on the
/// wire, replies never wait behind data.
#[derive(Debug, Default)]
pub(crate) struct Loopback {
    /// The first node is served next.
    nodes: VecDeque<OwnCalls>,
    replies: VecDeque<(ConnectionIx, Inbound)>,
    replied: u64,
    /// Whether the last record was a piece. A stream can be endless, so its pieces take turns with the calls.
    was_piece: bool,
    spares: Vec<Inbound>,
    /// While a node's own records were handled in the last turn, the host paused or resumed. So the next
    /// turn begins with the records of peers.
    pub(crate) yields: bool,
}

/// The messages and requests of one node to itself.
#[derive(Debug)]
struct OwnCalls {
    owner: ConnectionIx,
    is_paused: bool,
    /// Each record with its size.
    waiting: VecDeque<(Inbound, u64)>,
    /// The sum of those sizes, and the sum from which no large record is taken.
    bytes: u64,
    bytes_max: u64,
}

impl OwnCalls {
    fn has_work(&self) -> bool {
        !self.is_paused && !self.waiting.is_empty()
    }
}

impl Loopback {
    pub(crate) fn add_node(&mut self, owner: ConnectionIx, is_paused: bool, bytes_max: Option<u64>) {
        let bytes_max = bytes_max.unwrap_or(u64::MAX);
        self.nodes.push_back(OwnCalls { owner, is_paused, waiting: VecDeque::new(), bytes: 0, bytes_max });
    }

    /// Sets whether the calls of a node are held back.
    pub(crate) fn set_paused(&mut self, owner: ConnectionIx, is_paused: bool) {
        if let Some(node) = self.nodes.iter_mut().find(|node| node.owner == owner) {
            node.is_paused = is_paused;
        }
    }

    pub(crate) fn paused_nodes(&self) -> usize {
        self.nodes.iter().filter(|node| node.is_paused).count()
    }

    /// Returns whether a waiting record may be handled now.
    #[inline]
    pub(crate) fn has_work(&self) -> bool {
        !self.nodes.is_empty() && (!self.replies.is_empty() || self.nodes.iter().any(OwnCalls::has_work))
    }

    /// Returns how many messages and requests of a node wait.
    pub(crate) fn calls(&self, owner: ConnectionIx) -> usize {
        self.nodes.iter().find(|node| node.owner == owner).map_or(0, |node| node.waiting.len())
    }

    /// Returns the size of a node's waiting calls, and its bound.
    pub(crate) fn bytes(&self, owner: ConnectionIx) -> (u64, u64) {
        self.nodes
            .iter()
            .find(|node| node.owner == owner)
            .map_or((0, u64::MAX), |node| (node.bytes, node.bytes_max))
    }

    /// Returns how many replies were handled, and how many wait.
    pub(crate) fn replies(&self) -> (u64, u64) {
        (self.replied, self.replies.len() as u64)
    }

    /// Queues a record from a node to itself.
    pub(crate) fn push(&mut self, owner: ConnectionIx, head: &[u8], parts: &[&[u8]], is_reply: bool) {
        let Some(node) = self.nodes.iter_mut().find(|node| node.owner == owner) else { return };
        let mut record = self.spares.pop().unwrap_or_default();
        record.copy(head, parts);
        if is_reply {
            self.replies.push_back((owner, record));
        } else {
            let bytes = parts.iter().map(|part| part.len() as u64).sum();
            node.bytes += bytes;
            node.waiting.push_back((record, bytes));
        }
    }

    /// Removes the next record to handle, and returns it with its connection. The nodes take turns.
    pub(crate) fn next(&mut self, takes_calls: bool) -> Option<(ConnectionIx, Inbound)> {
        let caller = self.nodes.iter().position(OwnCalls::has_work).filter(|_| takes_calls);
        if !(std::mem::take(&mut self.was_piece) && caller.is_some())
            && let Some((owner, record)) = self.replies.pop_front()
        {
            self.replied += 1;
            self.was_piece = Command::of_head(record.content().head) == Some(Command::Piece);
            return Some((owner, record));
        }
        self.nodes.rotate_left(caller? + 1);
        let node = self.nodes.back_mut()?;
        let (record, bytes) = node.waiting.pop_front()?;
        node.bytes -= bytes;
        Some((node.owner, record))
    }

    /// Takes back a handled record, so that its buffers can be used again.
    pub(crate) fn give_back(&mut self, mut record: Inbound) {
        record.clear();
        let calls = self.nodes.iter().map(|node| node.waiting.len()).sum::<usize>();
        if self.spares.len() <= calls + self.replies.len() {
            self.spares.push(record);
        }
    }

    /// Removes the chosen nodes, with all their records. Returns how many messages and requests those had.
    pub(crate) fn forget(&mut self, is_chosen: impl Fn(ConnectionIx) -> bool) -> u64 {
        let calls = self
            .nodes
            .iter()
            .filter(|node| is_chosen(node.owner))
            .map(|node| node.waiting.len() as u64)
            .sum();
        self.nodes.retain(|node| !is_chosen(node.owner));
        self.replies.retain(|(owner, _)| !is_chosen(*owner));
        calls
    }
}
