//! Two ends on the direct transport agree on numbering, so a feed reports its losses with nothing set.
//! `direct/agreement.rs` has the bytes.

use std::collections::BTreeMap;

use wakeful::{
    Endpoint, Event, Failure, OwnedEvent, Publisher, RegisterError, RejectReason, SendError, Subscriber,
    TOPIC_BYTES_MAX, TOPICS_MAX, Transport, host_fn,
};
use wakeful_testkit::mesh::named;
use wakeful_testkit::openmetrics::Exposed;
use wakeful_testkit::proxy::Proxy;
use wakeful_testkit::{Node, any, any_path, channel, claim, ms, pass_all, s, settle, until};

use super::{node, node_with};
use crate::numbered::{expect, hear, publish, story};

/// The topic of a publisher's own envelopes.
const STATUS: &[u8] = b"\x01ZLF1N";

/// Only the buffers of a path stay full while nobody reads.
fn publisher() -> Publisher {
    Publisher::new(channel(), any_path())
}

fn subscriber() -> Subscriber {
    Subscriber::new(channel()).filter(b"")
}

fn on(transport: Transport) -> Node {
    node_with(|builder| builder.transport(transport))
}

fn bind(mut node: Node, publisher: Publisher) -> (Node, Endpoint) {
    let bound = node.engine.bind_publisher(publisher).unwrap();
    claim(bound.as_str());
    (node, Endpoint::try_from(&bound).unwrap())
}

fn dial(mut node: Node, subscriber: Subscriber, at: &Endpoint) -> Node {
    node.engine.subscribe(subscriber.publisher(at.clone())).unwrap();
    node
}

fn feed(publisher: Publisher, subscriber: Subscriber) -> (Node, Node) {
    let (mut source, at) = bind(node(), publisher);
    let mut sink = dial(node(), subscriber, &at);
    expect(&mut source, &mut sink, &["ready"]);
    settle(&mut [&mut source, &mut sink]);
    (source, sink)
}

fn dropped(source: &Node) -> u64 {
    source.engine.snapshot().counters.published_dropped
}

/// Publishes on the topic "flood" until the queue drops, and returns how many records that took.
fn overflow(source: &mut Node) -> u64 {
    let (before, text) = (dropped(source), "x".repeat(100_000));
    let has_dropped = |_: &u64| {
        publish(source, "flood", &text);
        dropped(source) > before
    };
    (1..1_000).find(has_dropped).unwrap()
}

/// What a subscriber has got of one topic.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
struct Account {
    numbered: u64,
    unnumbered: u64,
    missed: u64,
}

/// Turns both ends until this many records are delivered or missed, and checks that nothing more comes. No virtual time
/// passes, so no beacon helps.
fn accounts(source: &mut Node, sink: &mut Node, records: u64) -> BTreeMap<Vec<u8>, Account> {
    let (mut accounts, mut sum) = (BTreeMap::<_, Account>::new(), 0);
    until(&mut [source], "each record or its gap", |_| {
        let mut host = host_fn(|event, _| match event {
            Event::Published { topic, sequence, .. } => {
                let account = accounts.entry(topic.to_vec()).or_default();
                *if sequence.is_some() { &mut account.numbered } else { &mut account.unnumbered } += 1;
                sum += 1;
            }
            Event::Gap { topic, missed, .. } => {
                accounts.entry(topic.to_vec()).or_default().missed += missed;
                sum += missed;
            }
            other => panic!("{other:?}"),
        });
        while sink.engine.turn_at(sink.now, &mut host).work_left {}
        sum >= records
    });
    settle(&mut [source, sink]);
    assert_eq!((sum, story(sink)), (records, vec![]));
    accounts
}

/// Turns both ends until the subscriber's first event, which must be a failure.
fn failure(source: &mut Node, sink: &mut Node) -> Failure {
    until(&mut [sink, source], "a failure", |nodes| {
        nodes[1].now += ms(15);
        !nodes[0].inbox.events.is_empty()
    });
    match sink.events()[..] {
        [OwnedEvent::Failed { failure, .. }] => failure,
        ref other => panic!("{other:?}"),
    }
}

