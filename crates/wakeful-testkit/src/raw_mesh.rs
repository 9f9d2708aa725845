//! A raw mesh node: two bare ROUTER lanes whose records are written by hand from WIRE.md. It can dial or
//! listen. Like [`raw::Raw`] it answers nothing by itself: the test sends every record.

use std::cell::Cell;
use std::time::Instant;

use wakeful::{Endpoint, MeshNode};

use super::mesh::{MESH, listening, plain};
use super::raw::{self, ACK, ADMIT, Admission, HELLO, PROBE, REPLY, Seen, UPDATE, head, probe, reply};
use super::{Node, ms, s, transport};
use crate::tls::{self, Front};

pub const APPLICATION: usize = 0;
pub const COMPLETION: usize = 1;
const STOPPED: u16 = zmq::SocketEvent::MONITOR_STOPPED as u16;
/// The routing ids of the two bound lanes.
const BOUND: [&[u8]; 2] = [b"A", b"C"];

pub fn node_send() -> Vec<u8> {
    head(raw::NODE_SEND, &[])
}

pub fn node_request(correlation: u64) -> Vec<u8> {
    head(raw::NODE_REQUEST, &correlation.to_be_bytes())
}

/// Builds the admission of a node of the usual mesh.
pub fn says(rid: &str) -> Admission {
    Admission { topology: 1, role: 0, name: MESH.to_owned(), ..Admission::client(rid) }
}

/// A lane: a socket, its peer, and the records it has received.
pub struct RawLane {
    /// None after the lane was closed.
    socket: Option<zmq::Socket>,
    /// Reads the socket's monitor. The field order drops it after the socket.
    monitor: zmq::Socket,
    /// The monitor has sent its last event.
    stopped: bool,
    /// The accepted and the ended physical connections, as counted by [`RawLane::poll`].
    pub accepted: usize,
    pub disconnected: usize,
    /// The endpoint where this lane listens, or that it dialled.
    pub endpoint: Endpoint,
    /// The peer's routing id. If this lane dialled, it is the id of the bound lane at the other end.
    /// Otherwise it is the id of the accepted connection.
    pub route: Vec<u8>,
    /// The received records that no test has taken yet, oldest first.
    pub seen: Vec<Seen>,
    front: Option<Front>,
}

impl RawLane {
    fn listen(leg: usize) -> Self {
        let (socket, monitor) = open(zmq::ROUTER);
        socket.set_identity(BOUND[leg]).unwrap();
        socket.bind("tcp://127.0.0.1:*").unwrap();
        let (endpoint, front) = tls::front(socket.get_last_endpoint().unwrap().unwrap().parse().unwrap());
        let mut lane = Self::new(socket, monitor, endpoint, Vec::new());
        lane.front = front;
        lane
    }

    pub fn dial(leg: usize, endpoint: &Endpoint) -> Self {
        // A ROUTER cannot send before its handshake, for which the direct transport needs turns. A DEALER can.
        let (kind, route) =
            if transport::has_direct() { (zmq::DEALER, &[][..]) } else { (zmq::ROUTER, BOUND[leg]) };
        let (socket, monitor) = open(kind);
        socket.connect(tls::through(endpoint).as_str()).unwrap();
        Self::new(socket, monitor, endpoint.clone(), route.to_vec())
    }

    fn new(socket: zmq::Socket, monitor: zmq::Socket, endpoint: Endpoint, route: Vec<u8>) -> Self {
        let (stopped, accepted, disconnected) = (false, 0, 0);
        let socket = Some(socket);
        Self {
            socket,
            monitor,
            stopped,
            accepted,
            disconnected,
            endpoint,
            route,
            seen: Vec::new(),
            front: None,
        }
    }

    /// Sends one record. Returns whether libzmq took it.
    pub fn try_send(&self, head: &[u8], parts: &[&[u8]]) -> bool {
        let Some(socket) = &self.socket else { return false };
        let route = Some(&self.route[..]).filter(|route| !route.is_empty());
        let frames = route.into_iter().chain([head]).chain(parts.iter().copied());
        socket.send_multipart(frames, zmq::DONTWAIT).is_ok()
    }

