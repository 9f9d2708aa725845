//! The calls of the host's loop: turns, waits, and when each of them polls.

use std::time::{Duration, Instant};

use super::Engine;
#[cfg(doc)]
use super::EngineBuilder;
use crate::clock::{ClockTime, RealTime, nanos};
use crate::host::Host;
use crate::io::{IoError, Waker};
use crate::logs::{About, Level, anonymous};
use crate::protocol::{flushing, tasks};
use crate::turn::{self, AnyHost, DueReason, NextDue, Report, TurnBudget};

/// A turn does not poll again within this time, if it has work from the last poll.
const POLL_INTERVAL: Duration = Duration::from_micros(20);
/// A spin lets other threads run after this time, because its peer may need the same processor.
const YIELD_AFTER: Duration = Duration::from_micros(50);

/// # Running the loop
impl Engine {
    /// Does the work that is due, and passes each event to `host`. A turn never waits for input.
    ///
    /// Call it after [`Engine::wait`]. With your own poller, call it when the engine's file descriptor is readable, and
    /// at the time that [`Engine::next_due`] returns.
    ///
    /// The turn budget is [`EngineBuilder::receiving_time_max`]. If you have not set it, delivering queued events can
    /// take up to 25 ms more. The next turn continues any work that does not fit. The manual says
    /// [how closely a turn keeps its budget](crate::manual::loop#the-budget-of-a-turn).
    ///
    /// Work that waits too long becomes [overdue](Report::was_overdue); its wait counts from the first turn that could
    /// have done it. No call is routed to a connection that has ended, even while its clean-up waits.
    ///
    /// Large jobs take long if the host turns at a low fixed rate although work is left. If a publisher on libzmq turns
    /// once a second, a subscriber with 600 filters finds it ready after 10 s, and one with 2,000 filters never does.
    ///
    /// # Overruns
    ///
    /// Once a heartbeat or a verdict is 100 ms late, each turn gets extra time for it, which grows with the delay. The work is
    /// thus at most 500 ms late, plus one gap between turns or one call of your handler. The same rule applies to reading from a
    /// peer with flow control, and to stopping at the deadline of a drain. That stop delivers all remaining events, however long
    /// they take. `stop`, `flush`, `snapshot` and `metrics_into` have no budget at all.
    ///
    /// Without [`EngineBuilder::strict_budget`], accepts, handshakes and closes that have waited for 100 ms also get extra time:
    /// up to half of the time that the host has spent outside the engine since the last turn, and at most 500 ms. Time in
    /// `wait` does not count, but a handler's overrun does. So while many peers connect to a loop that runs at 2 Hz, a turn can
    /// take 250 ms, whatever its budget. This does not set `was_overdue`.
    ///
    /// # The order of a turn
    ///
    /// 1. It reads the clock and polls the sockets. It may skip the poll if one has just happened, and may poll again later.
    /// 2. It handles the connections that have opened or ended.
    /// 3. It sends the records that waited for room in a full queue.
    /// 4. It receives records, at most one [share](crate::manual::contract#fairness) from each connection. Then the
    ///    engine's own sockets accept new connections.
    /// 5. It sends the heartbeats (probes and beacons) that are due.
    /// 6. It [declares silent peers dead](crate::Silence).
    /// 7. It handles time-outs, and starts the connection attempts that are due.
    /// 8. It frees the connections that have ended.
    #[inline]
    #[doc(alias("poll", "tick", "recv", "zmq_recv"))]
    pub fn turn<H: Host + ?Sized>(&mut self, mut host: &mut H) -> Report {
        let begun = self.core.clock.now();
        self.run(begun.as_clock(), TurnBudget::of_call(begun, None), &mut host)
    }