// ---- Nothing is set ----

#[test]
fn the_records_and_gaps_of_a_slow_subscriber_add_up() {
    const RECORDS: u64 = 100_000;
    const TOPICS: u64 = 100;
    let (mut source, mut sink) = feed(publisher(), subscriber());
    for number in 0..RECORDS {
        source.engine.publish(&channel(), &[(number % TOPICS) as u8], &[&[0; 1_000]]).unwrap();
    }
    let accounts = accounts(&mut source, &mut sink, RECORDS);
    assert!(accounts.values().all(|it| it.missed > 0 && it.numbered + it.missed == RECORDS / TOPICS));
    assert_eq!(sink.engine.snapshot().counters.published_missed, dropped(&source));
}

#[test]
fn a_publisher_is_ready_at_once_and_each_record_carries_its_sequence() {
    let (mut source, at) = bind(node(), publisher());
    publish(&mut source, "t", "before the subscriber");
    let mut sink = dial(node(), subscriber(), &at);
    settle(&mut [&mut source, &mut sink]);
    assert!(
        matches!(&sink.events()[..], [OwnedEvent::PublisherReady { publisher }] if publisher.reports_gaps())
    );
    for (topic, number) in [("t", 2), ("u", 1), ("t", 3)] {
        publish(&mut source, topic, "x");
        settle(&mut [&mut source, &mut sink]);
        let [OwnedEvent::Published { sequence, .. }] = sink.events()[..] else { panic!() };
        assert_eq!(sequence, source.engine.last_sequence(&channel(), topic.as_bytes()));
        assert_eq!(sequence.unwrap().number, number);
    }
}

#[test]
fn a_payload_that_looks_like_an_envelope_is_delivered_as_it_is() {
    let envelope = [&b"ZN\x01"[..], &[0; 24], &[0, 0, 1, 0, 0, 0, 1, b'x']].concat();
    for (subscriber, is_first) in [(subscriber(), true), (subscriber().classic(), false)] {
        let (mut source, mut sink) = feed(publisher(), subscriber);
        // The first record of a classic connection decides whether its publisher is numbered.
        if !is_first {
            publish(&mut source, "t", "first");
            expect(&mut source, &mut sink, &["t=first"]);
        }
        source.engine.publish(&channel(), b"t", &[&envelope]).unwrap();
        expect(&mut source, &mut sink, &[&format!("t={}", envelope.escape_ascii())]);
    }
}

// ---- The settings of the two ends ----

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Setting {
    Nothing,
    Numbered,
    Classic,
}

macro_rules! with {
    ($end:expr, $setting:expr) => {
        match $setting {
            Setting::Nothing => $end,
            Setting::Numbered => $end.numbered(),
            Setting::Classic => $end.classic(),
        }
    };
}

