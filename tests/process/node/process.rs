//! Runs a node of the command as a process. Tests start it with flags, send it commands and signals, and read its
//! output lines.

use std::fs;
use std::io::Write;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::mpsc::{self, Receiver};
use std::time::Instant;

use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, waitid};
use serde_json::Value;
use wakeful_harness::{Process, lines};
use wakeful_testkit::{WATCHDOG, example, transport, wait_until};

/// Returns the path of the command. The first call builds it.
pub fn binary() -> &'static PathBuf {
    static BINARY: OnceLock<PathBuf> = OnceLock::new();
    BINARY.get_or_init(example::build_command)
}

/// Returns an endpoint at an address that no other test has. So it can be dialled before it is bound and after its node
/// has ended, and nobody else takes its port or answers there.
pub fn vacant() -> String {
    static NEXT: AtomicU16 = AtomicU16::new(1);
    let (process, number) = (std::process::id(), u32::from(NEXT.fetch_add(1, Ordering::Relaxed)));
    let own = Ipv4Addr::from(127 << 24 | (1 + process % 250) << 16 | number);
    let address = if cfg!(target_os = "linux") { own } else { Ipv4Addr::LOCALHOST };
    format!("tcp://{address}:{}", 10_000 + (process + number) % 10_000)
}

/// Returns whether each thread of a process sleeps. Then none of them has anything left to pass on.
pub fn sleeps(process: &Child) -> bool {
    fs::read_dir(format!("/proc/{}/task", process.id())).unwrap().flatten().all(|thread| {
        fs::read_to_string(thread.path().join("status")).is_ok_and(|status| status.contains("State:\tS"))
    })
}

/// A running node. Dropping it kills the process.
pub struct Node {
    pub child: Process,
    lines: Receiver<Value>,
    errors: Receiver<String>,
    /// All lines read so far.
    pub seen: Vec<Value>,
}

impl Node {
    /// Starts a node. Spaces separate its flags.
    pub fn start(flags: &str) -> Self {
        Self::run(Command::new(binary()).args(flags.split_whitespace()))
    }

    /// Starts a node in a network namespace.
    pub fn start_in(namespace: &str, flags: &str) -> Self {
        let enter = ["netns", "exec", namespace];
        Self::run(Command::new("ip").args(enter).arg(binary()).args(flags.split_whitespace()))
    }

    pub fn run(command: &mut Command) -> Self {
        if command.get_args().all(|flag| flag != "--transport") {
            command.args(["--transport", transport::name(transport::next())]);
        }
        let mut child = Process::piped(command.stderr(Stdio::piped()));
        let parse = |line: String| {
            serde_json::from_str(&line).unwrap_or_else(|error| panic!("not JSON: {line}: {error}"))
        };
        let errors = lines(child.stderr.take().unwrap(), |line| line);
        Self { lines: lines(child.stdout.take().unwrap(), parse), child, errors, seen: Vec::new() }
    }

    /// Starts a node that listens. Returns its endpoint, too.
    pub fn listening(flags: &str) -> (Self, String) {
        let mut node = Self::start(flags);
        let endpoint = text(&node.next("listening")["endpoint"]);
        (node, endpoint)
    }

    /// Starts a server of channel `orders` with RID `gateway`.
    pub fn server(more: &str) -> (Self, String) {
        Self::listening(&format!("server --channel orders --bind {} --rid gateway {more}", vacant()))
    }

    /// Starts a client of channel `orders`. Its requests time out only if the test says when.
    pub fn client(rid: &str, endpoint: &str, more: &str) -> Self {
        let timeout = if more.contains("--timeout") { "" } else { "--timeout 60000" };
        Self::start(&format!("client --channel orders --connect {endpoint} --rid {rid} {timeout} {more}"))
    }

    /// Starts a publisher of channel `ticks`.
    pub fn publisher(more: &str) -> (Self, String) {
        Self::listening(&format!("publisher --channel ticks --bind {} {more}", vacant()))
    }

    /// Starts a subscriber of channel `ticks`.
    pub fn subscriber(endpoints: &[&str], more: &str) -> Self {
        let connects = endpoints.join(" --connect ");
        Self::start(&format!("subscriber --channel ticks --connect {connects} {more}"))
    }

    pub fn next(&mut self, event: &str) -> Value {
        self.next_if(event, |_| true)
    }

