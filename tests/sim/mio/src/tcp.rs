//! Simulates the TCP of the kernel. Bytes move from a send buffer to a receive buffer in pieces of random size,
//! so reads and writes end anywhere in a frame. The driver cuts paths and resets connections.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::simulated::draw;

use zmq::world::Process;

/// The time after which TCP tries a cut path again, in nanoseconds.
const RETRY: u64 = 200_000_000;

std::thread_local! {
    static NETWORK: RefCell<Network> = RefCell::default();
}

/// Calls `run` with this thread's network.
pub fn with<T>(run: impl FnOnce(&mut Network) -> T) -> T {
    NETWORK.with_borrow_mut(run)
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stage {
    #[default]
    Connecting,
    Up,
    Broken,
}

/// One end of a connection.
#[derive(Debug, Default)]
pub struct End {
    /// Its process.
    pub process: Process,
    /// The bytes that have arrived and are not read.
    pub input: VecDeque<u8>,
    /// How many bytes have arrived in total.
    pub arrived: usize,
    /// Whether the driver has reset the connection.
    pub was_reset: bool,
    /// Whether a program has the socket.
    pub is_held: bool,
    /// Whether its program has ended the output.
    pub is_shut: bool,
    /// The bytes that are written and have not arrived.
    pub output: VecDeque<u8>,
    pub(crate) stage: Stage,
    pub(crate) dials: Option<SocketAddr>,
    pub(crate) is_closed: bool,
    pub(crate) has_input_ended: bool,
    pub(crate) has_edge: bool,
    /// Only a socket that has refused bytes gets an edge for new room.
    pub(crate) wants_room: bool,
    /// Whether its poller was asked to report room.
    pub(crate) reports_room: bool,
    is_scheduled: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Port {
    pub(crate) process: Process,
    pub(crate) backlog: VecDeque<usize>,
    pub(crate) has_edge: bool,
}

/// All TCP sockets of a run.
#[derive(Debug, Default)]
pub struct Network {
    /// The size of each send buffer and each receive buffer.
    pub buffer_bytes: usize,
    /// The longest time that one piece takes, in nanoseconds.
    pub latency_max: u64,
    /// The paths from one process to another on which nothing moves.
    pub cuts: Vec<(Process, Process)>,
    /// An end with an even number has dialled, and `number ^ 1` is the other end. The number is its port, too.
    pub ends: Vec<End>,
    pub(crate) ports: BTreeMap<SocketAddr, Port>,
    moves: BTreeSet<(u64, usize)>,
    now: u64,
}

impl Network {
    /// Returns when something moves next.
    pub fn next_at(&self) -> Option<u64> {
        self.moves.first().map(|(at, _)| *at)
    }

    /// Moves everything that is due at `now`.
    pub fn advance(&mut self, now: u64) {
        while let Some(&(at, end)) = self.moves.first().filter(|(at, _)| *at <= now) {
            self.moves.pop_first();
            self.now = at;
            self.ends[end].is_scheduled = false;
            match self.ends[end].stage {
                Stage::Connecting => self.connect(end),
                Stage::Up => self.carry(end),
                Stage::Broken => {}
            }
        }
        self.now = self.now.max(now);
    }

    /// Breaks both ends of each connection of a process.
    pub fn reset(&mut self, process: Process) {
        for end in 0..self.ends.len() {
            if self.ends[end].process == process && self.ends[end].stage == Stage::Up {
                for end in [end, end ^ 1] {
                    self.ends[end].was_reset = true;
                    self.fail(end);
                }
            }
        }
    }

    /// Returns whether a process has a socket.
    pub fn is_used_by(&self, process: Process) -> bool {
        self.ports.values().any(|port| port.process == process)
            || self.ends.iter().any(|end| end.is_held && end.process == process)
    }

    pub(crate) fn schedule(&mut self, end: usize, after: u64) {
        if !std::mem::replace(&mut self.ends[end].is_scheduled, true) {
            self.moves.insert((self.now + after + 1 + draw() % self.latency_max, end));
        }
    }

    /// Like epoll, a poller that is told about a socket reports at once what it is ready for.
    pub(crate) fn watch(&mut self, end: usize, reports_room: bool) {
        let this = &mut self.ends[end];
        this.reports_room = reports_room;
        let has_room = this.stage == Stage::Up && this.output.len() < self.buffer_bytes;
        this.wants_room |= this.stage == Stage::Up && !has_room;
        this.has_edge = this.stage == Stage::Broken
            || this.has_input_ended
            || !this.input.is_empty()
            || reports_room && has_room;
    }

    pub(crate) fn close(&mut self, end: usize) {
        let this = &mut self.ends[end];
        (this.is_held, this.is_closed, this.is_shut) = (false, true, true);
        self.schedule(end, 0);
    }

    fn fail(&mut self, end: usize) {
        let this = &mut self.ends[end];
        (this.stage, this.has_edge) = (Stage::Broken, true);
    }

    fn connect(&mut self, end: usize) {
        let End { process, dials, is_closed, .. } = self.ends[end];
        let Some(port) = dials.filter(|_| !is_closed).and_then(|to| self.ports.get_mut(&to)) else {
            return self.fail(end);
        };
        if self.cuts.contains(&(process, port.process)) || self.cuts.contains(&(port.process, process)) {
            return self.schedule(end, RETRY);
        }
        port.backlog.push_back(end ^ 1);
        port.has_edge = true;
        self.ends[end ^ 1] = End { process: port.process, stage: Stage::Up, ..End::default() };
        (self.ends[end].stage, self.ends[end].has_edge) = (Stage::Up, true);
    }

    fn carry(&mut self, end: usize) {
        let [from, to] = self.ends.get_disjoint_mut([end, end ^ 1]).expect("ends come in pairs");
        if self.cuts.contains(&(from.process, to.process)) {
            return self.schedule(end, RETRY);
        }
        // Input for a closed socket resets the connection, and what it has not sent is lost.
        if from.is_closed && !from.input.is_empty() {
            self.fail(end);
            return self.fail(end ^ 1);
        }
        let most = from.output.len().min(self.buffer_bytes - to.input.len());
        let bytes = if draw().is_multiple_of(3) { most.min(1 + draw() as usize % (most + 1)) } else { most };
        to.input.extend(from.output.drain(..bytes));
        to.arrived += bytes;
        let ends = from.is_shut && from.output.is_empty() && !to.has_input_ended;
        to.has_input_ended |= ends;
        to.has_edge |= bytes > 0 || ends;
        from.has_edge |= bytes > 0 && std::mem::take(&mut from.wants_room) && from.reports_room;
        if to.is_closed && bytes > 0 {
            self.schedule(end ^ 1, 0);
        }
        if bytes < most {
            self.schedule(end, 0);
        }
    }
}
