//! Shared parts of these tests: bounded waiting, sockets with the engine's options, a socket with its
//! monitor, and an edge-triggered poll of a file descriptor. This module pins no fact itself.

use std::net::{SocketAddr, TcpListener, TcpStream};
use std::ops::Deref;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use mio::unix::SourceFd;
use mio::{Events, Interest, Poll, Token};
use zmq::{Context, DONTWAIT, Message, SNDMORE, Socket, SocketEvent, SocketType};

/// The longest wait for an expected event. Only a loaded machine comes near it.
pub(crate) const PATIENCE: Duration = Duration::from_secs(60);

/// Calls `look` until it returns something.
///
/// # Panics
/// If `look` finds nothing within [`PATIENCE`].
#[track_caller]
pub(crate) fn until<T>(what: &str, look: impl FnMut() -> Option<T>) -> T {
    within(look).unwrap_or_else(|| panic!("not in time: {what}"))
}

/// Returns whether `look` finds nothing, although the threads of `context` have [caught up](catch_up).
pub(crate) fn never<T>(context: &Context, mut look: impl FnMut() -> Option<T>) -> bool {
    catch_up(context);
    look().is_none()
}

/// Sends markers behind all work of the threads of `context`, and waits for them.
///
/// The only I/O thread serves every ready connection in each of its rounds, and a marker takes two rounds. So the
/// other connections get 256 rounds, which move more than half of any high-water mark of these tests. The close at the
/// end passes the thread that closes sockets.
pub(crate) fn catch_up(context: &Context) {
    let (router, endpoint) = Watched::listen(context, SocketType::ROUTER);
    let dealer = socket(context, SocketType::DEALER);
    dealer.connect(&endpoint).unwrap();
    for _ in 0..128 {
        acquaint(&dealer, &router);
    }
}

fn within<T>(mut look: impl FnMut() -> Option<T>) -> Option<T> {
    let start = Instant::now();
    loop {
        let found = look();
        if found.is_some() || start.elapsed() > PATIENCE {
            return found;
        }
        std::thread::sleep(Duration::from_micros(20));
    }
}

/// Creates a socket with the engine's options: it does not linger and does not reconnect, and a ROUTER is
/// mandatory.
pub(crate) fn socket(context: &Context, kind: SocketType) -> Socket {
    let socket = context.socket(kind).unwrap();
    socket.set_linger(0).unwrap();
    socket.set_reconnect_ivl(i32::MAX).unwrap();
    if kind == SocketType::ROUTER {
        socket.set_router_mandatory(true).unwrap();
    }
    socket
}

/// Binds to a free loopback port and returns the endpoint.
pub(crate) fn bind(socket: &Socket) -> String {
    socket.bind("tcp://127.0.0.1:*").unwrap();
    socket.get_last_endpoint().unwrap().unwrap()
}

/// Connects over ipc, with this high-water mark everywhere. A full path stays full there. Over TCP, a timer of the
/// kernel can make room at any time. Returns the dialler's routing id.
pub(crate) fn connect_narrowly(dialler: &Socket, router: &Socket, mark: i32) -> Vec<u8> {
    for socket in [dialler, router] {
        socket.set_sndhwm(mark).unwrap();
        socket.set_rcvhwm(mark).unwrap();
    }
    let directory = tempfile::tempdir().unwrap();
    router.bind(&endpoint_in(&directory)).unwrap();
    dialler.connect(&endpoint_in(&directory)).unwrap();
    acquaint(dialler, router)
}

/// Creates a DEALER and a ROUTER that are [connected narrowly](connect_narrowly).
pub(crate) fn narrow(context: &Context, mark: i32) -> (Socket, Socket) {
    let (dealer, router) = (socket(context, SocketType::DEALER), socket(context, SocketType::ROUTER));
    connect_narrowly(&dealer, &router, mark);
    (dealer, router)
}

/// Returns the address of a tcp endpoint, for a raw connection to it.
pub(crate) fn address(endpoint: &str) -> SocketAddr {
    endpoint.strip_prefix("tcp://").unwrap().parse().unwrap()
}

