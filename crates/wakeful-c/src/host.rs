//! The host that the engine sees. It translates each event and calls the foreign callback. An event points into
//! the frame that tells it, so it is never stored.

use std::ffi::c_void;
use std::io::Write;
use std::mem;
use std::rc::Rc;

use wakeful::{
    ChannelName, Completion, ConnectionId, Endpoint, Event, Failure, Generation, Host, LostReason, Outbox,
    Packet, Parts, Peer, PublisherInfo, ReplyId, RequestId, Rid, SessionEnd, SessionEvent, SessionOutcome,
    Unclaimed,
};

use crate::abi::{Growing, List, nanos, need, wakeful_bytes};
#[allow(clippy::enum_glob_use, reason = "the variants carry the prefix of C")]
use crate::event::wakeful_event_kind::*;
use crate::event::{wakeful_event, wakeful_event_kind, wakeful_on_event};
use crate::handle::wakeful_engine;
use crate::ids::{Known, next_number};
use crate::peer::wakeful_peer;
use crate::role::role_and_name;
use crate::sessions::{wakeful_entry, wakeful_packet};
use crate::status::Result;

pub(crate) struct Foreign<'a> {
    handle: &'a wakeful_engine,
    callback: extern "C" fn(*mut c_void, &wakeful_engine, &wakeful_event),
    context: *mut c_void,
    /// The peer of the last event. Records come in runs of one peer, so this saves most look-ups.
    last: Option<(ConnectionId, Rc<Known>)>,
}

impl Host for Foreign<'_> {
    #[inline(always)]
    fn on_event(&mut self, event: Event<'_>, outbox: &mut Outbox<'_>) {
        match event {
            Event::Message { peer, channel, parts, .. } => {
                let event = WAKEFUL_EVENT_MESSAGE.about(self.peer(peer)).name(channel.unwrap_or(""));
                self.tell_parts(outbox, event, parts);
            }
            Event::Request { peer, channel, parts, token, .. } => {
                let event = WAKEFUL_EVENT_REQUEST.about(self.peer(peer)).name(channel.unwrap_or(""));
                self.with_token(token, |id| self.tell_parts(outbox, event.id(id), parts));
            }
            Event::Published { publisher, topic, parts, sequence, .. } => {
                let (number, run) = sequence.map_or((0, 0), |it| (it.number, it.run));
                self.tell_parts(
                    outbox,
                    WAKEFUL_EVENT_PUBLISHED.about(&source(publisher)).name(topic).values(number, run),
                    parts,
                );
            }
            Event::Completed { request, outcome } => self.completed(outbox, request, outcome),
            Event::Piece { request, parts, .. } => self.piece(outbox, request, parts),
            Event::Session(event) => self.session(outbox, event),
            other => self.change(outbox, &other),
        }
    }
}

impl<'a> Foreign<'a> {
    pub(crate) fn new(
        handle: &'a wakeful_engine,
        callback: wakeful_on_event,
        context: *mut c_void,
    ) -> Result<Self> {
        Ok(Self { handle, callback: need(callback, "on_event")?, context, last: None })
    }

    /// Returns a description that is valid until the next call of this method.
    #[inline(always)]
    fn peer(&mut self, peer: &Peer) -> *const wakeful_peer {
        match &self.last {
            Some((connection, known)) if *connection == peer.connection() => &raw const known.view,
            _ => self.look_up(peer, false),
        }
    }

    #[inline(never)]
    fn look_up(&mut self, peer: &Peer, is_admission: bool) -> *const wakeful_peer {
        let known = self.handle.ids.borrow_mut().peer(peer, is_admission);
        &raw const self.last.insert((peer.connection(), known)).1.view
    }

    #[inline(always)]
    pub(crate) fn tell(&self, outbox: &mut Outbox<'_>, event: &wakeful_event) {
        self.handle.lend(outbox, || (self.callback)(self.context, self.handle, event));
    }

