//! Tests of mutual dials (contract §5). Two nodes that dial each other keep one connection, the same at
//! both ends, in whatever order they act.

use std::net::TcpListener;

use wakeful::{Endpoint, Failure, Lanes, LostReason, NodeEndpoint, OwnedEvent, RejectReason, RouteState};
use wakeful_testkit::mesh::{kinds, listening, mesh, plain};
use wakeful_testkit::proxy::Proxy;
use wakeful_testkit::raw::{ADMIT, APPLICATION, COMPLETION, HELLO, PROBE, RawNode, ack, head};
use wakeful_testkit::{Node, arrive, generation, ms, rid, s, settle, until};

use super::cables::{Talker, come_to_rest, come_to_terms, described_as};

const NAMES: [&str; 2] = ["a", "b"];

/// A node's knowledge of the peer that it dials.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Knows {
    /// The endpoint that the peer advertises.
    Endpoint,
    /// The advertised endpoint and the peer's RID.
    Rid,
    /// Another endpoint that leads to the peer. The peer does not know this endpoint.
    Alias,
}

/// A disturbance while two nodes connect.
#[derive(Debug, Clone, Copy)]
enum Disturbance {
    /// The node `of` is frozen for 21 s, longer than the peer's handshake may take.
    Expiry { of: usize },
    /// A cable to the node `to` is torn: 0 for its application lane, 1 for its completion lane, 2 for the
    /// alias.
    Torn { to: usize, cable: usize },
    /// A node stops in order, and restarts with another generation.
    Restart { of: usize },
    /// All cables are torn, and a node restarts with another generation.
    Crash { of: usize },
}

/// Two nodes that dial each other through cables. The second node has the larger RID.
struct Couple {
    nodes: [Talker; 2],
    /// For each node: cables to its application lane, its completion lane, and its application lane again
    /// (the alias).
    cables: [[Proxy; 3]; 2],
    knows: [Knows; 2],
    runs: u64,
}

impl Couple {
    fn new(knows: [Knows; 2]) -> Self {
        let cables = [(); 2].map(|()| [(); 3].map(|()| Proxy::new()));
        let nodes = [0, 1].map(|at| run(at, 1, knows[at], &cables));
        Self { nodes, cables, knows, runs: 1 }
    }

    fn disturb(&mut self, blow: Disturbance) {
        match blow {
            Disturbance::Expiry { of } => self.nodes[1 - of].pass(s(21)),
            Disturbance::Torn { to, cable } => self.cables[to][cable].tear(),
            Disturbance::Restart { of } => self.restart(of),
            Disturbance::Crash { of } => {
                self.cables.iter().flatten().for_each(|cable| cable.tear());
                self.restart(of);
            }
        }
    }

    fn restart(&mut self, of: usize) {
        self.runs += 1;
        self.nodes[of] = run(of, self.runs, self.knows[of], &self.cables);
    }

    /// Waits until both nodes are at rest with one connection.
    fn rest(&mut self, case: &str) {
        let [small, large] = &mut self.nodes;
        let rest = if self.knows.contains(&Knows::Alias) { come_to_terms } else { come_to_rest };
        rest(&mut [("a", small), ("b", large)], 1, case);
        let dialled = self.nodes.each_ref().map(|node| node.engine.snapshot().connections[0].is_dialled());
        assert_ne!(
            dialled[0], dialled[1],
            "{case}: both ends must show one connection, dialled by one of them"
        );
    }

    /// Checks that each node got `Ready` for the other once, and lost nothing.
    fn were_never_parted(&self, case: &str) {
        for (node, peer) in [(&self.nodes[0], "b"), (&self.nodes[1], "a")] {
            assert_eq!(node.times_ready(peer), 1, "{case}\n{}", node.story());
            assert!(node.lost().is_empty(), "{case}\n{}", node.story());
        }
    }
}

