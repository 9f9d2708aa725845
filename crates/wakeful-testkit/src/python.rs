//! Runs the scripts in `tests/foreign`. These peers share no code with wakeful.

use std::process::Command;
use std::sync::mpsc::{self, Receiver};

use wakeful_harness::{Process, lines};

pub struct Script {
    child: Process,
    /// The steps that the script has printed, one a line.
    steps: Receiver<String>,
}

impl Script {
    pub fn start(script: &str, arguments: &[&str]) -> Self {
        let script = format!("{}/../../tests/foreign/{script}", env!("CARGO_MANIFEST_DIR"));
        let mut child =
            Process::piped(python().env("PYTHONDONTWRITEBYTECODE", "1").arg(script).args(arguments));
        Self { steps: lines(child.stdout.take().unwrap(), |line| line), child }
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
        self.child.tell("").unwrap();
    }

    pub fn ended_well(&mut self) -> bool {
        super::wait_until("the script's end", || !self.child.is_running());
        self.child.wait().unwrap().success()
    }
}

/// Returns the command that runs Python. Panics if Python or pyzmq is missing.
pub fn python() -> Command {
    let import = Command::new("python3").args(["-c", "import zmq"]).status();
    assert!(import.is_ok_and(|status| status.success()), "this test needs python3 with pyzmq");
    Command::new("python3")
}
