//! How a server treats raw peers: which hellos it admits, which it refuses, and which rejects it sends.

use wakeful::{HostState, LostReason, OwnedEvent, Pressure, Registration, Target};
use wakeful_testkit::steps::{Neighbours, loss_of};
use wakeful_testkit::{CHANNEL, Config, Watchdog, arrive, channel, ms, rid, seeded, transport, until};

use super::raw::{self, Raw, hello};
use super::server::ExposedServer;

/// Dials with a routing id that all twins share.
fn twin(scene: &ExposedServer) -> Raw {
    scene.stranger_as(b"twin")
}

/// Creates the ready peer `first`, which has the routing id of the twins.
fn first_twin(scene: &mut ExposedServer) -> Raw {
    let mut first = twin(scene);
    first.offer(&hello("first").hello());
    scene.until("an admit", |_| first.got(raw::ADMIT).is_some());
    first.offer(&raw::probe(1));
    scene.until("an ACK", |_| first.got(raw::ACK).is_some());
    first
}

/// In a mesh, that reject could overtake the update on the other lane, and hide that the end was orderly.
#[test]
fn a_record_that_crosses_the_notice_of_a_stop_gets_no_reject() {
    transport::only_libzmq("a fenced connection exists only there");
    let mut scene = ExposedServer::new();
    let neighbour = scene.snapshot().connections[0].peer.connection();
    let mut stranger = scene.ready("late");
    // The listener stays open, because the neighbour does not turn to confirm this message.
    scene.server.engine.send(Target::Peer(neighbour), &[b"unconfirmed"]).unwrap();
    scene.server.engine.unregister(&Registration::Server(channel())).unwrap();
    assert!(stranger.offer(&raw::probe(9)));
    until(&mut [&mut scene.server], "the probe is counted", |nodes| {
        nodes[0].engine.snapshot().counters.unadmitted == 1
    });
    arrive();
    assert!(stranger.got(raw::UPDATE).is_some());
    assert_eq!(stranger.rejected(), None);
}

#[test]
fn a_fenced_peer_gets_at_most_one_reject_a_second_and_its_records_are_counted() {
    transport::only_libzmq("a fenced connection exists only there");
    let mut scene = ExposedServer::new();
    let mut stranger = scene.ready("broken");
    stranger.offer(&[b"not a record"]);
    scene.until("the reject", |_| stranger.rejected() == Some(14));
    let before = scene.snapshot().counters.unadmitted;
    let mut told = 0;
    for step in 1..=20 {
        scene.server.now += ms(250);
        scene.neighbour.now += ms(250);
        for at in 0..10 {
            let record = if at % 2 == 0 { raw::send(CHANNEL, "let me in") } else { hello("broken").hello() };
            assert!(stranger.offer(&record));
        }
        scene.until("all records are counted", |scene| {
            scene.snapshot().counters.unadmitted - before == step * 10
        });
        scene.settle();
        while let Some(reason) = stranger.rejected() {
            assert_eq!(reason, 14);
            told += 1;
        }
    }
    assert_eq!(told, 5, "one reject in each of 5 s");
    assert_eq!(loss_of(&scene.server, "broken"), Some(LostReason::Protocol));
    assert!(!scene.server.inbox.events.iter().any(|event| matches!(event, OwnedEvent::Message { .. })));
    // The engine counts a reject from the fenced peer, and does not answer it.
    scene.server.now += ms(2_000);
    scene.neighbour.now += ms(2_000);
    stranger.offer(&raw::reject(14));
    scene.until("the reject is counted", |scene| scene.snapshot().counters.unadmitted - before == 201);
    scene.settle();
    assert_eq!(stranger.rejected(), None);
    scene.neighbour_is_served();
    drop(stranger);
    scene.all_gone();
}

