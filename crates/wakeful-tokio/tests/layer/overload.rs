//! A server that keeps up declines nothing, and an overloaded one serves its callers in turn.
//!
//! Work takes no real time here: it only puts the server's clock ahead. The time-out is so long that no real delay matters.

use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::task::Poll;
use std::time::{Duration, Instant};

use tokio::task::JoinSet;
use wakeful::internal::{TestClock, with_test_clock};
use wakeful::{DeclineReason, EngineBuilder, OwnedEvent, Registration, Transport};
use wakeful_tokio::{Handle, Incoming, Request, RequestError};

use crate::support::*;

const TIMEOUT: Duration = Duration::from_secs(1_000);

/// The real clock, plus some hundredths of the time-out.
#[derive(Debug, Default)]
struct Ahead(AtomicU64);

impl TestClock for Ahead {
    #[expect(clippy::disallowed_methods, reason = "this is a clock")]
    fn now(&self) -> Instant {
        Instant::now() + TIMEOUT / 100 * u32::try_from(self.0.load(Relaxed)).unwrap()
    }

    fn before_sleep(&self, _: Duration) {}
}

struct Scene {
    transport: Transport,
    clock: &'static Ahead,
    server: Handle,
    at: wakeful::Endpoint,
    requests: Incoming<Request>,
    /// Each call ends with its payload, and its error if it has one.
    calls: JoinSet<(u8, Option<RequestError>)>,
}

impl Scene {
    fn new(transport: Transport) -> Self {
        let clock: &Ahead = Box::leak(Box::default());
        let engine = with_test_clock(EngineBuilder::new().transport(transport), clock);
        let server = wakeful_tokio::spawn(engine.build().unwrap()).unwrap();
        let (at, requests) = (serve(&server, &channel("work")), server.requests(&channel("work")));
        Self { transport, clock, server, at, requests, calls: JoinSet::new() }
    }

    async fn caller(&self, name: &str) -> Handle {
        let caller = start(self.transport);
        connect(&caller, &channel("work"), name, self.at.clone());
        ready(&caller).await;
        caller
    }

    /// Counts the requests that the server has declined or still holds.
    fn untaken(&self) -> usize {
        self.server.with(|engine| {
            let snapshot = engine.snapshot();
            snapshot.replies + (snapshot.counters.requests_shed + snapshot.counters.requests_expired) as usize
        })
    }

    /// Makes requests, and waits until the server has them.
    async fn ask(&mut self, caller: &Handle, payload: u8, count: usize) {
        let goal = self.untaken() + count;
        for _ in 0..count {
            let caller = caller.clone();
            self.calls.spawn(async move {
                (payload, caller.request(&channel("work"), &[&[payload]], TIMEOUT).await.err())
            });
        }
        until(|| self.untaken() == goal).await;
    }

    fn spend(&self, percent: u64) {
        self.clock.0.fetch_add(percent, Relaxed);
    }

    /// Handles one request in this part of the time-out, and returns its payload.
    async fn handle(&mut self, percent: u64) -> u8 {
        let Request { parts, responder, .. } = self.requests.recv().await.unwrap();
        self.spend(percent);
        let _ = responder.reply(&[]);
        parts[0][0]
    }

    /// Gives large answers, until their caller has no room.
    async fn answer_until_held(&mut self) {
        let large = vec![0; 1 << 20];
        while let Poll::Ready(request) = poll_once(pin!(self.requests.recv())).await {
            request.unwrap().responder.reply(&[&large]).unwrap();
        }
        assert!(self.requests.queued() > 0);
    }

    /// Returns the payload and the error of each call that fails.
    async fn failures(&mut self) -> Vec<(u8, RequestError)> {
        let ends = std::mem::take(&mut self.calls).join_all().await;
        ends.into_iter().filter_map(|(payload, error)| Some((payload, error?))).collect()
    }
}

#[test]
fn a_worker_that_takes_batches_of_two_fifths_of_the_time_out_answers_all() {
    everywhere(async |transport| {
        let mut scene = Scene::new(transport);
        let caller = scene.caller("caller").await;
        for _ in 0..5 {
            for _ in 0..4 {
                scene.ask(&caller, 0, 5).await;
                scene.spend(10);
            }
            let mut batch = Vec::new();
            assert_eq!(scene.requests.recv_many(&mut batch, 100).await, 20);
            for request in batch {
                request.responder.reply(&[]).unwrap();
            }
        }
        assert_eq!(scene.failures().await, []);
    });
}

