//! The completion lane of a pair is watched, although probes use the other (contract §3).

use wakeful::{Endpoint, Lanes, LostReason, Silence};
use wakeful_testkit::mesh::{listening, plain};
use wakeful_testkit::proxy::{Proxy, Way};
use wakeful_testkit::steps::losses;
use wakeful_testkit::{Node, ms, settle, until_ready};

/// Returns a listener and a dialler, and the cables of their application and completion lanes.
fn pair(mut dialler: Node) -> ([Node; 2], [Proxy; 2]) {
    let cables = [Proxy::new(), Proxy::new()];
    let [application, completion] = cables.each_ref().map(|cable| cable.endpoint.clone());
    let (mut listener, bound) = Node::join(listening("a").advertised(Lanes { application, completion }));
    let bound = bound.unwrap();
    cables[0].leads_to(&Endpoint::try_from(&bound.application).unwrap());
    cables[1].leads_to(&Endpoint::try_from(&bound.completion).unwrap());
    dialler.engine.join(plain("b").peer(cables[0].endpoint.clone())).unwrap();
    until_ready(&mut [&mut listener, &mut dialler], 1);
    settle(&mut [&mut listener, &mut dialler]);
    ([listener, dialler], cables)
}

/// Lets time pass in steps, and returns what each node has lost.
fn pass(nodes: &mut [Node; 2], steps: usize, millis: u64) -> [Vec<LostReason>; 2] {
    for _ in 0..steps {
        for node in &mut *nodes {
            node.now += ms(millis);
        }
        settle(&mut nodes.each_mut());
    }
    nodes.each_mut().map(losses)
}

#[test]
fn a_lane_that_is_cut_in_one_direction_is_judged_after_15_s_by_the_node_that_hears_nothing() {
    for (way, judge) in [(Way::ToListener, 0), (Way::ToDialler, 1)] {
        let (mut nodes, [_application, completion]) = pair(Node::new());
        assert_eq!(pass(&mut nodes, 20, 1_000), [[]; 2]);
        completion.cut_one_way(way);
        assert_eq!(pass(&mut nodes, 23, 650), [[]; 2]);
        assert_eq!(pass(&mut nodes, 1, 50)[judge], [LostReason::Silence(Silence::NoCompletionLane)]);
    }
}

#[test]
fn a_peer_that_answers_no_probe_is_judged_by_the_probes() {
    let (mut nodes, [application, completion]) = pair(Node::new());
    completion.cut();
    pass(&mut nodes, 5, 1_000);
    application.cut();
    assert_eq!(pass(&mut nodes, 23, 650), [[]; 2]);
    assert_eq!(pass(&mut nodes, 1, 50), [[LostReason::Silence(Silence::NoAnswer)]; 2]);
}

#[test]
fn the_lane_of_a_peer_that_has_promised_no_records_is_not_judged() {
    let (mut nodes, [_application, completion]) = pair(Node::without_credit());
    completion.cut();
    assert_eq!(pass(&mut nodes, 35, 1_000), [[]; 2]);
}

#[test]
fn neither_a_pause_nor_a_preparation_silences_the_lane() {
    let (mut nodes, _cables) = pair(Node::new());
    nodes[0].pause();
    nodes[1].engine.prepare().unwrap();
    assert_eq!(pass(&mut nodes, 35, 1_000), [[]; 2]);
}
