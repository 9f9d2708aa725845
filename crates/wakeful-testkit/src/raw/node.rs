//! A raw mesh node: two raw lanes with one admission. It can dial or listen.

use wakeful::{Endpoint, MeshNode};

use super::{
    ACK, ADMIT, ANY_PORT, Admission, HELLO, REPLY, Raw, STOPPED, Seen, UPDATE, ack, channel_request, head,
    probe, reply,
};
use crate::mesh::{MESH, listening, named, plain, weight};
use crate::{Node, transport, until};

pub const APPLICATION: usize = 0;
pub const COMPLETION: usize = 1;
/// The id of the probe that an engine sends to a node that has stopped.
pub const LAST_PROBE: u64 = (1 << 63) - 1;

/// Builds the admission of a node of the usual mesh.
pub fn says(rid: &str) -> Admission {
    Admission { topology: 1, role: 0, name: MESH.to_owned(), ..Admission::client(rid) }
}

/// A node with its two lanes, the application lane first.
pub struct RawNode {
    pub lanes: [Option<Raw>; 2],
    /// The admission that this node sends. [`RawNode::body`] sets its lane.
    pub admission: Admission,
    next_probe: u64,
}

impl RawNode {
    /// Dials an application lane. Sends nothing yet.
    pub fn dialling(rid: &str, application: &Endpoint) -> Self {
        let lane = Raw::lane(APPLICATION, application);
        let admission = Admission { pair: pair_of(rid), ..says(rid) };
        Self { lanes: [Some(lane), None], admission, next_probe: 1 << 40 }
    }

    /// Opens a node that listens on two free ports.
    pub fn listening(rid: &str) -> Self {
        let lanes = [APPLICATION, COMPLETION].map(|leg| Raw::router(leg, ANY_PORT));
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
        self.lanes[COMPLETION] = Some(Raw::lane(COMPLETION, &admit.completion.parse().unwrap()));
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

    pub fn lane(&mut self, leg: usize) -> &mut Raw {
        self.lanes[leg].as_mut().expect("the lane was opened")
    }

    /// Sends one record on a lane.
    pub fn send(&self, leg: usize, head: &[u8], parts: &[&[u8]]) {
        self.lanes[leg].as_ref().expect("the lane was opened").send(head, parts);
    }

    /// Announces another host state by an update.
    pub fn update(&mut self, state: u8) {
        self.admission.state = state;
        self.admission.revision += 1;
        self.send(COMPLETION, &head(UPDATE, &self.body(COMPLETION)), &[]);
    }

    /// Says that this node stops, and answers the engine's last probe. Both lanes stay open.
    pub fn stop(&mut self, node: &mut Node) {
        self.update(STOPPED);
        self.answer_last_probe(node);
    }

    /// Turns the engine until it asks for the end of this node's records, and answers.
    pub fn answer_last_probe(&mut self, node: &mut Node) {
        self.wait_for(node, APPLICATION, "the last probe", |seen| seen.frames == [probe(LAST_PROBE)]);
        self.send(APPLICATION, &ack(LAST_PROBE), &[]);
    }

    pub fn poll(&mut self) {
        self.lanes.iter_mut().flatten().for_each(Raw::poll);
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
        self.lane(leg).wait_for(node, &format!("{what} on lane {leg}"), fits)
    }

    /// Sends a probe and waits for its ACK. Everything that either end sent before on the application lane
    /// has then arrived.
    pub fn sync(&mut self, node: &mut Node) {
        // Through two terminators, the probe could overtake the admit on the other lane.
        if transport::is_under_tls() {
            let is_this =
                |each: &wakeful::ConnectionStatus| *each.peer.rid() == crate::rid(&self.admission.rid);
            until(&mut [node], "admitted", |nodes| {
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
        self.send(APPLICATION, &channel_request(id, "nowhere"), &[b"?"]);
        self.wait_for(node, COMPLETION, "NotFound", |seen| seen.command() == REPLY && seen.number() == id);
        let is_counted = |node: &Node| node.engine.snapshot().counters.late_replies > late;
        if !is_counted(node) {
            until(&mut [node], "the engine counts the reply without a request", |nodes| is_counted(nodes[0]));
        }
    }

    /// Takes the ids of all received probes.
    pub fn probes(&mut self) -> Vec<u64> {
        self.lane(APPLICATION).probes()
    }

    /// Closes both lanes without an orderly close.
    pub fn kill(&mut self) {
        self.lanes.iter_mut().flatten().for_each(Raw::kill);
    }

    /// Counts the physical connections of both lanes that have ended.
    pub fn disconnected(&mut self) -> usize {
        self.poll();
        self.lanes.iter().flatten().map(|lane| lane.disconnected).sum()
    }
}

/// Creates a node for an engine that listens and serves "work".
pub fn host(name: &str) -> MeshNode {
    listening(name).serve(named("work"), weight(100))
}

/// Returns the pair number that a raw dialler with this RID uses.
pub fn pair_of(rid: &str) -> u64 {
    rid.bytes().fold(1, |pair, byte| pair * 31 % (1 << 40) + u64::from(byte))
}
