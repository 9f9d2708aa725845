//! Contract §4 and contract §10, "Fanout", and line 1 of "Failure isolation": how a subscriber treats each of its
//! publishers. The publishers are plain XPUB sockets that send hand-written bytes.

use std::io::Read;
use std::net::TcpListener;
use std::slice::from_ref;
use std::time::Duration;

use wakeful::{
    Counters, Failure, Generation, HostState, LastFailure, LostReason, OwnedEvent, PublisherDescriptor,
    RegisterError, Registration, RouteState, Silence, Subscriber,
};
use wakeful_testkit::fanout::{PAYLOAD, RawPublisher, Record, Stage, TOPIC, ticks};
use wakeful_testkit::{Node, generation, ms, rid, s, until};

const NO_RECORD: LostReason = LostReason::Silence(Silence::NoRecord);

/// The engine opens a socket for each publisher. Each socket subscribes once to the beacon's topic and to
/// each filter. The end of one publisher closes only its own socket. (Fanout 1)
#[test]
fn each_publisher_gets_its_own_sub_socket() {
    let mut stage = Stage::ready(3, &[b"a", b"b", b"a"]);
    for raw in &mut stage.raws {
        let mut asked = raw.hear().to_vec();
        asked.sort();
        assert_eq!(asked, [&b"\x01\x01ZLF1"[..], b"\x01a", b"\x01b"]);
    }
    stage.raws[0].send(&[TOPIC]);
    stage.until("the first publisher's socket closes", |stage| stage.raws[0].count(0, TOPIC) == 1);
    assert_eq!((stage.raws[1].hear().len(), stage.raws[2].hear().len()), (3, 3));
    for other in [1, 2] {
        stage.publish(other, &[b"a"]);
    }
    assert_eq!(stage.published().len(), 2);
}

/// A connection alone does not make a publisher ready, even if it stays up for 19 s. (Fanout 1; contract §5)
#[test]
fn a_connection_alone_makes_no_publisher_ready() {
    let mut stage = Stage::connected(1, &[b""]);
    stage.follow(s(19));
    assert_eq!(stage.diary, []);
    let intents = stage.snapshot().intents;
    assert_eq!(intents.iter().map(|intent| intent.state).collect::<Vec<_>>(), [RouteState::Connecting]);
}

/// The first record makes a publisher ready at once: a beacon, a record that a filter matches, or one that no
/// filter matches. (Fanout 1)
#[test]
fn the_first_record_or_beacon_makes_a_publisher_ready() {
    for (record, delivered) in
        [(&[TOPIC, PAYLOAD][..], 0), (&[b"EUR", b"1.1"], 1), (&[b"EUR"], 1), (&[b"\x01ZLF1+", PAYLOAD], 0)]
    {
        let mut stage = Stage::connected(1, &[b"EUR"]);
        stage.follow(s(3));
        stage.publish(0, record);
        assert_eq!(stage.became_ready(), [(s(3), 0)]);
        assert!(
            matches!(stage.diary[0].1, OwnedEvent::PublisherReady { .. }),
            "the host gets `PublisherReady` before the record"
        );
        assert_eq!((stage.published().len(), stage.diary.len()), (delivered, 1 + delivered));
    }
}

/// A beacon causes no event, no count and no answer. (Fanout 2)
#[test]
fn a_beacon_reaches_no_handler_and_no_metric_and_is_not_answered() {
    let mut stage = Stage::ready(1, &[b""]);
    stage.beats[0] = true;
    stage.follow(s(60));
    assert_eq!(stage.diary, []);
    assert_eq!(stage.snapshot().counters, Counters::default());
    assert_eq!(
        stage.raws[0].hear(),
        [&b"\x01"[..], b"\x01\x01ZLF1"],
        "the engine must send nothing but its subscriptions"
    );
}

/// Returns malformed beacons: exactly the reserved topic, with a wrong frame count or a wrong payload.
fn malformed() -> Vec<Vec<&'static [u8]>> {
    vec![
        vec![TOPIC],
        vec![TOPIC, b""],
        vec![TOPIC, &PAYLOAD[..3]],
        vec![TOPIC, b"\x5A\x46\x01\x02"],
        vec![TOPIC, b"\x5A\x46\x01\x01\x00"],
        vec![TOPIC, TOPIC],
        vec![TOPIC, PAYLOAD, b""],
        vec![TOPIC, PAYLOAD, PAYLOAD],
        vec![TOPIC, b"", PAYLOAD],
        [vec![TOPIC], vec![PAYLOAD; 300]].concat(),
    ]
}

