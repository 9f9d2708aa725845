//! The publisher of a [feed](super). It floods some topics until `try_publish` has taken all records of the others, and
//! then ends.

use std::cell::RefCell;
use std::simulated;
use std::time::Instant;

use wakeful::{Engine, Event, Host, Outbox, Publisher, SendError, Server};

use super::{LOSSLESS_TOPICS, Ledger, Plan, SOURCE, TICK, TOPICS, calls};
use crate::drains::draw_budget;
use crate::names::{channel, rid};
use crate::node::{MILLI, SECOND};
use crate::promises::Expected;
use crate::run::draws::{below, between, one_in};
use crate::sessions::scene::roles::Role;
use crate::sessions::scene::{Scene, bind};

/// The longest wait for `Writable`. It covers the restart of a reader with its backlog.
const REFUSAL_TIME_MAX: u64 = 60 * SECOND;

pub(super) struct Source<'a> {
    plan: &'a Plan,
    ledger: &'a RefCell<Ledger>,
    expected: Expected,
    lossless_left: u32,
    /// Since when it waits for `Writable`.
    refused_at: Option<u64>,
    acts_at: u64,
    is_leaving: bool,
}

impl<'a> Source<'a> {
    pub(super) fn start(scene: &mut Scene, plan: &'a Plan, ledger: &'a RefCell<Ledger>) -> Self {
        let publisher = plan
            .ends
            .publisher
            .publisher(Publisher::new(channel(), bind(SOURCE, 5000)))
            .require_subscribers(if plan.requires_all { plan.readers as u32 } else { 0 });
        let node = scene.start(draw_budget());
        node.engine.bind_publisher(plan.bound.apply(publisher)).unwrap();
        node.engine.serve(Server::new(calls(), rid(SOURCE), bind(SOURCE, 5001))).unwrap();
        node.pace = (if one_in(2) { 0 } else { below(100 * MILLI) }, 0..u64::MAX);
        let expected = node.promises.expected.clone();
        Self {
            plan,
            ledger,
            expected,
            lossless_left: plan.lossless,
            refused_at: None,
            acts_at: 0,
            is_leaving: false,
        }
    }

    /// Publishes a record on this topic, by the call that the topic is for.
    fn publish(&self, outbox: &mut Outbox<'_>, topic: usize) -> Result<(), SendError> {
        let payload = vec![0; between(1, self.plan.record_bytes_max) as usize];
        let call = if topic < LOSSLESS_TOPICS { Outbox::try_publish } else { Outbox::publish };
        call(outbox, &channel(), TOPICS[topic], &[&payload])?;
        self.ledger.borrow_mut().accepted[topic] += 1;
        Ok(())
    }

    fn offer_lossless(&mut self, outbox: &mut Outbox<'_>) {
        for _ in 0..below(6) {
            if self.lossless_left == 0 || self.refused_at.is_some() {
                return;
            }
            match self.publish(outbox, below(LOSSLESS_TOPICS as u64) as usize) {
                Ok(()) => self.lossless_left -= 1,
                Err(SendError::WouldBlock) => self.refused_at = Some(simulated::now()),
                Err(error) => panic!("{error}"),
            }
        }
    }
}

impl Host for Source<'_> {
    fn on_event(&mut self, event: Event<'_>, outbox: &mut Outbox<'_>) {
        match event {
            Event::Writable { .. } => {
                self.refused_at = None;
                // The flood may also get ahead of the retry.
                if one_in(2) {
                    self.offer_lossless(outbox);
                }
            }
            Event::Request { token, .. } => _ = outbox.reply(token, &[]),
            Event::Stopped { .. } => {
                let ledger = &mut *self.ledger.borrow_mut();
                ledger.has_source_stopped = true;
                ledger.has_incomplete_drain |= !outbox.is_drain_complete();
            }
            _ => {}
        }
    }
}

impl Role for Source<'_> {
    fn act(&mut self, engine: &mut Engine) -> Option<Instant> {
        let now = simulated::now();
        if self.is_done() {
            return None;
        }
        if now < self.acts_at {
            return Some(Instant::at(self.acts_at));
        }
        self.acts_at = now + TICK;
        assert!(self.refused_at.is_none_or(|at| now - at < REFUSAL_TIME_MAX), "`try_publish` starves");
        // One marker may exceed the bound.
        let queued_max = 2 * self.plan.bound.length() + 1;
        let snapshot = engine.snapshot();
        assert!(
            self.is_leaving || snapshot.subscribers.iter().all(|it| it.queued <= queued_max),
            "{snapshot}"
        );

        if self.is_leaving && self.plan.has_resumes && one_in(20) {
            self.is_leaving = engine.resume().is_err();
            if !self.is_leaving {
                self.expected.stop_at(None);
                self.lossless_left = between(1, 20) as u32;
            }
        } else if !self.is_leaving && self.lossless_left == 0 {
            self.is_leaving = true;
            self.plan.leave(engine, &self.expected);
        }
        if !self.is_leaving {
            let outbox = &mut engine.outbox();
            for _ in 0..below(self.plan.burst_max + 1) {
                let topic = LOSSLESS_TOPICS + below((TOPICS.len() - LOSSLESS_TOPICS) as u64) as usize;
                self.publish(outbox, topic).unwrap();
            }
            self.offer_lossless(outbox);
        }
        Some(Instant::at(self.acts_at))
    }

    fn is_done(&self) -> bool {
        self.ledger.borrow().has_source_stopped
    }
}
