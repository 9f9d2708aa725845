//! Tests `node publisher` and `node subscriber` through their flags, output lines and signals.

use std::io::{BufRead, BufReader};

use rustix::process::Signal;
use serde_json::{Value, json};
use wakeful::Transport;
use wakeful_testkit::{s, transport};

use super::call::{Call, command};
use super::process::{Node, at_ms};
use super::wakes_once;

/// Waits for the next line of `event` about the publisher at `endpoint`.
fn next_of(node: &mut Node, event: &str, endpoint: &str) -> Value {
    node.next_if(event, |line| line["endpoint"] == endpoint)
}

/// Waits for this many records behind all that the node has handled so far.
fn goes_on(node: &mut Node, records: usize) {
    node.snapshot();
    (0..records).for_each(|_| drop(node.next("published")));
}

/// Returns the endpoints of the publishers that the node lost.
fn lost(node: &Node) -> Vec<&Value> {
    node.all("publisher_lost").iter().map(|line| &line["endpoint"]).collect()
}

#[test]
fn a_publisher_and_its_subscribers_print_one_line_for_each_event() {
    // Only there does a publisher announce its stop without a flag.
    transport::pin(Transport::Direct);
    let (mut publisher, endpoint) = Node::publisher("--publish EUR/USD=1.1=x --every 20");
    let mut wants_it = Node::subscriber(&[&endpoint], "--subscribe USD --subscribe EUR");
    let mut wants_all = Node::subscriber(&[&endpoint], "--subscribe=");
    let mut wants_another = Node::subscriber(&[&endpoint], "--subscribe EUR/USDT");
    let mut names_none = Node::subscriber(&[&endpoint], "");
    for subscriber in [&mut wants_it, &mut wants_all, &mut names_none] {
        let heard = subscriber.next("published");
        assert_eq!((&heard["topic"], &heard["parts"]), (&json!("EUR/USD"), &json!(["1.1=x"])));
        subscriber.next("published");
    }
    wants_another.next("publisher_ready");
    publisher.command("stop");
    assert!(publisher.end().success());
    assert_eq!(publisher.life(), ["listening", "stopped"]);
    for mut subscriber in [wants_it, wants_all, wants_another, names_none] {
        assert_eq!(subscriber.next("publisher_lost")["reason"], "Orderly");
        assert_eq!(subscriber.next("refused")["reason"], "Unreachable");
        subscriber.command("stop");
        assert!(subscriber.end().success());
        let mut life = subscriber.life();
        life.dedup();
        assert_eq!(life, ["publisher_ready", "publisher_lost", "refused", "stopped"]);
        for line in
            subscriber.seen.iter().filter(|line| line["event"] != "stopped" && line["event"] != "stall")
        {
            let who = [&line["topology"], &line["name"], &line["rid"], &line["endpoint"]];
            assert_eq!(who, [&json!("Fanout"), &json!("ticks"), &json!(null), &json!(endpoint)], "{line}");
        }
    }
}

#[test]
fn a_topic_that_starts_with_the_reserved_topic_is_published_and_received() {
    let (_publisher, endpoint) = Node::publisher("--publish \x01ZLF1/EUR=1.1 --every 20");
    let mut subscriber = Node::subscriber(&[&endpoint], "--subscribe \x01ZLF1/");
    assert_eq!(subscriber.next("published")["topic"], "\x01ZLF1/EUR");
}

#[test]
fn fanout_snapshots_show_publishers_and_sources_and_other_commands_are_refused() {
    let (mut publisher, endpoint) = Node::publisher("--publish EUR=1.1 --every 20");
    let mut subscriber = Node::subscriber(&[&endpoint], "--subscribe EUR");
    subscriber.next("published");
    assert_eq!(publisher.snapshot()["publishers"], json!([{ "name": "ticks", "endpoint": endpoint }]));
    let seen = subscriber.snapshot();
    let source = &seen["sources"][0];
    assert_eq!((&source["endpoint"], &source["state"]), (&json!(endpoint), &json!("Ready")));
    assert_eq!((&source["topology"], &source["rid"]), (&json!("Fanout"), &json!(null)));
    assert!(source["last_received_ms"].as_u64().unwrap() <= source["ready_ms"].as_u64().unwrap(), "{source}");
    assert_eq!(seen["intents"][0]["state"], "Ready");
    for node in [&mut publisher, &mut subscriber] {
        let commands = ["prepare", "pause", "run", "weight ticks 1"];
        node.command(&commands.join("\n"));
        for command in commands {
            let said = node.complaint();
            assert!(said.starts_with(command) && said.contains("snapshot and stop"), "{said}");
        }
    }
}

