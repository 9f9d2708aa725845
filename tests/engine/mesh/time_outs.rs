//! The 20 s of a pair, when the record that completes it has arrived on the completion lane (contract §2).

use wakeful::OwnedEvent;
use wakeful_testkit::mesh::{count, plain};
use wakeful_testkit::raw::{ADMIT, APPLICATION, COMPLETION, RawNode, head};
use wakeful_testkit::{Config, Node, arrive, pass_all, s, settle};

/// The default budget is too short to read all admissions in one turn.
#[test]
#[ignore = "needs 4,000 file descriptors"]
fn an_admission_that_has_arrived_on_the_completion_lane_prevents_the_time_out() {
    let mut raws: Vec<_> = (0..150).map(|number| RawNode::listening(&number.to_string())).collect();
    let options = raws.iter().fold(plain("node"), |options, raw| options.peer(raw.at()));
    let (mut node, _) = Node::join_with(Config::default(), options);
    for raw in &mut raws {
        raw.hello(&mut node, APPLICATION);
        raw.send(APPLICATION, &head(ADMIT, &raw.body(APPLICATION)), &[]);
        raw.hello(&mut node, COMPLETION);
    }
    pass_all(&mut [&mut node], s(19), s(1));
    for raw in raws.iter().rev() {
        raw.send(COMPLETION, &head(ADMIT, &raw.body(COMPLETION)), &[]);
    }
    arrive();
    node.now += s(1);
    settle(&mut [&mut node]);
    let ends =
        count(&node.events(), |event| matches!(event, OwnedEvent::Failed { .. } | OwnedEvent::Lost { .. }));
    assert_eq!((node.ready_peers(), ends), (raws.len(), 0));
}