/// Returns an endpoint at which no process listens. It is the near end of the returned connection, which
/// keeps other processes from using the port.
pub(crate) fn closed_port() -> ((TcpListener, TcpStream), String) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let stream = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    let endpoint = format!("tcp://{}", stream.local_addr().unwrap());
    ((listener, stream), endpoint)
}

/// Sends one record without blocking.
pub(crate) fn send(socket: &Socket, frames: &[&[u8]]) -> zmq::Result<()> {
    let (last, first) = frames.split_last().unwrap();
    for frame in first {
        socket.send(*frame, DONTWAIT | SNDMORE)?;
    }
    socket.send(*last, DONTWAIT)
}

/// Sends copies of one record until the whole path to the peer is full. Returns how many it took.
pub(crate) fn fill_the_way(context: &Context, socket: &Socket, frames: &[&[u8]]) -> usize {
    let mut taken = 0;
    while !has_no_room(context, socket, frames) {
        taken += 1 + (0..1_000).take_while(|_| send(socket, frames).is_ok()).count();
        assert!(taken < 1_000, "no refusal within {taken} records");
    }
    taken
}

/// Returns whether a record is refused with EAGAIN, after all credit has reached the socket.
pub(crate) fn has_no_room(context: &Context, socket: &Socket, frames: &[&[u8]]) -> bool {
    catch_up(context);
    socket.get_events().unwrap();
    send(socket, frames).inspect_err(|refusal| assert_eq!(*refusal, zmq::Error::EAGAIN)).is_err()
}

/// Returns the next record if it can be read now.
pub(crate) fn recv(socket: &Socket) -> Option<Vec<Vec<u8>>> {
    let mut frames = Vec::new();
    let mut message = Message::new();
    loop {
        match socket.recv(&mut message, DONTWAIT) {
            Ok(()) => frames.push(message.to_vec()),
            Err(refusal) => {
                assert_eq!((refusal, frames.len()), (zmq::Error::EAGAIN, 0), "a record arrives whole");
                return None;
            }
        }
        if !message.get_more() {
            return Some(frames);
        }
    }
}

/// Waits for the next record and returns it.
#[track_caller]
pub(crate) fn await_record(socket: &Socket) -> Vec<Vec<u8>> {
    until("a record arrives", || recv(socket))
}

/// Sends one record from `dialler`. Returns the routing id by which `router` knows the dialler.
#[track_caller]
pub(crate) fn acquaint(dialler: &Socket, router: &Socket) -> Vec<u8> {
    send(dialler, &[b"hello"]).unwrap();
    let mut frames = await_record(router);
    assert_eq!(frames[1..], [b"hello"]);
    frames.swap_remove(0)
}

/// A monitor event.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Seen {
    pub(crate) event: SocketEvent,
    /// A file descriptor, an interval or an errno, depending on the event.
    pub(crate) value: u32,
    /// The endpoint that the event names.
    pub(crate) endpoint: String,
}

/// A socket and the reader of its monitor. Dropping it closes the socket and reads the monitor to its end.
pub(crate) struct Watched {
    socket: Option<Socket>,
    monitor: Socket,
}

impl Watched {
    pub(crate) fn new(context: &Context, kind: SocketType) -> Self {
        Self::over(context, socket(context, kind))
    }

    /// Watches a socket whose options are already set.
    pub(crate) fn over(context: &Context, socket: Socket) -> Self {
        let monitor = context.socket(SocketType::PAIR).unwrap();
        monitor.set_rcvhwm(0).unwrap();
        monitor.set_linger(0).unwrap();
        monitor.connect(&watch(&socket)).unwrap();
        Self { socket: Some(socket), monitor }
    }

    pub(crate) fn dial(context: &Context, kind: SocketType, endpoint: &str) -> Self {
        let watched = Self::new(context, kind);
        watched.connect(endpoint).unwrap();
        watched
    }

    pub(crate) fn listen(context: &Context, kind: SocketType) -> (Self, String) {
        let watched = Self::new(context, kind);
        let endpoint = bind(&watched);
        (watched, endpoint)
    }

    /// Returns the next event if there is one now.
    pub(crate) fn seen(&self) -> Option<Seen> {
        read_event(&self.monitor)
    }

