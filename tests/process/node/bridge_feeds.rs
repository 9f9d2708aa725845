//! A bridge between a plain PUB and wakeful's subscribers: its queues, its counts and its topics.

use rustix::process::Signal;
use serde_json::Value;
use wakeful::TOPICS_MAX;
use wakeful_testkit::wait_until;

use super::bridge::{counts, plain};
use super::call::refuses;
use super::process::{Node, vacant};

/// Starts a bridge behind a plain publisher that drops nothing. Returns also the endpoint for subscribers.
fn from_pub(more: &str) -> (zmq::Socket, Node, String) {
    from_pub_on("direct", more)
}

fn from_pub_on(transport: &str, more: &str) -> (zmq::Socket, Node, String) {
    let (source, publisher) = (vacant(), plain(zmq::XPUB));
    publisher.set_sndhwm(0).and_then(|()| publisher.bind(&source)).unwrap();
    let (bridge, at) = Node::listening(&format!(
        "bridge --channel ticks --from pub --transport {transport} --plain-connect {source} --bind {} {more}",
        vacant()
    ));
    assert_eq!(publisher.recv_bytes(0).unwrap(), [1]);
    (publisher, bridge, at)
}

fn await_subscribers(bridge: &mut Node, subscribers: usize) {
    bridge.until(|snapshot| {
        let all = snapshot["subscribers"].as_array().unwrap();
        all.iter().filter(|it| it["filters"] != 0).count() == subscribers
    });
}

/// Sends records through a bridge whose subscriber is frozen. Returns the bridge, its counts and the subscriber.
fn overflow(more: &str, records: u64, bytes: usize) -> (Node, Value, Node) {
    let (publisher, mut bridge, at) = from_pub(more);
    let numbered = if more.contains("--numbered") { "--numbered" } else { "" };
    let frozen = Node::subscriber(&[&at], &format!("--subscribe t --quiet {numbered}"));
    await_subscribers(&mut bridge, 1);
    frozen.signal(Signal::STOP);
    let payload = vec![7; bytes];
    (0..records).for_each(|_| publisher.send_multipart([b"t", &payload[..]], 0).unwrap());
    wait_until("all records", || counts(&mut bridge)["forwarded"] == records);
    let counts = counts(&mut bridge);
    (bridge, counts, frozen)
}

#[test]
fn a_bridge_bounds_the_queue_of_a_frozen_subscriber_in_bytes() {
    // The counts of a numbered publisher wait in the queue too.
    for (flag, queue) in
        [("", 60..=74), ("--classic", 60..=74), ("--numbered", 60..=90), ("--queue-bytes 2M", 1..=4)]
    {
        let (mut bridge, counts, _frozen) = overflow(flag, 120, 900 << 10);
        assert!(queue.contains(&counts["waiting"].as_u64().unwrap()), "{flag}: {counts}");
        assert!(counts["dropped"].as_u64() >= Some(120 - 20 - queue.end()), "{flag}: {counts}");
        assert!(bridge.complaint().ends_with("raise --queue-bytes for bursts"));
    }
}

#[test]
fn what_a_subscriber_s_queue_drops_or_loses_at_the_stop_is_counted() {
    // A second signal comes when the host is in one of these states.
    for (drain, states) in
        [("0", &[][..]), ("0.3", &[]), ("600", &["Draining", "Stopped"]), ("600", &["Stopped"])]
    {
        let (mut bridge, before, _frozen) =
            overflow(&format!("--queue-bytes 8M --drain {drain}"), 40_000, 1_000);
        let [dropped, waiting] = ["dropped", "waiting"].map(|name| before[name].as_u64().unwrap());
        assert!(dropped >= 20_000 && (5_000..=10_000).contains(&waiting), "{before}");
        assert_eq!(bridge.snapshot()["counters"]["published_dropped"], dropped);
        assert!(bridge.complaint().ends_with("raise --queue-bytes for bursts"));
        if !states.is_empty() {
            bridge.signal(Signal::TERM);
            bridge.until(|snapshot| states.iter().any(|state| snapshot["host"] == *state));
        }
        bridge.signal(Signal::TERM);
        assert_eq!(bridge.end().code(), Some(1));
        let last = bridge.all("bridged").pop().unwrap();
        assert!(last["dropped"].as_u64() > Some(dropped + waiting / 2) && last["waiting"] == 0, "{last}");
    }
}

#[test]
fn a_bridge_whose_subscriber_has_read_all_stops_well() {
    let (publisher, mut bridge, at) = from_pub("");
    let mut reader = Node::subscriber(&[&at], "--subscribe t");
    await_subscribers(&mut bridge, 1);
    publisher.send_multipart(["t", "only"], 0).unwrap();
    reader.next("published");
    bridge.signal(Signal::TERM);
    assert!(bridge.end().success());
    assert_eq!(bridge.all("bridged").pop().unwrap()["dropped"], 0);
}