#[test]
fn a_full_table_refuses_hellos_until_a_peer_leaves() {
    transport::only_libzmq("a fenced connection exists only there");
    let config = Config { connections_max: 3, ..seeded() };
    let mut scene = ExposedServer::with(config, |server| server);
    let first = scene.ready("first");
    let mut second = scene.stranger();
    second.offer(&[b"never admitted, and has its place all the same"]);
    scene.until("the reject", |_| second.rejected() == Some(14));
    let mut late: Vec<Raw> = (0..150).map(|_| scene.stranger()).collect();
    for stranger in &late {
        stranger.offer(&hello("late").hello());
    }
    let mut told = 0;
    scene.until("all hellos are refused", |scene| {
        told += late.iter_mut().filter_map(Raw::rejected).inspect(|reason| assert_eq!(*reason, 12)).count();
        scene.snapshot().counters.refused == 150
    });
    scene.settle();
    told += late.iter_mut().filter_map(Raw::rejected).count();
    assert_eq!(told, 100, "all these peers together get 100 rejects a second");
    // A record other than a hello gets no answer.
    late[0].offer(&raw::send(CHANNEL, "x"));
    scene.pass(1);
    assert_eq!(late[0].rejected(), None);
    let now = scene.snapshot();
    assert_eq!((now.connections.len(), now.fenced_open, now.unadmitted), (2, 1, 0));
    scene.neighbour_is_served();
    drop(first);
    scene.until("the first peer is lost", |scene| loss_of(&scene.server, "first").is_some());
    assert!(late[0].offer(&hello("late").hello()));
    scene.until("an admit", |_| late[0].got(raw::ADMIT).is_some());
    drop((late, second));
    scene.all_gone();
    scene.neighbour_is_served();
}

#[test]
fn a_draining_host_refuses_new_peers_and_keeps_its_connections() {
    let mut scene = ExposedServer::new();
    let mut known = scene.ready("known");
    scene.server.engine.drain(None).unwrap();
    let mut stranger = scene.stranger();
    stranger.offer(&hello("late").hello());
    scene.until("the refusal", |_| stranger.rejected() == Some(9));
    scene.until("the peer's update", |_| {
        known.got(raw::UPDATE).is_some_and(|update| update.admission().state == 3)
    });
    // The time for messages from before the notice passes.
    for _ in 0..3 {
        let _ = scene.server.pass(std::time::Duration::from_secs(1));
    }
    known.offer(&raw::send(CHANNEL, "still here"));
    scene.until("the dropped message", |scene| scene.snapshot().counters.work_refused == 1);
    scene.server.engine.resume().unwrap();
    known.offer(&raw::send(CHANNEL, "still here"));
    scene.until("the message", |scene| {
        scene.server.inbox.events.iter().any(|event| matches!(event, OwnedEvent::Message { .. }))
    });
    assert_eq!(scene.snapshot().host, HostState::Serving);
    let again = scene.admitted(&hello("late"));
    drop((known, stranger, again));
    scene.all_gone();
    // The neighbour sends again only when it has heard of the drain's end.
    scene.settle();
    scene.neighbour_is_served();
}

#[test]
fn a_hello_with_an_older_or_conflicting_revision_is_refused_while_its_peer_is_connected() {
    let mut scene = ExposedServer::new();
    let mut known = scene.ready("known");
    for (revision, state, reason) in [(4, 1, 7), (5, 3, 11)] {
        let mut stranger = scene.stranger();
        let other = hello("known").but(|hello| (hello.revision, hello.state) = (revision, state));
        stranger.offer(&other.hello());
        scene.until("the refusal", |_| stranger.rejected() == Some(reason));
    }
    known.offer(&raw::send(CHANNEL, "still here"));
    scene.until("the message", |scene| {
        scene.server.inbox.events.iter().any(|event| matches!(event, OwnedEvent::Message { .. }))
    });
    assert_eq!((loss_of(&scene.server, "known"), known.rejected()), (None, None));
    drop(known);
    scene.all_gone();
}

/// The monitor often reports the transport's end before the engine has read the last records. The engine
/// still delivers them, but only if the opening probe came first.
#[test]
fn messages_of_a_closed_connection_are_delivered_only_after_its_first_probe() {
    for probes in [true, false] {
        let mut scene = ExposedServer::new();
        let stranger = scene.admitted(&hello("hasty"));
        if probes {
            stranger.offer(&raw::probe(1));
        }
        stranger.offer(&raw::send(CHANNEL, "too soon"));
        stranger.leave();
        scene.until("the peer is lost", |scene| loss_of(&scene.server, "hasty").is_some());
        let is_message = |event: &OwnedEvent| matches!(event, OwnedEvent::Message { .. });
        assert_eq!(scene.server.inbox.events.iter().any(is_message), probes);
        scene.neighbour_is_served();
        scene.all_gone();
    }
}