    /// Returns the next event of another kind, if there is one now.
    pub(crate) fn seen_but(&self, event: SocketEvent) -> Option<Seen> {
        std::iter::from_fn(|| self.seen()).find(|seen| seen.event != event)
    }

    /// Waits for `event`. Returns all events up to and including it.
    #[track_caller]
    pub(crate) fn await_event(&self, event: SocketEvent) -> Vec<Seen> {
        await_event(&self.monitor, event)
    }

    /// Waits for `event`. Returns the kinds of all events up to and including it.
    #[track_caller]
    pub(crate) fn story(&self, event: SocketEvent) -> Vec<SocketEvent> {
        self.await_event(event).iter().map(|seen| seen.event).collect()
    }

    /// Closes the socket and returns the kinds of all events until the monitor stops.
    #[track_caller]
    pub(crate) fn close(mut self) -> Vec<SocketEvent> {
        drop(self.socket.take());
        self.story(SocketEvent::MONITOR_STOPPED)
    }
}

impl Deref for Watched {
    type Target = Socket;

    fn deref(&self) -> &Socket {
        self.socket.as_ref().unwrap()
    }
}

impl Drop for Watched {
    fn drop(&mut self) {
        if self.socket.take().is_some() {
            within(|| self.seen().filter(|seen| seen.event == SocketEvent::MONITOR_STOPPED));
        }
    }
}

/// Starts a monitor of all events and returns its endpoint.
pub(crate) fn watch(socket: &Socket) -> String {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    let place = format!("inproc://monitor-{}", NEXT.fetch_add(1, Ordering::Relaxed));
    socket.monitor(&place, i32::from(SocketEvent::ALL.to_raw())).unwrap();
    place
}

/// Returns the next event of a monitor's reader if there is one now.
pub(crate) fn read_event(monitor: &Socket) -> Option<Seen> {
    let frames = recv(monitor)?;
    let [head, endpoint] = &frames[..] else { panic!("an event has two frames: {frames:?}") };
    let (event, value) = head.split_at(2);
    Some(Seen {
        event: SocketEvent::from_raw(u16::from_ne_bytes(event.try_into().unwrap())),
        value: u32::from_ne_bytes(value.try_into().unwrap()),
        endpoint: String::from_utf8(endpoint.clone()).unwrap(),
    })
}

/// Waits for `event`. Returns all events up to and including it.
#[track_caller]
pub(crate) fn await_event(monitor: &Socket, event: SocketEvent) -> Vec<Seen> {
    let mut story: Vec<Seen> = Vec::new();
    while story.last().is_none_or(|last| last.event != event) {
        story.push(until(&format!("{event:?} after {story:?}"), || read_event(monitor)));
    }
    story
}

/// An edge-triggered poll of one socket's file descriptor.
pub(crate) struct Look {
    poll: Poll,
    events: Events,
}

impl Look {
    pub(crate) fn at(socket: &Socket) -> Self {
        let poll = Poll::new().unwrap();
        let descriptor = socket.get_fd().unwrap();
        poll.registry().register(&mut SourceFd(&descriptor), Token(0), Interest::READABLE).unwrap();
        Self { poll, events: Events::with_capacity(8) }
    }

    /// Returns whether the file descriptor signals within `bound`.
    pub(crate) fn fires(&mut self, bound: Duration) -> bool {
        self.poll.poll(&mut self.events, Some(bound)).unwrap();
        !self.events.is_empty()
    }

    /// Returns whether the file descriptor has no edge, although the threads of `context` have caught up.
    pub(crate) fn is_silent(&mut self, context: &Context) -> bool {
        never(context, || self.fires(Duration::ZERO).then_some(()))
    }

    /// Takes the edge, if there is one. A level-triggered descriptor would go on reporting.
    pub(crate) fn falls_silent(&mut self, context: &Context) {
        assert!(
            self.is_silent(context) || !self.fires(Duration::ZERO),
            "the descriptor is not edge-triggered"
        );
    }
}

/// Returns an `ipc://` endpoint in a temporary directory.
pub(crate) fn endpoint_in(directory: &tempfile::TempDir) -> String {
    format!("ipc://{}/s", directory.path().display())
}