/// Starts one run of a node behind its cables. The node dials the other node.
fn run(at: usize, run: u64, knows: Knows, cables: &[[Proxy; 3]; 2]) -> Talker {
    let [application, completion, _] = cables[at].each_ref().map(|cable| cable.endpoint.clone());
    let node = listening(NAMES[at]).generation(generation(run)).advertised(Lanes { application, completion });
    let (mut node, bound) = Talker::join(node);
    let bound = bound.unwrap();
    let [application, completion] =
        [&bound.application, &bound.completion].map(|at| Endpoint::try_from(at).unwrap());
    cables[at][0].leads_to(&application);
    cables[at][1].leads_to(&completion);
    cables[at][2].leads_to(&application);
    let other = 1 - at;
    let endpoint = &cables[other][if knows == Knows::Alias { 2 } else { 0 }].endpoint;
    node.dials(&[(endpoint, (knows == Knows::Rid).then_some(NAMES[other]))]);
    node
}

/// Turns two nodes in the order of `word`, `turns` times for each letter, while virtual time stands still.
/// Then both nodes alternate until they are at rest.
fn play(knows: [Knows; 2], word: &[usize], turns: usize) {
    let mut couple = Couple::new(knows);
    for &who in word {
        for _ in 0..turns {
            let _ = couple.nodes[who].step(ms(0));
        }
    }
    let case = format!("{knows:?} {word:?} by {turns}");
    couple.rest(&case);
    couple.were_never_parted(&case);
}

/// Returns every sequence of this many letters. Each letter is a node.
fn words(letters: usize) -> impl Iterator<Item = Vec<usize>> {
    (0..1_usize << letters).map(move |word| (0..letters).map(|letter| word >> letter & 1).collect())
}

#[test]
#[ignore = "computes long"]
fn mutual_dials_leave_one_connection_in_every_order_of_turns() {
    for word in words(5) {
        play([Knows::Endpoint; 2], &word, 1);
        play([Knows::Rid; 2], &word, 2);
    }
    for word in words(4) {
        play([Knows::Rid, Knows::Endpoint], &word, 3);
        play([Knows::Endpoint, Knows::Rid], &word, 4);
    }
}

#[test]
#[ignore = "takes long in real time"]
fn mutual_dials_through_an_alias_leave_one_connection() {
    for word in words(4) {
        play([Knows::Alias, Knows::Endpoint], &word, 2);
        play([Knows::Endpoint, Knows::Alias], &word, 2);
        play([Knows::Alias; 2], &word, 2);
    }
}

/// Lets two nodes alternate for this many turns, then applies one disturbance.
fn disturb_after(knows: [Knows; 2], first: usize, turns: usize, blow: Disturbance) {
    let mut couple = Couple::new(knows);
    for turn in 0..turns {
        let _ = couple.nodes[(first + turn) % 2].step(ms(0));
    }
    couple.disturb(blow);
    couple.rest(&format!("{knows:?}: {blow:?} after {turns} turns from {first}"));
}

/// Applies each disturbance after 0 to 15 turns. The node that turns first changes each time.
fn strike_everywhere(knows: [Knows; 2], blows: &[Disturbance]) {
    for turns in 0..16 {
        for (at, &blow) in blows.iter().enumerate() {
            disturb_after(knows, (turns + at) % 2, turns, blow);
        }
    }
}

#[test]
#[ignore = "takes long in real time"]
fn mutual_dials_recover_from_a_handshake_time_out_at_any_point() {
    let blows = [Disturbance::Expiry { of: 0 }, Disturbance::Expiry { of: 1 }];
    strike_everywhere([Knows::Endpoint; 2], &blows);
    strike_everywhere([Knows::Rid; 2], &blows);
}

#[test]
#[ignore = "takes long in real time"]
fn mutual_dials_recover_from_a_lost_lane_at_any_point() {
    let torn = |to, cable| Disturbance::Torn { to, cable };
    strike_everywhere([Knows::Endpoint; 2], &[torn(0, 0), torn(0, 1), torn(1, 0), torn(1, 1)]);
    strike_everywhere([Knows::Alias; 2], &[torn(0, 2), torn(1, 2)]);
}

