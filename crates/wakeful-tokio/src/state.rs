//! What lies behind the lock: the engine, and the host that sorts its events into queues and futures.

use std::mem;
use std::task::Waker;
use std::time::Duration;

use rustc_hash::FxHashMap;
use wakeful::{
    Completion, ConnectionStatus, DeclineReason, Delivery, Engine, Event, Host, Outbox, OwnedEvent, Report,
    RequestId, SendError, SessionEvent, StateError, Unfinished,
};

use crate::answers::Answers;
use crate::clock;
use crate::error::RequestError;
use crate::lines::Lines;
use crate::pace::Pace;
use crate::parts::OwnedParts;
use crate::pauses::{Pauses, Place};
use crate::queue::{Bounds, Entry, Queues, Wakeups};
use crate::records::{Message, Published, Request, Responder};

/// Requests in a queue are beyond the engine's defences against overload, so this one is short.
const REQUESTS: Bounds = Bounds { records: 256, bytes: 4 << 20 };
const MESSAGES: Bounds = Bounds { records: 1024, bytes: 4 << 20 };
/// Nothing slows the source of published records and events, so their queues must hold a whole burst.
const BURSTS: Bounds = Bounds { records: 16_384, bytes: 64 << 20 };
/// How long messages wait for a stream before their senders are told not to count on them. Until then no later message
/// of the same connection is confirmed, and the drain of a sender waits.
const UNREAD_TIME_MAX: Duration = Duration::from_secs(10);

pub(crate) struct State {
    pub(crate) engine: Engine,
    pub(crate) host: Dispatcher,
}

/// A request that the engine has accepted.
pub(crate) enum Call {
    Pending(Waker),
    Ended(Result<OwnedParts, RequestError>),
    /// Its future was dropped.
    Cancelled,
}

/// What the present turn has brought for the calls that wait.
#[derive(Default)]
struct News {
    records: u32,
    has_ended_request: bool,
    /// Room has come, or a peer has changed.
    has_change: bool,
    has_departure: bool,
}

pub(crate) struct Dispatcher {
    pub(crate) requests: Queues<Request>,
    pub(crate) messages: Queues<Message>,
    pub(crate) published: Queues<Published>,
    pub(crate) events: Queues<OwnedEvent>,
    /// The engine chooses the keys, so a fast hash is safe.
    pub(crate) calls: FxHashMap<RequestId, Call>,
    pub(crate) answers: Answers,
    pub(crate) lines: Lines,
    pub(crate) pace: Pace,
    pub(crate) pauses: Pauses,
    pub(crate) wakeups: Wakeups,
    /// What was left undone, once the engine has stopped.
    pub(crate) stopped: Option<Unfinished>,
    /// Whether the driver still runs. Without it no socket closes.
    pub(crate) is_driven: bool,
    /// Whether a drain with a deadline has begun.
    pub(crate) is_draining: bool,
    /// The messages of this host that were not confirmed when their connections ended.
    pub(crate) unconfirmed: u64,
    /// Whether a queue without a stream may hold unconfirmed messages. It spares most turns a look at every queue.
    may_have_unread: bool,
    news: News,
}

impl State {
    pub(crate) fn new(engine: Engine) -> Self {
        let host = Dispatcher {
            requests: Queues::new(Some("requests"), REQUESTS),
            messages: Queues::new(Some("messages"), MESSAGES),
            published: Queues::new(Some("published records"), BURSTS),
            events: Queues::new(None, BURSTS),
            calls: FxHashMap::default(),
            answers: Answers::default(),
            lines: Lines::default(),
            pace: Pace::new(),
            pauses: Pauses::default(),
            wakeups: Wakeups::new(),
            stopped: None,
            is_driven: true,
            is_draining: false,
            unconfirmed: 0,
            may_have_unread: false,
            news: News::default(),
        };
        Self { engine, host }
    }

    /// Begins a drain, and declines the requests that have no stream.
    pub(crate) fn drain(&mut self, mut time: Duration) {
        // The engine refuses a deadline that has passed. Its other error means that it has stopped already.
        while self.engine.drain(clock::now() + time) == Err(StateError::DeadlinePassed) {
            time = 2 * time + Duration::from_millis(1);
        }
        self.host.is_draining = true;
        self.host.wake_lines();
        for queue in &mut self.host.requests.all {
            queue.is_abandoned = queue.streams.is_empty();
        }
        self.decline_abandoned(DeclineReason::ShuttingDown);
        self.host.resume_after_change(&mut self.engine);
    }

