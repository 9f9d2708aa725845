//! The handle, and the futures of its calls.

use std::collections::hash_map::Entry;
use std::future::poll_fn;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;
use std::{fmt, io};

use tokio::task::coop;
use tokio::time::Instant;
use wakeful::internal::{Goal, count_unsent, has_deferred, place_wait_max};
use wakeful::{
    ChannelName, DeclineReason, Engine, OwnedEvent, Receipt, RegisterError, Registration, RequestId,
    SendError, Target, Unfinished,
};

use wakeful_dns::{Follower, Names};

use crate::attempt::{Attempt, Refusal};
use crate::causes::Cause;
use crate::clock;
use crate::error::{ExplainedError, RequestError};
use crate::incoming::Incoming;
use crate::lock::{Lock, Locked};
use crate::parts::OwnedParts;
use crate::queue::{Address, Queues};
use crate::records::{Message, Published, Request};
use crate::state::{Call, State};

/// A longer wait has this deadline, which the clock can still express.
const WAIT_MAX: Duration = Duration::from_hours(365 * 24);

/// The access to an engine that a task drives. Clones are cheap, and any task or thread may use them.
///
/// # Calls that wait
///
/// A call that waits for a peer or for room keeps its own bytes. Calls to the same target are served first come,
/// first served, with three exceptions. Messages do not wait behind requests, and records of up to 4 KiB do not wait
/// behind larger ones. And on a runtime with several workers, a call can pass those of other tasks once they are woken.
///
/// A future that is woken but not polled loses its place if it holds up another for about 30 ms, until its next poll. So a pinned call
/// in a `select!` whose other arm is busy does not hold up other calls. Concurrent calls of a task that has used up tokio's budget
/// can begin in any order. If the order matters, await each call before you begin the next.
///
/// When the first peer of a client or mesh node becomes ready, calls by channel or key wait for the other dials that are under way: for at
/// most 100 ms, and a tenth of their time-out. So a burst at the start is spread over all peers.
///
/// Calls and streams that never have to wait still yield to other tasks, after 128 records or soon after 10 ms.
/// In a burst of small messages, that is 1,024.
/// Once the engine has stopped, calls fail as `ShuttingDown`.
///
/// # Deferred writes
///
/// With `deferred_flush`, which is the default, a record still leaves at once while calls come one at a time. When a second call
/// follows closely, before the driver's next turn, all calls are deferred, until eight in a row have been alone. A deferred record
/// waits for the driver, which may have to wait until your task yields. So after a burst, flush in [`with`](Self::with) before you compute.
#[derive(Clone)]
pub struct Handle(Arc<Shared>);

/// What all handles share. The driver ends when this is dropped.
pub(crate) struct Shared {
    state: Arc<Lock>,
    driver: wakeful::Waker,
}

impl Drop for Shared {
    fn drop(&mut self) {
        self.driver.wake();
    }
}

/// What a [drain](Handle::drain) has left undone.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct Drained {
    /// The requests of peers and of this host that had no answer when the engine stopped.
    pub unfinished: Unfinished,
    /// The messages and published records that are still in their queues. Streams can still take them.
    /// This includes the messages of sessions among the [events](Handle::events), for which a drain does not wait.
    pub queued: usize,
    /// The messages of this host that no peer has confirmed as handled, since the start of the engine. They may be lost.
    /// This includes those that a peer has discarded. A peer without flow control confirms none.
    pub unconfirmed: u64,
    /// The messages and published records that this host's queues have discarded, since the start of the engine.
    /// This includes the messages of sessions in the queue of [events](Handle::events).
    pub discarded: u64,
    /// The records of peers that the end of their connection cut off before they reached a queue, since the start of the
    /// engine.
    pub unhandled: u64,
    /// The published records that did not leave for a subscriber, since the start of the engine. Only the direct transport
    /// counts them.
    pub published_dropped: u64,
    /// Whether the time ran out, the drain was [cut short](Engine::is_drain_complete) in another way, or `discarded` has grown
    /// during it. A drain takes 200 ms or more. On libzmq, only this shows that a publisher may have lost its last records.
    /// Nothing shows what libzmq has dropped at a full [queue](wakeful::Publisher::queue_records_max) before.
    pub is_incomplete: bool,
}

impl Handle {
    pub(crate) fn new(state: Arc<Lock>, driver: wakeful::Waker) -> (Self, Weak<Shared>) {
        let shared = Arc::new(Shared { state, driver });
        let users = Arc::downgrade(&shared);
        (Self(shared), users)
    }