/// The node with the smaller RID decides which dial goes on. Its own way to the other node's completion lane is
/// blocked, but the other node could complete a pair.
#[test]
#[ignore = "takes long in real time"]
fn mutual_dials_connect_even_if_only_the_larger_rid_can_complete_its_pair() {
    // It accepts connections and never answers.
    let nowhere = TcpListener::bind("127.0.0.1:0").unwrap();
    let at = format!("tcp://{}", nowhere.local_addr().unwrap()).parse().unwrap();
    for knows in [Knows::Rid, Knows::Endpoint] {
        let mut couple = Couple::new([knows; 2]);
        couple.cables[1][1].leads_to(&at);
        let is_ready = |couple: &Couple| couple.nodes.iter().all(|node| node.ready().len() == 1);
        for _ in 0..900 {
            if !is_ready(&couple) {
                couple.nodes.iter_mut().for_each(|node| _ = node.step(ms(100)));
            }
        }
        assert!(is_ready(&couple), "{knows:?}: {}", couple.nodes[1].story());
        couple.rest("the larger RID has dialled");
    }
}

#[test]
#[ignore = "takes long in real time"]
fn mutual_dials_recover_from_a_restart_at_any_point() {
    let blows = [0, 1].map(|of| [Disturbance::Restart { of }, Disturbance::Crash { of }]);
    strike_everywhere([Knows::Endpoint; 2], &blows.concat());
}

#[test]
fn three_endpoints_of_one_node_lead_to_one_connection() {
    let cables = [Proxy::new(), Proxy::new()];
    let (mut b, at) = Talker::listens(listening("b"));
    for cable in &cables {
        cable.leads_to(&at);
    }
    let ways = [&at, &cables[0].endpoint, &cables[1].endpoint];
    for names in [[Some("b"); 3], [None, Some("b"), Some("b")], [None, None, None]] {
        let (mut a, _) = Talker::join(plain("a"));
        a.dials(&[(ways[0], names[0]), (ways[1], names[1]), (ways[2], names[2])]);
        let rest = if names == [Some("b"); 3] { come_to_rest } else { come_to_terms };
        rest(&mut [("a", &mut a), ("b", &mut b)], 1, &format!("{names:?}"));
        assert_eq!((a.times_ready("b"), a.lost()), (1, vec![]), "{}", a.story());
        assert_eq!((b.times_ready("a"), b.lost()), (1, vec![]), "{}", b.story());
        // The endpoint in use is removed. The node connects through another one.
        let dialled = a.engine.snapshot().connections[0].peer.endpoint().cloned();
        a.dials(
            &ways
                .map(|way| (way, Some("b")))
                .into_iter()
                .filter(|way| Some(way.0) != dialled.as_ref())
                .collect::<Vec<_>>(),
        );
        come_to_rest(&mut [("a", &mut a), ("b", &mut b)], 1, &format!("{names:?}, one endpoint less"));
        assert_eq!(a.lost(), [LostReason::Retired], "{}", a.story());
        drop(a);
        come_to_rest(&mut [("b", &mut b)], 0, "the end");
        b.host.events.clear();
    }
}

#[test]
fn a_node_that_dials_itself_gets_one_failure_for_each_endpoint() {
    let (mut a, at) = Talker::listens(listening("a"));
    let cable = Proxy::new();
    cable.leads_to(&at);
    a.dials(&[(&at, None), (&cable.endpoint, Some("b"))]);
    for _ in 0..100 {
        let _ = a.step(ms(20));
    }
    let refused = Failure::Refused(RejectReason::IdentityMismatch);
    let told = a.count(
        |event| matches!(event, OwnedEvent::Failed { failure, attempt: 1, .. } if *failure == refused),
    );
    assert_eq!((told, a.host.events.len()), (2, 2), "each endpoint's refusal is reported once");
    assert!(a.engine.snapshot().intents.iter().all(|intent| intent.attempts_failed >= 2));
    a.dials(&[]);
    come_to_rest(&mut [("a", &mut a)], 0, "no endpoint is dialled any more");
}

#[test]
fn three_nodes_that_all_dial_each_other_form_three_pairs() {
    for order in [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]] {
        let mut at = Vec::new();
        let mut nodes = ["a", "b", "c"].map(|name| {
            let (node, endpoint) = Talker::listens(listening(name));
            at.push(endpoint);
            node
        });
        for (number, node) in nodes.iter_mut().enumerate() {
            node.dials(&[(&at[(number + 1) % 3], None), (&at[(number + 2) % 3], None)]);
        }
        for who in order {
            for _ in 0..3 {
                let _ = nodes[who].step(ms(0));
            }
        }
        let [a, b, c] = &mut nodes;
        come_to_rest(&mut [("a", a), ("b", b), ("c", c)], 2, &format!("{order:?}"));
        assert!(nodes.iter().all(|node| node.lost().is_empty()));
    }
}

