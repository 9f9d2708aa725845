//! Tests the node example as a black box, through its flags, its output lines and signals. These are what an
//! operator or another program sees. The tests freeze, kill and restart real processes, so the longest take
//! about 20 s.

mod bridge;
mod bridge_feeds;
mod bridge_restarts;
mod bytes;
mod cable;
pub mod call;
mod cluster;
mod curve;
mod fanout;
mod first_steps;
mod keys;
mod kills;
mod mesh;
mod numbering;
mod operators;
mod output;
pub mod process;
mod publish;
mod slow_link;
mod stopping;
mod tls;

use std::thread::sleep;

use rustix::process::Signal;
use serde_json::{Value, json};
use wakeful::{LostReason, OwnedEvent};
use wakeful_testkit::python::python;
use wakeful_testkit::{WATCHDOG, ms, pass_all, s, settle, until};

use call::refuses;
use process::{Node, at_ms, text};

/// Returns whether `node` has reported no missed, lost or refused peer until now, except for the peer `but`.
fn untroubled(node: &mut Node, but: &str) -> bool {
    node.snapshot();
    ["missed", "lost", "refused"].iter().all(|event| node.all(event).iter().all(|line| line["rid"] == but))
}

fn all_untroubled(peers: &mut [Node]) -> bool {
    peers.iter_mut().all(|peer| untroubled(peer, ""))
}

/// Waits until each probe of the node has its answer. No verdict is on its way then.
fn await_answers(node: &mut Node) {
    node.until(|seen| seen["connections"].as_array().unwrap().iter().all(|each| each["asks"] == 0));
}

/// Waits for the stall of a freeze past the deadline, and for the answers to all probes after it. Asserts that there
/// was no other such stall. A busy machine may add shorter ones.
#[track_caller]
fn wakes_once(node: &mut Node) {
    let is_long = |line: &Value| line["unwatched_ms"].as_u64() > Some(13_000);
    node.once("stall", is_long);
    await_answers(node);
    assert_eq!(node.all("stall").into_iter().filter(|line| is_long(line)).count(), 1);
}

fn clients(count: usize, endpoint: &str) -> Vec<Node> {
    (1..=count).map(|n| Node::client(&format!("client-{n}"), endpoint, "--request hi --every 250")).collect()
}

/// Waits until all of `peers` and the server are ready for each other, and have answered each other's probes.
fn meet(server: &mut Node, peers: &mut [Node]) {
    for peer in peers.iter_mut() {
        peer.next("ready");
        server.next("ready");
    }
    peers.iter_mut().chain([server]).for_each(await_answers);
}

// ---- Flags, lines, commands ----

