//! Sessions in the rotation, beside each other and beside a mesh.

use std::io::Write;

use wakeful::{Event, OwnedEvent, Pressure, SessionEvent, host_fn};
use wakeful_testkit::mesh::{count, mesh, mesh_pair, named};
use wakeful_testkit::steps::served;
use wakeful_testkit::{Config, Node, ms, s, seeded, spend, wait_until};

use super::kit::*;

/// Lets two clients send `frames` each. Returns the most that one turn has handled of one client.
fn largest_share(config: Config, payload: &[u8], frames: usize, handle: impl Fn()) -> usize {
    let mut rig = Rig::on(Node::with(config), listener());
    let clients = [rig.open(), rig.open()];
    for (client, _) in &clients {
        rig.write(client, &message(payload).repeat(frames));
    }
    let (mut handled, mut largest, mut were_both_served) = (0, 0, false);
    wait_until("all frames", || {
        let mut shares = [0; 2];
        let _ = rig.node.engine.turn_at(
            rig.node.now,
            &mut host_fn(|event, _| {
                if let Event::Session(SessionEvent::Message { session, .. }) = event {
                    shares[usize::from(session.id() == clients[1].1)] += 1;
                    handle();
                }
            }),
        );
        were_both_served |= !shares.contains(&0);
        largest = largest.max(shares[0]).max(shares[1]);
        handled += shares[0] + shares[1];
        handled == 2 * frames
    });
    assert!(were_both_served);
    largest
}

#[test]
fn a_share_ends_at_the_count_cap() {
    assert_eq!(largest_share(seeded(), b"x", 1_000, || {}), 64);
}

#[test]
fn a_share_ends_at_the_byte_cap() {
    assert_eq!(largest_share(Config { share_bytes_max: 4_096, ..seeded() }, &[0; 1_024], 24, || {}), 4);
}

#[test]
fn a_share_ends_at_the_time_cap() {
    let config = Config { share_time_max: ms(1), receiving_time_max: ms(100), ..seeded() };
    assert_eq!(largest_share(config, b"x", 20, || spend(ms(2))), 1);
}

#[test]
fn a_frame_above_the_byte_cap_is_read_in_several_turns() {
    let mut rig = Rig::on(Node::with(Config { share_bytes_max: 4_096, ..seeded() }), listener());
    let (client, _) = rig.open();
    rig.write(&client, &message(&LARGEST[..30_000]));
    rig.is_quiet();
    assert_eq!(rig.payload(), LARGEST[..30_000]);
}

#[test]
fn a_flooding_session_delays_no_mesh_probe() {
    let (mut peer, node) = mesh_pair();
    let mut rig = Rig::on(node, listener());
    let (mut client, _) = rig.open();
    let (flood, mut at) = (message(b"x").repeat(1_000), 0);
    for _ in 0..4 {
        let before = served(&peer, "b");
        let _ = peer.pass(s(5));
        // The flood never runs dry, so an engine that served it first would never answer.
        wait_until("the answer to a probe", || {
            while let Some(written) = unless_blocked(client.write(&flood[at..])) {
                at = (at + written) % flood.len();
            }
            let _ = (rig.node.turn(), peer.turn());
            assert!(count(&rig.node.events(), |event| matches!(event, OwnedEvent::Session(_))) <= 64);
            served(&peer, "b") > before
        });
    }
    assert_eq!(rig.payload(), b"x");
    assert_eq!(peer.ready_peers(), 1);
}

#[test]
fn a_flooding_mesh_peer_delays_no_pong() {
    let (mut peer, node) = mesh_pair();
    let mut rig = Rig::on(node, listener());
    let (client, _) = rig.open();
    let (mut outbox, work) = (peer.outbox(), named("work"));
    let sent = (0..5_000).take_while(|_| outbox.send((&mesh(), &work), &[b"x"]).is_ok()).count();
    drop(outbox);
    peer.flush();
    let handled = |rig: &Rig| count(&rig.node.inbox.events, |it| matches!(it, OwnedEvent::Message { .. }));
    rig.until("the flood", |rig| handled(rig) > 0);
    rig.answers_ping(&client);
    assert!(handled(&rig) < sent / 2, "{} of {sent} came first", handled(&rig));
}

#[test]
fn a_pause_holds_back_the_mesh_and_no_session() {
    let (mut peer, node) = mesh_pair();
    let mut rig = Rig::on(node, listener());
    let earlier = rig.open();
    rig.node.engine.set_pressure(Pressure::Paused);
    peer.engine.send((&mesh(), &named("work")), &[b"x"]).unwrap();
    wait_until("the held record", || (peer.turn(), rig.node.turn()).1.held > 0);
    for (client, _) in [&earlier, &rig.open()] {
        rig.write(client, &message(b"x").repeat(200));
        assert!((0..200).all(|_| rig.payload() == b"x"));
    }
    assert_eq!(count(&rig.node.events(), |it| matches!(it, OwnedEvent::Message { .. })), 0);
}