/// A malformed record on the reserved topic is a protocol error. Only its publisher is lost, at once, and its
/// socket is closed. Records before it are delivered. The malformed record and later ones are not. (Fanout 3)
#[test]
fn a_malformed_record_ends_only_its_publisher_at_once() {
    for record in malformed() {
        let mut stage = Stage::ready(2, &[b""]);
        stage.follow(s(2));
        stage.raws[0].send(&[b"before"]);
        stage.raws[0].send(&record);
        stage.raws[0].send(&[b"behind"]);
        stage.raws[0].beacon();
        stage.until("lost", |stage| !stage.lost().is_empty());
        assert_eq!(stage.lost(), [(s(2), 0, LostReason::Protocol)], "{record:?}");
        stage.until("its socket closes", |stage| stage.raws[0].count(0, TOPIC) == 1);
        stage.publish(1, &[b"other"]);
        assert_eq!(stage.published(), [(0, vec![b"before".to_vec()]), (1, vec![b"other".to_vec()])]);
        assert!(!stage.is_ready(0) && stage.is_ready(1));
        let counters = stage.snapshot().counters;
        assert_eq!((counters.protocol_errors, counters.lost_otherwise), (1, 1));
    }
}

/// A malformed record does not count as received, so it makes no publisher ready. (Fanout 3; contract §4)
#[test]
fn a_malformed_record_makes_no_publisher_ready() {
    let mut stage = Stage::connected(1, &[b""]);
    stage.raws[0].send(&[TOPIC, b"no beacon"]);
    stage.until("the attempt fails", |stage| !stage.diary.is_empty());
    assert!(matches!(stage.diary[..], [(_, OwnedEvent::Failed { failure: Failure::Protocol, .. })]));
}

/// A longer topic that begins with the five reserved bytes belongs to the application. It is delivered if a
/// filter matches, and otherwise counted and dropped. It is evidence of its publisher in both cases.
/// (Fanout 3; contract §4)
#[test]
fn a_longer_topic_that_begins_with_the_reserved_bytes_is_not_reserved() {
    let longer = &b"\x01ZLF1 and more"[..];
    for (filter, delivered) in [(&b"\x01ZLF1 "[..], 1), (b"\x01Z", 1), (b"", 1), (b"else", 0)] {
        let mut stage = Stage::ready(1, &[filter]);
        stage.follow(s(14));
        stage.publish(0, &[longer, PAYLOAD]);
        assert_eq!(stage.published().len(), delivered);
        assert_eq!(stage.snapshot().counters.unsubscribed, 1 - delivered as u64);
        stage.follow(s(28));
        assert_eq!(stage.lost(), []);
    }
}

/// A publisher that sends nothing for 15 s of watched time is lost exactly then. The other publishers stay
/// ready, and the host's state does not change. (Failure isolation 1)
#[test]
fn a_silent_publisher_alone_is_lost_after_15_s() {
    let mut stage = Stage::ready(3, &[]);
    stage.beats = vec![true, false, true];
    stage.follow(s(60));
    assert_eq!(stage.lost(), [(s(15), 1, NO_RECORD)]);
    assert!(stage.is_ready(0) && !stage.is_ready(1) && stage.is_ready(2));
    assert_eq!(stage.snapshot().host, HostState::Serving);
    assert_eq!(stage.snapshot().counters.lost_silence, 1);
}

/// Each valid record gives its publisher another 15 s: a beacon, and a record with or without a matching
/// filter. (Fanout 1; contract §4)
#[test]
fn each_valid_record_moves_the_deadline() {
    for record in [&[TOPIC, PAYLOAD][..], &[b"EUR", b"1.1"], &[b"\x01ZLF1+"]] {
        let mut stage = Stage::ready(2, &[b"EUR"]);
        stage.follow(ms(9_700));
        stage.publish(0, record);
        stage.follow(s(30));
        assert_eq!(stage.lost(), [(s(15), 1, NO_RECORD), (ms(24_700), 0, NO_RECORD)]);
    }
}

/// If no first record comes within 20 s of watched time, the engine dials the publisher again. The host gets
/// `Failed`, not a loss. (Fanout 1)
#[test]
fn a_publisher_without_a_first_record_is_dialled_again_after_20_s() {
    let mut stage = Stage::connected(1, &[]);
    stage.follow(ms(19_999));
    assert_eq!(stage.diary, []);
    stage.follow(s(20));
    assert!(
        matches!(stage.diary[..], [(at, OwnedEvent::Failed { failure: Failure::TimedOut, .. })] if at == s(20))
    );
    stage.until_later(ms(5), "another socket", |stage| stage.raws[0].count(1, TOPIC) == 2);
    assert_eq!(stage.became_ready(), []);
    stage.beacon(0);
    assert!(stage.is_ready(0));
}

