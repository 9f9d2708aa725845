//! Simulates the network and the I/O threads of libzmq.
//!
//! * A connection has a path in each direction. Each path has a capacity in bytes and a latency, and may be
//!   cut.
//! * A pipe links a connection to its socket, as in libzmq. Credit returns in batches of half the high-water
//!   mark.
//!
//! The driver decides which process runs, which processes are stopped, and which paths are cut. The crate
//! `sim` is the driver.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap, VecDeque};
use std::os::fd::RawFd;

use std::simulated;

pub use tap::Process;

use crate::socket::{Command, SocketState};
use crate::{Error, Result, SocketEvent, SocketType};

pub(crate) type LinkIx = usize;
pub(crate) type Record = Vec<Vec<u8>>;

const MICRO: u64 = 1_000;
const MILLI: u64 = 1_000_000;
/// The file descriptor of socket 0. Real file descriptors are lower.
const FIRST_DESCRIPTOR: RawFd = 1_000_000;

std::thread_local! {
    static WORLD: RefCell<World> = RefCell::new(World::new(Habits::default()));
}

/// Calls `run` with this thread's world.
pub fn with<T>(run: impl FnOnce(&mut World) -> T) -> T {
    WORLD.with(|world| run(&mut world.borrow_mut()))
}

/// Replaces this thread's world by a new one.
pub fn begin(habits: Habits) {
    WORLD.with(|world| *world.borrow_mut() = World::new(habits));
}

pub(crate) fn descriptor(socket: u32) -> RawFd {
    FIRST_DESCRIPTOR + socket as RawFd
}

/// The properties of a world. All times are in nanoseconds.
#[derive(Debug, Clone, Copy)]
pub struct Habits {
    /// The shortest latency of the network, and the largest random addition to it.
    pub latency: (u64, u64),
    /// The longest delay of an I/O thread.
    pub io_lag: u64,
    /// The longest additional delay of a monitor event, except on a listener.
    pub monitor_lag: u64,
    /// The size of each of the system's buffers: one for sending and one for receiving at each end of a
    /// connection.
    pub buffer: usize,
}

impl Default for Habits {
    fn default() -> Self {
        Self {
            latency: (20 * MICRO, 30 * MICRO),
            io_lag: 20 * MICRO,
            monitor_lag: 20 * MICRO,
            buffer: 32 << 10,
        }
    }
}

/// A scheduled event of the simulation.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Happening {
    /// The I/O thread serves one end of a connection.
    Io { link: LinkIx, end: usize },
    /// An attempt to connect arrives at its endpoint.
    Arrive { socket: u32, endpoint: String },
    /// The listener's I/O thread accepts a connection.
    Accept { link: LinkIx },
    /// libzmq's handshake is complete at one end.
    Shake { link: LinkIx, end: usize },
    /// A monitor reports an event.
    Tell { socket: u32, event: u16, value: i32 },
    /// A closed socket is freed, once its records have left or its linger time is over.
    LetGo { socket: u32, until: u64 },
}

/// A connection. End 0 dialled, and end 1 accepted.
#[derive(Debug)]
pub(crate) struct Link {
    pub(crate) ends: [End; 2],
    /// The two paths. Each has the number of the end where it starts.
    ways: [Way; 2],
}

/// One end of a connection.
#[derive(Debug)]
pub(crate) struct End {
    pub(crate) socket: u32,
    pub(crate) process: Process,
    pub(crate) fd: i32,
    pub(crate) pipe: Pipe,
    /// The handshake is complete.
    is_up: bool,
    /// When the handshake was complete.
    up_at: u64,
    /// This end neither sends nor receives any more.
    is_closed: bool,
    /// This end has received the close of the other end.
    pub(crate) has_heard_end: bool,
    /// The socket has read all records.
    pub(crate) is_done: bool,
    /// A `Happening::Io` for this end is scheduled already.
    is_scheduled: bool,
}

/// The two queues between a socket and one of its connections, with their credit. All counts are totals.
#[derive(Debug, Default)]
pub(crate) struct Pipe {
    /// The outgoing records.
    pub(crate) out: VecDeque<Record>,
    /// The number of outgoing records that the socket has written.
    pub(crate) written: u64,
    /// The number of these that the I/O thread has read, as far as the socket knows.
    pub(crate) credited: u64,
    /// The number of these that the I/O thread has read.
    taken: u64,
    /// The incoming records.
    pub(crate) inn: VecDeque<Record>,
    /// The number of incoming records that the I/O thread has written.
    brought: u64,
    /// The number of these that the socket has read, as far as the I/O thread knows.
    returned: u64,
    /// The number of these that the socket has read.
    pub(crate) read: u64,
    /// The socket found no incoming record. The next one sends it a command.
    pub(crate) is_asleep: bool,
}