#[test]
fn bad_flags_print_one_line_with_the_reason_and_exit_with_2() {
    let cases = [
        ("", "subcommand"),
        ("ring --ring r", "ring"),
        ("server", "--channel"),
        ("server --channel c --bind tcp://gateway:5555", "literal IP address"),
        ("server --channel c --bind udp://127.0.0.1:5555", "tcp:// or ipc://"),
        ("server --channel c --bind tcp://127.0.0.1:0 --generation 0", "zero"),
        ("server --channel c --bind tcp://127.0.0.1:0 --generation x", "whole number"),
        ("server --channel c --bind tcp://127.0.0.1:0 --for 0", "1.."),
        ("server --channel c --bind tcp://127.0.0.1:0 --report 0", "1.."),
        ("server --channel c --bind tcp://127.0.0.1:0 --flood", "--request"),
        ("server --channel c --bind tcp://127.0.0.1:0 --echoes", "--echoes"),
        ("client --channel c", "--connect"),
        ("client --channel c --connect tcp://127.0.0.1:0", "wildcard"),
        ("client --channel c --connect tcp://a/b:1", "host name"),
        ("client --channel c --connect tcp://localhost", "port"),
        ("subscriber --channel c --connect tcp://[fe80::1%]:1", "scope"),
        ("client --channel c --connect tcp://127.0.0.1:1 --every 5", "--request"),
        ("client --channel c --connect tcp://127.0.0.1:1 --timeout 0 --request x", "1.."),
        ("client --channel c --connect tcp://127.0.0.1:1 --connect tcp://127.0.0.1:1", "named twice"),
        ("mesh --mesh m", "--rid"),
        ("mesh --mesh= --rid r", "empty"),
        ("mesh --mesh m --rid r --generation 0", "zero"),
        ("mesh --mesh m --rid r --bind tcp://127.0.0.1:0", "--bind-completion"),
        ("mesh --mesh m --rid r --bind-completion tcp://127.0.0.1:0", "--bind <EP>"),
        ("mesh --mesh m --rid r --bind tcp://0.0.0.0:0 --bind-completion tcp://0.0.0.0:0", "dialled"),
        ("mesh --mesh m --rid r --connect tcp://127.0.0.1:1 --connect tcp://127.0.0.1:1", "named twice"),
        ("mesh --mesh m --rid r --serve =1", "empty"),
        ("mesh --mesh m --rid r --serve c=10001", "10000"),
        ("mesh --mesh m --rid r --serve c=many", "whole number"),
        ("mesh --mesh m --rid r --serve c --serve c=1", "twice"),
        ("mesh --mesh m --rid r --role boss", "none, client, server"),
        ("mesh --mesh m --rid r --send c", "a channel, a = and a text"),
        ("mesh --mesh m --rid r --request =text", "empty"),
        ("mesh --mesh m --rid r --every 5", "--request"),
        ("mesh --mesh m --rid r --flood", "--send or --request"),
        ("publisher --channel c", "--bind"),
        ("publisher --channel= --bind tcp://127.0.0.1:0", "empty"),
        ("publisher --channel c --bind tcp://127.0.0.1:0 --publish EUR", "a topic, a = and a text"),
        ("publisher --channel c --bind tcp://127.0.0.1:0 --publish \x01ZLF1=text", "reserved"),
        ("publisher --channel c --bind tcp://127.0.0.1:0 --every 5", "--publish"),
        ("publisher --channel c --bind tcp://127.0.0.1:0 --flood", "--publish"),
        ("subscriber --channel c", "--connect"),
        ("subscriber --channel c --connect tcp://127.0.0.1:1 --subscribe \x01ZLF1", "reserved"),
        ("subscriber --channel c --connect tcp://127.0.0.1:1 --numbered --classic", "cannot be used with"),
        (
            "subscriber --channel c --connect tcp://127.0.0.1:1 --classic --publisher-channel d",
            "cannot be used with",
        ),
        (
            "subscriber --channel c --connect tcp://127.0.0.1:1 --once --classic",
            "--once needs sequence numbers: leave out --classic",
        ),
        (
            "subscriber --channel c --connect tcp://127.0.0.1:1 --once --transport libzmq",
            "on libzmq set --numbered",
        ),
        ("subscriber --channel c --connect tcp://127.0.0.1:1 --flood", "--publish"),
        ("subscriber --channel c --connect tcp://127.0.0.1:1 --connect tcp://127.0.0.1:1", "named twice"),
    ];
    for (flags, why) in cases {
        refuses(flags, 2, why);
    }
}

#[test]
fn an_endpoint_in_use_prints_one_line_and_exits_with_1() {
    let (_first, endpoint) = Node::server("");
    refuses(&format!("server --channel orders --bind {endpoint}"), 1, &endpoint);
}