/// No subscriber gets an envelope as its payload.
#[test]
fn any_two_ends_deliver_the_right_records_or_fail_with_the_name_of_the_setting() {
    let ends = [Transport::Direct, Transport::Libzmq]
        .map(|transport| [Setting::Nothing, Setting::Numbered, Setting::Classic].map(|it| (transport, it)));
    // A row for each publisher and a column for each subscriber. `Ok` tells whether the records have numbers.
    let (yes, no, unwanted, lacking) =
        (Ok(true), Ok(false), Err(Failure::Numbered), Err(Failure::NotNumbered));
    let outcomes = [
        [yes, yes, no, no, lacking, no],
        [yes, yes, unwanted, unwanted, yes, unwanted],
        [no, lacking, no, no, lacking, no],
        [no, lacking, no, no, lacking, no],
        [unwanted, yes, unwanted, unwanted, yes, unwanted],
        [no, lacking, no, no, lacking, no],
    ];
    for (from, row) in ends.as_flattened().iter().zip(outcomes) {
        for (to, outcome) in ends.as_flattened().iter().zip(row) {
            let case = format!("from {from:?} to {to:?}");
            let (mut source, at) = bind(on(from.0), with!(publisher(), from.1));
            let mut sink = dial(on(to.0), with!(subscriber(), to.1), &at);
            let Ok(has_numbers) = outcome else {
                let failure = failure(&mut source, &mut sink);
                assert_eq!(Err(failure), outcome, "{case}");
                assert!(failure.to_string().contains("numbered"), "{failure}");
                let exposed = Exposed::read(&sink.engine.metrics().to_string());
                let count = exposed.value("wakeful_connect_failures_total", &[("reason", failure.name())]);
                assert_eq!(count.to_string(), "1", "{case}");
                continue;
            };
            expect(&mut source, &mut sink, &["ready"]);
            (1..=100_u8).for_each(|number| source.engine.publish(&channel(), b"t", &[&[number]]).unwrap());
            pass_all(&mut [&mut source, &mut sink], s(6), s(1));
            let records = sink.events().into_iter().map(|event| match event {
                OwnedEvent::Published { publisher, parts, sequence, .. } => {
                    (publisher.reports_gaps(), parts, sequence.map(|it| it.number))
                }
                other => panic!("{case}: {other:?}"),
            });
            let published =
                (1..=100_u8).map(|it| (has_numbers, vec![vec![it]], has_numbers.then_some(it.into())));
            assert!(records.eq(published), "{case}");
        }
    }
}

#[test]
fn half_of_the_setting_still_reports_each_drop() {
    for (publisher, subscriber) in
        [(publisher().numbered(), subscriber()), (publisher(), subscriber().numbered())]
    {
        let (mut source, mut sink) = feed(publisher.queue_bytes_max(1 << 20), subscriber);
        let records = overflow(&mut source);
        source.engine.send_beacon(&channel()).unwrap();
        assert_eq!(accounts(&mut source, &mut sink, records)[&b"flood"[..]].missed, dropped(&source));
    }
}

#[test]
fn classic_at_either_end_turns_gaps_and_the_notice_of_a_stop_off() {
    for (publisher, subscriber, has_numbers) in
        [(publisher().classic(), subscriber(), false), (publisher(), subscriber().classic(), true)]
    {
        let (mut source, mut sink) = feed(publisher.queue_bytes_max(1 << 20), subscriber);
        let delivered = overflow(&mut source) - dropped(&source);
        source.engine.send_beacon(&channel()).unwrap();
        let account = accounts(&mut source, &mut sink, delivered)[&b"flood"[..]];
        assert_eq!(account, Account { unnumbered: delivered, ..Account::default() });
        assert_eq!(source.engine.last_sequence(&channel(), b"flood").is_some(), has_numbers);
        source.engine.stop(&mut source.inbox);
        hear(&mut sink, &["transport"]);
    }
}

#[test]
fn classic_and_numbered_replace_each_other() {
    let (mut source, at) = bind(node(), publisher().numbered().classic());
    let mut sink = dial(node(), subscriber().classic().numbered(), &at);
    assert_eq!(failure(&mut source, &mut sink), Failure::NotNumbered);
}

#[test]
fn catching_up_with_a_classic_publisher_is_unsupported_and_a_subscriber_on_libzmq_needs_the_setting() {
    for (transport, publisher) in
        [(Transport::Direct, publisher().classic()), (Transport::Libzmq, publisher())]
    {
        let (mut source, at) = bind(on(transport), publisher);
        expect(
            &mut source,
            &mut dial(node(), subscriber().report_caught_up(), &at),
            &["ready", "unsupported"],
        );
    }
    let refused = on(Transport::Libzmq).engine.subscribe(subscriber().report_caught_up());
    assert_eq!(refused, Err(RegisterError::CatchUpNeedsNumbered));
}

// ---- Channels and filters ----