/// The fate of the records on a path that is cut.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Cut {
    /// They arrive when the path is open again, because the system retransmits them.
    Held,
    /// They are lost, and the path never opens again. The connection is half-open.
    Lost,
}

/// The arrival time of a record that a cut path holds.
const HELD: u64 = u64::MAX;

/// The path from one end of a connection to the other.
#[derive(Debug, Default)]
struct Way {
    /// The records on the path, with their arrival times. An empty record closes the connection.
    on_it: VecDeque<(u64, Record)>,
    bytes: usize,
    /// Whether the path is cut. Neither end is notified of that.
    cut: Option<Cut>,
    last_arrival: u64,
}

/// The whole simulated world: its network and its sockets.
#[derive(Debug)]
pub struct World {
    now: u64,
    habits: Habits,
    /// The process that runs now.
    pub process: Process,
    happenings: BinaryHeap<std::cmp::Reverse<(u64, u64, Happening)>>,
    order: u64,
    pub(crate) sockets: BTreeMap<u32, SocketState>,
    next_socket: u32,
    pub(crate) links: BTreeMap<LinkIx, Link>,
    next_link: LinkIx,
    listeners: BTreeMap<String, u32>,
    next_port: u16,
    /// The file descriptors with an edge that no poller has consumed.
    edges: BTreeSet<RawFd>,
    stopped: BTreeSet<Process>,
    /// The processes whose I/O thread stands still.
    held: BTreeSet<Process>,
    /// The events of I/O threads that stand still, in order. They happen after the thread goes on.
    deferred: Vec<(Process, Happening)>,
    /// The file descriptors of the open connections, by process.
    descriptors: BTreeMap<Process, BTreeSet<i32>>,
    /// The processes that have no file descriptor left.
    scarce: BTreeSet<Process>,
    /// The blocked paths from one process to another. They also block future connections.
    walls: BTreeSet<(Process, Process)>,
    /// The last routing id that a ROUTER gave to a connection.
    next_id: u32,
}

impl World {
    fn new(habits: Habits) -> Self {
        simulated::while_asleep(|span| {
            let nanos = span.as_nanos() as u64;
            simulated::set_now(simulated::now() + nanos);
            with(|world| world.advance(world.now + nanos));
        });
        Self {
            now: 0,
            habits,
            process: 0,
            happenings: BinaryHeap::new(),
            order: 0,
            sockets: BTreeMap::new(),
            next_socket: 1,
            links: BTreeMap::new(),
            next_link: 0,
            listeners: BTreeMap::new(),
            next_port: 10_000,
            edges: BTreeSet::new(),
            stopped: BTreeSet::new(),
            held: BTreeSet::new(),
            deferred: Vec::new(),
            descriptors: BTreeMap::new(),
            scarce: BTreeSet::new(),
            walls: BTreeSet::new(),
            next_id: simulated::draw() as u32,
        }
    }

    // ---- For the driver ----

    /// Sets the process that makes all further calls.
    pub fn enter(&mut self, process: Process) {
        self.process = process;
        simulated::set_scarce(self.scarce.contains(&process));
    }

    /// Returns the time of the next scheduled event.
    pub fn next_at(&self) -> Option<u64> {
        self.happenings.peek().map(|next| next.0.0)
    }

    /// Runs all events up to `now`.
    pub fn advance(&mut self, now: u64) {
        while let Some(std::cmp::Reverse((at, _, _))) = self.happenings.peek() {
            if *at > now {
                break;
            }
            let Some(std::cmp::Reverse((at, _, what))) = self.happenings.pop() else { break };
            self.now = self.now.max(at);
            self.happen(what);
        }
        self.now = self.now.max(now);
    }

    /// Stops a process with its I/O thread, or continues it.
    pub fn stop(&mut self, process: Process, is_stopped: bool) {
        if is_stopped {
            self.stopped.insert(process);
        } else {
            self.stopped.remove(&process);
            self.catch_up(process);
        }
    }

    /// Stops only the I/O thread of a process, or continues it.
    pub fn hold_io(&mut self, process: Process, is_held: bool) {
        if is_held {
            self.held.insert(process);
        } else {
            self.held.remove(&process);
            self.catch_up(process);
        }
    }

    /// Returns whether the I/O thread of a process stands still.
    fn stands(&self, process: Process) -> bool {
        self.stopped.contains(&process) || self.held.contains(&process)
    }

    /// Schedules the events that an I/O thread has missed, unless it still stands.
    fn catch_up(&mut self, process: Process) {
        if self.stands(process) {
            return;
        }
        let (theirs, others) =
            std::mem::take(&mut self.deferred).into_iter().partition(|(of, _)| *of == process);
        self.deferred = others;
        let theirs: Vec<(Process, Happening)> = theirs;
        for (_, what) in theirs {
            let lag = self.lag();
            self.schedule(lag, what);
        }
    }

