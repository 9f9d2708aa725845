//! Decides whether a node that a signal has stopped has left accepted work undone.

use wakeful::{Counters, Unfinished};

/// What `Event::Stopped` has told.
#[derive(Clone, Copy)]
pub struct Stop {
    pub unfinished: Unfinished,
    pub is_complete: bool,
}

impl Stop {
    /// Fails if the counters show that the stop has cut records off. Whatever may still arrive is no failure.
    pub fn check(self, at_signal: &Counters, at_end: &Counters) -> Result<(), String> {
        let growth = |counter: fn(&Counters) -> u64| counter(at_end).saturating_sub(counter(at_signal));
        // Replies count as unhandled too, but this node's own requests are no work that it has accepted.
        let calls = growth(|it| it.unhandled).saturating_sub(self.unfinished.requests as u64);
        let published = growth(|it| it.published_missed).saturating_add(growth(|it| it.published_dropped));
        match (calls + self.unfinished.replies as u64).saturating_add(published) {
            lost @ 1.. if !self.is_complete => Err(format!("the stop has cut off at least {lost} records")),
            _ => Ok(()),
        }
    }
}
