//! What is a measure for latency worth? Each row alternates runs without and with it, in fresh processes.
//!
//! Only the measures that no other table shows are here. `benches/run` adds the others from those tables.
#![expect(clippy::disallowed_methods, reason = "a bench measures time")]

use std::net::TcpStream;
use std::process::{self, Command};
use std::thread;
use std::time::{Duration, Instant};

use wakeful::{Event, SessionEvent, host_fn};
use wakeful_benchkit::contest::{Show, play_end, run};
use wakeful_benchkit::engine::{PATIENCE, Wakeful, builder};
use wakeful_benchkit::job::{HEADLINE_ROUNDS, Job, Traffic};
use wakeful_benchkit::options::{full_or, rounds};
use wakeful_benchkit::process::{Child, commands, end_with_parent, play_role, say_numbers};
use wakeful_benchkit::session::listen;
use wakeful_benchkit::system::{allow_many_descriptors, pin, spin};
use wakeful_benchkit::table::{alternate, figure, median, percentile, row, table, whole};

const TRIP: Job = Job::new(Traffic::Closed(1), 64);
const STREAM: Job = Job { is_deferred: true, ..Job::new(Traffic::Singles, 64) };
const STEP: Duration = Duration::from_millis(1);
const BUDGET: Duration = Duration::from_micros(200);

fn clients() -> usize {
    full_or(5_000, 5)
}

fn main() {
    allow_many_descriptors();
    play_role(|role| match *role {
        ["accept", way] => say_numbers("result", &[accept(way == "with")]),
        ["connect", address] => {
            let _clients: Vec<_> = (0..clients()).map(|_| TcpStream::connect(address).unwrap()).collect();
            commands().iter().for_each(drop);
        }
        ["trip", way, end, endpoint] => {
            if way == "with" {
                pin(usize::from(end == "server"));
            }
            play_end(TRIP, &Wakeful::Direct, end, endpoint);
        }
        ["stream", way, end, endpoint] => {
            play_end(Job { repeats_turns: way == "with", ..STREAM }, &Wakeful::Direct, end, endpoint);
        }
        #[cfg(target_os = "linux")]
        ["slack", way] => {
            if way == "with" {
                rustix::thread::set_current_timer_slack(Some(std::num::NonZeroU64::MIN)).unwrap();
            }
            say_numbers("result", &[oversleep(50)]);
        }
        ["priority", way] => {
            // The busy threads start first, so that they keep the usual priority.
            for _ in 0..2 * thread::available_parallelism().unwrap().get() {
                thread::spawn(|| spin(PATIENCE));
            }
            assert!(way != "with" || real_time(&["-p", "1", &process::id().to_string()]));
            say_numbers("result", &[oversleep(99)]);
        }
        _ => unreachable!(),
    });
    table("tuning", &["measure", "what is measured", "without", "with"], || {
        print("`turn_for` instead of `turn` at the receiver", "thousand messages of 64 B a second", |way| {
            run(STREAM, |end, endpoint| Child::start(&["stream", way, end, endpoint]))[Show::Rate as usize]
        });
        let alone = |role, way: &str| Child::start(&[role, way]).numbers::<1>("result")[0];
        let what = format!("longest turn by the wall clock while {} sessions connect, µs", whole(clients()));
        print("`reserve_connections`", &what, |way| alone("accept", way));
        if cfg!(target_os = "linux") {
            print("each end pinned to its own core", "round trip p99, µs", |way| {
                run(TRIP, |end, endpoint| Child::start(&["trip", way, end, endpoint]))[Show::P99 as usize]
            });
            print("a timer slack of 1 ns", "how late a sleep of 1 ms ends, p50, µs", |way| {
                alone("slack", way)
            });
        }
        if real_time(&["1", "true"]) {
            let what = "how late a sleep of 1 ms ends while all cores are busy, p99, µs";
            print("real-time priority (`SCHED_FIFO`)", what, |way| alone("priority", way));
        }
    });
}

fn print(label: &str, what: &str, measure: impl Fn(&str) -> f64) {
    let runs: [_; 2] = alternate(rounds(HEADLINE_ROUNDS), |column| measure(["without", "with"][column]));
    row(label, [what.to_owned()].into_iter().chain(runs.map(|values| figure(median(&values)))));
}

/// Returns the microseconds of the longest turn while a crowd connects.
fn accept(reserves: bool) -> f64 {
    // This starts a second thread. Only then does Linux wait for other processors when a table of descriptors grows.
    end_with_parent();
    let builder = builder().strict_budget(true);
    let mut engine =
        if reserves { builder.reserve_connections(clients() as u32) } else { builder }.build().unwrap();
    let _crowd = Child::start(&["connect", listen(&mut engine, "tcp").trim_start_matches("tcp://")]);
    let (begin, mut opened, mut longest) = (Instant::now(), 0, Duration::ZERO);
    while opened < clients() {
        assert!(begin.elapsed() < PATIENCE, "only {opened} sessions opened in time");
        thread::sleep(STEP);
        let mut host = host_fn(|event, _| {
            opened += usize::from(matches!(event, Event::Session(SessionEvent::Opened { .. })));
        });
        let turn = Instant::now();
        engine.turn_for(BUDGET, &mut host).polled().unwrap();
        longest = longest.max(turn.elapsed());
    }
    longest.as_secs_f64() * 1e6
}

/// Returns this percentile of the microseconds by which the sleep between two steps ends late.
fn oversleep(percent: usize) -> f64 {
    let sleep = |_| {
        let begin = Instant::now();
        thread::sleep(STEP);
        begin.elapsed().saturating_sub(STEP).as_secs_f64() * 1e6
    };
    percentile(&(0..full_or(500, 3)).map(sleep).collect::<Vec<_>>(), percent)
}

/// Runs `chrt --fifo`, and returns whether the system has and permits that.
fn real_time(arguments: &[&str]) -> bool {
    Command::new("chrt").arg("--fifo").args(arguments).output().is_ok_and(|output| output.status.success())
}
