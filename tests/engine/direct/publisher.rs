//! A publisher on the direct transport knows each of its subscribers.

use wakeful::{Endpoint, OwnedEvent, Publisher, Subscriber, SubscriberStatus};
use wakeful_testkit::fanout::{TOPIC, WithQueue, published, ticks};
use wakeful_testkit::stream::STEP;
use wakeful_testkit::zmtp::record;
use wakeful_testkit::{Node, any, arrive, claim, ms, s, seeded, transport, until};

use super::{Wire, node_with};

fn publisher(with: impl FnOnce(Publisher) -> Publisher) -> (Node, Endpoint) {
    let mut node = node_with(seeded());
    let bound = node.engine.bind_publisher(with(Publisher::new(ticks(), any()))).unwrap();
    claim(bound.as_str());
    (node, Endpoint::try_from(&bound).unwrap())
}

fn filter(is_wanted: bool, prefix: &[u8]) -> Vec<u8> {
    record(&[&[&[is_wanted.into()], prefix].concat()])
}

fn subscribers(node: &Node) -> Vec<SubscriberStatus> {
    node.engine.snapshot().subscribers
}

fn until_filters(node: &mut Node, filters: &[usize]) {
    until(&mut [node], "the filters", |nodes| subscribers(nodes[0]).iter().map(|it| &it.filters).eq(filters));
}

/// Contract §7: no timer remains after a stop.
#[test]
fn a_publisher_that_stops_while_it_waits_for_filters_has_no_turn_due() {
    let (mut node, at) = publisher(|it| it);
    let wire = Wire::met(&mut node, &at, "SUB");
    until_filters(&mut node, &[0]);
    drop(wire);
    node.engine.stop(&mut node.inbox);
    assert_eq!(node.engine.next_due(), None);
}

#[test]
fn each_record_is_either_delivered_or_counted_as_dropped_for_each_subscriber() {
    const RECORDS: usize = 3000;
    let (mut node, at) = publisher(|it| it.with_queue(50, 8_000).on(wakeful::Transport::Direct));
    let mut wires = [&b"t"[..], b"t", b"t1"].map(|prefix| {
        let mut wire = Wire::met(&mut node, &at, "SUB");
        wire.write(&mut node, &filter(true, prefix));
        wire
    });
    until_filters(&mut node, &[1; 3]);
    let numbers = |wire: &mut Wire| -> Vec<usize> {
        let messages = wire.read().messages(usize::MAX);
        assert!(messages.iter().all(|it| it[1] == it[1][..8].repeat(1000)), "a record is damaged");
        messages.iter().map(|it| usize::from_be_bytes(it[1][..8].try_into().unwrap())).collect()
    };
    let (mut came, mut queued_max) = ([const { Vec::new() }; 3], [0; 3]);
    for burst in 0..RECORDS / 10 {
        let mut outbox = node.engine.outbox();
        for number in 10 * burst..10 * burst + 10 {
            outbox
                .publish(&ticks(), &[b't', b'0' + number as u8 % 2], &[&number.to_be_bytes().repeat(1000)])
                .unwrap();
        }
        drop(outbox);
        until(&mut [&mut node], "the fast subscriber", |_| {
            came[0].extend(numbers(&mut wires[0]));
            came[0].len() == 10 * burst + 10
        });
        // TCP's timers can make room in a full socket at any time, so a queue need not be full after the last burst.
        for (max, subscriber) in queued_max.iter_mut().zip(subscribers(&node)) {
            *max = subscriber.queued.max(*max);
        }
    }
    let counts = subscribers(&node);
    assert_eq!(queued_max, [0, 100, 100]);
    assert_eq!(counts.iter().map(|it| it.dropped > 0).collect::<Vec<_>>(), [false, true, true]);
    assert_eq!(node.engine.snapshot().topologies[0].dropped, Some(counts[1].dropped + counts[2].dropped));
    let series = format!("}} {}", counts[1].dropped + counts[2].dropped);
    let metrics = node.engine.metrics().to_string();
    assert!(
        metrics.lines().any(|it| it.starts_with("wakeful_published_dropped_total{") && it.ends_with(&series))
    );
    for (slow, wanted) in [(1, RECORDS), (2, RECORDS / 2)] {
        until(&mut [&mut node], "the rest", |_| {
            came[slow].extend(numbers(&mut wires[slow]));
            came[slow].len() + counts[slow].dropped as usize == wanted
        });
        assert!(came[slow].is_sorted_by(|one, next| one < next));
    }
    assert!(
        came[2].iter().all(|number| number % 2 == 1) && subscribers(&node).iter().all(|it| it.queued == 0)
    );
}

