//! Runs a command that does one job, with bytes on its standard input.

use std::io::Write;
use std::process::{Child, Command, Output, Stdio};
use std::thread;
use std::time::Instant;

use rustix::process::{Pid, Signal, kill_process};
use wakeful_testkit::{ms, s};

use super::process::binary;

/// A running command. Dropping it kills the process.
pub struct Call(pub Option<Child>);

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
        Self(Some(command.spawn().unwrap()))
    }

    pub fn start(flags: &str, input: &[u8]) -> Self {
        let mut call = Self::spawn(&mut command(flags));
        let (mut pipe, input) = (call.child().stdin.take().unwrap(), input.to_vec());
        thread::spawn(move || pipe.write_all(&input));
        call
    }

    pub fn child(&mut self) -> &mut Child {
        self.0.as_mut().unwrap()
    }

    pub fn signal(&mut self, signal: Signal) {
        kill_process(Pid::from_child(self.child()), signal).unwrap();
    }

    pub fn is_running(&mut self) -> bool {
        self.child().try_wait().unwrap().is_none()
    }

    pub fn end(mut self) -> Output {
        self.0.take().unwrap().wait_with_output().unwrap()
    }

    /// Waits for the exit, and reads no output before it.
    #[track_caller]
    pub fn end_unread(mut self) -> Output {
        eventually("the exit", || !self.is_running());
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
}

impl Drop for Call {
    fn drop(&mut self) {
        if let Some(child) = &mut self.0 {
            let _ = (child.kill(), child.wait());
        }
    }
}

#[track_caller]
pub fn eventually(what: &str, mut has_come: impl FnMut() -> bool) {
    let end = Instant::now() + s(15);
    while !has_come() {
        assert!(Instant::now() < end, "no sign of {what}");
        thread::sleep(ms(5));
    }
}

/// Returns lines of this width with the numbers from 0.
pub fn numbers(count: usize, width: usize) -> Vec<u8> {
    (0..count).flat_map(|number| format!("{number:0width$}\n").into_bytes()).collect()
}