    #[inline(always)]
    fn tell_parts(&self, outbox: &mut Outbox<'_>, mut event: wakeful_event, parts: Parts<'_>) {
        event.part_count = parts.len();
        if event.part_count == 1 {
            let part = wakeful_bytes::lend_if(parts.get(0));
            event.parts = &raw const part;
            self.tell(outbox, &event);
        } else {
            self.tell_many(outbox, &mut event, parts);
        }
    }

    #[inline(never)]
    fn tell_many(&self, outbox: &mut Outbox<'_>, event: &mut wakeful_event, parts: Parts<'_>) {
        let mut list = List::new();
        list.extend(parts.iter().map(wakeful_bytes::lend));
        event.parts = list.as_ptr();
        self.tell(outbox, event);
    }

    fn tell_packet(&self, outbox: &mut Outbox<'_>, mut event: wakeful_event, packet: &Packet<'_>) {
        let mut metadata = List::new();
        metadata.extend(packet.metadata().map(wakeful_entry::lend));
        let packet = wakeful_packet::lend(packet, &metadata);
        event.packet = &raw const packet;
        self.tell(outbox, &event);
    }

    fn with_token(&self, token: Unclaimed<'_>, tell: impl FnOnce(u64)) {
        let id = next_number();
        // SAFETY: The token is removed below, within its real lifetime. If a panic prevents that, the handle lends
        // no outbox again, and tokens are used only with an outbox.
        let token = unsafe { mem::transmute::<Unclaimed<'_>, Unclaimed<'static>>(token) };
        self.handle.ids.borrow_mut().unclaimed = Some((id, token));
        tell(id);
        self.handle.ids.borrow_mut().unclaimed = None;
    }

    fn end_request(&self, request: RequestId) -> u64 {
        self.handle.ids.borrow_mut().requests.remove(request).expect("each request ends once")
    }

    fn piece(&self, outbox: &mut Outbox<'_>, request: RequestId, parts: Parts<'_>) {
        let id = self.handle.ids.borrow_mut().request(request);
        self.tell_parts(outbox, WAKEFUL_EVENT_PIECE.event().id(id), parts);
    }

    /// Returns the number of a token, unless it is spent.
    fn token(&self, reply: ReplyId) -> Option<u64> {
        self.handle.ids.borrow().followed.get(&reply).copied()
    }

    fn completed(&self, outbox: &mut Outbox<'_>, request: RequestId, outcome: Completion<'_>) {
        let id = self.end_request(request);
        match outcome {
            Completion::Reply(parts) => self.tell_parts(outbox, WAKEFUL_EVENT_REPLIED.event().id(id), parts),
            Completion::Declined(reason) => {
                let mut name = std::io::Cursor::new([0; 32]);
                write!(name, "{reason}").expect("the name of a reason is short");
                let name = &name.get_ref()[..name.position() as usize];
                self.tell(outbox, &WAKEFUL_EVENT_DECLINED.event().id(id).value(reason as u64).reason(name));
            }
            Completion::Unanswered(why) => {
                self.tell(outbox, &WAKEFUL_EVENT_UNANSWERED.event().id(id).reason(why.name()));
            }
            _ => self.tell(outbox, &WAKEFUL_EVENT_UNANSWERED.event().id(id)),
        }
    }

    fn lost(&self, outbox: &mut Outbox<'_>, peer: &Peer, reason: LostReason) {
        let (left, confirmed) = (peer.delivery().unwrap_or_default(), peer.confirmed().unwrap_or_default());
        let mut ids = self.handle.ids.borrow_mut();
        let known = ids.peer(peer, false);
        ids.connections.remove(peer.connection());
        ids.lost = Some((known.view.id, confirmed));
        drop(ids);
        let view = wakeful_peer {
            confirmed: confirmed.count(),
            unhandled: peer.unhandled().unwrap_or(0),
            ..known.view
        };
        let event = WAKEFUL_EVENT_LOST.about(&raw const view).values(left.pending, left.discarded);
        self.tell(outbox, &event.reason(reason.name()).text(&reason.to_string()));
        self.handle.ids.borrow_mut().lost = None;
    }

