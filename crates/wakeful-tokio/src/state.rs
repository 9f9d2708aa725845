//! What lies behind the lock: the engine, and the host that sorts its events into queues and futures.

use std::collections::hash_map;
use std::mem;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use rustc_hash::FxHashMap;
use wakeful::internal::{
    Answer, Answers, CHECK_INTERVAL, Deferrable, Load, Source, Ticket, WaitQueue, flush_at_drop,
    has_deferred, needs_checks, note_wait,
};
use wakeful::{
    Completion, DeclineReason, Delivery, Engine, Event, Host, Outbox, OwnedEvent, OwnedSessionEvent, Parts,
    Peer, Registration, ReplyToken, Report, RequestId, SendError, SessionEvent, Snapshot, Target, Unfinished,
};

use crate::bursts::Bursts;
use crate::causes::Causes;
use crate::clock;
use crate::deadlines::Deadlines;
use crate::error::RequestError;
use crate::feeds::Feeds;
use crate::pace::Pace;
use crate::parts::{INLINE_BYTES, OwnedParts};
use crate::pauses::Place;
use crate::queue::{Entry, Queue, Queues, Wakeups};
use crate::records::{Message, Published, Request, Responder};
use crate::streams::Streams;

const REQUESTS: Load = Load { records: 256, bytes: 4 << 20 };
pub(crate) const MESSAGES: Load = Load { records: 1024, bytes: 4 << 20 };
/// Without backpressure, nothing slows the source of published records or events, so their queues must hold a whole burst.
pub(crate) const PUBLISHED: Load = Load { records: wakeful::TOPICS_MAX, bytes: 64 << 20 };
const EVENTS: Load = Load { records: 16_384, bytes: 64 << 20 };
/// How long messages wait for a stream before their senders are told not to count on them. Until then no later message
/// of the same connection is confirmed, and the drain of a sender waits.
const UNREAD_TIME_MAX: Duration = Duration::from_secs(10);
/// A woken call that its task does not poll holds up the calls behind it for three times as long.
const LOOK_INTERVAL: Duration = Duration::from_millis(10);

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

impl Call {
    /// Takes the end of a request, or has the task woken when that comes.
    #[inline]
    pub(crate) fn poll(
        calls: &mut FxHashMap<RequestId, Self>,
        request: RequestId,
        context: &Context<'_>,
    ) -> Poll<Result<OwnedParts, RequestError>> {
        let hash_map::Entry::Occupied(mut call) = calls.entry(request) else {
            unreachable!("only its future removes a request, unless that was dropped");
        };
        if let Self::Pending(waker) = call.get_mut() {
            waker.clone_from(context.waker());
            return Poll::Pending;
        }
        let Self::Ended(result) = call.remove() else { unreachable!("only a drop cancels the request") };
        Poll::Ready(result)
    }
}

/// What the present turn has brought.
#[derive(Default)]
struct News {
    records: u32,
    has_departure: bool,
    has_drained: bool,
}

pub(crate) struct Dispatcher {
    pub(crate) requests: Queues<Request>,
    pub(crate) messages: Queues<Message>,
    pub(crate) published: Queues<Published>,
    pub(crate) events: Queues<OwnedEvent>,
    /// The engine chooses the keys, so a fast hash is safe.
    pub(crate) calls: FxHashMap<RequestId, Call>,
    pub(crate) streams: Streams,
    pub(crate) answers: Answers,
    pub(crate) bursts: Bursts,
    pub(crate) causes: Causes,
    pub(crate) feeds: Feeds,
    pub(crate) deadlines: Deadlines,
    pub(crate) pace: Pace,
    pub(crate) waiting: WaitQueue<Waker>,
    pub(crate) wakeups: Wakeups,
    /// What was left undone, once the engine has stopped.
    pub(crate) stopped: Option<Unfinished>,
    /// Whether the driver still runs. Without it no socket closes.
    pub(crate) is_driven: bool,
    /// Whether a drain with a deadline has begun.
    pub(crate) is_draining: bool,
    /// How many of the events that `events` has discarded were messages of sessions.
    session_messages_discarded: u64,
    /// What the queues had discarded when the drain began.
    pub(crate) discarded_before_drain: u64,
    /// The messages of this host that were not confirmed when their connections ended.
    pub(crate) unconfirmed: u64,
    /// Whether a queue without a stream may hold unconfirmed messages. It spares most turns a look at every queue.
    may_have_unread: bool,
    /// When the queued requests are checked next.
    check_at: Option<Instant>,
    news: News,
}

