//! Peers that flood a server with probes, messages, requests or hellos. Other peers must still be served, and
//! memory must stay bounded.

use std::time::Duration;

use wakeful::{LostReason, OwnedEvent};
use wakeful_testkit::steps::{Neighbours, loss_of};
use wakeful_testkit::{CHANNEL, arrive, transport};

use super::raw::{self, Frames, Raw};
use super::server::ExposedServer;

/// Keeps the raw peer's pipe full with these records. Checks how long the neighbour waits for each of 12 messages.
fn flood(scene: &mut ExposedServer, stranger: &Raw, mut next: impl FnMut(u64) -> Frames) {
    let mut sent = 0;
    for _ in 0..12 {
        for _ in 0..2_000 {
            if !stranger.offer(&next(sent)) {
                break;
            }
            sent += 1;
        }
        scene.neighbour_is_served_soon();
        scene.server.events();
    }
    assert!(sent > 5_000, "too few records for a flood: {sent}");
}

/// The flooder reads nothing, so its ACKs find no free slot. The engine keeps one ACK pending, and no more.
#[test]
fn a_probe_flooder_that_reads_nothing_delays_no_other_peer_and_gets_a_verdict() {
    let mut scene = ExposedServer::new();
    let stranger = scene.ready("flooder");
    flood(&mut scene, &stranger, |at| raw::probe(1 + at));
    assert_eq!(loss_of(&scene.server, "flooder"), None);
    scene.until("the flood is over", |scene| {
        let snapshot = scene.snapshot();
        let flooder = snapshot.connections.iter().find(|each| each.peer.rid().as_bytes() == b"flooder");
        flooder.is_some_and(|each| each.last_received == Some(Duration::ZERO))
    });
    scene.pass(17);
    assert!(
        matches!(loss_of(&scene.server, "flooder"), Some(LostReason::Silence(_))),
        "{:?}",
        loss_of(&scene.server, "flooder")
    );
    scene.neighbour_is_served();
    drop(stranger);
    scene.all_gone();
}

/// All these records are allowed, so the flooder stays connected.
#[test]
fn a_flood_of_messages_and_stale_acks_delays_no_other_peer() {
    let mut scene = ExposedServer::new();
    let stranger = scene.ready("flooder");
    flood(&mut scene, &stranger, |at| match at % 4 {
        0 => raw::ack(1 + at),
        1 => vec![raw::hello("flooder").head(raw::UPDATE)],
        2 => raw::send("elsewhere", "x"),
        _ => raw::send(CHANNEL, "x"),
    });
    assert_eq!(loss_of(&scene.server, "flooder"), None);
    drop(stranger);
    scene.all_gone();
    assert_eq!(loss_of(&scene.server, "flooder"), Some(LostReason::Transport));
}

#[test]
fn a_flood_from_a_fenced_peer_delays_no_other_peer() {
    transport::only_libzmq("a fenced connection exists only there");
    let mut scene = ExposedServer::new();
    let mut stranger = scene.ready("flooder");
    stranger.offer(&[b"no record"]);
    scene.until("the reject", |_| stranger.rejected() == Some(14));
    flood(&mut scene, &stranger, |_| raw::send(CHANNEL, "x"));
    drop(stranger);
    scene.all_gone();
}

/// ZeroMQ delivers a multipart record as a whole. Until all its parts are read, no later record can be read.
/// The engine drops the surplus parts over many turns, so that no turn takes long.
#[test]
fn a_record_of_500000_parts_is_dropped_over_many_turns_and_ends_its_connection() {
    const PARTS: usize = 500_000;
    transport::only_libzmq("it must read a record to its end");
    let mut scene = ExposedServer::new();
    let stranger = scene.ready("flooder");
    let mut record = vec![raw::send_head(CHANNEL)];
    record.resize(1 + PARTS, Vec::new());
    assert!(stranger.offer(&record));
    let mut passing = 0;
    scene.until("the flooder is lost", |scene| loss_of(&scene.server, "flooder").is_some());
    assert_eq!(loss_of(&scene.server, "flooder"), Some(LostReason::Protocol));
    scene.neighbour.send("behind it");
    scene.until("the neighbour's message", |scene| {
        let report = scene.server.turn();
        passing += usize::from(report.work_left && report.records == 0);
        let is_heard = |event: &OwnedEvent| matches!(event, OwnedEvent::Message { .. });
        scene.server.inbox.events.iter().any(is_heard)
    });
    // Only every second turn is counted here. Each turn skips a thousand parts in its rotation, and as many when it reads ahead.
    assert!(passing > PARTS / 2_048 / 3, "{passing} turns skipped {PARTS} parts");
    drop(stranger);
    scene.all_gone();
}