    /// Sets whether a process has no file descriptor left. Such a process can neither open a socket nor
    /// accept a connection.
    pub fn exhaust(&mut self, process: Process, is_scarce: bool) {
        if is_scarce {
            self.scarce.insert(process);
        } else {
            self.scarce.remove(&process);
        }
    }

    /// Blocks or reopens the path from one process to another. After that, some connections recover, and
    /// others stay half-open.
    pub fn wall(&mut self, from: Process, to: Process, is_up: bool) {
        let ways = self.links.iter().flat_map(|(ix, link)| {
            let ends =
                (0..2).filter(|end| link.ends[*end].process == from && link.ends[1 - *end].process == to);
            ends.map(|end| (*ix, end))
        });
        let ways: Vec<(LinkIx, usize)> = ways.collect();
        if is_up {
            self.walls.insert((from, to));
        } else {
            self.walls.remove(&(from, to));
        }
        for (ix, end) in ways {
            let cut = if self.below(2) == 0 { Cut::Held } else { Cut::Lost };
            let at = self.now + self.latency();
            let Some(way) = self.links.get_mut(&ix).map(|link| &mut link.ways[end]) else { continue };
            if is_up {
                way.cut.get_or_insert(cut);
                // The cut also catches the records that have not arrived yet.
                let caught = way.on_it.iter_mut().filter(|(arrives, _)| *arrives > self.now);
                caught.for_each(|(arrives, _)| *arrives = HELD);
                if way.cut == Some(Cut::Lost) {
                    way.on_it.retain(|(arrives, _)| *arrives != HELD);
                }
                continue;
            }
            if way.cut == Some(Cut::Held) {
                way.cut = None;
                way.on_it
                    .iter_mut()
                    .filter(|(arrives, _)| *arrives == HELD)
                    .for_each(|(arrives, _)| *arrives = at);
                way.last_arrival = at;
                self.wake_io_after(at - self.now, ix, 1 - end);
            }
        }
    }

    /// Ends each connection between two processes, like a network router that restarts.
    pub fn reset(&mut self, one: Process, other: Process) {
        let between = |link: &Link| {
            let processes = [link.ends[0].process, link.ends[1].process];
            processes == [one, other] || processes == [other, one]
        };
        let links: Vec<LinkIx> =
            self.links.iter().filter(|(_, link)| between(link)).map(|(ix, _)| *ix).collect();
        for link in links {
            for end in 0..2 {
                self.put_end(link, end);
            }
        }
    }

    /// Kills a process. Its sockets are gone, and the system closes its connections. Call [`Self::bury`]
    /// after the engine of the process was dropped.
    pub fn kill(&mut self, process: Process) {
        // The dropped engine waits for the last event of each monitor. So the readers of monitors stay.
        let is_theirs = |socket: &SocketState| socket.process == process && socket.kind != SocketType::PAIR;
        let theirs: Vec<u32> =
            self.sockets.iter().filter(|(_, socket)| is_theirs(socket)).map(|(ix, _)| *ix).collect();
        for socket in theirs {
            self.detach(socket);
            // The dropped engine still calls its sockets. These calls must have no effect.
            let state = self.socket(socket);
            let monitor = state.monitor;
            *state = SocketState::new(state.kind, process, 0);
            (state.is_dead, state.monitor) = (true, monitor);
        }
        self.stopped.remove(&process);
        self.held.remove(&process);
        self.scarce.remove(&process);
        self.deferred.retain(|(of, _)| *of != process);
    }

    /// Removes the sockets of a process that was killed.
    pub fn bury(&mut self, process: Process) {
        self.sockets.retain(|_, socket| socket.process != process);
    }

    /// Describes the sockets of a process, including those that are closing.
    pub fn sockets_of(&self, process: Process) -> Vec<String> {
        let theirs = self.sockets.values().filter(|socket| socket.process == process);
        theirs.map(|socket| format!("{:?}, closed: {}", socket.kind, socket.is_closed)).collect()
    }

    /// Returns whether evidence can pass between two processes, on a connection to port 5000 that was up
    /// before `until`. Evidence goes from `from` to `to`. If `has_probes` is true, it needs the other
    /// direction, too.
    pub fn is_linked(&self, from: Process, to: Process, has_probes: bool, until: u64) -> bool {
        self.links.values().any(|link| {
            let Some(end) =
                (0..2).find(|end| link.ends[*end].process == from && link.ends[1 - *end].process == to)
            else {
                return false;
            };
            let is_open = |end: &End| end.is_up && !end.is_closed && end.up_at <= until;
            let passes = |way: &Way| way.cut != Some(Cut::Lost);
            let dialled =
                self.sockets.get(&link.ends[0].socket).map(|socket| socket.dials.ends_with(":5000"));
            dialled == Some(true)
                && link.ends.iter().all(is_open)
                && passes(&link.ways[end])
                && (!has_probes || passes(&link.ways[1 - end]))
        })
    }

