//! Foreign and hostile peers. Some listen where the subscriber expects a publisher. Others connect to a
//! publisher's port. Whatever they do, only their own connection ends. Other publishers and subscribers are
//! not affected.

use std::collections::HashSet;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};

use wakeful::SocketKind::{Other, Pair, Router, Sub};
use wakeful::{Endpoint, Failure, LastFailure, LostReason, OwnedEvent, RouteState, Silence, Subscriber};
use wakeful_testkit::fanout::{PAYLOAD, RawPublisher, RawSubscriber, Stage, TOPIC, publisher_node, ticks};
use wakeful_testkit::zmtp::{Trap, connect, greeting, is_closed, large, ready, record, shake_hands_with};
use wakeful_testkit::{ms, s, transport};

/// Creates a subscriber to a trap and to a publisher that sends beacons. The publisher is ready.
fn beside_a_trap() -> (Stage, Trap) {
    let (trap, neighbour) = (Trap::new(), RawPublisher::new());
    let options = Subscriber::new(ticks()).filter(b"EUR");
    let options = options.publisher(neighbour.endpoint.clone()).publisher(trap.endpoint.clone());
    let mut stage = Stage::of(vec![neighbour], options);
    stage.beats = vec![true];
    stage.beacon(0);
    stage.diary.clear();
    (stage, trap)
}

/// Checks that the neighbour's records arrive and that it was never lost.
fn neighbour_is_well(stage: &mut Stage) {
    stage.publish(0, &[b"EUR", b"1.1"]);
    // A beacon that was still under way may have ended that wait.
    stage.until("the record", |stage| !stage.published().is_empty());
    assert_eq!(stage.published().pop(), Some((0, vec![b"EUR".to_vec(), b"1.1".to_vec()])));
    assert!(stage.is_ready(0) && stage.lost().iter().all(|(_, publisher, _)| *publisher != 0));
}

/// Without a record an attempt ends after 20 s of watched time. Neither an accepted connection nor a greeting
/// nor ZeroMQ's whole handshake is a sign of life. The engine closes the socket and dials again.
#[test]
fn a_listener_that_never_sends_a_record_is_dialled_again_after_20_s() {
    let words: [&[u8]; 5] = [
        b"",
        &greeting()[..12],
        &greeting(),
        &[greeting(), ready("PUB", b"")[..9].to_vec()].concat(),
        &[greeting(), ready("PUB", b"")].concat(),
    ];
    for said in words {
        let (mut stage, trap) = beside_a_trap();
        let mut first = trap.caught(&mut stage.node);
        first.write_all(said).unwrap();
        let dialled = stage.elapsed();
        stage.follow(dialled + ms(19_900));
        assert_eq!(stage.diary, [], "{} bytes", said.len());
        stage.follow(dialled + s(20));
        assert!(
            matches!(stage.diary[..], [(_, OwnedEvent::Failed { failure: Failure::TimedOut, .. })]),
            "{} bytes: {:?}",
            said.len(),
            stage.diary
        );
        assert!(is_closed(&mut first));
        let mut second = trap.met(&mut stage.node);
        second.write_all(&record(&[TOPIC, PAYLOAD])).unwrap();
        stage.until("ready at last", |stage| !stage.became_ready().is_empty());
        neighbour_is_well(&mut stage);
    }
}