#[test]
fn a_server_and_a_client_print_one_line_for_each_event() {
    let (mut server, endpoint) = Node::server("--echo --generation 7");
    let mut client = Node::client("trader", &endpoint, "--request hello --every 20");
    assert_eq!(client.next("completed")["parts"], json!(["hello"]));
    assert_eq!(client.next("completed")["outcome"], "Reply");
    client.command("stop");
    assert!(client.end().success());
    let lost = server.next("lost");
    assert_eq!((&lost["reason"], &lost["rid"]), (&json!("Orderly"), &json!("trader")));
    server.command("stop");
    assert!(server.end().success());

    assert_eq!(server.life(), ["listening", "admitted", "ready", "lost", "stopped"]);
    assert_eq!(client.life(), ["admitted", "ready", "lost", "stopped"]);
    let requests = server.all("request");
    assert!(requests.len() >= 2);
    for line in server.seen.iter().filter(|line| line["event"] != "stopped" && line["event"] != "stall") {
        assert_eq!((&line["topology"], &line["name"]), (&json!("ClientServer"), &json!("orders")), "{line}");
        assert!(line["rid"].is_string(), "{line}");
    }
    for node in [&server, &client] {
        let times: Vec<u64> = node.seen.iter().map(at_ms).collect();
        assert!(times.is_sorted(), "{times:?}");
    }
}

#[test]
fn commands_take_effect_and_a_wrong_command_prints_a_line_on_standard_error() {
    let (mut server, endpoint) = Node::server("--echo");
    let mut client = Node::client("trader", &endpoint, "--request hello --every 20");
    client.next("completed");

    let seen = server.snapshot();
    assert_eq!(seen["host"], "Serving");
    assert_eq!(seen["servers"][0]["endpoint"], endpoint);
    assert_eq!(
        (&seen["connections"][0]["rid"], &seen["connections"][0]["state"]),
        (&json!("trader"), &json!("Ready"))
    );
    let seen = client.snapshot();
    assert_eq!(
        (&seen["intents"][0]["state"], &seen["intents"][0]["endpoint"]),
        (&json!("Ready"), &json!(endpoint))
    );

    // The first requests may have come before the connection.
    client.skip_complaints();
    server.command("weight orders 0");
    assert!(client.complaint().contains("no node serves the channel"));
    client.until(|seen| seen["requests"] == 0);
    server.command("weight orders 10");
    client.next("completed");
    server.command("drain");
    assert!(client.complaint().contains("no node serves the channel"));
    assert_eq!(server.snapshot()["host"], "Draining");
    assert!(server.all("lost").is_empty(), "draining keeps connections");
    client.until(|seen| seen["requests"] == 0);
    server.command("resume");
    client.next("completed");
    server.command("prepare");
    assert!(client.complaint().contains("no node for this call is ready"));
    server.command("prepare");
    assert!(server.complaint().contains("already preparing"));
    server.command("drain soon");
    assert!(server.complaint().contains("no number of seconds"));
    server.command("drain 0");
    assert!(server.complaint().contains("passed already"));
    server.command("resume");

    for (command, why) in [
        ("weight orders 10001", "10000"),
        ("weight orders many", "many"),
        ("weight nobody 1", "nobody"),
        ("weight orders", "no such command"),
        ("dance", "no such command"),
    ] {
        server.command(command);
        let said = server.complaint();
        assert!(said.contains(why), "{command}: {said}");
    }
    client.next("completed");
    server.command("drain 30");
    let stopped = server.next("stopped");
    assert_eq!(
        (&stopped["replies"], &stopped["requests"]),
        (&json!(0), &json!(0)),
        "nothing is left open, so the drain ends before 30 s"
    );
    assert_eq!(stopped["drain_complete"], true);
    client.next("lost");
}

#[test]
fn a_paused_server_keeps_requests_and_answers_them_after_the_pause() {
    let (mut server, endpoint) = Node::server("--echo");
    let mut client = Node::client("trader", &endpoint, "--request hello --every 10");
    client.next("completed");
    server.command("pause");
    assert_eq!(server.snapshot()["pressure"], "Paused");
    let handled = server.all("request").len();
    server.until(|seen| seen["connections"][0]["held"].as_u64() >= Some(10));
    assert_eq!(server.all("request").len(), handled, "a paused server handles no request");
    server.command("run");
    while client.all("completed").len() < handled + 10 {
        assert_eq!(client.next("completed")["outcome"], "Reply");
    }
    assert!(all_untroubled(&mut [server, client]));
}

