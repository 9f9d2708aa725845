//! The order and the pace of waiting calls outside a pool. The tests decide whether there is room, and when a woken call runs.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use wakeful::internal::{Caller, Goal, Ticket, WaitQueue};
use wakeful::{Engine, SendError};
use wakeful_testkit::{Dice, channel, transport};

const KINDS: [fn(u64) -> Caller; 3] = [|_| Caller::Single, Caller::Parallel, Caller::Serial];

/// Calls are numbered in the order in which they begin.
struct Runtime {
    engine: Engine,
    queue: WaitQueue<usize>,
    kind: fn(u64) -> Caller,
    /// The task of each call.
    tasks: Vec<u64>,
    waiting: BTreeMap<usize, Ticket>,
    woken: VecDeque<usize>,
    accepted: Vec<usize>,
    room: usize,
}

impl Runtime {
    /// Starts without room, and with one waiting call of each of so many tasks.
    fn new(kind: fn(u64) -> Caller, count: u64) -> Self {
        Self::with_looks(kind, count, Duration::from_hours(24))
    }

    fn with_looks(kind: fn(u64) -> Caller, count: u64, interval: Duration) -> Self {
        let (engine, queue) = (transport::direct().build().unwrap(), WaitQueue::new(interval));
        let (tasks, waiting, woken, accepted) = Default::default();
        let mut runtime = Self { engine, queue, kind, tasks, waiting, woken, accepted, room: 0 };
        (0..count).for_each(|task| assert!(!runtime.call(task)));
        runtime
    }

    /// Begins a call, and returns whether it was accepted at once.
    fn call(&mut self, task: u64) -> bool {
        self.tasks.push(task);
        self.attempt(self.tasks.len() - 1)
    }

    fn attempt(&mut self, call: usize) -> bool {
        let (name, mut ticket) = (channel(), self.waiting.remove(&call));
        let (goal, caller) = (Goal::Topic(&name, b"t"), ((self.kind)(self.tasks[call]), &call));
        let may_try = self.queue.holds_back(&mut self.engine, goal, &mut ticket, caller).is_none();
        let is_accepted = may_try && self.room > 0;
        if is_accepted {
            self.room -= 1;
            self.accepted.push(call);
            ticket.take().inspect(|ticket| self.queue.leave(&mut self.engine, *ticket, true));
        } else if may_try {
            self.queue.refuse(&mut self.engine, goal, &mut ticket, caller, SendError::WouldBlock);
        }
        self.waiting.extend(ticket.map(|ticket| (call, ticket)));
        self.take_woken();
        is_accepted
    }

    fn cancel(&mut self, call: usize) {
        self.queue.leave(&mut self.engine, self.waiting.remove(&call).unwrap(), false);
        self.take_woken();
    }

    fn give_room(&mut self, records: usize) {
        self.room += records;
        self.queue.follow_change(&mut self.engine);
        self.take_woken();
    }

    /// Each turn takes a look, if one is due.
    fn look(&mut self, times: usize) {
        (0..times).for_each(|_| self.queue.follow(&mut self.engine, false));
        self.take_woken();
    }

    fn take_woken(&mut self) {
        self.woken.extend(self.queue.take_woken().map(|(_, call)| *call));
    }

    /// Runs the call at this position of the woken ones. Returns its task if it is accepted.
    fn run(&mut self, position: usize) -> Option<u64> {
        let call = self.woken.remove(position).filter(|call| self.waiting.contains_key(call))?;
        self.attempt(call).then(|| self.tasks[call])
    }
}

#[test]
fn a_line_of_a_thousand_moves_by_many_calls_in_each_pass_of_the_runtime() {
    for kind in KINDS {
        let mut runtime = Runtime::new(kind, 1_000);
        runtime.give_room(1_000);
        let mut passes = Vec::new();
        while !runtime.woken.is_empty() {
            passes.push((0..runtime.woken.len()).filter_map(|_| runtime.run(0)).count());
        }
        assert_eq!(passes, [1, 2, 4, 8, 16, 32, 64, 128, 256, 489]);
        assert!(runtime.accepted.into_iter().eq(0..1_000));
    }
}

#[test]
fn a_line_of_threads_or_parallel_tasks_ends_although_they_send_in_loops() {
    for (kind, tasks) in KINDS[..2].iter().flat_map(|kind| [2, 4, 1_000].map(|tasks| (*kind, tasks))) {
        let mut runtime = Runtime::new(kind, tasks);
        runtime.give_room(1_000_000);
        for _ in 0..3 * tasks {
            // A task yields after ten calls, and then rests.
            runtime.run(0).inspect(|task| (0..10).take_while(|_| runtime.call(*task)).for_each(drop));
        }
        assert!(runtime.waiting.is_empty(), "{:?}, {tasks} tasks", kind(0));
    }
}

#[test]
fn scarce_room_goes_to_each_task_in_turn_although_the_youngest_runs_first() {
    for (kind, room) in KINDS.into_iter().flat_map(|kind| [1, 2, 5].map(|room| (kind, room))) {
        let mut runtime = Runtime::new(kind, 8);
        for _ in 0..100 {
            let oldest = *runtime.waiting.keys().next().unwrap();
            runtime.give_room(room);
            while let Some(last) = runtime.woken.len().checked_sub(1) {
                runtime.run(last).inspect(|task| while runtime.call(*task) {});
            }
            assert!(runtime.room == 0 && runtime.accepted.contains(&oldest), "{:?}, room {room}", kind(0));
        }
    }
}

