//! Tests `node publisher` and `node subscriber` through their flags, output lines and signals.

use std::time::Instant;

use rustix::process::Signal;
use serde_json::{Value, json};
use wakeful_testkit::s;

use super::long_stalls;
use super::process::{Node, text};

/// Waits up to `seconds` for the next line of `event` about the publisher at `endpoint`.
fn next_of(node: &mut Node, seconds: f64, event: &str, endpoint: &str) -> Value {
    node.next_within(seconds, event, |line| line["endpoint"] == endpoint)
}

/// Returns the endpoints of the publishers that the node lost.
fn lost(node: &Node) -> Vec<&Value> {
    node.all("publisher_lost").iter().map(|line| &line["endpoint"]).collect()
}

#[test]
#[ignore = "takes long in real time"]
fn a_publisher_and_its_subscribers_print_one_line_for_each_event() {
    let (mut publisher, endpoint) = Node::publisher("--publish EUR/USD=1.1=x --every 50");
    let mut wants_it = Node::subscriber(&[&endpoint], "--subscribe USD --subscribe EUR");
    let mut wants_all = Node::subscriber(&[&endpoint], "--subscribe=");
    let mut wants_another = Node::subscriber(&[&endpoint], "--subscribe EUR/USDT");
    let mut wants_none = Node::subscriber(&[&endpoint], "");
    for subscriber in [&mut wants_it, &mut wants_all] {
        let heard = subscriber.next("published");
        assert_eq!((&heard["topic"], &heard["parts"]), (&json!("EUR/USD"), &json!(["1.1=x"])));
        subscriber.next("published");
    }
    // These two get no matching record, so the beacon makes the publisher ready.
    wants_another.next("publisher_ready");
    wants_none.next("publisher_ready");
    publisher.command("stop");
    assert!(publisher.end().success());
    let told = |node: &Node| node.seen.iter().map(|line| text(&line["event"])).collect::<Vec<_>>();
    assert_eq!(told(&publisher), ["listening", "stopped"]);
    for mut subscriber in [wants_it, wants_all, wants_another, wants_none] {
        assert_eq!(subscriber.next("publisher_lost")["reason"], "Transport");
        assert_eq!(subscriber.next("refused")["reason"], "Unreachable");
        subscriber.command("stop");
        assert!(subscriber.end().success());
        let mut life = told(&subscriber);
        life.dedup();
        life.retain(|event| event != "published");
        assert_eq!(life, ["publisher_ready", "publisher_lost", "refused", "stopped"]);
        for line in subscriber.seen.iter().filter(|line| line["event"] != "stopped") {
            let who = [&line["topology"], &line["name"], &line["rid"], &line["endpoint"]];
            assert_eq!(who, [&json!("Fanout"), &json!("ticks"), &json!(null), &json!(endpoint)], "{line}");
        }
    }
}

#[test]
fn a_topic_that_starts_with_the_reserved_topic_is_published_and_received() {
    let (_publisher, endpoint) = Node::publisher("--publish \x01ZLF1/EUR=1.1 --every 50");
    let mut subscriber = Node::subscriber(&[&endpoint], "--subscribe \x01ZLF1/");
    assert_eq!(subscriber.next("published")["topic"], "\x01ZLF1/EUR");
}

#[test]
fn fanout_snapshots_show_publishers_and_sources_and_other_commands_are_refused() {
    let (mut publisher, endpoint) = Node::publisher("--publish EUR=1.1 --every 50");
    let mut subscriber = Node::subscriber(&[&endpoint], "--subscribe EUR");
    subscriber.next("published");
    publisher.command("snapshot");
    assert_eq!(publisher.next("snapshot")["publishers"], json!([{ "name": "ticks", "endpoint": endpoint }]));
    subscriber.command("snapshot");
    let seen = subscriber.next("snapshot");
    let source = &seen["sources"][0];
    assert_eq!((&source["endpoint"], &source["state"]), (&json!(endpoint), &json!("Ready")));
    assert_eq!((&source["topology"], &source["rid"]), (&json!("Fanout"), &json!(null)));
    assert!(source["last_received_ms"].as_u64().is_some_and(|age| age < 5_500), "{source}");
    assert_eq!(seen["intents"][0]["state"], "Ready");
    for node in [&mut publisher, &mut subscriber] {
        for command in ["prepare", "pause", "run", "weight ticks 1"] {
            node.command(command);
            let said = node.complaint();
            assert!(said.starts_with(command) && said.contains("snapshot and stop"), "{said}");
        }
    }
}

#[test]
fn a_quiet_publisher_is_received_despite_a_flood_and_a_slow_handler() {
    let (_flood, loud) = Node::publisher("--publish noise=x --flood");
    let (_other, quiet) = Node::publisher("--publish quiet=hush --every 200");
    let mut subscriber = Node::subscriber(&[&loud, &quiet], "--subscribe noise --subscribe quiet --slow 1");
    for _ in 0..10 {
        let heard = next_of(&mut subscriber, 5.0, "published", &quiet);
        assert_eq!(heard["topic"], "quiet");
    }
    let noise = subscriber.all("published").iter().filter(|line| line["endpoint"] == loud).count();
    assert!(noise > 200, "the flood is too small: only {noise} records");
    assert!(lost(&subscriber).is_empty());
}