    /// Sends one record. Tries for up to 10 s, because a lane that was just dialled has no route yet.
    pub fn send(&self, head: &[u8], parts: &[&[u8]]) {
        let begin = Instant::now();
        while !self.try_send(head, parts) {
            assert!(begin.elapsed() < s(10), "a raw lane's queue is full, or its route is gone");
            std::thread::yield_now();
        }
    }

    /// Reads all monitor events and records that have arrived.
    pub fn poll(&mut self) {
        while let Some(event) = raw::receive(&self.monitor) {
            match u16::from_ne_bytes([event[0][0], event[0][1]]) {
                raw::ACCEPTED => self.accepted += 1,
                raw::DISCONNECTED => self.disconnected += 1,
                STOPPED => self.stopped = true,
                _ => {}
            }
        }
        let Some(socket) = &self.socket else { return };
        let is_routed = socket.get_socket_type() == Ok(zmq::ROUTER);
        while let Some(mut frames) = raw::receive(socket) {
            let route = if is_routed { frames.remove(0) } else { Vec::new() };
            self.seen.push(Seen { route, frames });
        }
    }

    /// Takes the first received record that `fits`, if there is one.
    pub fn take(&mut self, fits: impl Fn(&Seen) -> bool) -> Option<Seen> {
        self.poll();
        let at = self.seen.iter().position(fits)?;
        Some(self.seen.remove(at))
    }

    /// Takes all received records with this command.
    pub fn taken(&mut self, command: u8) -> Vec<Seen> {
        let (taken, left) =
            std::mem::take(&mut self.seen).into_iter().partition(|seen| seen.command() == command);
        self.seen = left;
        taken
    }

    /// Takes the first received reject and returns its reason.
    pub fn rejected(&mut self) -> Option<u32> {
        self.take(|seen| seen.command() == raw::REJECT).map(|seen| seen.reason())
    }

    /// Closes the socket without an orderly close.
    pub fn close(&mut self) {
        (self.socket, self.front) = (None, None);
    }
}

impl Drop for RawLane {
    /// Closes the socket first, then reads the monitor to its end, for at most 1 s. If the reader closed
    /// before its socket, it would block the context that all lanes of a test share.
    fn drop(&mut self) {
        (self.socket, self.front) = (None, None);
        let begin = Instant::now();
        while !self.stopped && begin.elapsed() < s(1) {
            self.poll();
            std::thread::yield_now();
        }
    }
}

/// A node with its two lanes, the application lane first.
pub struct RawNode {
    pub lanes: [Option<RawLane>; 2],
    /// The admission that this node sends. [`RawNode::body`] sets its lane.
    pub admission: Admission,
    next_probe: u64,
}

impl RawNode {
    /// Dials an application lane. Sends nothing yet.
    pub fn dialling(rid: &str, application: &Endpoint) -> Self {
        let lane = RawLane::dial(APPLICATION, application);
        let admission = Admission { pair: pair_of(rid), ..says(rid) };
        Self { lanes: [Some(lane), None], admission, next_probe: 1 << 40 }
    }

    /// Opens a node that listens on two free ports.
    pub fn listening(rid: &str) -> Self {
        let lanes = [APPLICATION, COMPLETION].map(RawLane::listen);
        let [endpoint, completion] = [0, 1].map(|leg: usize| lanes[leg].endpoint.to_string());
        let admission = Admission { endpoint, completion, ..says(rid) };
        Self { lanes: lanes.map(Some), admission, next_probe: 1 << 40 }
    }

    /// Creates a raw node that has dialled an engine's node "node" and is ready there. "node" serves "work".
    pub fn ready_dialler(rid: &str) -> (Self, Node) {
        let (mut node, at) = Node::listens(host("node"));
        let raw = Self::enter(rid, &at, &mut node);
        (raw, node)
    }

    /// Creates a raw node that an engine's node "node" has dialled. It is ready there.
    pub fn ready_listener(rid: &str) -> (Self, Node) {
        let mut raw = Self::listening(rid);
        let (mut node, _) = Node::join(plain("node").peer(raw.at()));
        raw.admit(&mut node);
        (raw, node)
    }