/// A peer leaves while the engine drops the surplus parts of another peer's record. The leaving peer's
/// connection must not end before its last records are read.
#[test]
fn the_last_message_of_a_peer_is_delivered_after_an_oversized_record_of_another() {
    transport::only_libzmq("it must read a record to its end");
    let mut scene = ExposedServer::new();
    let (flooder, leaver) = (scene.ready("flooder"), scene.ready("leaver"));
    let mut record = vec![raw::send_head(CHANNEL)];
    record.resize(1_000_000, Vec::new());
    assert!(flooder.offer(&record));
    // The server does not turn until the whole record waits to be read. The message of a peer that has gone
    // waits behind that record.
    arrive();
    assert!(leaver.offer(&raw::send(CHANNEL, "last word")));
    arrive();
    drop(leaver);
    arrive();
    scene.until("both are lost", |scene| {
        loss_of(&scene.server, "flooder").is_some() && loss_of(&scene.server, "leaver").is_some()
    });
    assert_eq!(loss_of(&scene.server, "leaver"), Some(LostReason::Transport));
    let is_word =
        |event: &OwnedEvent| matches!(event, OwnedEvent::Message { parts, .. } if parts[0] == b"last word");
    assert!(scene.server.inbox.events.iter().any(is_word), "the last message was lost");
    assert_eq!(scene.snapshot().counters.protocol_errors, 1);
    drop(flooder);
    scene.all_gone();
}

/// The host never answers these requests. The engine accepts them up to the limit for one peer, and declines
/// the others.
#[test]
fn requests_above_the_bound_are_declined_and_the_others_end_with_their_connection() {
    let config =
        wakeful_testkit::Config { replies_max: 400, seed: Some(7), ..wakeful_testkit::Config::default() };
    let mut scene = ExposedServer::with(config, |server| server);
    let mut stranger = scene.ready("asker");
    for correlation in 1..=150 {
        // Each correlation is used twice. A peer may do that.
        stranger.offer(&[raw::request_head(1 + correlation / 2, CHANNEL), b"x".to_vec()]);
    }
    let mut declined = 0;
    scene.until("fifty are declined", |_| {
        while let Some(reply) = stranger.got(raw::REPLY) {
            assert_eq!(reply.frames[0][13], 7, "1 + CapacityExceeded");
            declined += 1;
        }
        declined == 50
    });
    assert_eq!(scene.snapshot().replies, 100);
    drop(stranger);
    scene.all_gone();
    scene.neighbour_is_served();
}

/// The peers dial, say hello and disconnect, again and again.
#[test]
#[ignore = "computes long"]
fn a_flood_of_hellos_delays_no_other_peer_and_each_admitted_peer_is_lost_once() {
    const PEERS: usize = 1_000;
    let mut scene = ExposedServer::new();
    let mut open = std::collections::VecDeque::new();
    let mut most = 0;
    for at in 0..PEERS {
        let stranger = scene.stranger();
        let hello = match at % 4 {
            0 => raw::hello("the same").but(|hello| hello.generation = 1 + at as u64),
            1 => raw::hello("neighbour").but(|hello| hello.generation = 1 + at as u64),
            2 => raw::hello("misled").but(|hello| hello.name = "elsewhere".into()),
            _ => raw::hello(&format!("passer-{at}")),
        };
        stranger.offer(&hello.hello());
        open.push_back((at, stranger));
        if open.len() > 20 {
            let (at, mut oldest) = open.pop_front().unwrap();
            // Some peers wait for an answer, if they are sure to get one. The others disconnect before their
            // dial is complete.
            if at % 4 != 0 && at % 8 < 4 {
                scene.until("an answer", |_| {
                    oldest.poll();
                    !oldest.seen.is_empty()
                });
            }
        }
        if at % 10 == 0 {
            scene.neighbour_is_served_soon();
        }
        let now = scene.snapshot();
        most = most.max(now.connections.len() + now.fenced_open + now.unadmitted);
    }
    assert!(most < 150, "{most} connections at once");
    drop(open);
    scene.until("the queue is empty", |scene| scene.server.turn().records == 0);
    scene.pass(1);
    scene.until("no unadmitted connection is left", |scene| scene.snapshot().unadmitted == 0);
    // A hello can be read after its sender has gone. The engine admits it all the same, and the handshake's
    // time-out ends it.
    scene.pass(22);
    scene.all_gone();
    let count =
        |is: fn(&OwnedEvent) -> bool| scene.server.inbox.events.iter().filter(|event| is(event)).count();
    let admitted = count(|event| matches!(event, OwnedEvent::Admitted { .. }));
    let lost = count(|event| matches!(event, OwnedEvent::Lost { .. }));
    assert_eq!(admitted, lost);
    assert!(admitted >= PEERS / 20, "too few were admitted: {admitted}");
    scene.neighbour_is_served();
}