/// A publisher that disconnects is lost at once, without waiting for the deadline. (Fanout 1; contract §5)
#[test]
fn a_publisher_that_disconnects_is_lost_at_once() {
    let mut stage = Stage::ready(2, &[b""]);
    stage.follow(s(1));
    stage.raws[0].send(&[b"last words"]);
    let endpoint = stage.raws[0].endpoint.clone();
    let gone = std::mem::replace(&mut stage.raws[0], RawPublisher::new());
    drop(gone);
    stage.raws[0].endpoint = endpoint;
    stage.until("lost", |stage| !stage.lost().is_empty());
    assert_eq!(stage.lost(), [(s(1), 0, LostReason::Transport)]);
    assert!(stage.is_ready(1));
}

/// After a loss the engine dials a new socket. The publisher is ready again only with the first record on
/// that socket. (Fanout 1; contract §6)
#[test]
fn a_lost_publisher_is_ready_again_only_on_the_first_record_of_a_new_socket() {
    let mut stage = Stage::ready(1, &[b"a"]);
    stage.follow(s(15));
    assert_eq!(stage.lost(), [(s(15), 0, NO_RECORD)]);
    stage.until_later(ms(5), "another socket", |stage| stage.raws[0].count(1, TOPIC) == 2);
    stage.until("the new socket has the filters, too", |stage| stage.raws[0].count(1, b"a") == 2);
    stage.follow(stage.elapsed() + s(5));
    assert!(stage.became_ready().is_empty() && !stage.is_ready(0));
    assert_eq!(stage.snapshot().intents[0].state, RouteState::Reconnecting);
    stage.publish(0, &[b"again"]);
    assert_eq!(stage.became_ready().len(), 1);
    assert_eq!(stage.published(), [(0, vec![b"again".to_vec()])]);
}

/// The host can add and remove filters at any time. The change applies to present publishers and to later
/// ones. (Fanout 1)
#[test]
fn filter_changes_apply_to_present_and_future_publishers() {
    let mut stage = Stage::ready(2, &[b"old"]);
    let mut outbox = stage.node.engine.outbox();
    assert_eq!(outbox.add_filter(&ticks(), b"new"), Ok(true));
    assert_eq!(outbox.add_filter(&ticks(), b"new"), Ok(false));
    assert_eq!(outbox.remove_filter(&ticks(), b"old"), Ok(true));
    assert_eq!(outbox.remove_filter(&ticks(), b"old"), Ok(false));
    drop(outbox);
    stage.until("both publishers get the filters", |stage| {
        stage.raws.iter_mut().all(|raw| raw.count(1, b"new") == 1 && raw.count(0, b"old") == 1)
    });
    // The second publisher is dialled again after the change.
    stage.raws[1].send(&[TOPIC]);
    stage.until_later(ms(5), "another socket", |stage| stage.raws[1].count(1, b"new") == 2);
    assert_eq!(stage.raws[1].count(1, b"old"), 1);
    for publisher in [0, 1] {
        stage.raws[publisher].send(&[b"old tick"]);
        stage.publish(publisher, &[b"new tick"]);
    }
    let new = vec![b"new tick".to_vec()];
    assert_eq!(stage.published(), [(0, new.clone()), (1, new)]);
}

/// Every record that is published after `PublisherReady` arrives whole and in order. (Fanout 1)
#[test]
fn records_arrive_whole_and_in_order_after_ready() {
    let mut stage = Stage::ready(1, &[b""]);
    let records: Vec<Record> =
        (0..500_u32).map(|n| vec![n.to_be_bytes().to_vec(), vec![7; n as usize], Vec::new()]).collect();
    for record in &records {
        stage.raws[0].send(&record.iter().map(Vec::as_slice).collect::<Vec<_>>());
    }
    stage.until("all records arrive", |stage| stage.published().len() == records.len());
    assert!(stage.published().iter().map(|(_, record)| record).eq(&records));
}

fn described(raw: &RawPublisher, name: &str, number: u64) -> PublisherDescriptor {
    PublisherDescriptor { endpoint: raw.endpoint.clone(), rid: rid(name), generation: generation(number) }
}