impl State {
    pub(crate) fn new(engine: Engine) -> Self {
        let host = Dispatcher {
            requests: Queues::new(Some("requests"), REQUESTS),
            messages: Queues::new(Some("messages"), MESSAGES),
            published: Queues::new(Some("published records"), PUBLISHED),
            events: Queues::new(None, EVENTS),
            calls: FxHashMap::default(),
            streams: Streams::default(),
            answers: Answers::default(),
            bursts: Bursts::default(),
            causes: Causes::default(),
            feeds: Feeds::new(engine.waker()),
            deadlines: Deadlines::new(engine.waker()),
            pace: Pace::new(),
            waiting: WaitQueue::new(LOOK_INTERVAL),
            wakeups: Wakeups::new(),
            stopped: None,
            is_driven: true,
            is_draining: false,
            session_messages_discarded: 0,
            discarded_before_drain: 0,
            unconfirmed: 0,
            may_have_unread: false,
            check_at: None,
            news: News::default(),
        };
        Self { engine, host }
    }

    /// Notes a call that awaits no reply, and writes its record unless it belongs to a burst.
    #[inline]
    pub(crate) fn note_one_way_call(&mut self, now: i64) {
        if self.host.bursts.note_one_way_call(now) && has_deferred(&self.engine) {
            flush_at_drop(&mut self.engine.outbox());
            // Otherwise the time of a write to a thousand subscribers would count as a turn, and each record of a burst would leave alone.
            self.host.bursts.sent_at = clock::coarse_nanos();
        }
    }

    /// Makes a small one-way call within a burst, without the accounts of an `Attempt`. Returns whether the engine has accepted it.
    #[inline(always)]
    pub(crate) fn joins_burst(
        &mut self,
        parts: &[&[u8]],
        call: impl FnOnce(&mut Engine) -> Result<(), SendError>,
    ) -> bool {
        self.host.pace.skips_step(parts)
            && self.host.waiting.is_clear(&self.engine)
            && has_deferred(&self.engine)
            && self.host.bursts.is_under_way(clock::coarse_nanos())
            && call(&mut self.engine).is_ok()
    }

    /// Makes a request for a future that will await it, and has `waited` for a part of its time-out. Its end wakes `waker`.
    #[inline]
    pub(crate) fn request<const TAKES_PIECES: bool>(
        &mut self,
        to: Target<'_>,
        parts: &[&[u8]],
        timeout: Duration,
        waited: Option<Duration>,
        waker: Waker,
    ) -> Result<RequestId, SendError> {
        let left = waited.map_or(timeout, |waited| timeout.saturating_sub(waited));
        let request = if TAKES_PIECES {
            let request = self.host.outbox(&mut self.engine).request_stream(to, parts, left)?;
            self.host.streams.open(request);
            request
        } else if self.host.bursts.expects_lone_call() {
            self.host.outbox(&mut self.engine).request(to, parts, left)?
        } else {
            self.engine.request(to, parts, left)?
        };
        let Self { engine, host } = self;
        if let Some(waited) = waited {
            note_wait(&mut engine.outbox(), request, waited);
        }
        host.calls.insert(request, Call::Pending(waker));
        if host.has_paused() {
            let callee = Source::of_callee(&engine.outbox(), request);
            host.review_pauses(callee, engine);
        }
        Ok(request)
    }

    /// Gives up a request whose future was dropped.
    pub(crate) fn cancel(&mut self, request: RequestId) {
        if let Some(Call::Pending(_)) = self.host.calls.remove(&request) {
            // The engine still reports the end of the request.
            self.host.calls.insert(request, Call::Cancelled);
            self.engine.cancel(request);
        }
    }