    /// Runs turns until no work is left or `budget` is spent. A frame loop calls this in each frame, because a
    /// single turn takes at most 64 records from a peer. The call never waits for input, and runs at least one turn.
    ///
    /// [`EngineBuilder::strict_budget`] keeps the budget to within one small step. The report counts the records of
    /// all turns, and `work_left` says whether the budget was too small. A [`Waker`] does not cut the budget short.
    ///
    /// Choose a budget that covers the host's events. They wait in one queue, so a time-out or a new peer's `Ready`
    /// comes behind all earlier ones. While about 256 time-outs wait in that queue, no further request times out, and a
    /// single `turn` times out no more than that. Connection attempts also pause while their events are queued, so many
    /// dead endpoints can delay a live one. Accepting pauses for the queued events of clients that have already left.
    /// If handling those takes many seconds, waiting clients give up and dial again. A WebSocket client gets its answer
    /// only after `Opened`, so it can time out behind any long queue.
    ///
    /// On libzmq, all peers of a listener share one socket. If the records of a peer without flow control wait for
    /// an event, the engine soon stops reading that socket. Events that take the handler over 15 s can then cost
    /// the other peers their connections.
    ///
    /// ```
    /// # let (mut engine, mut host) = (wakeful::EngineBuilder::new().build()?, wakeful::Inbox::default());
    /// let report = engine.turn_for(std::time::Duration::from_millis(2), &mut host);
    /// assert!(!report.work_left);
    /// # Ok::<(), wakeful::StartError>(())
    /// ```
    pub fn turn_for<H: Host + ?Sized>(&mut self, budget: Duration, mut host: &mut H) -> Report {
        self.repeat_turns(budget, &mut host)
    }

    fn repeat_turns(&mut self, time: Duration, host: &mut dyn AnyHost) -> Report {
        let begun = self.core.clock.now();
        let end = begun.plus(time);
        let mut budget = TurnBudget { rotations_end: end, ..TurnBudget::of_call(begun, Some(end)) };
        let (mut records, mut bytes, mut held, mut was_overdue) = (0_u32, 0, 0_u32, false);
        loop {
            let last = self.run(budget.begun.as_clock(), budget, host);
            (records, bytes, held) =
                (records.saturating_add(last.records), bytes + last.bytes, held.saturating_add(last.held));
            was_overdue |= last.was_overdue;
            (budget.begun, budget.is_repeated) = (self.core.clock.now(), true);
            if !last.work_left || last.poll_error.is_some() || budget.begun >= end {
                self.core.io.shared.poller.end_call(last.work_left);
                return Report { records, bytes, held, was_overdue, ..last };
            }
        }
    }

    pub(super) fn run(&mut self, now: ClockTime, mut budget: TurnBudget, host: &mut dyn AnyHost) -> Report {
        let begun = budget.begun;
        self.check_process_at(begun);
        let mut poll_error = None;
        budget.is_fresh = self.has_just_polled(now, begun, budget.is_repeated);
        if !budget.is_fresh {
            self.polled.0 = begun;
            poll_error = self.poll(Some(Duration::ZERO)).err();
        }
        self.polled.1 = false;
        budget.rotations_end = budget.rotations_end.min(self.polled.0.plus(POLL_INTERVAL));
        turn::run(&mut self.core, now, &budget, poll_error, host)
    }

    /// Returns whether a turn can do without its own poll: it follows a wait at once, or continues the last turn.
    /// A poller of the host needs a poll in each call, because only a poll lets the descriptor fall silent and rise again.
    /// The repeated turns of one call share their polls, or a flood of small messages would cost one for each share.
    #[inline]
    fn has_just_polled(&self, now: ClockTime, begun: RealTime, is_repeated: bool) -> bool {
        let (at, was_wait) = self.polled;
        (was_wait || self.core.rotation.work_left())
            && now == begun.as_clock()
            && begun.is_within(POLL_INTERVAL, at)
            && !self.has_poll_failed
            && (!self.core.io.shared.poller.is_watched() || is_repeated)
    }