    /// Returns whether a connection between two processes has lost a path, and neither end has closed it.
    pub fn has_half_open(&self, one: Process, other: Process) -> bool {
        self.links.values().any(|link| {
            [one, other]
                .iter()
                .all(|process| link.ends.iter().any(|end| end.process == *process && !end.is_closed))
                && link.ways.iter().any(|way| way.cut == Some(Cut::Lost))
        })
    }

    /// Returns whether a file descriptor has an edge, and consumes it.
    pub fn take_edge(&mut self, descriptor: RawFd) -> bool {
        self.edges.remove(&descriptor)
    }

    /// Returns whether a file descriptor has an edge, and leaves it.
    pub fn has_edge(&self, descriptor: RawFd) -> bool {
        self.edges.contains(&descriptor)
    }

    /// A poller adds a file descriptor. Commands that wait already cause an edge.
    pub fn look_at(&mut self, descriptor: RawFd) {
        let socket = (descriptor - FIRST_DESCRIPTOR) as u32;
        if self.sockets.get(&socket).is_some_and(|socket| !socket.mailbox.is_empty()) {
            self.edges.insert(descriptor);
        }
    }

    // ---- Time and random numbers ----

    /// Returns the world's time, in nanoseconds.
    pub fn now(&self) -> u64 {
        self.now
    }

    fn below(&self, bound: u64) -> u64 {
        if bound == 0 { 0 } else { simulated::draw() % bound }
    }

    fn lag(&self) -> u64 {
        1 + self.below(self.habits.io_lag)
    }

    fn latency(&self) -> u64 {
        self.habits.latency.0 + self.below(self.habits.latency.1)
    }

    fn schedule(&mut self, after: u64, what: Happening) {
        self.order += 1;
        self.happenings.push(std::cmp::Reverse((self.now + after, self.order, what)));
    }

    /// Returns the process whose I/O thread handles an event.
    fn process_of(&self, what: &Happening) -> Option<Process> {
        match what {
            Happening::Io { link, end } | Happening::Shake { link, end } => {
                self.links.get(link).map(|link| link.ends[*end].process)
            }
            Happening::Accept { link } => self.links.get(link).map(|link| link.ends[1].process),
            Happening::Tell { socket, .. } | Happening::LetGo { socket, .. } => {
                self.sockets.get(socket).map(|socket| socket.process)
            }
            Happening::Arrive { .. } => None,
        }
    }

    fn happen(&mut self, what: Happening) {
        if let Some(process) = self.process_of(&what).filter(|process| self.stands(*process)) {
            self.deferred.push((process, what));
            return;
        }
        match what {
            Happening::Io { link, end } => {
                if let Some(link) = self.links.get_mut(&link) {
                    link.ends[end].is_scheduled = false;
                }
                self.io(link, end);
            }
            Happening::Arrive { socket, endpoint } => self.arrive(socket, &endpoint),
            Happening::Accept { link } => self.accept(link),
            Happening::Shake { link, end } => self.shake(link, end),
            Happening::Tell { socket, event, value } => self.tell_now(socket, event, value),
            Happening::LetGo { socket, until } => {
                if self.now < until && self.has_to_leave(socket) {
                    // Each connection ends when its own records have left.
                    self.close_ends(socket, |end| end.is_up && !end.is_closed && end.pipe.out.is_empty());
                    return self.schedule(MILLI, Happening::LetGo { socket, until });
                }
                self.let_go(socket);
            }
        }
    }

    // ---- Sockets ----

    pub(crate) fn socket(&mut self, number: u32) -> &mut SocketState {
        self.sockets.get_mut(&number).expect("the socket is open")
    }

    pub(crate) fn open(&mut self, kind: SocketType) -> Result<u32> {
        if self.scarce.contains(&self.process) {
            return Err(Error::EMFILE);
        }
        let number = self.next_socket;
        self.next_socket += 1;
        self.sockets.insert(number, SocketState::new(kind, self.process, self.habits.buffer));
        Ok(number)
    }

    /// Closes a socket. Its unsent records may still leave during the linger time.
    pub(crate) fn close(&mut self, number: u32) {
        let Some(socket) = self.sockets.get_mut(&number) else { return };
        if socket.is_dead {
            return self.let_go(number);
        }
        socket.is_closed = true;
        let until = match socket.linger {
            ..0 => u64::MAX,
            millis => self.now + millis as u64 * MILLI,
        };
        let lag = self.lag();
        self.schedule(lag, Happening::LetGo { socket: number, until });
        // The socket accepts no further connection.
        let endpoint = self.socket(number).endpoint.clone();
        if self.listeners.get(&endpoint) == Some(&number) {
            self.listeners.remove(&endpoint);
        }
    }

