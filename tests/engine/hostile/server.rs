//! A server, a healthy neighbour that uses it all the while, and raw peers.

use std::time::Duration;

use wakeful::{Client, Endpoint, LostReason, OwnedEvent, Server, Snapshot};
use wakeful_testkit::steps::{Neighbours, loss_of};
use wakeful_testkit::{Config, Node, any, arrive, channel, rid, seeded};

use super::raw::{self, Admission, Frames, Raw};

pub struct ExposedServer {
    pub server: Node,
    pub neighbour: Node,
    pub endpoint: Endpoint,
    said: u32,
}

impl Neighbours for ExposedServer {
    fn nodes(&mut self) -> [&mut Node; 2] {
        [&mut self.server, &mut self.neighbour]
    }
}

impl ExposedServer {
    pub fn new() -> Self {
        Self::with(seeded(), |server| server)
    }

    pub fn with(config: Config, set: impl FnOnce(Server) -> Server) -> Self {
        let mut server = Node::with(config);
        let bind = "tcp://127.0.0.1:0".parse().unwrap();
        let endpoint = server.serve(set(Server::new(channel(), rid("server"), bind)));
        Self::around(server, endpoint)
    }

    /// Creates a scene for peers that know no keys. Its server has none, even in a run under keys.
    pub fn without_keys() -> Self {
        let mut server = Node::new();
        let bound = server.engine.serve(Server::new(channel(), rid("server"), any())).unwrap();
        Self::around(server, Endpoint::try_from(&bound).unwrap())
    }

    fn around(server: Node, endpoint: Endpoint) -> Self {
        let mut neighbour = Node::new();
        neighbour.engine.connect(Client::new(channel(), rid("neighbour")).server(endpoint.clone())).unwrap();
        let mut scene = Self { server, neighbour, endpoint, said: 0 };
        scene.until("the neighbour is ready", |scene| {
            scene.server.ready_peers() == 1 && scene.neighbour.ready_peers() == 1
        });
        scene.server.events();
        scene
    }

    /// Lets virtual time pass for both nodes, a second at a time.
    pub fn pass(&mut self, seconds: u32) {
        for _ in 0..seconds {
            self.server.now += Duration::from_secs(1);
            self.neighbour.now += Duration::from_secs(1);
            self.settle();
        }
    }

    /// Checks that at most four shares of other records come before a message of the neighbour that has arrived.
    pub fn neighbour_is_served_soon(&mut self) {
        let read = self.read_until_the_neighbour(arrive);
        assert!(read <= 4 * 64, "the neighbour waited for {read} records");
    }

    /// Sends a message from the neighbour to the server. Its arrival shows that neither node was harmed.
    pub fn neighbour_is_served(&mut self) {
        self.read_until_the_neighbour(|| ());
    }

    /// Returns how many records the server has read from its present connections and from fenced ones.
    fn read(&self) -> u64 {
        let seen = self.snapshot();
        seen.counters.unadmitted + seen.connections.iter().map(|each| each.received.records).sum::<u64>()
    }

    fn read_until_the_neighbour(&mut self, before_the_turns: fn()) -> u64 {
        self.said += 1;
        let (text, before) = (format!("message {}", self.said), self.read());
        self.neighbour.send(&text);
        self.neighbour.flush();
        before_the_turns();
        self.until("the neighbour's message", |scene| {
            scene.server.inbox.events.iter().any(|event| {
                matches!(event, OwnedEvent::Message { peer, parts, .. }
                    if peer.rid() == &rid("neighbour") && parts[0] == text.as_bytes())
            })
        });
        let lost = |node: &Node, name| {
            let is = |event: &OwnedEvent| matches!(event, OwnedEvent::Lost { peer, .. } if peer.rid() == &rid(name));
            node.inbox.events.iter().any(is)
        };
        assert!(
            !lost(&self.server, "neighbour") && !lost(&self.neighbour, "server"),
            "the neighbour was harmed"
        );
        self.read().saturating_sub(before)
    }

