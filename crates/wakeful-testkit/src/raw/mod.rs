//! The raw peer: a bare ZeroMQ socket whose records are written by hand from WIRE.md. It answers nothing by itself:
//! the test sends every record.
//!
//! The same type serves both ends. [`Raw::client`] is a DEALER that dials, [`Raw::server`] a ROUTER that
//! listens. [`Raw::ready_client`] and [`Raw::ready_server`] have completed the handshake with an engine. A mesh node
//! has two lanes, so a [`RawNode`] has two of them.

mod node;
mod records;

use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use wakeful::Endpoint;

use crate::tls::{self, Front};
use crate::{CHANNEL, Node, WATCHDOG, Watchdog, transport, wait_until};
pub use node::*;
pub use records::*;

/// Connects a socket to an endpoint. If the endpoint has a key, the socket gets a new key pair.
pub fn dial(socket: &zmq::Socket, server: &Endpoint) {
    if let Some(key) = server.key() {
        let own = zmq::CurveKeyPair::new().unwrap();
        socket.set_curve_serverkey(key.as_bytes()).unwrap();
        socket.set_curve_publickey(&own.public_key).unwrap();
        socket.set_curve_secretkey(&own.secret_key).unwrap();
    }
    socket.connect(tls::through(server).as_str()).unwrap();
}

/// A raw peer, client or server.
pub struct Raw {
    /// None after [`Raw::kill`].
    socket: Option<zmq::Socket>,
    /// Reads the socket's monitor, until its last event.
    monitor: Option<zmq::Socket>,
    /// The accepted and the ended physical connections, as counted by [`Raw::poll`]. A client accepts none.
    pub accepted: usize,
    pub disconnected: usize,
    /// The endpoint where a server listens, or that a client dialled.
    pub endpoint: Endpoint,
    /// The routing id of the connection that a server sends to: that of the last hello it
    /// [awaited](Raw::hello). Empty at a client.
    pub route: Vec<u8>,
    /// The admission that this peer sends.
    pub admission: Admission,
    /// The received records that no test has taken yet, oldest first.
    pub seen: Vec<Seen>,
    next_probe: u64,
    front: Option<Front>,
}

impl Raw {
    /// Dials a server with a DEALER. Sends nothing yet.
    pub fn client(rid: &str, server: &Endpoint) -> Self {
        Self::dialling(open(zmq::DEALER), server, Admission::client(rid))
    }

    /// Does the same as [`Raw::client`] without a monitor, which would take four more file descriptors. `set` may change
    /// the socket's options.
    pub fn unmonitored(rid: &str, server: &Endpoint, set: impl FnOnce(&zmq::Socket)) -> Self {
        let socket = socket(zmq::DEALER);
        set(&socket);
        Self::dialling((socket, None), server, Admission::client(rid))
    }

    /// Dials one lane of a mesh node.
    pub fn lane(leg: usize, endpoint: &Endpoint) -> Self {
        // A ROUTER cannot send before its handshake, for which the direct transport needs turns. A DEALER can.
        let (kind, route) =
            if transport::has_direct() { (zmq::DEALER, &[][..]) } else { (zmq::ROUTER, BOUND[leg]) };
        let mut lane = Self::dialling(open(kind), endpoint, says("lane"));
        lane.route = route.to_vec();
        lane
    }

    /// Opens a ROUTER that listens at a free port.
    pub fn server(rid: &str) -> Self {
        Self::server_at(rid, ANY_PORT)
    }

    /// Opens a ROUTER that listens at `endpoint`.
    pub fn server_at(rid: &str, endpoint: &str) -> Self {
        let mut raw = Self::router(APPLICATION, endpoint);
        raw.admission = Admission::server(rid, raw.endpoint.as_str(), 0);
        raw
    }

    fn router(leg: usize, endpoint: &str) -> Self {
        let sockets = open(zmq::ROUTER);
        sockets.0.set_identity(BOUND[leg]).unwrap();
        Self::listening(sockets, endpoint)
    }

