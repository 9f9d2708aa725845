//! Runs the scripts in `tests/foreign`. These peers share no code with wakeful.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::mpsc::{self, Receiver};

pub struct Script {
    child: Child,
    stdin: ChildStdin,
    /// The steps that the script has printed, one a line.
    steps: Receiver<String>,
}

impl Drop for Script {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Script {
    pub fn start(script: &str, arguments: &[&str]) -> Self {
        let script = format!("{}/../../tests/foreign/{script}", env!("CARGO_MANIFEST_DIR"));
        let mut child = python()
            .env("PYTHONDONTWRITEBYTECODE", "1")
            .arg(script)
            .args(arguments)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        let (tell, steps) = mpsc::channel();
        std::thread::spawn(move || lines.map_while(Result::ok).try_for_each(|line| tell.send(line)));
        Self { stdin: child.stdin.take().unwrap(), child, steps }
    }

    /// Reads the script's next line, if there is one, and returns whether it names this step.
    pub fn is_at(&self, step: &str) -> bool {
        match self.steps.try_recv() {
            Ok(said) => said == step,
            Err(mpsc::TryRecvError::Empty) => false,
            Err(mpsc::TryRecvError::Disconnected) => panic!("the script ended before this step: {step}"),
        }
    }

    pub fn may_go_on(&mut self) {
        self.stdin.write_all(b"\n").unwrap();
    }

    pub fn ended_well(&mut self) -> bool {
        let mut status = None;
        super::wait_until("the script's end", || {
            status = self.child.try_wait().unwrap();
            status.is_some()
        });
        status.is_some_and(|status| status.success())
    }
}

/// Returns the command that runs Python. Panics if Python or pyzmq is missing.
pub fn python() -> Command {
    let import = Command::new("python3").args(["-c", "import zmq"]).status();
    assert!(import.is_ok_and(|status| status.success()), "this test needs python3 with pyzmq");
    Command::new("python3")
}
