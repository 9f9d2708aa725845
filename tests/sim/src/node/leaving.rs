//! How a host leaves: it drains its engine or one registration, relocates, fails or prepares, and may resume.

use std::time::Instant;

use wakeful::{Engine, HostState, Registration};

use super::{MILLI, Node};
use crate::host::Drain;
use crate::run::draws::{between, one_in};

impl Node {
    /// Drains the engine, or lets it relocate. With a deadline, the engine stops after `within` at the latest, and
    /// a gateway drains its front first. Without one, the host may drain only its registration, or enter the state
    /// `Error`, which discards messages.
    pub fn leave(&mut self, now: u64, within: Option<u64>) {
        let shown = self.clock.at(self.own(now));
        let by = within.map(|within| shown + within);
        let may_begin = !self.is_drained && !self.also_serves && !self.seen.has_stale_drain;
        let alone = match within {
            Some(within) => self.role.is_gateway().then_some(within * 3 / 4),
            None => one_in(2).then(|| between(MILLI, 30_000 * MILLI)),
        };
        if alone.is_some_and(|within| may_begin && self.drain_registration(now, shown + within)) {
            (self.is_drained, self.leaves_by, self.seen.gateway.is_leaving) = (true, by, by.is_some());
            return;
        }
        let (relocates, fails) = (one_in(2), within.is_none() && !self.is_drained && one_in(2));
        let leave = |engine: &mut Engine| match relocates {
            _ if fails => engine.fail(),
            true => engine.relocate(by.map(Instant::at)),
            false => engine.drain(by.map(Instant::at)),
        };
        if let Some(Ok(())) = self.call(now, leave) {
            (self.is_drained, self.leaves_by, self.seen.gateway.is_leaving) = (true, by, false);
            self.seen.drain_takes_until = Some(shown + 200 * MILLI);
        }
    }

    /// Returns whether the engine has begun the drain. It refuses a client and a publisher.
    fn drain_registration(&mut self, now: u64, until: u64) -> bool {
        let registration = self.registration();
        let drain =
            |engine: &mut Engine| engine.outbox().drain_registration(&registration, Instant::at(until));
        let has_begun = matches!(self.call(now, drain), Some(Ok(())));
        self.seen.drain =
            has_begun.then_some(Drain { until, is_complete: None, has_lost: false, is_cut_short: false });
        has_begun
    }

    /// Forgets the drain of the registration, which the host has ended.
    pub(super) fn forget_drain(&mut self) {
        let is_awaited = self.seen.drain.take().is_some_and(|drain| drain.is_complete.is_none());
        self.seen.has_stale_drain |= is_awaited && self.has_work_left;
    }

    /// Lets a gateway that leaves drain its engine, once it has forwarded all orders or its front's time is over.
    /// `shown` is the time on the host's clock.
    pub(super) fn leave_behind_front(&mut self, shown: u64) {
        let Self { engine: Some(engine), seen, leaves_by: Some(by), .. } = self else { return };
        let is_done = |drain: Drain| {
            drain.is_complete.is_some() && seen.gateway.waiting.is_empty() || shown >= drain.until
        };
        if seen.gateway.is_leaving && seen.drain.is_none_or(is_done) {
            *by = (*by).max(shown.max(seen.last_turn.unwrap_or_default()) + 100 * MILLI);
            if engine.drain(Instant::at(*by)).is_err() {
                self.leaves_by = None;
            }
            seen.gateway.is_leaving = false;
        }
    }

    /// Lets a host that serves prepare its handlers again.
    pub fn prepare(&mut self, now: u64) {
        if !self.is_drained && matches!(self.call(now, Engine::prepare), Some(Ok(()))) {
            (self.is_drained, self.is_preparing) = (true, true);
        }
    }

    /// Lets the host serve again. Returns false if its process is stopped, or its engine has begun to stop.
    pub fn resume(&mut self, now: u64) -> bool {
        if self.engine.as_ref().is_some_and(|engine| engine.snapshot().host == HostState::Stopped) {
            return false;
        }
        let registration = self.seen.drain.map(|_| self.registration());
        let resume = |engine: &mut Engine| {
            if let Some(registration) = &registration {
                engine.outbox().resume_registration(registration).expect("a drained registration can resume");
            }
            if engine.snapshot().host != HostState::Serving {
                engine.resume().expect("a drained host can resume");
            }
        };
        let has_resumed = self.call(now, resume).is_some() || self.engine.is_none();
        if has_resumed {
            // A classic subscriber shows by a reconnect that it has missed records.
            let reconnects = matches!(registration, Some(Registration::Subscriber(_))) && !self.is_numbered;
            if std::mem::take(&mut self.is_preparing) || reconnects {
                self.disturbed_at = now;
            }
            (self.is_drained, self.leaves_by) = (false, None);
            self.seen.gateway.is_leaving = false;
            self.forget_drain();
        }
        has_resumed
    }
}