    /// Opens a publisher that listens at a free port. Subscriptions appear in `seen` as records of one frame.
    pub fn publisher() -> Self {
        Self::listening(open(zmq::XPUB), ANY_PORT)
    }

    /// Opens a subscriber to everything that `publisher` sends.
    pub fn subscriber(publisher: &Endpoint) -> Self {
        let sockets = open(zmq::SUB);
        sockets.0.set_subscribe(b"").unwrap();
        Self::dialling(sockets, publisher, Admission::client("subscriber"))
    }

    /// Creates a raw client that is ready at an engine's server. The engine's first probe is in `seen`,
    /// unanswered.
    pub fn ready_client(rid: &str) -> (Self, Node) {
        let (mut node, endpoint) = Node::server("server");
        let raw = Self::join(rid, &endpoint, &mut node);
        (raw, node)
    }

    /// Creates a raw client that is ready at `server`, as [`Raw::ready_client`] does.
    pub fn join(rid: &str, server: &Endpoint, node: &mut Node) -> Self {
        let mut raw = Self::client(rid, server);
        raw.greet(node);
        raw
    }

    /// Sends a hello, waits for the admit, and becomes ready by a first probe.
    pub fn greet(&mut self, node: &mut Node) {
        self.introduce();
        self.complete(node);
    }

    /// Sends a hello.
    pub fn introduce(&self) {
        self.send(&head(HELLO, &self.admission.bytes()), &[]);
    }

    /// Waits for the admit, and becomes ready by a first probe.
    pub fn complete(&mut self, node: &mut Node) {
        self.wait(node, ADMIT);
        self.sync(node);
    }

    /// Creates a raw server that is ready at an engine's client. The engine's first probe is in `seen`,
    /// unanswered.
    pub fn ready_server(rid: &str) -> (Self, Node) {
        let mut raw = Self::server(rid);
        let mut node = Node::client("client", &raw.endpoint);
        raw.hello(&mut node);
        raw.admit(&mut node);
        (raw, node)
    }

    /// Waits for a client's hello. From then on this server sends to that client.
    pub fn hello(&mut self, node: &mut Node) -> Admission {
        let hello = self.wait(node, HELLO);
        self.route.clone_from(&hello.route);
        self.admission.pair = hello.admission().pair;
        hello.admission()
    }

    /// Admits the client whose hello was awaited, and waits until that client is ready.
    pub fn admit(&mut self, node: &mut Node) {
        self.send(&head(ADMIT, &self.admission.bytes()), &[]);
        self.sync(node);
    }

    fn dialling(sockets: Sockets, endpoint: &Endpoint, admission: Admission) -> Self {
        dial(&sockets.0, endpoint);
        Self::new(sockets, endpoint.clone(), admission)
    }

    fn listening(sockets: Sockets, endpoint: &str) -> Self {
        let (endpoint, front) = bind(&sockets.0, endpoint);
        let mut raw = Self::new(sockets, endpoint, Admission::client("listener"));
        raw.front = front;
        raw
    }

    fn new((socket, monitor): Sockets, endpoint: Endpoint, admission: Admission) -> Self {
        Self {
            socket: Some(socket),
            monitor,
            accepted: 0,
            disconnected: 0,
            endpoint,
            route: Vec::new(),
            admission,
            seen: Vec::new(),
            front: None,
            next_probe: 1 << 40,
        }
    }

    /// Sends one record. Waits for the route of a lane that was just dialled.
    #[track_caller]
    pub fn send(&self, head: &[u8], parts: &[&[u8]]) {
        wait_until("a raw peer has a route and room", || self.try_send(head, parts));
    }

    /// Sends a message to the usual channel.
    pub fn message(&self, text: &str) {
        self.send(&channel_send(CHANNEL), &[text.as_bytes()]);
    }

