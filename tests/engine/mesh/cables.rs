//! Helpers for tests that open pairs of nodes. [`Talker`] sends to every ready peer at once, so a record that
//! is lost after ready is noticed. [`come_to_rest`] checks what must hold once nothing
//! changes any more.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};
use std::time::{Duration, Instant};

use wakeful::{
    BindEndpoint, Endpoint, Engine, Event, Host, Lanes, LostReason, MeshNode, NoRoute, NodeDescriptor,
    NodeEndpoint, Outbox, OwnedEvent, Report, RouteState, SendError,
};
use wakeful_testkit::mesh::{application, mesh, node_descriptor};
use wakeful_testkit::{Watchdog, clock, ms, pause, rid, s, seeded, transport};

/// An engine with one node. Its host sends to each peer from the moment that the peer is ready.
pub struct Talker {
    pub engine: Engine,
    pub host: TalkingHost,
    pub now: Instant,
}

impl Drop for Talker {
    fn drop(&mut self) {
        wakeful_testkit::drop_without_the_wait(&mut self.engine);
    }
}

/// Numbers every `Ready` event, across all nodes.
static TIMES: AtomicU32 = AtomicU32::new(0);

/// A host that numbers its messages to each peer. The numbers restart each time the peer becomes ready.
#[derive(Default)]
pub struct TalkingHost {
    /// All events except messages.
    pub events: Vec<OwnedEvent>,
    /// For each peer: the number of its last `Ready` event, and how many messages it was sent since.
    said: BTreeMap<String, (u32, u32)>,
    /// The messages from each peer, in order of arrival.
    heard: BTreeMap<String, Vec<(u32, u32)>>,
    /// Accepts `Unavailable` from a ready peer. A peer's host that is not serving takes no new work and drops
    /// what was under way.
    pub is_lenient: bool,
}

impl TalkingHost {
    /// Forgets all messages sent so far, so no test expects them to arrive.
    pub fn take_back(&mut self) {
        self.said.clear();
    }

    fn say(&mut self, to: &str, outbox: &mut Outbox<'_>) -> Result<(), SendError> {
        let (times, next) = self.said.entry(to.to_owned()).or_default();
        let text = format!("{times} {next}");
        let sent = outbox.send((&mesh(), &rid(to)), &[text.as_bytes()]);
        *next += u32::from(sent.is_ok());
        sent
    }
}

impl Host for TalkingHost {
    fn on_event(&mut self, event: Event<'_>, outbox: &mut Outbox<'_>) {
        if let Event::Message { peer, parts, .. } = &event {
            let text = String::from_utf8(parts.iter().next().unwrap().to_vec()).unwrap();
            let (times, number) = text.split_once(' ').unwrap();
            let heard = self.heard.entry(peer.rid().to_string()).or_default();
            return heard.push((times.parse().unwrap(), number.parse().unwrap()));
        }
        if let Event::Ready { peer } = &event {
            let name = peer.rid().to_string();
            self.said.insert(name.clone(), (TIMES.fetch_add(1, SeqCst), 0));
            for _ in 0..3 {
                let said = self.say(&name, outbox);
                // The peer may be lost before the host gets its `Ready` event.
                let may_be_refused = said == Err(SendError::ShuttingDown)
                    || !outbox.is_ready(peer.connection())
                    || self.is_lenient && said == Err(SendError::RouteNotConnected(NoRoute::Unavailable));
                assert!(said.is_ok() || may_be_refused, "a send to a ready peer failed: {said:?}");
            }
        }
        self.events.push(OwnedEvent::from(event));
    }
}

impl Talker {
    pub fn join(node: MeshNode) -> (Self, Option<Lanes<BindEndpoint>>) {
        let mut engine = transport::engine(seeded());
        let bound = engine.join(node).unwrap();
        (Self { engine, host: TalkingHost::default(), now: clock::now() }, bound)
    }

    /// Returns a node that listens, and the endpoint of its application lanes.
    pub fn listens(node: MeshNode) -> (Self, Endpoint) {
        let (talker, bound) = Self::join(node);
        (talker, application(&bound.unwrap()))
    }

    /// Replaces the endpoints that the node dials.
    pub fn dials(&mut self, peers: &[(&Endpoint, Option<&str>)]) {
        let peers: Vec<NodeEndpoint> = peers
            .iter()
            .map(|&(endpoint, name)| NodeEndpoint { endpoint: endpoint.clone(), rid: name.map(rid) })
            .collect();
        self.engine.outbox().set_node_endpoints(&mesh(), 0, &peers).unwrap();
    }