    /// Dials with libzmq's usual queues, so that a flood can fill them.
    pub fn stranger(&self) -> Raw {
        Raw::unmonitored("", &self.endpoint, |it| it.set_sndhwm(1_000).and(it.set_rcvhwm(1_000)).unwrap())
    }

    /// Dials with a routing id of the peer's own choice.
    pub fn stranger_as(&self, routing_id: &[u8]) -> Raw {
        Raw::unmonitored("", &self.endpoint, |socket| socket.set_identity(routing_id).unwrap())
    }

    /// Dials, sends this hello and waits for the admit.
    pub fn admitted(&mut self, hello: &Admission) -> Raw {
        let mut stranger = self.stranger();
        stranger.offer(&hello.hello());
        self.until("an admit", |_| stranger.got(raw::ADMIT).is_some());
        stranger
    }

    /// Returns a raw peer that is ready: it was admitted, and its first probe was answered.
    pub fn ready(&mut self, rid: &str) -> Raw {
        let mut stranger = self.admitted(&raw::hello(rid));
        stranger.offer(&raw::probe(1));
        self.until("an ACK", |_| stranger.got(raw::ACK).is_some());
        stranger
    }

    pub fn snapshot(&self) -> Snapshot {
        self.server.engine.snapshot()
    }

    /// Returns whether the tables hold only the neighbour.
    pub fn is_clean(&self) -> bool {
        let now = self.snapshot();
        (now.connections.len(), now.fenced_open, now.unadmitted, now.replies) == (1, 0, 0, 0)
    }

    /// Waits until the tables hold only the neighbour. The sockets of all raw peers must be closed.
    pub fn all_gone(&mut self) {
        self.until("nothing is left of the raw peers", |scene| scene.is_clean());
    }
}

/// A raw peer's records, and what must happen to its connection.
pub struct Case {
    pub what: String,
    /// Whether the connection is ready before the records are sent.
    pub ready: bool,
    pub records: Vec<Frames>,
    /// The reason of the reject that the peer gets. `None`: the engine sends no reject.
    pub told: Option<u32>,
    /// The reason in the host's `Lost` event. `None`: the peer was never admitted.
    pub lost: Option<LostReason>,
}

/// Runs all cases at once on one server. Then checks each raw peer's reject and loss, the neighbour, and the
/// tables.
pub fn let_loose(scene: &mut ExposedServer, cases: &[Case]) {
    let name = |at: usize| format!("stranger-{at}");
    let mut strangers: Vec<Raw> = Vec::new();
    for (at, case) in cases.iter().enumerate() {
        strangers.push(if case.ready { scene.ready(&name(at)) } else { scene.stranger() });
    }
    scene.neighbour_is_served();
    let count = |scene: &ExposedServer| {
        let counters = scene.snapshot().counters;
        counters.protocol_errors + counters.refused
    };
    let before = count(scene);
    for (stranger, case) in strangers.iter().zip(cases) {
        for record in &case.records {
            assert!(stranger.offer(record), "{}", case.what);
        }
    }
    let mut told = vec![None; cases.len()];
    scene.until("every raw peer gets its reject and is lost", |scene| {
        for (stranger, told) in strangers.iter_mut().zip(&mut told) {
            *told = told.take().or_else(|| stranger.rejected());
        }
        let is_done = |at: usize, case: &Case| {
            (case.told.is_none() || told[at].is_some())
                && (case.lost.is_none() || loss_of(&scene.server, &name(at)).is_some())
        };
        let still = cases.iter().enumerate().find(|(at, case)| !is_done(*at, case));
        still.is_none() && scene.server.fences(cases.len()) && count(scene) - before >= cases.len() as u64
    });
    scene.settle();
    for (at, case) in cases.iter().enumerate() {
        let told = told[at].or_else(|| strangers[at].rejected());
        assert_eq!((told, loss_of(&scene.server, &name(at))), (case.told, case.lost), "{}", case.what);
    }
    assert_eq!(
        count(scene) - before,
        cases.len() as u64,
        "each case counts as one refusal or protocol error"
    );
    scene.neighbour_is_served();
    drop(strangers);
    scene.all_gone();
    scene.neighbour_is_served();
    scene.server.events();
}
