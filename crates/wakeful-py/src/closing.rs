//! How long a close waits for what was sent, and what it says of the rest. It needs no GIL.

use std::time::{Duration, Instant};

use wakeful as w;
use wakeful::internal;

use crate::clock::now;
use crate::logs::{self, Line};
use crate::state::State;

/// A close without a time-out gives up a backlog that has not moved for so long.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The same for published records and a dialler's packets. A slow reader reads in large steps, and gives no sign of life between them: its
/// kernel and its inbox take in more only when much has left. So it gets as long as any silent peer.
const FEED_TIMEOUT: Duration = Duration::from_secs(15);
/// It looks at the backlog, at signals and at the other engines of the process so often.
const SLICE: Duration = Duration::from_millis(10);

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Step {
    Waiting,
    TimedOut,
    /// Nothing is left that a longer wait could deliver.
    Done,
}

/// One wait for the backlog.
pub(crate) struct Linger {
    timeout: Option<Duration>,
    begun: Instant,
}

impl Linger {
    pub(crate) fn new(timeout: Option<Duration>) -> Self {
        Self { timeout, begun: now() }
    }

    /// Runs the engine for a moment. The wait gives up at `end`, if it has not timed out before.
    pub(crate) fn step(&self, state: &mut State, end: Option<Instant>) -> Step {
        // A pause would keep a peer waiting that closes, too, and for which this engine waits.
        state.closing.untaken += state.inbox.give_up(&mut state.engine);
        state.settle();
        let backlog = state.backlog();
        let may_wait = self.timeout != Some(Duration::ZERO);
        let sessions = if may_wait { drain_sessions(&mut state.engine) } else { 0 };
        // Without a time-out, what the kernel can deliver by itself gets only the shorter wait of the drop that follows.
        let of_feeds = |left: &internal::Backlog| {
            self.timeout.is_some() || left.published > 0 || left.bytes > left.bytes_to_libzmq
        };
        let undelivered = (may_wait && (backlog.has_subscribers || backlog.has_dialled))
            .then(|| internal::backlog(&state.engine))
            .filter(|left| left.bytes_of_diallers > 0 || backlog.has_subscribers && of_feeds(left))
            .unwrap_or_default();
        let progress = &mut state.closing;
        progress.note(backlog, undelivered, sessions);
        let is_done = backlog.queued == 0 && backlog.pending == 0 && undelivered.is_empty() && sessions == 0;
        let end = self.timeout.map(|timeout| self.begun + timeout).into_iter().chain(end).min();
        let time_left = end.map_or(Duration::MAX, |end| end.saturating_duration_since(now()));
        progress.time_left = (is_done && may_wait).then_some(time_left);
        if is_done {
            return Step::Done;
        }
        let patience = if undelivered.is_empty() { TIMEOUT } else { FEED_TIMEOUT };
        let has_stalled =
            self.timeout.is_none() && now() >= progress.moved_at.unwrap_or(self.begun) + patience;
        if has_stalled || time_left.is_zero() {
            return Step::TimedOut;
        }
        for end in &state.inbox.ends {
            // Callers should stop. This fails only for a client, and after a stop.
            let _ = state.engine.drain_registration(end, None);
        }
        let end = now() + SLICE;
        while let Some(left) = end.checked_duration_since(now()) {
            if state.step(Some(left)).is_err() {
                return Step::Done;
            }
        }
        Step::Waiting
    }
}

/// Stops and drops the engine. Returns the number of unconfirmed messages, and the last lines of the log.
pub(crate) fn finish(mut state: State) -> (u64, Vec<Line>) {
    let progress = state.closing;
    // A drop also waits for what the backlog does not show, such as replies in the kernel.
    state.stop(|engine, inbox| match progress.time_left {
        Some(time) => internal::stop_for_good(engine, time, inbox),
        None => engine.stop(inbox),
    });
    let untaken = progress.untaken + state.inbox.give_up(&mut state.engine);
    let (unconfirmed, counters) = (state.inbox.unconfirmed, state.engine.snapshot().counters);
    let (unhandled, dropped) =
        (counters.unhandled, counters.published_dropped.saturating_sub(counters.published_replaced));
    let mut lines = std::mem::take(&mut state.lines);
    drop(state);
    logs::collect(&mut lines);
    let mut warn = |text: String| lines.push(logs::warning(format!("the engine has closed, and {text}")));
    if unconfirmed > 0 {
        warn(format!("sent messages were never confirmed: {unconfirmed}"));
    } else if progress.backlog.queued > 0 || !progress.undelivered.is_empty() {
        warn("records still waited to be sent".into());
    }
    if let sessions @ 1.. = progress.sessions + progress.cut_sessions {
        warn(format!("sessions may have missed their last packets: {sessions}"));
    }
    if dropped > 0 {
        warn(format!("published records were dropped for slow subscribers: {dropped}"));
    }
    if untaken > 0 {
        warn(format!("received messages were never taken: {untaken}"));
    }
    if unhandled > 0 {
        warn(format!("received records were cut off before they reached the inbox: {unhandled}"));
    }
    (unconfirmed, lines)
}

/// Drains the listeners that have sent packets, and returns how many of their sessions are open. Packets have no
/// confirmation, and a stop discards what the kernel still holds. So only a client's own close shows that it has all.
fn drain_sessions(engine: &mut w::Engine) -> usize {
    let groups = engine.snapshot().session_groups;
    let mut open = 0;
    for group in groups.iter().filter(|group| group.is_listener && group.sent.records > 0) {
        // This fails only after a stop.
        let _ = engine.drain_sessions(&group.channel, None);
        open += group.open;
    }
    open
}