#[test]
fn the_publisher_of_another_channel_fails_with_the_name_of_the_remedy() {
    let (mut source, at) = bind(node(), Publisher::new(named("other"), any_path()).retain_latest(1 << 20));
    source.engine.publish(&named("other"), b"t", &[b"retained"]).unwrap();
    for subscriber in [subscriber(), subscriber().publisher_channel(named("third"))] {
        let failure = failure(&mut source, &mut dial(node(), subscriber, &at));
        assert_eq!(failure, Failure::Unexpected(RejectReason::ChannelMismatch));
        assert!(failure.to_string().contains("`publisher_channel`"), "{failure}");
    }
    for subscriber in [subscriber().publisher_channel(named("other")), subscriber().classic()] {
        expect(&mut source, &mut dial(node(), subscriber, &at), &["ready", "t=retained"]);
    }
}

#[test]
fn one_engine_reads_a_feed_twice_under_two_names() {
    let (mut source, at) = bind(node(), publisher());
    let again = Subscriber::new(named("again")).publisher_channel(channel()).filter(b"t");
    let mut sink = dial(dial(node(), subscriber(), &at), again, &at);
    expect(&mut source, &mut sink, &["ready", "ready"]);
    publish(&mut source, "t", "x");
    settle(&mut [&mut source, &mut sink]);
    let record = |event| match event {
        OwnedEvent::Published { publisher, sequence, .. } => (publisher.channel().to_string(), sequence),
        other => panic!("{other:?}"),
    };
    let mut records: Vec<_> = sink.events().into_iter().map(record).collect();
    records.sort_by(|one, other| one.0.cmp(&other.0));
    let sequence = source.engine.last_sequence(&channel(), b"t");
    assert_eq!(records, [("again".into(), sequence), (channel().to_string(), sequence)]);
}

#[test]
fn a_subscriber_with_filters_later_is_ready_and_gets_the_records_of_its_first_filter() {
    let (mut source, mut sink) = feed(publisher(), Subscriber::new(channel()).filters_later());
    publish(&mut source, "t", "unwanted");
    pass_all(&mut [&mut source, &mut sink], s(20), s(1));
    sink.engine.add_filter(&channel(), b"t").unwrap();
    settle(&mut [&mut sink, &mut source]);
    publish(&mut source, "t", "wanted");
    expect(&mut source, &mut sink, &["t=wanted"]);
}

// ---- Any topic ----

#[test]
fn a_long_topic_has_no_numbers_and_its_drops_are_a_gap_without_a_topic() {
    let (mut source, mut sink) = feed(publisher().queue_bytes_max(1 << 20), subscriber());
    let topics = [TOPIC_BYTES_MAX, TOPIC_BYTES_MAX + 1, 100_000].map(|bytes| "t".repeat(bytes));
    let publish_all = |source: &mut Node| {
        for topic in &topics {
            // Records of one topic in a row can share a message.
            (0..3).for_each(|_| publish(source, topic, "x"));
        }
        source.engine.flush();
    };
    publish_all(&mut source);
    let records = 9 + overflow(&mut source);
    publish_all(&mut source);
    let accounts = accounts(&mut source, &mut sink, records + 9);
    let unnumbered = Account { unnumbered: 3, ..Account::default() };
    assert_eq!(
        topics.each_ref().map(|topic| accounts[topic.as_bytes()]),
        [Account { numbered: 3, unnumbered: 0, missed: 3 }, unnumbered, unnumbered]
    );
    assert_eq!(accounts[&b""[..]], Account { missed: 6, ..Account::default() });
    assert_eq!(sink.engine.snapshot().counters.published_missed, dropped(&source));
    assert_eq!(
        topics.map(|it| source.engine.last_sequence(&channel(), it.as_bytes()).is_some()),
        [true, false, false]
    );
}