    /// Creates a raw node that dials an engine's node and becomes ready there.
    pub fn enter(rid: &str, application: &Endpoint, node: &mut Node) -> Self {
        let mut raw = Self::dialling(rid, application);
        raw.open(node);
        raw
    }

    /// Returns the endpoint where this node accepts application lanes.
    pub fn at(&self) -> Endpoint {
        self.admission.endpoint.parse().unwrap()
    }

    /// Builds the body of this node's admission for a lane.
    pub fn body(&self, leg: usize) -> Vec<u8> {
        Admission { lane: leg as u8 + 1, ..self.admission.clone() }.bytes()
    }

    /// Completes both handshakes as the dialler, sends a first probe, and waits for its ACK.
    pub fn open(&mut self, node: &mut Node) {
        self.open_application(node);
        self.open_completion();
        self.wait(node, COMPLETION, ADMIT);
        self.sync(node);
    }

    /// Sends a hello on the application lane, waits for the admit, and dials the completion lane that the
    /// admit names.
    pub fn open_application(&mut self, node: &mut Node) -> Admission {
        self.send(APPLICATION, &head(HELLO, &self.body(APPLICATION)), &[]);
        let admit = self.wait(node, APPLICATION, ADMIT).admission();
        self.lanes[COMPLETION] = Some(RawLane::dial(COMPLETION, &admit.completion.parse().unwrap()));
        admit
    }

    pub fn open_completion(&self) {
        self.send(COMPLETION, &head(HELLO, &self.body(COMPLETION)), &[]);
    }

    /// Waits for a hello on each lane and admits it. Then sends a first probe and waits for its ACK.
    pub fn admit(&mut self, node: &mut Node) {
        for leg in [APPLICATION, COMPLETION] {
            self.hello(node, leg);
            self.send(leg, &head(ADMIT, &self.body(leg)), &[]);
        }
        self.sync(node);
    }

    /// Waits for a hello on a lane. From then on the lane sends to that connection.
    pub fn hello(&mut self, node: &mut Node, leg: usize) -> Admission {
        let hello = self.wait(node, leg, HELLO);
        self.lane(leg).route.clone_from(&hello.route);
        self.admission.pair = hello.admission().pair;
        hello.admission()
    }

    pub fn lane(&mut self, leg: usize) -> &mut RawLane {
        self.lanes[leg].as_mut().expect("the lane was opened")
    }

    /// Sends one record on a lane. Panics if libzmq refuses it for 10 s.
    pub fn send(&self, leg: usize, head: &[u8], parts: &[&[u8]]) {
        self.lanes[leg].as_ref().expect("the lane was opened").send(head, parts);
    }

    /// Announces another host state by an update.
    pub fn update(&mut self, state: u8) {
        self.admission.state = state;
        self.admission.revision += 1;
        self.send(COMPLETION, &head(UPDATE, &self.body(COMPLETION)), &[]);
    }

    pub fn poll(&mut self) {
        self.lanes.iter_mut().flatten().for_each(RawLane::poll);
    }

    /// Turns the engine until a record with this command arrives on the lane, and takes it. No virtual time
    /// passes.
    pub fn wait(&mut self, node: &mut Node, leg: usize, command: u8) -> Seen {
        self.wait_for(node, leg, &format!("command {command}"), |seen| seen.command() == command)
    }

    /// Turns the engine until a record arrives on the lane that `fits`, and takes it. No virtual time passes.
    pub fn wait_for(
        &mut self,
        node: &mut Node,
        leg: usize,
        what: &str,
        fits: impl Fn(&Seen) -> bool,
    ) -> Seen {
        let begin = Instant::now();
        loop {
            if let Some(seen) = self.lane(leg).take(&fits) {
                return seen;
            }
            assert!(begin.elapsed() < s(10), "not in 10 s: {what} on lane {leg}");
            let _ = node.turn();
            node.engine.wait(Some(ms(1))).unwrap();
        }
    }