/// While no process listens at an endpoint, the host gets one event, for the first failure. The engine counts
/// every attempt and goes on dialling until a publisher listens.
#[test]
fn an_endpoint_without_a_listener_is_dialled_until_a_publisher_listens() {
    // No other test uses this address, so no other test can get the same port.
    let gone = TcpListener::bind("127.0.0.2:0").unwrap().local_addr().unwrap();
    let endpoint: Endpoint = format!("tcp://{gone}").parse().unwrap();
    let neighbour = RawPublisher::new();
    let options = Subscriber::new(ticks()).filter(b"EUR");
    let options = options.publisher(neighbour.endpoint.clone()).publisher(endpoint.clone());
    let mut stage = Stage::of(vec![neighbour], options);
    stage.beacon(0);
    let status = |stage: &Stage| {
        let intents = stage.node.engine.snapshot().intents;
        intents.into_iter().find(|intent| intent.endpoint == endpoint).unwrap()
    };
    for attempt in 1..=10 {
        stage.until_later(ms(100), "the attempt is counted", |stage| {
            stage.raws[0].beacon();
            status(stage).attempts_failed >= attempt
        });
        let status = status(&stage);
        assert!(status.failing_for.is_some() && status.next_attempt <= Some(s(5)), "{status:?}");
    }
    let told = |event: &OwnedEvent| {
        matches!(event, OwnedEvent::Failed { failure: Failure::Unreachable, attempt: 1, .. })
    };
    let is_ready = |event: &OwnedEvent| matches!(event, OwnedEvent::PublisherReady { .. });
    assert_eq!(stage.diary.iter().filter(|(_, event)| told(event)).count(), 1);
    assert_eq!(stage.diary.iter().filter(|(_, event)| is_ready(event)).count(), 1);
    assert_eq!(stage.diary.len(), 2, "{:?}", stage.diary);
    stage.raws.push(RawPublisher::at(endpoint.as_str()));
    stage.until_later(ms(100), "the new publisher is dialled", |stage| {
        stage.raws[0].beacon();
        stage.raws[1].count(1, TOPIC) == 1
    });
    stage.beacon(1);
    stage.until("ready", |stage| stage.became_ready().len() == 2);
    let status = status(&stage);
    assert_eq!((status.attempts_failed, status.failing_for, status.next_attempt), (0, None, None));
    neighbour_is_well(&mut stage);
}

/// If another service or another type of ZeroMQ socket listens, the attempt fails at once. The host gets one
/// event for each kind of failure. The engine goes on dialling, and a publisher may listen there later.
#[test]
fn a_listener_that_is_no_publisher_is_refused_and_dialled_again() {
    let (mut stage, trap) = beside_a_trap();
    // libzmq reports no reason when the socket type is wrong. It only closes the connection.
    let failure =
        |kind| if stage.node.is_direct() { Failure::WrongSocket(kind) } else { Failure::Unreachable };
    let kinds = [("SUB", Sub), ("ROUTER", Router), ("PAIR", Pair), ("", Other), ("PUBLISHER", Other)];
    let kinds = kinds.map(|(name, kind)| ([greeting(), ready(name, b"")].concat(), failure(kind)));
    // A listener that requires keys, and two listeners that break the handshake.
    let mut curve = greeting();
    curve[12..17].copy_from_slice(b"CURVE");
    let keyed = [(curve, Failure::KeysWanted)];
    let hello = [greeting(), b"\x04\x06\x05HELLO".to_vec()].concat();
    let beacon = [greeting(), record(&[TOPIC, PAYLOAD])].concat();
    let others = [hello, beacon].map(|said| (said, Failure::NotZeroMq));
    let (mut attempts, mut heard_of) = (0, HashSet::new());
    for (said, why) in kinds.into_iter().chain(keyed).chain(others) {
        let mut stream = trap.caught(&mut stage.node);
        stream.write_all(&said).unwrap();
        stage.diary.clear();
        attempts += 1;
        let of_the_trap = |stage: &Stage| {
            let mut intents = stage.node.engine.snapshot().intents.into_iter();
            intents.find(|intent| intent.attempts_failed == attempts)
        };
        stage.until("refused", |stage| of_the_trap(stage).is_some());
        let last = of_the_trap(&stage).unwrap().last_failure;
        assert_eq!(last, Some(LastFailure::Failed(why)), "{:?}", String::from_utf8_lossy(&said));
        let told = stage.diary.iter().map(|(_, event)| match event {
            OwnedEvent::Failed { failure, .. } => *failure,
            other => panic!("{other:?}"),
        });
        let is_new = heard_of.insert(why);
        assert_eq!(told.collect::<Vec<_>>(), if is_new { vec![why] } else { vec![] });
        assert!(is_closed(&mut stream));
        neighbour_is_well(&mut stage);
        // This is longer than any back-off.
        stage.follow(stage.elapsed() + s(6));
    }
    let mut stream = trap.met(&mut stage.node);
    stream.write_all(&record(&[TOPIC, PAYLOAD])).unwrap();
    stage.until("ready at last", |stage| stage.became_ready().len() == 1);
}