#[test]
fn topics_beyond_the_limit_arrive_without_numbers_in_bounded_memory_and_their_drops_are_reported() {
    let wanted = Subscriber::new(channel()).filter(b"t").filter(b"flood");
    let ((mut source, mut sink), channel) = (feed(publisher().queue_bytes_max(1 << 20), wanted), channel());
    publish(&mut source, "flood", "x");
    let publish_unwanted = |source: &mut Node, numbers: std::ops::Range<usize>| {
        let mut outbox = source.engine.outbox();
        numbers.for_each(|number| outbox.publish(&channel, &number.to_be_bytes(), &[]).unwrap());
    };
    publish_unwanted(&mut source, 2..TOPICS_MAX);
    publish(&mut source, "t-last", "x");
    source.engine.flush();
    let further = crate::heap::measure(|| publish_unwanted(&mut source, TOPICS_MAX..TOPICS_MAX + 20_000));
    assert_eq!(further.count_total, 0);
    publish(&mut source, "t-beyond", "x");
    let records = 3 + overflow(&mut source);
    for topic in ["t-last", "t-beyond", "t-never-seen"] {
        publish(&mut source, topic, "dropped");
    }
    source.engine.flush();
    let accounts = accounts(&mut source, &mut sink, records + 3);
    assert_eq!(
        ["t-last", "t-beyond", ""].map(|topic| accounts[topic.as_bytes()]),
        [(1, 0, 1), (0, 1, 0), (0, 0, 2)].map(|(numbered, unnumbered, missed)| Account {
            numbered,
            unnumbered,
            missed
        })
    );
}

#[test]
fn the_topic_of_the_publishers_own_envelopes_is_an_ordinary_one() {
    for (subscriber, is_agreed) in
        [(subscriber(), true), (subscriber().numbered(), true), (subscriber().classic(), false)]
    {
        let (mut source, mut sink) = feed(publisher().queue_bytes_max(1 << 20), subscriber);
        source.engine.publish(&channel(), STATUS, &[b"ZN\x03"]).unwrap();
        expect(&mut source, &mut sink, &["\\x01ZLF1N=ZN\\x03"]);
        let records = overflow(&mut source) + 1;
        source.engine.publish(&channel(), STATUS, &[b"dropped"]).unwrap();
        source.engine.flush();
        let reported = if is_agreed { records } else { records - dropped(&source) };
        let accounts = accounts(&mut source, &mut sink, reported);
        assert_eq!(accounts.get(STATUS).map(|it| it.missed), is_agreed.then_some(1));
    }
}

/// The beacon's filter matches that topic at the publisher.
#[test]
fn a_subscriber_that_does_not_want_that_topic_gets_neither_its_records_nor_its_gaps() {
    let wanted = Subscriber::new(channel()).filter(b"flood");
    let (mut source, mut sink) = feed(publisher().queue_bytes_max(1 << 20), wanted);
    source.engine.publish(&channel(), STATUS, &[b"unwanted"]).unwrap();
    let records = overflow(&mut source);
    source.engine.publish(&channel(), STATUS, &[b"unwanted"]).unwrap();
    source.engine.flush();
    assert_eq!(Vec::from_iter(accounts(&mut source, &mut sink, records).into_keys()), [b"flood"]);
}

#[test]
fn a_retained_record_without_a_number_reaches_a_late_subscriber() {
    let (mut source, at) = bind(node(), publisher().retain_latest(1 << 20));
    let topic = "t".repeat(TOPIC_BYTES_MAX + 1);
    for text in ["old", "new"] {
        publish(&mut source, &topic, text);
    }
    let mut sink = dial(node(), subscriber().report_caught_up(), &at);
    expect(&mut source, &mut sink, &["ready", &format!("{topic}=new"), "caught up"]);
}

// ---- Reconnects ----

/// Returns a publisher, its subscriber that has had a record of "busy", "quiet" and "idle", and the path between them.
fn behind_proxy() -> (Node, Node, Proxy) {
    let (mut source, at) = bind(node(), Publisher::new(channel(), any()));
    let proxy = Proxy::to(&at);
    let mut sink = dial(node(), subscriber(), &proxy.endpoint);
    expect(&mut source, &mut sink, &["ready"]);
    for topic in ["busy", "quiet", "idle"] {
        publish(&mut source, topic, "a");
    }
    expect(&mut source, &mut sink, &["busy=a", "quiet=a", "idle=a"]);
    (source, sink, proxy)
}

