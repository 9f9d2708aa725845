//! PUB and SUB, as classic fanout uses them.

use zmq::{Context, DONTWAIT, POLLIN, SNDMORE, Socket, SocketType};

use crate::kit::{await_record, bind, endpoint_in, never, recv, send, socket, until};

/// Creates a SUB socket with these prefixes and connects it to `endpoint`.
fn subscriber(context: &Context, endpoint: &str, prefixes: &[&[u8]]) -> Socket {
    let subscriber = socket(context, SocketType::SUB);
    for prefix in prefixes {
        subscriber.set_subscribe(prefix).unwrap();
    }
    subscriber.connect(endpoint).unwrap();
    subscriber
}

/// Publishes `topic` until the subscriber gets a record. Then reads the copies that are left.
fn await_subscription(context: &Context, publisher: &Socket, subscriber: &Socket, topic: &[u8]) {
    until("the subscription is in force", || {
        send(publisher, &[topic, b"first"]).unwrap();
        recv(subscriber)
    });
    read_all(context, subscriber);
}

/// Reads all records that are on their way.
fn read_all(context: &Context, subscriber: &Socket) -> Vec<Vec<Vec<u8>>> {
    let mut all = Vec::new();
    while !never(context, || recv(subscriber).map(|record| all.push(record))) {
        all.extend(std::iter::from_fn(|| recv(subscriber)));
    }
    all
}

// The engine relies on this: the beacon's topic needs its own subscription, and a longer topic that begins
// with it belongs to the application.
#[test]
fn a_subscriber_gets_every_topic_that_begins_with_one_of_its_prefixes_and_no_other() {
    let context = Context::new();
    let publisher = socket(&context, SocketType::PUB);
    let subscriber = subscriber(&context, &bind(&publisher), &[b"\x01ZLF1", b"news"]);
    await_subscription(&context, &publisher, &subscriber, b"news");
    for topic in
        [&b"\x01ZLF1"[..], b"\x01ZLF", b"\x01ZLF1longer", b"new", b"", b"newspaper", b"news", b"NEWS"]
    {
        send(&publisher, &[topic, b"body"]).unwrap();
    }
    for topic in [&b"\x01ZLF1"[..], b"\x01ZLF1longer", b"newspaper", b"news"] {
        assert_eq!(await_record(&subscriber), [topic, b"body"]);
    }
    assert!(never(&context, || recv(&subscriber)));
}

// The engine relies on this: if two filters match a record, the record is not doubled.
#[test]
fn overlapping_prefixes_deliver_a_record_once() {
    let context = Context::new();
    let publisher = socket(&context, SocketType::PUB);
    let subscriber = subscriber(&context, &bind(&publisher), &[b"", b"a", b"ab"]);
    await_subscription(&context, &publisher, &subscriber, b"x");
    send(&publisher, &[b"abc", b"body"]).unwrap();
    assert_eq!(await_record(&subscriber), [b"abc", &b"body"[..]]);
    assert!(never(&context, || recv(&subscriber)));
}

// This is why a publisher is ready only with its first record, and why earlier records may be lost.
#[test]
fn a_record_published_without_a_subscriber_is_lost() {
    let context = Context::new();
    let publisher = socket(&context, SocketType::PUB);
    let endpoint = bind(&publisher);
    assert_eq!(send(&publisher, &[b"news", b"early"]), Ok(()));
    let subscriber = subscriber(&context, &endpoint, &[b"news"]);
    await_subscription(&context, &publisher, &subscriber, b"news");
    send(&publisher, &[b"news", b"late"]).unwrap();
    assert_eq!(await_record(&subscriber)[1], b"late");
}

// The engine relies on this: after it has read ZMQ_EVENTS, beacons and records never get WouldBlock. A slow
// subscriber loses records, and a quick one does not.
#[test]
fn a_publisher_never_blocks_and_drops_records_only_for_the_slow_subscriber() {
    const RECORDS: u32 = 1_000;
    let context = Context::new();
    let publisher = socket(&context, SocketType::PUB);
    publisher.set_sndhwm(10).unwrap();
    let directory = tempfile::tempdir().unwrap();
    let endpoint = endpoint_in(&directory);
    publisher.bind(&endpoint).unwrap();
    let [slow, quick] = [(); 2].map(|()| {
        let subscriber = socket(&context, SocketType::SUB);
        subscriber.set_rcvhwm(10).unwrap();
        subscriber.set_subscribe(b"").unwrap();
        subscriber.connect(&endpoint).unwrap();
        subscriber
    });
    await_subscription(&context, &publisher, &quick, b"");
    await_subscription(&context, &publisher, &slow, b"");
    read_all(&context, &quick);
    for n in 0..RECORDS {
        // Without this call, a busy sender does not notice returned credit. Then the quick subscriber would
        // lose records, too.
        publisher.get_events().unwrap();
        assert_eq!(send(&publisher, &[&n.to_be_bytes(), &[0; 16_384]]), Ok(()));
        // The quick subscriber reads each record before the next one is published.
        assert_eq!(await_record(&quick)[0], n.to_be_bytes());
    }
    // The slow subscriber keeps the first records and loses the rest, including the last one.
    let last = (RECORDS - 1).to_be_bytes();
    let kept = read_all(&context, &slow);
    assert_eq!(kept[0][0], [0; 4]);
    assert!(
        kept.len() < 100 && kept.iter().all(|record| record[0] != last),
        "the slow subscriber kept {}",
        kept.len()
    );
    // After the slow subscriber has read its queue, it gets records again.
    publisher.get_events().unwrap();
    send(&publisher, &[b"again", b""]).unwrap();
    assert_eq!(await_record(&slow)[0], b"again");
}

// This is why the README and `Publisher` warn about filters: libzmq does not bound the filters in one record.
#[test]
fn a_publisher_reads_all_filters_of_one_record_in_one_call_despite_its_high_water_mark() {
    // libzmq checks for commands by itself only after more reads than this.
    const FILTERS: u8 = 90;
    let context = Context::new();
    let publisher = socket(&context, SocketType::XPUB);
    publisher.set_rcvhwm(1).unwrap();
    let subscriber = socket(&context, SocketType::XSUB);
    subscriber.connect(&bind(&publisher)).unwrap();
    subscriber.send(&[1][..], 0).unwrap();
    until("the subscriber is connected", || publisher.recv_bytes(DONTWAIT).ok());
    for number in 0..FILTERS {
        let more = if number + 1 < FILTERS { SNDMORE } else { 0 };
        subscriber.send(&[1, number][..], DONTWAIT | more).unwrap();
    }
    until("the record arrives", || publisher.get_events().unwrap().contains(POLLIN).then_some(()));
    for number in 0..FILTERS {
        assert_eq!(publisher.recv_bytes(DONTWAIT), Ok(vec![1, number]));
    }
    assert!(never(&context, || publisher.recv_bytes(DONTWAIT).ok()));
}