    #[inline]
    pub(crate) fn lock(&self) -> Locked<'_> {
        self.0.state.lock()
    }

    pub(crate) fn state(&self) -> &Lock {
        &self.0.state
    }

    /// Sends a request of 1 to 255 parts to one peer, and returns its reply. The time-out includes the wait for a ready
    /// peer and for room. The request is never sent twice.
    ///
    /// Under [`requests_per_member_max`](wakeful::Client::requests_per_member_max), requests wait for a place in the order of their
    /// calls. One that has waited for half of its time-out fails unsent, as `Declined(CapacityExceeded)`.
    ///
    /// Dropping the future cancels the request, as [`Engine::cancel`] does.
    ///
    /// # Errors
    ///
    /// See [`RequestError`], which says whether anything was sent.
    pub async fn request<'t>(
        &self,
        to: impl Into<Target<'t>>,
        parts: &[&[u8]],
        timeout: Duration,
    ) -> Result<OwnedParts, RequestError> {
        let request = self.start_request::<false>(to.into(), parts, timeout).await?;
        Reply { handle: self, request, is_new: true, has_ended: false }.await
    }

    /// Waits until the engine accepts a request.
    #[inline]
    pub(crate) fn start_request<'a, const TAKES_PIECES: bool>(
        &'a self,
        to: Target<'a>,
        parts: &'a [&'a [u8]],
        timeout: Duration,
    ) -> impl Future<Output = Result<RequestId, RequestError>> {
        let mut attempt =
            Attempt::new(self.state(), Goal::Call { to, parts, is_request: true, timeout: Some(timeout) });
        // Only a request that has to wait needs the clock. The engine times the rest.
        let mut since = None::<Instant>;
        poll_fn(move |context| {
            let waited = since.map(|since| since.elapsed());
            if waited.is_none_or(|waited| waited < timeout) || attempt.refusal.is_none() {
                // The reader of a stream may be another task.
                let waker = if TAKES_PIECES { Waker::noop() } else { context.waker() }.clone();
                let sent = attempt
                    .poll(context, |state| state.request::<TAKES_PIECES>(to, parts, timeout, waited, waker));
                if sent.is_ready() {
                    return sent.map_err(RequestError::Refused);
                }
            }
            let Some(Refusal { error, is_in_pool }) = attempt.refusal else { return Poll::Pending };
            let (waited, cut) = (waited.unwrap_or_default(), is_in_pool.then(|| place_wait_max(timeout)));
            if error == SendError::WouldBlock && cut.is_some_and(|cut| waited >= cut) {
                count_unsent(&mut self.lock().engine.outbox(), to, waited);
                return Poll::Ready(Err(RequestError::Declined(DeclineReason::CapacityExceeded)));
            }
            if waited >= timeout {
                return Poll::Ready(Err(self.not_sent_in_time(to, error)));
            }
            let limit = cut.filter(|cut| waited < *cut).unwrap_or(timeout);
            attempt.wake_at(*since.get_or_insert_with(Instant::now) + limit.min(WAIT_MAX), context);
            Poll::Pending
        })
    }

    #[cold]
    fn not_sent_in_time(&self, to: Target<'_>, error: SendError) -> RequestError {
        if let SendError::RouteNotConnected(_) = error {
            let State { engine, host } = &mut *self.lock();
            host.causes.log(to, engine);
        }
        RequestError::NotSentInTime(error)
    }

    /// Sends a message of 1 to 255 parts to one peer. Waits for a ready peer and for room, without a time limit.
    /// Success means that the engine has queued the message.
    ///
    /// If the future is dropped before it is ready, nothing was sent. So `tokio::time::timeout` can limit the wait.
    ///
    /// # Errors
    ///
    /// The errors of [`Engine::send`] that waiting cannot end. `RouteNotConnected` comes only for a
    /// [`Target::Peer`] whose connection has ended.
    pub async fn send<'t>(&self, to: impl Into<Target<'t>>, parts: &[&[u8]]) -> Result<(), SendError> {
        let to = to.into();
        if self.lock().joins_burst(parts, |engine| engine.send(to, parts)) {
            return Ok(());
        }
        self.until(message(to, parts), None, |state| state.engine.send(to, parts)).await
    }

    /// Sends a message, as [`send`](Self::send) does, and returns where it went.
    ///
    /// # Errors
    ///
    /// The errors of [`send`](Self::send).
    pub async fn send_with_receipt<'t>(
        &self,
        to: impl Into<Target<'t>>,
        parts: &[&[u8]],
    ) -> Result<Receipt, SendError> {
        let to = to.into();
        self.until(message(to, parts), None, |state| state.engine.outbox().send_with_receipt(to, parts)).await
    }

    /// Publishes a record. This never waits for a subscriber, and only lets other tasks run now and then.
    /// If the future is dropped before it is ready, nothing was published.
    ///
    /// # Errors
    ///
    /// The errors of [`Engine::publish`].
    pub async fn publish(
        &self,
        channel: &ChannelName,
        topic: &[u8],
        parts: &[&[u8]],
    ) -> Result<(), SendError> {
        poll_fn(|context| {
            let (budget, mut state) = (ready!(coop::poll_proceed(context)), self.lock());
            let result = state.engine.publish(channel, topic, parts);
            let now = state.host.pace.charge(&budget, context);
            state.note_one_way_call(now);
            Poll::Ready(result)
        })
        .await
    }

    /// Publishes a record once every subscriber of its topic has room, and the [required](wakeful::Publisher::require_subscribers)
    /// ones are there, as [`Engine::try_publish`] does. It needs the direct transport.
    /// If the future is dropped before it is ready, nothing was published.
    ///
    /// # Errors
    ///
    /// `WouldBlock` after `timeout`, and the other errors of [`Engine::try_publish`].
    pub async fn publish_wait(
        &self,
        channel: &ChannelName,
        topic: &[u8],
        parts: &[&[u8]],
        timeout: Duration,
    ) -> Result<(), SendError> {
        if self.lock().joins_burst(parts, |engine| engine.try_publish(channel, topic, parts)) {
            return Ok(());
        }
        self.until(Goal::Topic(channel, topic), Some(timeout), |state| {
            state.engine.try_publish(channel, topic, parts)
        })
        .await
    }

    /// Returns a stream of the requests to a channel, or to this engine's node of a mesh.
    ///
    /// Until the first stream is opened, requests wait in the queue. Those that find it full are declined as
    /// `NotConfigured`. So are all requests once the last stream is dropped. A request is
    /// [checked again](Engine::check_request) when it leaves the queue.
    pub fn requests<'a>(&self, to: impl Into<Address<'a>>) -> Incoming<Request> {
        Incoming::open(self, queue_of(to.into()))
    }

    /// Returns a stream of the messages to a channel, or to this engine's node of a mesh. A client gets those of its
    /// servers here. A message is confirmed to its sender when a stream yields it.
    ///
    /// Without a stream, a full queue makes the senders wait, too. But it holds up no other stream and no reply: for
    /// those it takes a [reserve](Incoming::bounded), and then [discards](Incoming::discarded) the oldest messages.
    ///
    /// A queued message delays the confirmation of all later messages on its connection. So if it has waited for
    /// about 10 s without a stream, or has no stream when the engine drains or stops, its sender is told that it
    /// was discarded. A stream that is opened later still yields it.
    pub fn messages<'a>(&self, to: impl Into<Address<'a>>) -> Incoming<Message> {
        Incoming::open(self, queue_of(to.into()))
    }

    /// Returns a stream of the records that the subscriber of a channel receives. If it is too slow, a full queue slows each
    /// publisher that [waits](Self::publish_wait), until the stream has taken no record for 15 s. Otherwise, or if it is
    /// [`bounded`](Incoming::bounded), the queue keeps the newest records, and [counts](Incoming::discarded) and logs the others. With
    /// [`keep_latest`](wakeful::Subscriber::keep_latest), it keeps one record of each publisher and topic. With
    /// [`backpressure`](wakeful::Subscriber::backpressure), a full queue slows all publishers for as long as it takes.
    /// It then discards only if the engine drains while no stream is open.
    ///
    /// A `Gap` among the [events](Self::events) reports each discard, unless the publisher
    /// [reports no gaps](wakeful::PublisherInfo::reports_gaps). Its topic is empty for records without a number.
    /// `CaughtUp` appears there only when the records before it have left this queue, so read both streams. It is left
    /// out if its publisher is lost first. Discarded records have left too, so your state is complete only if
    /// [`discarded`](Incoming::discarded) has not grown.
    pub fn published(&self, channel: &ChannelName) -> Incoming<Published> {
        Incoming::open(self, queue_of(channel.into()))
    }

    /// Returns a stream of all other events but `Writable`, from the start of the engine on: peers that come and go,
    /// failed attempts, gaps, and last `Stopped`. The queue keeps the newest, and [counts](Incoming::discarded) the others.
    /// While a stream is open, it discards no packet of a session, and slows the client instead.
    ///
    /// The gaps of a topic add up while one of them waits. Up to 262,144 gaps do not count towards the bound of the queue.
    pub fn events(&self) -> Incoming<OwnedEvent> {
        Incoming::open(self, |queues| queues.index("", false))
    }

    /// Lends the engine for any other call: metrics, a snapshot, a new registration, another list of servers.
    ///
    /// The closure holds the lock, so it must be short. It must leave `turn`, `wait` and `stop` to the driver, which
    /// would miss their events. It may use responders to answer, and may drop anything: that takes effect when it returns.
    ///
    /// # Panics
    ///
    /// The closure makes any other call on a handle, a stream or a responder of this engine.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let handle = wakeful_tokio::spawn(wakeful::EngineBuilder::new().build()?)?;
    /// println!("{}", handle.with(|engine| engine.snapshot()));
    /// # Ok(())
    /// # }
    /// ```
    pub fn with<R>(&self, call: impl FnOnce(&mut Engine) -> R) -> R {
        self.state().lend(|state| {
            let had_deferred = has_deferred(&state.engine);
            let result = call(&mut state.engine);
            if !had_deferred && has_deferred(&state.engine) {
                state.host.bursts.note_call(clock::coarse_nanos);
            }
            // The call may remove a registration or change the host's state, of which no event tells.
            state.host.note_change(&mut state.engine);
            state.host.check_next_requests(&mut state.engine);
            state.host.causes.followers.retain(|end, _| state.engine.is_registered(end));
            result
        })
    }

    /// Returns why a call to this target may find no peer: a [`Cause`] for each host name, endpoint and peer that is of no use
    /// to it. It takes a snapshot of the engine, so call it after an error, and not before each call.
    pub fn causes<'t>(&self, to: impl Into<Target<'t>>) -> Vec<Cause> {
        let State { engine, host } = &*self.lock();
        host.causes.of(to.into(), engine)
    }

    /// Adds the [`causes`](Self::causes) to the error of a request that has found no peer, so that its text says what to mend.
    ///
    /// ```
    /// # async fn ask(handle: wakeful_tokio::Handle, orders: wakeful::ChannelName) -> Result<(), Box<dyn std::error::Error>> {
    /// let result = handle.request(&orders, &[b"buy"], std::time::Duration::from_secs(2)).await;
    /// let reply = result.map_err(|error| handle.explain(&orders, error))?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn explain<'t>(&self, to: impl Into<Target<'t>>, error: RequestError) -> ExplainedError {
        let lacks_peer = matches!(error, RequestError::NotSentInTime(SendError::RouteNotConnected(_)));
        ExplainedError { error, causes: if lacks_peer { self.causes(to) } else { Vec::new() } }
    }

    /// Lets a client, a subscriber or a mesh node dial host names, in place of all its endpoints. Threads look them up every 5 s.
    /// A second call replaces the names. [`Client::servers_later`](wakeful::Client::servers_later) registers a client without
    /// endpoints. It goes on until a call of [`with`](Self::with) returns without that registration.
    ///
    /// # Errors
    ///
    /// `InvalidInput` if the engine has no such registration, or it dials nothing. The system's error if no thread can start.
    pub fn follow(&self, end: &Registration, names: Names) -> io::Result<()> {
        let State { engine, host } = &mut *self.lock();
        if !engine.is_registered(end) {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, format!("this engine has no {end}")));
        }
        match host.causes.followers.entry(end.clone()) {
            Entry::Occupied(known) => known.into_mut().set_names(names),
            Entry::Vacant(place) => {
                Follower::of(engine, end, names).map(|follower| _ = place.insert(follower))
            }
        }
    }

    /// Drains one server, mesh node or subscriber for good, as [`Engine::drain_registration`] does, and then ends its streams.
    /// The engine may still make calls and publish, so a gateway or a stage of a pipeline can join the tasks of its front before
    /// it drains. Other tasks must go on reading the streams. Dropping the future does not end the drain. A client of the
    /// same channel shares the stream of messages, which ends all the same.
    ///
    /// Returns whether all messages and published records were taken and all requests answered within `time`.
    ///
    /// # Errors
    ///
    /// The errors of [`Engine::drain_registration`].
    pub async fn drain_registration(
        &self,
        end: &Registration,
        time: Duration,
    ) -> Result<bool, RegisterError> {
        let deadline = clock::now() + time.min(WAIT_MAX);
        let (_, discarded_before) = {
            let State { engine, host } = &mut *self.lock();
            engine.drain_registration(end, deadline)?;
            host.feeds.ending.retain(|(other, _)| other != end);
            host.feeds.ending.push((end.clone(), None));
            host.feeds.watch();
            host.check_requests(engine);
            host.published_of(end)
        };
        let result =
            |State { host, .. }: &mut State| match host.feeds.ending.iter().find(|(other, _)| other == end) {
                Some((_, None)) if host.stopped.is_none() => Err(SendError::WouldBlock),
                found => Ok(found.is_some_and(|(_, result)| *result == Some(true))),
            };
        if self.until(Goal::Change, None, result).await != Ok(true) {
            return Ok(false);
        }
        // The engine waits until a message is taken, but knows nothing of the queue of published records.
        let are_all_taken = |State { host, .. }: &mut State| match host.published_of(end) {
            (0, discarded) => Ok(discarded == discarded_before),
            _ => Err(SendError::WouldBlock),
        };
        let time_left = deadline.saturating_duration_since(clock::now());
        Ok(self.until(Goal::Change, Some(time_left), are_all_taken).await == Ok(true))
    }

    /// Finishes the accepted work and stops the engine, as [`Engine::drain`] does. Returns when the engine has stopped,
    /// its sockets are closed, and the streams have taken all messages and published records; or when `time` is over.
    /// So other tasks must go on reading those streams. Requests that no task has taken are declined as `ShuttingDown`.
    ///
    /// Calls that still wait for room fail as `ShuttingDown`. Dropping the future does not end the drain.
    pub async fn drain(&self, time: Duration) -> Drained {
        let time = time.min(WAIT_MAX);
        self.lock().drain(time);
        let is_done = |State { engine, host }: &mut State| {
            let is_closed = !host.is_driven || engine.sockets().open == 0;
            let is_done = host.stopped.is_some() && is_closed && host.queued(true) == 0;
            is_done.then_some(()).ok_or(SendError::WouldBlock)
        };
        let is_late = self.until(Goal::Change, Some(time), is_done).await.is_err();
        let result = |State { engine, host }: &mut State| {
            let unfinished = host.stopped.ok_or(SendError::WouldBlock)?;
            let discarded = host.discarded();
            let has_lost = !engine.is_drain_complete() || discarded > host.discarded_before_drain;
            let wakeful::Counters { unhandled, published_dropped, .. } = engine.snapshot().counters;
            let queued = host.queued(false) + host.queued_session_messages();
            Ok(Drained {
                unfinished,
                queued,
                unconfirmed: host.unconfirmed,
                discarded,
                unhandled,
                published_dropped,
                is_incomplete: is_late || host.is_draining && has_lost,
            })
        };
        self.until(Goal::Change, None, result).await.unwrap_or_default()
    }

    /// Repeats a call until it succeeds or fails for good. After `timeout`, or once no driver could time that, returns its last refusal.
    async fn until<T>(
        &self,
        goal: Goal<'_>,
        timeout: Option<Duration>,
        mut call: impl FnMut(&mut State) -> Result<T, SendError>,
    ) -> Result<T, SendError> {
        let (mut attempt, mut deadline) = (Attempt::new(self.state(), goal), None);
        poll_fn(|context| {
            let result = attempt.poll(context, &mut call);
            let Some((refusal, timeout)) = attempt.refusal.zip(timeout) else { return result };
            let now = Instant::now();
            let at = *deadline.get_or_insert(now + timeout.min(WAIT_MAX));
            if now >= at || !self.lock().host.is_driven {
                return Poll::Ready(Err(refusal.error));
            }
            attempt.wake_at(at, context);
            Poll::Pending
        })
        .await
    }
}

