//! Contract §10, "Fanout", line 4. By contract §4 the same rule applies to every path that serves several connections.

use std::collections::BTreeSet;
use std::io::Write;

use wakeful::{Completion, Event, LostReason, Outbox, OwnedEvent, Pressure, Silence, StopReason, Subscriber};
use wakeful_testkit::fanout::{PAYLOAD, TOPIC};
use wakeful_testkit::raw::{self, Raw, channel_send, reply};
use wakeful_testkit::scene::{Scene, name};
use wakeful_testkit::zmtp::{Trap, record};
use wakeful_testkit::{CHANNEL, Config, Node, arrive, channel, ms, s, spend, until};

/// Creates two clients of one server. The time and byte caps are so high that only the cap of 64 records ends
/// a share.
fn two_clients() -> Scene {
    let config = Config { share_bytes_max: 16 << 20, ..wakeful_testkit::seeded() };
    let (mut node, endpoint) = Node::server_with(config, "server");
    let raws = (0..2).map(|peer| Raw::join(&name(peer), &endpoint, &mut node)).collect();
    Scene::begin(node, raws)
}

/// Counts the delivered messages of each of the two clients.
fn delivered(events: &[OwnedEvent]) -> [usize; 2] {
    [name(0), name(1)].map(|name| {
        let from =
            |event: &&OwnedEvent| matches!(event, OwnedEvent::Message { peer, .. } if peer.rid().to_string() == name);
        events.iter().filter(from).count()
    })
}

/// While one peer floods, no turn delivers more than 64 of its records. The other peer behind the same socket
/// is served in every turn. On a slow machine a turn's time may run out first; then the other peer is served
/// in the next turn.
///
/// The host pauses until all records have arrived. So only the engine decides which peer is served. (Fanout 4)
#[test]
fn other_peers_are_served_during_a_flood() {
    const FLOOD: u64 = 3_000;
    const FEW: u64 = 200;
    let mut scene = two_clients();
    scene.node.engine.outbox().set_pressure(Pressure::Paused);
    for _ in 0..FLOOD {
        scene.raws[0].send(&channel_send(CHANNEL), &[b"flood"]);
    }
    for _ in 0..FEW {
        scene.raws[1].send(&channel_send(CHANNEL), &[b"drop"]);
    }
    until(&mut [&mut scene.node], "all records are held", |nodes| {
        nodes[0].engine.snapshot().connections.iter().map(|each| each.held).sum::<u64>() == FLOOD + FEW
    });
    scene.node.engine.outbox().set_pressure(Pressure::Running);

    let mut left = [FLOOD as usize, FEW as usize];
    let (mut turns, mut passed_over) = (0, 0);
    while left != [0, 0] {
        let _ = scene.node.turn();
        let [flood, few] = delivered(&scene.node.events());
        assert!(flood <= 64 && few <= 64, "{flood} and {few} records in one turn");
        passed_over = if few > 0 || left[1] == 0 { 0 } else { passed_over + 1 };
        assert!(passed_over < 2, "two turns in a row without a record of the quiet peer; left: {left:?}");
        left = [left[0] - flood, left[1] - few];
        turns += 1;
        assert!(turns < 1_000, "left after 1,000 turns: {left:?}");
    }
}

/// A flood does not disturb the probes of other peers. The flood is no evidence for the flooder: it is judged
/// at 15 s. (Fanout 4)
#[test]
fn a_flood_does_not_disturb_the_probes_of_other_peers() {
    let mut scene = two_clients();
    scene.answers[1] = true;
    scene.ack(1, scene.asked(1));
    for second in 1..=30 {
        if scene.is_ready(0) {
            for _ in 0..500 {
                scene.raws[0].send(&channel_send(CHANNEL), &[b"flood"]);
            }
        }
        scene.follow(s(second));
    }
    assert!(scene.is_ready(1));
    assert_eq!(scene.probes[1].len(), 7);
    let [(at, peer, LostReason::Silence(Silence::NoAnswer | Silence::NoAnswerUnread))] = &scene.lost()[..]
    else {
        panic!("only the flooder must be lost, for its own silence: {:?}", scene.lost());
    };
    assert_eq!((*at, peer), (s(15), &name(0)));
    assert!(scene.missed().iter().all(|(_, peer, _)| *peer == name(0)));
}

