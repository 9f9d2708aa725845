//! The queue of waiting calls that tokio and Python share, against real pools in virtual time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use wakeful::internal::{self, Goal, Ticket, WaitQueue};
use wakeful::{Client, Event, OwnedEvent, Pressure, ReplyToken, SendError, Server, Target, Weight, host_fn};
use wakeful_testkit::{Dice, Node, any, channel, mute, rid, s, settle, transport, until};

const TASK: internal::Caller = internal::Caller::Serial(0);

/// A caller whose requests are numbered, and have a key or go to any worker.
struct Caller {
    node: Node,
    queue: WaitQueue<u8>,
    waiting: BTreeMap<u8, (Option<u8>, Option<Ticket>)>,
    woken: BTreeSet<u8>,
}

impl Caller {
    fn attempt(&mut self, number: u8) {
        let Some((key, mut ticket)) = self.waiting.remove(&number) else { return };
        let (name, bytes, engine) = (channel(), [key.unwrap_or(u8::MAX), number], &mut self.node.engine);
        let (to, parts) = (
            if key.is_some() { Target::Keyed(&name, &bytes[..1]) } else { Target::Channel(&name) },
            [&bytes[..]],
        );
        let goal = Goal::Call { to, parts: &parts, is_request: true, timeout: None };
        let waits = self.queue.holds_back(engine, goal, &mut ticket, (TASK, &number)).is_some()
            || engine
                .request(to, &parts, s(3_600))
                .inspect_err(|it| self.queue.refuse(engine, goal, &mut ticket, (TASK, &number), *it))
                .is_err();
        if waits {
            self.waiting.insert(number, (key, ticket));
        } else if let Some(ticket) = ticket {
            self.queue.leave(engine, ticket, true);
        }
        self.woken.extend(self.queue.take_woken().map(|(_, number)| *number));
        assert_eq!(engine.snapshot().calls_waiting, self.waiting.len());
    }

