//! The caller. It checks each piece, and that each end has a reason.

use std::collections::BTreeMap;
use std::simulated;
use std::time::{Duration, Instant};

use wakeful::{
    Completion, DeclineReason, Engine, Event, Host, Outbox, Parts, Pressure, RequestId, SendError, Target,
    Unanswered,
};

use super::worker::Worker;
use super::{CALM_AT, Count, Job, LONG, Ledger, Plan, label};
use crate::names::{channel, mesh};
use crate::node::{MILLI, SECOND};
use crate::run::draws::{below, between, one_in};
use crate::sessions::scene::roles::Role;

struct Pending {
    number: usize,
    /// What had come when its pause began, and the end of that pause.
    pause: Option<(Count, u64)>,
}

pub struct Caller<'a> {
    plan: &'a Plan,
    ledger: &'a Ledger,
    /// Handles a node's requests to itself.
    own: Worker<'a>,
    pending: BTreeMap<RequestId, Pending>,
    acts_at: Option<u64>,
    is_draining: bool,
}

impl<'a> Caller<'a> {
    pub fn new(plan: &'a Plan, ledger: &'a Ledger) -> Self {
        let own = Worker::new(plan, ledger, false);
        Self { plan, ledger, own, pending: BTreeMap::new(), acts_at: Some(0), is_draining: false }
    }

    fn call(&mut self, engine: &mut Engine) {
        let (mesh, channel, key) = (mesh(), channel(), [below(4) as u8]);
        let target = match (self.plan.is_mesh, one_in(3)) {
            (true, true) => Target::MeshKeyed(&mesh, &channel, &key),
            (true, false) => Target::MeshChannel(&mesh, &channel),
            (false, true) => Target::Keyed(&channel, &key),
            (false, false) => Target::Channel(&channel),
        };
        let job = Job { is_streamed: !one_in(5), is_brief: one_in(3), ..Job::default() };
        let timeout = if job.is_brief { Duration::from_nanos(between(MILLI, SECOND)) } else { LONG };
        let number = self.ledger.borrow().len();
        let parts: [&[u8]; 2] =
            [&(number as u64).to_be_bytes(), &vec![0; if one_in(6) { 100_000 } else { 0 }]];
        let sent = if job.is_streamed {
            engine.request_stream(target, &parts, timeout)
        } else {
            engine.request(target, &parts, timeout)
        };
        match sent {
            Ok(request) => {
                self.ledger.borrow_mut().push(job);
                self.pending.insert(request, Pending { number, pause: None });
                // One that waits behind others is withdrawn, and so moves the positions of the later ones.
                if one_in(6) {
                    self.cancel(engine, request);
                }
            }
            Err(SendError::WouldBlock | SendError::RouteNotConnected(_)) => {}
            Err(error) => panic!("a request fails: {error}"),
        }
    }

    fn cancel(&self, engine: &mut Engine, request: RequestId) {
        engine.cancel(request);
        self.ledger.borrow_mut()[self.pending[&request].number].has_ended = true;
    }

    fn tick(&mut self, engine: &mut Engine, now: u64) {
        for _ in 0..if one_in(8) { 8 } else { 1 } {
            self.call(engine);
        }
        let Some((&request, pending)) = ({
            let at = below(self.pending.len() as u64) as usize;
            self.pending.iter_mut().nth(at)
        }) else {
            return;
        };
        if one_in(6) {
            self.cancel(engine, request);
        } else if pending.pause.is_none() && engine.set_stream_pressure(request, Pressure::Paused) {
            // Some pauses outlast the time for a verdict.
            let time = between(MILLI, if one_in(20) { 20 * SECOND } else { SECOND });
            pending.pause = Some((self.ledger.borrow()[pending.number].received, now + time));
        }
    }

    fn on_piece(&self, request: RequestId, parts: Parts<'_>) {
        let Pending { number, pause } = *self.pending.get(&request).expect("a piece follows its end");
        let job = &mut self.ledger.borrow_mut()[number];
        assert!(!job.has_ended, "a piece of request {number} follows its cancellation");
        assert_eq!(parts.get(0), Some(&label(number, job.received.pieces)[..]), "a piece is out of order");
        if let Some((before, _)) = pause {
            let in_pause = job.received.bytes - before.bytes;
            assert!(in_pause < before.window(), "stream {number} has brought {in_pause} bytes in its pause");
        }
        job.received.add(parts.get(1).unwrap().len());
    }

    fn on_end(&mut self, request: RequestId, outcome: Completion<'_>) {
        let Pending { number, .. } = self.pending.remove(&request).expect("a request ends once");
        let job = &mut self.ledger.borrow_mut()[number];
        let has_reason = match outcome {
            Completion::Reply(_) | Completion::Declined(DeclineReason::Rejected) => job.received == job.sent,
            // These promise that a repeat is safe.
            Completion::Declined(DeclineReason::ShuttingDown | DeclineReason::CapacityExceeded) => {
                job.sent.pieces == 0
            }
            Completion::Declined(DeclineReason::DeadlineExceeded)
            | Completion::Unanswered(Unanswered::TimedOut) => job.is_brief,
            Completion::Unanswered(Unanswered::Cancelled) => job.has_ended,
            Completion::Unanswered(Unanswered::RouteLost) => {
                job.is_cut || self.plan.has_changes && !job.is_taken
            }
            _ => false,
        };
        assert!(has_reason, "request {number} ends as {outcome:?}: {job:?}");
        job.has_ended = true;
    }
}

impl Host for Caller<'_> {
    fn on_event(&mut self, event: Event<'_>, outbox: &mut Outbox<'_>) {
        match event {
            Event::Piece { request, parts, .. } => self.on_piece(request, parts),
            Event::Completed { request, outcome } => self.on_end(request, outcome),
            Event::Stopped { is_complete, .. } => {
                assert!(is_complete || self.plan.has_changes, "the caller's drain is incomplete");
                self.is_draining = false;
            }
            event => self.own.on_event(event, outbox),
        }
    }
}

impl Role for Caller<'_> {
    fn act(&mut self, engine: &mut Engine) -> Option<Instant> {
        let now = simulated::now();
        for (request, pending) in &mut self.pending {
            if pending.pause.take_if(|(_, end)| *end <= now).is_some() {
                engine.set_stream_pressure(*request, Pressure::Running);
            }
        }
        if self.acts_at.take_if(|at| *at <= now).is_some() {
            self.tick(engine, now);
            self.acts_at = (now < CALM_AT).then(|| now + between(MILLI, 300 * MILLI));
            if self.acts_at.is_none() && self.plan.caller_drains {
                engine.drain(LONG).unwrap();
                self.is_draining = true;
            }
        }
        let pauses = self.pending.values().filter_map(|pending| Some(pending.pause?.1));
        pauses.chain(self.acts_at).map(Instant::at).chain(self.own.act(engine)).min()
    }

    fn is_done(&self) -> bool {
        self.acts_at.is_none() && !self.is_draining && self.pending.is_empty() && self.own.is_done()
    }
}
