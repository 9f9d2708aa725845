//! A raw peer: a bare ZeroMQ socket whose records are written by hand from WIRE.md. It shares no code with
//! the engine's encoder. It answers nothing by itself: the test sends every record.
//!
//! The same type serves both ends. [`Raw::client`] is a DEALER that dials, [`Raw::server`] a ROUTER that
//! listens. [`Raw::ready_client`] and [`Raw::ready_server`] have completed the handshake with an engine.

use std::time::Instant;

use wakeful::Endpoint;

use super::{CHANNEL, Node, ms, s};
use crate::tls::{self, Front};

pub const HELLO: u8 = 1;
pub const ADMIT: u8 = 2;
pub const REJECT: u8 = 3;
pub const UPDATE: u8 = 4;
pub const PROBE: u8 = 5;
pub const ACK: u8 = 6;
pub const NODE_SEND: u8 = 16;
pub const NODE_REQUEST: u8 = 17;
pub const CHANNEL_SEND: u8 = 18;
pub const CHANNEL_REQUEST: u8 = 19;
pub const REPLY: u8 = 20;

pub const SERVING: u8 = 1;
pub const DRAINING: u8 = 3;
pub const STOPPED: u8 = 4;

/// Builds the head of a record: magic, major version, command, flags, body.
pub fn head(command: u8, body: &[u8]) -> Vec<u8> {
    [&[0x5A, 0x4D, 0x01, command, 0x00], body].concat()
}

pub fn probe(id: u64) -> Vec<u8> {
    head(PROBE, &id.to_be_bytes())
}

pub fn ack(id: u64) -> Vec<u8> {
    head(ACK, &id.to_be_bytes())
}

pub fn reject(reason: u32) -> Vec<u8> {
    head(REJECT, &reason.to_be_bytes())
}

pub fn channel_send(channel: &str) -> Vec<u8> {
    head(CHANNEL_SEND, &text8(channel))
}

pub fn channel_request(correlation: u64, channel: &str) -> Vec<u8> {
    head(CHANNEL_REQUEST, &[&correlation.to_be_bytes()[..], &text8(channel)].concat())
}

pub fn reply(correlation: u64, outcome: u8) -> Vec<u8> {
    head(REPLY, &[&correlation.to_be_bytes()[..], &[outcome]].concat())
}

fn text8(text: &str) -> Vec<u8> {
    [&[text.len() as u8], text.as_bytes()].concat()
}

fn text16(text: &str) -> Vec<u8> {
    [&(text.len() as u16).to_be_bytes(), text.as_bytes()].concat()
}

/// The body of an admission. A test may set any field to a wrong value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Admission {
    pub topology: u8,
    pub lane: u8,
    pub role: u8,
    pub state: u8,
    pub name: String,
    pub rid: String,
    pub generation: u64,
    pub revision: u64,
    pub pair: u64,
    pub security: String,
    pub endpoint: String,
    pub completion: String,
    pub max_message: u32,
    pub channels: Vec<(String, u16)>,
    /// The extensions as on the wire, without their total length.
    pub extensions: Vec<u8>,
}

impl Admission {
    /// Builds the admission of a client of the usual channel.
    pub fn client(rid: &str) -> Self {
        Self {
            topology: 2,
            lane: 1,
            role: 1,
            state: SERVING,
            name: CHANNEL.to_owned(),
            rid: rid.to_owned(),
            generation: 1,
            revision: 1,
            pair: 1,
            security: String::new(),
            endpoint: String::new(),
            completion: String::new(),
            max_message: 0,
            channels: Vec::new(),
            extensions: Vec::new(),
        }
    }

    /// Builds the answer of a server of the usual channel to a hello with this pair number.
    pub fn server(rid: &str, endpoint: &str, pair: u64) -> Self {
        let channels = vec![(CHANNEL.to_owned(), 100)];
        Self { role: 2, endpoint: endpoint.to_owned(), pair, channels, ..Self::client(rid) }
    }

    pub fn bytes(&self) -> Vec<u8> {
        let mut bytes = vec![self.topology, self.lane, self.role, self.state];
        bytes.extend(text8(&self.name));
        bytes.extend(text8(&self.rid));
        for number in [self.generation, self.revision, self.pair] {
            bytes.extend(number.to_be_bytes());
        }
        bytes.extend(text8(&self.security));
        bytes.extend(text16(&self.endpoint));
        bytes.extend(text16(&self.completion));
        bytes.extend(self.max_message.to_be_bytes());
        bytes.extend((self.channels.len() as u16).to_be_bytes());
        for (channel, weight) in &self.channels {
            bytes.extend(text8(channel));
            bytes.extend(weight.to_be_bytes());
        }
        bytes.extend((self.extensions.len() as u32).to_be_bytes());
        bytes.extend(&self.extensions);
        bytes
    }

