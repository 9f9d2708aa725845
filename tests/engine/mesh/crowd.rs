//! Sixteen nodes in one process. All of them connect to each other, stalls cause no wrong verdict, and a
//! third of the nodes restart.

use wakeful::{LostReason, NodeDescriptor, NodeEndpoint, OwnedEvent};
use wakeful_testkit::mesh::{listening, mesh};
use wakeful_testkit::{Dice, Node, Watchdog, arrive, generation, ms, s, settle};

use super::cables::described_as;

const NODES: usize = 16;
const SEED: u64 = 2025;

struct Crowd {
    nodes: Vec<Node>,
    described: Vec<NodeDescriptor>,
}

impl Crowd {
    /// Creates all nodes, not connected yet.
    fn new() -> Self {
        let (nodes, described) = (0..NODES).map(|number| run(number, 1)).unzip();
        Self { nodes, described }
    }

    /// Lets every node dial every other node, from a plain list of endpoints. So both ends of each pair dial.
    fn dial_all(&mut self) {
        let all: Vec<NodeEndpoint> = self
            .described
            .iter()
            .filter_map(|each| each.endpoint.clone())
            .map(|endpoint| NodeEndpoint { endpoint, rid: None })
            .collect();
        for (number, node) in self.nodes.iter_mut().enumerate() {
            let mut others = all.clone();
            others.remove(number);
            node.outbox().set_node_endpoints(&mesh(), 0, &others).unwrap();
        }
    }

    fn describe(&mut self) {
        for node in &mut self.nodes {
            node.outbox().set_node_descriptors(&mesh(), &self.described).unwrap();
        }
    }

    /// Settles all awake nodes.
    fn exchange(&mut self, is_awake: impl Fn(usize) -> bool) {
        let awake = self.nodes.iter_mut().enumerate().filter(|(number, _)| is_awake(*number));
        settle(&mut awake.map(|(_, node)| node).collect::<Vec<_>>());
    }

    /// Turns all nodes, 50 ms of virtual time a round, until every node has all others and nothing else.
    fn form(&mut self, what: &str) {
        let watchdog = Watchdog::new();
        let is_whole = |node: &Node| {
            let snapshot = node.engine.snapshot();
            node.ready_peers() == NODES - 1
                && (snapshot.connections.len(), snapshot.unadmitted) == (NODES - 1, 0)
        };
        while !self.nodes.iter().all(is_whole) {
            assert!(watchdog.has_time(), "{what}: {:?}", self.ready());
            for node in &mut self.nodes {
                let _ = node.pass(ms(50));
            }
            arrive();
        }
    }

    fn ready(&self) -> Vec<usize> {
        self.nodes.iter().map(Node::ready_peers).collect()
    }

    /// Takes all events. Returns the number of `Ready` events, and the reasons why ready peers were lost.
    fn told(&mut self) -> (usize, Vec<LostReason>) {
        let (mut ready, mut lost) = (0, Vec::new());
        for node in &mut self.nodes {
            let mut never_ready = Vec::new();
            for event in node.events() {
                match event {
                    OwnedEvent::Admitted { peer, .. } => never_ready.push(peer.connection()),
                    OwnedEvent::Ready { peer } => {
                        never_ready.retain(|each| *each != peer.connection());
                        ready += 1;
                    }
                    OwnedEvent::Lost { peer, .. } if never_ready.contains(&peer.connection()) => {}
                    OwnedEvent::Lost { reason, .. } => lost.push(reason),
                    _ => {}
                }
            }
        }
        (ready, lost)
    }
}

/// Returns one run of the node with this number, and its descriptor.
fn run(number: usize, run: u64) -> (Node, NodeDescriptor) {
    let name = format!("node-{number:02}");
    let (node, at) = Node::listens(listening(&name).generation(generation(run)));
    (node, described_as(&name, run, &at))
}

#[test]
#[ignore = "takes long in real time"]
fn sixteen_nodes_survive_stalls_without_a_verdict_and_reconnect_after_restarts() {
    let mut crowd = Crowd::new();
    crowd.describe();
    crowd.form("all find each other");
    assert_eq!(crowd.told(), (NODES * (NODES - 1), vec![]), "120 pairs, each ready once at both ends");

    // Two minutes pass. A stalled node is away for 1 to 6 s. Now and then the whole machine sleeps for a
    // minute.
    let (mut dice, mut awake_at) = (Dice(SEED), [0; NODES]);
    let (mut stalls, mut sleeps) = (0, 0);
    for second in 0..120 {
        let stalled = dice.roll(NODES as u64) as usize;
        if awake_at[stalled] + 10 <= second && dice.roll(2) == 0 {
            awake_at[stalled] = second + 1 + dice.roll(6) as usize;
            stalls += 1;
        }
        let slept = if dice.roll(40) == 0 { s(60) } else { s(0) };
        sleeps += usize::from(!slept.is_zero());
        let is_awake = |number: usize| awake_at[number] <= second;
        for (number, node) in crowd.nodes.iter_mut().enumerate() {
            node.now += s(1) + slept;
            if is_awake(number) {
                let _ = node.turn();
            }
        }
        crowd.exchange(is_awake);
    }
    assert!(stalls > 20 && sleeps > 0, "{stalls} stalls, {sleeps} sleeps");
    assert_eq!(crowd.told(), (0, vec![]), "0 wrong verdicts in {stalls} stalls and {sleeps} sleeps");
    let seen: u64 = crowd.nodes.iter().map(|node| node.engine.snapshot().stalls).sum();
    assert!(seen > stalls, "{seen}");

    // A third of the nodes restart. Some old runs stop in order. The others are never turned again, and their
    // transport stands.
    for number in (0..NODES).step_by(3) {
        let (node, descriptor) = run(number, 2);
        let old = std::mem::replace(&mut crowd.nodes[number], node);
        crowd.described[number] = descriptor;
        crowd.nodes[number].now = crowd.nodes[(number + 1) % NODES].now;
        if number % 2 == 0 { drop(old) } else { std::mem::forget(old) }
    }
    crowd.describe();
    crowd.form("a third came back");
    let (ready, lost) = crowd.told();
    let back = NODES.div_ceil(3);
    let pairs = back * (NODES - back) + back * (back - 1) / 2;
    assert_eq!((ready, lost.len()), (2 * pairs, back * (NODES - back)));
    assert!(
        lost.iter().all(|reason| matches!(
            reason,
            LostReason::Unverified | LostReason::Orderly | LostReason::Transport | LostReason::Retired
        )),
        "{lost:?}"
    );
}

#[test]
#[ignore = "computes long"]
fn sixteen_nodes_that_all_dial_each_other_end_with_120_pairs() {
    let mut crowd = Crowd::new();
    crowd.dial_all();
    crowd.form("all dial each other");
    for _ in 0..20 {
        for node in &mut crowd.nodes {
            let _ = node.pass(ms(500));
        }
        crowd.exchange(|_| true);
    }
    crowd.form("nothing changes");
    assert_eq!(crowd.told(), (NODES * (NODES - 1), vec![]), "120 pairs, each ready once at both ends");
}