    /// Returns whether a stop now could lose an answer or a message that a call has accepted.
    pub(crate) fn has_undelivered(&self) -> bool {
        let waits =
            |it: &ConnectionStatus| it.flow.queued > 0 || (it.has_flow_control && it.delivery.pending > 0);
        self.host.stopped.is_none()
            && (!self.host.answers.is_empty() || self.engine.snapshot().connections.iter().any(waits))
    }

    /// Declines the requests in the abandoned queues.
    pub(crate) fn decline_abandoned(&mut self, reason: DeclineReason) {
        let Dispatcher { requests, answers, .. } = &mut self.host;
        for queue in requests.all.iter_mut().filter(|queue| queue.is_abandoned) {
            while let Some(Entry { record: Request { mut responder, .. }, .. }) = queue.pop() {
                let Some(token) = responder.token.take() else { continue };
                let _ = answers.send(&mut self.engine.outbox(), responder.caller, token, Err(reason));
            }
        }
    }
}

impl Dispatcher {
    /// Wakes the waiting calls for which the turn may have changed something.
    pub(crate) fn finish_turn(&mut self, report: &Report, engine: &mut Engine) {
        let News { records, has_ended_request, has_change, has_departure } = mem::take(&mut self.news);
        if self.may_have_unread {
            self.give_up_unread(engine);
        }
        if has_departure {
            self.resume_after_change(engine);
        }
        // A peer's weight can change without an event, but not without a record that the engine keeps to itself.
        let has_control = report.records > records;
        if has_change || self.stopped.is_some() {
            self.wake_lines();
        } else if has_control || has_ended_request {
            self.lines.wake(&mut self.wakeups, |error| match error {
                SendError::RouteNotConnected(_) => has_control,
                SendError::TooManyRequests => has_ended_request,
                _ => false,
            });
        }
    }

    /// Reports the messages as discarded that no stream is likely to take. They stay in their queues.
    pub(crate) fn give_up_unread(&mut self, engine: &mut Engine) {
        self.may_have_unread = false;
        for queue in &mut self.messages.all {
            let Some(since) = queue.unread_since() else { continue };
            if self.is_draining || !self.is_driven || clock::now() >= since + UNREAD_TIME_MAX {
                queue.take_confirmations().for_each(|message| engine.confirm_discarded(message));
            } else {
                self.may_have_unread = true;
            }
        }
    }

    pub(crate) fn wake_lines(&mut self) {
        self.lines.wake(&mut self.wakeups, |_| true);
    }

    /// Returns how many messages and published records wait in queues: in all, or only in those with a stream.
    pub(crate) fn queued(&self, needs_stream: bool) -> usize {
        let messages = self.messages.all.iter().map(|queue| (queue.len(), queue.streams.len()));
        let published = self.published.all.iter().map(|queue| (queue.len(), queue.streams.len()));
        messages.chain(published).filter(|(_, streams)| !needs_stream || *streams > 0).map(|it| it.0).sum()
    }

    fn complete(&mut self, request: RequestId, outcome: Completion<'_>, outbox: &mut Outbox<'_>) {
        self.news.has_ended_request = true;
        match self.calls.get_mut(&request) {
            None => self.report(Event::Completed { request, outcome }, outbox),
            Some(Call::Cancelled) => drop(self.calls.remove(&request)),
            Some(call) => {
                let result = match outcome {
                    Completion::Reply(parts) => Ok(OwnedParts::of(parts)),
                    Completion::Declined(reason) => Err(RequestError::Declined(reason)),
                    Completion::Unanswered(why) => Err(RequestError::Unanswered(why)),
                    _ => Err(RequestError::Declined(DeclineReason::ProtocolError)),
                };
                if let Call::Pending(waker) = mem::replace(call, Call::Ended(result)) {
                    self.wakeups.push(waker);
                }
            }
        }
    }