    fn turn(&mut self) {
        for _ in 0..3 {
            let report = self
                .node
                .engine
                .turn_at(self.node.now, &mut host_fn(|event: Event<'_>, _| self.queue.note(&event)));
            self.queue.follow(&mut self.node.engine, report.records > 0);
        }
        self.woken.extend(self.queue.take_woken().map(|(_, number)| *number));
    }

    /// Lets one of the woken calls try, in any order.
    fn run_one(&mut self, dice: &mut Dice) -> Option<()> {
        let number = *self.woken.iter().nth(dice.roll(self.woken.len().max(1) as u64) as usize)?;
        self.woken.remove(&number);
        self.attempt(number);
        Some(())
    }
}

struct Scene {
    caller: Caller,
    workers: Vec<Node>,
    jobs: Vec<(usize, ReplyToken)>,
    /// The last request of each key that a worker has got.
    last: BTreeMap<u8, u8>,
    handled: usize,
}

impl Scene {
    fn new(workers: usize, limit: u32, keeps_key_order: bool) -> Self {
        let new = || Node::of(transport::direct().build().unwrap());
        let (mut node, mut workers) = (new(), (0..workers).map(|_| new()).collect::<Vec<_>>());
        let client = Client::new(channel(), rid("c")).requests_per_member_max(limit);
        let client = if keeps_key_order { client.keep_key_order() } else { client };
        let serve =
            |(at, it): (usize, &mut Node)| it.serve(Server::new(channel(), rid(&format!("w{at}")), any()));
        node.engine.connect(workers.iter_mut().enumerate().map(serve).fold(client, Client::server)).unwrap();
        let mut all: Vec<_> = std::iter::once(&mut node).chain(&mut workers).collect();
        until(&mut all, "all are ready", |all| all[0].ready_peers() == all.len() - 1);
        let queue = WaitQueue::new(Duration::from_secs(3_600));
        let caller = Caller { node, queue, waiting: BTreeMap::new(), woken: BTreeSet::new() };
        Self { caller, workers, jobs: Vec::new(), last: BTreeMap::new(), handled: 0 }
    }

    /// Lets all records arrive, and checks the order of each key.
    fn exchange(&mut self) {
        self.caller.node.flush();
        settle(&mut self.workers.iter_mut().collect::<Vec<_>>());
        let mut arrived = Vec::new();
        for (at, worker) in self.workers.iter_mut().enumerate() {
            for event in worker.events() {
                let OwnedEvent::Request { parts, token, .. } = event else { continue };
                arrived.push((parts[0][0], parts[0][1]));
                self.jobs.push((at, token));
            }
        }
        self.handled += arrived.len();
        for (key, number) in arrived.into_iter().filter(|(key, _)| *key != u8::MAX) {
            assert!(self.last.insert(key, number) < Some(number), "request {number} of key {key} is late");
        }
        wakeful_testkit::arrive();
        self.caller.turn();
    }

    fn call(&mut self, number: u8, key: Option<u8>) {
        self.caller.waiting.insert(number, (key, None));
        self.caller.attempt(number);
    }

    fn set_weight(&mut self, worker: usize, weight: u32) {
        self.workers[worker].engine.set_weight(&channel(), Weight::new(weight).unwrap());
    }

    /// Lets all records arrive, and then all woken calls try.
    fn advance(&mut self, dice: &mut Dice) {
        self.exchange();
        while self.caller.run_one(dice).is_some() {}
    }

    /// Answers all requests and advances, for so many rounds.
    fn work_off(&mut self, rounds: usize, dice: &mut Dice) {
        for _ in 0..rounds {
            (0..self.jobs.len()).for_each(|_| self.finish(0));
            self.advance(dice);
        }
        self.exchange();
    }

    fn finish(&mut self, job: usize) {
        let (at, token) = self.jobs.swap_remove(job);
        self.workers[at].engine.reply(token, &[]).unwrap();
    }
}

#[test]
fn waiting_requests_keep_the_order_of_their_keys_and_leave_no_place_idle() {
    for seed in 0..16 {
        let dice = &mut Dice(seed);
        let (workers, limit) = (1 + dice.roll(4) as usize, 1 + dice.roll(3) as u32);
        let (mut scene, mut made, mut weights) =
            (Scene::new(workers, limit, seed % 2 == 0), 0, vec![100; workers]);
        for _ in 0..250 {
            match dice.roll(12) {
                0..4 => {
                    scene.call(made, (dice.roll(3) > 0).then(|| dice.roll(5) as u8));
                    made += 1;
                }
                4..7 => _ = scene.caller.run_one(dice),
                7..10 if !scene.jobs.is_empty() => scene.finish(dice.roll(scene.jobs.len() as u64) as usize),
                10 if dice.roll(4) == 0 => {
                    let at = dice.roll(workers as u64) as usize;
                    weights[at] = 100 - weights[at];
                    scene.set_weight(at, weights[at]);
                }
                _ => {}
            }
            scene.exchange();
            if scene.caller.woken.is_empty() && scene.caller.waiting.values().any(|(key, _)| key.is_none()) {
                let load = |at| scene.jobs.iter().filter(|job| job.0 == at).count();
                assert!(
                    (0..workers).all(|at| weights[at] == 0 || load(at) == limit as usize),
                    "seed {seed}: a place is idle"
                );
            }
        }
        (0..workers).for_each(|at| scene.set_weight(at, 100));
        scene.work_off(3 * usize::from(made), dice);
        assert_eq!(
            (scene.handled, scene.caller.queue.is_clear(&scene.caller.node.engine)),
            (made.into(), true),
            "seed {seed}"
        );
    }
}

/// The request by key takes back the grants behind it at each step, although it gets none before the first request has left.
#[test]
fn a_request_that_tries_too_early_in_a_pool_is_not_woken_again_until_an_earlier_one_has_left() {
    let mut scene = Scene::new(1, 3, false);
    for (number, key) in (0..).zip([None, None, None, None, Some(0), None, None]) {
        scene.call(number, key);
    }
    scene.exchange();
    (0..3).for_each(|_| scene.finish(0));
    scene.exchange();
    assert!(scene.caller.woken.remove(&6));
    scene.caller.attempt(6);
    scene.exchange();
    assert_eq!((scene.handled, scene.caller.woken.contains(&6)), (3, false));
    scene.work_off(4, &mut Dice(0));
    assert_eq!(scene.handled, 7);
}

/// Returns which of three workers owns each of the first 32 keys, if the last has this weight.
fn owners(weight: u32) -> Vec<usize> {
    let mut scene = Scene::new(3, 32, false);
    scene.set_weight(2, weight);
    scene.exchange();
    for key in 0..32 {
        scene.call(key, Some(key));
        scene.exchange();
    }
    scene.jobs.iter().map(|(worker, _)| *worker).collect()
}

#[test]
fn no_new_request_overtakes_a_waiting_one_whose_key_has_moved() {
    let moves: Vec<_> = owners(0).into_iter().zip(owners(100)).collect();
    let [first, second, staying] =
        [(0, 2), (1, 2), (1, 1)].map(|wanted| moves.iter().position(|it| *it == wanted).unwrap() as u8);
    let (mut scene, dice) = (Scene::new(3, 1, true), &mut Dice(0));
    scene.set_weight(2, 0);
    scene.exchange();
    for (number, key) in (0..).zip([first, second, first, second]) {
        scene.call(number, Some(key));
        scene.exchange();
    }
    scene.set_weight(2, 100);
    scene.advance(dice);
    // The old owner of the second key finishes that key's request, but not a later message.
    scene.workers[1].engine.set_pressure(Pressure::Paused);
    scene.caller.node.engine.send(Target::Keyed(&channel(), &[staying]), &[b"later"]).unwrap();
    scene.finish(1);
    scene.advance(dice);
    scene.call(4, Some(second));
    scene.exchange();
    scene.work_off(6, dice);
    assert_eq!((scene.handled, scene.last[&second]), (5, 4));
}

#[test]
fn a_long_request_keeps_only_the_calls_of_its_own_key_waiting() {
    let (mut scene, dice) = (Scene::new(2, 8, true), &mut Dice(0));
    scene.set_weight(1, 0);
    scene.exchange();
    (0..2).for_each(|key| scene.call(key, Some(key)));
    scene.set_weight(0, 0);
    scene.set_weight(1, 100);
    scene.exchange();
    (0..3).for_each(|key| scene.call(2 + key, Some(key)));
    let waiting = |scene: &Scene| scene.caller.waiting.keys().copied().collect::<Vec<_>>();
    scene.advance(dice);
    assert_eq!(waiting(&scene), [2, 3]);
    scene.finish(1);
    scene.advance(dice);
    assert_eq!(waiting(&scene), [2]);
    scene.work_off(2, dice);
    assert_eq!(scene.handled, 5);
}

#[test]
fn a_call_goes_on_once_the_old_owner_of_its_key_has_confirmed_the_messages() {
    let (mut scene, dice) = (Scene::new(2, 8, true), &mut Dice(0));
    scene.set_weight(1, 0);
    scene.exchange();
    scene.workers[0].engine.set_pressure(Pressure::Paused);
    scene.caller.node.engine.send(Target::Keyed(&channel(), &[0]), &[b"earlier"]).unwrap();
    scene.set_weight(0, 0);
    scene.set_weight(1, 100);
    scene.exchange();
    scene.call(0, Some(0));
    scene.work_off(2, dice);
    assert_eq!((scene.handled, scene.caller.waiting.len()), (0, 1));
    scene.workers[0].engine.set_pressure(Pressure::Running);
    scene.exchange();
    // A confirmation may take this long.
    let _ = scene.workers[0].pass(Duration::from_millis(50));
    scene.advance(dice);
    scene.exchange();
    assert_eq!((scene.handled, scene.caller.waiting.len()), (1, 0));
}

/// Lets the workers' records arrive, so that the caller's next refusal reads them.
fn leave_unread(scene: &mut Scene) {
    settle(&mut scene.workers.iter_mut().collect::<Vec<_>>());
    wakeful_testkit::arrive();
    wakeful_testkit::spend(Duration::from_millis(2));
}

/// Returns a scene whose first worker has no place, and owns the key 0 until the caller reads the second worker's weight.
/// `before` runs ahead of that change.
fn unread_move(keeps_key_order: bool, before: fn(&mut Scene)) -> Scene {
    let mut scene = Scene::new(2, 1, keeps_key_order);
    scene.set_weight(1, 0);
    scene.exchange();
    scene.call(0, Some(1));
    scene.exchange();
    before(&mut scene);
    scene.set_weight(0, 0);
    scene.set_weight(1, 100);
    leave_unread(&mut scene);
    scene
}

#[test]
fn a_call_goes_on_if_its_own_refusal_has_read_that_its_key_moves() {
    for keeps_key_order in [false, true] {
        let mut scene = unread_move(keeps_key_order, |_| {});
        scene.call(1, Some(0));
        assert_eq!(scene.caller.waiting.len(), 1);
        scene.advance(&mut Dice(0));
        scene.exchange();
        assert_eq!(scene.handled, 2);
    }
}

#[test]
fn a_call_keeps_its_turn_if_its_own_refusal_has_read_that_its_key_moves() {
    let mut scene = unread_move(true, |scene| scene.call(1, Some(0)));
    let Caller { queue, node, .. } = &mut scene.caller;
    queue.follow_change(&mut node.engine);
    scene.caller.attempt(1);
    scene.call(2, Some(0));
    assert_eq!(scene.caller.waiting.len(), 2);
    scene.work_off(4, &mut Dice(0));
    assert_eq!((scene.handled, scene.last[&0]), (3, 2));
}

#[test]
fn a_call_goes_on_if_the_refusal_of_another_has_read_that_it_has_a_route() {
    let mut scene = Scene::new(2, 1, false);
    scene.set_weight(1, 0);
    scene.exchange();
    scene.call(0, None);
    scene.set_weight(0, 0);
    scene.exchange();
    scene.call(1, None);
    scene.advance(&mut Dice(0));
    // A refusal that reads nothing wakes nobody.
    for (weight, woken) in [(0, &[][..]), (100, &[1])] {
        scene.set_weight(1, weight);
        leave_unread(&mut scene);
        let refused = scene.caller.node.engine.request(Target::Server(&channel(), &rid("w0")), &[b"?"], s(1));
        assert_eq!((refused, scene.caller.waiting.len()), (Err(SendError::WouldBlock), 1));
        scene.caller.turn();
        assert!(scene.caller.woken.iter().eq(woken), "weight {weight}");
    }
}

/// Returns how long calls still wait for a mute server once another is ready, if one with this time-out waits behind a patient one.
fn wait_for_the_dials(timeout: Duration) -> Duration {
    let new = || Node::of(transport::direct().build().unwrap());
    let (mut node, mut server, (_listener, silent)) = (new(), new(), mute());
    let at = server.serve(Server::new(channel(), rid("s"), any()));
    node.engine.connect(Client::new(channel(), rid("c")).server(at).server(silent)).unwrap();
    // The nodes' time is ahead of the clock, and no look may come first.
    let (name, mut queue) = (channel(), WaitQueue::new(s(86_400)));
    let to = Target::Channel(&name);
    let mut calls = [s(3_600), timeout]
        .map(|timeout| (Goal::Call { to, parts: &[b"."], is_request: true, timeout: Some(timeout) }, None));
    for (goal, ticket) in &mut calls {
        if queue.holds_back(&mut node.engine, *goal, ticket, (TASK, &())).is_none() {
            let error = node.engine.request(to, &[b"."], s(1)).unwrap_err();
            queue.refuse(&mut node.engine, *goal, ticket, (TASK, &()), error);
        }
    }
    until(&mut [&mut node, &mut server], "one is ready", |all| all[0].ready_peers() == 1);
    queue.follow(&mut node.engine, true);
    let [_, (_, second)] = calls;
    assert!(!queue.is_woken(second.unwrap()));
    queue.due_at(&node.engine).unwrap() - node.now
}

#[test]
fn a_hasty_call_shortens_the_wait_for_the_dials_even_behind_a_patient_one() {
    let waits = [s(3_600), Duration::from_millis(70)].map(wait_for_the_dials);
    assert_eq!(waits, [100, 7].map(Duration::from_millis));
}

#[test]
fn the_calls_behind_an_accepted_one_no_longer_lack_a_route() {
    let new = || Node::of(transport::direct().build().unwrap());
    let (mut node, mut server) = (new(), new());
    let at = server.serve(Server::new(channel(), rid("s"), any()));
    node.engine.connect(Client::new(channel(), rid("c")).server(at)).unwrap();
    let (name, mut queue) = (channel(), WaitQueue::new(s(3_600)));
    let to = Target::Channel(&name);
    let (goal, mut tickets) =
        (Goal::Call { to, parts: &[b"."], is_request: false, timeout: None }, [None; 3]);
    let no_route = node.engine.send(to, &[b"."]).unwrap_err();
    queue.refuse(&mut node.engine, goal, &mut tickets[0], (TASK, &()), no_route);
    for ticket in &mut tickets[1..] {
        assert_eq!(queue.holds_back(&mut node.engine, goal, ticket, (TASK, &())), Some(no_route));
    }
    until(&mut [&mut node, &mut server], "it is ready", |all| all[0].ready_peers() == 1);
    queue.follow(&mut node.engine, true);
    assert_eq!(queue.holds_back(&mut node.engine, goal, &mut tickets[0], (TASK, &())), None);
    node.engine.send(to, &[b"."]).unwrap();
    queue.leave(&mut node.engine, tickets[0].unwrap(), true);
    assert_eq!(
        queue.holds_back(&mut node.engine, goal, &mut tickets[2], (TASK, &())),
        Some(SendError::WouldBlock)
    );
}