#[test]
fn a_turn_without_time_closes_one_connection_and_reports_that_work_is_left() {
    const CROWD: usize = 12;
    let mut scene = ExposedServer::new();
    let strangers: Vec<Raw> = (0..CROWD).map(|at| scene.ready(&format!("one-{at}"))).collect();
    let is_ready = |event: &OwnedEvent| match event {
        OwnedEvent::Ready { peer } => Some(peer.connection()),
        _ => None,
    };
    let crowd: Vec<_> = scene.server.events().iter().filter_map(is_ready).collect();
    let mut outbox = scene.server.engine.outbox();
    assert_eq!(crowd.iter().filter(|&&connection| outbox.close(connection)).count(), CROWD);
    drop(outbox);
    let mut turn = || {
        let work_left = scene.server.least_turn().work_left;
        let is_lost =
            |event: &OwnedEvent| matches!(event, OwnedEvent::Lost { reason: LostReason::Closed, .. });
        (scene.server.events().iter().filter(|event| is_lost(event)).count(), work_left)
    };
    let turns: Vec<_> = (0..5 * CROWD).map(|_| turn()).collect();
    let last = turns.iter().rposition(|(lost, _)| *lost > 0).unwrap();
    assert!(
        turns.iter().all(|(lost, _)| *lost <= 1) && turns[..last].iter().all(|(_, work_left)| *work_left)
    );
    assert_eq!(turns.iter().map(|(lost, _)| lost).sum::<usize>(), CROWD);
    scene.neighbour_is_served();
    drop(strangers);
    scene.all_gone();
}

/// The engine does not hold a fenced peer's records while the host is paused. The fenced peer still gets one
/// share of each turn, and no more.
#[test]
fn a_fenced_peer_that_floods_a_paused_host_has_one_share_of_each_turn() {
    transport::only_libzmq("a fenced connection exists only there");
    let mut scene = ExposedServer::new();
    let mut stranger = scene.ready("broken");
    stranger.offer(&[b"not a record"]);
    scene.until("the reject", |_| stranger.rejected() == Some(14));
    scene.server.engine.outbox().set_pressure(Pressure::Paused);
    let before = scene.snapshot().counters.unadmitted;
    let mut seen = 0;
    let sent = 600;
    for _ in 0..sent {
        assert!(stranger.offer(&raw::send(CHANNEL, "let me in")));
    }
    let watchdog = Watchdog::new();
    while seen < sent {
        assert!(watchdog.has_time(), "{seen} of {sent}");
        // The neighbour's messages show that the socket is shared.
        scene.neighbour.send("still here");
        let _ = scene.neighbour.turn();
        scene.server.engine.wait(Some(ms(2))).unwrap();
        let _ = scene.server.turn();
        let now = scene.snapshot().counters.unadmitted - before;
        // Beyond the share of 64, each further visit of the socket drops one record and ends.
        assert!(now - seen < 2 * 64, "{} in one turn", now - seen);
        seen = now;
    }
    scene.server.engine.outbox().set_pressure(Pressure::Running);
    scene.neighbour_is_served();
    drop(stranger);
    scene.all_gone();
}

/// A hundred raw peers claim the RID of a connected peer that answers its probes. They cannot replace it, and
/// they do not fill the tables. A hello with another security identity is refused without a probe.
#[test]
fn a_hello_with_the_rid_of_a_peer_that_answers_is_refused() {
    let mut scene = ExposedServer::new();
    let mut impostors: Vec<Raw> = (0..100).map(|_| scene.stranger()).collect();
    for (at, stranger) in impostors.iter().enumerate() {
        let claim = hello("neighbour").but(|hello| {
            hello.generation = 1_000 + at as u64;
            if at % 2 == 0 {
                hello.security.clear();
            }
        });
        stranger.offer(&claim.hello());
    }
    let mut refused = 0;
    scene.until("all are refused", |_| {
        refused += impostors
            .iter_mut()
            .enumerate()
            .filter_map(|(at, stranger)| Some((at, stranger.rejected()?)))
            .inspect(|(at, reason)| assert_eq!(*reason, if at % 2 == 0 { 10 } else { 4 }))
            .count();
        refused == 100
    });
    assert_eq!(scene.server.ready_peers(), 1);
    scene.neighbour_is_served();
    drop(impostors);
    scene.all_gone();
}