    /// Tells an event that carries no record.
    #[inline(never)]
    fn change(&mut self, outbox: &mut Outbox<'_>, event: &Event<'_>) {
        // The event points into these two.
        let (mut text, mut other_end) = (None, None);
        let event = match *event {
            Event::Admitted { peer, .. } => WAKEFUL_EVENT_ADMITTED.about(self.look_up(peer, true)),
            Event::Ready { peer } => WAKEFUL_EVENT_READY.about(self.peer(peer)),
            Event::StateChanged { peer, state, .. } => {
                let name = text.insert(state.to_string());
                WAKEFUL_EVENT_STATE_CHANGED.about(self.peer(peer)).value(state as u64).reason(name)
            }
            Event::Missed { peer, asks } => WAKEFUL_EVENT_MISSED.about(self.peer(peer)).value(asks.into()),
            Event::Lost { peer, reason } => return self.lost(outbox, peer, reason),
            Event::Disconnected { peer, reason, unhandled, .. } => {
                let event = WAKEFUL_EVENT_DISCONNECTED.about(self.peer(peer)).value(unhandled);
                event.reason(reason.name()).text(text.insert(reason.to_string()))
            }
            Event::Drained { registration, is_complete, .. } => {
                let (role, name) = role_and_name(registration);
                let event = WAKEFUL_EVENT_DRAINED.event().name(name).complete(is_complete);
                event.values(is_complete.into(), role as u64)
            }
            Event::Failed { topology, endpoint, failure, attempt, .. } => {
                let event =
                    WAKEFUL_EVENT_FAILED.about(other_end.insert(place(topology.as_str(), Some(endpoint))));
                event.value(attempt.into()).reason(failure.name()).text(text.insert(failure.to_string()))
            }
            Event::Stalled { unwatched } => WAKEFUL_EVENT_STALLED.event().value(nanos(unwatched)),
            Event::DescriptorsExhausted => WAKEFUL_EVENT_DESCRIPTORS_EXHAUSTED.event(),
            Event::DescriptorsFree { lasted } => WAKEFUL_EVENT_DESCRIPTORS_FREE.event().value(nanos(lasted)),
            Event::Stopped { unfinished, is_complete, .. } => {
                let event = WAKEFUL_EVENT_STOPPED.event().complete(is_complete);
                event.values(unfinished.replies as u64, unfinished.requests as u64)
            }
            Event::GivenUp { reply, .. } => {
                let Some(token) = self.token(reply) else { return };
                WAKEFUL_EVENT_GIVEN_UP.event().id(token)
            }
            Event::Writable { peer: Some(peer), reply, .. } => {
                let Some(token) = reply.map_or(Some(0), |reply| self.token(reply)) else { return };
                WAKEFUL_EVENT_WRITABLE.about(self.peer(peer)).id(token)
            }
            Event::Writable { topology, channel, .. } => {
                let event = WAKEFUL_EVENT_WRITABLE.about(other_end.insert(place(topology.as_str(), None)));
                event.name(channel.map_or("", ChannelName::as_str))
            }
            Event::PublisherReady { publisher } => {
                WAKEFUL_EVENT_PUBLISHER_READY.about(other_end.insert(source(publisher)))
            }
            Event::PublisherLost { publisher, reason } => {
                let event = WAKEFUL_EVENT_PUBLISHER_LOST.about(other_end.insert(source(publisher)));
                event.reason(reason.name()).text(text.insert(reason.to_string()))
            }
            Event::PublisherDisconnected { publisher, .. } => {
                WAKEFUL_EVENT_PUBLISHER_DISCONNECTED.about(other_end.insert(source(publisher)))
            }
            Event::Gap { publisher, topic, missed, .. } => {
                WAKEFUL_EVENT_GAP.about(other_end.insert(source(publisher))).name(topic).value(missed)
            }
            Event::CaughtUp { publisher, filter, run, .. } => {
                let event = WAKEFUL_EVENT_CAUGHT_UP.about(other_end.insert(source(publisher)));
                event.name(filter.unwrap_or_default()).values(filter.is_some().into(), run)
            }
            Event::CatchUpUnsupported { publisher, .. } => {
                WAKEFUL_EVENT_CATCH_UP_UNSUPPORTED.about(other_end.insert(source(publisher)))
            }
            Event::Subscribers { channel, count, .. } => {
                WAKEFUL_EVENT_SUBSCRIBERS.event().name(channel.as_str()).value(count as u64)
            }
            _ => return,
        };
        self.tell(outbox, &event);
    }