/// Creates a stage whose publishers are known by descriptor. The first beacon of each has arrived.
fn described_stage(publishers: usize) -> (Stage, Vec<PublisherDescriptor>) {
    let raws: Vec<_> = (0..publishers).map(|_| RawPublisher::new()).collect();
    let descriptors: Vec<_> =
        raws.iter().enumerate().map(|(n, raw)| described(raw, &format!("p{n}"), 1)).collect();
    let options = descriptors.iter().cloned().fold(Subscriber::new(ticks()), Subscriber::described_publisher);
    let mut stage = Stage::of(raws, options.filter(b""));
    for publisher in 0..publishers {
        stage.beacon(publisher);
    }
    (stage, descriptors)
}

/// Lists the lost publishers: RID, generation and reason.
fn retired(stage: &Stage) -> Vec<(String, Option<Generation>, LostReason)> {
    let lost = |(_, event): &(Duration, OwnedEvent)| match event {
        OwnedEvent::PublisherLost { publisher, reason } => {
            Some((publisher.rid().unwrap().to_string(), publisher.generation(), *reason))
        }
        _ => None,
    };
    stage.diary.iter().filter_map(lost).collect()
}

/// A new snapshot of descriptors ends the publishers that it leaves out and dials the new ones. The others
/// are not disturbed. (Fanout 1)
#[test]
fn replaced_descriptors_leave_the_others_alone() {
    let (mut stage, mut descriptors) = described_stage(2);
    assert_eq!(stage.became_ready().len(), 2);
    let OwnedEvent::PublisherReady { publisher } = &stage.diary[0].1 else { panic!("{:?}", stage.diary) };
    assert_eq!((publisher.rid(), publisher.generation()), (Some(&rid("p0")), Some(generation(1))));

    stage.node.engine.outbox().set_publisher_descriptors(&ticks(), &descriptors).unwrap();
    stage.follow(stage.elapsed() + s(1));
    assert_eq!(retired(&stage), [], "the same snapshot must change nothing");

    stage.raws.push(RawPublisher::new());
    stage.beats.push(false);
    descriptors[0] = described(&stage.raws[2], "p2", 1);
    stage.node.engine.outbox().set_publisher_descriptors(&ticks(), &descriptors).unwrap();
    let Stage { node, raws, .. } = &mut stage;
    raws[2].subscribed(node, 1, ms(5));
    stage.beacon(2);
    assert_eq!(retired(&stage), [("p0".to_owned(), Some(generation(1)), LostReason::Retired)]);
    let mut ready: Vec<_> = stage.snapshot().sources.iter().map(|each| each.source.clone()).collect();
    ready.sort_by_key(|source| source.rid().map(ToString::to_string));
    assert_eq!(
        ready.iter().map(|publisher| publisher.endpoint()).collect::<Vec<_>>(),
        [&stage.raws[1].endpoint, &stage.raws[2].endpoint]
    );
    stage.until("the first publisher's socket closes", |stage| stage.raws[0].count(0, TOPIC) == 1);
    assert_eq!(stage.raws[1].hear().len(), 2, "the second publisher must not be dialled again");
    assert_eq!(stage.snapshot().intents.len(), 2);
}

/// A publisher with another generation at the same endpoint is another publisher, whether the number is
/// higher or lower. The old one is lost. The new one becomes ready with its own first record. (Fanout 1; contract §6)
#[test]
fn another_generation_is_another_publisher() {
    let (mut stage, _) = described_stage(1);
    let numbers = [1, 1_000, 999, 2];
    for number in &numbers[1..] {
        let before = stage.raws[0].count(1, TOPIC);
        let descriptor = described(&stage.raws[0], "p0", *number);
        stage.node.engine.outbox().set_publisher_descriptors(&ticks(), &[descriptor]).unwrap();
        stage.until_later(ms(5), "another socket", |stage| stage.raws[0].count(1, TOPIC) > before);
        assert!(stage.snapshot().sources.is_empty());
        stage.beacon(0);
        assert_eq!(stage.source(0).unwrap().source.generation(), Some(generation(*number)));
    }
    let lost =
        numbers[..3].iter().map(|before| ("p0".to_owned(), Some(generation(*before)), LostReason::Retired));
    assert_eq!(retired(&stage), lost.collect::<Vec<_>>());
}

/// What a host does before it sets its last list of publishers.
#[derive(Clone, Copy)]
enum First<'a> {
    Nothing,
    /// It sets another list, and makes this many turns.
    List(&'a [PublisherDescriptor], usize),
    /// It unregisters its subscriber and registers it again.
    RegisterAgain,
}

