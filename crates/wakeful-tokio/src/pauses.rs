//! Decides when a full queue pauses the registration that fills it, and when the pause ends.
//!
//! A pause holds all that the registration brings, perhaps also the reply for which the queue's own consumer waits. So
//! while the program waits for something else from there, the queue takes a reserve instead.

use std::collections::BTreeMap;

use wakeful::{ConnectionId, Engine, Outbox, Peer, Pressure, Registration, RequestId, TopologyName};

use crate::queue::Level;
use crate::state::Dispatcher;

/// A queue that can slow its senders.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Place {
    Requests(usize),
    Messages(usize),
    /// The queue of a subscriber with backpressure.
    Published(usize),
}

#[derive(Default)]
pub(crate) struct Pauses {
    /// A paused registration delivers nothing, so no second queue pauses it.
    all: Vec<(Registration, Place)>,
    /// The request that last kept a pause off. It spares most searches.
    awaited: Option<RequestId>,
    /// The peers that have left a backlog. Their next connections wait for it.
    departed: BTreeMap<ConnectionId, Registration>,
}

impl Pauses {
    pub(crate) fn note_disconnected(&mut self, peer: &Peer) {
        self.departed.extend(registration_of(peer).map(|end| (peer.connection(), end)));
    }

    pub(crate) fn note_lost(&mut self, peer: &Peer) {
        self.departed.remove(&peer.connection());
    }

    fn has_departed(&self, end: &Registration) -> bool {
        self.departed.values().any(|other| other == end)
    }
}

impl Dispatcher {
    /// Pauses the registration of a peer whose call has filled the queue, unless that would do harm.
    pub(crate) fn pause(&mut self, place: Place, peer: &Peer, outbox: &mut Outbox<'_>) {
        if let Some(end) = registration_of(peer) {
            self.pause_registration(place, end, outbox);
        }
    }

    /// Pauses a registration that has filled its queue, unless that would do harm. Returns whether it did.
    pub(crate) fn pause_registration(
        &mut self,
        place: Place,
        end: Registration,
        outbox: &mut Outbox<'_>,
    ) -> bool {
        // The call fails only for a registration that is gone, and that delivers no more.
        if !self.must_pause(&end, place, outbox)
            || outbox.set_registration_pressure(&end, Pressure::Paused).is_err()
        {
            return false;
        }
        self.pauses.all.retain(|(other, _)| *other != end);
        self.pauses.all.push((end, place));
        match place {
            Place::Requests(_) => {}
            Place::Messages(queue) => self.messages.all[queue].warn_if_streamless(),
            Place::Published(queue) => self.published.all[queue].warn_if_streamless(),
        }
        true
    }

    /// Ends the pauses whose queues are at most half full.
    #[inline]
    pub(crate) fn resume_after_take(&mut self, engine: &mut Engine) {
        self.resume_if(engine, |host, _, place, _| host.level(place).is_half_empty);
    }

    /// Ends the pause that would hold the reply to a new request.
    pub(crate) fn resume_for(&mut self, request: RequestId, engine: &mut Engine) {
        self.resume_if(engine, |host, end, place, engine| {
            holds(end, engine.peer_of_request(request)) && {
                host.pauses.awaited = Some(request);
                !host.must_pause(end, place, &engine.outbox())
            }
        });
    }

    /// Ends the pauses that have become needless or harmful, because a stream, a peer or a waiting request has come or gone.
    pub(crate) fn resume_after_change(&mut self, engine: &mut Engine) {
        self.resume_if(engine, |host, end, place, engine| {
            host.level(place).is_half_empty || !host.must_pause(end, place, &engine.outbox())
        });
    }

    #[inline]
    fn resume_if(
        &mut self,
        engine: &mut Engine,
        is_over: impl Fn(&mut Self, &Registration, Place, &mut Engine) -> bool,
    ) {
        if self.pauses.all.is_empty() {
            return;
        }
        let mut all = std::mem::take(&mut self.pauses.all);
        all.retain(|(end, place)| {
            let is_over = is_over(self, end, *place, engine);
            if is_over {
                let _ = engine.set_registration_pressure(end, Pressure::Running);
            }
            !is_over
        });
        self.pauses.all = all;
    }

    fn level(&self, place: Place) -> Level {
        match place {
            Place::Requests(queue) => self.requests.all[queue].level(),
            Place::Messages(queue) => self.messages.all[queue].level(),
            Place::Published(queue) => self.published.all[queue].level(),
        }
    }

    fn must_pause(&mut self, end: &Registration, place: Place, outbox: &Outbox<'_>) -> bool {
        let level = self.level(place);
        match place {
            // Records that the program may never read must not hold up the end.
            Place::Published(_) => level.has_stream || !self.is_draining,
            _ if level.has_stream => !(level.has_reserve && self.holds_own_calls(end, outbox)),
            Place::Requests(_) => false,
            // Messages that the program may never read must not hold up what it does use, nor the end.
            Place::Messages(_) => {
                !(self.is_draining
                    || self.has_stream_at(end)
                    || self.pauses.has_departed(end)
                    || self.holds_own_calls(end, outbox))
            }
        }
    }

    /// Returns whether a pause could starve a stream. The channels of a mesh node are not known here, so all count.
    fn has_stream_at(&self, end: &Registration) -> bool {
        match end {
            Registration::Server(channel) => self.requests.has_stream(channel.as_str()),
            Registration::MeshNode(_) => self.requests.has_any_stream() || self.messages.has_any_stream(),
            _ => false,
        }
    }

    /// Returns whether a pause could hold up a request of this host that is pending or waits for a place, or the return of a peer that it calls.
    fn holds_own_calls(&mut self, end: &Registration, outbox: &Outbox<'_>) -> bool {
        if matches!(end, Registration::Server(_)) {
            return false;
        }
        let mut pending = self.pauses.awaited.into_iter().chain(self.calls.keys().copied());
        self.pauses.awaited = pending.find(|request| holds(end, outbox.peer_of_request(*request)));
        self.pauses.awaited.is_some()
            || self.pools.queue.waits_at(outbox, end)
            || self.pauses.has_departed(end)
    }
}

/// Returns whether a pause could hold a request or its reply. In a mesh, the callee may need this node in turn.
fn holds(end: &Registration, callee: Option<&Peer>) -> bool {
    callee.is_some_and(|peer| match (end, peer.topology()) {
        (Registration::Client(own), TopologyName::ClientServer(channel)) => own == channel,
        (Registration::MeshNode(own), TopologyName::RouteMesh(mesh)) => own == mesh,
        _ => false,
    })
}

fn registration_of(peer: &Peer) -> Option<Registration> {
    match peer.topology() {
        TopologyName::RouteMesh(mesh) => Some(Registration::MeshNode(mesh.clone())),
        TopologyName::ClientServer(name) if peer.endpoint().is_some() => {
            Some(Registration::Client(name.clone()))
        }
        TopologyName::ClientServer(name) => Some(Registration::Server(name.clone())),
        TopologyName::Fanout(_) => None,
    }
}
