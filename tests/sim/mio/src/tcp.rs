//! Simulates the TCP of the kernel. Bytes move from a send buffer to a receive buffer in pieces of random size,
//! so reads and writes end anywhere in a frame. The driver cuts and slows paths, resets connections and kills processes.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::IoSlice;
use std::net::SocketAddr;
use std::simulated::draw;

use zmq::world::Process;

/// The time after which TCP tries a cut path again, in nanoseconds. For data it doubles up to the engine's cap.
const RETRY: u64 = 200_000_000;
const RETRY_MAX: u64 = 2_000_000_000;
/// The longest time between two pieces on a slow path.
const GAP_MAX: u64 = 2_000_000_000;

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
    /// When the connection came up.
    up_at: u64,
    /// Whether the path from this end is cut for ever. The connection is then half-open.
    is_lost: bool,
    /// Nothing moves from this end before this time.
    stalls_until: u64,
    pub(crate) is_closed: bool,
    /// The input that its close has left unread. More can arrive afterwards, until the reset.
    pub unread_at_close: Option<usize>,
    /// How many bytes had arrived when its program last counted them.
    counted: Option<usize>,
    pub(crate) has_input_ended: bool,
    pub(crate) has_edge: bool,
    /// Only a socket that has refused bytes gets an edge for new room.
    pub(crate) wants_room: bool,
    /// Whether its poller was asked to report room.
    pub(crate) reports_room: bool,
    is_scheduled: bool,
    /// The last wait for a retransmission, while the path is cut.
    backoff: u64,
}

impl End {
    /// Returns how many bytes wait, as `FIONREAD` does.
    pub fn count_input(&mut self) -> usize {
        self.counted = Some(self.arrived);
        self.input.len()
    }

    /// Returns whether it is read exactly up to a mark, which lies one byte behind the last count.
    pub fn is_at_mark(&self) -> bool {
        self.counted.is_some_and(|counted| self.arrived - self.input.len() == counted + 1)
    }

    /// Returns whether its program has the socket, and neither end has ended its output.
    pub fn is_open(&self) -> bool {
        self.is_held && self.stage == Stage::Up && !self.is_shut && !self.has_input_ended
    }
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
    /// A process whose bytes come and go in small pieces with long gaps, and until when.
    pub slow: Option<(Process, u64)>,
    /// Second addresses of listeners, and the addresses that those are bound to.
    pub aliases: BTreeMap<SocketAddr, SocketAddr>,
    /// Whether the connections carry ZMTP, and the tap sees them.
    pub is_tapped: bool,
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

    /// Returns the ends of one process whose connections to another are up. `None` stands for all others.
    fn ends_of(&self, one: Process, other: Option<Process>) -> impl Iterator<Item = usize> {
        let is_meant = move |end: &usize| {
            let (own, peer) = (&self.ends[*end], &self.ends[end ^ 1]);
            own.stage == Stage::Up && own.process == one && other.is_none_or(|other| peer.process == other)
        };
        (0..self.ends.len()).filter(is_meant)
    }

    /// Breaks both ends of each connection between two processes, or of all connections of the first.
    pub fn reset(&mut self, one: Process, other: Option<Process>) {
        for end in self.ends_of(one, other).collect::<Vec<_>>() {
            for end in [end, end ^ 1] {
                self.ends[end].was_reset = true;
                self.fail(end);
            }
        }
    }

    /// Stalls one connection between two processes until a time, or with `None` resets it.
    pub fn disturb_one(&mut self, one: Process, other: Process, until: Option<u64>) {
        let ends: Vec<_> = self.ends_of(one, Some(other)).filter(|end| self.ends[*end].is_open()).collect();
        let Some(&end) = ends.get(draw() as usize % ends.len().max(1)) else { return };
        for end in [end, end ^ 1] {
            match until {
                Some(until) => self.ends[end].stalls_until = until,
                None => self.fail(end),
            }
        }
    }

    /// Blocks or reopens the path from one process to another. After that, some connections recover, and others stay
    /// half-open.
    pub fn wall(&mut self, from: Process, to: Process, is_up: bool) {
        self.cuts.retain(|cut| *cut != (from, to));
        if is_up {
            self.cuts.push((from, to));
            for end in self.ends_of(from, Some(to)).collect::<Vec<_>>() {
                self.ends[end].is_lost |= draw().is_multiple_of(2);
            }
        }
    }

    /// Closes the sockets of a process as the kernel does when it dies. Its further calls on them fail.
    pub fn kill(&mut self, process: Process) {
        for end in 0..self.ends.len() {
            if self.ends[end].is_held && self.ends[end].process == process {
                self.close(end);
                self.ends[end].has_edge = true;
            }
        }
    }