    /// Sleeps until a socket is ready, the next turn is due, a signal arrives, a [`Waker`] is used, or `timeout` is
    /// over. Returns at once while work is left. After a stop, it also returns when the linger time of a closing socket
    /// is over. A stopped engine has no other timer, so leave the loop at [`Event::Stopped`](crate::Event).
    ///
    /// A signal that arrives before the call, or while it [spins](EngineBuilder::spin_time_max), does not end it. So a signal
    /// handler should use the waker.
    ///
    /// # Errors
    ///
    /// The system refused to poll. The call has not waited, so a host that calls it again at once spins.
    /// Turns go on without the poller. They do the work that is due, but find new input on a socket only
    /// after the engine has sent on that socket.
    #[doc(alias = "zmq_poll")]
    pub fn wait(&mut self, timeout: Option<Duration>) -> Result<(), IoError> {
        let mut begun = self.check_process();
        if timeout != Some(Duration::ZERO) {
            self.core.loop_hints.records_left_at = None;
        }
        self.core.sessions.end_frame();
        if self.core.sending.is_deferred {
            flushing::flush_open(&mut self.core);
            begun = self.core.clock.now();
        }
        let due = match turn::next_due_between_turns(&mut self.core, begun) {
            Some((_, DueReason::WorkLeft))
                if !self.has_poll_failed && !self.core.io.shared.poller.is_watched() =>
            {
                self.core.io.shared.poller.deliver_wakeup();
                return Ok(());
            }
            Some((at, _)) if at <= self.core.watch.moment().now => Some(ClockTime::START),
            Some((at, _)) => Some(at),
            None => self.core.io.closes_at().map(RealTime::as_clock),
        };
        let mut limit = due.map_or(u64::MAX, |at| at.nanos_since(begun.as_clock()));
        limit = if self.core.io.shared.poller.is_woken() {
            0
        } else {
            timeout.map_or(limit, |it| limit.min(nanos(it)))
        };
        let mut spun = None;
        if !self.core.config.spin_time_max.is_zero() && limit > 0 {
            spun = self.spin(begun, &mut limit)?;
        }
        let (polled, at) = match spun {
            Some(at) => (Ok(()), at),
            None => {
                (self.poll((limit < u64::MAX).then(|| Duration::from_nanos(limit))), self.core.clock.now())
            }
        };
        self.core.io.shared.poller.deliver_wakeup();
        // The process may have been stopped between the poll and this reading. A deadline needs a poll that is known to follow it.
        let is_due = due.is_some_and(|due| due <= at.as_clock());
        self.polled = (if is_due { begun } else { at }, true);
        self.core.sending.host_frames.waited = at.nanos_since(begun);
        let calls = &mut self.core.schedule.calls;
        calls.returned_at = calls.returned_at.plus_nanos(at.nanos_since(begun));
        // This thread has not forked while it waited.
        self.process.1 = at;
        polled
    }

    /// Turns off the hint about `turn_for`, for a binding whose users do not write the loop.
    #[doc(hidden)]
    pub fn note_run_by_binding(&mut self) {
        self.core.loop_hints.is_run_by_binding = true;
    }

    pub(super) fn has_work(&mut self) -> bool {
        tasks::next_due(&mut self.core).is_some_and(|(at, _)| at <= self.core.watch.moment().now)
    }

    /// Polls without sleeping, and takes that time off the `limit` of a wait. Returns when it polled last, if that ends the wait.
    #[inline(never)]
    fn spin(&mut self, begun: RealTime, limit: &mut u64) -> Result<Option<RealTime>, IoError> {
        let end = begun.plus_nanos(nanos(self.core.config.spin_time_max).min(*limit));
        let mut now = begun;
        // A poll takes about as long as a peer needs to answer through a ring. So with hot rings, a recent poll still counts.
        let mut polled_at = (self.core.io.has_hot_rings() && !self.has_poll_failed).then_some(self.polled.0);
        while now < end {
            // A read finds its input one system call sooner. The turn should not have to poll again, so it gets half the interval.
            let is_polled = polled_at.is_some_and(|at| now.is_within(POLL_INTERVAL / 2, at));
            let has_work = if let Some(has_input) = is_polled.then(|| self.core.io.read_likely()).flatten() {
                has_input
            } else {
                polled_at = Some(now);
                self.poll(Some(Duration::ZERO))?;
                self.has_work() || self.core.io.shared.poller.is_woken()
            };
            if has_work {
                return Ok(polled_at);
            }
            if self.core.io.has_threads() || !now.is_within(YIELD_AFTER, begun) {
                std::thread::yield_now();
            }
            now = self.core.clock.now();
        }
        if *limit < u64::MAX {
            *limit = limit.saturating_sub(now.nanos_since(begun));
        }
        Ok(None)
    }