fn message<'a>(to: Target<'a>, parts: &'a [&'a [u8]]) -> Goal<'a> {
    Goal::Call { to, parts, is_request: false, timeout: None }
}

impl fmt::Debug for Handle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Handle").finish_non_exhaustive()
    }
}

fn queue_of<T>(address: Address<'_>) -> impl FnOnce(&mut Queues<T>) -> usize {
    move |queues| match address {
        Address::Channel(channel) => queues.index(channel.as_str(), false),
        Address::Node(mesh) => queues.index(mesh.as_str(), true),
    }
}

/// The end of a request that the engine has accepted.
struct Reply<'a> {
    handle: &'a Handle,
    request: RequestId,
    /// Whether the present poll has made the request, and so has left its waker with it.
    is_new: bool,
    has_ended: bool,
}

impl Future for Reply<'_> {
    type Output = Result<OwnedParts, RequestError>;

    fn poll(mut self: std::pin::Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        if std::mem::take(&mut self.is_new) {
            return Poll::Pending;
        }
        let result = ready!(Call::poll(&mut self.handle.lock().host.calls, self.request, context));
        self.has_ended = true;
        Poll::Ready(result)
    }
}

impl Drop for Reply<'_> {
    fn drop(&mut self) {
        if self.has_ended {
            return;
        }
        let request = self.request;
        self.handle.state().run_soon(move |state| state.cancel(request));
    }
}
