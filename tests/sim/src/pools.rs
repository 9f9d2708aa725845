//! Plays a caller with `requests_per_member_max`, and its workers. Jobs are cancelled, time out or are forgotten, while workers drain,
//! resume and lose their connections. No worker may get more than its limit, and no place may stay away.

mod caller;
mod worker;

use std::cell::RefCell;
use std::simulated;

use mio::tcp;
use wakeful::{Client, ConnectionId, Lanes, MeshNode, Registration, Server, Transport, Weight};

use self::caller::Caller;
use self::worker::Worker;
use crate::drains::draw_budget;
use crate::names::{channel, endpoint, mesh, rid};
use crate::node::{MILLI, SECOND};
use crate::run::Outcome;
use crate::run::draws::{MICRO, between, one_in};
use crate::sessions::scene::roles::Role;
use crate::sessions::scene::{Scene, bind};

const CALLER: usize = 0;
/// How long after its caller has given up a request's place takes no trial, and the time between two trials.
const ABANDONED_TIME: u64 = 15 * SECOND;
/// Within this time, a record has arrived and has had its effect.
const SLACK: u64 = 200 * MILLI;
/// Until then the caller makes calls, and workers come and go.
const CALM_AT: u64 = 40 * SECOND;

#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "the choices are independent")]
struct Plan {
    transport: Transport,
    /// In a mesh, the caller is a worker too.
    is_mesh: bool,
    workers: usize,
    limit: usize,
    has_fewest_pending: bool,
    keeps_key_order: bool,
    has_changes: bool,
}

impl Plan {
    fn registration(&self) -> Registration {
        if self.is_mesh { Registration::MeshNode(mesh()) } else { Registration::Server(channel()) }
    }
}

/// What has become of a request. All times are those of the run.
#[derive(Debug)]
struct Job {
    /// The caller's connection to the worker.
    connection: ConnectionId,
    made_at: u64,
    /// When the caller got its outcome, and whether that was a time-out or a cancellation.
    ended: Option<(u64, bool)>,
    /// Whether the worker's host has it, or has forgotten it while its caller still waited.
    is_unanswered: bool,
    answered_at: u64,
}

impl Job {
    /// Returns whether the request must still have its place, given that its worker has not answered.
    fn must_have_place(&self) -> bool {
        self.ended
            .is_none_or(|(at, is_abandoned)| is_abandoned && simulated::now() + SLACK < at + ABANDONED_TIME)
    }

    /// Returns whether the request may still have its place, or has lost it so lately that `Writable` may be to come.
    fn may_have_place(&self) -> bool {
        let Some((at, is_abandoned)) = self.ended else { return true };
        let until = match (is_abandoned, self.is_unanswered) {
            (false, _) => at,
            (true, false) => self.answered_at.clamp(at, at + ABANDONED_TIME),
            (true, true) => at + ABANDONED_TIME,
        };
        simulated::now() < until + SLACK
    }

    /// Returns whether the caller may still lack the answer to this request, which it has given up.
    fn may_be_overdue(&self) -> bool {
        self.ended.is_some_and(|(_, is_abandoned)| is_abandoned)
            && (self.is_unanswered || simulated::now() < self.answered_at + SLACK)
    }

    /// Returns whether it is so recent that, if it was a trial, no other may follow yet.
    fn may_hold_up_trial(&self) -> bool {
        simulated::now() < self.made_at + ABANDONED_TIME + SLACK
    }
}

/// All requests, by their numbers.
type Ledger = RefCell<Vec<Job>>;

/// Plays the run of the present seed.
pub fn run(transport: Transport) -> Outcome {
    let plan = Plan {
        transport,
        is_mesh: one_in(2),
        workers: between(1, 4) as usize,
        limit: if one_in(2) { 1 } else { between(2, 4) as usize },
        has_fewest_pending: one_in(3),
        keeps_key_order: one_in(3),
        has_changes: !one_in(4),
    };
    Outcome::of_scene(&plan, play)
}

fn play(plan: &Plan) {
    tcp::with(|network| {
        network.buffer_bytes = 64 << 10;
        network.latency_max = between(50 * MICRO, 5 * MILLI);
    });
    let (ledger, mut scene) = (Ledger::default(), Scene::on(plan.transport));
    let node = |number| MeshNode::new(mesh(), rid(number)).serve(channel(), Weight::new(100).unwrap());
    macro_rules! calling {
        ($end:expr, $dial:path) => {{
            let end =
                (1..=plan.workers).map(endpoint).fold($end, $dial).requests_per_member_max(plan.limit as u32);
            let end =
                if plan.has_fewest_pending { end.balancing(wakeful::Balancing::FewestPending) } else { end };
            if plan.keeps_key_order { end.keep_key_order() } else { end }
        }};
    }
    let engine = &mut scene.start(draw_budget()).engine;
    if plan.is_mesh {
        engine.join(calling!(node(CALLER), MeshNode::peer)).unwrap();
    } else {
        engine.connect(calling!(Client::new(channel(), rid(CALLER)), Client::server)).unwrap();
    }
    for number in 1..=plan.workers {
        let engine = &mut scene.start(draw_budget()).engine;
        if plan.is_mesh {
            engine
                .join(
                    node(number)
                        .listen(Lanes { application: bind(number, 5000), completion: bind(number, 5001) }),
                )
                .unwrap();
        } else {
            engine.serve(Server::new(channel(), rid(number), bind(number, 5000))).unwrap();
        }
    }
    let mut caller = Caller::new(plan, &ledger);
    let mut workers: Vec<_> =
        (0..plan.workers).map(|_| Worker::new(plan, &ledger, plan.has_changes)).collect();
    let mut roles: Vec<&mut dyn Role> = vec![&mut caller];
    roles.extend(workers.iter_mut().map(|worker| worker as &mut dyn Role));
    scene.play(&mut roles, 4 * CALM_AT);
}
