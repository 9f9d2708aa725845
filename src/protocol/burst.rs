//! The fast path of `send`, for a *burst*: messages of one part that go to the same target, with no other call between them.
//!
//! Such a message passes the same checks as the one before it, and gets the same head. So the second message of a burst
//! computes an [`Allowance`]: how much certainly fits the open batch. Those that follow are only counted and appended. Any
//! message that a burst does not take goes the general way, in `calls.rs`, which also reports all errors.
//!
//! A burst is only a cache. The core is complete after each message, so a burst can be dropped at any time. It must be
//! dropped before anything else changes the core. [`Bursting`] ensures that: the host's calls reach the core only through it,
//! and each mutable access ends the burst.

use std::borrow::BorrowMut;
use std::ops::{Deref, DerefMut};

use super::calls::{self, Picked};
use crate::error::SendError;
use crate::flow::{Allowance, Fill};
use crate::state::Core;
use crate::state::peer::ConnectionId;
use crate::state::topology::routing::Target;
use crate::wire::Record;
use crate::wire::batch::{self, Preamble};

/// The core of an engine, or the one that an outbox has borrowed, with the burst that is under way.
#[derive(Debug)]
pub(crate) struct Bursting<C> {
    core: C,
    last: LastCall,
}

/// What has last changed the core.
#[derive(Debug)]
enum LastCall {
    Other,
    /// A message has joined the open batch of this connection. A host that changes its target with each message never gets
    /// further, and so computes no allowance in vain.
    Joined(ConnectionId),
    Burst(Burst),
}

#[derive(Debug)]
struct Burst {
    connection: ConnectionId,
    /// Whether the target is the channel that was called last. Otherwise it is the connection itself.
    is_to_channel: bool,
    preamble: Preamble,
    allowance: Allowance,
}

impl<C: BorrowMut<Core>> Deref for Bursting<C> {
    type Target = Core;

    #[inline]
    fn deref(&self) -> &Core {
        self.core.borrow()
    }
}

impl<C: BorrowMut<Core>> DerefMut for Bursting<C> {
    #[inline]
    fn deref_mut(&mut self) -> &mut Core {
        self.last = LastCall::Other;
        self.core.borrow_mut()
    }
}

impl<C: BorrowMut<Core>> Bursting<C> {
    #[inline]
    pub(crate) fn new(core: C) -> Self {
        Self { core, last: LastCall::Other }
    }

    /// Accepts a message if it continues the burst. Otherwise changes nothing, and returns false.
    #[inline]
    pub(crate) fn continue_burst(&mut self, to: Target<'_>, parts: &[&[u8]]) -> bool {
        let (LastCall::Burst(burst), &[part]) = (&mut self.last, parts) else { return false };
        burst.append(self.core.borrow_mut(), to, part)
    }

    /// Does what [`calls::join_message`] does, and begins a burst with the second message that joins the same batch.
    #[inline(always)]
    pub(crate) fn join_message(&mut self, to: Target<'_>, parts: &[&[u8]]) -> Result<Picked, SendError> {
        // All arms do the same. `join` is inlined, so the first two become faster paths for the most common calls.
        match (to, parts) {
            (Target::Channel(channel), &[part]) => self.join(Target::Channel(channel), &[part]),
            (Target::Channel(channel), _) => self.join(Target::Channel(channel), parts),
            _ => self.join(to, parts),
        }
    }

    #[inline(always)]
    fn join(&mut self, to: Target<'_>, parts: &[&[u8]]) -> Result<Picked, SendError> {
        let before = if let LastCall::Joined(connection) = self.last { Some(connection) } else { None };
        let picked = calls::join_message(self, to, parts)?;
        if let (Picked::Joined(connection), [_]) = (picked, parts) {
            self.last = LastCall::Joined(connection);
            if before == Some(connection) {
                self.begin_burst(to, connection);
            }
        }
        Ok(picked)
    }

    #[inline(never)]
    fn begin_burst(&mut self, to: Target<'_>, connection: ConnectionId) {
        self.last =
            Burst::of(self.core.borrow_mut(), to, connection).map_or(LastCall::Other, LastCall::Burst);
    }
}

impl Burst {
    /// Returns the burst that may follow a message which has just joined the open batch of this connection.
    fn of(core: &mut Core, to: Target<'_>, id: ConnectionId) -> Option<Self> {
        // A choice among several members must count each call.
        let is_to_channel = match to {
            Target::Channel(channel) if calls::only_server(core, channel) == Some(id.index()) => true,
            Target::Peer(_) => false,
            _ => return None,
        };
        let connection = core.table.find(id)?;
        let record = calls::message_on(&core.topologies, connection, to);
        let fill = if calls::is_client(&core.topologies, connection) { Fill::Half } else { Fill::Whole };
        let batched_max = batch::batched_bytes(0, 1).saturating_add(connection.peer_bytes_max as usize);
        let allowance = connection.queue.allowance(fill, batched_max)?;
        Some(Self { connection: id, is_to_channel, preamble: Preamble::of(&record)?, allowance })
    }

    #[inline]
    fn append(&mut self, core: &mut Core, to: Target<'_>, part: &[u8]) -> bool {
        let is_same_target = match to {
            Target::Channel(channel) => self.is_to_channel && core.topologies.was_called_last(channel),
            Target::Peer(connection) => !self.is_to_channel && connection == self.connection,
            _ => false,
        };
        let batched = self.preamble.len() + part.len();
        if !(is_same_target && self.allowance.take(batched)) {
            return false;
        }
        debug_assert!(calls::would_join(core, to, part, self.connection, &self.preamble));
        let Some(connection) = core.table.get_mut(self.connection.index()) else { return false };
        let Some(open) = connection.queue.join_allowed(batched) else { return false };
        connection.sent.count(batched - batch::batched_bytes(0, 1));
        // The ledger counts all messages alike.
        connection.ledger.accept(&Record::NodeSend);
        self.preamble.put_with(open, part);
        true
    }
}