    /// Returns whether a socket has records that can still leave.
    fn has_to_leave(&self, number: u32) -> bool {
        let waits = self.sockets.get(&number).is_some_and(|socket| !socket.before.is_empty());
        let mut ends = self.links.values().flat_map(|link| &link.ends);
        waits || ends.any(|end| end.socket == number && !end.is_closed && !end.pipe.out.is_empty())
    }

    /// Frees a closed socket and ends its connections.
    fn let_go(&mut self, number: u32) {
        self.detach(number);
        let Some(socket) = self.sockets.remove(&number) else { return };
        if let Some((reader, events)) = socket.monitor {
            if !socket.endpoint.is_empty() && events & SocketEvent::CLOSED as i32 != 0 {
                self.deliver(reader, SocketEvent::CLOSED as u16, 0, &socket.endpoint);
            }
            self.deliver(reader, SocketEvent::MONITOR_STOPPED as u16, 0, "");
        }
    }

    /// Ends all connections of a socket, and frees its endpoint.
    fn detach(&mut self, number: u32) {
        self.listeners.retain(|_, listener| *listener != number);
        self.edges.remove(&descriptor(number));
        self.close_ends(number, |_| true);
    }

    /// Ends those connections of a socket whose own end `is_done`.
    fn close_ends(&mut self, number: u32, is_done: fn(&End) -> bool) {
        let links: Vec<(LinkIx, usize)> = self
            .links
            .iter()
            .flat_map(|(ix, link)| (0..2).map(move |end| (*ix, end, &link.ends[end])))
            .filter(|(_, _, own)| own.socket == number && is_done(own))
            .map(|(ix, end, _)| (ix, end))
            .collect();
        for (link, end) in links {
            self.close_end(link, end);
        }
    }

    pub(crate) fn monitor(&mut self, number: u32, place: &str, events: i32) {
        // The reader connects to this endpoint later.
        self.socket(number).monitor_place = Some((place.to_owned(), events));
    }

    pub(crate) fn bind(&mut self, number: u32, endpoint: &str) -> Result<()> {
        let endpoint = match endpoint.strip_suffix(":*").or(endpoint.strip_suffix(":0")) {
            Some(host) => {
                self.next_port += 1;
                format!("{host}:{}", self.next_port)
            }
            None => endpoint.to_owned(),
        };
        if self.socket(number).is_dead || self.listeners.contains_key(&endpoint) {
            return Err(Error::EADDRINUSE);
        }
        self.listeners.insert(endpoint.clone(), number);
        self.socket(number).endpoint = endpoint;
        self.tell(number, SocketEvent::LISTENING, 0);
        Ok(())
    }

    pub(crate) fn connect(&mut self, number: u32, endpoint: &str) -> Result<()> {
        if self.socket(number).is_dead {
            return Ok(());
        }
        if endpoint.starts_with("inproc://") {
            let monitored = self.sockets.iter().find(|(_, socket)| {
                socket.process == self.process
                    && socket.monitor_place.as_ref().is_some_and(|(place, _)| place == endpoint)
            });
            let Some((&monitored, _)) = monitored else { return Err(Error::EINVAL) };
            let events = self.socket(monitored).monitor_place.take().map_or(0, |(_, events)| events);
            self.socket(monitored).monitor = Some((number, events));
            return Ok(());
        }
        self.socket(number).dials = endpoint.to_owned();
        if let Some(listener) = self.listeners.get(endpoint).and_then(|listener| self.sockets.get(listener)) {
            tap::with(|tap| tap.dialled(self.process, listener.process));
        }
        if endpoint.starts_with("tcp://") {
            self.tell(number, SocketEvent::CONNECT_DELAYED, 0);
        }
        let after = self.latency() + self.lag();
        self.schedule(after, Happening::Arrive { socket: number, endpoint: endpoint.to_owned() });
        Ok(())
    }

    // ---- Connections ----

