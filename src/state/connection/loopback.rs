//! Records that a mesh node sends to itself, because a channel call may pick the calling node (contract §3). Such
//! records never leave the engine.
//!
//! The caps and the pause apply to these records, too. The number of waiting messages and requests is
//! limited, as in a lane's queue. Replies are bounded by the number of open requests. The node's connection
//! to itself has no deadline.

use std::collections::VecDeque;

use crate::io::Inbound;
use crate::state::events::Pressure;
use crate::state::ids::ConnectionIx;

/// Records from nodes of this engine to themselves, each with the node's connection to itself. As on the
/// wire, replies never wait behind data.
#[derive(Debug, Default)]
pub(crate) struct Loopback {
    application: VecDeque<(ConnectionIx, Inbound)>,
    completion: VecDeque<(ConnectionIx, Inbound)>,
    spares: Vec<Inbound>,
    /// While the node's own records were handled in the last turn, the host paused or resumed. So the next
    /// turn begins with the records of peers.
    pub(crate) yields: bool,
}

impl Loopback {
    /// Returns whether a waiting record may be handled now.
    pub(crate) fn has_work(&self, pressure: Pressure) -> bool {
        !self.completion.is_empty() || (pressure == Pressure::Running && !self.application.is_empty())
    }

    /// Returns how many messages and requests wait.
    pub(crate) fn calls(&self) -> usize {
        self.application.len()
    }

    /// Queues a record from a node to itself.
    pub(crate) fn push(&mut self, owner: ConnectionIx, head: &[u8], parts: &[&[u8]], is_reply: bool) {
        let queue = if is_reply { &mut self.completion } else { &mut self.application };
        let mut record = self.spares.pop().unwrap_or_default();
        record.copy(head, parts);
        queue.push_back((owner, record));
    }

    /// Removes the next record to handle, and returns it with its connection.
    pub(crate) fn next(&mut self, pressure: Pressure) -> Option<(ConnectionIx, Inbound)> {
        let reply = self.completion.pop_front();
        reply.or_else(|| if pressure == Pressure::Running { self.application.pop_front() } else { None })
    }

    /// Takes back a handled record, so that its buffers can be used again.
    pub(crate) fn give_back(&mut self, mut record: Inbound) {
        record.clear();
        if self.spares.len() < self.application.len() + self.completion.len() + 1 {
            self.spares.push(record);
        }
    }

    /// Drops all records of a node that is being unregistered.
    pub(crate) fn forget(&mut self, owner: ConnectionIx) {
        self.application.retain(|(of, _)| *of != owner);
        self.completion.retain(|(of, _)| *of != owner);
    }

    /// Drops all records, because no node receives them any more.
    pub(crate) fn clear(&mut self) {
        self.application.clear();
        self.completion.clear();
    }
}
