//! The task that turns the engine when its file descriptor is readable or its next turn is due.

use std::future::poll_fn;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::pin::{Pin, pin};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::time::Sleep;
use wakeful::internal::{Deferrable, stop_for_good};
use wakeful::{DeclineReason, Engine, Event, Host, Outbox, Report, SessionEvent, host_fn};

use crate::callers;
use crate::clock;
use crate::handle::{Handle, Shared};
use crate::lock::Lock;
use crate::rests::Rests;
use crate::state::{Dispatcher, State};

/// How long an engine that nobody uses any more goes on delivering what its calls have accepted.
const LINGER: Duration = Duration::from_secs(60);
/// A turn brings only one share of each peer, and on a single thread the next turn follows the task's whole batch. So while a
/// backlog can fill the batch of a `recv_many`, turns are repeated for up to this time.
const BATCH_TIME_MAX: Duration = Duration::from_millis(2);

type Sessions = Box<dyn FnMut(SessionEvent<'_>, &mut Outbox<'_>) + Send>;

/// Starts a task that drives the engine, and returns the first handle to it.
///
/// The engine runs until a [drain](Handle::drain) ends, until all its handles, streams and responders are dropped, or
/// until the runtime shuts down. After the last drop it has up to 60 s to deliver its records. A shutdown, as when
/// `main` returns, waits like the drop of an [`Engine`]: for up to 5 s, while the last records are leaving.
///
/// The engine follows the real clock, even if a test has paused tokio's.
///
/// # Errors
///
/// This is called outside a tokio runtime, or the system refuses another file descriptor.
///
/// # Panics
///
/// The runtime lacks I/O or timers. `#[tokio::main]` enables both.
pub fn spawn(engine: Engine) -> io::Result<Handle> {
    start(engine, None)
}

/// Starts the task that drives an engine, as [`spawn`] does, and passes every event of a session to `handler`.
///
/// The handler runs within the turn, where a slow one slows the clients. The engine's lock is held, so the rules of [`Handle::with`] apply.
/// Other tasks answer and push through [`Handle::with`]. If the handler panics, the engine stops.
///
/// # Errors
///
/// The errors of [`spawn`].
pub fn spawn_with_sessions(
    engine: Engine,
    handler: impl FnMut(SessionEvent<'_>, &mut Outbox<'_>) + Send + 'static,
) -> io::Result<Handle> {
    start(engine, Some(Box::new(handler)))
}

fn start(engine: Engine, sessions: Option<Sessions>) -> io::Result<Handle> {
    let runtime = tokio::runtime::Handle::try_current().map_err(io::Error::other)?;
    #[allow(
        deprecated,
        reason = "its successor is unsafe for types that can change their descriptor, as this cannot"
    )]
    let descriptor = AsyncFd::with_interest(engine.as_fd().try_clone_to_owned()?, Interest::READABLE)?;
    let timer = tokio::time::sleep(Duration::ZERO);
    let waker = engine.waker();
    let state = Arc::new(Lock::new(State::new(engine)));
    let (handle, users) = Handle::new(Arc::clone(&state), waker);
    let mut driver =
        Driver { state, users, sessions, armed: clock::now(), is_lingering: false, rests: Rests::default() };
    let workers = runtime.metrics().num_workers();
    runtime.spawn(async move {
        let mut timer = pin!(timer);
        let turns = poll_fn(|context| {
            callers::note_worker(workers);
            driver.poll(&descriptor, timer.as_mut(), context)
        });
        if let Err(error) = turns.await {
            log::error!(logger: Deferrable, "the engine stops, because it cannot wait for input: {error}");
        }
        // A stop waits for the peers, whose tasks may need this thread.
        tokio::task::spawn_blocking(move || drop(driver));
    });
    Ok(handle)
}

struct Driver {
    state: Arc<Lock>,
    users: Weak<Shared>,
    sessions: Option<Sessions>,
    /// When the timer fires, by the real clock. That of tokio may be paused or advanced.
    armed: Instant,
    is_lingering: bool,
    rests: Rests,
}