#[test]
fn an_endpoint_and_a_descriptor_of_the_same_node_leave_one_connection() {
    for described in [[true, false], [false, true], [true, true]] {
        for word in words(3) {
            let [(mut small, at_small), (mut large, at_large)] =
                NAMES.map(|name| Talker::listens(listening(name).generation(generation(1))));
            small.dials(&[(&at_large, None)]);
            large.dials(&[(&at_small, None)]);
            if described[0] {
                small.is_told_of(&[described_as("b", 1, &at_large)]);
            }
            if described[1] {
                large.is_told_of(&[described_as("a", 1, &at_small)]);
            }
            let mut nodes = [small, large];
            for &who in &word {
                for _ in 0..3 {
                    let _ = nodes[who].step(ms(0));
                }
            }
            let [small, large] = &mut nodes;
            let case = format!("{described:?} {word:?}");
            come_to_rest(&mut [("a", small), ("b", large)], 1, &case);
            assert!(nodes.iter().all(|node| node.lost().is_empty()), "{case}");
        }
    }
}

/// Returns a node, a raw listener that has received the node's hello, and a raw dialler with the listener's
/// RID. Together, the two raw nodes play one peer whose dial crosses the node's own.
fn crossing(ours: &str, theirs: &str, expects: bool) -> (Node, RawNode, RawNode) {
    let (mut node, at) = Node::listens(listening(ours));
    let mut dialled = RawNode::listening(theirs);
    let to = NodeEndpoint { endpoint: dialled.at(), rid: expects.then(|| rid(theirs)) };
    node.outbox().set_node_endpoints(&mesh(), 0, &[to]).unwrap();
    dialled.hello(&mut node, APPLICATION);
    let mut dials = RawNode::dialling(theirs, &at);
    dials.admission.endpoint.clone_from(&dialled.admission.endpoint);
    dials.admission.completion.clone_from(&dialled.admission.completion);
    (node, dialled, dials)
}

fn admit(peer: &RawNode, leg: usize) {
    peer.send(leg, &head(ADMIT, &peer.body(leg)), &[]);
}

/// Checks that exactly one connection is ready, and which end dialled it.
fn is_one(node: &Node, is_dialled: bool) {
    let snapshot = node.engine.snapshot();
    assert_eq!(node.peers().len(), 1, "{:?}", snapshot.connections);
    assert_eq!(snapshot.connections[0].is_dialled(), is_dialled);
}

#[test]
fn the_smaller_rid_keeps_its_dial_until_the_larger_rids_first_probe() {
    let (mut node, mut dialled, mut dials) = crossing("a", "raw", true);
    dials.open_application(&mut node);
    dials.open_completion();
    dials.wait(&mut node, COMPLETION, ADMIT);
    settle(&mut [&mut node]);
    assert_eq!(dialled.disconnected(), 0, "the larger RID has not decided yet");
    dials.sync(&mut node);
    until(&mut [&mut node], "its own dial ends", |_| dialled.disconnected() == 1);
    is_one(&node, false);
}

#[test]
fn the_smaller_rid_keeps_the_dial_that_the_larger_rid_admits() {
    for steps in 0..2 {
        let (mut node, mut dialled, mut dials) = crossing("a", "raw", steps == 0);
        dials.open_application(&mut node);
        if steps == 1 {
            dials.open_completion();
            dials.wait(&mut node, COMPLETION, ADMIT);
        }
        node.events();
        admit(&dialled, APPLICATION);
        dialled.hello(&mut node, COMPLETION);
        admit(&dialled, COMPLETION);
        dialled.sync(&mut node);
        is_one(&node, true);
        let is_replaced =
            |event: &&OwnedEvent| matches!(event, OwnedEvent::Lost { reason: LostReason::Replaced, .. });
        let lost = node.events().iter().filter(is_replaced).count();
        assert_eq!(lost, steps, "only a pair admitted on both lanes is reported as lost");
        dials.kill();
        until(&mut [&mut node], "the rival is gone", |nodes| nodes[0].engine.snapshot().fenced_open == 0);
        is_one(&node, true);
    }
}

