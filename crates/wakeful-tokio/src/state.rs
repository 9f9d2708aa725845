//! What lies behind the lock: the engine, and the host that sorts its events into queues and futures.

use std::mem;
use std::ops::{Deref, DerefMut};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::Waker;

use rustc_hash::FxHashMap;
use wakeful::{
    Completion, DeclineReason, Engine, Event, Host, Outbox, OwnedEvent, Report, RequestId, SendError,
    SessionEvent, Unfinished,
};

use crate::answers::Answers;
use crate::error::RequestError;
use crate::lines::Lines;
use crate::pace::Pace;
use crate::parts::OwnedParts;
use crate::queue::{Bounds, Queues, Wakeups};
use crate::records::{Message, Published, Request, Responder};

/// Requests in a queue are beyond the engine's defences against overload, so this one is short.
const REQUESTS: Bounds = Bounds { records: 256, bytes: 4 << 20 };
const MESSAGES: Bounds = Bounds { records: 1024, bytes: 4 << 20 };
/// Nothing slows the source of published records and events, so their queues must hold a whole burst.
const BURSTS: Bounds = Bounds { records: 16_384, bytes: 64 << 20 };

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
    pub(crate) wakeups: Wakeups,
    /// What was left undone, once the engine has stopped.
    pub(crate) stopped: Option<Unfinished>,
    /// Whether the driver still runs. Without it no socket closes.
    pub(crate) is_driven: bool,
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
            wakeups: Wakeups::new(),
            stopped: None,
            is_driven: true,
            news: News::default(),
        };
        Self { engine, host }
    }

    /// Declines the requests in the abandoned queues.
    pub(crate) fn decline_abandoned(&mut self, reason: DeclineReason) {
        let Dispatcher { requests, answers, .. } = &mut self.host;
        for queue in requests.all.iter_mut().filter(|queue| queue.is_abandoned) {
            while let Some(Request { mut responder, .. }) = queue.pop() {
                let Some(token) = responder.token.take() else { continue };
                let _ = answers.send(&mut self.engine.outbox(), responder.caller, token, Err(reason));
            }
        }
    }
}

impl Dispatcher {
    /// Wakes the waiting calls for which the turn may have changed something.
    pub(crate) fn finish_turn(&mut self, report: &Report) {
        let News { records, has_ended_request, has_change } = mem::take(&mut self.news);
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

    pub(crate) fn wake_lines(&mut self) {
        self.lines.wake(&mut self.wakeups, |_| true);
    }

    /// Returns how many messages and published records wait in queues: in all, or only in those with a stream.
    pub(crate) fn queued(&self, needs_stream: bool) -> usize {
        let messages = self.messages.all.iter().map(|queue| (queue.len(), queue.streams.len()));
        let published = self.published.all.iter().map(|queue| (queue.len(), queue.streams.len()));
        messages.chain(published).filter(|(_, streams)| !needs_stream || *streams > 0).map(|it| it.0).sum()
    }

    fn complete(&mut self, request: RequestId, outcome: Completion<'_>) {
        self.news.has_ended_request = true;
        match self.calls.get_mut(&request) {
            None => self.report(Event::Completed { request, outcome }),
            Some(Call::Cancelled) => drop(self.calls.remove(&request)),
            Some(call) => {
                let result = match outcome {
                    Completion::Reply(parts) => Ok(OwnedParts::copy(&[], parts.iter())),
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
    fn report(&mut self, event: Event<'_>) {
        let bytes = match &event {
            Event::Completed { outcome: Completion::Reply(parts), .. } => parts.iter().map(<[u8]>::len).sum(),
            Event::Session(SessionEvent::Message { packet, .. } | SessionEvent::Error { packet, .. }) => {
                packet.payload().len()
            }
            _ => 0,
        };
        let queue = self.events.named("", false);
        queue.make_room();
        queue.push(event.into(), bytes, &mut self.wakeups);
    }
}

impl Host for Dispatcher {
    fn on_event(&mut self, event: Event<'_>, outbox: &mut Outbox<'_>) {
        match event {
            Event::Request { peer, channel, parts, token } => {
                self.news.records += 1;
                let (queue, caller) = (self.requests.of(peer, channel), peer.connection());
                // The engine declines what is not claimed.
                if queue.streams.is_empty() && (queue.is_abandoned || queue.is_full()) {
                    return;
                }
                let responder = Responder { caller, token: Some(token.claim()), handle: None };
                let parts = OwnedParts::copy(&[], parts.iter());
                let bytes = parts.size();
                queue.push(Request { peer: peer.clone(), parts, responder }, bytes, &mut self.wakeups);
                queue.pause_if_full(peer, outbox);
            }
            Event::Message { peer, channel, parts } => {
                self.news.records += 1;
                let (queue, parts) = (self.messages.of(peer, channel), OwnedParts::copy(&[], parts.iter()));
                if queue.streams.is_empty() {
                    queue.make_room();
                }
                let bytes = parts.size();
                queue.push(Message { peer: peer.clone(), parts }, bytes, &mut self.wakeups);
                queue.pause_if_full(peer, outbox);
            }
            Event::Published { publisher, topic, parts } => {
                self.news.records += 1;
                let queue = self.published.named(publisher.channel().as_str(), false);
                queue.make_room();
                let parts = OwnedParts::copy(topic, parts.iter());
                let bytes = parts.size();
                queue.push(Published { publisher: publisher.clone(), parts }, bytes, &mut self.wakeups);
            }
            Event::Completed { request, outcome } => {
                self.news.records += u32::from(!matches!(outcome, Completion::Unanswered(_)));
                self.complete(request, outcome);
            }
            Event::Writable { peer, .. } => {
                self.news.has_change = true;
                if let Some(peer) = peer {
                    self.answers.resume(outbox, peer.connection());
                }
            }
            // Without a handler of sessions, the engine fails their requests.
            Event::Session(SessionEvent::Request { .. }) => {}
            Event::Session(_) | Event::Gap { .. } => self.report(event),
            _ => {
                self.news.has_change = true;
                match event {
                    Event::Lost { peer, .. } => self.answers.resume(outbox, peer.connection()),
                    Event::Stopped { unfinished } => self.stop(unfinished),
                    _ => {}
                }
                self.report(event);
            }
        }
    }
}

/// The locked state. It wakes tasks only after it has freed the lock, so that none of them runs into it.
pub(crate) struct Locked<'a> {
    // The fields are dropped in this order.
    state: MutexGuard<'a, State>,
    wakeups: WakeOnDrop,
}

struct WakeOnDrop(Wakeups);

impl<'a> Locked<'a> {
    pub(crate) fn new(state: &'a Mutex<State>) -> Self {
        // A panic in a user's closure comes between two calls of the engine, so the state is whole.
        Self {
            state: state.lock().unwrap_or_else(PoisonError::into_inner),
            wakeups: WakeOnDrop(Wakeups::new()),
        }
    }
}

impl Deref for Locked<'_> {
    type Target = State;

    fn deref(&self) -> &State {
        &self.state
    }
}

impl DerefMut for Locked<'_> {
    fn deref_mut(&mut self) -> &mut State {
        &mut self.state
    }
}

impl Drop for Locked<'_> {
    fn drop(&mut self) {
        if !self.state.host.wakeups.is_empty() {
            mem::swap(&mut self.wakeups.0, &mut self.state.host.wakeups);
        }
    }
}

impl Drop for WakeOnDrop {
    fn drop(&mut self) {
        if !self.0.is_empty() {
            self.0.drain(..).for_each(Waker::wake);
        }
    }
}