// ---- Freezing and killing ----

/// One of two publishers and one of two subscribers are frozen at the same time, for longer than the
/// deadline.
#[test]
#[ignore = "takes long in real time"]
fn only_the_frozen_publisher_is_lost_and_a_frozen_subscriber_loses_none() {
    let (frozen, silent) = Node::publisher("");
    let (_other, alive) = Node::publisher("--publish EUR=1.1 --every 250");
    let mut awake = Node::subscriber(&[&silent, &alive], "--subscribe EUR");
    let mut asleep = Node::subscriber(&[&silent, &alive], "--subscribe EUR");
    for subscriber in [&mut awake, &mut asleep] {
        next_of(subscriber, 10.0, "publisher_ready", &silent);
        subscriber.next("published");
    }
    let since = Instant::now();
    frozen.signal(Signal::STOP);
    asleep.signal(Signal::STOP);
    let line = awake.next_within(20.0, "publisher_lost", |_| true);
    assert_eq!((&line["reason"], &line["endpoint"]), (&json!("NoRecord"), &json!(silent)));
    // The last beacon came up to 5 s before the freeze.
    assert!((9.5..16.5).contains(&since.elapsed().as_secs_f64()), "lost after {:?}", since.elapsed());
    awake.watch((s(17).saturating_sub(since.elapsed())).as_secs_f64());
    asleep.catch_up();
    let before = asleep.all("published").len();
    frozen.signal(Signal::CONT);
    asleep.signal(Signal::CONT);
    next_of(&mut awake, 12.0, "publisher_ready", &silent);
    assert_eq!(lost(&awake), [&json!(silent)]);
    let times: Vec<u64> = awake.all("published").iter().map(|line| line["at_ms"].as_u64().unwrap()).collect();
    assert!(times.len() > 30 && times.windows(2).all(|pair| pair[1] - pair[0] < 2_000), "{times:?}");

    // Wait for more than one check interval, so that a beacon of each publisher arrives.
    asleep.watch(6.0);
    assert!(lost(&asleep).is_empty(), "{:?}", lost(&asleep));
    assert_eq!(long_stalls(&asleep), 1);
    assert!(asleep.all("published").len() > before + 30);
}

#[test]
fn a_killed_publisher_is_lost_at_once_and_received_again_after_a_restart() {
    let (publisher, endpoint) = Node::publisher("--publish EUR=1.1 --every 100");
    let mut subscriber = Node::subscriber(&[&endpoint], "--subscribe EUR");
    subscriber.next("published");
    let killed = Instant::now();
    publisher.signal(Signal::KILL);
    assert_eq!(subscriber.next("publisher_lost")["reason"], "Transport");
    assert!(killed.elapsed() < s(1), "lost after {:?}", killed.elapsed());
    drop(publisher);
    let mut again =
        Node::start(&format!("publisher --channel ticks --bind {endpoint} --publish EUR=1.2 --every 100"));
    again.next("listening");
    subscriber.next("publisher_ready");
    assert_eq!(subscriber.next("published")["parts"], json!(["1.2"]));
}

#[test]
fn killed_subscribers_disturb_neither_the_publisher_nor_other_subscribers() {
    let (mut publisher, endpoint) = Node::publisher("--publish EUR=1.1 --every 50");
    let mut steady = Node::subscriber(&[&endpoint], "--subscribe EUR");
    steady.next("published");
    for _ in 0..5 {
        let mut victim = Node::subscriber(&[&endpoint], "--subscribe EUR");
        victim.next("published");
        victim.signal(Signal::KILL);
    }
    publisher.command("snapshot");
    publisher.next("snapshot");
    steady.watch(0.5);
    let times: Vec<u64> =
        steady.all("published").iter().map(|line| line["at_ms"].as_u64().unwrap()).collect();
    assert!(times.len() > 5 && times.windows(2).all(|pair| pair[1] - pair[0] < 1_000), "{times:?}");
    assert!(lost(&steady).is_empty());
}

/// The flood fills the queue of the frozen subscriber. That subscriber reads the queued records when it
/// wakes. The other subscriber does not wait for it.
#[test]
fn a_subscriber_frozen_during_a_flood_delays_no_other_and_loses_no_publisher() {
    let (_publisher, endpoint) = Node::publisher("--publish EUR=1.1 --flood");
    let [mut awake, mut asleep] =
        [(); 2].map(|()| Node::subscriber(&[&endpoint], "--subscribe EUR --slow 5"));
    asleep.next("published");
    asleep.signal(Signal::STOP);
    awake.next("published");
    awake.catch_up();
    let before = awake.all("published").len();
    awake.watch(2.0);
    let heard = awake.all("published").len() - before;
    assert!(heard > 100, "{heard} records in 2 s, each handled for 5 ms");
    asleep.catch_up();
    asleep.signal(Signal::CONT);
    asleep.next("published");
    asleep.watch(0.5);
    assert!(lost(&awake).is_empty() && lost(&asleep).is_empty());
}