    /// Lets every stream end. The engine has counted the requests that are still queued, and none can be answered.
    fn stop(&mut self, unfinished: Unfinished) {
        self.stopped = Some(unfinished);
        if self.unconfirmed > 0 {
            log::warn!("the engine has stopped, and messages were never confirmed: {}", self.unconfirmed);
        }
        for queue in &mut self.requests.all {
            while queue.pop().is_some() {}
        }
        self.requests.wake(&mut self.wakeups);
        self.messages.wake(&mut self.wakeups);
        self.published.wake(&mut self.wakeups);
        self.events.wake(&mut self.wakeups);
        self.wake_lines();
    }

    /// Queues an event for the stream of events.
    fn report(&mut self, event: Event<'_>, outbox: &mut Outbox<'_>) {
        let bytes = match &event {
            Event::Completed { outcome: Completion::Reply(parts), .. } => parts.iter().map(<[u8]>::len).sum(),
            Event::Session(SessionEvent::Message { packet, .. } | SessionEvent::Error { packet, .. }) => {
                packet.payload().len()
            }
            _ => 0,
        };
        let queue = self.events.named("", false);
        queue.make_room(queue.bounds, outbox);
        queue.push(Entry::new(event.into(), bytes), &mut self.wakeups);
    }
}

impl Host for Dispatcher {
    fn on_event(&mut self, event: Event<'_>, outbox: &mut Outbox<'_>) {
        match event {
            Event::Request { peer, channel, parts, token } => {
                self.news.records += 1;
                let (index, caller) = (self.requests.of(peer, channel), peer.connection());
                let queue = &mut self.requests.all[index];
                // The engine declines what is not claimed.
                if queue.streams.is_empty() && (queue.is_abandoned || queue.is_full()) {
                    return;
                }
                let responder = Responder { caller, token: Some(token.claim()), handle: None };
                let parts = OwnedParts::of(parts);
                let bytes = parts.size();
                queue.push(
                    Entry::new(Request { peer: peer.clone(), parts, responder }, bytes),
                    &mut self.wakeups,
                );
                self.pause_if_full(Place::Requests(index), peer, outbox);
            }
            Event::Message { peer, channel, parts } => {
                self.news.records += 1;
                let (index, parts) = (self.messages.of(peer, channel), OwnedParts::of(parts));
                let queue = &mut self.messages.all[index];
                if queue.streams.is_empty() {
                    queue.make_room(queue.bounds.with_reserve(), outbox);
                    self.may_have_unread = true;
                }
                let (bytes, confirmation) = (parts.size(), outbox.defer_confirmation(peer.connection()));
                queue.push(
                    Entry { record: Message { peer: peer.clone(), parts }, bytes, confirmation },
                    &mut self.wakeups,
                );
                self.pause_if_full(Place::Messages(index), peer, outbox);
            }
            Event::Published { publisher, topic, parts } => {
                self.news.records += 1;
                let queue = self.published.named(publisher.channel().as_str(), false);
                queue.make_room(queue.bounds, outbox);
                let parts = OwnedParts::copy(topic, parts.iter());
                let bytes = parts.size();
                queue.push(
                    Entry::new(Published { publisher: publisher.clone(), parts }, bytes),
                    &mut self.wakeups,
                );
            }
            Event::Completed { request, outcome } => {
                self.news.records += u32::from(!matches!(outcome, Completion::Unanswered(_)));
                self.complete(request, outcome, outbox);
            }
            Event::Writable { peer, .. } => {
                self.news.has_change = true;
                if let Some(peer) = peer {
                    self.answers.resume(outbox, peer.connection());
                }
            }
            // Without a handler of sessions, the engine fails their requests.
            Event::Session(SessionEvent::Request { .. }) => {}
            Event::Session(_) | Event::Gap { .. } => self.report(event, outbox),
            _ => {
                self.news.has_change = true;
                match event {
                    Event::Disconnected { peer, .. } => {
                        self.pauses.note_disconnected(peer);
                        self.news.has_departure = true;
                    }
                    Event::Lost { peer, .. } => {
                        self.pauses.note_lost(peer);
                        self.unconfirmed += peer.delivery().map_or(0, Delivery::unconfirmed);
                        self.answers.resume(outbox, peer.connection());
                    }
                    Event::Stopped { unfinished } => self.stop(unfinished),
                    _ => {}
                }
                self.report(event, outbox);
            }
        }
    }
}