    /// Returns a handle with which any thread can end [`Engine::wait`], or the wait of the host's own poller.
    ///
    /// ```
    /// # let (mut engine, mut host) = (wakeful::EngineBuilder::new().build()?, wakeful::Inbox::default());
    /// let (waker, (results, finished)) = (engine.waker(), std::sync::mpsc::channel());
    /// std::thread::spawn(move || {
    ///     let _ = results.send(6 * 7);
    ///     waker.wake();
    /// });
    /// while finished.try_recv() != Ok(42) {
    ///     engine.wait(None)?;
    ///     engine.turn(&mut host).polled()?;
    /// }
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn waker(&self) -> Waker {
        self.core.io.shared.poller.waker()
    }

    /// Returns when the next turn is due at the latest, and why. Returns `None` while only input can make a turn due.
    /// Work that is left is due now.
    ///
    /// Only a host with [its own poller](crate::manual::loop#your-own-poller) needs this. Read it again after each
    /// turn, and after calls between turns.
    #[doc(alias("poll_timeout", "ZMQ_FD"))]
    pub fn next_due(&mut self) -> Option<NextDue> {
        let now = self.check_process();
        let (at, reason) = turn::next_due_between_turns(&mut self.core, now)?;
        Some(NextDue { at: self.core.clock.instant(at), reason })
    }

    /// Runs one turn, with `now` as the present time. Use it if the host has read the clock already. It is also useful
    /// in the host's own tests: a test can let 15 s pass within microseconds. A time before the last turn counts as the
    /// time of the last turn.
    ///
    /// Probes, deadlines, verdicts, beacons, retries and the time-outs of requests follow the given time. The
    /// time-out of a new request is counted from the clock's time or from the last turn's time, whichever is
    /// later. So a test should begin at `Instant::now()` and only add to it. Add at most 1 s for each turn, because only 1 s of
    /// each gap counts towards a verdict. The sockets are real, so turn until the event that you expect has come.
    ///
    /// These always follow the real clock: the time limits on receiving, the waits of [`Engine::wait`] and
    /// [`Engine::stop`], and the least time in which the last records of an ended connection may still arrive (25 ms,
    /// or 200 ms if its transport is still up).
    ///
    /// ```
    /// use std::time::{Duration, Instant};
    /// use wakeful::{Client, EngineBuilder, Inbox, LostReason, OwnedEvent, Server, Silence};
    ///
    /// let (mut server, mut client) = (EngineBuilder::new().build()?, EngineBuilder::new().build()?);
    /// let bound = server.serve(Server::new("orders".parse()?, "gateway".parse()?, "tcp://127.0.0.1:0".parse()?))?;
    /// client.connect(Client::new("orders".parse()?, "trader".parse()?).server((&bound).try_into()?))?;
    ///
    /// let (start, mut events) = (Instant::now(), Inbox::default());
    /// while !events.drain().any(|event| matches!(event, OwnedEvent::Ready { .. })) {
    ///     assert!(start.elapsed() < Duration::from_secs(30), "the client never became ready");
    ///     server.turn_at(start, &mut Inbox::default()).polled()?;
    ///     client.turn_at(start, &mut events).polled()?;
    /// }
    ///
    /// // From here on the server hangs: it gets no more turns.
    /// for second in 1..=16 {
    ///     client.turn_at(start + Duration::from_secs(second), &mut events).polled()?;
    /// }
    /// let silence = LostReason::Silence(Silence::NoAnswer);
    /// assert!(events.drain().any(|event| matches!(event, OwnedEvent::Lost { reason, .. } if reason == silence)));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn turn_at<H: Host + ?Sized>(&mut self, now: Instant, mut host: &mut H) -> Report {
        let begun = self.core.clock.now();
        self.run(self.core.clock.at(now), TurnBudget::of_call(begun, None), &mut host)
    }

    /// Polls, and logs the first of several failures in a row.
    #[inline(always)]
    pub(super) fn poll(&mut self, timeout: Option<Duration>) -> Result<(), IoError> {
        self.core.clock.before_poll(timeout);
        let polled = self.core.io.wait(timeout);
        let had_failed = std::mem::replace(&mut self.has_poll_failed, polled.is_err());
        polled.inspect_err(|error| {
            if !had_failed {
                self.log_blindness(*error);
            }
        })
    }

    #[cold]
    fn log_blindness(&mut self, error: IoError) {
        self.core.log(
            About::Host,
            Level::Error,
            anonymous!("polling fails, so new input on a socket is found only after a send on it: {}", error),
        );
    }
}
