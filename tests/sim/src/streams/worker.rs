//! A worker. It repeats a refused piece only at its `Writable`, and some of its jobs end only at `GivenUp`.

use std::collections::BTreeMap;
use std::simulated;
use std::time::Instant;

use wakeful::{
    ConnectionId, DeclineReason, Engine, Event, Host, Outbox, ReplyId, ReplyToken, SendError, Unclaimed,
};

use super::{CALM_AT, LONG, Ledger, Plan, label};
use crate::names::number_in;
use crate::node::{MILLI, SECOND};
use crate::run::draws::{below, between, one_in};
use crate::sessions::scene::roles::Role;

struct Held {
    number: usize,
    token: ReplyToken,
    connection: ConnectionId,
    /// The most bytes of a piece, and how many pieces are to come.
    bytes_max: u64,
    pieces: u64,
    is_watched: bool,
    /// Whether it gets no answer, but waits until its caller has given up.
    is_endless: bool,
    /// When it goes on, unless it waits for an event.
    acts_at: Option<u64>,
}

pub struct Worker<'a> {
    plan: &'a Plan,
    ledger: &'a Ledger,
    held: BTreeMap<ReplyId, Held>,
    /// The jobs since it last closed its connection.
    taken: Vec<usize>,
    caller: Option<ConnectionId>,
    /// When it next drains, resumes, leaves or closes its connection.
    changes_at: Option<u64>,
    is_draining: bool,
    is_leaving: bool,
}

impl<'a> Worker<'a> {
    pub fn new(plan: &'a Plan, ledger: &'a Ledger, has_changes: bool) -> Self {
        let changes_at = has_changes.then(|| between(100 * MILLI, CALM_AT));
        Self {
            plan,
            ledger,
            held: BTreeMap::new(),
            taken: Vec::new(),
            caller: None,
            changes_at,
            is_draining: false,
            is_leaving: false,
        }
    }

    fn take(
        &mut self,
        number: usize,
        connection: ConnectionId,
        token: Unclaimed<'_>,
        outbox: &mut Outbox<'_>,
    ) {
        let jobs = &mut *self.ledger.borrow_mut();
        let job = &mut jobs[number];
        assert_eq!(token.status().is_streamed, job.is_streamed);
        assert!(!std::mem::replace(&mut job.is_taken, true), "request {number} has come twice");
        job.is_cut = self.caller != Some(connection) && self.plan.has_changes && !outbox.is_ready(connection);
        self.taken.push(number);
        let (token, is_watched) = (token.claim(), one_in(2));
        if is_watched {
            outbox.watch_request(&token);
        }
        let (bytes_max, pieces_max) =
            [(100, 600), (5_000, 400), (100_000, 20), (1_200_000, 3)][below(4) as usize];
        let held = Held {
            number,
            token,
            connection,
            bytes_max,
            pieces: if job.is_streamed { below(pieces_max) } else { 0 },
            is_watched,
            is_endless: is_watched && job.is_brief && one_in(2),
            acts_at: Some(simulated::now() + below(100 * MILLI)),
        };
        self.held.insert(held.token.id(), held);
        let open = self.held.values().filter(|it| it.connection == connection && !jobs[it.number].has_ended);
        assert!(
            open.count() as u32 <= self.plan.limit.unwrap_or(u32::MAX),
            "request {number} exceeds the limit"
        );
    }

