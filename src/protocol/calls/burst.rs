//! The fast path of `send`, for a *burst*: messages of one part that go to the same target, with no other call between them.
//!
//! Such a message passes the same checks as the one before it, and gets the same head. So after [`MESSAGES_BEFORE_BURST`] of them, the
//! engine computes the [`Headroom`]: how much certainly fits the open batch. Those that follow are only counted and
//! appended. Any message that a burst does not take goes the general way, which also reports all errors.
//!
//! A burst is only a cache. The core is complete after each message, so a burst can be dropped at any time. It must be
//! dropped before anything else changes the core. The host's calls reach the core only through [`Bursting`], and each mutable access from
//! outside this file ends the burst. The three sends in here end it with `note_send`.

use std::borrow::BorrowMut;
use std::ops::{Deref, DerefMut};

use super::joining::{self, Picked};
use super::{channel_of, only_server, send_message};
use crate::error::SendError;
use crate::flow::{FillLimit, Headroom};
use crate::name::ChannelName;
use crate::state::Core;
use crate::state::ids::ConnectionIx;
use crate::state::peer::ConnectionId;
use crate::state::topology::routing::Target;
use crate::wire::Record;
use crate::wire::batch::{self, Preamble};

/// So many messages in a row take the general path before a burst begins. Beginning costs as much as three messages save. With
/// fewer, a host that sends a few messages to each target would pay for that noticeably. With more, long series would gain less.
const MESSAGES_BEFORE_BURST: u32 = 16;

/// The core of an engine, or the one that an outbox has borrowed, with the burst that is under way.
#[derive(Debug)]
pub(crate) struct Bursting<C> {
    core: C,
    previous: Previous,
}

/// What has last changed the core.
#[derive(Debug)]
enum Previous {
    Other,
    /// So many messages of one part to this connection.
    Messages(ConnectionIx, u32),
    Burst(Burst),
}

#[derive(Debug)]
struct Burst {
    connection: ConnectionId,
    /// Whether the target is the channel that was called last. Otherwise it is the connection itself.
    is_to_channel: bool,
    preamble: Preamble,
    headroom: Headroom,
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
        self.previous = Previous::Other;
        self.core.borrow_mut()
    }
}

impl<C: BorrowMut<Core>> Bursting<C> {
    #[inline]
    pub(crate) fn new(core: C) -> Self {
        Self { core, previous: Previous::Other }
    }

    /// Accepts a message if it continues the burst. Otherwise changes nothing, and returns false.
    #[inline(always)]
    pub(crate) fn continue_burst(&mut self, to: Target<'_>, parts: &[&[u8]]) -> bool {
        let (Previous::Burst(burst), &[part]) = (&mut self.previous, parts) else { return false };
        burst.append(self.core.borrow_mut(), to, part)
    }

    /// Accepts a message as [`joining::join_only_server`] does. Returns whether it has.
    #[inline(never)]
    pub(crate) fn join_only_server(&mut self, channel: &ChannelName, parts: &[&[u8]]) -> bool {
        let core = self.core.borrow_mut();
        // Both arms do the same. The function is inlined, so the first becomes a faster path for the most common call.
        let joined = match parts {
            &[part] => joining::join_only_server(core, channel, &[part]),
            _ => joining::join_only_server(core, channel, parts),
        };
        self.note_send(Target::Channel(channel), parts, joined);
        joined.is_some()
    }

    /// Does what [`joining::join_message`] does.
    #[inline]
    pub(crate) fn join_message(&mut self, to: Target<'_>, parts: &[&[u8]]) -> Result<Picked, SendError> {
        let picked = joining::join_message(self.core.borrow_mut(), to, parts);
        self.note_send(to, parts, if let Ok(Picked::Joined(index)) = picked { Some(index) } else { None });
        picked
    }

    /// Does what [`send_message`] does.
    #[inline]
    pub(crate) fn send_message(&mut self, to: Target<'_>, parts: &[&[u8]]) -> Result<(), SendError> {
        let sent = send_message(self.core.borrow_mut(), to, parts);
        self.note_send(to, parts, sent.ok());
        sent.map(drop)
    }

    /// Ends the burst, in place of `deref_mut`: each send that has changed the core directly must call this. Counts the message if
    /// a connection has `accepted` it, and begins a new burst after enough of them.
    #[inline(always)]
    fn note_send(&mut self, to: Target<'_>, parts: &[&[u8]], accepted: Option<ConnectionIx>) {
        match (accepted.filter(|_| parts.len() == 1), &mut self.previous) {
            (Some(index), Previous::Messages(last, count)) if *last == index => {
                *count += 1;
                if *count == MESSAGES_BEFORE_BURST {
                    self.begin_burst(to, index);
                }
            }
            (Some(index), previous) => *previous = Previous::Messages(index, 1),
            (None, previous) => *previous = Previous::Other,
        }
    }

    #[cold]
    fn begin_burst(&mut self, to: Target<'_>, index: ConnectionIx) {
        self.previous = Burst::of(self.core.borrow_mut(), to, index).map_or(Previous::Other, Previous::Burst);
    }
}

impl Burst {
    /// Returns the burst that may follow a message which this connection has just accepted.
    fn of(core: &mut Core, to: Target<'_>, index: ConnectionIx) -> Option<Self> {
        // A choice among several members must count each call.
        let is_to_channel = match to {
            Target::Channel(channel) if only_server(core, channel) == Some(index) => true,
            Target::Peer(_) if !core.ends.scan.is_under_way() => false,
            _ => return None,
        };
        // The message may have caused a flush, and that the end of the connection.
        let connection = core.table.get(index).filter(|it| it.listed.open && it.takes_work())?;
        let record = joining::message_on(&core.topologies, connection, to);
        // A server keeps half of the queue to its client for replies.
        let is_to_client = connection.is_accepted() && channel_of(&core.topologies, connection).is_some();
        let fill = if is_to_client { FillLimit::Half } else { FillLimit::Whole };
        let batched_max = batch::batched_bytes(0, 1).saturating_add(connection.peer_bytes_max as usize);
        let headroom = connection.queue.headroom(fill, batched_max)?;
        Some(Self { connection: connection.id, is_to_channel, preamble: Preamble::of(&record)?, headroom })
    }

    #[inline(always)]
    fn append(&mut self, core: &mut Core, to: Target<'_>, part: &[u8]) -> bool {
        let is_same_target = match to {
            Target::Channel(channel) => self.is_to_channel && core.topologies.was_called_last(channel),
            Target::Peer(connection) => !self.is_to_channel && connection == self.connection,
            _ => false,
        };
        let batched = self.preamble.len() + part.len();
        if !(is_same_target && self.headroom.take(batched)) {
            return false;
        }
        debug_assert!(joining::would_join(core, to, part, self.connection, &self.preamble));
        let Some(connection) = core.table.get_mut(self.connection.index()) else { return false };
        let Some(open) = connection.queue.join_unchecked(batched) else { return false };
        connection.sent.count(batched - batch::batched_bytes(0, 1));
        // The ledger counts all messages alike.
        connection.ledger.accept(&Record::NodeSend);
        self.preamble.put_with(open, part);
        true
    }
}
