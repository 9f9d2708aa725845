//! The budget of a host's turns, and what the engine's own work and the host's handler cost.

use std::simulated;

use crate::node::{MILLI, SECOND};
use crate::run::draws::{MICRO, between, one_in};

/// The longest call of a handler that is drawn here.
const HANDLER_MAX: u64 = 20 * MILLI;

/// All times are in nanoseconds.
#[derive(Debug, Default, Clone, Copy)]
pub struct Budget {
    pub is_strict: bool,
    /// The argument of `turn_for`, if the host calls that.
    pub given: Option<u64>,
    /// One call of the system or of libzmq. A step without any reads the clock, which costs a quarter.
    pub call: u64,
    pub toll: Toll,
}

impl Budget {
    pub fn draw() -> Self {
        let call = if one_in(3) { between(MICRO, 20 * MICRO) } else { between(100, MICRO) };
        Self { is_strict: one_in(2), given: one_in(8).then_some(0), call, toll: Toll::draw() }
    }

    pub fn is_zero(&self) -> bool {
        self.given == Some(0)
    }
}

/// What each call of the handler costs, besides the time that its host spends itself.
#[derive(Debug, Default, Clone, Copy)]
pub struct Toll {
    pub event: u64,
    pub record: u64,
    /// The most that a host pays in one second. Further calls are free, so such a host has spikes and no overload.
    per_second: u64,
    /// The beginning of the present second, and what was paid since.
    paid: (u64, u64),
}

impl Toll {
    /// The usual `per_second`.
    const SPIKE: u64 = 4 * HANDLER_MAX;

    fn draw() -> Self {
        let cost = |one| if one_in(one) { draw_cost() } else { 0 };
        Self { event: cost(2), record: cost(4), per_second: Self::SPIKE, paid: (0, 0) }
    }

    /// Returns that of a host whose events are always slow.
    pub fn steady(event: u64) -> Self {
        Self { event, per_second: u64::MAX, ..Self::default() }
    }

    /// Returns whether events can keep the host busy for long.
    pub fn is_steady(&self) -> bool {
        self.per_second == u64::MAX
    }

    /// Drops the costs that would take more than half of the turns of a host with this time between them.
    pub fn fit(&mut self, interval: u64) {
        let least = 2 * Self::SPIKE * interval / SECOND;
        [&mut self.event, &mut self.record]
            .into_iter()
            .filter(|cost| **cost < least)
            .for_each(|cost| *cost = 0);
    }

    /// Lets the time of one call pass.
    pub fn pay(&mut self, is_record: bool) {
        let (now, cost) = (simulated::now(), if is_record { self.record } else { self.event });
        if now >= self.paid.0 + SECOND {
            self.paid = (now, 0);
        }
        if self.paid.1 + cost <= self.per_second {
            self.paid.1 += cost;
            simulated::set_now(now + cost);
        }
    }
}

/// Draws the cost of a slow handler: below a turn's budget, near it, or far above it.
pub fn draw_cost() -> u64 {
    let most = HANDLER_MAX / 10_u64.pow(between(0, 2) as u32);
    between(most / 10, most)
}
