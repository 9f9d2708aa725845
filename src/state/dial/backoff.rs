//! How long to wait before the next attempt to connect. A peer that starts late or returns is found soon, one that refuses is
//! not pestered, and many clients that have lost one server do not all return at once.

use std::time::Duration;

use crate::clock::ClockTime;
use crate::config::RETRY_FLOOR;
use crate::rng::Draws;
use crate::state::peer::Failure;

/// A connection that its acceptor closes within this time counts as a failed attempt, so the waits keep growing.
pub(crate) const STABLE_AFTER: Duration = Duration::from_secs(5);
/// For this long after an orderly end, no wait exceeds this part of the longest one.
const SUCCESSOR_TIMEOUT: Duration = Duration::from_secs(60);
const SUCCESSOR_PARTS: u32 = 10;
/// The longest wait by default. An attempt can cost a peer that refuses it a TLS handshake.
const WAIT_DEFAULT: Duration = Duration::from_secs(5);
/// The longest wait by default while nothing listens at the endpoint. With more, a peer that starts late would not be found within a
/// second. With less, dead endpoints would cost this host more.
const VACANT_WAIT_DEFAULT: Duration = Duration::from_millis(900);

/// The waits of one retrying connection.
///
/// The first wait is drawn from 100 to 200 ms, the second from 200 to 400 ms, and so on, while the range ends below the longest wait.
/// Then one wait is drawn from the whole range, 100 ms to the longest wait. Each wait after that is the longest wait itself.
///
/// From then on, every client makes one attempt in each period of the longest wait, at the point that the random wait has chosen. So a
/// crowd stays evenly spread, however long the outage lasts. If each later wait were random too, each client would try more often.
#[derive(Debug, Clone)]
pub(crate) struct Backoff {
    /// The host's `retry_wait_max`.
    wait_max: Option<Duration>,
    /// The shortest possible next wait, while the waits double.
    base: Duration,
    /// The longest wait over whose whole range a wait was drawn.
    spread_over: Duration,
    /// Until when a successor of the peer is likely.
    successor_until: ClockTime,
    draws: Draws,
}

impl Backoff {
    /// Starts with the shortest wait. Connections that may lose the same peer need different seeds;
    /// consecutive seeds are different enough.
    pub(crate) const fn new(wait_max: Option<Duration>, seed: u64) -> Self {
        Self {
            wait_max,
            base: RETRY_FLOOR,
            spread_over: Duration::ZERO,
            successor_until: ClockTime::START,
            draws: Draws::new(seed),
        }
    }

    /// Keeps the waits short for a while, because the peer has ended in order.
    pub(crate) fn expect_successor(&mut self, now: ClockTime) {
        self.successor_until = now.plus(SUCCESSOR_TIMEOUT);
    }

    /// Returns when the next attempt is due, after the `failure` of the last one if that has failed. While a successor is likely, the
    /// waits stop growing at their cap, and are drawn from its upper half.
    pub(crate) fn next_attempt(&mut self, failure: Option<Failure>, now: ClockTime) -> ClockTime {
        let cap = RETRY_FLOOR.max(self.wait_max.unwrap_or(WAIT_DEFAULT) / SUCCESSOR_PARTS);
        if now < self.successor_until && self.base * 2 >= cap {
            let least = RETRY_FLOOR.max(cap / 2);
            return now.plus(least + fraction(cap - least, self.draws.next()));
        }
        // After a time-out, a mesh node must pause for long enough that its peer's own dial can succeed.
        let is_vacant = failure == Some(Failure::Unreachable);
        let default = if is_vacant { VACANT_WAIT_DEFAULT } else { WAIT_DEFAULT };
        now.plus(self.next(self.wait_max.unwrap_or(default)))
    }

    /// Returns the next wait of an ordinary outage.
    fn next(&mut self, wait_max: Duration) -> Duration {
        let base = self.base;
        let twice = base * 2;
        if twice < wait_max {
            self.base = twice;
            return base + fraction(base, self.draws.next());
        }
        if self.spread_over >= wait_max {
            return wait_max;
        }
        self.spread_over = wait_max;
        RETRY_FLOOR + fraction(wait_max.saturating_sub(RETRY_FLOOR), self.draws.next())
    }

    /// Starts again with the shortest wait.
    pub(crate) fn reset(&mut self) {
        self.base = RETRY_FLOOR;
        self.spread_over = Duration::ZERO;
        self.successor_until = ClockTime::START;
    }
}