    /// Decodes a body. The engine sent it, so a malformed body panics.
    pub fn read(body: &[u8]) -> Self {
        let mut left = body;
        let topology = take(&mut left, 1)[0];
        let lane = take(&mut left, 1)[0];
        let role = take(&mut left, 1)[0];
        let state = take(&mut left, 1)[0];
        let name = text(&mut left, 1);
        let rid = text(&mut left, 1);
        let [generation, revision, pair] = [(); 3].map(|()| number(&mut left, 8));
        let security = text(&mut left, 1);
        let endpoint = text(&mut left, 2);
        let completion = text(&mut left, 2);
        let max_message = number(&mut left, 4) as u32;
        let channels =
            (0..number(&mut left, 2)).map(|_| (text(&mut left, 1), number(&mut left, 2) as u16)).collect();
        let extensions = number(&mut left, 4) as usize;
        let extensions = take(&mut left, extensions).to_vec();
        assert!(left.is_empty(), "no byte follows an admission");
        Self {
            topology,
            lane,
            role,
            state,
            name,
            rid,
            generation,
            revision,
            pair,
            security,
            endpoint,
            completion,
            max_message,
            channels,
            extensions,
        }
    }
}

fn take<'a>(left: &mut &'a [u8], count: usize) -> &'a [u8] {
    let (taken, rest) = left.split_at(count);
    *left = rest;
    taken
}

fn number(left: &mut &[u8], width: usize) -> u64 {
    take(left, width).iter().fold(0, |number, &byte| number << 8 | u64::from(byte))
}

fn text(left: &mut &[u8], width: usize) -> String {
    let length = number(left, width) as usize;
    String::from_utf8(take(left, length).to_vec()).unwrap()
}

/// A record that a raw peer received.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Seen {
    /// The routing id of the connection that delivered this record. Empty at a client, which has one
    /// connection.
    pub route: Vec<u8>,
    /// The head, then the payload parts.
    pub frames: Vec<Vec<u8>>,
}

impl Seen {
    pub fn command(&self) -> u8 {
        self.frames[0][3]
    }

    /// Returns the u64 at the start of a probe, an ACK, a request or a reply.
    pub fn number(&self) -> u64 {
        number(&mut &self.frames[0][5..], 8)
    }

    /// Returns the reason in a reject.
    pub fn reason(&self) -> u32 {
        number(&mut &self.frames[0][5..], 4) as u32
    }

