//! Child processes: this program again, with a role. They take commands from standard input and end with it.

use std::collections::BTreeMap;
use std::io::Write;
use std::ops::Deref;
use std::path::PathBuf;
use std::process::{self, Command};
use std::sync::mpsc::Receiver;
use std::thread;
use std::time::{Duration, Instant};

use wakeful_harness::{Process, lines};

/// The environment variable with the role of a child.
const ROLE: &str = "BENCH_ROLE";
/// Longer than any process takes to print a requested line.
const PATIENCE: Duration = Duration::from_secs(60);

/// A process with a role, and the lines that it has printed.
pub struct Child {
    role: String,
    process: Process,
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
    lines(std::io::stdin(), |line| line)
}

impl Child {
    pub fn start(role: &[&str]) -> Self {
        Self::start_with(role, &[])
    }

    /// Starts a process with further environment variables.
    pub fn start_with(role: &[&str], variables: &[(&str, PathBuf)]) -> Self {
        let mut command = Command::new(std::env::current_exe().unwrap());
        // The options of the bench hold for all its processes.
        command.env(ROLE, role.join("\n")).args(std::env::args().skip(1)).envs(variables.iter().cloned());
        let mut process = Process::piped(&mut command);
        let lines = lines(process.stdout.take().unwrap(), |line| (Instant::now(), line));
        Self { role: role.join(" "), process, lines, seen: Vec::new() }
    }

    /// Waits for a line that begins with this word, and returns the rest of it.
    pub fn line(&mut self, word: &str) -> String {
        loop {
            let answer = self.lines.recv_timeout(PATIENCE);
            let (at, line) =
                answer.unwrap_or_else(|error| panic!("`{}` did not say `{word}`: {error}", self.role));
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
        // `wait` would close the input, which tells the child to end.
        let _input = self.process.stdin.take();
        assert!(self.process.wait().unwrap().success(), "`{}` failed", self.role);
    }

    pub fn say(&mut self, command: &str) {
        self.tell(command).unwrap();
    }

    /// Ends the process and returns its counts by name.
    pub fn totals(&mut self, word: &str) -> BTreeMap<String, u64> {
        self.process.stdin = None;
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

impl Deref for Child {
    type Target = Process;

    fn deref(&self) -> &Process {
        &self.process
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