    fn arrive(&mut self, socket: u32, endpoint: &str) {
        let Some(dialler) = self.sockets.get(&socket) else { return };
        let from = dialler.process;
        let listener = self.listeners.get(endpoint).copied();
        let to = listener.and_then(|listener| Some(self.sockets.get(&listener)?.process));
        let (Some(listener), Some(to)) = (listener, to) else {
            self.tell(socket, SocketEvent::CLOSED, 0);
            return self.tell(socket, SocketEvent::CONNECT_RETRIED, i32::MAX);
        };
        if self.walls.contains(&(from, to)) || self.walls.contains(&(to, from)) {
            // The system repeats the attempt for longer than any dialler's time-out.
            let again = 300 * MILLI + self.below(700 * MILLI);
            return self.schedule(again, Happening::Arrive { socket, endpoint: endpoint.to_owned() });
        }
        let end = |socket, process| End {
            socket,
            process,
            fd: 0,
            pipe: Pipe::default(),
            is_up: false,
            up_at: 0,
            is_closed: false,
            has_heard_end: false,
            is_done: false,
            is_scheduled: false,
        };
        let link = self.next_link;
        self.next_link += 1;
        let mut new = Link { ends: [end(socket, from), end(listener, to)], ways: Default::default() };
        for at in 0..2 {
            new.ends[at].fd = self.take_fd(new.ends[at].process);
        }
        // The connection takes over the records that were sent before it existed.
        if let Some(waiting) = self.sockets.get_mut(&socket) {
            new.ends[0].pipe.out = std::mem::take(&mut waiting.before);
            new.ends[0].pipe.written = new.ends[0].pipe.out.len() as u64;
            waiting.dialled = Some(link);
        }
        self.links.insert(link, new);
        let after = self.latency() + self.lag();
        self.schedule(after, Happening::Accept { link });
    }

    /// Returns the lowest free file descriptor of a process, like a real system.
    fn take_fd(&mut self, process: Process) -> i32 {
        let used = self.descriptors.entry(process).or_default();
        let fd = (10..).find(|fd| !used.contains(fd)).unwrap_or(i32::MAX);
        used.insert(fd);
        fd
    }

    fn accept(&mut self, link: LinkIx) {
        let Some(Link { ends: [_, acceptor], .. }) = self.links.get(&link) else { return };
        if acceptor.is_closed {
            // The dialler gave up. Another connection may have the file descriptor's number by now.
            return;
        }
        let (listener, fd) = (acceptor.socket, acceptor.fd);
        if self.scarce.contains(&acceptor.process) {
            // The connection waits in the system's accept queue.
            return self.schedule(50 * MILLI, Happening::Accept { link });
        }
        self.tell(listener, SocketEvent::ACCEPTED, fd);
        for end in 0..2 {
            let after = self.latency() + self.latency() + self.lag();
            self.schedule(after, Happening::Shake { link, end });
        }
    }

    /// Completes the handshake at one end. On a cut path, it never completes.
    fn shake(&mut self, link: LinkIx, end: usize) {
        let Some(this) = self.links.get_mut(&link) else { return };
        let is_cut = this.ways.iter().any(|way| way.cut.is_some());
        if this.ends[end].is_closed || is_cut {
            return;
        }
        (this.ends[end].is_up, this.ends[end].up_at) = (true, self.now);
        let socket = this.ends[end].socket;
        self.command(socket, Command::Attached { link, end });
        if end == 0 {
            self.tell(socket, SocketEvent::CONNECTED, 0);
        }
        self.tell(socket, SocketEvent::HANDSHAKE_SUCCEEDED, 0);
        self.wake_io(link, end);
    }

    /// Returns the routing id of the other end: the id that its socket has set, or a new one.
    pub(crate) fn identity_for(&mut self, link: LinkIx, end: usize) -> Vec<u8> {
        let other = self.links.get(&link).map(|link| link.ends[1 - end].socket);
        let set = other.and_then(|other| self.sockets.get(&other)).map(|other| other.identity.clone());
        if let Some(set) = set.filter(|set| !set.is_empty()) {
            return set;
        }
        self.next_id = self.next_id.wrapping_add(1);
        [&[0][..], &self.next_id.to_be_bytes()].concat()
    }

    /// Schedules the I/O thread for one end of a connection.
    pub(crate) fn wake_io(&mut self, link: LinkIx, end: usize) {
        let lag = self.lag();
        self.wake_io_after(lag, link, end);
    }

    fn wake_io_after(&mut self, after: u64, link: LinkIx, end: usize) {
        let Some(this) = self.links.get_mut(&link) else { return };
        if !std::mem::replace(&mut this.ends[end].is_scheduled, true) {
            self.schedule(after, Happening::Io { link, end });
        }
    }

    /// Serves one end of a connection: sends the outgoing records, and passes the arrived records to the
    /// socket.
    fn io(&mut self, ix: LinkIx, end: usize) {
        let Some(this) = self.links.get(&ix).map(|link| &link.ends[end]) else { return };
        if !this.is_closed && this.is_up && self.sockets.contains_key(&this.socket) {
            self.carry_out(ix, end);
            self.bring_in(ix, end);
        }
    }

