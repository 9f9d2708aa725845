//! Large records of mixed sizes reach a host that turns seldom. After a long gap, a link reads ahead of its records.

use std::time::Duration;

use wakeful::internal::OfferFlowControl;
use wakeful::{HostState, OwnedEvent, Subscriber, Transport};
use wakeful_testkit::fanout::{PAYLOAD, TOPIC, ticks};
use wakeful_testkit::mesh::{count, listening, mesh, plain};
use wakeful_testkit::proxy::Proxy;
use wakeful_testkit::raw::channel_send;
use wakeful_testkit::zmtp::{Trap, greeting, ready, record};
use wakeful_testkit::{
    CHANNEL, Config, Dice, Node, arrive, ms, rid, seeded, settle, spend, transport, until, wait_until,
};

use super::{Wire, node_with, server};

/// A host, the peer that writes to it, and the frame before each payload.
type Scene = (Node, Wire, Vec<u8>);

fn subscriber() -> Scene {
    subscribe(node_with(seeded()))
}

fn subscribe(mut node: Node) -> Scene {
    let trap = Trap::new();
    node.engine.subscribe(Subscriber::new(ticks()).filter(b"t").publisher(trap.endpoint.clone())).unwrap();
    let mut wire = Wire::of(trap.caught(&mut node));
    wire.write(&mut node, &[greeting(), ready("PUB", b""), record(&[TOPIC, PAYLOAD])].concat());
    until(&mut [&mut node], "the publisher", |nodes| !nodes[0].events().is_empty());
    (node, wire, b"t".to_vec())
}

fn served() -> Scene {
    let (mut node, at) = server();
    let wire = Wire::ready(&mut node, &at, "client");
    (node, wire, channel_send(CHANNEL))
}

/// Writes records of these sizes as fast as the socket takes them, and checks that all arrive. Turns are `gap` apart.
fn play((mut node, mut wire, head): Scene, sizes: &[usize], gap: Duration) {
    let pattern = (0..=250).collect::<Vec<_>>().repeat(3000);
    let sent = sizes.iter().enumerate().map(|(number, size)| &pattern[number..][..*size]).collect::<Vec<_>>();
    let bytes = sent.iter().map(|payload| record(&[&head, payload])).collect::<Vec<_>>().concat();
    let (mut written, mut came) = (0, Vec::new());
    while came.len() < sent.len() {
        written += wire.offer(&bytes[written..]).unwrap();
        arrive();
        let _ = node.pass(gap);
        for event in node.events() {
            match event {
                OwnedEvent::Published { parts, .. } | OwnedEvent::Message { parts, .. } => came.extend(parts),
                OwnedEvent::Lost { .. } | OwnedEvent::PublisherLost { .. } => panic!("{event:?}"),
                _ => {}
            }
        }
    }
    assert!(came == sent, "a record is damaged");
}

#[test]
fn records_of_600_and_700_kb_arrive_with_turns_250_ms_apart() {
    for scene in [served, subscriber] {
        play(scene(), &[600_000, 700_000].repeat(3), ms(250));
    }
}

#[test]
fn records_of_20_to_400_kb_arrive_behind_slow_handlers() {
    for scene in [served, subscriber] {
        let mut dice = Dice(1);
        play(scene(), &(0..60).map(|_| 20_000 + dice.index(380_000)).collect::<Vec<_>>(), ms(250));
    }
}

/// A share that has brought only commands or a part of a record does not show that the last record has come.
#[test]
fn a_connection_that_has_ended_is_read_to_its_end() {
    for scene in [served, subscriber] {
        let (mut node, mut wire, head) = scene();
        let pongs = b"\x04\x05\x04PONG".repeat(100);
        wire.write(&mut node, &[pongs, record(&[&head, b"last"])].concat());
        drop(wire);
        arrive();
        let mut kinds = Vec::new();
        wait_until("its end", || {
            // The engine waits so long for further records of libzmq.
            spend(ms(30));
            let _ = node.pass(ms(30));
            kinds.extend(node.events().iter().filter_map(|event| match event {
                OwnedEvent::Published { .. } | OwnedEvent::Message { .. } => Some("record"),
                OwnedEvent::Lost { .. } | OwnedEvent::PublisherLost { .. } => Some("end"),
                _ => None,
            }));
            kinds.contains(&"end")
        });
        assert_eq!(kinds, ["record", "end"]);
    }
}

/// Returns the turn in which a publisher that sends only commands of this size is lost.
fn verdict_behind_commands(size: usize) -> usize {
    let config = Config { receiving_time_max: Duration::from_micros(100), ..seeded() };
    let engine = transport::builder(config).strict_budget(true).build().unwrap();
    let (mut node, mut wire, _) = subscribe(Node::of(engine));
    let command = [&[6][..], &(size as u64).to_be_bytes(), b"\x01X", &vec![0; size - 2]].concat();
    let (flood, mut written) = (command.repeat(1_000_000 / size), 0);
    let verdict = (1..=162).find(|_| {
        written = (written + wire.offer(&flood[written..]).unwrap_or(0)) % command.len();
        arrive();
        let _ = node.pass(ms(100));
        node.events().iter().any(|event| matches!(event, OwnedEvent::PublisherLost { .. }))
    });
    verdict.expect("a verdict")
}

