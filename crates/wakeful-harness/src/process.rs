//! Child processes, and their output.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::ops::{Deref, DerefMut};
use std::process::{Child, Command, Output, Stdio};
use std::sync::mpsc::{self, Receiver};
use std::thread;

use rustix::process::{Pid, Signal, kill_process};

/// A child process. Dropping it kills the process.
pub struct Process(Option<Child>);

impl Process {
    pub fn spawn(command: &mut Command) -> Self {
        Self(Some(command.spawn().unwrap_or_else(|error| panic!("cannot run {command:?}: {error}"))))
    }

    /// Does the same with pipes for standard input and output.
    pub fn piped(command: &mut Command) -> Self {
        Self::spawn(command.stdin(Stdio::piped()).stdout(Stdio::piped()))
    }

    /// Writes a line to standard input.
    ///
    /// # Errors
    ///
    /// Fails if the process has ended.
    pub fn tell(&self, line: &str) -> io::Result<()> {
        self.stdin.as_ref().unwrap().write_all(format!("{line}\n").as_bytes())
    }

    /// Waits for the next line of standard output, and reads no further. Returns `None` at its end.
    pub fn line(&mut self) -> Option<String> {
        BufReader::with_capacity(1, self.stdout.as_mut().unwrap()).lines().next().map(Result::unwrap)
    }

    /// Returns the text after `word: ` in the next line that has it.
    pub fn said(&mut self, word: &str) -> String {
        let after = |line: String| Some(line.split_once(&format!("{word}: "))?.1.trim().to_owned());
        let found = std::iter::from_fn(|| self.line()).find_map(after);
        found.unwrap_or_else(|| panic!("the process ended without a line for {word}"))
    }

    pub fn signal(&self, signal: Signal) {
        self.signaller()(signal);
    }

    /// Returns what sends signals to the process while it is borrowed otherwise.
    pub fn signaller(&self) -> impl Fn(Signal) + use<> {
        let id = Pid::from_child(self);
        move |signal| kill_process(id, signal).unwrap()
    }

    pub fn is_running(&mut self) -> bool {
        self.try_wait().unwrap().is_none()
    }

    /// Closes standard input, and waits for the exit.
    pub fn output(mut self) -> Output {
        self.0.take().unwrap().wait_with_output().unwrap()
    }
}

impl Deref for Process {
    type Target = Child;

    fn deref(&self) -> &Child {
        self.0.as_ref().unwrap()
    }
}

impl DerefMut for Process {
    fn deref_mut(&mut self) -> &mut Child {
        self.0.as_mut().unwrap()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if let Some(child) = &mut self.0 {
            let _ = (child.kill(), child.wait());
        }
    }
}

/// Reads lines on a new thread, so that the writer never waits, and the caller can wait with a time-out.
pub fn lines<T: Send + 'static>(from: impl Read + Send + 'static, take: fn(String) -> T) -> Receiver<T> {
    let (sender, receiver) = mpsc::channel();
    thread::spawn(move || {
        BufReader::new(from).lines().map_while(Result::ok).try_for_each(|line| sender.send(take(line)))
    });
    receiver
}