impl Driver {
    /// Runs one turn, or enough for one batch, and then lets other tasks run. Is ready when nobody uses the engine any more.
    fn poll(
        &mut self,
        descriptor: &AsyncFd<OwnedFd>,
        mut timer: Pin<&mut Sleep>,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        // tokio's timers are too coarse for a rest.
        if self.rests.is_resting(clock::now) {
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        // Input that arrives during the turn must set the flag again, so clear it first.
        if let Poll::Ready(mut readable) = descriptor.poll_read_ready(context)? {
            readable.clear_ready();
        }
        if self.users.strong_count() == 0 && !self.is_lingering && !self.begin_linger() {
            return Poll::Ready(Ok(()));
        }
        let (report, own_due) = self.turn();
        report.polled().map_err(io::Error::other)?;
        if self.is_lingering && !self.state.lock().has_undelivered() {
            return Poll::Ready(Ok(()));
        }
        let mut is_due = false;
        let due = report.next.map(|due| due.at).into_iter().chain(own_due).min();
        if let Some(due) = due.filter(|_| !report.work_left) {
            // A timer that is too early costs one idle turn. Moving it after each turn would cost more.
            if timer.is_elapsed() || due < self.armed {
                self.armed = due;
                let left = due.saturating_duration_since(clock::now());
                timer.as_mut().reset(tokio::time::Instant::now() + left);
            }
            is_due = timer.poll(context).is_ready();
        }
        // Work that is left makes the descriptor readable.
        if descriptor.poll_read_ready(context).is_ready() || is_due {
            context.waker().wake_by_ref();
        }
        Poll::Pending
    }

    /// Also returns when the layer has timed work.
    fn turn(&mut self) -> (Report, Option<Instant>) {
        // A handler that panics is not put back, so the stop does not call it again.
        let mut sessions = self.sessions.take();
        // Even without a handler, a turn can run the user's code: rustls and tungstenite call the logger directly.
        let report = self.state.lend(|State { engine, host }| {
            let mut end = None;
            // Only a wait for this turn counts, and not an earlier one.
            self.state.take_awaited();
            loop {
                // `turn_for` would fill the queues with a flood, behind which a quiet peer's record must wait.
                let report = engine.turn(&mut with_sessions(host, &mut sessions));
                self.rests.note_turn(host.has_only_written(&report) && self.state.take_awaited(), clock::now);
                host.finish_turn(&report, engine);
                let wants_more = report.work_left && report.polled().is_ok() && host.is_filling_batch();
                if !wants_more || clock::now() >= *end.get_or_insert_with(|| clock::now() + BATCH_TIME_MAX) {
                    return (report, host.run_timers(engine));
                }
            }
        });
        self.sessions = sessions;
        report
    }

    /// Returns whether the engine must go on, although nobody uses it any more.
    fn begin_linger(&mut self) -> bool {
        let mut state = self.state.lock();
        self.is_lingering = state.has_undelivered();
        if self.is_lingering && !state.host.is_draining {
            state.drain(LINGER);
        }
        self.is_lingering
    }
}

impl Drop for Driver {
    /// Stops the engine, which ends every future and stream. This blocks, but never on a worker of a runtime that goes on: it runs
    /// on a thread for blocking work, in a shutdown of the runtime, or in a panic of the driver, which does not wait.
    fn drop(&mut self) {
        self.state.lend(|state| {
            state.host.requests.all.iter_mut().for_each(|queue| queue.is_abandoned = true);
            state.decline_abandoned(DeclineReason::ShuttingDown);
            let State { engine, host } = state;
            host.is_driven = false;
            host.causes.followers.clear();
            host.give_up_unread(engine);
            stop_for_good(engine, Duration::MAX, &mut with_sessions(host, &mut self.sessions));
            host.note_change(engine);
        });
    }
}

fn with_sessions(host: &mut Dispatcher, sessions: &mut Option<Sessions>) -> impl Host {
    host_fn(
        #[inline(always)]
        move |event, outbox| match (event, &mut *sessions) {
            (Event::Session(event), Some(handler)) => handler(event, outbox),
            (event, _) => host.on_event(event, outbox),
        },
    )
}