    /// Sends one record. Returns whether libzmq took it.
    pub fn try_send(&self, head: &[u8], parts: &[&[u8]]) -> bool {
        let Some(socket) = &self.socket else { return false };
        let frames = if self.route.is_empty() { None } else { Some(&self.route[..]) };
        let frames = frames.into_iter().chain([head]).chain(parts.iter().copied());
        socket.send_multipart(frames, zmq::DONTWAIT).is_ok()
    }

    /// Does the same as [`Raw::try_send`] with the head as the first frame.
    pub fn offer<F: AsRef<[u8]>>(&self, frames: &[F]) -> bool {
        self.try_send(frames[0].as_ref(), &frames[1..].iter().map(F::as_ref).collect::<Vec<_>>())
    }

    /// Announces another host state by an update.
    pub fn update(&mut self, state: u8) {
        self.admission.state = state;
        self.admission.revision += 1;
        self.send(&head(UPDATE, &self.admission.bytes()), &[]);
    }

    /// Reads all monitor events and records that have arrived.
    pub fn poll(&mut self) {
        while let Some(event) = self.monitor.as_ref().and_then(receive) {
            match u16::from_ne_bytes([event[0][0], event[0][1]]) {
                ACCEPTED => self.accepted += 1,
                DISCONNECTED => self.disconnected += 1,
                _ => self.monitor = None,
            }
        }
        let Some(socket) = &self.socket else { return };
        let routed = socket.get_socket_type() == Ok(zmq::ROUTER);
        while let Some(mut frames) = receive(socket) {
            let route = if routed { frames.remove(0) } else { Vec::new() };
            self.seen.push(Seen { route, frames });
        }
    }

    /// Turns the engine until a record with this command arrives, and takes the first such record. No virtual
    /// time passes.
    pub fn wait(&mut self, node: &mut Node, command: u8) -> Seen {
        self.wait_for(node, &format!("command {command}"), |seen| seen.command() == command)
    }

    /// Turns the engine until a record arrives that `fits`, and takes it. No virtual time passes.
    pub fn wait_for(&mut self, node: &mut Node, what: &str, fits: impl Fn(&Seen) -> bool) -> Seen {
        let watchdog = Watchdog::new();
        loop {
            if let Some(seen) = self.take(&fits) {
                return seen;
            }
            let _ = node.turn();
            watchdog.nap(what);
        }
    }

    /// Takes the first received record that `fits`, if there is one.
    pub fn take(&mut self, fits: impl Fn(&Seen) -> bool) -> Option<Seen> {
        self.poll();
        let at = self.seen.iter().position(fits)?;
        Some(self.seen.remove(at))
    }

    /// Takes the first received record with this command, if there is one.
    pub fn got(&mut self, command: u8) -> Option<Seen> {
        self.take(|seen| seen.command() == command)
    }

    /// Takes the first received reject and returns its reason.
    pub fn rejected(&mut self) -> Option<u32> {
        let seen = self.got(REJECT)?;
        assert_eq!(seen.frames, [reject(seen.reason())]);
        Some(seen.reason())
    }

    /// Sends a probe and waits for its ACK. A lane keeps the order of records. So the engine has then
    /// received everything that this peer sent before, and `seen` has everything that the engine sent before.
    /// No virtual time passes.
    pub fn sync(&mut self, node: &mut Node) {
        self.next_probe += 1;
        let id = self.next_probe;
        self.send(&probe(id), &[]);
        self.wait_for(node, "the ACK of a raw probe", |seen| seen.command() == ACK && seen.number() == id);
    }

    /// Takes all received records with this command.
    pub fn taken(&mut self, command: u8) -> Vec<Seen> {
        let (taken, left) =
            std::mem::take(&mut self.seen).into_iter().partition(|seen| seen.command() == command);
        self.seen = left;
        taken
    }

    /// Takes the ids of all received probes.
    pub fn probes(&mut self) -> Vec<u64> {
        self.poll();
        self.taken(PROBE).iter().map(Seen::number).collect()
    }