    /// Puts outgoing records on the path, until it is full.
    fn carry_out(&mut self, ix: LinkIx, end: usize) {
        let (now, latency) = (self.now, self.latency());
        let Some(link) = self.links.get_mut(&ix) else { return };
        let socket = link.ends[end].socket;
        let room = |at: u32, of: fn(&SocketState) -> usize| self.sockets.get(&at).map_or(0, of);
        let way_bytes =
            room(socket, |from| from.out_bytes) + room(link.ends[1 - end].socket, |to| to.in_bytes);
        let half = self.sockets.get(&socket).map_or(0, |socket| u64::from(socket.send_max.div_ceil(2)));
        let (mut arrival, mut credit) = (None, None);
        while link.ways[end].bytes < way_bytes {
            let pipe = &mut link.ends[end].pipe;
            let Some(record) = pipe.out.pop_front() else { break };
            pipe.taken += 1;
            if half != 0 && pipe.taken % half == 0 {
                credit = Some(pipe.taken);
            }
            let way = &mut link.ways[end];
            way.bytes += bytes_of(&record);
            match way.cut {
                Some(Cut::Lost) => {}
                Some(Cut::Held) => way.on_it.push_back((HELD, record)),
                None => {
                    let at = (now + latency).max(way.last_arrival);
                    way.last_arrival = at;
                    way.on_it.push_back((at, record));
                    arrival = Some(at);
                }
            }
        }
        if let Some(read) = credit {
            self.command(socket, Command::Credit { link: ix, end, read });
        }
        if let Some(at) = arrival {
            let lag = self.lag();
            self.wake_io_after(at.saturating_sub(now) + lag, ix, 1 - end);
        }
    }

    /// Passes arrived records to the socket, until its queue is full.
    fn bring_in(&mut self, ix: LinkIx, end: usize) {
        let now = self.now;
        let Some(link) = self.links.get_mut(&ix) else { return };
        let socket = link.ends[end].socket;
        let Some(state) = self.sockets.get(&socket) else { return };
        let (receive_max, frame_bytes_max) = (u64::from(state.receive_max), state.frame_bytes_max);
        let is_too_large = |frame: &Vec<u8>| frame_bytes_max >= 0 && frame.len() as i64 > frame_bytes_max;
        let (mut has_brought, mut has_freed, mut is_over, mut next) = (false, false, false, None);
        let way = &mut link.ways[1 - end];
        let pipe = &mut link.ends[end].pipe;
        while let Some((at, record)) = way.on_it.front() {
            if *at > now {
                next = (*at != HELD).then_some(*at);
                break;
            }
            is_over = record.is_empty();
            let is_full = receive_max != 0 && pipe.brought - pipe.returned >= receive_max;
            if is_over || is_full {
                break;
            }
            let Some((_, record)) = way.on_it.pop_front() else { break };
            way.bytes = way.bytes.saturating_sub(bytes_of(&record));
            has_freed = true;
            if record.iter().any(is_too_large) {
                is_over = true;
                break;
            }
            pipe.brought += 1;
            pipe.inn.push_back(record);
            has_brought = true;
        }
        if has_brought && std::mem::take(&mut pipe.is_asleep) {
            self.command(socket, Command::Readable { link: ix, end });
        }
        if has_freed {
            self.wake_io(ix, 1 - end);
        }
        if let Some(at) = next {
            let lag = self.lag();
            self.wake_io_after(at - now + lag, ix, end);
        }
        if is_over {
            self.heard_end(ix, end);
        }
    }

    /// Returns credit for the records that the socket has read. The I/O thread may then pass more.
    pub(crate) fn give_credit(&mut self, link: LinkIx, end: usize) {
        let Some(this) = self.links.get_mut(&link) else { return };
        let pipe = &mut this.ends[end].pipe;
        pipe.returned = pipe.read;
        self.wake_io(link, end);
    }

    /// Ends a connection at one end, after the I/O thread has received the close of the other end.
    fn heard_end(&mut self, link: LinkIx, end: usize) {
        let Some(this) = self.links.get_mut(&link) else { return };
        let End { socket, fd, process, .. } = this.ends[end];
        if std::mem::replace(&mut this.ends[end].has_heard_end, true) {
            return;
        }
        this.ends[end].is_closed = true;
        self.put_end(link, 1 - end);
        if let Some(used) = self.descriptors.get_mut(&process) {
            used.remove(&fd);
        }
        self.tell(socket, SocketEvent::DISCONNECTED, fd);
        if end == 0 {
            self.tell(socket, SocketEvent::CONNECT_RETRIED, i32::MAX);
        }
        self.command(socket, Command::Ended { link, end });
        self.clear_away(link);
    }

