//! Protects a host that copies each record, as an [`Inbox`](super::Inbox), tokio and Python do. If a record that a peer has sent finds no
//! memory, that must end only its connection, and not the process.

use super::{Completion, Event, Outbox};
use crate::collections::memory::has_room_for;
use crate::protocol::receiving::out_of_memory;
use crate::protocol::streams;
use crate::state::events::Unanswered;

/// A process that cannot allocate less than this would soon fail anyway.
const CHECKED_FROM: usize = 1 << 20;

impl Outbox<'_> {
    /// Returns the event, unless there is no memory for so many `copies` of its record. Then the record is lost with its connection, and a
    /// reply becomes `RouteLost`. Call this first in the handler.
    #[doc(hidden)]
    #[inline]
    pub fn check_copies<'e>(&mut self, event: Event<'e>, copies: usize) -> Option<Event<'e>> {
        let (Event::Message { parts, .. }
        | Event::Request { parts, .. }
        | Event::Published { parts, .. }
        | Event::Piece { parts, .. }
        | Event::Completed { outcome: Completion::Reply(parts), .. }) = &event
        else {
            return Some(event);
        };
        let bytes = if parts.len() == 1 { parts[0].len() } else { parts.iter().map(<[u8]>::len).sum() };
        if bytes < CHECKED_FROM || has_room_for(bytes, copies) {
            return Some(event);
        }
        self.lose(&event)
    }

    #[cold]
    fn lose<'e>(&mut self, event: &Event<'e>) -> Option<Event<'e>> {
        let core = &mut *self.core;
        match *event {
            Event::Message { peer, .. } => out_of_memory::lose_message(core, peer.connection()),
            // The engine declines a request that the handler has not claimed.
            Event::Request { peer, .. } => out_of_memory::end(core, peer.connection().index()),
            Event::Published { topic, .. } => out_of_memory::lose_published(core, topic),
            Event::Piece { request, .. } => {
                out_of_memory::lose_reply(core);
                streams::lose_piece(core, request);
            }
            Event::Completed { request, .. } => {
                out_of_memory::lose_reply(core);
                let outcome = Completion::Unanswered(Unanswered::RouteLost);
                return Some(Event::Completed { request, outcome });
            }
            _ => {}
        }
        None
    }
}