    /// Takes a call out of those that wait.
    pub(crate) fn end_wait(
        &mut self,
        ticket: Ticket,
        deadline: Option<(tokio::time::Instant, Ticket)>,
        was_accepted: bool,
    ) {
        deadline.inspect(|deadline| self.host.deadlines.remove(*deadline));
        self.host.waiting.leave(&mut self.engine, ticket, was_accepted);
        self.host.wake_waiting(&self.engine);
    }

    /// Answers a request for a task. If the engine refuses a reply for good, the request is declined.
    #[inline]
    pub(crate) fn answer(
        &mut self,
        token: ReplyToken,
        answer: Result<&[&[u8]], DeclineReason>,
    ) -> Result<(), SendError> {
        let mut outbox = self.host.outbox(&mut self.engine);
        self.host.bursts.note_call(clock::coarse_nanos);
        self.host.streams.end(token.id());
        let (answers, answer) = (&mut self.host.answers, answer.map_or_else(Answer::Decline, Answer::Parts));
        answers.send(&mut outbox, token, answer).map_err(|refused| {
            answers.decline(&mut outbox, refused.token, DeclineReason::InternalFailure);
            refused.error
        })
    }

    /// Begins a drain, and declines the requests that no task has taken.
    pub(crate) fn drain(&mut self, time: Duration) {
        // This fails only if the engine has stopped already.
        let _ = self.engine.drain(time);
        if !self.host.is_draining {
            self.host.discarded_before_drain = self.host.discarded();
        }
        self.host.is_draining |= self.host.stopped.is_none();
        self.host.note_change(&mut self.engine);
        self.host.check_requests(&mut self.engine);
        self.host.review_pauses(None, &mut self.engine);
    }

    /// Returns whether a stop now could lose a record that a call has accepted. Subscribers and sessions confirm nothing, so
    /// only the end of a drain shows that they have all.
    pub(crate) fn has_undelivered(&self) -> bool {
        if self.host.stopped.is_some() {
            return false;
        }
        let Snapshot { connections, topologies, session_groups, .. } = self.engine.snapshot();
        !self.host.answers.is_empty()
            || connections
                .iter()
                .any(|it| it.flow.queued > 0 || (it.has_flow_control && it.delivery.pending > 0))
            || topologies.iter().any(|it| {
                matches!(it.registration, Registration::Publisher(_))
                    && (it.ready > 0 || self.host.is_draining)
            })
            || session_groups.iter().any(|it| it.open > 0 && it.sent.records > 0)
    }

    /// Declines the requests in the abandoned queues.
    pub(crate) fn decline_abandoned(&mut self, reason: DeclineReason) {
        let Dispatcher { requests, answers, wakeups, .. } = &mut self.host;
        for queue in requests.all.iter_mut().filter(|queue| queue.is_abandoned) {
            let outbox = &mut self.engine.outbox();
            queue.unpark(wakeups);
            while let Some(Entry { record: Request { mut responder, .. }, .. }) = queue.pop() {
                responder.token.take().into_iter().for_each(|token| answers.decline(outbox, token, reason));
            }
            queue.shares.apply(outbox);
        }
    }
}