#[test]
fn a_bound_that_cannot_apply_is_refused() {
    let (any, there) = ("tcp://127.0.0.1:0", vacant());
    let from_pub = format!("bridge --channel c --from pub --plain-bind {any} --bind {any}");
    for (flags, why) in [
        (format!("{from_pub} --queue-bytes 1K"), "16384"),
        (format!("{from_pub} --queue-bytes 1M --queue-records 9"), "cannot be used with"),
        (format!("{from_pub} --queue-bytes 1M --transport libzmq"), "give --queue-records"),
        (format!("{from_pub} --queue-records 9"), "set --queue-bytes instead of --queue-records"),
        (format!("publisher --channel c --bind {any} --queue-records 9"), "set --queue-bytes instead"),
        (
            format!("bridge --channel c --to sub --plain-bind {any} --connect {there} --queue-records 9"),
            "need --from pub",
        ),
    ] {
        refuses(&flags, 2, why);
    }
}

#[test]
fn frames_that_would_each_be_a_new_topic_keep_reaching_the_subscribers_that_want_them() {
    let (publisher, mut front, at) = from_pub("--numbered");
    let frame = |kind: &str, number: usize, bytes: usize| format!("{{\"{kind}\":{number:0bytes$}}}");
    let unique = |kind: &str, number: usize| format!("{{\"{kind}\":{number},\"a\":\"{:x<290}\"}}", "");
    (0..TOPICS_MAX).for_each(|number| publisher.send(&unique("quote", number), 0).unwrap());
    wait_until("the last topic", || counts(&mut front)["forwarded"] == TOPICS_MAX);
    let [all, trades] = ["", "--subscribe {\"trade\""].map(|filter| {
        let (sink, socket) = (vacant(), plain(zmq::SUB));
        socket.set_subscribe(b"").and_then(|()| socket.connect(&sink)).unwrap();
        let flags =
            format!("bridge --channel ticks --numbered --to sub --plain-bind {sink} --connect {at} {filter}");
        (Node::start(&flags), socket)
    });
    let probe = frame("trade", 0, 1);
    wait_until("the subscriptions", || {
        publisher.send(&probe, 0).unwrap();
        [&all.1, &trades.1].iter().all(|socket| socket.poll(zmq::POLLIN, 20) == Ok(1))
    });
    let records: Vec<Vec<String>> = (1..=200)
        .flat_map(|number| {
            let kind = ["quote", "trade"][number % 2];
            let short = frame(kind, number, 9);
            [
                vec![unique(kind, TOPICS_MAX + number)],
                vec![short.clone(), "payload".into()],
                vec![short + "!"],
            ]
        })
        .collect();
    for record in &records {
        publisher.send_multipart(record.iter().map(String::as_bytes), 0).unwrap();
    }
    for ((_bridge, socket), prefix) in [(all, ""), (trades, "{\"trade\"")] {
        let texts =
            |frames: Vec<Vec<u8>>| frames.into_iter().map(|it| String::from_utf8(it).unwrap()).collect();
        let mut arrived = std::iter::repeat_with(|| texts(socket.recv_multipart(0).unwrap()))
            .skip_while(|record: &Vec<String>| record[0] == probe);
        for record in records.iter().filter(|record| record[0].starts_with(prefix)) {
            assert_eq!(arrived.next().as_ref(), Some(record));
        }
    }
    assert_eq!(counts(&mut front)["dropped"], 0);
    assert!(front.complaint().contains("first word") && front.complaint().contains("used up"));

    // The longer filter matches the topic, so the subscriber could remove the shorter one while the record waits.
    let mut narrowing = Node::subscriber(&[&at], "--numbered --subscribe S --subscribe SP");
    front.until(|snapshot| snapshot["subscribers"].as_array().unwrap().iter().any(|it| it["filters"] == 2));
    publisher.send("SPY 1", 0).unwrap();
    assert_eq!(narrowing.next("published")["topic"], "SP\x01whole");

    let filters: Vec<_> = (0..2_100).map(|number| format!("--subscribe {number:04}")).collect();
    let mut picky = Node::subscriber(&[&at], &format!("--numbered {}", filters.join(" ")));
    picky.next("publisher_ready");
    front.until(|snapshot| {
        snapshot["subscribers"].as_array().unwrap().iter().any(|it| it["filters"] == 2_100)
    });
    let forwarded = counts(&mut front)["forwarded"].as_u64().unwrap() + 2_100;
    (0..2_100).for_each(|number| publisher.send(&format!("{number:04}!"), 0).unwrap());
    wait_until("the last filter", || counts(&mut front)["forwarded"] == forwarded);
    let dropped = counts(&mut front)["dropped"].as_u64().unwrap();
    assert!((1..=1_100).contains(&dropped) && front.complaint().contains("no topic is left"));
    (dropped..2_100).for_each(|_| drop(picky.next("published")));
    // Another subscriber's further filter gets no topic, so the record takes that of a shorter one.
    let _late = Node::subscriber(&[&at], "--numbered --subscribe SPX --subscribe a --subscribe b");
    front.until(|snapshot| snapshot["subscribers"].as_array().unwrap().iter().any(|it| it["filters"] == 3));
    publisher.send("SPX 1", 0).unwrap();
    assert_eq!(narrowing.next("published")["parts"][0], "SPX 1");
    assert_eq!(counts(&mut front)["dropped"], dropped + 1);
}

