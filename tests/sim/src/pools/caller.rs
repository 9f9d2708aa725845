//! The caller. It repeats a refused request only at `Writable`, and checks that each refusal has a reason for as long as it lasts.

use std::collections::{BTreeMap, BTreeSet};
use std::simulated;
use std::time::{Duration, Instant};

use wakeful::{
    Completion, ConnectionId, Engine, Event, Host, Outbox, RequestId, SendError, Target, Unanswered,
};

use super::worker::Worker;
use super::{ABANDONED_TIME, CALLER, CALM_AT, Job, Ledger, Plan, SLACK};
use crate::names::{channel, mesh, number_of, rid};
use crate::node::{MILLI, SECOND};
use crate::run::draws::{below, between, one_in};
use crate::sessions::scene::roles::Role;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum To {
    Channel,
    Key(u8),
    Worker(usize),
}

pub struct Caller<'a> {
    plan: &'a Plan,
    ledger: &'a Ledger,
    /// Handles a node's requests to itself.
    own: Worker<'a>,
    pending: BTreeMap<RequestId, usize>,
    /// The connection to each worker, and when its state last changed.
    workers: BTreeMap<usize, (ConnectionId, u64)>,
    /// The targets that wait for `Writable`.
    refused: BTreeSet<To>,
    retries: Vec<To>,
    acts_at: u64,
    has_tried_members: bool,
    has_counted_places: bool,
}

impl<'a> Caller<'a> {
    pub fn new(plan: &'a Plan, ledger: &'a Ledger) -> Self {
        Self {
            plan,
            ledger,
            own: Worker::new(plan, ledger, false),
            pending: BTreeMap::new(),
            workers: BTreeMap::new(),
            refused: BTreeSet::new(),
            retries: Vec::new(),
            acts_at: 0,
            has_tried_members: false,
            has_counted_places: false,
        }
    }

    fn members(&self) -> std::ops::RangeInclusive<usize> {
        usize::from(!self.plan.is_mesh)..=self.plan.workers
    }

    fn call(&mut self, engine: &mut Engine, to: To) -> Result<RequestId, SendError> {
        let (mesh, channel) = (mesh(), channel());
        let (key, name);
        let target = match to {
            To::Channel if self.plan.is_mesh => Target::MeshChannel(&mesh, &channel),
            To::Channel => Target::Channel(&channel),
            To::Key(number) => {
                key = [number];
                if self.plan.is_mesh {
                    Target::MeshKeyed(&mesh, &channel, &key)
                } else {
                    Target::Keyed(&channel, &key)
                }
            }
            To::Worker(number) => {
                name = rid(number);
                if self.plan.is_mesh { Target::Node(&mesh, &name) } else { Target::Server(&channel, &name) }
            }
        };
        let number = self.ledger.borrow().len();
        let timeout = between(MILLI, if one_in(3) { 300 * MILLI } else { 5 * SECOND });
        let timeout = Duration::from_nanos(if simulated::now() < CALM_AT { timeout } else { 5 * SECOND });
        let sent = engine.request(target, &[&(number as u64).to_be_bytes()], timeout);
        match sent {
            Ok(request) => {
                let peer = engine.peer_of_request(request).expect("the request is pending");
                let connection = peer.connection();
                if number_of(peer.rid()) == CALLER {
                    self.workers.insert(CALLER, (connection, 0));
                }
                self.ledger.borrow_mut().push(Job {
                    connection,
                    made_at: simulated::now(),
                    ended: None,
                    is_unanswered: false,
                    answered_at: 0,
                });
                self.pending.insert(request, number);
            }
            Err(SendError::WouldBlock) => drop(self.refused.insert(to)),
            Err(error) => {
                assert!(matches!(error, SendError::RouteNotConnected(_)), "a request fails: {error}")
            }
        }
        sent
    }

    /// Checks that the members of each waiting target can all be at their limits.
    fn check_refusals(&self, engine: &Engine) {
        let jobs = self.ledger.borrow();
        let taken = |connection| {
            let own = || jobs.iter().filter(|job| job.connection == connection);
            let allows_trial = !own().any(Job::may_hold_up_trial);
            let may_be_stuck = !allows_trial && own().any(Job::may_be_overdue);
            if may_be_stuck { self.plan.limit } else { own().filter(|job| job.may_have_place()).count() }
        };
        let is_changing = self.workers.values().any(|(_, changed_at)| simulated::now() < changed_at + SLACK);
        let is_free = |worker: usize| {
            let connection = self.workers.get(&worker).map(|(connection, _)| *connection);
            connection.filter(|it| engine.takes_calls(*it, &channel())).map(|it| taken(it) < self.plan.limit)
        };
        for to in self.refused.iter().filter(|_| !is_changing) {
            let mut members = self.members().filter_map(is_free);
            let has_reason = match *to {
                To::Channel => !members.any(|is_free| is_free),
                // A moved key waits for a pending request, which may be at a member that takes no more.
                To::Key(_) => members.any(|is_free| !is_free) || self.plan.keeps_key_order,
                To::Worker(worker) => is_free(worker) != Some(true),
            };
            assert!(
                has_reason,
                "a request to {to:?} still waits at {} ns, although it has a place",
                simulated::now()
            );
        }
    }