    /// Sends a probe and waits for its ACK. Everything that either end sent before on the application lane
    /// has then arrived.
    pub fn sync(&mut self, node: &mut Node) {
        // Through two terminators, the probe could overtake the admit on the other lane.
        if transport::is_under_tls() {
            let is_this =
                |each: &wakeful::ConnectionStatus| *each.peer.rid() == crate::rid(&self.admission.rid);
            crate::until(&mut [node], "admitted", |nodes| {
                nodes[0].engine.snapshot().connections.iter().any(is_this)
            });
        }
        self.next_probe += 1;
        let id = self.next_probe;
        self.send(APPLICATION, &probe(id), &[]);
        self.wait_for(node, APPLICATION, "the ACK of a raw probe", |seen| {
            seen.command() == ACK && seen.number() == id
        });
    }

    /// Waits until everything that either end sent before on the completion lane has arrived.
    ///
    /// For the way to the engine, a reply without a request is sent, and the engine counts it. For the way
    /// back, a request names a channel that the engine does not serve, and the engine answers it with
    /// NotFound.
    pub fn sync_completion(&mut self, node: &mut Node) {
        self.next_probe += 1;
        let id = self.next_probe;
        let late = node.engine.snapshot().counters.late_replies;
        self.send(COMPLETION, &reply(id, 0), &[]);
        self.send(APPLICATION, &raw::channel_request(id, "nowhere"), &[b"?"]);
        self.wait_for(node, COMPLETION, "NotFound", |seen| seen.command() == REPLY && seen.number() == id);
        let begin = Instant::now();
        while node.engine.snapshot().counters.late_replies == late {
            assert!(begin.elapsed() < s(10), "not in 10 s: the engine counts the reply without a request");
            let _ = node.turn();
            node.engine.wait(Some(ms(1))).unwrap();
        }
    }

    /// Takes the ids of all received probes.
    pub fn probes(&mut self) -> Vec<u64> {
        self.lane(APPLICATION).taken(PROBE).iter().map(Seen::number).collect()
    }

    /// Closes both lanes without an orderly close.
    pub fn kill(&mut self) {
        self.lanes.iter_mut().flatten().for_each(RawLane::close);
    }

    /// Counts the physical connections of both lanes that have ended.
    pub fn disconnected(&mut self) -> usize {
        self.poll();
        self.lanes.iter().flatten().map(|lane| lane.disconnected).sum()
    }
}

thread_local! {
    /// The context that the raw nodes of one test share. A table of bad input opens hundreds of sockets.
    static CONTEXT: zmq::Context = zmq::Context::new();
    static MONITORS: Cell<u32> = const { Cell::new(0) };
}

/// Opens a ROUTER and the reader of its monitor.
fn open(kind: zmq::SocketType) -> (zmq::Socket, zmq::Socket) {
    let [socket, monitor] = [kind, zmq::PAIR].map(|kind| {
        let socket = CONTEXT.with(|context| context.socket(kind)).unwrap();
        socket.set_linger(0).unwrap();
        socket.set_sndhwm(0).unwrap();
        socket.set_rcvhwm(0).unwrap();
        socket
    });
    // This socket never reconnects, so an ended connection stays ended.
    socket.set_reconnect_ivl(i32::MAX).unwrap();
    if kind == zmq::ROUTER {
        socket.set_router_mandatory(true).unwrap();
    }
    let number = MONITORS.get();
    MONITORS.set(number + 1);
    let at = format!("inproc://monitor-{number}");
    socket.monitor(&at, i32::from(raw::ACCEPTED | raw::DISCONNECTED | STOPPED)).unwrap();
    monitor.connect(&at).unwrap();
    (socket, monitor)
}

/// Creates a node for an engine that listens and serves "work".
pub fn host(name: &str) -> MeshNode {
    listening(name).serve(super::mesh::named("work"), super::mesh::weight(100))
}

/// Returns the pair number that a raw dialler with this RID uses.
pub fn pair_of(rid: &str) -> u64 {
    rid.bytes().fold(1, |pair, byte| pair * 31 % (1 << 40) + u64::from(byte))
}
