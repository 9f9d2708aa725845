//! The scene of the layers: programs on tokio and in Python call each other with futures that they cancel and forget, and drain
//! at different times. One may be frozen for a moment, or killed.
//!
//! A program gets its seat, its seed and how many milliseconds it plays. It serves the channel `c` and its seat, and publishes on it.
//! It prints its two endpoints, reads those of all seats from one line, and then prints:
//!
//! | line | meaning |
//! |---|---|
//! | `sent ID`, `replied ID` | the engine has accepted a message; a request has got its own reply |
//! | `void ID` | the call was cancelled before it was sent, refused, or declined by the engine: no handler may see it |
//! | `got ID` | a handler has the message or the request |
//! | `end UNCONFIRMED` | it has drained, and all its calls have ended |

mod program;

use std::collections::HashSet;
use std::fs::{self, File};
use std::io::Write;
use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use wakeful_benchkit::options::option;
use wakeful_harness::Process;

use crate::judge::Outcome;
pub use program::play as play_program;

const SEATS: usize = 3;
const TIME_MAX: Duration = Duration::from_secs(60);

fn start(python: Option<&str>, numbers: [u64; 3], log: &Path) -> (Process, String) {
    let mut command = Command::new(python.unwrap_or("/proc/self/exe"));
    match python {
        Some(_) => command.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/crates/wakeful-py/tests/torture.py")),
        None => command.arg("--program"),
    };
    command.arg(numbers.map(|number| number.to_string()).join(","));
    let mut program = Process::piped(command.stderr(File::create(log).unwrap()));
    let endpoints = program.line().unwrap_or_default();
    (program, endpoints.trim().into())
}

/// Returns the number of records that were handled.
pub fn play(seed: u64) -> Result<u64, String> {
    let mut dice = crate::scene::dice(seed);
    let folder = tempfile::Builder::new().prefix(&format!("torture-{seed}-")).tempdir().unwrap();
    let log = |seat: usize| folder.path().join(format!("{seat}.log"));
    let mut launch = |seat| {
        let python = option::<String>("--python").filter(|_| dice.roll(3) > 0);
        start(python.as_deref(), [seat as u64, dice.roll(1 << 32), 500 + dice.roll(2_500)], &log(seat))
    };
    let (mut programs, endpoints): (Vec<_>, Vec<_>) = (0..SEATS).map(&mut launch).unzip();
    for program in &mut programs {
        let _ = writeln!(program.stdin.take().unwrap(), "{}", endpoints.join(" "));
    }
    thread::sleep(Duration::from_millis(dice.roll(1_500)));
    let (victim, fate, begun) = (&programs[0], dice.roll(4), Instant::now());
    if fate < 2 {
        victim.signal(if fate == 0 { Signal::KILL } else { Signal::STOP });
        thread::sleep(Duration::from_millis(dice.roll(1_000)));
        victim.signal(Signal::CONT);
    }
    while begun.elapsed() < TIME_MAX && programs.iter_mut().any(Process::is_running) {
        thread::sleep(Duration::from_millis(20));
    }
    let logs: Vec<_> = (0..SEATS).map(|seat| fs::read_to_string(log(seat)).unwrap()).collect();
    match judge(&logs, fate == 0) {
        Ok(()) => Ok(logs.iter().map(|log| words(log, "got").count() as u64).sum()),
        Err(fault) => Err(format!("{fault}; see {}", folder.keep().display())),
    }
}

fn words<'a>(log: &'a str, first: &'a str) -> impl Iterator<Item = &'a str> {
    log.lines().filter_map(move |line| line.strip_prefix(first)?.strip_prefix(' '))
}

fn judge(logs: &[String], is_first_killed: bool) -> Outcome {
    let mut handled = HashSet::new();
    if let Some(id) = logs.iter().flat_map(|log| words(log, "got")).find(|id| !handled.insert(*id)) {
        return Err(format!("{id} was handled twice"));
    }
    for (seat, log) in logs.iter().enumerate() {
        if let Some(id) = words(log, "void").find(|id| handled.contains(id)) {
            return Err(format!("{id} was handled, although its caller was told otherwise"));
        }
        if let Some(id) = words(log, "replied").find(|id| !handled.contains(id)) {
            return Err(format!("{id} has a reply, and was never handled"));
        }
        let unconfirmed = match words(log, "end").next() {
            _ if is_first_killed && seat == 0 => continue,
            Some(count) => count.parse().unwrap(),
            None => {
                return Err(format!("seat {seat} has not ended: {}", log.lines().last().unwrap_or_default()));
            }
        };
        // A message is confirmed when it is taken, and a kill may come before its line.
        let is_lost = |id: &&str| !(handled.contains(id) || is_first_killed && id.starts_with("0-"));
        let lost = words(log, "sent").filter(is_lost).count();
        if lost > unconfirmed {
            return Err(format!("seat {seat} has lost {lost} messages, and knows of {unconfirmed}"));
        }
    }
    Ok(())
}