impl Dispatcher {
    /// Returns an outbox for one call of a task, which writes at once unless the call belongs to a burst.
    #[inline]
    fn outbox<'a>(&self, engine: &'a mut Engine) -> Outbox<'a> {
        let mut outbox = engine.outbox();
        if self.bursts.expects_lone_call() {
            flush_at_drop(&mut outbox);
        }
        outbox
    }

    /// Lets the engine decline the queued requests that it would no longer take.
    pub(crate) fn check_requests(&mut self, engine: &mut Engine) {
        let mut goes_on = false;
        for queue in self.requests.all.iter_mut().filter(|queue| queue.len() > 0) {
            queue.unpark(&mut self.wakeups);
            queue.retain_requests(|Request { responder, .. }| {
                let is_kept = responder.check(engine);
                goes_on |= responder.token.as_ref().is_some_and(needs_checks);
                is_kept
            });
            queue.shares.apply(&mut engine.outbox());
        }
        self.check_at = goes_on.then(|| clock::now() + CHECK_INTERVAL);
    }

    /// Checks the requests of each queue until one may stay. That is cheap, and empties the queues that a drain concerns.
    pub(crate) fn check_next_requests(&mut self, engine: &mut Engine) {
        for queue in &mut self.requests.all {
            while queue.next_request().is_some_and(|request| !request.responder.check(engine)) {
                queue.pop();
            }
            if queue.shares.has_changes() {
                queue.shares.apply(&mut engine.outbox());
            }
        }
    }

    /// Does the layer's timed work. Returns when there is more.
    pub(crate) fn run_timers(&mut self, engine: &mut Engine) -> Option<Instant> {
        let due_at = |host: &Self, engine: &Engine| {
            [host.deadlines.due_at(), host.waiting.due_at(engine), host.feeds.due_at, host.check_at]
                .into_iter()
                .flatten()
                .min()
        };
        self.deadlines.armed = due_at(self, engine);
        let (at, now) = (self.deadlines.armed?, clock::now());
        if at <= now {
            self.deadlines.expire(&mut self.wakeups);
            if self.feeds.due_at.is_some_and(|at| at <= now) {
                self.look_at_queues(engine);
            }
            if self.check_at.is_some_and(|at| at <= now) {
                self.check_requests(engine);
            }
            self.deadlines.armed = due_at(self, engine);
        }
        self.deadlines.armed
    }

    /// Returns whether the present turn has read nothing and written a burst of one-way calls, while no reply is awaited.
    pub(crate) fn has_only_written(&self, report: &Report) -> bool {
        self.bursts.is_one_way() && report.records == 0 && self.calls.is_empty() && !report.work_left
    }

    /// Wakes the waiting calls for which the turn may have changed something.
    pub(crate) fn finish_turn(&mut self, report: &Report, engine: &mut Engine) {
        let News { records, has_departure, has_drained } = mem::take(&mut self.news);
        self.bursts.note_turn();
        self.causes.follow_names(engine);
        // A handler of sessions may have begun the drain.
        if has_drained || report.unfinished.is_some() {
            self.check_requests(engine);
        }
        if has_drained {
            self.end_streams(engine);
        }
        if self.may_have_unread {
            self.give_up_unread(engine);
        }
        if has_departure {
            self.review_pauses(None, engine);
        }
        if self.stopped.is_some() {
            self.waiting.follow_change(engine);
        }
        self.waiting.follow(engine, report.records > records);
        self.wakeups.extend(self.waiting.take_woken().map(|(_, waker)| waker.clone()));
    }

    /// Returns whether another turn may add to the next batch of a `recv_many`.
    pub(crate) fn is_filling_batch(&mut self) -> bool {
        self.published.is_filling_batch()
            || self.messages.is_filling_batch()
            || self.requests.is_filling_batch()
    }

    /// Returns how many messages and published records the queues have discarded.
    pub(crate) fn discarded(&self) -> u64 {
        self.messages.discarded() + self.published.discarded() + self.session_messages_discarded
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

    /// Wakes the calls whose turn has come, after a change of the waiting ones outside a turn.
    pub(crate) fn wake_waiting(&mut self, engine: &Engine) {
        self.wakeups.extend(self.waiting.take_woken().map(|(_, waker)| waker.clone()));
        self.waiting.due_at(engine).inspect(|at| self.deadlines.arm(*at));
    }

    /// Lets all waiting calls try again, after a change of which no event tells.
    pub(crate) fn note_change(&mut self, engine: &mut Engine) {
        self.waiting.follow_change(engine);
        self.wake_waiting(engine);
    }

    /// Returns how many messages and published records wait in queues: in all, or only in those with a stream.
    pub(crate) fn queued(&self, needs_stream: bool) -> usize {
        let messages = self.messages.all.iter().map(|queue| (queue.len(), queue.streams.len()));
        let published = self.published.all.iter().map(|queue| (queue.len(), queue.streams.len()));
        messages.chain(published).filter(|(_, streams)| !needs_stream || *streams > 0).map(|it| it.0).sum()
    }

    /// Returns how many messages of sessions wait among the events.
    pub(crate) fn queued_session_messages(&self) -> usize {
        self.events.all.iter().flat_map(Queue::iter).filter(|event| is_session_message(event)).count()
    }

    fn complete(&mut self, request: RequestId, outcome: Completion<'_>, outbox: &mut Outbox<'_>) {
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
            log::warn!(
                logger: Deferrable,
                "the engine has stopped, and messages were never confirmed: {}", self.unconfirmed
            );
        }
        for queue in &mut self.requests.all {
            queue.unpark(&mut self.wakeups);
            while queue.pop().is_some() {}
        }
        self.streams.wake_all(&mut self.wakeups);
        self.requests.wake(&mut self.wakeups);
        self.messages.wake(&mut self.wakeups);
        self.published.wake(&mut self.wakeups);
        self.events.wake(&mut self.wakeups);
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
        let session = match &event {
            Event::Session(SessionEvent::Message { session, .. } | SessionEvent::Error { session, .. }) => {
                Some(session.id())
            }
            _ => None,
        };
        let (index, entry) = (self.events.index("", false), Entry::new(event.into(), bytes));
        let queue = &mut self.events.all[index];
        let Some(session) = session.filter(|_| !queue.streams.is_empty()) else {
            return self.queue_event(entry, outbox);
        };
        let (share, is_over) = queue.charge(Source::Session(session), bytes);
        queue.push(Entry { share: Some(share), ..entry }, &mut self.wakeups);
        if is_over {
            self.pause(Place::Events(index), (Source::Session(session), share), outbox);
        }
    }

    pub(crate) fn queue_event(&mut self, entry: Entry<OwnedEvent>, outbox: &mut Outbox<'_>) {
        let queue = self.events.named("", false);
        while let Some(oldest) = queue.discard_if_full(queue.bounds, outbox) {
            self.session_messages_discarded += u64::from(is_session_message(&oldest.record));
        }
        if queue.overflows(queue.bounds) && self.stopped.is_none() {
            return queue.count_discarded(1);
        }
        queue.push(entry, &mut self.wakeups);
    }

    /// Queues a request.
    #[inline]
    fn queue_request(
        &mut self,
        index: usize,
        peer: &Peer,
        parts: Parts<'_>,
        token: ReplyToken,
        outbox: &mut Outbox<'_>,
    ) {
        if self.check_at.is_none() && needs_checks(&token) {
            self.check_at = Some(clock::now() + CHECK_INTERVAL);
        }
        let responder = Responder { caller: peer.connection(), token: Some(token), handle: None };
        let (queue, parts) = (&mut self.requests.all[index], OwnedParts::of(parts));
        let bytes = parts.size();
        let source = Source::Connection(peer.connection());
        let (share, is_over) = queue.charge(source, bytes);
        queue.push_request(
            peer.rid(),
            Entry::shared(Request { peer: peer.clone(), parts, responder }, bytes, share),
            &mut self.wakeups,
        );
        self.feeds.watch();
        if is_over {
            self.pause(Place::Requests(index), (source, share), outbox);
        }
    }

    #[inline(always)]
    fn queue_message(&mut self, index: usize, peer: &Peer, parts: Parts<'_>, outbox: &mut Outbox<'_>) {
        let (queue, source) = (&mut self.messages.all[index], Source::Connection(peer.connection()));
        if queue.streams.is_empty() {
            queue.make_room(queue.bounds.with_reserve(), outbox);
            self.may_have_unread = true;
        }
        let bytes = if parts.len() == 1 { parts[0].len() } else { parts.iter().map(<[u8]>::len).sum() };
        let (confirmation, (share, is_over)) =
            (outbox.defer_confirmation(peer.connection()), queue.charge(source, bytes));
        let message = Message { peer: peer.clone(), parts: OwnedParts::EMPTY };
        queue
            .push(Entry { confirmation, ..Entry::shared(message, bytes, share) }, &mut self.wakeups)
            .parts
            .fill(parts);
        self.feeds.watch();
        if is_over {
            self.pause(Place::Messages(index), (source, share), outbox);
        }
    }

    /// Handles an event that is no record of a peer or a publisher.
    #[inline(never)]
    fn on_notice(&mut self, event: Event<'_>, outbox: &mut Outbox<'_>) {
        self.waiting.note(&event);
        if self.answers.note(&event, outbox) {
            self.requests.all.iter_mut().for_each(|queue| queue.unpark(&mut self.wakeups));
        }
        match event {
            Event::CaughtUp { publisher, .. } => return self.hold_caught_up(publisher, event.into(), outbox),
            Event::Completed { request, outcome } => {
                self.news.records += u32::from(!matches!(outcome, Completion::Unanswered(_)));
                return self.complete(request, outcome, outbox);
            }
            Event::GivenUp { reply, .. } | Event::Writable { reply: Some(reply), .. } => {
                return self.streams.wake(reply, &mut self.wakeups);
            }
            // Without a handler of sessions, the engine fails their requests.
            Event::Writable { .. } | Event::Session(SessionEvent::Request { .. }) => return,
            Event::Gap { publisher, topic, missed, .. } => {
                return self.report_gap(publisher, topic, missed, outbox);
            }
            Event::Disconnected { .. } => self.news.has_departure = true,
            Event::Lost { peer, .. } => self.unconfirmed += peer.delivery().map_or(0, Delivery::unconfirmed),
            Event::Drained { registration, is_complete, .. } => {
                self.news.has_drained = true;
                let own = self.feeds.ending.iter_mut().filter(|(end, _)| end == registration);
                own.for_each(|(_, result)| *result = Some(is_complete));
            }
            Event::PublisherLost { publisher, .. } => self.drop_caught_up(publisher),
            Event::Stopped { unfinished, .. } => self.stop(unfinished),
            _ => {}
        }
        self.report(event, outbox);
    }
}