/// Creates a subscriber to a trap that is ready as a publisher.
fn heard() -> (Stage, Trap, TcpStream) {
    let (mut stage, trap) = beside_a_trap();
    let mut stream = trap.met(&mut stage.node);
    stream.write_all(&record(&[TOPIC, PAYLOAD])).unwrap();
    stage.until("ready", |stage| stage.became_ready().len() == 1);
    (stage, trap, stream)
}

/// On libzmq, bytes that break ZMTP end the transport. A malformed record on the beacon's topic is a protocol error,
/// whatever its frames are. The record is not delivered, nor is anything after it. The next connection starts
/// from the beginning.
#[test]
fn a_publisher_that_breaks_the_protocol_is_lost_alone() {
    let words: [(Vec<u8>, bool); 6] = [
        (vec![0xFF; 100], false),
        (large(0, u64::MAX), false),
        (record(&[TOPIC]), true),
        (record(&[TOPIC, PAYLOAD, b""]), true),
        (record(&[TOPIC, &[0; 4]]), true),
        (record(&vec![TOPIC; 10_000]), true),
    ];
    for (said, is_zmtp) in words {
        let (mut stage, trap, mut stream) = heard();
        let reason =
            if is_zmtp || stage.node.is_direct() { LostReason::Protocol } else { LostReason::Transport };
        // The engine may close the connection before all bytes are written.
        let _ = stream.write_all(&[&said[..], &record(&[b"EUR", b"behind"])].concat());
        stage.until("lost", |stage| !stage.lost().is_empty());
        assert_eq!(stage.lost().iter().map(|(_, _, why)| *why).collect::<Vec<_>>(), [reason], "{said:?}");
        assert!(is_closed(&mut stream));
        assert_eq!(stage.published(), [], "{said:?}");
        let mut second = trap.met(&mut stage.node);
        second.write_all(&record(&[b"EUR", b"again"])).unwrap();
        stage.until("a record again", |stage| stage.published().len() == 1);
        assert_eq!(stage.became_ready().len(), 2);
        neighbour_is_well(&mut stage);
    }
}

/// A complete record is delivered, even if its publisher then disappears. An incomplete record is not.
#[test]
fn a_publishers_last_complete_record_is_delivered_and_its_incomplete_one_is_not() {
    let (mut stage, _trap, mut stream) = heard();
    stream.write_all(&record(&[b"EUR", b"1"])).unwrap();
    let cut = record(&[b"EUR", b"2"]);
    stream.write_all(&cut[..cut.len() - 1]).unwrap();
    // Close only the write side. With unread input, a full close would discard data on its way.
    stream.shutdown(Shutdown::Write).unwrap();
    stage.until("lost", |stage| !stage.lost().is_empty());
    assert!(matches!(stage.lost()[..], [(_, 1, LostReason::Transport)]));
    assert_eq!(stage.published(), [(1, vec![b"EUR".to_vec(), b"1".to_vec()])]);
    neighbour_is_well(&mut stage);
}

/// libzmq still speaks ZMTP 2. Such a publisher is ready with its first record, like any other.
#[test]
fn a_publisher_that_speaks_zmtp_2_is_ready_with_its_first_record() {
    transport::only_libzmq("the direct transport needs ZMTP 3");
    let (mut stage, trap) = beside_a_trap();
    let mut stream = trap.caught(&mut stage.node);
    // The signature, revision 1, the socket type PUB, and an empty identity.
    stream.write_all(b"\xFF\0\0\0\0\0\0\0\x01\x7F\x01\x01\0\0").unwrap();
    stream.write_all(&record(&[b"EUR", b"1.1"])).unwrap();
    stage.until("the record", |stage| stage.published().len() == 1);
    assert_eq!(stage.became_ready().len(), 1);
    let last = stage.elapsed();
    stage.follow(last + s(16));
    assert_eq!(stage.lost(), [(last + s(15), 1, LostReason::Silence(Silence::NoRecord))]);
}