#[test]
fn sigint_and_sigterm_cause_an_orderly_stop() {
    for signal in [Signal::INT, Signal::TERM] {
        let (mut server, endpoint) = Node::server("");
        let mut client = Node::client("trader", &endpoint, "");
        client.next("ready");
        server.next("ready");
        server.signal(signal);
        assert!(server.end().success());
        assert_eq!(server.seen.last().unwrap()["event"], "stopped");
        assert_eq!(client.next("lost")["reason"], "Orderly");
        client.signal(signal);
        assert!(client.end().success());
        assert_eq!(client.seen.last().unwrap()["event"], "stopped");
    }
}

#[test]
fn a_node_prints_snapshots_and_exits_after_its_set_time() {
    let [mut brief, mut lasting] = ["--for 1", ""].map(|time| Node::server(&format!("{time} --report 50")).0);
    let times = [(); 20].map(|()| at_ms(&lasting.next("snapshot")));
    assert!((1..).zip(times).all(|(nth, at)| at >= 50 * nth), "{times:?}");
    // The node's own longest gap between turns takes the load of the machine into account. It may not cover the first
    // report.
    let late_max = 2 * (lasting.next("snapshot")["longest_gap_ms"].as_u64().unwrap() + 1);
    assert!(times[1..].windows(2).all(|pair| pair[1] - pair[0] <= 50 + late_max), "{times:?}");
    assert!(brief.end().success());
    assert!(brief.all("snapshot").len() < 20 && at_ms(brief.all("stopped")[0]) >= 1_000, "{:?}", brief.seen);
}

#[test]
fn an_unanswered_request_completes_as_timed_out() {
    // A server without --echo declines requests.
    let (server, endpoint) = Node::server("");
    let mut client = Node::client("trader", &endpoint, "--request hello --every 20 --timeout 100");
    for (signal, outcome) in
        [(Signal::CONT, "NotConfigured"), (Signal::STOP, "TimedOut"), (Signal::CONT, "NotConfigured")]
    {
        server.signal(signal);
        client.next_if("completed", |line| line["outcome"] == outcome);
    }
}

#[test]
fn a_quiet_client_is_served_despite_a_flood_and_a_slow_handler() {
    let (mut server, endpoint) = Node::server("--echo --slow 1");
    let mut flood = Node::client("flood", &endpoint, "--request noise --flood");
    flood.next("completed");
    flood.until(|seen| seen["requests"].as_u64() > Some(500));
    let mut quiet = Node::client("quiet", &endpoint, "--request hi --every 10");
    for _ in 0..10 {
        assert_eq!(quiet.next("completed")["outcome"], "Reply");
    }
    has_short_shares(&mut server, |peer| peer["rid"] == "flood");
    assert!(all_untroubled(&mut [server, quiet, flood]));
}

/// Asserts that a flooder's shares end by time, after few records. Each other peer waits for one such share.
#[track_caller]
fn has_short_shares(node: &mut Node, is_flooder: impl Fn(&Value) -> bool) {
    let seen = node.snapshot();
    let mut peers = ["connections", "sources"].into_iter().flat_map(|list| seen[list].as_array().unwrap());
    let flooder = peers.find(|peer| is_flooder(peer)).unwrap();
    let [records, shares] = [&flooder["received"]["records"], &flooder["capped"][2]].map(Value::as_u64);
    assert!(records.unwrap() <= 16 * shares.unwrap(), "{flooder}");
}

// ---- Freezing and killing ----

