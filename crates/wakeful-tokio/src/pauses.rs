//! Gives each source the bound under which a queue may pause it. The library's `Shares` does the rest.
//!
//! A pause holds all that its source brings, perhaps also the reply for which the queue's own consumer waits. Such a source gets a reserve.
//! A queue without a stream may never be read, so it pauses only where that holds up nothing else.

use wakeful::internal::{Load, Share, Shares, Source};
use wakeful::{Engine, Outbox, Registration};

use crate::state::Dispatcher;

/// A queue that can slow its senders.
#[derive(Clone, Copy)]
pub(crate) enum Place {
    Requests(usize),
    Messages(usize),
    Published(usize),
    /// The packets of sessions.
    Events(usize),
}

/// Evaluates an expression for the queue of a place, whatever its records.
macro_rules! with_queue {
    ($host:expr, $place:expr, $queue:ident => $body:expr) => {
        match $place {
            Place::Requests(at) => {
                let $queue = &mut $host.requests.all[at];
                $body
            }
            Place::Messages(at) => {
                let $queue = &mut $host.messages.all[at];
                $body
            }
            Place::Published(at) => {
                let $queue = &mut $host.published.all[at];
                $body
            }
            Place::Events(at) => {
                let $queue = &mut $host.events.all[at];
                $body
            }
        }
    };
}

impl Dispatcher {
    /// Pauses a source that has gone beyond its share of a queue, unless that would do harm. Returns whether it is paused.
    #[inline(never)]
    pub(crate) fn pause(
        &mut self,
        place: Place,
        (source, share): (Source, Share),
        outbox: &mut Outbox<'_>,
    ) -> bool {
        let Some(bound) = self.bound_for(place, source, outbox) else { return false };
        with_queue!(self, place, queue => {
            let is_paused = queue.shares.limit(share, bound);
            queue.shares.apply(outbox);
            if is_paused {
                queue.warn_if_streamless();
            }
            is_paused
        })
    }

    /// Returns whether any queue has paused a source.
    #[inline]
    pub(crate) fn has_paused(&self) -> bool {
        self.requests.has_paused()
            || self.messages.has_paused()
            || self.published.has_paused()
            || self.events.has_paused()
    }

    /// Ends the pauses that have become harmful, because a stream, a peer or a request has come or gone. That may concern `only` one source.
    pub(crate) fn review_pauses(&mut self, only: Option<Source>, engine: &mut Engine) {
        if !self.has_paused() {
            return;
        }
        let places = ((0..self.requests.all.len()).map(Place::Requests))
            .chain((0..self.messages.all.len()).map(Place::Messages))
            .chain((0..self.published.all.len()).map(Place::Published))
            .chain((0..self.events.all.len()).map(Place::Events));
        let outbox = &mut engine.outbox();
        for place in places {
            let mut shares: Shares = with_queue!(self, place, queue => std::mem::take(&mut queue.shares));
            shares.review(only, |source| self.bound_for(place, source, outbox));
            shares.apply(outbox);
            with_queue!(self, place, queue => queue.shares = shares);
        }
    }

    fn bound_for(&mut self, place: Place, source: Source, outbox: &Outbox<'_>) -> Option<Load> {
        let (bound, has_stream, is_lossless) = with_queue!(self, place, queue => (queue.bounds, !queue.streams.is_empty(), queue.has_backpressure));
        let holds_own_calls = || source.holds_own_calls(outbox);
        match place {
            Place::Published(_) => (has_stream || is_lossless && !self.is_draining).then_some(bound),
            // A drain does not wait for the stream of events.
            Place::Events(_) if has_stream && self.is_draining => Some(bound.with_reserve()),
            _ if has_stream => Some(if holds_own_calls() { bound.with_reserve() } else { bound }),
            Place::Requests(_) | Place::Events(_) => None,
            Place::Messages(_) => {
                let starves_stream = source.registration(outbox).is_some_and(|end| self.has_stream_at(&end));
                (!(self.is_draining || starves_stream || source.has_departed(outbox) || holds_own_calls()))
                    .then_some(bound)
            }
        }
    }

    /// Returns whether the peers of a registration fill a queue that has a stream. The channels of a mesh node are not known here, so all count.
    fn has_stream_at(&self, end: &Registration) -> bool {
        match end {
            Registration::Server(channel) => self.requests.has_stream(channel.as_str()),
            Registration::MeshNode(_) => self.requests.has_any_stream() || self.messages.has_any_stream(),
            _ => false,
        }
    }
}
