//! The time of a turn for handshakes of TLS, which the direct transport and sessions share. This module must not know a
//! socket.

use std::time::Duration;

use crate::clock::WATCH_STEP;

/// While handshakes wait, they get this part of the time between two turns, if that is more than their budget. A host
/// that turns seldom would otherwise get to most of a crowd only when their time is over.
const GAP_PARTS: u32 = 10;

#[derive(Debug, Default)]
pub(crate) struct HandshakeBudget {
    /// What is left in this turn.
    left: Duration,
    /// Whether the last turn has left handshakes of lanes waiting, and of sessions.
    pub(super) lanes_wait: bool,
    pub(crate) sessions_wait: bool,
}

impl HandshakeBudget {
    /// Begins a turn, `gap` after the last one. `most` is how much time the host grants the whole turn.
    #[inline]
    pub(crate) fn begin(&mut self, budget: Duration, gap: Duration, most: Option<Duration>) {
        let has_waited = self.lanes_wait || self.sessions_wait;
        self.left = if has_waited { budget.max(gap.min(WATCH_STEP) / GAP_PARTS) } else { budget };
        if let Some(most) = most {
            self.left = self.left.min(most / 2);
        }
    }

    /// Returns the time for lanes, which come first.
    pub(super) fn for_lanes(&self) -> Duration {
        if self.sessions_wait { self.left / 2 } else { self.left }
    }

    pub(crate) fn left(&self) -> Duration {
        self.left
    }

    pub(crate) fn spend(&mut self, time: Duration) {
        self.left = self.left.saturating_sub(time);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    #[test]
    fn only_a_gap_in_which_handshakes_have_waited_adds_time() {
        let mut budget = HandshakeBudget::default();
        budget.begin(ms(2), ms(900), None);
        assert_eq!(budget.for_lanes(), ms(2));
        budget.lanes_wait = true;
        for (gap, time) in [(0, 2), (17, 2), (900, 90), (60_000, 100)] {
            budget.begin(ms(2), ms(gap), None);
            assert_eq!(budget.for_lanes(), ms(time));
        }
    }

    #[test]
    fn waiting_sessions_get_half_and_so_do_the_records_within_a_budget_of_the_host() {
        let mut budget = HandshakeBudget { sessions_wait: true, ..HandshakeBudget::default() };
        budget.begin(ms(10), ms(0), Some(ms(8)));
        budget.spend(budget.for_lanes());
        assert_eq!(budget.left(), ms(2));
    }
}