#[test]
#[ignore = "takes long in real time"]
fn a_frozen_client_is_first_missed_then_lost_and_the_others_stay_ready() {
    let (mut server, endpoint) = Node::server("--echo");
    let mut peers = clients(4, &endpoint);
    meet(&mut server, &mut peers);
    peers[3].signal(Signal::STOP);
    let about = |line: &Value| line["rid"] == "client-4";
    let first = server.next_if("missed", about);
    let second = server.next_if("missed", about);
    let lost = server.next_if("lost", about);
    assert_eq!((&first["asks"], &second["asks"]), (&json!(1), &json!(2)));
    assert_eq!(lost["reason"], "NoAnswer");
    // A line is late by no more than the longest gap between two turns.
    let late_max = server.snapshot()["longest_gap_ms"].as_u64().unwrap();
    let ready = server.all("ready").into_iter().find(|line| about(line)).unwrap();
    for (earlier, span) in [(ready, 14_900), (&first, 4_900)] {
        assert!(at_ms(&lost) - at_ms(earlier) + late_max >= span, "{earlier} {lost}");
    }

    peers[3].signal(Signal::CONT);
    assert_eq!(peers[3].next("lost")["reason"], "notAdmitted");
    peers[3].next("ready");
    peers[3].once("stall", |line| line["unwatched_ms"].as_u64() > Some(8_000));
    server.next_about("ready", "client-4");
    assert!(untroubled(&mut server, "client-4"));
    for peer in &mut peers[..3] {
        assert!(untroubled(peer, ""));
        assert!(peer.all("completed").len() > 30, "the server served the other clients during the freeze");
        assert!(peer.all("completed").iter().all(|line| line["outcome"] == "Reply"));
    }
}

/// akka/akka-core#20561 in real time, with a freeze just longer than the deadline.
#[test]
#[ignore = "takes long in real time"]
fn a_server_frozen_past_the_deadline_judges_no_peer_and_its_eight_peers_reconnect() {
    let (mut server, endpoint) = Node::server("--echo");
    let mut peers = clients(8, &endpoint);
    meet(&mut server, &mut peers);
    let before = server.seen.len();
    server.signal(Signal::STOP);
    sleep(s(17));
    // The clients were awake, so they may judge the silent server.
    for peer in &mut peers {
        assert_eq!(peer.next("lost")["reason"], "NoAnswer");
    }
    server.signal(Signal::CONT);
    for peer in &mut peers {
        peer.next("ready");
    }
    server.until(|seen| {
        seen["connections"].as_array().unwrap().iter().filter(|each| each["state"] == "Ready").count() == 8
    });
    wakes_once(&mut server);
    let since = &server.seen[before..];
    let reasons = since.iter().filter(|line| line["event"] == "lost").map(|line| text(&line["reason"]));
    assert!(reasons.clone().all(|reason| reason == "Transport"), "{:?}", reasons.collect::<Vec<_>>());
    assert!(!since.iter().any(|line| line["event"] == "missed"), "{since:#?}");
    let seen = server.snapshot();
    let connections = seen["connections"].as_array().unwrap();
    assert_eq!(connections.len(), 8);
    assert!(connections.iter().all(|each| each["state"] == "Ready"), "{seen:#}");
}

/// The server wakes up for 1 ms at a time, and so does libzmq's I/O thread. Each turn adds 1 s of watched time,
/// because each stop is longer than that. So a deadline passes after 15 of these turns.
#[test]
#[ignore = "takes long in real time"]
fn a_server_that_is_awake_for_only_1_ms_between_stops_judges_no_healthy_client() {
    let (mut server, endpoint) = Node::server("--echo");
    let mut peers = clients(8, &endpoint);
    meet(&mut server, &mut peers);
    let before = server.seen.len();
    let stop = |server: &Node| (server.signal(Signal::STOP), sleep(ms(1_100)));
    let mut awake = ms(1);
    stop(&server);
    while server.all("stall").len() < 20 {
        assert!(awake < WATCHDOG, "only {} turns came after a stop", server.all("stall").len());
        server.signal(Signal::CONT);
        sleep(awake);
        stop(&server);
        let turns = server.all("stall").len();
        server.catch_up();
        // On a busy machine the server gets no processor in so short a time.
        awake = if server.all("stall").len() > turns { ms(1).max(awake * 3 / 4) } else { awake * 3 };
    }
    server.signal(Signal::CONT);
    await_answers(&mut server);
    let verdicts = |line: &&Value| line["event"] == "lost" && line["reason"] != "Transport";
    let verdicts: Vec<_> = server.seen[before..].iter().filter(verdicts).collect();
    assert!(verdicts.is_empty(), "{verdicts:#?}");
}

