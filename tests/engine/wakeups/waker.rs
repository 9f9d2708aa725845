//! The waker, with which other threads end the host's wait.

use std::sync::atomic::{AtomicU32, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use wakeful::{Engine, Inbox};
use wakeful_testkit::Config;
use wakeful_testkit::{Node, arrive, ms, s, transport, until_ready};

const PATIENCE: Duration = Duration::from_secs(60);

const TURNS: [fn(&mut Engine); 3] = [
    |engine| engine.turn(&mut Inbox::default()).polled().unwrap(),
    |engine| engine.turn_for(s(1), &mut Inbox::default()).polled().unwrap(),
    |engine| engine.turn_at(Instant::now(), &mut Inbox::default()).polled().unwrap(),
];

fn engine(spin: Duration) -> Engine {
    transport::builder(Config::default()).spin_time_max(spin).build().unwrap()
}

/// Returns whether a wait ends before its time-out.
fn is_woken(engine: &mut Engine, timeout: Duration) -> bool {
    let begun = Instant::now();
    engine.wait(Some(timeout)).unwrap();
    begun.elapsed() < timeout
}

fn is_readable(engine: &mut Engine, timeout: Duration) -> bool {
    let timeout = Timespec::try_from(timeout).unwrap();
    poll(&mut [PollFd::new(engine, PollFlags::IN)], Some(&timeout)).unwrap() == 1
}

#[test]
fn wake_ups_end_one_wait_although_turns_come_between() {
    for (turn, spin) in TURNS.into_iter().flat_map(|turn| [(turn, ms(0)), (turn, ms(5))]) {
        let mut engine = engine(spin);
        for turns in 0..3 {
            engine.waker().wake();
            engine.waker().wake();
            (0..turns).for_each(|_| turn(&mut engine));
            assert!(is_woken(&mut engine, PATIENCE));
            assert!(!is_woken(&mut engine, ms(10)));
        }
    }
}

#[test]
fn the_descriptor_shows_a_wake_up_before_and_after_the_turn_that_finds_it() {
    for turn in TURNS {
        let mut engine = engine(ms(0));
        engine.waker().wake();
        for is_shown in [true, true, false] {
            assert_eq!(is_readable(&mut engine, ms(0)), is_shown);
            turn(&mut engine);
        }
    }
}

#[test]
fn the_descriptor_shows_a_wake_up_that_the_first_of_repeated_turns_has_found() {
    let (mut server, at) = Node::server("server");
    let mut client = Node::client("client", &at);
    until_ready(&mut [&mut server, &mut client], 1);
    (0..200).for_each(|_| client.send("many"));
    client.flush();
    arrive();
    is_readable(&mut server.engine, ms(0));
    server.engine.waker().wake();
    let report = server.engine.turn_for(s(10), &mut Inbox::default());
    assert!(report.records > 64 && !report.work_left, "{report:?}");
    assert!(is_readable(&mut server.engine, ms(0)));
}

#[test]
fn the_descriptor_shows_a_wake_up_that_the_turns_of_a_stop_have_found() {
    let (mut server, at) = Node::server("server");
    let mut client = Node::client("client", &at);
    until_ready(&mut [&mut server, &mut client], 1);
    // The stop waits for its confirmation.
    client.send("last");
    is_readable(&mut client.engine, ms(0));
    client.engine.waker().wake();
    client.engine.stop(&mut Inbox::default());
    assert!(is_readable(&mut client.engine, ms(0)));
}

#[test]
fn no_wake_up_of_another_thread_is_lost_wherever_the_host_looks_for_its_work() {
    const ROUNDS: u32 = 300;
    for sleep in [is_woken, is_readable] {
        for looks_first in [false, true] {
            let (mut engine, posted) = (engine(ms(0)), AtomicU32::new(0));
            let (waker, (taken, is_taken)) = (engine.waker(), std::sync::mpsc::channel());
            thread::scope(|scope| {
                let (posted, taken) = (&posted, taken);
                scope.spawn(move || {
                    for round in 1..=ROUNDS {
                        posted.store(round, Ordering::Relaxed);
                        waker.wake();
                        assert_eq!(is_taken.recv(), Ok(round));
                    }
                });
                let mut seen = 0;
                while seen < ROUNDS {
                    assert!(sleep(&mut engine, PATIENCE));
                    for looks in [looks_first, !looks_first] {
                        if !looks {
                            TURNS[0](&mut engine);
                        } else if posted.load(Ordering::Relaxed) > seen {
                            seen += 1;
                            taken.send(seen).unwrap();
                        }
                    }
                }
            });
        }
    }
}

#[test]
fn a_waker_that_outlives_its_engine_wakes_no_other() {
    let waker = engine(ms(0)).waker();
    let mut other = engine(ms(0));
    waker.wake();
    assert!(!is_woken(&mut other, ms(10)));
}