    /// Returns the admission in a hello, admit or update.
    pub fn admission(&self) -> Admission {
        Admission::read(&self.frames[0][5..])
    }
}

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
    /// Reads the socket's monitor. The field order drops it after the socket.
    monitor: zmq::Socket,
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
        let (socket, monitor) = open(zmq::DEALER);
        dial(&socket, server);
        Self::new(socket, monitor, server.clone(), Admission::client(rid))
    }

    /// Opens a ROUTER that listens at a free port.
    pub fn server(rid: &str) -> Self {
        Self::server_at(rid, "tcp://127.0.0.1:*")
    }

    /// Opens a ROUTER that listens at `endpoint`. Tries again for up to 10 s, because a port may take a
    /// moment to become free.
    pub fn server_at(rid: &str, endpoint: &str) -> Self {
        let (socket, monitor) = open(zmq::ROUTER);
        socket.set_identity(b"A").unwrap();
        socket.set_router_mandatory(true).unwrap();
        let begin = Instant::now();
        while let Err(error) = socket.bind(&tls::behind(endpoint)) {
            assert!(begin.elapsed() < s(10), "{endpoint}: {error}");
            std::thread::yield_now();
        }
        let (endpoint, front) = tls::front(socket.get_last_endpoint().unwrap().unwrap().parse().unwrap());
        let admission = Admission::server(rid, endpoint.as_str(), 0);
        Self { front, ..Self::new(socket, monitor, endpoint, admission) }
    }

    /// Opens a publisher that listens at a free port. Subscriptions appear in `seen` as records of one frame.
    pub fn publisher() -> Self {
        let (socket, monitor) = open(zmq::XPUB);
        socket.bind("tcp://127.0.0.1:*").unwrap();
        let (endpoint, front) = tls::front(socket.get_last_endpoint().unwrap().unwrap().parse().unwrap());
        Self { front, ..Self::new(socket, monitor, endpoint, Admission::client("publisher")) }
    }

    /// Opens a subscriber to everything that `publisher` sends.
    pub fn subscriber(publisher: &Endpoint) -> Self {
        let (socket, monitor) = open(zmq::SUB);
        socket.set_subscribe(b"").unwrap();
        socket.connect(tls::through(publisher).as_str()).unwrap();
        Self::new(socket, monitor, publisher.clone(), Admission::client("subscriber"))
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
        self.send(&head(HELLO, &self.admission.bytes()), &[]);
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

    fn new(socket: zmq::Socket, monitor: zmq::Socket, endpoint: Endpoint, admission: Admission) -> Self {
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

    /// Sends one record. Panics if libzmq refuses it.
    pub fn send(&self, head: &[u8], parts: &[&[u8]]) {
        assert!(self.try_send(head, parts), "a raw peer's queue is full, or its route is gone");
    }

    /// Sends one record. Returns whether libzmq took it.
    pub fn try_send(&self, head: &[u8], parts: &[&[u8]]) -> bool {
        let Some(socket) = &self.socket else { return false };
        let frames = if self.route.is_empty() { None } else { Some(&self.route[..]) };
        let frames = frames.into_iter().chain([head]).chain(parts.iter().copied());
        socket.send_multipart(frames, zmq::DONTWAIT).is_ok()
    }

    /// Announces another host state by an update.
    pub fn update(&mut self, state: u8) {
        self.admission.state = state;
        self.admission.revision += 1;
        self.send(&head(UPDATE, &self.admission.bytes()), &[]);
    }

    /// Reads all monitor events and records that have arrived.
    pub fn poll(&mut self) {
        while let Some(event) = receive(&self.monitor) {
            match u16::from_ne_bytes([event[0][0], event[0][1]]) {
                ACCEPTED => self.accepted += 1,
                DISCONNECTED => self.disconnected += 1,
                _ => {}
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
        let begin = Instant::now();
        loop {
            self.poll();
            if let Some(at) = self.seen.iter().position(&fits) {
                return self.seen.remove(at);
            }
            assert!(begin.elapsed() < s(10), "not in 10 s: {what}");
            let _ = node.turn();
            node.engine.wait(Some(ms(1))).unwrap();
        }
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
        self.taken(PROBE).iter().map(Seen::number).collect()
    }

    /// Closes the socket without an orderly close.
    pub fn kill(&mut self) {
        (self.socket, self.front) = (None, None);
    }
}

pub(super) const ACCEPTED: u16 = zmq::SocketEvent::ACCEPTED as u16;
pub(super) const DISCONNECTED: u16 = zmq::SocketEvent::DISCONNECTED as u16;

/// Opens a socket with its own context, and the reader of its monitor.
fn open(kind: zmq::SocketType) -> (zmq::Socket, zmq::Socket) {
    let context = zmq::Context::new();
    let [socket, monitor] = [kind, zmq::PAIR].map(|kind| {
        let socket = context.socket(kind).unwrap();
        socket.set_linger(0).unwrap();
        socket.set_sndhwm(0).unwrap();
        socket.set_rcvhwm(0).unwrap();
        socket
    });
    // This socket never reconnects, so an ended connection stays ended.
    socket.set_reconnect_ivl(i32::MAX).unwrap();
    socket.monitor("inproc://monitor", i32::from(ACCEPTED | DISCONNECTED)).unwrap();
    monitor.connect("inproc://monitor").unwrap();
    (socket, monitor)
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

/// A record that can be packed: its head and its parts.
pub type Record<'a> = (Vec<u8>, &'a [&'a [u8]]);

/// Builds a pack by hand.
pub fn pack(records: &[Record<'_>]) -> Vec<u8> {
    let mut pack = head(7, &[]);
    for (head, parts) in records {
        pack.extend((head.len() as u16).to_be_bytes());
        pack.push(parts.len() as u8);
        for part in *parts {
            pack.extend((part.len() as u32).to_be_bytes());
        }
        pack.extend(head);
        pack.extend(parts.concat());
    }
    pack
}
