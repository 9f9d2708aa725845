//! The time limits of waiting calls. The driver keeps them, so a call needs no timer of tokio, and can wait outside a runtime.
//!
//! They follow tokio's clock, like the other time limits of a task. The driver's own times are real.

use std::collections::BTreeMap;
use std::task::Waker;

use tokio::time::Instant;
use wakeful::internal::Ticket;

use crate::clock;
use crate::queue::Wakeups;

pub(crate) struct Deadlines {
    all: BTreeMap<(Instant, Ticket), Waker>,
    /// When the driver next does the layer's timed work by itself.
    pub(crate) armed: Option<std::time::Instant>,
    driver: wakeful::Waker,
}

impl Deadlines {
    pub(crate) fn new(driver: wakeful::Waker) -> Self {
        Self { all: BTreeMap::new(), armed: None, driver }
    }

    pub(crate) fn insert(&mut self, deadline: (Instant, Ticket), waker: &Waker) {
        self.all.insert(deadline, waker.clone());
        self.arm(real(deadline.0));
    }

    pub(crate) fn remove(&mut self, deadline: (Instant, Ticket)) {
        self.all.remove(&deadline);
    }

    /// Makes sure that the driver runs by this time.
    pub(crate) fn arm(&mut self, at: std::time::Instant) {
        if self.armed.is_none_or(|armed| at < armed) {
            self.armed = Some(at);
            self.driver.wake();
        }
    }

    pub(crate) fn due_at(&self) -> Option<std::time::Instant> {
        self.all.keys().next().map(|(at, _)| real(*at))
    }

    pub(crate) fn expire(&mut self, wakeups: &mut Wakeups) {
        let now = Instant::now();
        while let Some(first) = self.all.first_entry().filter(|first| first.key().0 <= now) {
            wakeups.push(first.remove());
        }
    }
}

fn real(at: Instant) -> std::time::Instant {
    clock::now() + at.saturating_duration_since(Instant::now())
}