    pub fn next_about(&mut self, event: &str, rid: &str) -> Value {
        self.next_if(event, |line| line["rid"] == rid)
    }

    /// Waits for the next line of `event` for which `wanted` returns true.
    pub fn next_if(&mut self, event: &str, wanted: impl Fn(&Value) -> bool) -> Value {
        let end = Instant::now() + WATCHDOG;
        while let Ok(line) = self.lines.recv_timeout(end.saturating_duration_since(Instant::now())) {
            self.seen.push(line.clone());
            if line["event"] == event && wanted(&line) {
                return line;
            }
        }
        let (last, errors) = (&self.seen[self.seen.len().saturating_sub(30)..], self.errors.try_iter());
        panic!("no {event} line; last lines: {last:#?}; standard error: {:?}", errors.collect::<Vec<_>>());
    }

    /// Waits for such a line, unless one has come already. A turn that a freeze interrupts reports its news before the stall.
    pub fn once(&mut self, event: &str, wanted: impl Fn(&Value) -> bool) {
        if !self.all(event).into_iter().any(&wanted) {
            self.next_if(event, wanted);
        }
    }

    /// Asks for a snapshot. It follows all earlier commands and lines, so it serves as a marker.
    pub fn snapshot(&mut self) -> Value {
        self.command("snapshot");
        self.next("snapshot")
    }

    pub fn until(&mut self, wanted: impl Fn(&Value) -> bool) {
        wait_until("such a snapshot", || wanted(&self.snapshot()));
    }

    /// Reads the lines that have already arrived.
    pub fn catch_up(&mut self) {
        self.seen.extend(self.lines.try_iter());
    }

    /// Returns all lines of `event` so far.
    pub fn all(&self, event: &str) -> Vec<&Value> {
        self.seen.iter().filter(|line| line["event"] == event).collect()
    }

    /// Returns the events so far, without records and without those that only a busy machine causes.
    pub fn life(&self) -> Vec<String> {
        let others = ["message", "request", "completed", "published", "disconnected", "stall"];
        let events = self.seen.iter().map(|line| text(&line["event"]));
        events.filter(|event| !others.contains(&event.as_str())).collect()
    }

    /// Waits for the next line on standard error.
    pub fn complaint(&mut self) -> String {
        self.errors.recv_timeout(WATCHDOG).expect("a line on standard error")
    }

    /// Skips all that the node has written to standard error so far. A wrong command serves as the marker.
    pub fn skip_complaints(&mut self) {
        self.command("marker");
        while !self.complaint().starts_with("marker") {}
    }

    /// Writes a command to the node's standard input.
    pub fn command(&mut self, line: &str) {
        self.child.tell(line).unwrap();
    }

    pub fn write(&mut self, bytes: &[u8]) {
        self.child.stdin.as_ref().unwrap().write_all(bytes).unwrap();
    }

    /// Sends a signal. `STOP` and `KILL` have reached every thread when this returns.
    pub fn signal(&self, signal: Signal) {
        let pid = Pid::from_child(&self.child);
        self.child.signal(signal);
        let state = match signal {
            Signal::STOP => WaitIdOptions::STOPPED,
            Signal::KILL => WaitIdOptions::EXITED,
            _ => return,
        };
        waitid(WaitId::Pid(pid), state | WaitIdOptions::NOWAIT).unwrap();
    }

    /// Waits until the process exits, and reads its last lines.
    pub fn end(&mut self) -> ExitStatus {
        let end = Instant::now() + WATCHDOG;
        // The channel disconnects when the process closes its standard output.
        loop {
            match self.lines.recv_timeout(end.saturating_duration_since(Instant::now())) {
                Ok(line) => self.seen.push(line),
                Err(mpsc::RecvTimeoutError::Disconnected) => return self.child.wait().unwrap(),
                Err(mpsc::RecvTimeoutError::Timeout) => panic!("no exit: {:#?}", self.seen),
            }
        }
    }
}

/// Returns when a line was printed, in milliseconds since its node began.
pub fn at_ms(line: &Value) -> u64 {
    line["at_ms"].as_u64().unwrap()
}

pub fn text(value: &Value) -> String {
    value.as_str().unwrap_or_else(|| panic!("the value is not a string: {value}")).to_owned()
}