#[test]
#[ignore = "computes long"]
fn a_subscriber_with_20000_filters_is_reported_within_2_s_at_60_hz_and_only_when_all_have_arrived() {
    // One step takes many filters, so it needs far more than the default time.
    wakeful_testkit::clock::set_tick(ms(1) / 10);
    for transport in transport::BOTH {
        let (mut source, at) = publisher(Publisher::report_subscribers);
        transport::pin(transport);
        let (mut sink, name) = (Node::new(), |number: u32| format!("topic-{number:05}"));
        let subscriber =
            (0..20_000).fold(Subscriber::new(ticks()), |it, number| it.filter(name(number).as_bytes()));
        sink.engine.subscribe(subscriber.publisher(at)).unwrap();
        let mut steps = 0;
        while !source.events().iter().any(|event| matches!(event, OwnedEvent::Subscribers { count: 1, .. })) {
            let _ = sink.pass(STEP);
            arrive();
            let _ = source.pass(STEP);
            steps += 1;
            assert!(steps < 120, "{transport:?}: {:?}", subscribers(&source));
        }
        assert!(steps > 5, "a turn takes only a part of the filters");
        source.engine.publish(&ticks(), name(19_999).as_bytes(), &[]).unwrap();
        source.flush();
        until(&mut [&mut sink], "the record", |nodes| !published(&nodes[0].events()).is_empty());
        drop(sink);
        until(&mut [&mut source], "the end", |nodes| nodes[0].engine.snapshot().topologies[0].ready == 0);
    }
}

#[test]
fn a_foreign_subscriber_counts_at_the_beacons_filter_or_when_its_filters_have_rested() {
    let (mut node, at) = publisher(|it| it);
    let mut wires = [(); 3].map(|()| Wire::met(&mut node, &at, "SUB"));
    wires[0].write(&mut node, &[filter(true, b"a"), filter(true, TOPIC)].concat());
    wires[1].write(&mut node, &[filter(true, TOPIC), filter(true, b"a")].concat());
    until_filters(&mut node, &[1, 1, 0]);
    for (millis, count) in [(99, 1), (1, 2), (950, 2), (949, 2), (1, 3)] {
        let _ = node.pass(ms(millis));
        assert_eq!(node.engine.snapshot().topologies[0].ready, count);
    }
}

#[test]
fn filters_are_a_set_in_both_forms_and_a_record_comes_once() {
    let (mut node, at) = publisher(|it| it);
    let mut wire = Wire::met(&mut node, &at, "SUB");
    let (subscribe, cancel) = (b"\x04\x0b\x09SUBSCRIBEa".to_vec(), b"\x04\x08\x06CANCELa".to_vec());
    let steps = [
        (
            [subscribe, filter(true, b"a"), filter(true, b"ab"), filter(true, b"z")].concat(),
            3,
            &["a", "ab", "z"][..],
        ),
        (cancel, 2, &["ab", "z"]),
        ([filter(false, b"ab"), filter(false, b"never")].concat(), 1, &["z"]),
    ];
    for (said, filters, wanted) in steps {
        wire.write(&mut node, &said);
        until_filters(&mut node, &[filters]);
        for topic in ["a", "ab", "b", "z"] {
            node.engine.publish(&ticks(), topic.as_bytes(), &[]).unwrap();
        }
        for topic in wanted {
            assert_eq!(wire.next(&mut node), [topic.as_bytes()]);
        }
    }
}

#[test]
fn a_subscriber_with_too_many_filters_is_closed_alone() {
    let (mut node, at) = publisher(|it| it.filters_max(3));
    let mut wires = [(); 2].map(|()| Wire::met(&mut node, &at, "SUB"));
    for wire in &mut wires {
        wire.write(&mut node, &[&b"a"[..], b"b", b"c", TOPIC].map(|prefix| filter(true, prefix)).concat());
    }
    until_filters(&mut node, &[3, 3]);
    wires[0].write(&mut node, &filter(true, b"d"));
    wires[0].await_end(&mut node);
    node.engine.publish(&ticks(), b"c", &[]).unwrap();
    assert_eq!(wires[1].next(&mut node), [b"c"]);
    until_filters(&mut node, &[3]);
    wires[1].stream.shutdown(std::net::Shutdown::Both).unwrap();
    until_filters(&mut node, &[]);
    assert_eq!(node.engine.snapshot().counters.protocol_errors, 1);
    assert!(
        node.engine.bind_publisher(Publisher::new("other".parse().unwrap(), any()).filters_max(0)).is_err()
    );
}