/// A connected peer does not answer, so each hello that claims its RID is held. The engine still sends the peer at
/// most one more probe in a second.
#[test]
fn hellos_that_claim_a_rid_cause_few_probes() {
    let mut scene = ExposedServer::new();
    let mut mute = scene.ready("mute");
    scene.settle();
    mute.poll();
    mute.seen.clear();
    let claims: Vec<Raw> = (0..50).map(|_| scene.stranger()).collect();
    for (number, stranger) in claims.iter().enumerate() {
        stranger.offer(&hello("mute").but(|hello| hello.generation = 1_000 + number as u64).hello());
    }
    scene.until("one hello is held, and the others are refused", |scene| {
        scene.snapshot().counters.refused >= 49
    });
    scene.settle();
    assert_eq!(mute.probes().len(), 1);
}

/// A client claims the routing id of a peer whose transport is lost, and sends without end. The peer is lost all the
/// same.
#[test]
fn a_client_that_takes_over_a_routing_id_does_not_prevent_the_loss_of_its_earlier_owner() {
    let mut scene = ExposedServer::new();
    let first = first_twin(&mut scene);
    drop(first);
    scene.until("the first is half-closed", |scene| scene.server.ready_peers() == 1);
    let second = twin(&scene);
    scene.until("the first is lost", |scene| {
        second.offer(&raw::send(CHANNEL, "forged"));
        loss_of(&scene.server, "first") == Some(LostReason::Transport)
    });
}

/// The pause keeps the lost connection in the table, so only their keys or the count of frames can tell the two clients apart.
#[test]
fn the_route_of_a_lost_connection_brings_at_most_twice_the_frames_of_its_queue() {
    transport::only_libzmq("only there a client can choose a route");
    let mut scene = ExposedServer::with(Config { queue_frames_max: 16, ..seeded() }, |server| server);
    let read = |scene: &ExposedServer| {
        let seen = scene.snapshot();
        (seen.connections.iter().map(|it| it.unhandled).sum::<u64>(), seen.counters.unadmitted)
    };
    let first = first_twin(&mut scene);
    scene.server.engine.outbox().set_pressure(Pressure::Paused);
    first.message("last");
    scene.until("its message is held", |scene| read(scene) == (1, 0));
    drop(first);
    scene.until("the first is half-closed", |scene| scene.server.ready_peers() == 1);
    scene.settle();
    let second = twin(&scene);
    (0..100).for_each(|_| second.message("of another client"));
    scene.until("all are read", |scene| matches!(read(scene), (held, dropped) if held + dropped == 101));
    let mistaken = if std::env::var_os(wakeful_testkit::UNDER_KEYS).is_some() { 0 } else { 2 * 16 };
    assert_eq!(read(&scene), (1 + mistaken, 100 - mistaken));
}

#[test]
fn a_held_connection_may_send_nothing_until_the_old_connection_has_ended() {
    let mut scene = ExposedServer::new();
    let old = scene.ready("twice");
    let mut hasty = scene.stranger();
    hasty.offer(&hello("twice").hello());
    hasty.offer(&raw::probe(1));
    scene.until("the reject", |_| hasty.rejected() == Some(14));
    let mut patient = scene.stranger();
    patient.offer(&hello("twice").hello());
    scene.until("the held hello", |scene| scene.snapshot().unadmitted == 1);
    scene.settle();
    assert!(patient.got(raw::ADMIT).is_none());
    drop(old);
    scene.until("the admit", |_| patient.got(raw::ADMIT).is_some());
    assert_eq!(loss_of(&scene.server, "twice"), Some(LostReason::Transport));
    drop((hasty, patient));
    scene.all_gone();
    scene.neighbour_is_served();
}