fn is_session_message(event: &OwnedEvent) -> bool {
    matches!(event, OwnedEvent::Session(OwnedSessionEvent::Message { .. }))
}

impl Dispatcher {
    #[inline(never)]
    fn on_any(&mut self, event: Event<'_>, outbox: &mut Outbox<'_>) {
        let Some(event) = outbox.check_copies(event, 1) else { return };
        match event {
            Event::Request { peer, channel, parts, token, .. } => {
                let index = self.requests.of(peer, channel);
                let queue = &self.requests.all[index];
                // The engine declines what is not claimed.
                if !(queue.streams.is_empty() && (queue.is_abandoned || queue.is_full())) {
                    self.queue_request(index, peer, parts, token.claim(), outbox);
                }
            }
            Event::Message { peer, channel, parts, .. } => {
                let index = self.messages.of(peer, channel);
                self.queue_message(index, peer, parts, outbox);
            }
            Event::Published { publisher, topic, parts, sequence, .. } => {
                let parts = OwnedParts::copy(topic, parts.iter());
                self.queue_published(Published { publisher: publisher.clone(), parts, sequence }, outbox);
            }
            Event::Piece { request, parts, .. } => {
                match (self.streams.push(request, parts, outbox), self.calls.get(&request)) {
                    (Some(true), Some(Call::Pending(reader))) => self.wakeups.push(reader.clone()),
                    // The program has made this request in `Handle::with`. The stream of events could discard a piece.
                    (None, None) => _ = outbox.cancel(request),
                    _ => {}
                }
            }
            _ => return self.on_notice(event, outbox),
        }
        self.news.records += 1;
    }
}

impl Host for Dispatcher {
    /// Small messages have a path of their own, on which the event is never built in memory.
    #[inline(always)]
    fn on_event(&mut self, event: Event<'_>, outbox: &mut Outbox<'_>) {
        match event {
            Event::Message { peer, channel, parts, .. }
                if parts.len() == 1 && parts[0].len() <= INLINE_BYTES =>
            {
                let index = self.messages.of(peer, channel);
                self.queue_message(index, peer, parts, outbox);
                self.news.records += 1;
            }
            _ => self.on_any(event, outbox),
        }
    }
}