fn many_filters(count: u32) -> Vec<u8> {
    (0..count).flat_map(|number| filter(true, &number.to_be_bytes())).collect()
}

#[test]
#[ignore = "computes long"]
fn a_crowd_counts_only_when_its_filters_are_read_and_delays_no_handshake() {
    let (mut node, at) = publisher(|it| it);
    let front =
        node.serve(wakeful::Server::new(wakeful_testkit::channel(), wakeful_testkit::rid("server"), any()));
    let mut wires: Vec<Wire> = (0..30).map(|_| Wire::met(&mut node, &at, "SUB")).collect();
    for _ in 0..3 {
        let _ = node.pass(ms(650));
    }
    let said = [many_filters(4_000), filter(true, TOPIC)].concat();
    assert!(wires.iter_mut().all(|wire| wire.offer(&said) == Some(said.len())));
    // Each step takes many filters.
    wakeful_testkit::clock::set_tick(ms(1) / 10);
    let _client = Wire::ready(&mut node, &front, "client");
    assert!(subscribers(&node).iter().all(|it| it.filters < 4_000), "the client has waited for the filters");
    until(&mut [&mut node], "all subscribers", |nodes| {
        nodes[0].now += ms(5);
        let complete = subscribers(nodes[0]).iter().filter(|it| it.filters == 4_000).count();
        let counted = nodes[0].engine.snapshot().topologies[0].ready;
        assert!(counted <= complete, "{counted} count, {complete} have their filters");
        counted == 30
    });
}

#[test]
fn a_publisher_knows_whom_a_topic_reaches_and_whether_its_last_records_were_read() {
    let (mut node, at) = publisher(|it| it);
    let [unread, other] = [&b"t"[..], b"other"].map(|prefix| {
        let mut wire = Wire::met(&mut node, &at, "SUB");
        wire.write(&mut node, &filter(true, prefix));
        wire
    });
    until_filters(&mut node, &[1; 2]);
    let reach =
        |node: &Node, topic| node.engine.reach(&ticks(), topic).map(|it| (it.subscribers, it.queued > 0));
    assert_eq!([reach(&node, b"t1"), reach(&node, b"none")], [Some((1, false)), Some((0, false))]);
    for _ in 0..500 {
        node.engine.publish(&ticks(), b"t1", &[&[0; 30_000]]).unwrap();
    }
    assert_eq!([reach(&node, b"t1"), reach(&node, b"other")], [Some((1, true)), Some((1, false))]);

    node.engine.drain(node.now + s(3_600)).unwrap();
    node.engine.unregister(&wakeful::Registration::Publisher(ticks())).unwrap();
    assert_eq!(reach(&node, b"t1"), None);
    drop(unread);
    until(&mut [&mut node], "the reset", |nodes| nodes[0].engine.sockets().reset == 1);
    assert!(node.engine.sockets().open > 0);
    drop(other);
    until(&mut [&mut node], "the last close", |nodes| nodes[0].engine.sockets().open == 0);
}

#[test]
fn a_reset_counts_also_if_a_write_or_the_close_meets_it_before_the_poller() {
    for publishes in [false, true] {
        let (mut node, at) = publisher(|it| it);
        let mut unread = Wire::met(&mut node, &at, "SUB");
        unread.write(&mut node, &filter(true, b"t"));
        until_filters(&mut node, &[1]);
        node.engine.publish(&ticks(), b"t", &[b"unread"]).unwrap();
        node.flush();
        arrive();
        drop(unread);
        arrive();
        if publishes {
            node.engine.publish(&ticks(), b"t", &[b"late"]).unwrap();
        }
        node.engine.unregister(&wakeful::Registration::Publisher(ticks())).unwrap();
        until(&mut [&mut node], "the last close", |nodes| nodes[0].engine.sockets().open == 0);
        assert_eq!(node.engine.sockets().reset, 1);
    }
}
