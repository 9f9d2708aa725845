//! `subscriber --once`: decides when the present state of all publishers has been printed.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use wakeful::{Endpoint, Engine, Event, IntentStatus, RouteState};
use wakeful_dns::Follower;

use crate::hosting::pace::Pace;
use crate::logger::with_flags;

/// How long the command waits for a publisher that is not ready.
const CONNECT_TIME_MAX: Duration = Duration::from_secs(10);
/// A review takes a snapshot, which would slow down a replay if each turn had one.
const REVIEW_INTERVAL: Duration = Duration::from_millis(5);

pub struct Once {
    /// The number of names after `--connect`. Some addresses of a name may be unreachable, such as those of one family.
    publishers_min: usize,
    caught_up: HashSet<Endpoint>,
    unsupported: Option<Endpoint>,
    deadline: Instant,
    reviews: Pace,
}

impl Once {
    pub fn new(names: usize) -> Self {
        let now = Instant::now();
        Self {
            publishers_min: names.max(1),
            caught_up: HashSet::new(),
            unsupported: None,
            deadline: now + CONNECT_TIME_MAX,
            reviews: Pace::new(now, REVIEW_INTERVAL),
        }
    }

    pub fn look_at(&mut self, event: &Event<'_>) {
        match event {
            Event::CaughtUp { publisher, .. } => _ = self.caught_up.insert(publisher.endpoint().clone()),
            Event::CatchUpUnsupported { publisher, .. } => {
                self.unsupported = Some(publisher.endpoint().clone());
            }
            _ => {}
        }
    }

    /// Returns whether the state is complete, or why it will not be.
    pub fn is_complete(
        &mut self,
        engine: &Engine,
        names: Option<&Follower>,
        now: Instant,
    ) -> Result<bool, String> {
        if let Some(endpoint) = &self.unsupported {
            return Err(format!(
                "the publisher at {endpoint} cannot tell when its state is complete; it needs the direct transport, no --classic, and no proxy in between"
            ));
        }
        if !self.reviews.is_due(now) {
            return Ok(false);
        }
        let mut missing = engine.snapshot().intents;
        missing.retain(|it| !self.caught_up.contains(&it.endpoint));
        // Two names may have the same address.
        let is_resolved = names.is_none_or(|it| it.unresolved().next().is_none());
        let needed = if missing.is_empty() && is_resolved { 1 } else { self.publishers_min };
        if self.caught_up.len() >= needed && missing.iter().all(|it| self.is_other_family(it)) {
            return Ok(true);
        }
        if now < self.deadline || missing.iter().any(|it| it.state == RouteState::Ready) {
            return Ok(false);
        }
        Err(match missing.first() {
            Some(intent) => {
                format!("the state is incomplete: {}", with_flags(intent))
            }
            None => "the state is incomplete: a publisher was not found".into(),
        })
    }

    /// Returns whether an address has failed, and all publishers were reached over the other version of IP.
    fn is_other_family(&self, intent: &IntentStatus) -> bool {
        let is_v6 = |endpoint: &Endpoint| endpoint.as_str().starts_with("tcp://[");
        intent.attempts_failed > 0 && self.caught_up.iter().all(|it| is_v6(it) != is_v6(&intent.endpoint))
    }
}