/// Returns the tasks and the accepted calls after random steps, among them polls without a wake-up.
fn play(seed: u64, kind: fn(u64) -> Caller) -> (Vec<u64>, Vec<usize>) {
    let (mut runtime, dice) = (Runtime::new(kind, 0), &mut Dice(seed));
    for _ in 0..600 {
        let any = runtime.waiting.keys().copied().nth(dice.roll(runtime.waiting.len() as u64 + 1) as usize);
        match (dice.roll(20), any) {
            (0..6, _) => _ = runtime.call(dice.roll(3)),
            (6, _) => runtime.give_room(dice.roll(16) as usize),
            (7, Some(call)) => runtime.cancel(call),
            (8, Some(call)) => _ = runtime.attempt(call),
            _ => _ = runtime.run(dice.roll(runtime.woken.len().max(1) as u64) as usize),
        }
        let is_idle = runtime.room > 0 && runtime.woken.is_empty() && !runtime.waiting.is_empty();
        assert!(!is_idle, "seed {seed}: calls wait beside free room");
    }
    runtime.give_room(600);
    (0..6_000).for_each(|_| _ = runtime.run(0));
    assert!(runtime.waiting.is_empty() && runtime.queue.due_at(&runtime.engine).is_none(), "seed {seed}");
    (runtime.tasks, runtime.accepted)
}

#[test]
fn the_calls_of_a_task_keep_their_order_however_they_are_polled() {
    for (seed, kind) in (0..60).zip([Caller::Parallel, Caller::Serial].into_iter().cycle()) {
        let (tasks, accepted) = play(seed, kind);
        assert!(
            (0..3).all(|task| accepted.iter().filter(|call| tasks[**call] == task).is_sorted()),
            "{seed}"
        );
    }
}

#[test]
fn on_one_thread_all_calls_keep_their_order() {
    for seed in 0..30 {
        assert!(play(seed, Caller::Serial).1.is_sorted(), "seed {seed}");
    }
}

#[test]
fn calls_that_are_polled_slowly_keep_their_places_while_their_line_moves() {
    let mut runtime = Runtime::with_looks(Caller::Serial, 100, Duration::ZERO);
    runtime.give_room(1_000);
    while !runtime.woken.is_empty() {
        runtime.run(0);
        if runtime.tasks.len() < 200 {
            runtime.call(0);
        }
        runtime.look(2);
    }
    assert!(runtime.accepted.into_iter().eq(0..200));
}

#[test]
fn a_call_that_is_not_polled_loses_its_place_only_once_it_holds_up_another() {
    let mut runtime = Runtime::with_looks(Caller::Serial, 1, Duration::ZERO);
    runtime.queue.refuse(
        &mut runtime.engine,
        Goal::Change,
        &mut None,
        (Caller::Single, &9),
        SendError::WouldBlock,
    );
    runtime.give_room(1_000);
    runtime.woken.clear();
    runtime.look(10);
    assert!(runtime.queue.due_at(&runtime.engine).is_none(), "it goes on looking");
    assert!(!runtime.call(1));
    runtime.look(2);
    assert!(runtime.woken.is_empty());
    runtime.look(1);
    assert_eq!(runtime.run(0), Some(1));
}

#[test]
fn calls_that_give_up_between_two_looks_get_past_one_that_is_not_polled() {
    let mut runtime = Runtime::with_looks(Caller::Serial, 1, Duration::ZERO);
    runtime.give_room(1_000);
    let is_accepted = |call| {
        let is_accepted = runtime.call(1);
        if !is_accepted {
            runtime.cancel(call);
        }
        runtime.look(1);
        is_accepted
    };
    assert_eq!(Vec::from_iter((1..=5).map(is_accepted)), [false, false, false, true, true]);
}

/// A quarter of the calls are never polled again. A look comes only if the queue asks for it.
#[test]
fn calls_that_are_never_polled_hold_up_no_other_for_ever() {
    for (seed, kind) in (0..300).zip(KINDS.into_iter().cycle()) {
        let (mut runtime, dice) = (Runtime::with_looks(kind, 0, Duration::ZERO), &mut Dice(seed));
        let is_polled = |call: &usize| !call.is_multiple_of(4);
        for _ in 0..dice.roll(20) {
            runtime.call(dice.roll(2));
        }
        runtime.give_room(1_000);
        for _ in 0..500 {
            runtime.woken.retain(is_polled);
            match dice.roll(8) {
                0 if runtime.tasks.len() < 24 => _ = runtime.call(dice.roll(2)),
                0..4 if runtime.queue.due_at(&runtime.engine).is_some() => runtime.look(1),
                _ => _ = runtime.run(dice.roll(runtime.woken.len().max(1) as u64) as usize),
            }
        }
        assert!(!runtime.waiting.keys().any(is_polled), "seed {seed}: a call hangs");
        assert!(runtime.queue.due_at(&runtime.engine).is_none(), "seed {seed}: it goes on looking");
    }
}