#[test]
fn a_quiet_publisher_is_received_despite_a_flood_and_a_slow_handler() {
    let (_flood, loud) = Node::publisher("--publish noise=x --flood");
    let (_other, quiet) = Node::publisher("--publish quiet=hush --every 20");
    let mut subscriber = Node::subscriber(&[&loud, &quiet], "--subscribe noise --subscribe quiet --slow 1");
    (0..200).for_each(|_| drop(next_of(&mut subscriber, "published", &loud)));
    for _ in 0..10 {
        assert_eq!(next_of(&mut subscriber, "published", &quiet)["topic"], "quiet");
    }
    super::has_short_shares(&mut subscriber, |source| source["endpoint"] == loud);
    assert!(lost(&subscriber).is_empty());
}

// ---- Freezing and killing ----

/// One of two publishers and one of two subscribers are frozen at the same time, for longer than the
/// deadline.
#[test]
#[ignore = "takes long in real time"]
fn only_the_frozen_publisher_is_lost_and_a_frozen_subscriber_loses_none() {
    let (frozen, silent) = Node::publisher("");
    let (other, alive) = Node::publisher("--publish EUR=1.1 --every 250");
    let mut awake = Node::subscriber(&[&silent, &alive], "--subscribe EUR");
    let mut asleep = Node::subscriber(&[&silent, &alive], "--subscribe EUR");
    for subscriber in [&mut awake, &mut asleep] {
        next_of(subscriber, "publisher_ready", &silent);
        subscriber.next("published");
    }
    frozen.signal(Signal::STOP);
    asleep.signal(Signal::STOP);
    std::thread::sleep(s(17));
    let line = awake.next("publisher_lost");
    assert_eq!((&line["reason"], &line["endpoint"]), (&json!("NoRecord"), &json!(silent)));
    assert!(awake.all("published").len() > 30, "the other publisher was heard meanwhile");
    // A line is late by no more than the longest gap between two turns.
    let late_max = awake.snapshot()["longest_gap_ms"].as_u64().unwrap();
    let ready = awake.all("publisher_ready").into_iter().find(|line| line["endpoint"] == silent).unwrap();
    assert!(at_ms(&line) - at_ms(ready) + late_max >= 14_900, "{ready} {line}");
    frozen.signal(Signal::CONT);
    asleep.signal(Signal::CONT);
    next_of(&mut awake, "publisher_ready", &silent);
    assert_eq!(lost(&awake), [&json!(silent)]);

    wakes_once(&mut asleep);
    // A beacon of the frozen publisher has arrived when its deadline is far again.
    asleep.until(|seen| {
        seen["sources"].as_array().unwrap().iter().all(|each| each["left_ms"].as_u64() > Some(14_000))
    });
    goes_on(&mut asleep, 2);
    assert!(lost(&asleep).is_empty(), "{:?}", lost(&asleep));
    // The end of a publisher follows all its records.
    other.signal(Signal::TERM);
    next_of(&mut asleep, "publisher_lost", &alive);
    assert!(asleep.all("published").len() > 30);
}

#[test]
fn a_killed_publisher_is_lost_at_once_and_received_again_after_a_restart() {
    let (publisher, endpoint) = Node::publisher("--publish EUR=1.1 --every 20");
    let mut subscriber = Node::subscriber(&[&endpoint], "--subscribe EUR");
    subscriber.next("published");
    drop(publisher);
    assert_eq!(subscriber.next("publisher_lost")["reason"], "Transport");
    let _again =
        Node::start(&format!("publisher --channel ticks --bind {endpoint} --publish EUR=1.2 --every 20"));
    subscriber.next("publisher_ready");
    assert_eq!(subscriber.next("published")["parts"], json!(["1.2"]));
}

#[test]
fn killed_subscribers_disturb_neither_the_publisher_nor_other_subscribers() {
    let (mut publisher, endpoint) = Node::publisher("--publish EUR=1.1 --every 20");
    let mut steady = Node::subscriber(&[&endpoint], "--subscribe EUR");
    steady.next("published");
    for mut victim in [(); 5].map(|()| Node::subscriber(&[&endpoint], "--subscribe EUR")) {
        victim.next("published");
        victim.signal(Signal::KILL);
    }
    publisher.snapshot();
    goes_on(&mut steady, 5);
    assert!(lost(&steady).is_empty());
}

/// The flood fills the queue of the frozen subscriber. That subscriber reads the queued records when it
/// wakes. The other subscriber does not wait for it.
#[test]
fn a_subscriber_frozen_during_a_flood_delays_no_other_and_loses_no_publisher() {
    let (_publisher, endpoint) = Node::publisher("--publish EUR=1.1 --flood");
    let [mut awake, mut asleep] =
        [(); 2].map(|()| Node::subscriber(&[&endpoint], "--subscribe EUR --slow 1"));
    asleep.next("published");
    asleep.signal(Signal::STOP);
    goes_on(&mut awake, 300);
    asleep.signal(Signal::CONT);
    goes_on(&mut asleep, 100);
    assert!(lost(&awake).is_empty() && lost(&asleep).is_empty());
}