#[test]
#[ignore = "takes long in real time"]
fn a_server_and_its_clients_frozen_together_lose_no_connection() {
    let (mut server, endpoint) = Node::server("--echo");
    let mut peers = clients(3, &endpoint);
    meet(&mut server, &mut peers);
    server.signal(Signal::STOP);
    for peer in &peers {
        peer.signal(Signal::STOP);
    }
    sleep(s(17));
    // The clients wake first, while the server is still frozen.
    for peer in &peers {
        peer.signal(Signal::CONT);
    }
    server.signal(Signal::CONT);
    wakes_once(&mut server);
    assert!(untroubled(&mut server, ""), "{:#?}", server.seen);
    for peer in &mut peers {
        wakes_once(peer);
        peer.next("completed");
    }
    assert!(all_untroubled(&mut peers));
}

#[test]
#[ignore = "takes long in real time"]
fn a_client_frozen_for_less_than_the_deadline_stays_connected() {
    let (mut server, endpoint) = Node::server("--echo");
    let mut peers = clients(2, &endpoint);
    meet(&mut server, &mut peers);
    peers[1].signal(Signal::STOP);
    sleep(s(7));
    peers[1].signal(Signal::CONT);
    peers[1].next("stall");
    await_answers(&mut server);
    assert!(server.all("lost").is_empty(), "{:#?}", server.seen);
    peers[1].next("completed");
    assert!(all_untroubled(&mut peers));
}

#[test]
fn a_killed_client_is_lost_at_once_and_is_admitted_again_after_a_restart() {
    let (mut server, endpoint) = Node::server("--echo");
    let mut peers = clients(3, &endpoint);
    meet(&mut server, &mut peers);
    peers[2].signal(Signal::KILL);
    let lost = server.next("lost");
    assert_eq!((&lost["reason"], &lost["rid"]), (&json!("Transport"), &json!("client-3")));
    assert!(server.all("missed").is_empty());
    peers[2] = Node::client("client-3", &endpoint, "--request hi --every 20");
    assert_eq!(peers[2].next("completed")["outcome"], "Reply");
    server.next_about("ready", "client-3");
    assert!(untroubled(&mut server, "client-3"));
    assert!(all_untroubled(&mut peers));
}

#[test]
fn a_killed_server_is_lost_at_once_and_its_client_reconnects_after_a_restart() {
    let (server, endpoint) = Node::server("--echo");
    let mut client = Node::client("trader", &endpoint, "--request hi --every 20");
    client.next("completed");
    // The system closes the sockets one by one, and the client must not dial the listener between them.
    client.signal(Signal::STOP);
    drop(server);
    client.signal(Signal::CONT);
    assert_eq!(client.next("lost")["reason"], "Transport");
    assert!(client.all("missed").is_empty());
    assert_eq!(client.next("refused")["reason"], "Unreachable");
    let _server = Node::start(&format!("server --channel orders --bind {endpoint} --rid gateway --echo"));
    client.next("ready");
    client.next_if("completed", |line| line["outcome"] == "Reply");
}

fn everyone<'a>(
    server: &'a mut wakeful_testkit::Node,
    clients: &'a mut [wakeful_testkit::Node],
) -> Vec<&'a mut wakeful_testkit::Node> {
    std::iter::once(server).chain(clients).collect()
}

