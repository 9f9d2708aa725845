//! Tests with peers that share no code with the engine: the Python scripts in `tests/foreign`, which use
//! pyzmq.

use wakeful::{LostReason, OwnedEvent};
use wakeful_testkit::python::Script;
use wakeful_testkit::steps::{Neighbours, loss_of};
use wakeful_testkit::{CHANNEL, rid};

use super::server::ExposedServer;

fn start_script(scene: &ExposedServer, script: &str) -> Script {
    Script::start(script, &[scene.endpoint.as_str(), CHANNEL])
}

fn comes_to(snake: &Script, scene: &mut ExposedServer, step: &str) {
    scene.until(step, |_| snake.is_at(step));
}

#[test]
#[ignore = "needs pyzmq"]
fn a_python_peer_connects_falls_silent_is_lost_and_reconnects() {
    let mut scene = ExposedServer::without_keys();
    scene.server.inbox.echo = true;
    let mut snake = start_script(&scene, "life.py");
    comes_to(&snake, &mut scene, "ready");
    comes_to(&snake, &mut scene, "replied");
    let is_snake = |event: &&OwnedEvent| matches!(event, OwnedEvent::Message { peer, .. } if peer.rid() == &rid("snake"));
    let heard = |scene: &ExposedServer| -> Vec<Vec<Vec<u8>>> {
        let parts = |event: &OwnedEvent| match event {
            OwnedEvent::Message { parts, .. } => parts.clone(),
            _ => unreachable!(),
        };
        scene.server.inbox.events.iter().filter(is_snake).map(parts).collect()
    };
    assert_eq!(heard(&scene), [vec![b"one".to_vec(), Vec::new(), b"three".to_vec()]]);
    scene.pass(17);
    assert!(
        matches!(loss_of(&scene.server, "snake"), Some(LostReason::Silence(_))),
        "{:?}",
        loss_of(&scene.server, "snake")
    );
    scene.neighbour_is_served();
    snake.may_go_on();
    comes_to(&snake, &mut scene, "judged");
    comes_to(&snake, &mut scene, "spoke on");
    scene.until("its late records are counted", |scene| scene.snapshot().counters.unadmitted == 5);
    assert_eq!(heard(&scene).len(), 1);
    scene.server.events();
    snake.may_go_on();
    comes_to(&snake, &mut scene, "returned");
    scene.until("the message", |scene| !heard(scene).is_empty());
    assert_eq!(heard(&scene), [vec![b"back again".to_vec()]]);
    snake.may_go_on();
    scene.all_gone();
    assert_eq!(loss_of(&scene.server, "snake"), Some(LostReason::Transport));
    scene.neighbour_is_served();
    assert!(snake.ended_well());
}

/// A bad pack ends its own connection. Nothing of it is delivered, and the neighbour gets no event.
#[test]
#[ignore = "needs pyzmq"]
fn python_packs_are_read_and_bad_packs_end_only_their_own_connection() {
    let mut scene = ExposedServer::without_keys();
    scene.server.inbox.echo = true;
    let mut snake = start_script(&scene, "packs.py");
    comes_to(&snake, &mut scene, "answered");
    let said = |scene: &ExposedServer, name: &str| -> Vec<Vec<Vec<u8>>> {
        let name = rid(name);
        let parts = |event: &OwnedEvent| match event {
            OwnedEvent::Message { peer, parts, .. } if peer.rid() == &name => Some(parts.clone()),
            _ => None,
        };
        scene.server.inbox.events.iter().filter_map(parts).collect()
    };
    assert_eq!(said(&scene, "snake"), [vec![b"one".to_vec()], vec![vec![], b"two".to_vec()]]);
    for _ in 0..7 {
        snake.may_go_on();
        comes_to(&snake, &mut scene, "refused");
        assert_eq!(loss_of(&scene.server, "bad"), Some(LostReason::Protocol));
        assert!(said(&scene, "bad").is_empty());
        scene.neighbour_is_served();
        scene.server.events();
    }
    snake.may_go_on();
    scene.all_gone();
    assert!(snake.ended_well());
}