#[test]
fn a_peer_may_choose_a_routing_id_of_any_length() {
    let mut scene = ExposedServer::new();
    let mut strangers = Vec::new();
    for (at, length) in [1, 2, 4, 5, 8, 9, 100, 255].into_iter().enumerate() {
        let mut stranger = scene.stranger_as(&vec![b'A' + at as u8; length]);
        stranger.offer(&hello(&format!("chosen-{length}")).hello());
        scene.until("an admit", |_| stranger.got(raw::ADMIT).is_some());
        stranger.offer(&raw::probe(3));
        scene.until("an ACK", |_| stranger.got(raw::ACK).is_some());
        strangers.push(stranger);
    }
    assert_eq!(scene.server.ready_peers(), 9);
    strangers[7].offer(&[b"no record"]);
    scene.until("the last is lost", |scene| {
        loss_of(&scene.server, "chosen-255") == Some(LostReason::Protocol)
    });
    scene.neighbour_is_served();
    drop(strangers);
    scene.all_gone();
}

/// If two peers have the same routing id, libzmq reads only from the first peer. Once the first peer is gone,
/// libzmq takes the second peer's next frame for a routing id.
#[test]
fn two_peers_with_the_same_routing_id_disturb_only_each_other() {
    transport::only_libzmq("it takes the routing id that a peer claims");
    let mut scene = ExposedServer::new();
    let first = first_twin(&mut scene);
    let mut second = twin(&scene);
    for _ in 0..3 {
        second.offer(&hello("second").hello());
        second.offer(&raw::send(CHANNEL, "unheard"));
    }
    scene.settle();
    first.offer(&raw::send(CHANNEL, "heard"));
    scene.until("the message", |scene| {
        let from =
            |event: &OwnedEvent| matches!(event, OwnedEvent::Message { peer, .. } if peer.rid() == &rid("first"));
        scene.server.inbox.events.iter().any(from)
    });
    assert_eq!((loss_of(&scene.server, "first"), loss_of(&scene.server, "second")), (None, None));
    drop(first);
    scene.until("the first is lost", |scene| loss_of(&scene.server, "first") == Some(LostReason::Transport));
    for _ in 0..20 {
        second.offer(&hello("second").hello());
        scene.settle();
    }
    second.poll();
    scene.neighbour_is_served();
    drop(second);
    scene.all_gone();
}

/// libzmq closes the transport for a single frame above the limit, and does not say why. Frames that exceed the limit together are
/// a protocol error.
#[test]
fn a_record_above_the_size_limit_ends_only_its_own_connection() {
    const LIMIT: usize = 5_000;
    let mut scene = ExposedServer::with(seeded(), |server| server.message_bytes_max(LIMIT as u32));
    let record = |parts: &[usize]| -> raw::Frames {
        [vec![raw::send_head(CHANNEL)], parts.iter().map(|bytes| vec![0; *bytes]).collect()].concat()
    };
    let head = raw::send_head(CHANNEL).len();
    let mut just = scene.ready("just");
    just.offer(&record(&[2_000, LIMIT - 2_000 - head]));
    scene.until("the largest message", |scene| {
        scene.server.inbox.events.iter().any(|event| matches!(event, OwnedEvent::Message { .. }))
    });
    just.offer(&record(&[2_000, LIMIT - 2_000 - head + 1]));
    scene.until("one byte more", |scene| loss_of(&scene.server, "just") == Some(LostReason::Protocol));
    scene.until("the reject", |_| just.rejected() == Some(14));
    let frame = scene.ready("frame");
    frame.offer(&record(&[LIMIT + 1]));
    let reason = if scene.server.is_direct() { LostReason::Protocol } else { LostReason::Transport };
    scene.until("the frame's end", |scene| loss_of(&scene.server, "frame") == Some(reason));
    scene.neighbour_is_served();
    let mut greeting = scene.stranger();
    let long =
        hello("long").but(|hello| hello.extensions = [vec![1, 0, 0, 0x13, 0x88], vec![0; 5_000]].concat());
    greeting.offer(&long.hello());
    scene.settle();
    assert_eq!(greeting.rejected(), None);
    drop((just, frame, greeting));
    scene.all_gone();
    scene.neighbour_is_served();
}