/// The larger RID admits the node's dial and closes its own. The node notices the close before it reads the
/// admit.
#[test]
fn the_smaller_rid_keeps_its_dial_if_the_larger_rids_dial_ends_in_the_same_turn() {
    let (mut node, mut dialled, mut dials) = crossing("a", "raw", false);
    dials.open_application(&mut node);
    dials.open_completion();
    dials.wait(&mut node, COMPLETION, ADMIT);
    admit(&dialled, APPLICATION);
    dials.kill();
    // Both must have arrived before the node's next turn.
    arrive();
    dialled.hello(&mut node, COMPLETION);
    admit(&dialled, COMPLETION);
    dialled.sync(&mut node);
    is_one(&node, true);
    // The direct transport reports a close in the order of its lanes, which is behind the admit here.
    let end = if node.is_direct() { "replaced" } else { "transport" };
    assert_eq!(kinds(&node.events()), ["admitted", end, "admitted", "ready"]);
}

/// The peer completes both dials, which no engine does. The host already knows the peer's dial when the
/// node's own dial is complete.
#[test]
fn the_smaller_rid_ends_its_own_dial_if_the_host_knows_the_larger_rids() {
    let (mut node, mut dialled, mut dials) = crossing("a", "raw", true);
    admit(&dialled, APPLICATION);
    dialled.hello(&mut node, COMPLETION);
    dials.open_application(&mut node);
    dials.open_completion();
    dials.wait(&mut node, COMPLETION, ADMIT);
    admit(&dialled, COMPLETION);
    until(&mut [&mut node], "its own dial ends", |_| dialled.disconnected() == 2);
    dials.sync(&mut node);
    is_one(&node, false);
    assert_eq!(kinds(&node.events()), ["admitted", "ready"]);
}

#[test]
fn the_larger_rid_drops_its_dial_for_the_smaller_rids_hello_once_it_knows_where_that_dial_leads() {
    for expects in [true, false] {
        let (mut node, mut dialled, mut dials) = crossing("zebra", "raw", expects);
        dials.open_application(&mut node);
        if !expects {
            settle(&mut [&mut node]);
            assert_eq!(dialled.disconnected(), 0, "the dial may lead to another node");
            admit(&dialled, APPLICATION);
        }
        until(&mut [&mut node], "its own dial ends", |_| dialled.disconnected() == 1);
        dials.open_completion();
        dials.wait(&mut node, COMPLETION, ADMIT);
        dials.sync(&mut node);
        is_one(&node, false);
        assert!(dialled.lane(COMPLETION).taken(HELLO).is_empty());
        // The node knows now where this endpoint leads, so it does not dial it again.
        for _ in 0..20 {
            let _ = node.pass(ms(500));
        }
        settle(&mut [&mut node]);
        assert_eq!(node.engine.snapshot().intents[0].state, RouteState::Ready);
        dialled.poll();
        assert_eq!(dialled.lane(APPLICATION).accepted, 1, "expected: {expects}");
    }
}

#[test]
fn the_larger_rid_keeps_a_complete_pair_and_refuses_the_smaller_rids_hello() {
    for is_complete in [false, true] {
        let (mut node, mut dialled, mut dials) = crossing("zebra", "raw", false);
        admit(&dialled, APPLICATION);
        dialled.hello(&mut node, COMPLETION);
        if is_complete {
            admit(&dialled, COMPLETION);
            dialled.sync(&mut node);
            let asked = dialled.probes().pop().unwrap();
            dialled.send(APPLICATION, &ack(asked), &[]);
            dialled.sync(&mut node);
        }
        dials.send(APPLICATION, &head(HELLO, &dials.body(APPLICATION)), &[]);
        if is_complete {
            let asked = dialled.wait(&mut node, APPLICATION, PROBE).number();
            dialled.send(APPLICATION, &ack(asked), &[]);
            until(&mut [&mut node], "the newcomer is refused", |_| {
                dials.lane(APPLICATION).rejected() == Some(10)
            });
            is_one(&node, true);
        } else {
            dials.wait(&mut node, APPLICATION, ADMIT);
            until(&mut [&mut node], "its own dial ends", |_| dialled.disconnected() == 2);
            assert!(node.peers().is_empty());
        }
    }
}