    /// Replaces the node's descriptors.
    pub fn is_told_of(&mut self, nodes: &[NodeDescriptor]) {
        self.engine.outbox().set_node_descriptors(&mesh(), nodes).unwrap();
    }

    /// Sends a message to each peer that was ever ready. Returns whether the engine took all of them.
    pub fn say_to_all(&mut self) -> bool {
        let peers: Vec<String> = self.host.said.keys().cloned().collect();
        let mut outbox = self.engine.outbox();
        !peers.is_empty() && peers.iter().all(|peer| self.host.say(peer, &mut outbox).is_ok())
    }

    /// Returns how many messages were sent to all peers together. Each peer's count starts at its last
    /// `Ready` event.
    pub fn said_to_all(&self) -> u32 {
        self.host.said.values().map(|said| said.1).sum()
    }

    /// Waits for input that is on its way, runs one turn `span` later, then sends a message to each ready peer.
    pub fn step(&mut self, span: Duration) -> Report {
        pause([&mut self.engine]);
        self.now += span;
        let report = self.engine.turn_at(self.now, &mut self.host);
        for peer in self.ready() {
            let mut outbox = self.engine.outbox();
            let _ = self.host.say(&peer, &mut outbox);
        }
        report
    }

    /// Advances the time of this node alone, in steps of at most 1 s (`WATCH_STEP`).
    pub fn pass(&mut self, span: Duration) {
        let end = self.now + span;
        while self.now < end {
            let step = s(1).min(end - self.now);
            self.now += step;
            let _ = self.engine.turn_at(self.now, &mut self.host);
        }
    }

    /// Returns the RIDs of the ready peers, one for each connection.
    pub fn ready(&self) -> Vec<String> {
        let snapshot = self.engine.snapshot();
        let ready = snapshot.connections.iter().filter(|each| each.state == RouteState::Ready);
        let mut rids: Vec<String> = ready.map(|each| each.peer.rid().to_string()).collect();
        rids.sort();
        rids
    }

    /// Counts how often the host got `Ready` for a peer.
    pub fn times_ready(&self, peer: &str) -> usize {
        self.count(
            |event| matches!(event, OwnedEvent::Ready { peer: ready } if ready.rid().to_string() == peer),
        )
    }

    pub fn count(&self, wanted: impl Fn(&OwnedEvent) -> bool) -> usize {
        self.host.events.iter().filter(|event| wanted(event)).count()
    }

    /// Returns whether any peer was admitted, became ready or was lost after the first `since` events.
    fn is_told_of_peers(&self, since: usize) -> bool {
        let told = &self.host.events[since..];
        told.iter().any(|event| {
            matches!(event, OwnedEvent::Admitted { .. } | OwnedEvent::Ready { .. } | OwnedEvent::Lost { .. })
        })
    }

    /// Returns whether each connection's events came in order and once each: admitted, ready, lost.
    fn is_told_in_order(&self) -> bool {
        let mut told = BTreeMap::new();
        self.host.events.iter().all(|event| {
            let (peer, now) = match event {
                OwnedEvent::Admitted { peer, .. } => (peer, 1),
                OwnedEvent::Ready { peer } => (peer, 2),
                OwnedEvent::Lost { peer, .. } => (peer, 3),
                _ => return true,
            };
            let before = told.insert(peer.connection(), now).unwrap_or(0);
            matches!((before, now), (0, 1) | (1, 2 | 3) | (2, 3))
        })
    }

    /// Returns why ready connections were lost, in order.
    pub fn lost(&self) -> Vec<LostReason> {
        let mut ready = Vec::new();
        let mut lost = Vec::new();
        for event in &self.host.events {
            match event {
                OwnedEvent::Ready { peer } => ready.push(peer.connection()),
                OwnedEvent::Lost { peer, reason } if ready.contains(&peer.connection()) => lost.push(*reason),
                _ => {}
            }
        }
        lost
    }

    /// Returns how many lanes the engine's table has, including the node's loopback lane.
    pub fn lanes(&self) -> usize {
        let text = format!("{:?}", self.engine);
        let digits: String = text.chars().filter(char::is_ascii_digit).collect();
        digits.parse().unwrap()
    }

    /// Returns whether exactly this many peers are ready and no other connection, attempt or lane is left.
    pub fn is_at_rest(&self, peers: usize) -> bool {
        let snapshot = self.engine.snapshot();
        self.ready().len() == peers
            && snapshot.connections.len() == peers
            && (snapshot.fenced_open, snapshot.unadmitted) == (0, 0)
            && self.lanes() == 1 + 2 * peers
    }