    /// Sends a run of pieces, or the answer. Returns the job unless it has ended.
    fn work(&self, held: Held, engine: &mut Engine) -> Option<Held> {
        let (job, now) = (&mut self.ledger.borrow_mut()[held.number], simulated::now());
        let token = if one_in(3) { engine.check_request(held.token)? } else { held.token };
        let mut held = Held { token, acts_at: None, ..held };
        for _ in 0..between(1, 300).min(held.pieces) {
            let body = vec![0; below(held.bytes_max) as usize];
            match engine.send_piece(&held.token, &[&label(held.number, job.sent.pieces), &body]) {
                Ok(()) => {
                    let unread = job.sent.bytes - job.received.bytes;
                    assert!(
                        unread < job.received.window(),
                        "stream {} sends with {unread} bytes unread",
                        held.number
                    );
                    job.sent.add(body.len());
                    held.pieces -= 1;
                }
                Err(SendError::WouldBlock) => return Some(held),
                Err(SendError::RequestGone) => {
                    assert!(job.has_ended || job.is_cut, "the caller of stream {} still waits", held.number);
                    return None;
                }
                Err(error) => panic!("a piece fails: {error}"),
            }
        }
        if held.pieces > 0 {
            return Some(Held { acts_at: Some(now + below(100 * MILLI)), ..held });
        }
        if held.is_endless {
            return Some(held);
        }
        let answered = if one_in(8) {
            engine.decline(held.token, DeclineReason::Rejected)
        } else {
            engine.reply(held.token, &[])
        };
        let refused = answered.err().filter(|refused| refused.error == SendError::WouldBlock)?;
        Some(Held { token: refused.token, acts_at: Some(now + 10 * MILLI), ..held })
    }

    fn change(&mut self, engine: &mut Engine) {
        if std::mem::take(&mut self.is_draining) {
            engine.resume_registration(&self.plan.registration()).unwrap();
        } else if let Some(caller) = self.caller.take_if(|_| one_in(2)) {
            engine.close(caller);
            for number in self.taken.drain(..) {
                self.ledger.borrow_mut()[number].is_cut = true;
            }
        } else if one_in(2) {
            engine.drain(LONG).unwrap();
            self.is_leaving = true;
            return;
        } else {
            engine.drain_registration(&self.plan.registration(), None).unwrap();
            self.is_draining = true;
        }
        let next = simulated::now() + between(MILLI, 3 * SECOND);
        self.changes_at = (self.is_draining || next < CALM_AT).then_some(next);
    }
}

impl Host for Worker<'_> {
    fn on_event(&mut self, event: Event<'_>, outbox: &mut Outbox<'_>) {
        match event {
            Event::Ready { peer } => self.caller = Some(peer.connection()),
            Event::Request { peer, token, parts, .. } => {
                let number = number_in(parts.get(0).unwrap()).unwrap() as usize;
                self.take(number, peer.connection(), token, outbox);
            }
            Event::Writable { reply: Some(reply), .. } => {
                if let Some(held) = self.held.get_mut(&reply) {
                    held.acts_at = Some(0);
                }
            }
            Event::GivenUp { reply, .. } => {
                let Some(Held { number, token, is_watched, .. }) = self.held.remove(&reply) else { return };
                let job = &self.ledger.borrow()[number];
                // The record of a time-out can arrive before the caller's host has its event.
                let has_reason = job.has_ended || job.is_cut || job.is_brief;
                assert!(is_watched && has_reason, "request {number} is given up: {job:?}");
                outbox.forget(token);
            }
            Event::Lost { peer, .. } => {
                let is_left = |held: &Held| held.is_watched && held.connection == peer.connection();
                assert!(!self.held.values().any(is_left), "a loss has overtaken `GivenUp`");
            }
            Event::Stopped { .. } => self.is_leaving = false,
            _ => {}
        }
    }
}

impl Role for Worker<'_> {
    fn act(&mut self, engine: &mut Engine) -> Option<Instant> {
        let now = simulated::now();
        let due =
            Vec::from_iter(self.held.extract_if(.., |_, held| held.acts_at.is_some_and(|at| at <= now)));
        for (reply, held) in due {
            let left = self.work(held, engine);
            self.held.extend(left.map(|held| (reply, held)));
        }
        if self.changes_at.take_if(|at| *at <= now).is_some() {
            self.change(engine);
        }
        self.held.values().filter_map(|held| held.acts_at).chain(self.changes_at).min().map(Instant::at)
    }

    fn is_done(&self) -> bool {
        self.held.is_empty() && !self.is_leaving
    }
}