#[test]
#[ignore = "computes long"]
fn a_flood_of_commands_does_not_put_off_a_verdict_under_the_least_budget() {
    transport::pin(Transport::Direct);
    for size in [16, 4_096] {
        let verdict = verdict_behind_commands(size);
        assert!((150..=160).contains(&verdict), "{verdict} behind commands of {size} bytes");
    }
}

/// The completion lane ends first, while the other one is within a record.
#[test]
fn the_last_records_of_a_mesh_node_without_flow_control_reach_a_host_that_turns_seldom() {
    transport::pin(Transport::Direct);
    let (mut host, at) = Node::listens(listening("host"));
    let mut sender = Node::of(transport::builder(seeded()).flow_control(false).build().unwrap());
    sender.engine.join(plain("sender").peer(at)).unwrap();
    until(&mut [&mut host, &mut sender], "the pair", |nodes| nodes.iter().all(|it| it.peers().len() == 1));
    host.events();
    for _ in 0..3 {
        sender.outbox().send((&mesh(), &rid("host")), &[&vec![7; 4_000_000]]).unwrap();
    }
    sender.engine.drain(sender.now + ms(20_000)).unwrap();
    let mut events = Vec::new();
    wait_until("the end", || {
        // A lane that stays up is read for 200 ms by the engine's clock.
        for _ in 0..10 {
            let _ = sender.pass(ms(10));
            spend(ms(10));
        }
        let _ = host.pass(ms(100));
        events.extend(host.events());
        matches!(events.last(), Some(OwnedEvent::Lost { .. }))
    });
    assert_eq!(count(&events, |event| matches!(event, OwnedEvent::Message { .. })), 3);
}

#[test]
fn a_lane_of_a_node_with_flow_control_that_hangs_within_a_record_does_not_put_off_its_end() {
    transport::pin(Transport::Direct);
    let (mut host, at) = Node::listens(listening("host"));
    let proxy = Proxy::to(&at);
    let (mut sender, _) = Node::join(plain("sender").peer(proxy.endpoint.clone()));
    until(&mut [&mut host, &mut sender], "the pair", |nodes| nodes.iter().all(|it| it.peers().len() == 1));
    settle(&mut [&mut host, &mut sender]);
    proxy.throttle();
    proxy.allow(5_000);
    sender.outbox().send((&mesh(), &rid("host")), &[&[7; 10_000]]).unwrap();
    until(&mut [&mut host, &mut sender], "half of the record", |_| proxy.is_spent());
    drop(sender);
    // The host's time stands still, so it never reaches the limit of 15 s.
    wait_until("the end", || {
        let _ = host.turn();
        host.events().iter().any(|event| matches!(event, OwnedEvent::Lost { .. }))
    });
}

#[test]
fn a_drain_waits_for_a_record_that_is_under_way() {
    for (mut node, mut wire, head) in [served(), subscriber()] {
        node.engine.drain(node.now + ms(60_000)).unwrap();
        // It takes longer than the 2 s of a peer without flow control, or the 200 ms of a publisher.
        for piece in record(&[&head, &vec![7; 3_000_000]]).chunks(20_000) {
            assert_eq!(wire.offer(piece), Some(piece.len()));
            arrive();
            node.now += ms(if head == b"t" { 10 } else { 20 });
            settle(&mut [&mut node]);
        }
        let is_record =
            |it: &OwnedEvent| matches!(it, OwnedEvent::Message { .. } | OwnedEvent::Published { .. });
        assert_eq!(count(&node.events(), is_record), 1);
    }
}

#[test]
fn but_not_for_the_reply_of_a_server_with_flow_control_that_has_frozen() {
    let ((mut server, at), trap) = (server(), Trap::new());
    let mut client = Node::new().dialling("client", &trap.endpoint);
    let (mut near, mut far) = (Wire::of(trap.caught(&mut client)), Wire::connect(&at));
    until(&mut [&mut client, &mut server], "the connection", |nodes| {
        far.offer(&std::mem::take(&mut near.read().input)).unwrap();
        near.offer(&std::mem::take(&mut far.read().input)).unwrap();
        nodes.iter().all(|node| node.ready_peers() == 1)
    });
    near.write(&mut client, &record(&[&[7; 10_000]])[..5_000]);
    settle(&mut [&mut client]);
    client.engine.drain(client.now + ms(60_000)).unwrap();
    client.now += ms(250);
    settle(&mut [&mut client]);
    assert_eq!(client.engine.snapshot().host, HostState::Stopped);
}
