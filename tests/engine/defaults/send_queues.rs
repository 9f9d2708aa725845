//! A send queue is bounded in bytes.

use wakeful::{Client, OwnedEvent, SendError, Target};
use wakeful_testkit::mesh::{application, listening, mesh, plain};
use wakeful_testkit::{Node, channel, fill_by, rid, settle, until, until_ready};

use super::{client, node, pair, server};

const MIB: u64 = 1 << 20;

/// Sends messages of 1 MiB to a peer that does not turn, and returns how many whole MiB then wait in the queue.
fn queued_mib(sender: &mut Node, to: Target<'_>) -> u64 {
    let payload = vec![0; MIB as usize];
    fill_by(|| {
        let _ = sender.turn();
        (0..200).map_while(|_| sender.engine.send(to, &[&payload]).ok()).count()
    });
    assert_eq!(sender.engine.send(to, &[&payload]), Err(SendError::WouldBlock));
    sender.engine.snapshot().connections.iter().map(|it| it.flow.queued).sum::<u64>() / MIB
}

#[test]
fn a_client_queues_8_mib_unless_it_has_a_bound_of_its_own() {
    let bounded = |bytes| client().queue_bytes_max(bytes);
    let cases: [(Client, _); 3] = [(client(), 8..=8), (bounded(2 * MIB), 2..=2), (bounded(0), 127..=128)];
    for (client, expected) in cases {
        let (mut near, _far) = pair(client, (node(), server()));
        let queued = queued_mib(&mut near, (&channel()).into());
        assert!(expected.contains(&queued), "{queued} MiB");
    }
}

#[test]
fn a_server_leaves_half_of_that_queue_to_its_replies() {
    let (_near, mut far) = pair(client(), (node(), server()));
    let peer = far.engine.snapshot().connections[0].peer.connection();
    assert_eq!(queued_mib(&mut far, peer.into()), 4);
}

#[test]
fn a_mesh_node_queues_8_mib() {
    let (mut near, mut far) = (node(), node());
    let at = application(&far.engine.join(listening("far")).unwrap().unwrap());
    near.engine.join(plain("near").peer(at)).unwrap();
    until_ready(&mut [&mut near, &mut far], 1);
    assert_eq!(queued_mib(&mut near, (&mesh(), &rid("far")).into()), 8);
}

#[test]
fn a_message_that_is_larger_than_the_queue_gets_through() {
    let (mut near, mut far) = pair(client(), (node(), server()));
    let payload = vec![7; 40 * MIB as usize];
    near.engine.send(&channel(), &[&payload]).unwrap();
    until(&mut [&mut far, &mut near], "the message", |nodes| !nodes[0].inbox.events.is_empty());
    assert!(matches!(&far.events()[..], [OwnedEvent::Message { parts, .. }] if parts[0] == payload));
}

#[test]
fn a_mesh_node_queues_8_mib_to_itself_and_then_only_small_calls() {
    let (mut node, payload) = (node(), vec![0; MIB as usize]);
    node.engine.join(plain("alone").serve(channel(), wakeful::Weight::new(1).unwrap())).unwrap();
    for _ in 0..2 {
        let mut send = |part: &[u8]| node.engine.send((&mesh(), &channel()), &[part]);
        assert_eq!((0..20).map_while(|_| send(&payload).ok()).count(), 8);
        assert_eq!((send(&payload), send(b"small")), (Err(SendError::WouldBlock), Ok(())));
        settle(&mut [&mut node]);
        let events = node.events();
        assert_eq!(events.iter().filter(|it| matches!(it, OwnedEvent::Message { .. })).count(), 9);
        assert_eq!(events.iter().filter(|it| matches!(it, OwnedEvent::Writable { .. })).count(), 1);
    }
}
