//! Runs the recipe for a faster watchdog of docs/liveness.md.

use std::time::{Duration, Instant};

use wakeful::{Completion, Engine, Event, Peer, RequestId, host_fn};
use wakeful_testkit::{Node, arrive, ms, pair_with, s, seeded, settle, transport};

struct Watchdog {
    asked: Option<RequestId>,
    ask_at: Instant,
    is_healthy: bool,
}

impl Watchdog {
    fn poll(&mut self, now: Instant, engine: &mut Engine, server: &Peer) {
        if self.asked.is_none() && now >= self.ask_at {
            self.asked = engine.request(server, &[b"alive?"], Duration::from_millis(100)).ok();
            engine.flush(); // A deferred request would expire unsent if this loop stalls.
            self.ask_at = now + Duration::from_millis(50);
            self.is_healthy &= self.asked.is_some();
        }
    }

    fn take(&mut self, event: &Event<'_>) {
        let Event::Completed { request, outcome } = event else { return };
        if self.asked.take_if(|asked| asked == request).is_some() {
            self.is_healthy = matches!(outcome, Completion::Reply(_));
        }
    }
}

/// The slowest loop that the recipe allows.
const STEP: Duration = ms(20);

/// A client that runs the recipe, and the server that it watches.
struct Robot {
    client: Node,
    server: Node,
    peer: Peer,
    watchdog: Watchdog,
}

impl Robot {
    fn new(defers_flush: bool) -> Self {
        let client = Node::of(transport::builder(seeded()).deferred_flush(defers_flush).build().unwrap());
        let (mut server, client) = pair_with(client);
        server.inbox.echo = true;
        let peer = Peer::clone(&client.engine.snapshot().connections[0].peer);
        let watchdog = Watchdog { asked: None, ask_at: client.now, is_healthy: true };
        Self { client, server, peer, watchdog }
    }

    /// Runs one round of the client's loop, in which `time` passes between `poll` and the turn. Returns whether the
    /// watchdog takes the server for healthy.
    fn step(&mut self, time: Duration, server_hangs: bool) -> bool {
        self.watchdog.poll(self.client.now, &mut self.client.engine, &self.peer);
        self.client.now += time;
        self.server.now += time;
        if !server_hangs {
            settle(&mut [&mut self.server]);
        }
        arrive();
        let mut host = host_fn(|event, _| self.watchdog.take(&event));
        self.client.engine.turn_at(self.client.now, &mut host).polled().unwrap();
        self.watchdog.is_healthy
    }
}

#[test]
fn the_watchdog_of_these_tests_is_the_one_of_the_manual() {
    let manual = include_str!("../../../docs/liveness.md");
    let from_recipe = &manual[manual.find("struct Watchdog").unwrap()..];
    let (recipe, _) = from_recipe.split_once("```").unwrap();
    assert!(include_str!("watchdog.rs").contains(recipe));
}

#[test]
fn the_watchdog_notices_a_hung_server_within_200_ms_and_then_its_recovery() {
    for defers_flush in [false, true] {
        let mut robot = Robot::new(defers_flush);
        // The hang begins at each point between two requests.
        for healthy_steps in 10..14 {
            assert!((0..healthy_steps).all(|_| robot.step(STEP, false)), "a false alarm");
            assert!((0..10).any(|_| !robot.step(STEP, true)), "no alarm in 200 ms");
            assert!((0..20).all(|_| !robot.step(STEP, true)), "the alarm ends during the hang");
            assert!((0..10).any(|_| robot.step(STEP, false)), "the alarm outlasts the hang");
        }
    }
}

#[test]
fn the_watchdog_does_not_blame_the_server_for_a_stall_of_its_own_loop() {
    for defers_flush in [false, true] {
        let mut robot = Robot::new(defers_flush);
        for stall in [ms(150), s(2), ms(150)] {
            assert!(robot.step(stall, false), "a false alarm after {stall:?}");
            assert!(robot.step(STEP, false));
        }
    }
}

#[test]
fn the_watchdog_notices_a_server_that_is_gone() {
    let mut robot = Robot::new(false);
    assert!(robot.step(STEP, false));
    robot.server.engine.stop(&mut robot.server.inbox);
    assert!((0..10).any(|_| !robot.step(STEP, true)));
}