    #[inline(never)]
    fn session(&self, outbox: &mut Outbox<'_>, event: SessionEvent<'_>) {
        // The table keeps a description until the session's last event is over.
        let view = |session| {
            let known = self.handle.ids.borrow_mut().session(session);
            &raw const known.view
        };
        match event {
            SessionEvent::Opened { session, .. } => {
                self.tell(outbox, &WAKEFUL_EVENT_SESSION_OPENED.about(view(session)));
            }
            SessionEvent::Message { session, packet, .. } => {
                self.tell_packet(outbox, WAKEFUL_EVENT_SESSION_MESSAGE.about(view(session)), &packet);
            }
            SessionEvent::Request { session, packet, token, .. } => self.with_token(token, |id| {
                self.tell_packet(outbox, WAKEFUL_EVENT_SESSION_REQUEST.about(view(session)).id(id), &packet);
            }),
            SessionEvent::Completed { request, outcome, .. } => {
                let end = |kind: wakeful_event_kind| kind.event().id(self.end_request(request));
                match outcome {
                    SessionOutcome::Response(packet) => {
                        self.tell_packet(outbox, end(WAKEFUL_EVENT_REPLIED), &packet);
                    }
                    SessionOutcome::Error(packet) => {
                        self.tell_packet(outbox, end(WAKEFUL_EVENT_DECLINED), &packet);
                    }
                    SessionOutcome::Unanswered(why) => {
                        self.tell(outbox, &end(WAKEFUL_EVENT_UNANSWERED).reason(why.name()));
                    }
                    _ => self.tell(outbox, &end(WAKEFUL_EVENT_UNANSWERED)),
                }
            }
            SessionEvent::Error { session, packet, .. } => {
                self.tell_packet(outbox, WAKEFUL_EVENT_SESSION_ERROR.about(view(session)), &packet);
            }
            SessionEvent::Writable { session, .. } => {
                self.tell(outbox, &WAKEFUL_EVENT_SESSION_WRITABLE.about(view(session)));
            }
            SessionEvent::Closed { session, end, text, .. } => {
                let notice = match end {
                    SessionEnd::Closed(reason) | SessionEnd::PeerClosed(reason) => reason as u64,
                    _ => 0,
                };
                let event = WAKEFUL_EVENT_SESSION_CLOSED.about(view(session));
                self.tell(outbox, &event.reason(end.name()).value(notice).text(text));
                self.handle.ids.borrow_mut().sessions.remove(session.id());
            }
            SessionEvent::Failed { channel, failure, .. } => {
                let status = if let Failure::HttpStatus(status) = failure { status } else { 0 };
                let event = WAKEFUL_EVENT_SESSION_FAILED.event().name(channel.as_str()).value(status.into());
                self.tell(outbox, &event.reason(failure.name()).text(&failure.to_string()));
            }
            SessionEvent::Drained { channel, is_complete, .. } => {
                let event = WAKEFUL_EVENT_SESSIONS_DRAINED.event().name(channel.as_str());
                self.tell(outbox, &event.value(is_complete.into()).complete(is_complete));
            }
            _ => {}
        }
    }
}

/// Describes another end that has no connection.
fn place(topology: &str, endpoint: Option<&Endpoint>) -> wakeful_peer {
    wakeful_peer {
        size: wakeful_peer::SIZE,
        topology: wakeful_bytes::lend(topology),
        endpoint: wakeful_bytes::lend_if(endpoint.map(Endpoint::as_str)),
        ..wakeful_peer::zeroed()
    }
}

fn source(publisher: &PublisherInfo) -> wakeful_peer {
    wakeful_peer {
        rid: wakeful_bytes::lend_if(publisher.rid().map(Rid::as_bytes)),
        generation: publisher.generation().map_or(0, Generation::get),
        ..place(publisher.channel().as_str(), Some(publisher.endpoint()))
            .with_certificate(publisher.certificate())
    }
}
