//! Plays a client whose next turn comes only after the time-out of its requests. Their replies have arrived by then, so none may
//! time out, even if they exceed a share. Without flow control, only the time-out itself makes the engine read that far ahead.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::simulated;
use std::time::{Duration, Instant};

use mio::tcp;
use wakeful::{Client, Completion, Engine, Event, Host, Outbox, Server, Transport};

use crate::drains::draw_budget;
use crate::names::{channel, endpoint, rid};
use crate::node::{MILLI, SECOND};
use crate::run::draws::between;
use crate::run::{Outcome, last_panic};
use crate::sessions::scene::roles::Role;
use crate::sessions::scene::{Scene, bind};

const SERVER: usize = 0;
const CLIENT: usize = 1;
const TIMEOUT: Duration = Duration::from_millis(100);
/// The time between two turns of the client.
const PACE: u64 = 150 * MILLI;
/// With this time for each reply, the client needs many turns for them all.
const HANDLER_TIME: u64 = MILLI / 2;

/// Plays the run of the present seed.
pub fn run(transport: Transport) -> Outcome {
    let requests = between(1, 120);
    let failure = catch_unwind(AssertUnwindSafe(|| play(transport, requests))).err().map(|_| last_panic());
    Outcome { failure, trace: vec![format!("a late turn after {requests} requests")], verdicts: 0 }
}

fn play(transport: Transport, requests: u64) {
    tcp::with(|network| {
        network.buffer_bytes = 64 << 10;
        network.latency_max = MILLI;
    });
    let mut scene = Scene::on(transport);
    scene.has_flow_control = false;
    scene.start(draw_budget()).engine.serve(Server::new(channel(), rid(SERVER), bind(SERVER, 5000))).unwrap();
    let client = scene.start(draw_budget());
    client.pace = (PACE, 0..u64::MAX);
    client.engine.connect(Client::new(channel(), rid(CLIENT)).server(endpoint(SERVER))).unwrap();
    let mut caller = Caller { is_ready: false, unsent: requests, unanswered: requests };
    scene.play(&mut [&mut Answerer, &mut caller], 120 * SECOND);
}

struct Answerer;

impl Host for Answerer {
    fn on_event(&mut self, event: Event<'_>, outbox: &mut Outbox<'_>) {
        if let Event::Request { token, .. } = event {
            outbox.reply(token, &[b"!"]).unwrap();
        }
    }
}

impl Role for Answerer {
    fn act(&mut self, _: &mut Engine) -> Option<Instant> {
        None
    }

    fn is_done(&self) -> bool {
        true
    }
}

struct Caller {
    is_ready: bool,
    unsent: u64,
    unanswered: u64,
}

impl Host for Caller {
    fn on_event(&mut self, event: Event<'_>, _: &mut Outbox<'_>) {
        match event {
            Event::Ready { .. } => self.is_ready = true,
            Event::Completed { outcome, .. } => {
                assert!(matches!(outcome, Completion::Reply(_)), "a reply that had arrived is ignored");
                self.unanswered -= 1;
                simulated::set_now(simulated::now() + HANDLER_TIME);
            }
            _ => {}
        }
    }
}

impl Role for Caller {
    fn act(&mut self, engine: &mut Engine) -> Option<Instant> {
        if self.is_ready && self.unsent > 0 {
            for _ in 0..std::mem::take(&mut self.unsent) {
                engine.request(&channel(), &[b"?"], TIMEOUT).unwrap();
            }
            engine.flush();
        }
        None
    }

    fn is_done(&self) -> bool {
        self.unanswered == 0
    }
}