    /// Closes one end of a connection, and sends the close to the other end.
    pub(crate) fn close_end(&mut self, link: LinkIx, end: usize) {
        let Some(this) = self.links.get_mut(&link) else { return };
        let End { fd, process, .. } = this.ends[end];
        if !std::mem::replace(&mut this.ends[end].is_closed, true) {
            if let Some(used) = self.descriptors.get_mut(&process) {
                used.remove(&fd);
            }
        }
        self.put_end(link, 1 - end);
        self.clear_away(link);
    }

    /// Sends a close to one end of a connection, behind all records on the path.
    fn put_end(&mut self, link: LinkIx, to: usize) {
        let latency = self.latency();
        let Some(this) = self.links.get_mut(&link) else { return };
        let way = &mut this.ways[1 - to];
        if way.cut == Some(Cut::Lost) || way.on_it.back().is_some_and(|(_, last)| last.is_empty()) {
            return;
        }
        let at = if way.cut.is_some() { HELD } else { (self.now + latency).max(way.last_arrival) };
        way.on_it.push_back((at, Vec::new()));
        // An end without a complete handshake notices the close at once.
        let is_up = this.ends[to].is_up;
        if at == HELD {
            return;
        }
        if is_up {
            let lag = self.lag();
            self.wake_io_after(at.saturating_sub(self.now) + lag, link, to);
        } else if !this.ends[to].is_closed {
            self.cut_off(link, to);
        }
    }

    /// Ends a connection at one end, because the other end closed during the handshake.
    fn cut_off(&mut self, link: LinkIx, end: usize) {
        let Some(this) = self.links.get_mut(&link) else { return };
        let End { socket, fd, process, .. } = this.ends[end];
        this.ends[end].is_closed = true;
        if let Some(used) = self.descriptors.get_mut(&process) {
            used.remove(&fd);
        }
        self.tell(socket, SocketEvent::HANDSHAKE_FAILED_NO_DETAIL, 0);
        self.tell(socket, SocketEvent::DISCONNECTED, fd);
    }

    /// Removes a connection if both ends are closed and no socket can still read from it.
    pub(crate) fn clear_away(&mut self, link: LinkIx) {
        let is_done = |end: &End| {
            let is_there = self.sockets.get(&end.socket).is_some_and(|socket| !socket.is_dead);
            end.is_closed && (end.is_done || !is_there)
        };
        let is_over = self.links.get(&link).is_some_and(|this| this.ends.iter().all(is_done));
        if is_over {
            self.links.remove(&link);
        }
    }

    // ---- Commands and monitor events ----

    /// Puts a command into a socket's mailbox.
    pub(crate) fn command(&mut self, socket: u32, command: Command) {
        let Some(state) = self.sockets.get_mut(&socket).filter(|state| !state.is_dead) else { return };
        state.mailbox.push_back(command);
        // The file descriptor gets one edge for all commands that wait together.
        if state.mailbox.len() == 1 {
            self.edges.insert(descriptor(socket));
        }
    }

    /// Schedules a monitor event.
    fn tell(&mut self, socket: u32, event: SocketEvent, value: i32) {
        // libzmq's only I/O thread reports a connection before the socket can read from it. So the monitor of
        // a listener may be ahead of the data, but never behind. The events of one monitor keep their order.
        let is_listener = self.sockets.get(&socket).is_some_and(|socket| !socket.endpoint.is_empty());
        let after = if is_listener { 0 } else { self.below(self.habits.monitor_lag) };
        let Some(state) = self.sockets.get_mut(&socket) else { return };
        let at = (self.now + after).max(state.told_at);
        state.told_at = at;
        if at == self.now {
            return self.tell_now(socket, event as u16, value);
        }
        self.schedule(at - self.now, Happening::Tell { socket, event: event as u16, value });
    }

    /// Passes an event to the reader of a monitor, if the monitor includes such events.
    fn tell_now(&mut self, socket: u32, event: u16, value: i32) {
        let Some(state) = self.sockets.get(&socket) else { return };
        let Some((reader, events)) = state.monitor else { return };
        let endpoint = if state.endpoint.is_empty() { state.dials.clone() } else { state.endpoint.clone() };
        if events & i32::from(event) != 0 {
            self.deliver(reader, event, value, &endpoint);
        }
    }

    fn deliver(&mut self, reader: u32, event: u16, value: i32, endpoint: &str) {
        let Some(state) = self.sockets.get_mut(&reader) else { return };
        let head = [&event.to_ne_bytes()[..], &value.to_ne_bytes()].concat();
        state.told.push_back(vec![head, endpoint.as_bytes().to_vec()]);
        if std::mem::take(&mut state.reader_sleeps) {
            self.command(reader, Command::Told);
        }
    }
}

/// Returns the size of a record on the network. The header of each frame counts as 9 bytes, its largest size.
pub(crate) fn bytes_of(record: &Record) -> usize {
    record.iter().map(|frame| frame.len() + 9).sum()
}