/// Returns `span` times `drawn` / 2^64. The result is always shorter than `span`, unless `span` is zero.
fn fraction(span: Duration, drawn: u64) -> Duration {
    Duration::from_nanos(((span.as_nanos() * u128::from(drawn)) >> 64) as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLIENTS: usize = 400;
    const WAIT_MAX: Duration = WAIT_DEFAULT;

    fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    #[test]
    fn waits_double_then_one_is_drawn_from_the_whole_range_then_all_are_the_longest() {
        for seed in 0..1_000 {
            let mut backoff = Backoff::new(None, seed);
            for _ in 0..2 {
                for base in [100, 200, 400, 800, 1_600].map(ms) {
                    let wait = backoff.next(WAIT_MAX);
                    assert!(base <= wait && wait < base * 2, "{wait:?} for {base:?}");
                }
                let drawn = backoff.next(WAIT_MAX);
                assert!(RETRY_FLOOR <= drawn && drawn < WAIT_MAX, "{drawn:?}");
                assert_eq!([backoff.next(WAIT_MAX), backoff.next(WAIT_MAX)], [WAIT_MAX; 2]);
                backoff.reset();
            }
        }
    }

    #[test]
    fn no_wait_exceeds_the_longest_wait() {
        for wait_max in [100, 101, 199, 200, 201, 399, 1_000, 60_000].map(ms) {
            for seed in 0..200 {
                let mut backoff = Backoff::new(Some(wait_max), seed);
                for _ in 0..20 {
                    let wait = backoff.next(wait_max);
                    assert!(RETRY_FLOOR <= wait && wait <= wait_max, "{wait:?} of {wait_max:?}");
                }
            }
        }
    }

    #[test]
    fn for_a_minute_after_an_orderly_end_no_wait_exceeds_a_tenth_of_the_longest() {
        for (wait_max, cap) in [(100, 100), (900, 100), (5_000, 500), (60_000, 6_000)] {
            let (mut backoff, mut now) = (Backoff::new(Some(ms(wait_max)), wait_max), ClockTime::START);
            backoff.expect_successor(now);
            let mut last = Duration::ZERO;
            while now.since(ClockTime::START) < ms(600_000) {
                let before = now;
                now = backoff.next_attempt(None, before);
                last = now.since(before);
                assert!(
                    last >= RETRY_FLOOR && (last <= ms(cap) || before.since(ClockTime::START) >= ms(60_000))
                );
            }
            assert_eq!(last, ms(wait_max));
        }
    }

    #[test]
    fn the_longest_wait_follows_the_last_failure_unless_the_host_has_set_it() {
        for (setting, expected) in [(None, [900, 5_000, 5_000]), (Some(ms(3_000)), [3_000; 3])] {
            let mut backoff = Backoff::new(setting, 1);
            let settled = [Failure::Unreachable, Failure::SecretRefused, Failure::TimedOut].map(|failure| {
                let waits = (0..10).map(|_| backoff.next_attempt(Some(failure), ClockTime::START));
                waits.max().unwrap().since(ClockTime::START)
            });
            assert_eq!(settled, expected.map(ms));
        }
    }

    #[test]
    fn the_same_seed_gives_the_same_waits() {
        let [mut one, mut other, mut different] = [7, 7, 8].map(|seed| Backoff::new(None, seed));
        let waits: Vec<Duration> = (0..20).map(|_| one.next(WAIT_MAX)).collect();
        assert!(waits.iter().all(|wait| *wait == other.next(WAIT_MAX)));
        assert!(waits.iter().any(|wait| *wait != different.next(WAIT_MAX)));
    }

    #[test]
    fn the_jitter_is_even_over_the_whole_range() {
        let (mut first, mut whole) = ([0; 10], [0; 10]);
        let tenth = |wait: Duration, from: Duration, to: Duration| {
            ((wait - from).as_nanos() * 10 / (to - from).as_nanos()) as usize
        };
        for seed in 0..10_000 {
            let mut backoff = Backoff::new(None, seed);
            first[tenth(backoff.next(WAIT_MAX), RETRY_FLOOR, RETRY_FLOOR * 2)] += 1;
            (0..4).for_each(|_| _ = backoff.next(WAIT_MAX));
            whole[tenth(backoff.next(WAIT_MAX), RETRY_FLOOR, WAIT_MAX)] += 1;
        }
        for tenths in [first, whole] {
            assert!(tenths.iter().all(|count| (850..1_150).contains(count)), "{tenths:?}");
        }
    }

    /// Returns when each client tries again, up to `until`. All clients lost the server at time zero.
    fn attempts(first_seed: u64, until: Duration) -> Vec<Vec<Duration>> {
        let client = |seed| {
            let mut backoff = Backoff::new(None, seed);
            let next = |at: &Duration| Some(*at + backoff.next(WAIT_MAX));
            std::iter::successors(Some(Duration::ZERO), next).skip(1).take_while(|at| *at < until).collect()
        };
        (first_seed..first_seed + CLIENTS as u64).map(client).collect()
    }

    /// Returns the largest number of these moments that lie within one second.
    fn crowd(mut moments: Vec<Duration>) -> usize {
        moments.sort_unstable();
        let within = |first: &Duration| moments.partition_point(|at| *at < *first + Duration::from_secs(1));
        moments.iter().enumerate().map(|(before, first)| within(first) - before).max().unwrap_or(0)
    }

    /// If the waits come from a range shorter than 3 s, more than a third of the clients try in one
    /// second. So this test counts only attempts after the first 6.2 s. By then, all clients have reached the
    /// wait from the whole range.
    #[test]
    fn at_most_a_third_of_400_clients_try_in_one_second_late_in_an_outage() {
        let allowed = ms(6_200);
        for first_seed in (0..20).map(|trial| trial * 1_000_003) {
            let all = attempts(first_seed, Duration::from_secs(120));
            let late = all.iter().flatten().copied().filter(|at| *at >= allowed).collect();
            let crowd = crowd(late);
            assert!(crowd <= CLIENTS / 3, "{crowd} of {CLIENTS} tried in one second");
        }
    }

    #[test]
    fn every_client_tries_within_the_longest_wait_of_the_servers_return() {
        let all = attempts(1, Duration::from_secs(60));
        for back in (0..400).map(|tenth| ms(tenth * 100)) {
            let tries = |at: &Duration| *at >= back && *at <= back + WAIT_MAX;
            assert!(all.iter().all(|client| client.iter().any(tries)), "back after {back:?}");
        }
    }
}
