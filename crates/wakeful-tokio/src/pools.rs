//! The requests that wait for a place at a member of a pool. The library's `WaitQueue` decides their order, and this module wakes their
//! futures.
//!
//! As in `lines.rs`, a future that is woken and not polled loses its position until its next poll.

use std::task::Waker;
use std::time::Instant;

use wakeful::internal::{Ticket, WaitQueue};
use wakeful::{Engine, Target};

use crate::clock;
use crate::lines::TIMEOUT;
use crate::queue::Wakeups;

pub(crate) struct Waiter {
    waker: Waker,
    /// For how many looks it was woken and not polled.
    woken: Option<u8>,
}

impl Waiter {
    fn wake(&mut self, wakeups: &mut Wakeups) {
        if self.woken.is_none() {
            self.woken = Some(0);
            wakeups.push(self.waker.clone());
        }
    }
}

pub(crate) struct Pools {
    pub(crate) queue: WaitQueue<Waiter>,
    /// When to look for futures that are not polled.
    pub(crate) due_at: Option<Instant>,
    driver: wakeful::Waker,
}

impl Pools {
    pub(crate) fn new(driver: wakeful::Waker) -> Self {
        Self { queue: WaitQueue::default(), due_at: None, driver }
    }

    /// Lets a request wait, if its target is a pool.
    pub(crate) fn join(
        &mut self,
        engine: &Engine,
        to: Target<'_>,
        ticket: Option<Ticket>,
        waker: &Waker,
    ) -> Option<Ticket> {
        self.queue.join(engine, to, ticket, Waiter { waker: waker.clone(), woken: None })
    }

    pub(crate) fn leave(&mut self, ticket: Ticket, wakeups: &mut Wakeups) {
        self.queue.leave(ticket);
        self.wake_next(wakeups);
    }

    /// Wakes the request that may try now, if there is one.
    pub(crate) fn wake_next(&mut self, wakeups: &mut Wakeups) {
        let Some(next) = self.queue.next().and_then(|ticket| self.queue.waiter(ticket)) else { return };
        next.wake(wakeups);
        if self.due_at.is_none() && self.queue.len() > 1 {
            self.due_at = Some(clock::now() + TIMEOUT.1);
            self.driver.wake();
        }
    }

    /// Takes a look. After a forgotten future all are woken, so that other forgotten ones lose their positions together.
    pub(crate) fn drop_forgotten(&mut self, wakeups: &mut Wakeups) {
        let before = self.queue.len();
        self.queue.retain(|waiter| {
            waiter.woken = waiter.woken.map(|looks| looks + 1);
            waiter.woken < Some(TIMEOUT.0)
        });
        if self.queue.len() < before {
            self.queue.waiters().for_each(|waiter| waiter.wake(wakeups));
        }
        self.due_at = None;
        self.wake_next(wakeups);
    }
}