/// A publisher restarts again and again at its endpoint. Each time it is lost at once and ready once. It
/// never has more than one connection.
#[test]
fn a_publisher_that_restarts_20_times_is_ready_once_each_time() {
    let mut stage = Stage::ready(2, &[b"EUR"]);
    stage.beats = vec![false, true];
    for restart in 1..=20_u8 {
        let endpoint = stage.raws[0].endpoint.clone();
        // Keep the endpoint, so that the stage still finds the old publisher's events.
        let mut stranger = RawPublisher::new();
        stranger.endpoint = endpoint.clone();
        drop(std::mem::replace(&mut stage.raws[0], stranger));
        stage.until("lost", |stage| stage.lost().len() == usize::from(restart));
        stage.raws[0] = RawPublisher::at(endpoint.as_str());
        stage.until_later(ms(20), "dialled", |stage| {
            stage.raws[1].beacon();
            stage.raws[0].count(1, TOPIC) == 1
        });
        stage.publish(0, &[b"EUR", &[restart]]);
        assert_eq!(stage.became_ready().len(), usize::from(restart));
        let intents = stage.snapshot().intents;
        assert_eq!(intents.iter().map(|each| each.state).collect::<Vec<_>>(), [RouteState::Ready; 2]);
        assert_eq!(stage.snapshot().sources.len(), 2);
    }
    assert!(stage.lost().iter().all(|(_, from, why)| (*from, *why) == (0, LostReason::Transport)));
    assert_eq!(stage.published().len(), 20);
}

/// The publisher counts clients that do not complete ZeroMQ's handshake. Its subscribers still get their
/// records.
#[test]
fn foreign_clients_at_a_publishers_port_are_counted_and_disturb_no_subscriber() {
    let (mut node, endpoint) = publisher_node();
    let healthy = RawSubscriber::new(&endpoint, &[b""], 1_000);
    healthy.join(&mut node, b"join");
    let words: [Vec<u8>; 6] = [
        b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n".to_vec(),
        greeting(),
        [greeting(), ready("PUB", b"")].concat(),
        [greeting(), ready("DEALER", b"")].concat(),
        [greeting(), vec![0xFF; 500]].concat(),
        [&[0x16, 3, 1][..], &[7; 2_000]].concat(),
    ];
    let mut open = Vec::new();
    for knock in 0..300 {
        let mut stream = connect(&endpoint);
        // The publisher may already have closed this connection.
        let _ = stream.write_all(&words[knock % words.len()]);
        open.push(stream);
        if open.len() > 50 {
            drop(open.remove(0));
        }
        let _ = node.pass(ms(100));
        node.engine.outbox().publish(&ticks(), b"t", &[&knock.to_be_bytes()]).unwrap();
        node.flush();
        healthy.up_to(&[b"t".to_vec(), knock.to_be_bytes().to_vec()]);
    }
    drop(open);
    wakeful_testkit::until(&mut [&mut node], "the broken handshakes are counted", |nodes| {
        // Two clients in every six stand still, or close, before they break the handshake. They do not count.
        nodes[0].engine.snapshot().counters.failed_handshakes >= 150
    });
    assert_eq!(node.events(), []);
}

/// A publisher ignores what a subscriber sends apart from subscriptions. An incomplete subscription blocks
/// nothing.
#[test]
fn records_from_a_subscriber_that_are_no_subscriptions_change_nothing() {
    let (mut node, endpoint) = publisher_node();
    let healthy = RawSubscriber::new(&endpoint, &[b""], 1_000);
    healthy.join(&mut node, b"join");
    let said = [
        record(&[b"\x01E", b"more"]),
        record(&[b"\x00never asked"]),
        // The direct transport closes a connection at a message of more than 256 frames.
        record(&vec![&b""[..]; if node.is_direct() { 256 } else { 300 }]),
        record(&[b"\x05"]),
    ];
    let mut stream = connect(&endpoint);
    shake_hands_with(&mut node, &mut stream, "SUB", b"").unwrap();
    stream.write_all(&said.concat()).unwrap();
    stream.write_all(&record(&[b"\x01EUR"])).unwrap();
    stream.write_all(&record(&[b"\x01USD"])[..4]).unwrap();
    let mut answer = [0; 5];
    stream.set_nonblocking(true).unwrap();
    wakeful_testkit::until(&mut [&mut node], "a record for its one filter", |nodes| {
        nodes[0].engine.outbox().publish(&ticks(), b"EUR", &[]).unwrap();
        stream.peek(&mut answer).is_ok_and(|length| length == answer.len())
    });
    stream.set_nonblocking(false).unwrap();
    stream.read_exact(&mut answer).unwrap();
    assert_eq!(&answer, b"\0\x03EUR");
    assert_eq!(node.events(), []);
}
