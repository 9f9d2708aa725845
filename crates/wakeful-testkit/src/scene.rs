//! Shared parts of the contract tests: a [`Scene`] is one engine with raw peers at the other end, of
//! ClientServer or of a mesh. It records events and probes with their virtual time.
//!
//! The scene turns the engine at each `next_due`. So all virtual time counts as watched.

use std::time::{Duration, Instant};

use wakeful::{Client, LostReason, OwnedEvent, RouteState, Silence};

use crate::peer::{self, KINDS, Kind, Peer};
use crate::raw::{APPLICATION, Raw, RawNode, SERVING, STOPPED, ack, head, host};
use crate::{Node, Watchdog, channel, rid, s, seeded};

/// The calls that a scene makes to a raw peer by itself.
pub trait Probed {
    /// Exchanges a probe. Everything that either end sent before on the same lane has then arrived.
    fn sync(&mut self, node: &mut Node);
    /// Takes the ids of all received probes.
    fn probes(&mut self) -> Vec<u64>;
    /// Sends a record on the lane that carries the probes.
    fn say(&self, head: &[u8]);
}

impl Probed for Raw {
    fn sync(&mut self, node: &mut Node) {
        self.sync(node);
    }

    fn probes(&mut self) -> Vec<u64> {
        self.probes()
    }

    fn say(&self, head: &[u8]) {
        self.send(head, &[]);
    }
}

impl Probed for RawNode {
    fn sync(&mut self, node: &mut Node) {
        self.sync(node);
    }

    fn probes(&mut self) -> Vec<u64> {
        self.probes()
    }

    fn say(&self, head: &[u8]) {
        self.send(APPLICATION, head, &[]);
    }
}

impl Probed for Peer {
    fn sync(&mut self, node: &mut Node) {
        self.sync(node);
    }

    fn probes(&mut self) -> Vec<u64> {
        self.probes()
    }

    fn say(&self, head: &[u8]) {
        self.send(head, &[]);
    }
}

/// An engine and its raw peers, all ready at the beginning. A peer answers probes only if the test says so.
pub struct Scene<P = Raw> {
    pub node: Node,
    pub raws: Vec<P>,
    /// Each event of the host, with the virtual time since the beginning.
    pub events: Vec<(Duration, OwnedEvent)>,
    /// For each peer, the probes that it received: the time and the id.
    pub probes: Vec<Vec<(Duration, u64)>>,
    /// The peers that answer every probe at once.
    pub answers: Vec<bool>,
    began: Instant,
}

impl Scene<Raw> {
    /// Creates a listening engine to which `peers` raw clients have connected.
    pub fn at_server(peers: usize) -> Self {
        let (mut node, endpoint) = Node::server("server");
        let raws = (0..peers).map(|peer| Raw::join(&name(peer), &endpoint, &mut node)).collect();
        Self::begin(node, raws)
    }

    /// Creates an engine that has dialled `peers` raw servers.
    pub fn at_client(peers: usize) -> Self {
        let mut raws: Vec<Raw> = (0..peers).map(|peer| Raw::server(&name(peer))).collect();
        let client = Client::new(channel(), rid("client"));
        let client = raws.iter().fold(client, |client, raw| client.server(raw.endpoint.clone()));
        let mut node = Node::new();
        node.engine.connect(client).unwrap();
        for raw in &mut raws {
            raw.hello(&mut node);
            raw.admit(&mut node);
        }
        Self::begin(node, raws)
    }

    /// Creates the scene twice: with the engine as the server, and as the client.
    pub fn at_either_end(peers: usize) -> [Self; 2] {
        [Self::at_server(peers), Self::at_client(peers)]
    }
}

/// A scene in a mesh. The engine's node is called "node" and serves "work". The raw nodes serve nothing.
pub type MeshScene = Scene<RawNode>;