async fn a_frozen_caller_shows_no_overload(transport: Transport, thaws: bool) {
    let mut scene = Scene::new(transport);
    let (frozen, other) = (scene.caller("frozen").await, scene.caller("other").await);
    frozen.with(|engine| engine.set_pressure(wakeful::Pressure::Paused));
    scene.ask(&frozen, 0, 100).await;
    scene.answer_until_held().await;
    scene.spend(50);
    if thaws {
        frozen.with(|engine| engine.set_pressure(wakeful::Pressure::Running));
        scene.handle(0).await;
    }
    scene.spend(30);
    until(|| scene.requests.queued() == 0).await;
    let shed = |scene: &Scene| scene.server.with(|engine| engine.snapshot().counters.requests_shed);
    let before = shed(&scene);
    scene.ask(&other, 1, 20).await;
    scene.spend(30);
    let mut batch = Vec::new();
    scene.requests.recv_many(&mut batch, 100).await;
    assert_eq!((batch.len(), shed(&scene)), (20, before));
}

#[test]
fn the_requests_of_a_frozen_caller_show_no_overload() {
    everywhere(async |transport| a_frozen_caller_shows_no_overload(transport, false).await);
}

#[test]
fn the_requests_of_a_caller_that_has_thawed_show_no_overload() {
    everywhere(async |transport| a_frozen_caller_shows_no_overload(transport, true).await);
}

#[test]
fn a_short_wait_for_room_hides_no_overload() {
    everywhere(async |transport| {
        let mut scene = Scene::new(transport);
        let caller = scene.caller("caller").await;
        caller.with(|engine| engine.set_pressure(wakeful::Pressure::Paused));
        scene.ask(&caller, 0, 100).await;
        scene.answer_until_held().await;
        caller.with(|engine| engine.set_pressure(wakeful::Pressure::Running));
        scene.handle(80).await;
        until(|| scene.requests.queued() == 0).await;
        scene.ask(&caller, 1, 20).await;
        scene.spend(30);
        until(|| scene.requests.queued() == 0).await;
        assert_eq!(scene.failures().await.iter().filter(|(payload, _)| *payload == 1).count(), 20);
    });
}

#[test]
fn the_requests_behind_a_slow_first_one_are_answered() {
    everywhere(async |transport| {
        let mut scene = Scene::new(transport);
        let caller = scene.caller("caller").await;
        scene.ask(&caller, 0, 21).await;
        for number in 0..21 {
            scene.handle(if number == 0 { 30 } else { 1 }).await;
        }
        assert_eq!(scene.failures().await, []);
    });
}

#[test]
fn requests_are_declined_before_their_time_out_while_all_workers_are_busy() {
    everywhere(async |transport| {
        let mut scene = Scene::new(transport);
        let caller = scene.caller("caller").await;
        scene.ask(&caller, 0, 3).await;
        scene.spend(80);
        assert_eq!(scene.failures().await, [(0, RequestError::Declined(DeclineReason::CapacityExceeded)); 3]);
    });
}

#[test]
fn a_quiet_caller_gets_all_its_answers_beside_one_that_asks_for_twice_the_capacity() {
    const QUIET: u8 = 1;
    everywhere(async |transport| {
        let mut scene = Scene::new(transport);
        let (flood, quiet) = (scene.caller("flood").await, scene.caller("quiet").await);
        for _ in 0..12 {
            scene.ask(&flood, 0, 10).await;
            scene.ask(&quiet, QUIET, 1).await;
            for _ in 0..5 {
                scene.handle(4).await;
            }
        }
        scene.spend(30);
        let failures = scene.failures().await;
        assert!(failures.len() == 12 * 6 && failures.iter().all(|it| it.0 != QUIET), "{failures:?}");
    });
}

#[test]
fn callers_take_turns_and_each_keeps_its_order_across_a_reconnect() {
    everywhere(async |transport| {
        let mut scene = Scene::new(transport);
        let other = wakeful::Server::new(channel("jobs"), rid("server"), any_port()).shed_load(false);
        scene.at =
            wakeful::Endpoint::try_from(&scene.server.with(|engine| engine.serve(other)).unwrap()).unwrap();
        let mut jobs = scene.server.requests(&channel("jobs"));
        let (first, second) = (start(transport), start(transport));
        let mut queued = 0;
        for (caller, name, payloads) in
            [(&first, "a", &b"abc"[..]), (&first, "a", b"de"), (&second, "b", b"12")]
        {
            connect(caller, &channel("jobs"), name, scene.at.clone());
            ready(caller).await;
            for payload in payloads {
                caller.with(|engine| engine.request(&channel("jobs"), &[&[*payload]], TIMEOUT)).unwrap();
            }
            queued += payloads.len();
            until(|| jobs.queued() == queued).await;
            caller.with(|engine| engine.unregister(&Registration::Client(channel("jobs")))).unwrap();
            event(&scene.server, |event| matches!(event, OwnedEvent::Lost { .. }).then_some(())).await;
        }
        let mut batch = Vec::new();
        jobs.recv_many(&mut batch, 100).await;
        assert_eq!(batch.iter().map(|request| request.parts[0][0]).collect::<Vec<_>>(), b"a1b2cde");
    });
}