/// A new socket for the same endpoint or the same publisher waits until the old socket is physically closed
/// (contract §5). The cases: the publisher has another generation or another endpoint; the host removes the
/// publisher, or its whole subscriber, and names it again at once; a publisher moves to or from another one's
/// endpoint. (Fanout 1; contract §5)
#[test]
fn a_new_socket_waits_for_the_physical_close_of_the_old_one() {
    let listeners = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    for listener in &listeners {
        listener.set_nonblocking(true).unwrap();
    }
    let descriptor = |listener: usize, number| PublisherDescriptor {
        endpoint: format!("tcp://{}", listeners[listener].local_addr().unwrap()).parse().unwrap(),
        rid: rid("p"),
        generation: generation(number),
    };
    let (old, newer, moved) = (descriptor(0, 1), descriptor(0, 2), descriptor(1, 1));
    let and_another = [moved.clone(), PublisherDescriptor { rid: rid("q"), ..old.clone() }];
    let before_another = [old.clone(), PublisherDescriptor { rid: rid("q"), ..moved.clone() }];
    let accepted = |node: &mut Node, listener: usize| {
        let mut stream = None;
        until(&mut [node], "dialled", |nodes| {
            nodes[0].now += ms(5);
            stream = listeners[listener].accept().ok();
            stream.is_some()
        });
        stream.unwrap().0
    };
    let (old_only, moved_only) = (from_ref(&old), from_ref(&moved));
    let subscriber = || Subscriber::new(ticks()).filters_later().described_publisher(old.clone());
    // Each case has a first step, then the last list, and the listener where the last publisher of that list is.
    for (first_step, last_list, wanted) in [
        (First::Nothing, from_ref(&newer), 0),
        (First::Nothing, moved_only, 1),
        (First::List(&[], 0), old_only, 0),
        (First::List(&[], 1), old_only, 0),
        (First::List(&[], 2), old_only, 0),
        (First::List(&before_another, 0), moved_only, 1),
        // From here on, connections wait at the second listener that this test never accepts.
        (First::List(moved_only, 0), &and_another[..], 0),
        (First::List(moved_only, 1), &and_another[..], 0),
        (First::RegisterAgain, old_only, 0),
    ] {
        let waits_in_a_round = |_| {
            let mut node = Node::new();
            node.engine.subscribe(subscriber()).unwrap();
            let mut first = accepted(&mut node, 0);
            match first_step {
                First::Nothing => {}
                First::List(list, turns) => {
                    node.engine.outbox().set_publisher_descriptors(&ticks(), list).unwrap();
                    (0..turns).for_each(|_| _ = node.turn());
                }
                First::RegisterAgain => {
                    node.engine.unregister(&Registration::Subscriber(ticks())).unwrap();
                    node.engine.subscribe(subscriber()).unwrap();
                }
            }
            node.engine.outbox().set_publisher_descriptors(&ticks(), last_list).unwrap();
            // The first turn closes the old socket, if it is still open. The attempt is due in the second
            // turn at the latest.
            let _ = node.turn();
            let _ = node.pass(ms(200));
            let endpoint = &last_list.last().unwrap().endpoint;
            let intents = node.engine.snapshot().intents;
            let waits = intents.iter().any(|each| each.endpoint == *endpoint && each.next_attempt.is_some());
            let _second = accepted(&mut node, wanted);
            // On loopback, the earlier close arrives before the later connection. So the old stream can be
            // read to its end without waiting.
            first.set_nonblocking(true).unwrap();
            first.read_to_end(&mut Vec::new()).expect("the old socket must be closed first");
            assert!(node.events().is_empty(), "a publisher that was never ready must cause no event");
            // The direct transport closes this socket within the call, so no attempt has to wait.
            waits || node.is_direct()
        };
        // libzmq closes a socket on its own threads. In some rounds the socket is closed before the attempt
        // is due, and the attempt need not wait.
        assert!((0..500).any(waits_in_a_round), "no attempt waited for the physical close");
    }
}

