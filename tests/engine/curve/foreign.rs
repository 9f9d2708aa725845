//! Tests CURVE with a peer in Python, which shares no code with this crate.

use wakeful::{AllowedKey, OwnedEvent, Server};
use wakeful_testkit::python::Script;
use wakeful_testkit::{CHANNEL, Node, channel, rid, until};

use super::{any, pair};

#[test]
#[ignore = "needs a libzmq with CURVE, and pyzmq"]
fn a_python_peer_is_admitted_only_with_its_own_key_and_rid() {
    let (own, snakes) = (pair(), pair());
    let mut node = Node::new();
    let allowed = AllowedKey::new(snakes.public).rid(rid("snake"));
    let server = Server::new(channel(), rid("server"), any()).keys(own.clone()).allowed_keys([allowed]);
    let bound = node.engine.serve(server).unwrap().to_string();
    let [own, public] = [own.public, snakes.public].map(|key| key.to_string());
    let arguments = [&bound, CHANNEL, &own, &public, &snakes.secret.expose_z85()];
    let mut snake = Script::start("keyed.py", &arguments);
    let comes_to = |node: &mut Node, snake: &Script, step: &str| {
        until(&mut [node], step, |_| snake.is_at(step));
    };
    comes_to(&mut node, &snake, "let in");
    until(&mut [&mut node], "its message", |nodes| {
        nodes[0].inbox.events.iter().any(
            |event| matches!(event, OwnedEvent::Message { peer, .. } if peer.key() == Some(&snakes.public)),
        )
    });
    snake.may_go_on();
    comes_to(&mut node, &snake, "another name is refused");
    assert_eq!(node.engine.snapshot().counters.keys_refused, 0);
    snake.may_go_on();
    comes_to(&mut node, &snake, "another key is refused");
    let counters = node.engine.snapshot().counters;
    assert!(counters.keys_refused >= 3 && counters.failed_handshakes == 0, "{counters:?}");
    snake.may_go_on();
    assert!(snake.ended_well());
}