    /// Returns whether evidence can pass between two processes, on a connection to port 5000 that was up before
    /// `until`. Evidence goes from `from` to `to`. If `has_probes` is true, it needs the other direction, too.
    pub fn is_linked(&self, from: Process, to: Process, has_probes: bool, until: u64) -> bool {
        self.ends_of(from, Some(to)).any(|end| {
            let (own, peer) = (&self.ends[end], &self.ends[end ^ 1]);
            self.ends[end & !1].dials.is_some_and(|to| to.port() == 5000)
                && own.up_at <= until
                && !(own.is_closed || peer.is_closed || own.is_lost || has_probes && peer.is_lost)
        })
    }

    /// Returns whether a connection between two processes has lost a path, and neither end has closed it.
    pub fn has_half_open(&self, one: Process, other: Process) -> bool {
        self.ends_of(one, Some(other)).any(|end| {
            let (own, peer) = (&self.ends[end], &self.ends[end ^ 1]);
            !own.is_closed && !peer.is_closed && (own.is_lost || peer.is_lost)
        })
    }

    pub(crate) fn tapped(&self, number: usize) -> Option<tap::End> {
        let (own, peer) = (self.ends[number].process, self.ends[number ^ 1].process);
        self.is_tapped.then_some(tap::End { number, own, peer })
    }

    /// Takes what fits into the send buffer of an end, and returns how much that is.
    pub(crate) fn write(&mut self, end: usize, slices: &[IoSlice<'_>]) -> usize {
        let (tapped, this) = (self.tapped(end), &mut self.ends[end]);
        let before = this.output.len();
        for slice in slices {
            let taken = slice.len().min(self.buffer_bytes - this.output.len());
            this.output.extend(&slice[..taken]);
            this.wants_room |= taken < slice.len();
        }
        let taken = this.output.len() - before;
        if let Some(end) = tapped {
            tap::with(|tap| tap.wrote(end, slices, taken, self.now));
        }
        self.schedule(end, 0);
        taken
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
        this.unread_at_close = Some(this.input.len());
        self.schedule(end, 0);
    }

    fn fail(&mut self, end: usize) {
        let this = &mut self.ends[end];
        (this.stage, this.has_edge) = (Stage::Broken, true);
    }

    fn connect(&mut self, end: usize) {
        let End { process, dials, is_closed, .. } = self.ends[end];
        let dials = dials.map(|to| *self.aliases.get(&to).unwrap_or(&to));
        let Some(port) = dials.filter(|_| !is_closed).and_then(|to| self.ports.get_mut(&to)) else {
            return self.fail(end);
        };
        if self.cuts.contains(&(process, port.process)) || self.cuts.contains(&(port.process, process)) {
            return self.schedule(end, RETRY);
        }
        port.backlog.push_back(end ^ 1);
        port.has_edge = true;
        self.ends[end ^ 1] =
            End { process: port.process, stage: Stage::Up, up_at: self.now, ..End::default() };
        let this = &mut self.ends[end];
        (this.stage, this.up_at, this.has_edge) = (Stage::Up, self.now, true);
    }

    fn carry(&mut self, end: usize) {
        let [from, to] = self.ends.get_disjoint_mut([end, end ^ 1]).expect("ends come in pairs");
        if from.is_lost {
            return;
        }
        if let Some(rest) = from.stalls_until.checked_sub(self.now) {
            return self.schedule(end, rest);
        }
        if self.cuts.contains(&(from.process, to.process)) {
            let backoff = (2 * from.backoff).clamp(RETRY, RETRY_MAX);
            from.backoff = backoff;
            return self.schedule(end, backoff);
        }
        from.backoff = 0;
        // Input for a closed socket resets the connection, and what it has not sent is lost.
        if from.is_closed && !from.input.is_empty() {
            self.fail(end);
            return self.fail(end ^ 1);
        }
        let most = from.output.len().min(self.buffer_bytes - to.input.len());
        let slow =
            self.slow.filter(|(slow, until)| [from.process, to.process].contains(slow) && *until > self.now);
        let is_part = slow.is_some() || draw().is_multiple_of(3);
        let bytes = if is_part { most.min(1 + draw() as usize % (most + 1)) } else { most };
        let (front, back) = from.output.as_slices();
        to.input.extend(&front[..bytes.min(front.len())]);
        to.input.extend(&back[..bytes.saturating_sub(front.len())]);
        from.output.drain(..bytes);
        to.arrived += bytes;
        let ends = from.is_shut && from.output.is_empty() && !to.has_input_ended;
        to.has_input_ended |= ends;
        to.has_edge |= bytes > 0 || ends;
        from.has_edge |= bytes > 0 && std::mem::take(&mut from.wants_room) && from.reports_room;
        if to.is_closed && bytes > 0 {
            self.schedule(end ^ 1, 0);
        }
        if bytes < most {
            self.schedule(end, slow.map_or(0, |(_, until)| (draw() % GAP_MAX).min(until - self.now)));
        }
    }
}
