//! Runs a command that does one job, with bytes on its standard input.

use std::io::Write;
use std::ops::{Deref, DerefMut};
use std::process::{Command, Output, Stdio};
use std::thread;
use std::time::Instant;

use wakeful_harness::Process;
use wakeful_testkit::{Node, WATCHDOG, ms, wait_until};

use super::process::binary;

/// A running command. Dropping it kills the process.
pub struct Call(Process);

/// Spaces separate the flags. All three streams are pipes.
pub fn command(flags: &str) -> Command {
    let mut command = Command::new(binary());
    command
        .args(flags.split_whitespace())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    command
}

impl Call {
    pub fn spawn(command: &mut Command) -> Self {
        Self(Process::spawn(command))
    }

    pub fn start(flags: &str, input: &[u8]) -> Self {
        let mut call = Self::spawn(&mut command(flags));
        let (mut pipe, input) = (call.stdin.take().unwrap(), input.to_vec());
        thread::spawn(move || pipe.write_all(&input));
        call
    }

    pub fn end(self) -> Output {
        self.0.output()
    }

    /// Waits for the exit, and reads no output before it.
    #[track_caller]
    pub fn end_unread(mut self) -> Output {
        wait_until("the exit", || !self.0.is_running());
        self.end()
    }

    /// Returns the output of a command that succeeds without a complaint.
    #[track_caller]
    pub fn succeeds(self) -> Vec<u8> {
        let output = self.end();
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success() && !said.contains("error"), "{}: {said}", output.status);
        output.stdout
    }

    /// Checks the exit code and the last line of standard error. Returns standard output.
    #[track_caller]
    pub fn fails(self, code: i32, why: &str) -> Vec<u8> {
        let output = self.end();
        let said = String::from_utf8(output.stderr).unwrap();
        let last = said.lines().last().unwrap_or_default();
        assert!(last.starts_with("error: ") && last.contains(why), "{why}: {said}");
        assert_eq!(output.status.code(), Some(code), "{said}");
        output.stdout
    }

    /// Checks that the command prints only an error, and exits with 1. Returns the error if it lacks `why`.
    #[track_caller]
    pub fn says(self, why: &str) -> Result<(), String> {
        let Output { status, stdout, stderr } = self.end();
        let said = String::from_utf8(stderr).unwrap();
        assert!(status.code() == Some(1) && stdout.is_empty(), "{status}: {said}");
        assert!(said.starts_with("error: ") && said.lines().count() == 1, "{said}");
        said.contains(why).then_some(()).ok_or(said)
    }
}

impl Deref for Call {
    type Target = Process;

    fn deref(&self) -> &Process {
        &self.0
    }
}

impl DerefMut for Call {
    fn deref_mut(&mut self) -> &mut Process {
        &mut self.0
    }
}

/// Turns an engine of this process in real time, until `done`.
#[track_caller]
pub fn turn_until(node: &mut Node, mut done: impl FnMut(&Node) -> bool) {
    let end = Instant::now() + WATCHDOG;
    while !done(node) {
        assert!(Instant::now() < end, "{}", node.engine.snapshot());
        node.engine.wait(Some(ms(1))).unwrap();
        node.now = Instant::now();
        let _ = node.turn();
    }
}

/// Plays a scene that needs a time in milliseconds. Only a machine that starves it waits for the longer ones.
#[track_caller]
pub fn patiently(scene: impl FnMut(u64) -> Result<(), String>) {
    wakeful_testkit::patiently([300, 1_500, 6_000, 25_000], scene);
}

/// Checks why a command fails when its `--timeout` is over.
#[track_caller]
pub fn times_out(flags: &str, why: &str) {
    patiently(|millis| Call::start(&format!("{flags} --timeout {millis}"), b"").says(why));
}

/// Plays cases that mostly wait, all at once.
pub fn side_by_side<T: Send>(cases: impl IntoIterator<Item = T>, play: impl Fn(T) + Sync) {
    thread::scope(|scope| cases.into_iter().for_each(|case| drop(scope.spawn(|| play(case)))));
}

/// Checks that flags are refused with this exit code and one line.
#[track_caller]
pub fn refuses(flags: &str, code: i32, why: &str) {
    let Output { status, stdout, stderr } = command(flags).output().unwrap();
    let said = String::from_utf8(stderr).unwrap();
    assert_eq!((status.code(), stdout.len(), said.lines().count()), (Some(code), 0, 1), "{flags}: {said}");
    assert!(said.starts_with("error: ") && said.contains(why), "{flags}: {said}");
}

/// Returns lines of this width with the numbers from 0.
pub fn numbers(count: usize, width: usize) -> Vec<u8> {
    let line = |number: String| "0".repeat(width.saturating_sub(number.len())) + &number + "\n";
    (0..count).map(|number| line(number.to_string())).collect::<String>().into()
}