/// An ordinary connection, and its end by silence, in virtual time.
#[test]
fn a_silent_peer_is_lost_and_may_reconnect() {
    let mut scene = ExposedServer::new();
    scene.server.inbox.echo = true;
    let mut stranger = scene.ready("mortal");
    stranger.offer(&[raw::request_head(9, CHANNEL), b"how".to_vec()]);
    let mut reply = None;
    scene.until("a reply", |_| {
        reply = stranger.got(raw::REPLY);
        reply.is_some()
    });
    assert_eq!(reply.unwrap().frames, [raw::reply_head(9, 0), b"how".to_vec()]);
    scene.pass(14);
    assert_eq!(loss_of(&scene.server, "mortal"), None);
    scene.pass(2);
    assert!(matches!(loss_of(&scene.server, "mortal"), Some(LostReason::Silence(_))));
    scene.until("the reject", |_| stranger.rejected() == Some(14));
    scene.server.events();
    let again = scene.admitted(&hello("mortal"));
    drop((stranger, again));
    scene.all_gone();
    scene.neighbour_is_served();
}

/// A pause holds a bounded number of records. Records of unadmitted or fenced peers must not use up that
/// bound.
#[test]
fn a_fenced_peer_cannot_fill_the_hold_of_a_paused_host() {
    transport::only_libzmq("a fenced connection exists only there");
    let mut scene = ExposedServer::new();
    let mut fenced = scene.ready("fenced");
    fenced.offer(&[b"no record"]);
    scene.until("the reject", |_| fenced.rejected() == Some(14));
    scene.server.engine.outbox().set_pressure(Pressure::Paused);
    let mut sent = 0;
    let before = scene.snapshot().counters.unadmitted;
    scene.until("every record is dropped", |scene| {
        while sent < 20_000 && fenced.offer(&raw::send(CHANNEL, "let me in")) {
            sent += 1;
        }
        scene.snapshot().counters.unadmitted - before == 20_000
    });
    scene.pass(20);
    assert_eq!(loss_of(&scene.server, "neighbour"), None, "the neighbour's ACKs are still read");
    scene.neighbour.send("held");
    scene.settle();
    scene.server.engine.outbox().set_pressure(Pressure::Running);
    scene.until("the held message", |scene| {
        scene.server.inbox.events.iter().any(|event| matches!(event, OwnedEvent::Message { .. }))
    });
    scene.neighbour_is_served();
    assert!(scene.neighbour.engine.outbox().send(&channel(), &[b"x"]).is_ok());
}

#[test]
fn an_admitted_peer_that_never_probes_times_out() {
    let mut scene = ExposedServer::new();
    let mut stranger = scene.admitted(&hello("shy"));
    scene.pass(19);
    assert_eq!(loss_of(&scene.server, "shy"), None);
    scene.pass(2);
    assert_eq!(loss_of(&scene.server, "shy"), Some(LostReason::NeverReady));
    scene.until("the reject", |_| stranger.rejected() == Some(14));
    drop(stranger);
    scene.all_gone();
    scene.neighbour_is_served();
}

#[test]
fn other_zeromq_socket_types_that_connect_disturb_no_peer() {
    let mut scene = ExposedServer::new();
    let kinds =
        [zmq::PAIR, zmq::PUB, zmq::SUB, zmq::REQ, zmq::REP, zmq::PULL, zmq::PUSH, zmq::ROUTER, zmq::STREAM];
    let context = wakeful_testkit::context();
    let sockets: Vec<zmq::Socket> = kinds
        .into_iter()
        .map(|kind| {
            let socket = context.socket(kind).unwrap();
            socket.set_linger(0).unwrap();
            wakeful_testkit::raw::dial(&socket, &scene.endpoint);
            // Most socket types cannot send at all, or can send only to a peer that they know.
            let _ = socket.send(hello("knocks").hello().remove(0), zmq::DONTWAIT);
            socket
        })
        .collect();
    // A REQ sends an empty frame first, so its record breaks the protocol.
    scene.until("the REQ is ended", |scene| {
        scene.snapshot().counters.protocol_errors == 1 && scene.server.fences(1)
    });
    scene.neighbour_is_served();
    drop(sockets);
    scene.all_gone();
    assert_eq!(scene.snapshot().counters.protocol_errors, 1);
}