/// The snapshot shows each publisher's state and last failure. It distinguishes silence, a transport loss, a
/// protocol error, and failed attempts. (Failure isolation 1; contract §9)
#[test]
fn the_snapshot_shows_each_publishers_state_and_last_failure() {
    let mut node = Node::new();
    let raws: Vec<_> = (0..3).map(|_| RawPublisher::new()).collect();
    let options = raws.iter().fold(Subscriber::new(ticks()).filters_later(), |options, raw| {
        options.publisher(raw.endpoint.clone())
    });
    node.engine.subscribe(options).unwrap();
    let of = |node: &Node, raw: &RawPublisher| {
        let intents = node.engine.snapshot().intents;
        let intent = intents.into_iter().find(|each| each.endpoint == raw.endpoint).unwrap();
        (intent.state, intent.last_failure)
    };
    assert!(raws.iter().all(|raw| of(&node, raw) == (RouteState::Configured, None)));
    let mut stage = Stage::with(node, raws);
    assert!(stage.raws.iter().all(|raw| of(&stage.node, raw) == (RouteState::Connecting, None)));
    for publisher in 0..3 {
        stage.beacon(publisher);
        assert_eq!(of(&stage.node, &stage.raws[publisher]), (RouteState::Ready, None));
        assert_eq!(stage.source(publisher).unwrap().last_received, Some(Duration::ZERO));
    }

    let lost = |reason| (RouteState::Reconnecting, Some(LastFailure::Lost(reason)));
    stage.raws[0].send(&[TOPIC]);
    stage.until("lost", |stage| stage.lost().len() == 1);
    assert_eq!(of(&stage.node, &stage.raws[0]), lost(LostReason::Protocol));
    let endpoint = stage.raws[1].endpoint.clone();
    drop(std::mem::replace(&mut stage.raws[1], RawPublisher::new()));
    stage.raws[1].endpoint = endpoint;
    stage.until("lost", |stage| stage.lost().len() == 2);
    assert_eq!(of(&stage.node, &stage.raws[1]), lost(LostReason::Transport));
    stage.follow(s(15));
    assert_eq!(of(&stage.node, &stage.raws[2]), lost(NO_RECORD));
    assert!(stage.snapshot().sources.is_empty());

    let failed = |failure| (RouteState::Reconnecting, Some(LastFailure::Failed(failure)));
    stage.until_later(ms(100), "one attempt times out, and one finds no listener", |stage| {
        of(&stage.node, &stage.raws[0]) == failed(Failure::TimedOut)
            && of(&stage.node, &stage.raws[1]) == failed(Failure::Unreachable)
    });
    let counters = stage.snapshot().counters;
    let ends = (counters.lost_transport, counters.lost_silence, counters.lost_otherwise);
    assert_eq!((ends, counters.protocol_errors), ((1, 1, 1), 1));
    assert_eq!((stage.snapshot().host, stage.snapshot().connections.len()), (HostState::Serving, 0));
}

/// A channel has fixed endpoints or descriptors, never both. A call that would mix them is refused and
/// changes nothing. (Fanout 1; contract §4)
#[test]
fn fixed_endpoints_and_descriptors_do_not_mix() {
    let mixed = Err(RegisterError::MixedSources { channel: ticks() });
    let mut stage = Stage::ready(1, &[]);
    let raw = RawPublisher::new();
    let descriptor = described(&raw, "p", 1);
    let pushed = stage.node.engine.outbox().set_publisher_descriptors(&ticks(), from_ref(&descriptor));
    assert_eq!(pushed, mixed);
    assert_eq!(stage.node.engine.outbox().set_publisher_descriptors(&ticks(), &[]), mixed);
    stage.turn();
    assert!(stage.is_ready(0));

    let mut node = Node::new();
    let options = Subscriber::new(ticks()).filters_later().publisher(stage.raws[0].endpoint.clone());
    assert_eq!(node.engine.subscribe(options.described_publisher(descriptor.clone())), mixed);
    assert!(node.engine.snapshot().intents.is_empty());

    // The first list of a subscriber without publishers decides, whatever an earlier subscriber had.
    for has_endpoints in [true, false] {
        let mut node = Node::new();
        node.engine
            .subscribe(Subscriber::new(ticks()).filters_later().described_publisher(descriptor.clone()))
            .unwrap();
        node.engine.unregister(&Registration::Subscriber(ticks())).unwrap();
        node.engine.subscribe(Subscriber::new(ticks()).filters_later()).unwrap();
        let mut outbox = node.engine.outbox();
        if has_endpoints {
            outbox.set_publisher_endpoints(&ticks(), from_ref(&raw.endpoint)).unwrap();
            assert_eq!(outbox.set_publisher_descriptors(&ticks(), &[]), mixed);
        } else {
            outbox.set_publisher_descriptors(&ticks(), &[]).unwrap();
            assert_eq!(outbox.set_publisher_endpoints(&ticks(), from_ref(&raw.endpoint)), mixed);
        }
    }
}
