//! Child processes: this program again, with a role. They take commands from standard input and end with it.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::path::PathBuf;
use std::process::{self, ChildStdin, Command, Stdio};
use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

/// The environment variable with the role of a child.
const ROLE: &str = "BENCH_ROLE";
/// Longer than any process takes to print a requested line.
const PATIENCE: Duration = Duration::from_secs(60);

/// Dropping it kills the process.
pub struct Child {
    process: process::Child,
    stdin: Option<ChildStdin>,
    lines: Receiver<(Instant, String)>,
    seen: Vec<(Instant, String)>,
}

/// In a child, calls `play` with the words given to [`Child::start`], and exits. In the parent, does nothing.
pub fn play_role(play: impl FnOnce(&[&str])) {
    if let Ok(role) = std::env::var(ROLE) {
        play(&role.split('\n').collect::<Vec<_>>());
        process::exit(0);
    }
}

/// Ends this child when its parent is gone, whatever it is doing then.
pub fn end_with_parent() {
    thread::spawn(|| {
        std::io::stdin().lines().map_while(Result::ok).for_each(drop);
        process::exit(0);
    });
}

/// Returns the commands from standard input. The channel closes when the parent is done.
pub fn commands() -> Receiver<String> {
    let (sender, commands) = mpsc::channel();
    thread::spawn(move || {
        for line in std::io::stdin().lines().map_while(Result::ok) {
            let _ = sender.send(line);
        }
    });
    commands
}

impl Child {
    pub fn start(role: &[&str]) -> Self {
        Self::start_with(role, &[])
    }

    /// Starts a process with further environment variables.
    pub fn start_with(role: &[&str], variables: &[(&str, PathBuf)]) -> Self {
        let mut process = Command::new(std::env::current_exe().unwrap())
            .env(ROLE, role.join("\n"))
            // The options of the bench hold for all its processes.
            .args(std::env::args().skip(1))
            .envs(variables.iter().cloned())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let (sender, lines) = mpsc::channel();
        let stdout = BufReader::new(process.stdout.take().unwrap());
        thread::spawn(move || {
            for line in stdout.lines().map_while(Result::ok) {
                let _ = sender.send((Instant::now(), line));
            }
        });
        Self { stdin: process.stdin.take(), process, lines, seen: Vec::new() }
    }

    /// Waits for a line that begins with this word, and returns the rest of it.
    pub fn line(&mut self, word: &str) -> String {
        loop {
            let (at, line) = self.lines.recv_timeout(PATIENCE).expect("the process answers");
            if let Some(rest) = line.strip_prefix(word) {
                return rest.trim().to_owned();
            }
            self.seen.push((at, line));
        }
    }

    /// Waits for a line of [`say_numbers`].
    pub fn numbers<const N: usize>(&mut self, word: &str) -> [f64; N] {
        let numbers: Vec<f64> = self.line(word).split(' ').map(|number| number.parse().unwrap()).collect();
        numbers.try_into().unwrap()
    }

    /// Waits until the process has ended by itself.
    pub fn join(&mut self) {
        assert!(self.process.wait().unwrap().success());
    }

    pub fn id(&self) -> u32 {
        self.process.id()
    }

    pub fn signal(&self, signal: Signal) {
        self.signaller()(signal);
    }

    /// Returns what sends signals to the process while it is borrowed otherwise.
    pub fn signaller(&self) -> impl Fn(Signal) + use<> {
        let id = Pid::from_child(&self.process);
        move |signal| kill_process(id, signal).unwrap()
    }

    pub fn say(&mut self, command: &str) {
        writeln!(self.stdin.as_mut().unwrap(), "{command}").unwrap();
    }

    /// Ends the process and returns its counts by name.
    pub fn totals(&mut self, word: &str) -> BTreeMap<String, u64> {
        self.stdin = None;
        let totals = self.line(word);
        let pairs = totals.split_whitespace().map(|pair| pair.split_once('=').unwrap());
        pairs.map(|(name, count)| (name.to_owned(), count.parse().unwrap())).collect()
    }

    /// Returns the names in all lines so far that begin with this word, and when each line came.
    pub fn named(&mut self, word: &str) -> Vec<(String, Instant)> {
        self.seen.extend(self.lines.try_iter());
        let named = |(at, line): &(Instant, String)| Some((line.strip_prefix(word)?.trim().to_owned(), *at));
        self.seen.iter().filter_map(named).collect()
    }
}

impl Drop for Child {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Prints a line for the parent.
pub fn say(line: &str) {
    let _ = writeln!(std::io::stdout(), "{line}");
}

pub fn say_numbers(word: &str, numbers: &[f64]) {
    say(&format!("{word} {}", numbers.iter().map(f64::to_string).collect::<Vec<_>>().join(" ")));
}

/// Prints counts in the form that [`Child::totals`] reads.
pub fn print_totals<'n>(word: &str, totals: impl Iterator<Item = (&'n str, u64)>) {
    let text: Vec<String> = totals.map(|(name, count)| format!("{name}={count}")).collect();
    say(&format!("{word} {}", text.join(" ")));
}
