//! How long a close waits for what was sent, and what it says of the rest. It needs no GIL.

use std::time::{Duration, Instant};

use wakeful as w;

use crate::logs::{self, Line};
use crate::state::{Backlog, State, now};

/// A close without a time-out gives up a backlog that has not moved for so long.
const PATIENCE: Duration = Duration::from_secs(5);
/// It looks at the backlog, at signals and at the other engines of the process so often.
const SLICE: Duration = Duration::from_millis(10);

pub(crate) struct Linger {
    timeout: Option<Duration>,
    end: Instant,
    backlog: Backlog,
}

impl Linger {
    pub(crate) fn new(timeout: Option<Duration>) -> Self {
        Self { timeout, end: now() + timeout.unwrap_or(PATIENCE), backlog: Backlog::default() }
    }

    /// Runs the engine for a moment. Returns whether the wait goes on.
    pub(crate) fn step(&mut self, state: &mut State) -> bool {
        // Nobody will take another message, so none may be confirmed.
        state.engine.set_pressure(w::Pressure::Paused);
        state.settle();
        let backlog = state.backlog();
        if std::mem::replace(&mut self.backlog, backlog) != backlog && self.timeout.is_none() {
            self.end = now() + PATIENCE;
        }
        if backlog == Backlog::default() || now() >= self.end {
            return false;
        }
        let end = now() + SLICE;
        while let Some(left) = end.checked_duration_since(now()) {
            if state.step(Some(left)).is_err() {
                return false;
            }
        }
        true
    }

    /// Stops and drops the engine. Returns the number of unconfirmed messages, and the last lines of the log.
    pub(crate) fn finish(&self, mut state: State) -> (u64, Vec<Line>) {
        state.engine.stop(&mut state.inbox);
        let ((unconfirmed, untaken), mut lines) = (state.inbox.losses(), std::mem::take(&mut state.lines));
        drop(state);
        logs::collect(&mut lines);
        let mut warn = |text: String| lines.push(logs::warning(format!("the engine has closed, and {text}")));
        if unconfirmed > 0 {
            warn(format!("sent messages were never confirmed: {unconfirmed}"));
        } else if self.backlog.queued > 0 {
            warn("records still waited to be sent".into());
        }
        if untaken > 0 {
            warn(format!("received messages were never taken: {untaken}"));
        }
        (unconfirmed, lines)
    }
}