    /// Compares the messages that were sent since the last `Ready` event for the peer with those that the
    /// peer received. Returns the difference, if any.
    fn unheard(&self, own: &str, peer: (&str, &Self)) -> Option<String> {
        let &(times, said) = self.host.said.get(peer.0)?;
        let empty = Vec::new();
        let heard = peer.1.host.heard.get(own).unwrap_or(&empty);
        let last: Vec<u32> = heard.iter().filter(|each| each.0 == times).map(|each| each.1).collect();
        (last != (0..said).collect::<Vec<_>>())
            .then(|| format!("{own} sent {said} to {} (ready {times}), which received {last:?}", peer.0))
    }

    pub fn story(&self) -> String {
        let snapshot = self.engine.snapshot();
        format!(
            "{:#?}\n{:?}\nfenced {} unadmitted {} lanes {} intents {:?}\n{:?}",
            self.host.events,
            snapshot.connections,
            snapshot.fenced_open,
            snapshot.unadmitted,
            self.lanes(),
            snapshot.intents,
            snapshot.counters
        )
    }
}

/// Turns all nodes, 20 ms of virtual time a round, until each has this many peers and nothing else. Then
/// nothing may change for five more seconds. Every message since the last `Ready` event must have arrived,
/// complete and in order.
pub fn come_to_rest(nodes: &mut [(&str, &mut Talker)], peers: usize, case: &str) {
    come_together(nodes, case, |node| node.is_at_rest(peers));
}

/// Like [`come_to_rest`], but the nodes may go on dialling. They cannot know that an endpoint leads to a peer
/// that they already have.
pub fn come_to_terms(nodes: &mut [(&str, &mut Talker)], peers: usize, case: &str) {
    come_together(nodes, case, |node| {
        node.ready().len() == peers && node.engine.snapshot().connections.len() == peers
    });
}

fn come_together(nodes: &mut [(&str, &mut Talker)], case: &str, rests: impl Fn(&Talker) -> bool) {
    // The nodes may not have noticed the latest disturbance yet. So the first three rests may be interrupted.
    // The fourth must not be.
    for last in [false, false, false, true] {
        find_rest(nodes, case, &rests);
        let told: Vec<usize> = nodes.iter().map(|(_, node)| node.host.events.len()).collect();
        for _ in 0..10 {
            for (_, node) in nodes.iter_mut() {
                let _ = node.step(ms(500));
            }
        }
        listen(nodes, case, &rests);
        let lasts =
            |((_, node), told): (&(&str, &mut Talker), &usize)| rests(node) && !node.is_told_of_peers(*told);
        if nodes.iter().zip(&told).all(lasts) {
            break;
        }
        assert!(!last, "{case}: the nodes do not stay at rest\n{}", stories(nodes));
    }
    let in_order = nodes.iter().all(|(_, node)| node.is_told_in_order());
    assert!(in_order, "{case}: events out of order\n{}", stories(nodes));
}

fn find_rest(nodes: &mut [(&str, &mut Talker)], case: &str, rests: impl Fn(&Talker) -> bool) {
    let watchdog = Watchdog::new();
    for _ in 0..3_000 {
        if nodes.iter().all(|(_, node)| rests(node)) {
            return;
        }
        for (_, node) in nodes.iter_mut() {
            let _ = node.step(ms(20));
        }
        assert!(watchdog.has_time(), "{case}: no rest\n{}", stories(nodes));
    }
    panic!("{case}: no rest in a minute of virtual time\n{}", stories(nodes));
}

fn stories(nodes: &[(&str, &mut Talker)]) -> String {
    let stories: Vec<String> = nodes.iter().map(|(name, node)| format!("{name}: {}", node.story())).collect();
    stories.join("\n")
}

/// Turns all nodes without new messages until all sent messages have arrived, or until a node is no longer at
/// rest.
fn listen(nodes: &mut [(&str, &mut Talker)], case: &str, rests: impl Fn(&Talker) -> bool) {
    let watchdog = Watchdog::new();
    loop {
        let unheard: Vec<String> = nodes
            .iter()
            .flat_map(|(name, node)| {
                nodes.iter().filter_map(move |(peer, other)| node.unheard(name, (peer, other)))
            })
            .collect();
        if unheard.is_empty() || !nodes.iter().all(|(_, node)| rests(node)) {
            return;
        }
        assert!(watchdog.has_time(), "{case}: {unheard:?}\n{}", stories(nodes));
        for (_, node) in nodes.iter_mut() {
            pause([&mut node.engine]);
            let _ = node.engine.turn_at(node.now, &mut node.host);
        }
    }
}

/// Returns the descriptor of a node that has no object role and serves no channel.
pub fn described_as(name: &str, run: u64, endpoint: &Endpoint) -> NodeDescriptor {
    node_descriptor(name, run, Some(endpoint.clone()))
}