/// akka/akka-core#20561 in virtual time: the server's process stands still for 60 s while its peers go on.
#[test]
fn a_server_frozen_for_a_minute_passes_no_verdict_on_eight_healthy_peers() {
    let (mut server, endpoint) = wakeful_testkit::Node::server("server");
    let mut clients: Vec<_> =
        (1..=8).map(|n| wakeful_testkit::Node::client(&format!("client-{n}"), &endpoint)).collect();
    until(&mut everyone(&mut server, &mut clients), "all ready", |nodes| nodes[0].ready_peers() == 8);
    settle(&mut everyone(&mut server, &mut clients));
    server.events();

    let mut peers: Vec<&mut wakeful_testkit::Node> = clients.iter_mut().collect();
    pass_all(&mut peers, s(60), s(1));
    for client in &mut clients {
        let lost =
            |event: &OwnedEvent| matches!(event, OwnedEvent::Lost { reason: LostReason::Silence(_), .. });
        assert!(client.events().iter().any(lost), "the client was awake, so it must judge the server");
    }
    let _ = server.pass(s(60));
    pass_all(&mut everyone(&mut server, &mut clients), s(5), ms(250));
    assert_eq!(server.ready_peers(), 8);
    let events = server.events();
    let stalls: Vec<_> = events.iter().filter(|event| matches!(event, OwnedEvent::Stalled { .. })).collect();
    assert_eq!(stalls, [&OwnedEvent::Stalled { unwatched: s(59) }]);
    assert_eq!(server.engine.snapshot().stalls, 1);
    for event in &events {
        match event {
            OwnedEvent::Lost { reason, .. } => assert_eq!(*reason, LostReason::Transport, "{event:?}"),
            OwnedEvent::Missed { .. } => panic!("{event:?}"),
            _ => {}
        }
    }
}

// ---- Host names ----

#[test]
fn a_client_connects_to_its_server_by_host_name() {
    let (mut server, endpoint) = Node::listening("server --channel orders --bind tcp://127.0.0.1:0 --echo");
    let named = endpoint.replace("127.0.0.1", "localhost");
    let mut client = Node::client("trader", &named, "--request hello --every 20");
    client.next("ready");
    assert_eq!(client.next("completed")["outcome"], "Reply");
    server.next("request");
}

#[test]
fn a_host_name_that_does_not_resolve_prints_one_line_and_exits_with_1() {
    // An unknown interface name fails at once, without a query to a name server.
    for words in ["fe80::1%no-such", "does not resolve now"] {
        refuses("client --channel c --connect tcp://[fe80::1%no-such]:1", 1, words);
    }
}

// ---- A foreign peer ----

#[test]
#[ignore = "needs pyzmq"]
fn a_python_peer_written_from_wire_md_connects_is_lost_and_reconnects() {
    let (mut server, endpoint) = Node::server("--echo");
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/foreign/node_life.py");
    let output = python().args([script, &endpoint]).output().unwrap();
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{said}");

    server.next_if("lost", |line| line["reason"] == "Orderly");
    server.seen.retain(|line| line["event"] != "stall");
    let told: Vec<String> = server
        .seen
        .iter()
        .filter(|line| line["parts"] != json!(["still talking"]))
        .map(|line| text(&line["event"]))
        .collect();
    let life = ["admitted", "ready", "message", "request", "missed", "missed", "lost"];
    let comeback = ["admitted", "ready", "request", "lost"];
    assert_eq!(told, [&["listening"][..], &life[..], &comeback[..]].concat(), "{:#?}", server.seen);
    assert_eq!(server.all("lost")[0]["reason"], "NoAnswer");
    assert_eq!(server.all("request")[0]["parts"], json!(["a", "request"]));
    assert!(server.seen[1..].iter().all(|line| line["rid"] == "python"));
}