#[test]
fn a_subscriber_that_keeps_the_latest_skips_what_the_reader_of_its_pipe_has_no_time_for() {
    transport::pin(Transport::Direct);
    let (_publisher, at) = Node::publisher("--publish t=1 --every 2 --keep-latest");
    let flags = format!("subscriber --channel ticks --connect {at} --subscribe t --keep-latest");
    let mut call = Call::spawn(&mut command(&flags));
    // A larger buffer would take lines ahead of their time.
    let lines = BufReader::with_capacity(1, call.stdout.take().unwrap()).lines();
    let mut pace = Node::subscriber(&[&at], "--subscribe t");
    let mut slowly = lines.take(50).inspect(|_| (0..10).for_each(|_| drop(pace.next("published"))));
    assert!(slowly.any(|line| line.unwrap().contains(r#""event":"gap""#)));
}

#[test]
fn a_late_subscriber_prints_the_retained_record_with_its_number() {
    transport::pin(Transport::Direct);
    let flags = "--publish EUR=1.1 --every 2s --retain-latest 4096";
    let (_publisher, endpoint) = Node::publisher(flags);
    let first_number = || {
        let heard = Node::subscriber(&[&endpoint], "--subscribe EUR").next("published");
        heard["number"].as_u64().unwrap()
    };
    wakeful_testkit::wait_until("one record for two subscribers in a row", || {
        first_number() == first_number()
    });
}

#[test]
fn with_once_a_subscriber_prints_the_present_state_of_all_publishers_and_exits() {
    transport::pin(Transport::Direct);
    let start = |topic| Node::publisher(&format!("--publish {topic}=1 --retain-latest 4096"));
    let publishers = ["EUR", "EGP"].map(start);
    for (_, endpoint) in &publishers {
        Node::subscriber(&[endpoint], "").next("published");
    }
    let mut once = Node::subscriber(&[&publishers[0].1, &publishers[1].1], "--once");
    assert!(once.end().success());
    for topic in ["EUR", "EGP"] {
        assert!(once.all("published").iter().any(|line| line["topic"] == topic));
    }
}

#[test]
fn with_once_a_subscriber_fails_if_it_cannot_know_the_whole_state() {
    let (_publisher, on_libzmq) = Node::publisher("--numbered --transport libzmq");
    let (_other, classic) = Node::publisher("--classic");
    for (endpoint, more, cause) in [
        (on_libzmq, "--numbered", "direct transport"),
        (classic, "--transport direct", "no --classic"),
        (super::process::vacant(), "--transport direct --for 1", "incomplete"),
    ] {
        let mut once = Node::subscriber(&[&endpoint], &format!("--once {more}"));
        assert!(once.complaint().contains(cause));
        assert_eq!(once.end().code(), Some(1));
    }
}

#[test]
fn with_once_a_subscriber_fails_behind_a_proxy() {
    let (_publisher, at) =
        Node::publisher("--publish EUR=1 --numbered --retain-latest 4096 --transport direct");
    let context = zmq::Context::new();
    let [upstream, downstream, control, remote] =
        [zmq::XSUB, zmq::XPUB, zmq::PAIR, zmq::PAIR].map(|kind| context.socket(kind).unwrap());
    upstream.connect(&at).unwrap();
    downstream.bind("tcp://127.0.0.1:*").unwrap();
    control.bind("inproc://control").unwrap();
    remote.connect("inproc://control").unwrap();
    let proxy = downstream.get_last_endpoint().unwrap().unwrap();
    let forwarding = std::thread::spawn(move || {
        let [mut upstream, mut downstream, mut control] = [upstream, downstream, control];
        upstream.set_linger(0).unwrap();
        zmq::proxy_steerable(&mut upstream, &mut downstream, &mut control).unwrap();
    });
    let mut first = Node::subscriber(&[&proxy], "--subscribe E --numbered");
    first.next("published");
    let mut once = Node::subscriber(&[&proxy], "--subscribe E --numbered --once");
    assert!(once.complaint().contains("proxy"));
    assert_eq!(once.end().code(), Some(1));
    remote.send("TERMINATE", 0).unwrap();
    forwarding.join().unwrap();
}

#[test]
fn the_drain_of_a_publisher_is_incomplete_if_its_subscriber_is_killed() {
    for (numbering, transport) in [("", "direct"), ("--numbered", "direct"), ("--numbered", "libzmq")] {
        let (mut publisher, at) =
            Node::publisher(&format!("--publish EUR=1 --every 1 {numbering} --transport direct"));
        let mut subscriber = Node::subscriber(&[&at], &format!("{numbering} --transport {transport}"));
        subscriber.next("published");
        subscriber.signal(Signal::STOP);
        let mut witness = Node::subscriber(&[&at], numbering);
        goes_on(&mut witness, 100);
        publisher.command("drain 30");
        publisher.snapshot();
        subscriber.signal(Signal::KILL);
        assert_eq!(publisher.next("stopped")["drain_complete"], false);
    }
}
