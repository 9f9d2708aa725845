//! The two calls that block while the engine ends: `stop` and the drop.
//!
//! Both close each connection gracefully, and turn the engine until the peers have confirmed the last records. `stop`
//! waits for that for the linger time. So does a drop, but it then goes on while [`Patience`] sees those records leave.
//! Otherwise returning from `main` would lose whatever a slow peer has not read yet.

mod patience;

use std::time::Duration;

use self::patience::{DROP_TIME_MAX, Patience};
use super::Engine;
use crate::clock::{ClockTime, RealTime};
use crate::host::host_fn;
use crate::io::{Backlog, CLOSE_LINGER};
use crate::logs::{self, About, Level, anonymous};
use crate::protocol::closing::host_state;
use crate::protocol::handshake::monitor;
use crate::protocol::session::scan as sessions;
use crate::protocol::tasks;
use crate::state::Core;
use crate::state::outcome::WaitEnd;
use crate::turn::{self, AnyHost, TurnBudget};
use crate::wire::HostState;

/// How long a dropped engine waits for its sockets to close. It is measured by the monotonic clock, because libzmq's own
/// timers may follow another one.
const CLOSING_TIME_MAX: Duration = Duration::from_secs(1);
/// One wait uses up at most so much of that time. Otherwise a process that is held up would leave its sockets open.
const CLOSING_STEP: Duration = Duration::from_millis(100);

impl Engine {
    /// Gives a drain only the linger time of a stop. See `internal::shorten_drain`.
    pub(crate) fn shorten_drain(&mut self) {
        let core = self.core();
        host_state::shorten_drain(core, core.clock_now().plus(CLOSE_LINGER));
    }

    pub(crate) fn backlog(&self) -> Backlog {
        backlog(&self.core)
    }

    /// Stops the engine, and gives the peers the linger time to take the last records.
    pub(super) fn stop_briefly(&mut self, host: &mut dyn AnyHost) {
        let end = self.core().clock.now().plus(CLOSE_LINGER);
        let until = self.begin_stop(CLOSE_LINGER);
        self.turn_while_stopping(end, host);
        self.end_stop(until, host);
    }

    /// Stops an engine that gets no more turns, and waits while its last records leave. That overrides the deadline of a
    /// drain. `time_max` can only shorten the wait.
    pub(crate) fn stop_for_good(&mut self, time_max: Duration, host: &mut dyn AnyHost) {
        let host_status = &self.core().host;
        let has_stopped = host_status.state == HostState::Stopped && host_status.undone.is_none();
        // After a panic no turn may run.
        if has_stopped || std::thread::panicking() {
            self.shorten_drain();
            return self.stop_briefly(host);
        }
        let (core, time) = (self.core(), time_max.clamp(CLOSE_LINGER, DROP_TIME_MAX));
        let mut patience = Patience::begin(core.clock.now(), time);
        let mut next_sample = Some(patience.first_sample());
        core.host.is_dropped = true;
        host_state::shorten_drain(core, core.clock_now().plus(time));
        let until = self.begin_stop(time);
        self.core.io.prolong_publishers(time);
        while let Some(at) = next_sample
            && self.turn_while_stopping(at, host)
        {
            next_sample = patience.next_sample(self.core.clock.now(), backlog(&self.core));
        }
        let left = backlog(&self.core);
        // A stop that has ended by itself has every confirmation. Only its own notices may still lack TCP's acknowledgement.
        let has_given_up = next_sample.is_none() && !left.is_empty();
        self.shorten_drain();
        self.end_stop(until, host);
        if has_given_up {
            warn_of(left);
            // A publisher of libzmq would go on waiting for the same subscribers.
            self.close_sockets(CLOSE_LINGER + CLOSING_STEP);
        }
    }

    /// Begins the close of each connection, which may take `time`. Returns that deadline.
    fn begin_stop(&mut self, time: Duration) -> ClockTime {
        let core = self.core();
        // The caller blocks, so it has no budget to keep.
        (core.config.strict_budget, core.io.shared.step_bytes) = (false, usize::MAX);
        let until = core.clock_now().plus(time);
        core.end_wait(WaitEnd::Interrupted);
        host_state::stop(core, until);
        host_state::finish_stops(core, core.watch.moment().now);
        until
    }

