//! The budget of a host's turns, and what the engine's own work costs.

use std::simulated;
use std::time::{Duration, Instant};

use wakeful::{Engine, Host, Report, host_fn};

use crate::run::draws::{MICRO, between, one_in};

/// The engine reads the clock after this many records of a fast peer, and after each record of a slow one.
pub const UNTIMED_MAX: u64 = 16;
/// The most calls of the system or of libzmq in one step, with the poll of its turn.
const STEP_CALLS_MAX: u64 = 40;

#[derive(Debug, Default, Clone, Copy)]
pub struct Budget {
    pub is_strict: bool,
    /// Whether the host calls `turn_for` without any time.
    pub is_zero: bool,
    /// The nanoseconds of one call of the system or of libzmq. A step without any reads the clock, which costs a quarter.
    pub call: u64,
}

impl Budget {
    pub fn draw() -> Self {
        let call = if one_in(3) { between(MICRO, 20 * MICRO) } else { between(100, MICRO) };
        Self { is_strict: one_in(2), is_zero: one_in(8), call }
    }

    /// Runs one turn at the time `shown`. `time` is the engine's `receiving_time_max`, and `cost` that of the handler for one
    /// record. Also returns a failure if a strict budget was passed by more than one step.
    pub fn turn(
        self,
        engine: &mut Engine,
        (shown, time, cost): (u64, Duration, u64),
        host: &mut impl Host,
    ) -> (Report, Option<String>) {
        let begun = simulated::now();
        // Only `turn_at` takes the time of a clock that goes wrong.
        let time = if self.is_zero && shown == begun { 0 } else { time.as_nanos() as u64 };
        let mut own = simulated::set_cost(self.call);
        // The calls of a handler are no work of the turn.
        let host = &mut host_fn(|event, outbox| {
            own += simulated::set_cost(0);
            host.on_event(event, outbox);
            simulated::set_cost(self.call);
        });
        let report = if time == 0 {
            engine.turn_for(Duration::ZERO, host)
        } else {
            engine.turn_at(Instant::at(shown), host)
        };
        let (took, own) = (simulated::now() - begun, own + simulated::set_cost(0));
        let (took, bound) = match self.is_strict && !report.was_overdue {
            true => (took, time + (UNTIMED_MAX + 1) * cost + STEP_CALLS_MAX * self.call),
            // A rotation that begins late still has the time of a share.
            false => (took - own, 2 * time + (UNTIMED_MAX + 1) * cost),
        };
        (
            report,
            (took > bound)
                .then(|| format!("a turn took {took} ns, but its bound is {bound} ns, with {self:?}")),
        )
    }
}