impl MeshScene {
    /// Creates a listening node that `peers` raw nodes have dialled.
    pub fn listening(peers: usize) -> Self {
        let (mut node, at) = Node::listens(host("node"));
        let raws = (0..peers).map(|peer| RawNode::enter(&name(peer), &at, &mut node)).collect();
        Self::begin(node, raws)
    }

    /// Creates a node that has dialled `peers` raw nodes.
    pub fn dialling(peers: usize) -> Self {
        let mut raws: Vec<RawNode> = (0..peers).map(|peer| RawNode::listening(&name(peer))).collect();
        let options = raws.iter().fold(host("node"), |options, raw| options.peer(raw.at()));
        let (mut node, _) = Node::join(options);
        for raw in &mut raws {
            raw.admit(&mut node);
        }
        Self::begin(node, raws)
    }

    /// Creates the scene twice: with the engine's node as the listener, and as the dialler.
    pub fn either(peers: usize) -> [Self; 2] {
        [Self::listening(peers), Self::dialling(peers)]
    }
}

impl Scene<Peer> {
    /// Creates a listening engine that `peers` raw peers have dialled.
    pub fn listener(kind: Kind, peers: usize) -> Self {
        let (mut node, at) = peer::listening(kind, seeded());
        let raws = (0..peers).map(|peer| Peer::join(kind, &name(peer), &at, &mut node)).collect();
        Self::begin(node, raws)
    }

    /// Creates an engine that has dialled `peers` raw peers.
    pub fn dialler(kind: Kind, peers: usize) -> Self {
        let raws: Vec<Peer> = (0..peers).map(|peer| Peer::listening(kind, &name(peer))).collect();
        Self::accepted(peer::dialling(kind, seeded(), raws.iter().map(Peer::endpoint)), raws)
    }

    /// Begins a scene once all of `raws` have accepted `node`, which must dial them.
    pub fn accepted(mut node: Node, mut raws: Vec<Peer>) -> Self {
        for raw in &mut raws {
            raw.accept(&mut node);
        }
        Self::begin(node, raws)
    }

    /// Creates the scene four times: in both topologies, with the engine at either end.
    pub fn everywhere(peers: usize) -> impl Iterator<Item = Self> {
        KINDS.into_iter().flat_map(move |kind| [Self::listener(kind, peers), Self::dialler(kind, peers)])
    }

    /// Ends the connection of peer 0, by an orderly close or a protocol error, and lets the retry wait pass.
    pub fn lose(&mut self, orderly: bool) {
        let ends = self.lost().len();
        if orderly {
            self.raws[0].update(STOPPED);
            self.raws[0].admission().state = SERVING;
        } else {
            self.raws[0].send(&head(7, &[]), &[]);
        }
        self.until_lost(ends + 1);
        self.follow(self.elapsed() + s(1));
    }
}

impl<P: Probed> Scene<P> {
    /// Begins a scene. `node` must be ready with all of `raws`.
    pub fn begin(node: Node, raws: Vec<P>) -> Self {
        assert_eq!(node.ready_peers(), raws.len());
        let (probes, answers) = (vec![Vec::new(); raws.len()], vec![false; raws.len()]);
        let began = node.now;
        let mut scene = Self { node, raws, events: Vec::new(), probes, answers, began };
        scene.hear();
        scene
    }

    /// Returns the virtual time since the beginning.
    pub fn elapsed(&self) -> Duration {
        self.node.now - self.began
    }

    /// Lets virtual time pass up to `until` after the beginning. Turns the engine whenever it is due.
    pub fn follow(&mut self, until: Duration) {
        let end = self.began + until;
        let watchdog = Watchdog::new();
        loop {
            let is_over = turn_when_due(&mut self.node, end);
            // A strict budget can spread the work of one moment over several turns.
            while crate::transport::is_strict() && self.node.turn().work_left {
                watchdog.check("the work of one moment is done");
            }
            self.hear();
            if is_over {
                return;
            }
            watchdog.check("the engine is no longer due");
        }
    }