/// Breaks the connection, publishes on these topics, and lets the subscriber come back. The publisher sends no beacon
/// meanwhile.
fn reconnect(source: &mut Node, sink: &mut Node, proxy: &Proxy, lost: &[&str]) {
    proxy.tear();
    hear(sink, &["transport"]);
    for topic in lost {
        publish(source, topic, "lost");
    }
    settle(&mut [source]);
    until(&mut [sink, source], "the next connection", |nodes| {
        nodes[0].now += ms(10);
        !nodes[0].inbox.events.is_empty()
    });
    settle(&mut [sink, source]);
}

#[test]
fn each_reconnect_reports_the_gaps_of_quiet_topics_without_a_beacon_and_only_once() {
    let (mut source, mut sink, proxy) = behind_proxy();
    for _ in 0..3 {
        reconnect(&mut source, &mut sink, &proxy, &["busy", "busy", "quiet"]);
        assert_eq!(story(&mut sink), ["ready", "busy missed 2", "quiet missed 1"]);
        publish(&mut source, "busy", "b");
        pass_all(&mut [&mut source, &mut sink], s(11), s(1));
        assert_eq!(story(&mut sink), ["busy=b"]);
    }
}

#[test]
fn a_topic_that_began_during_the_outage_has_a_gap_although_it_stays_quiet() {
    let (mut source, mut sink, proxy) = behind_proxy();
    reconnect(&mut source, &mut sink, &proxy, &["new", "new"]);
    expect(&mut source, &mut sink, &["ready", "new missed 2"]);
    publish(&mut source, "new", "b");
    expect(&mut source, &mut sink, &["new=b"]);
}

// ---- Queues ----

#[test]
fn only_message_bytes_max_limits_a_record() {
    let (mut source, mut sink) =
        feed(publisher().queue_bytes_max(16 << 10).message_bytes_max(1 << 20), subscriber());
    let part = vec![0; (1 << 20) - 1];
    let too_large = SendError::TooLarge { bytes: (1 << 20) + 1, bytes_max: 1 << 20 };
    assert_eq!(source.engine.publish(&channel(), b"t2", &[&part]), Err(too_large));
    source.engine.publish(&channel(), b"t", &[&part]).unwrap();
    assert_eq!(accounts(&mut source, &mut sink, 1)[&b"t"[..]].numbered, 1);
}

#[test]
fn a_publisher_that_keeps_the_latest_drops_new_topics_beyond_its_bytes_and_still_replaces_the_others() {
    const TOPICS: u8 = 100;
    let (mut source, mut sink) = feed(publisher().keep_latest().queue_bytes_max(1 << 20), subscriber());
    let payload = vec![0; 100_000];
    for _ in 0..2 {
        (0..TOPICS).for_each(|topic| source.engine.publish(&channel(), &[topic], &[&payload]).unwrap());
        source.engine.flush();
        assert_eq!(source.engine.snapshot().subscribers[0].queued, 11);
    }
    // The oldest record of the queue may have begun to leave.
    assert!((10..=11).contains(&source.engine.snapshot().counters.published_replaced));
    let accounts = accounts(&mut source, &mut sink, 2 * u64::from(TOPICS));
    assert!(
        accounts.len() == usize::from(TOPICS) && accounts.values().all(|it| it.numbered + it.missed == 2)
    );
}

#[test]
fn a_subscriber_that_keeps_the_latest_delivers_instead_of_skipping_beyond_its_bytes() {
    for (subscriber, skipped) in [(subscriber(), 20), (subscriber().queue_bytes_max(16 << 10), 0)] {
        let (mut source, mut sink) = feed(publisher(), subscriber.keep_latest());
        (0..40).for_each(|number| source.engine.publish(&channel(), &[number % 20], &[&[0; 1_000]]).unwrap());
        settle(&mut [&mut source]);
        let accounts = accounts(&mut source, &mut sink, 40);
        assert_eq!(accounts.values().map(|it| it.missed).sum::<u64>(), skipped);
    }
}
