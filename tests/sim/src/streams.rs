//! Plays streamed replies between a caller and its workers. Streams are paused, are cancelled and time out, while both ends drain, and
//! workers shed load and close their connections. Each host acts only when its engine tells it to, so a missing event stops the run.

mod caller;
mod worker;

use std::cell::RefCell;
use std::time::Duration;

use mio::tcp;
use wakeful::{Client, Lanes, MeshNode, Registration, Server, Transport, Weight};

use self::caller::Caller;
use self::worker::Worker;
use crate::drains::draw_budget;
use crate::names::{channel, endpoint, mesh, rid};
use crate::node::{MILLI, SECOND};
use crate::run::draws::{MICRO, between, one_in};
use crate::run::{Outcome, begin};
use crate::sessions::scene::roles::Role;
use crate::sessions::scene::{Scene, bind};

const CALLER: usize = 0;
const WINDOW: u64 = 256 << 10;
/// Until then the caller makes calls, and workers come and go.
const CALM_AT: u64 = 6 * SECOND;
/// All streams have ended by then. No long time-out and no deadline of a drain comes earlier.
const ENDS_AT: u64 = 90 * SECOND;
const LONG: Duration = Duration::from_nanos(2 * ENDS_AT);

#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "the choices are independent")]
struct Plan {
    transport: Transport,
    /// In a mesh, the caller is a worker too.
    is_mesh: bool,
    workers: usize,
    /// The caller's `requests_per_member_max`.
    limit: Option<u32>,
    keeps_key_order: bool,
    /// Whether workers shed the requests that have waited for 50 ms.
    sheds_early: bool,
    has_short_queues: bool,
    has_changes: bool,
    caller_drains: bool,
}

impl Plan {
    fn registration(&self) -> Registration {
        if self.is_mesh { Registration::MeshNode(mesh()) } else { Registration::Server(channel()) }
    }
}

/// How many pieces have passed one end, and the bytes of their parts.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
struct Count {
    pieces: u64,
    bytes: u64,
}

impl Count {
    /// Returns the largest window of a stream that has brought this much. A piece costs 72 besides its body.
    fn window(self) -> u64 {
        WINDOW.max(self.bytes / 2 + 36 * self.pieces)
    }

    fn add(&mut self, bytes: usize) {
        self.pieces += 1;
        self.bytes += bytes as u64;
    }
}

/// What has become of a request.
#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "the facts are independent")]
struct Job {
    is_streamed: bool,
    /// Whether its time-out is short, so that its worker may wait for that.
    is_brief: bool,
    is_taken: bool,
    /// Whether its worker has closed the connection.
    is_cut: bool,
    /// Whether its caller has cancelled it, or has seen its end.
    has_ended: bool,
    sent: Count,
    received: Count,
}

/// All requests, by their numbers.
type Ledger = RefCell<Vec<Job>>;

/// Returns the first part of a piece.
fn label(job: usize, piece: u64) -> [u8; 16] {
    ((job as u128) << 64 | u128::from(piece)).to_be_bytes()
}

/// Plays the run of one seed.
pub fn run(seed: u64) -> Outcome {
    begin(seed);
    let plan = Plan {
        transport: if one_in(2) { Transport::Direct } else { Transport::Libzmq },
        is_mesh: one_in(2),
        workers: between(1, 3) as usize,
        limit: one_in(3).then(|| between(1, 3) as u32),
        keeps_key_order: one_in(3),
        sheds_early: one_in(3),
        has_short_queues: one_in(2),
        has_changes: !one_in(3),
        caller_drains: one_in(2),
    };
    Outcome::of_scene(&plan, play)
}

fn play(plan: &Plan) {
    tcp::with(|network| {
        network.buffer_bytes = 64 << 10;
        network.latency_max = between(50 * MICRO, 2 * MILLI);
    });
    let (ledger, mut scene) = (Ledger::default(), Scene::on(plan.transport));
    macro_rules! serving {
        ($end:expr) => {{
            let end = if plan.has_short_queues { $end.queue_bytes_max(WINDOW) } else { $end };
            if plan.sheds_early { end.request_wait_max(Duration::from_millis(50)) } else { end }
        }};
    }
    macro_rules! calling {
        ($end:expr, $dial:path) => {{
            let end = (1..=plan.workers).map(endpoint).fold($end, $dial);
            let end = plan.limit.into_iter().fold(end, |end, limit| end.requests_per_member_max(limit));
            if plan.keeps_key_order { end.keep_key_order() } else { end }
        }};
    }
    let node =
        |number| serving!(MeshNode::new(mesh(), rid(number)).serve(channel(), Weight::new(100).unwrap()));
    let engine = &mut scene.start(draw_budget()).engine;
    if plan.is_mesh {
        engine.join(calling!(node(CALLER), MeshNode::peer)).unwrap();
    } else {
        engine.connect(calling!(Client::new(channel(), rid(CALLER)), Client::server)).unwrap();
    }
    for number in 1..=plan.workers {
        let engine = &mut scene.start(draw_budget()).engine;
        if plan.is_mesh {
            let lanes = Lanes { application: bind(number, 5000), completion: bind(number, 5001) };
            engine.join(node(number).listen(lanes)).unwrap();
        } else {
            engine.serve(serving!(Server::new(channel(), rid(number), bind(number, 5000)))).unwrap();
        }
    }
    let mut caller = Caller::new(plan, &ledger);
    let mut workers: Vec<_> =
        (0..plan.workers).map(|_| Worker::new(plan, &ledger, plan.has_changes)).collect();
    let mut roles: Vec<&mut dyn Role> = vec![&mut caller];
    roles.extend(workers.iter_mut().map(|worker| worker as &mut dyn Role));
    scene.play(&mut roles, ENDS_AT);
}