    /// Answers every received probe as a healthy peer does. Returns the number of probes.
    pub fn answer(&mut self) -> usize {
        let probes = self.probes();
        for &id in &probes {
            self.send(&ack(id), &[]);
        }
        probes.len()
    }

    /// Closes the socket after everything that it sent has left.
    pub fn leave(self) {
        self.socket.as_ref().unwrap().set_linger(-1).unwrap();
    }

    /// Closes the socket, and does not wait. All that it has sent still leaves.
    pub fn close(&mut self) {
        let linger = WATCHDOG.as_millis().try_into().unwrap();
        self.socket.take().unwrap().set_linger(linger).unwrap();
    }

    /// Closes the socket without an orderly close.
    pub fn kill(&mut self) {
        (self.socket, self.front) = (None, None);
    }
}

impl Drop for Raw {
    /// Closes the socket first, then reads the monitor to its end. If the reader closed before its socket, it would
    /// block the context that all raw peers of a test share.
    fn drop(&mut self) {
        self.kill();
        let patience = WATCHDOG.as_millis().try_into().unwrap();
        while self.monitor.as_ref().is_some_and(|monitor| monitor.poll(zmq::POLLIN, patience) != Ok(0)) {
            self.poll();
        }
    }
}

const ACCEPTED: u16 = zmq::SocketEvent::ACCEPTED as u16;
const DISCONNECTED: u16 = zmq::SocketEvent::DISCONNECTED as u16;
const MONITOR_STOPPED: u16 = zmq::SocketEvent::MONITOR_STOPPED as u16;
/// The routing ids of the two bound lanes.
const BOUND: [&[u8]; 2] = [b"A", b"C"];
pub(crate) const ANY_PORT: &str = "tcp://127.0.0.1:*";

/// A socket, and the reader of its monitor.
type Sockets = (zmq::Socket, Option<zmq::Socket>);

thread_local! {
    /// The context that the raw peers of one test share. A table of bad input opens hundreds of sockets.
    static CONTEXT: zmq::Context = crate::context();
}

fn socket(kind: zmq::SocketType) -> zmq::Socket {
    let socket = CONTEXT.with(|context| context.socket(kind)).unwrap();
    socket.set_linger(0).unwrap();
    socket.set_sndhwm(0).unwrap();
    socket.set_rcvhwm(0).unwrap();
    // This socket never reconnects, so an ended connection stays ended.
    socket.set_reconnect_ivl(i32::MAX).unwrap();
    if kind == zmq::ROUTER {
        socket.set_router_mandatory(true).unwrap();
    }
    socket
}

fn open(kind: zmq::SocketType) -> Sockets {
    static MONITORS: AtomicU32 = AtomicU32::new(0);
    let [socket, monitor] = [kind, zmq::PAIR].map(socket);
    let at = format!("inproc://monitor-{}", MONITORS.fetch_add(1, Relaxed));
    socket.monitor(&at, i32::from(ACCEPTED | DISCONNECTED | MONITOR_STOPPED)).unwrap();
    monitor.connect(&at).unwrap();
    (socket, Some(monitor))
}

/// Binds a socket, and returns where engines reach it. Tries again, because a port may take a moment to become free.
pub(crate) fn bind(socket: &zmq::Socket, endpoint: &str) -> (Endpoint, Option<Front>) {
    wait_until(endpoint, || socket.bind(tls::behind(endpoint)).is_ok());
    tls::front(socket.get_last_endpoint().unwrap().unwrap().parse().unwrap(), endpoint)
}

pub fn receive(socket: &zmq::Socket) -> Option<Vec<Vec<u8>>> {
    let mut frame = zmq::Message::new();
    let mut frames = Vec::new();
    while socket.recv(&mut frame, zmq::DONTWAIT).is_ok() {
        frames.push(frame.to_vec());
        if !frame.get_more() {
            return Some(frames);
        }
    }
    None
}