    /// Waits until all records on their way have arrived, and records events and probes. No virtual time
    /// passes.
    pub fn hear(&mut self) {
        for peer in 0..self.raws.len() {
            if !self.is_ready(peer) {
                continue;
            }
            self.raws[peer].sync(&mut self.node);
            let ids = self.raws[peer].probes();
            let at = self.elapsed();
            self.probes[peer].extend(ids.iter().map(|id| (at, *id)));
            if self.answers[peer] {
                for id in ids {
                    self.ack(peer, id);
                }
            }
        }
        self.note();
    }

    fn note(&mut self) {
        let at = self.elapsed();
        self.events.extend(self.node.events().into_iter().map(|event| (at, event)));
    }

    /// Sends an ACK from a peer and waits until the engine has received it.
    pub fn ack(&mut self, peer: usize, id: u64) {
        self.raws[peer].say(&ack(id));
        self.raws[peer].sync(&mut self.node);
    }

    /// Returns the id of the last probe that a peer received.
    pub fn asked(&self, peer: usize) -> u64 {
        self.probes[peer].last().expect("a ready peer received a probe").1
    }

    pub fn is_ready(&self, peer: usize) -> bool {
        let snapshot = self.node.engine.snapshot();
        let name = name(peer);
        let ready = snapshot.connections.iter().filter(|each| each.state == RouteState::Ready);
        ready.map(|each| &each.peer).any(|peer| peer.rid() == &rid(&name))
    }

    /// Turns the engine until the host has lost this many connections. No virtual time passes.
    pub fn until_lost(&mut self, ends: usize) {
        let lost = |(_, event): &&(Duration, OwnedEvent)| matches!(event, OwnedEvent::Lost { .. });
        self.until(&format!("{ends} connections lost"), |events| events.iter().filter(lost).count() >= ends);
    }

    /// Turns the engine until the events are `done`. No virtual time passes.
    pub fn until(&mut self, what: &str, done: impl Fn(&[(Duration, OwnedEvent)]) -> bool) {
        let watchdog = Watchdog::new();
        while !done(&self.events) {
            watchdog.check(what);
            self.node.pause();
            let _ = self.node.turn();
            self.note();
        }
    }

    /// Lists the lost connections: time, RID and reason.
    pub fn lost(&self) -> Vec<(Duration, String, LostReason)> {
        let lost = self.events.iter().filter_map(|(at, event)| match event {
            OwnedEvent::Lost { peer, reason } => Some((*at, peer.rid().to_string(), *reason)),
            _ => None,
        });
        lost.collect()
    }

    /// Lists the early warnings: time, RID and number of unanswered probes.
    pub fn missed(&self) -> Vec<(Duration, String, u8)> {
        let missed = self.events.iter().filter_map(|(at, event)| match event {
            OwnedEvent::Missed { peer, asks } => Some((*at, peer.rid().to_string(), *asks)),
            _ => None,
        });
        missed.collect()
    }
}

/// Turns the engine at its next due time, or at `end` if it is not due before. Returns whether it turned at
/// `end`.
pub fn turn_when_due(node: &mut Node, end: Instant) -> bool {
    let due = node.engine.next_due().map(|due| due.at).filter(|at| *at <= end);
    node.now = due.unwrap_or(end).max(node.now);
    let _ = node.turn();
    due.is_none()
}

/// Turns the engine until it has received this many more records. No virtual time passes.
pub fn receive(node: &mut Node, records: u32) {
    let watchdog = Watchdog::new();
    let mut taken = 0;
    while taken < records {
        watchdog.check(format_args!("{records} records"));
        node.pause();
        taken += node.turn().records;
    }
}

/// Returns the RID of a scene's peer.
pub fn name(peer: usize) -> String {
    format!("raw-{peer}")
}

/// Asserts that peer 0 was judged at exactly `at`, and that no other connection ended.
#[track_caller]
pub fn judged_at(scene: &mut Scene<impl Probed>, at: Duration) {
    scene.follow(at + s(3));
    assert_eq!(scene.lost(), [(at, name(0), LostReason::Silence(Silence::NoAnswer))]);
}