    /// Turns the engine until `end`. Returns whether its stop is still under way then, and further turns can help.
    fn turn_while_stopping(&mut self, end: RealTime, host: &mut dyn AnyHost) -> bool {
        // The time of these turns stands still, so nothing else falls due.
        let now = self.core.watch.moment().now;
        while self.core.host.undone.is_some() && !std::thread::panicking() {
            let begun = self.core.clock.now();
            if begun >= end {
                return true;
            }
            let due = tasks::next_due(self.core()).map_or(Duration::MAX, |(at, _)| at.since(now));
            if self.poll(Some(due.min(end.since(begun)))).is_err() {
                break;
            }
            let report = self.run(now, TurnBudget::of_call(begun, Some(end)), host);
            self.core.io.shared.poller.end_call(report.work_left);
        }
        false
    }

    /// Ends what is still closing as if its deadline `until` had come, and delivers the last events.
    fn end_stop(&mut self, until: ClockTime, host: &mut dyn AnyHost) {
        let core = &mut *self.core;
        sessions::stop(core, core.watch.moment().now);
        host_state::finish_stops(core, until);
        // The publishers that are left have the deadline of a drain, and go on in later turns.
        core.ends.publishers.clear();
        host_state::finish_stops(core, until);
        monitor::drain_events(core);
        turn::deliver_to_the_last(core, host);
        // The polls of this call have silenced the descriptor.
        if core.io.shared.poller.is_woken() {
            core.io.shared.poller.wake();
        }
    }

    /// Waits until the sockets of a stopped engine have closed, and leaves them after `time_max`.
    fn close_sockets(&mut self, time_max: Duration) {
        let (core, mut left) = (&mut *self.core, time_max);
        let mut now = core.clock.now();
        while core.io.sockets() > 0 {
            let step = left.min(CLOSING_STEP);
            if left.is_zero() || core.io.wind_down(step, &core.clock).is_err() {
                core.io.leave();
            }
            let before = std::mem::replace(&mut now, core.clock.now());
            left -= now.since(before).min(step);
            while core.io.next_event().is_some() {}
            // libzmq closes a connection under keys only after its authentication socket was read.
            while core.io.answer_authentication(|_, _| false).is_some() {}
        }
    }
}

/// Returns what has not left yet.
fn backlog(core: &Core) -> Backlog {
    let queued = core.table.iter().map(|(_, connection)| connection.queue.bytes());
    let of_sessions = core.sessions.links.iter().map(|(_, link)| {
        let bytes = (link.output.len() + link.stream.undelivered()) as u64;
        let is_dialled = core.sessions.groups.get(link.group).is_some_and(|it| !it.is_listener());
        Backlog { bytes_of_diallers: if is_dialled { bytes } else { 0 }, ..Backlog::of_bytes(bytes) }
    });
    core.io.backlog() + Backlog::of_bytes(queued.sum()) + of_sessions.sum()
}

fn warn_of(Backlog { bytes, published, .. }: Backlog) {
    let warn = |line| logs::write(About::Host, Level::Warn, line);
    if published == 0 {
        warn(anonymous!(
            "the engine has ended before {} bytes or more had reached slow peers; a drain can wait longer",
            bytes
        ));
    } else {
        warn(anonymous!(
            "the engine has ended before {} queued messages of its publishers, and {} further bytes, had reached slow peers; \
             a drain can wait longer",
            published,
            bytes
        ));
    }
}

impl Drop for Engine {
    /// Stops the engine as [`Engine::stop`] does, but without a host, and then waits while its last records are leaving.
    /// So returning from `main` loses nothing that a slow peer still takes.
    ///
    /// The drop waits for up to 200 ms for the peers to confirm. Beyond that, it waits only while bytes are in the engine's
    /// queues, or are not acknowledged by TCP. It gives up after 2 s in which no byte has moved, and after 5 s in all, with a
    /// warning that counts what is left. Closing the sockets can take another 300 ms. Only a [drain](Engine::drain) waits
    /// until the peers have handled everything.
    ///
    /// It does not wait for slow peers during a panic, nor after [`Engine::stop`]. So a thread that must not block for long
    /// calls `stop` first.
    ///
    /// libzmq cannot be hurried. If a publisher has begun to wait for a subscriber that reads nothing, its socket stays for the
    /// whole 5 s, or until the deadline of a drain. The drop then starts the thread `wakeful-linger`, which frees the socket and
    /// libzmq's threads at that time and ends.
    fn drop(&mut self) {
        #[expect(clippy::mut_mut, reason = "a reference to a host is the `AnyHost`")]
        self.stop_for_good(DROP_TIME_MAX, &mut &mut host_fn(|_, _| {}));
        self.close_sockets(CLOSING_TIME_MAX);
    }
}
