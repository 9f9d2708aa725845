//! The engine's own thread. With `thread=True`, it runs the engine whenever the program does not. Otherwise it only delivers what
//! the program has sent, and starts with the first call that may leave a backlog.

use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::thread;
use std::time::{Duration, Instant};

use wakeful as w;
use wakeful::internal::has_deferred;

use super::{Shared, WAITING};
use crate::clock::now;
use crate::state::State;

/// The thread takes over when the program has made no call for so long.
const HANDOVER: Duration = Duration::from_millis(1);
/// It asks so often whether a backlog is gone, because the answer walks all connections. An event loop counts as blocked if it has
/// not answered its bell from one such look to the next.
const BACKLOGS_APART: Duration = Duration::from_millis(100);
/// Without `thread=True`, it waits so long for the next confirmation of a sent message.
const CONFIRMATIONS_APART_MAX: Duration = Duration::from_secs(15);

impl Shared {
    /// Starts the thread, unless it runs.
    #[cold]
    pub(super) fn start_thread(&self, run: fn(&Self)) -> std::io::Result<()> {
        if let (None, Some(own)) = (self.thread.get(), self.this.upgrade()) {
            let thread = thread::Builder::new().name("wakeful".into()).spawn(move || run(&own))?;
            let _ = self.thread.set(thread.thread().clone());
        }
        Ok(())
    }

    /// Tells the thread of a call that may have left work. If no thread can start, the program's next call does that work.
    #[inline]
    pub(super) fn call_helper(&self, state: &State) {
        let has_loop = state.bell.is_some();
        let defers = has_loop && has_deferred(&state.engine) && !self.has_deferred.load(SeqCst);
        if defers || !self.may_have_backlog.load(SeqCst) {
            let runs = self.start_thread(if has_loop { Self::assist_loop } else { Self::stand_in }).is_ok();
            self.may_have_backlog.store(runs, SeqCst);
            self.has_deferred.fetch_or(runs && defers, SeqCst);
            self.unpark();
        }
    }

    /// Sleeps for a moment. Returns whether the program has made no call meanwhile.
    fn is_program_idle(&self) -> bool {
        let calls = self.calls.load(Relaxed);
        thread::sleep(HANDOVER);
        self.calls.load(Relaxed) == calls
    }

    /// Acts on the engine, unless another thread uses it.
    fn if_free(&self, work: impl FnOnce(&mut State)) {
        if let Some(state) = self.state.try_lock().as_deref_mut().ok().and_then(Option::as_deref_mut) {
            work(state);
            self.review_log(state);
        }
    }

    fn is_unused(&self) -> bool {
        self.usage.load(SeqCst) == 0 && !self.is_closed()
    }

    /// Runs the loop whenever the program does not, so a busy program pays for no handover.
    pub(super) fn stand_in(&self) {
        let mut watch = Watch { asks_at: now(), seen: (0, 0), moved_at: now() };
        while !self.is_closed() {
            if !self.has_thread && !self.may_have_backlog.load(SeqCst) {
                thread::park();
                continue;
            }
            if !self.is_program_idle() {
                continue;
            }
            let calls = self.calls.load(Relaxed);
            self.is_parked.store(true, SeqCst);
            if self.usage.load(SeqCst) & WAITING != 0 && !self.is_closed() {
                thread::park();
            }
            self.is_parked.store(false, SeqCst);
            if self.calls.load(Relaxed) == calls {
                self.if_free(|state| self.run_while_idle(state, &mut watch));
            }
        }
    }

    fn run_while_idle(&self, state: &mut State, watch: &mut Watch) {
        while self.is_unused() {
            let wait_max = if self.has_thread { None } else { watch.next_wait(state) };
            if !self.has_thread && wait_max.is_none() {
                return self.may_have_backlog.store(false, SeqCst);
            }
            if state.step(wait_max).is_err() {
                return;
            }
            self.review_log(state);
            // This thread keeps the due times itself.
            if state.has_news() {
                state.ring();
            }
        }
    }

    /// Helps an event loop, which sends a backlog itself unless it is blocked.
    fn assist_loop(&self) {
        let mut looks_at = None;
        while !self.is_closed() {
            if !self.may_have_backlog.load(SeqCst) {
                thread::park();
                continue;
            }
            let left =
                looks_at.get_or_insert_with(|| now() + BACKLOGS_APART).saturating_duration_since(now());
            if self.has_deferred.load(SeqCst) {
                if self.is_program_idle() {
                    self.if_free(|state| {
                        self.has_deferred.store(false, SeqCst);
                        state.engine.flush();
                    });
                }
            } else if left.is_zero() {
                looks_at = None;
                self.if_free(|state| self.look_at_loop(state));
            } else {
                thread::park_timeout(left);
            }
        }
    }

    /// Rings the bell if records wait. If the last ring is still unanswered, sends them in the loop's place, but only until its peers would give up.
    fn look_at_loop(&self, state: &mut State) {
        let (end, is_blocked) = (state.present_at + w::PEER_DEADLINE, state.has_rung);
        while now() < end && state.backlog().queued > 0 {
            state.ring();
            let next_look = now() + BACKLOGS_APART;
            while let Some(left) = next_look.checked_duration_since(now()) {
                if !is_blocked || !self.is_unused() || state.step_in_absence(left).is_err() {
                    return;
                }
            }
        }
        self.may_have_backlog.store(false, SeqCst);
    }
}

/// What the thread of a blocking engine knows of the backlog.
struct Watch {
    asks_at: Instant,
    /// The messages that await their confirmation, and the program's calls. And when that last changed.
    seen: (u64, u64),
    moved_at: Instant,
}

impl Watch {
    /// Returns how long the helper may wait before its next turn, or `None` if its work is done.
    fn next_wait(&mut self, state: &mut State) -> Option<Duration> {
        state.accepts_until = state.accepts_until.filter(|until| *until > now());
        if let Some(until) = state.accepts_until {
            return Some(until.saturating_duration_since(now()));
        }
        (!self.is_over(state)).then_some(BACKLOGS_APART)
    }

    /// Returns whether nothing waits to be sent, and no confirmation is likely to come.
    fn is_over(&mut self, state: &mut State) -> bool {
        let now = now();
        if now < self.asks_at {
            return false;
        }
        let backlog = state.backlog();
        let seen = (backlog.pending, state.calls);
        if std::mem::replace(&mut self.seen, seen) != seen {
            self.moved_at = now;
        }
        self.asks_at = now + BACKLOGS_APART;
        backlog.queued == 0 && (backlog.pending == 0 || now - self.moved_at >= CONFIRMATIONS_APART_MAX)
    }
}
