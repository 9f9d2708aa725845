//! A worker, which takes any time for a job, and ends it in any way.

use std::simulated;
use std::time::Instant;

use wakeful::{ConnectionId, DeclineReason, Engine, Event, Host, Outbox, ReplyToken};

use super::{CALM_AT, Ledger, Plan};
use crate::names::number_in;
use crate::node::{MILLI, SECOND};
use crate::run::draws::{below, between, one_in};
use crate::sessions::scene::roles::Role;

struct Held {
    number: usize,
    token: ReplyToken,
    connection: ConnectionId,
    done_at: u64,
}

pub struct Worker<'a> {
    plan: &'a Plan,
    ledger: &'a Ledger,
    held: Vec<Held>,
    caller: Option<ConnectionId>,
    /// When it next drains, resumes or closes its connection.
    changes_at: Option<u64>,
    is_draining: bool,
}

impl<'a> Worker<'a> {
    pub fn new(plan: &'a Plan, ledger: &'a Ledger, has_changes: bool) -> Self {
        let changes_at = has_changes.then(|| between(SECOND, 20 * SECOND));
        Self { plan, ledger, held: Vec::new(), caller: None, changes_at, is_draining: false }
    }

    fn finish(&self, Held { number, token, .. }: Held, engine: &mut Engine) {
        let job = &mut self.ledger.borrow_mut()[number];
        (job.is_unanswered, job.answered_at) = (false, simulated::now());
        match below(8) {
            0 if simulated::now() < CALM_AT => {
                job.is_unanswered = engine.request_status(&token).is_some_and(|status| !status.is_expired());
                engine.forget(token);
            }
            1 => drop(engine.decline(token, DeclineReason::Rejected)),
            _ => drop(engine.reply(token, &[])),
        }
    }

    fn change(&mut self, engine: &mut Engine) {
        if std::mem::take(&mut self.is_draining) {
            engine.resume_registration(&self.plan.registration()).unwrap();
        } else if let Some(caller) = self.caller.filter(|_| one_in(2)) {
            engine.close(caller);
        } else {
            engine.drain_registration(&self.plan.registration(), None).unwrap();
            self.is_draining = true;
        }
        let next = simulated::now() + between(MILLI, if self.is_draining { 3 * SECOND } else { 20 * SECOND });
        self.changes_at = (self.is_draining || next < CALM_AT).then_some(next);
    }
}

impl Host for Worker<'_> {
    fn on_event(&mut self, event: Event<'_>, _: &mut Outbox<'_>) {
        match event {
            Event::Ready { peer } => self.caller = Some(peer.connection()),
            Event::Request { peer, token, parts, .. } => {
                let number = number_in(parts.get(0).unwrap()).unwrap() as usize;
                let is_long = one_in(12) && simulated::now() < CALM_AT;
                let time = if is_long { between(SECOND, 25 * SECOND) } else { below(300 * MILLI) };
                let connection = peer.connection();
                self.held.push(Held {
                    number,
                    token: token.claim(),
                    connection,
                    done_at: simulated::now() + time,
                });
                let jobs = &mut *self.ledger.borrow_mut();
                jobs[number].is_unanswered = true;
                let open = self
                    .held
                    .iter()
                    .filter(|it| it.connection == connection && jobs[it.number].must_have_place());
                assert!(open.count() <= self.plan.limit, "request {number} exceeds the limit of its worker");
            }
            _ => {}
        }
    }
}

impl Role for Worker<'_> {
    fn act(&mut self, engine: &mut Engine) -> Option<Instant> {
        let now = simulated::now();
        for held in self.held.extract_if(.., |held| held.done_at <= now).collect::<Vec<_>>() {
            self.finish(held, engine);
        }
        if self.changes_at.is_some_and(|at| at <= now) {
            self.change(engine);
        }
        self.held.iter().map(|held| held.done_at).chain(self.changes_at).min().map(Instant::at)
    }

    fn is_done(&self) -> bool {
        true
    }
}
