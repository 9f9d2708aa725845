//! The completion lane of a pair is watched, although probes use the other (contract §3).

use wakeful::{Endpoint, Lanes, LostReason, OwnedEvent, Registration, Silence, Target, Transport};
use wakeful_testkit::mesh::{listening, mesh, plain};
use wakeful_testkit::proxy::{Proxy, Way};
use wakeful_testkit::steps::{losses, next_token};
use wakeful_testkit::{Node, ms, rid, s, settle, transport, until_ready};

/// Returns a listener and a dialler, and the cables of their application and completion lanes.
fn dial(mut dialler: Node) -> ([Node; 2], [Proxy; 2]) {
    let cables = [Proxy::new(), Proxy::new()];
    let [application, completion] = cables.each_ref().map(|cable| cable.endpoint.clone());
    let (listener, bound) = Node::join(listening("a").advertised(Lanes { application, completion }));
    let bound = bound.unwrap();
    cables[0].leads_to(&Endpoint::try_from(&bound.application).unwrap());
    cables[1].leads_to(&Endpoint::try_from(&bound.completion).unwrap());
    dialler.engine.join(plain("b").peer(cables[0].endpoint.clone())).unwrap();
    ([listener, dialler], cables)
}

/// Returns such a pair when it is ready.
fn pair(dialler: Node) -> ([Node; 2], [Proxy; 2]) {
    let (mut nodes, cables) = dial(dialler);
    until_ready(&mut nodes.each_mut(), 1);
    settle(&mut nodes.each_mut());
    (nodes, cables)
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
    nodes[0].engine.set_pressure(wakeful::Pressure::Paused);
    nodes[1].engine.prepare().unwrap();
    assert_eq!(pass(&mut nodes, 35, 1_000), [[]; 2]);
}

/// Lets the dialler answer a request of the listener with 400 KB.
fn reply_at_length([listener, dialler]: &mut [Node; 2]) {
    listener.engine.request(Target::Node(&mesh(), &rid("b")), &[b"?"], s(600)).unwrap();
    let token = next_token(&mut [dialler, listener]);
    dialler.engine.reply(token, &[&vec![7; 400_000]]).unwrap();
}

/// Returns a pair whose window has grown, and whose completion lane has become slow with such a reply under way.
fn with_a_slow_reply() -> ([Node; 2], [Proxy; 2]) {
    let (mut nodes, cables) = pair(Node::new());
    for _ in 0..5 {
        reply_at_length(&mut nodes);
        pass(&mut nodes, 1, 0);
    }
    cables[1].throttle();
    reply_at_length(&mut nodes);
    (nodes, cables)
}

#[test]
fn a_large_reply_arrives_although_the_link_falls_to_20_kb_a_second() {
    let (mut nodes, [_application, completion]) = with_a_slow_reply();
    for _ in 0..19 {
        completion.allow(20_000);
        assert_eq!(pass(&mut nodes, 1, 1_000), [[]; 2]);
    }
    completion.allow(40_000);
    settle(&mut nodes.each_mut());
    assert!(
        matches!(&nodes[0].events()[..], [OwnedEvent::Replied { parts, .. }] if parts[0].len() == 400_000)
    );
}

#[test]
fn on_the_direct_transport_the_verdict_comes_15_s_after_the_last_byte() {
    transport::pin(Transport::Direct);
    let (mut nodes, [_application, completion]) = with_a_slow_reply();
    for _ in 0..4 {
        assert_eq!(pass(&mut nodes, 10, 1_000), [[]; 2]);
        completion.allow(1);
        pass(&mut nodes, 1, 0);
    }
    assert_eq!(pass(&mut nodes, 23, 650), [[]; 2]);
    assert_eq!(pass(&mut nodes, 1, 50)[0], [LostReason::Silence(Silence::NoCompletionLane)]);
}

#[test]
fn a_drain_that_begins_between_the_greetings_of_the_two_lanes_gets_its_answer() {
    for leaver in 0..2 {
        let (mut nodes, [_application, completion]) = dial(Node::new());
        completion.throttle();
        settle(&mut nodes.each_mut());
        let deadline = nodes[leaver].now + s(60);
        nodes[leaver].engine.drain_registration(&Registration::MeshNode(mesh()), deadline).unwrap();
        completion.allow(1 << 20);
        settle(&mut nodes.each_mut());
        nodes[leaver].now += s(1);
        settle(&mut nodes.each_mut());
        let events = nodes[leaver].events();
        assert!(
            events.iter().any(|it| matches!(it, OwnedEvent::Drained { is_complete: true, .. })),
            "{events:?}"
        );
    }
}