    /// Makes requests to a member until one is refused. Returns how many it has taken.
    fn fill(&mut self, engine: &mut Engine, worker: usize) -> usize {
        assert!(!self.refused.contains(&To::Worker(worker)), "no `Writable` has come");
        (0..=self.plan.limit).filter(|_| self.call(engine, To::Worker(worker)).is_ok()).count()
    }

    /// Gives each member that needs one a trial.
    fn try_members(&mut self, engine: &mut Engine) {
        assert_eq!(self.refused, BTreeSet::new(), "no `Writable` has come");
        for worker in self.members() {
            assert_ne!(self.fill(engine, worker), 0, "worker {worker} gets no trial");
        }
        (self.has_tried_members, self.acts_at) = (true, simulated::now() + SECOND);
    }

    /// Checks that each member has exactly its places.
    fn count_places(&mut self, engine: &mut Engine) {
        for worker in self.members() {
            assert_eq!(
                self.fill(engine, worker),
                self.plan.limit,
                "worker {worker} has the wrong number of places"
            );
        }
        self.has_counted_places = true;
    }

    fn tick(&mut self, engine: &mut Engine) {
        self.check_refusals(engine);
        let now = simulated::now();
        self.acts_at = now + between(MILLI, 200 * MILLI);
        if now < CALM_AT {
            let worker = self.members().nth(below(self.members().count() as u64) as usize).unwrap();
            let to =
                [To::Channel, To::Channel, To::Key(below(4) as u8), To::Worker(worker)][below(4) as usize];
            if !self.refused.contains(&to) {
                let _ = self.call(engine, to);
            }
            let request = self.pending.keys().nth(below(self.pending.len() as u64) as usize);
            if let Some(request) = request.filter(|_| one_in(8)) {
                engine.cancel(*request);
            }
        } else if now > CALM_AT + 10 * SECOND + 2 * ABANDONED_TIME && !self.has_tried_members {
            self.try_members(engine);
        } else if self.has_tried_members && !self.has_counted_places {
            self.count_places(engine);
        }
    }
}

impl Host for Caller<'_> {
    fn on_event(&mut self, event: Event<'_>, outbox: &mut Outbox<'_>) {
        match event {
            Event::Request { .. } => self.own.on_event(event, outbox),
            Event::Ready { peer }
            | Event::StateChanged { peer, .. }
            | Event::Disconnected { peer, .. }
            | Event::Lost { peer, .. } => {
                self.workers.insert(number_of(peer.rid()), (peer.connection(), simulated::now()));
            }
            Event::Completed { request, outcome } => {
                let number = self.pending.remove(&request).expect("a request ends once");
                let is_abandoned =
                    matches!(outcome, Completion::Unanswered(Unanswered::TimedOut | Unanswered::Cancelled));
                self.ledger.borrow_mut()[number].ended = Some((simulated::now(), is_abandoned));
            }
            Event::Writable { peer, .. } => {
                let worker = peer.map(|peer| number_of(peer.rid()));
                let is_meant = |to: &To| match *to {
                    To::Channel => worker.is_none(),
                    To::Key(_) => true,
                    To::Worker(number) => worker == Some(number),
                };
                self.retries.extend(self.refused.extract_if(.., is_meant));
            }
            _ => {}
        }
    }
}

impl Role for Caller<'_> {
    fn act(&mut self, engine: &mut Engine) -> Option<Instant> {
        for to in std::mem::take(&mut self.retries).into_iter().filter(|_| simulated::now() < CALM_AT) {
            let _ = self.call(engine, to);
        }
        if simulated::now() >= self.acts_at {
            self.tick(engine);
        }
        self.own.act(engine).into_iter().chain([Instant::at(self.acts_at)]).min()
    }

    fn is_done(&self) -> bool {
        self.has_counted_places && self.pending.is_empty()
    }
}