/// If a turn ends within a rotation, the next turn goes on right after the connection where the last one
/// stopped. (Fanout 4)
#[test]
fn each_rotation_starts_after_the_connection_where_the_last_one_stopped() {
    const PEERS: usize = 3;
    const EACH: usize = 64;
    let mut scene = Scene::at_client(PEERS);
    for _ in 0..PEERS * EACH {
        scene.node.engine.outbox().request(&channel(), &[b"who?"], s(60)).unwrap();
    }
    // All replies must have arrived before the first is delivered.
    scene.node.engine.outbox().set_pressure(Pressure::Paused);
    scene.hear();
    for (peer, raw) in scene.raws.iter_mut().enumerate() {
        let requests = raw.taken(raw::CHANNEL_REQUEST);
        assert_eq!(requests.len(), EACH);
        for request in requests {
            raw.send(&reply(request.number(), 0), &[&[peer as u8]]);
        }
    }
    until(&mut [&mut scene.node], "all replies are held", |nodes| {
        nodes[0].engine.snapshot().connections.iter().all(|each| each.unhandled == EACH as u64)
    });
    scene.node.engine.outbox().set_pressure(Pressure::Running);

    // Each record takes the host longer than one share may last. Two records take longer than a whole turn
    // may last.
    let mut visits = Vec::new();
    while visits.len() < PEERS * EACH / 2 {
        let mut served = Vec::new();
        let mut host = |event: Event<'_>, _: &mut Outbox<'_>| {
            if let Event::Completed { outcome: Completion::Reply(parts), .. } = event {
                served.push(parts.get(0).unwrap()[0]);
                spend(ms(1));
            }
        };
        let report = scene.node.engine.turn_at(scene.node.now, &mut host);
        assert_eq!(report.stopped, StopReason::TurnTime);
        served.dedup();
        visits.extend(served);
    }
    let round = &visits[..PEERS];
    assert!((0..PEERS as u8).all(|peer| round.contains(&peer)), "{round:?}");
    let rounds = || visits.as_chunks::<PEERS>().0.iter();
    assert!(
        rounds().all(|next| next == round),
        "each round must visit all peers in the same order: {visits:?}"
    );
}

/// If a turn ends within a rotation over publishers, the next turn goes on right after the publisher where
/// the last one stopped. (Fanout 4)
#[test]
fn each_rotation_starts_after_the_publisher_where_the_last_one_stopped() {
    const PUBLISHERS: usize = 3;
    const EACH: usize = 200;
    let traps = [(); PUBLISHERS].map(|()| Trap::new());
    let options = Subscriber::new(channel()).filter(b"t");
    let options = traps.iter().fold(options, |options, trap| options.publisher(trap.endpoint.clone()));
    let mut node = Node::new();
    node.engine.subscribe(options).unwrap();
    let mut streams = traps.each_ref().map(|trap| trap.met(&mut node));
    for stream in &mut streams {
        stream.write_all(&record(&[TOPIC, PAYLOAD])).unwrap();
    }
    until(&mut [&mut node], "all ready", |nodes| nodes[0].engine.snapshot().sources.len() == PUBLISHERS);
    for (number, stream) in (0..).zip(&mut streams) {
        // A single write makes all records arrive together.
        stream.write_all(&record(&[b"t", &[number]]).repeat(EACH)).unwrap();
    }
    // Under TLS, they must first pass the terminator in front of each publisher.
    arrive();

    // Each record takes the host longer than one publisher's share may last. Two records take longer than a
    // whole turn may last.
    let (mut visits, mut visited) = (Vec::new(), BTreeSet::new());
    let begin = node.now;
    while visits.len() < 10 * PUBLISHERS {
        let mut served = Vec::new();
        let mut host = |event: Event<'_>, _: &mut Outbox<'_>| {
            if let Event::Published { parts, .. } = event {
                served.push(parts.get(0).unwrap()[0]);
                spend(ms(1));
            }
        };
        node.now += ms(1);
        let _ = node.engine.turn_at(node.now, &mut host);
        node.pause();
        assert!(node.now - begin < s(10), "not in 10,000 turns: {visits:?}");
        served.dedup();
        // After each publisher was visited once, all records have arrived.
        if visited.len() == PUBLISHERS {
            visits.extend(&served);
        }
        visited.extend(served);
    }
    let round = &visits[..PUBLISHERS];
    assert!(visited.iter().all(|publisher| round.contains(publisher)), "{round:?}");
    let mut rounds = visits.as_chunks::<PUBLISHERS>().0.iter();
    assert!(
        rounds.all(|next| next == round),
        "each round must visit all publishers in the same order: {visits:?}"
    );
}