#[test]
fn on_libzmq_each_record_under_a_shared_topic_counts_as_dropped() {
    let (publisher, mut bridge, _) = from_pub_on("libzmq", "--numbered");
    (0..TOPICS_MAX).for_each(|number| publisher.send(&number.to_string(), 0).unwrap());
    wait_until("the last topic", || counts(&mut bridge)["forwarded"] == TOPICS_MAX);
    assert_eq!(counts(&mut bridge)["dropped"], 2_048);
}

/// Starts a bridge from the publisher `at`, and returns a plain subscriber of all topics that dials it.
fn to_sub(at: &str, more: &str) -> (Node, zmq::Socket) {
    let (sink, socket) = (vacant(), plain(zmq::SUB));
    let bridge = Node::start(&format!("bridge --to sub --plain-bind {sink} --connect {at} {more}"));
    socket.set_subscribe(b"").and_then(|()| socket.connect(&sink)).unwrap();
    (bridge, socket)
}

/// Checks that each record passes from the publisher to the subscriber with the same frames.
fn assert_passes(publisher: &zmq::Socket, subscriber: &zmq::Socket, records: &[&[&str]]) {
    wait_until("the subscription", || {
        publisher.send("probe", 0).unwrap();
        subscriber.poll(zmq::POLLIN, 20) == Ok(1)
    });
    for record in records {
        publisher.send_multipart(record.iter().map(|frame| frame.as_bytes()), 0).unwrap();
        let mut arrived = std::iter::repeat_with(|| subscriber.recv_multipart(0).unwrap());
        let frames = arrived.find(|frames| frames[0] != b"probe").unwrap();
        assert_eq!(Vec::from_iter(frames.iter().map(|it| String::from_utf8_lossy(it))), *record);
    }
}

#[test]
fn bridges_without_a_flag_change_no_frame_even_if_it_looks_like_a_derived_topic() {
    let (publisher, _front, at) = from_pub("");
    let (_back, subscriber) = to_sub(&at, "--channel ticks");
    let long = format!("EUR {:300}", 1);
    let records: [&[&str]; 5] =
        [&[&long], &[&long, "x"], &["EUR ", &long], &["A\x01whole", "A.9"], &["\x01ZLF1N", "x"]];
    assert_passes(&publisher, &subscriber, &records);
}

#[test]
fn a_bridge_without_a_flag_restores_the_frames_behind_a_numbered_one() {
    let (publisher, _front, at) = from_pub("--numbered");
    let (_back, subscriber) = to_sub(&at, "--channel mine --publisher-channel ticks --transport direct");
    assert_passes(&publisher, &subscriber, &[&[&format!("EUR {:300}", 1)], &["EUR", "1.1"]]);
}

#[test]
fn no_bridge_forwards_an_envelope_of_a_numbered_publisher() {
    let (_publisher, at) = Node::publisher("--publish t=1 --every 5 --numbered --transport libzmq");
    let (mut back, _subscriber) = to_sub(&at, "--channel ticks");
    assert_eq!(back.next("refused")["reason"], "Numbered");
    assert!(back.complaint().ends_with("set --numbered here too"));
    assert_eq!(counts(&mut back)["forwarded"], 0);
    for more in ["", "--numbered", "--classic"] {
        let flags =
            format!("bridge --channel ticks --from pub --plain-connect {at} --bind {} {more}", vacant());
        let mut front = Node::start(&flags);
        assert!(front.complaint().contains("envelope of a numbered wakeful publisher"));
        wait_until("more envelopes", || counts(&mut front)["dropped"].as_u64() >= Some(10));
        assert_eq!(counts(&mut front)["forwarded"], 0);
    }
}

#[test]
fn a_bridge_counts_the_records_that_it_has_missed() {
    for (more, prints_gaps) in [("", false), ("--numbered", true)] {
        let (publisher, mut front, at) = from_pub("--queue-bytes 64K");
        let (mut back, _subscriber) = to_sub(&at, &format!("--channel ticks --transport direct {more}"));
        back.next("publisher_ready");
        back.signal(Signal::STOP);
        (0..200).for_each(|_| publisher.send_multipart([b"t", &vec![7; 200_000][..]], 0).unwrap());
        wait_until("all records", || counts(&mut front)["forwarded"] == 200);
        let dropped = counts(&mut front)["dropped"].as_u64().unwrap();
        assert!(dropped > 0);
        back.signal(Signal::CONT);
        back.next_if("bridged", |line| line["missed"] == dropped);
        assert_eq!(!back.all("gap").is_empty(), prints_gaps);
    }
}
