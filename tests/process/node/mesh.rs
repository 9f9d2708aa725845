//! Tests `node mesh` through its flags, output lines and signals.

use rustix::process::Signal;
use serde_json::{Value, json};
use wakeful_testkit::{ms, transport};

use super::call::{Call, numbers};
use super::process::{Node, at_ms, text, vacant};

/// Starts a node of mesh `lobby` that listens. Returns the endpoint of its application lane, too.
pub fn listens(rid: &str, more: &str) -> (Node, String) {
    listens_at(&vacant(), rid, more)
}

fn listens_at(bind: &str, rid: &str, more: &str) -> (Node, String) {
    let lanes = format!("--bind {bind} --bind-completion {}:0", host(bind));
    Node::listening(&format!("mesh --mesh lobby --rid {rid} {lanes} {more}"))
}

fn host(endpoint: &str) -> &str {
    endpoint.rsplit_once(':').unwrap().0
}

/// Starts a node of mesh `lobby` that only dials.
fn dials(rid: &str, endpoints: &[&str], more: &str) -> Node {
    let connects = endpoints.join(" --connect ");
    Node::start(&format!("mesh --mesh lobby --rid {rid} --connect {connects} {more}"))
}

/// Waits for the next reply with this text.
fn next_answer(node: &mut Node, text: &str) {
    node.next_if("completed", |line| line["outcome"] == "Reply" && line["parts"] == json!([text]));
}

/// Returns the RIDs in all lines of `event` so far.
fn told(node: &Node, event: &str) -> Vec<String> {
    node.all(event).iter().map(|line| text(&line["rid"])).collect()
}

#[test]
fn two_mesh_nodes_print_one_line_for_each_event() {
    let (mut a, endpoint) = listens("a", "--serve matches --serve scores=5 --echo --generation 7");
    let mut b = dials("b", &[&endpoint], "--request matches=who=plays --send scores=3:1 --every 20");
    next_answer(&mut b, "who=plays");
    let message = a.next("message");
    assert_eq!((&message["channel"], &message["parts"]), (&json!("scores"), &json!(["3:1"])));
    b.command("stop");
    assert!(b.end().success());
    let lost = a.next("lost");
    assert_eq!((&lost["reason"], &lost["rid"]), (&json!("Orderly"), &json!("b")));
    a.command("stop");
    assert!(a.end().success());

    let listening = &a.seen[0];
    let completion = text(&listening["completion"]);
    assert!(host(&completion) == host(&endpoint) && completion != endpoint, "{listening}");
    let request = a.all("request")[0];
    assert_eq!((&request["channel"], &request["parts"]), (&json!("matches"), &json!(["who=plays"])));
    assert_eq!(a.life(), ["listening", "admitted", "ready", "lost", "stopped"]);
    assert_eq!(b.life(), ["admitted", "ready", "lost", "stopped"]);
    for (node, own, peer) in [(&a, "a", "b"), (&b, "b", "a")] {
        for line in node
            .seen
            .iter()
            .filter(|line| !["stopped", "completed", "stall"].contains(&&*text(&line["event"])))
        {
            let rid = if line["event"] == "listening" { own } else { peer };
            let who = [&line["topology"], &line["name"], &line["rid"]];
            assert_eq!(who, [&json!("RouteMesh"), &json!("lobby"), &json!(rid)], "{line}");
        }
    }
}

#[test]
fn requests_follow_the_weights_of_two_mesh_nodes_and_a_snapshot_shows_both() {
    let (mut a, at_a) = listens("a", "--serve matches --echo");
    let (mut b, at_b) = listens("b", &format!("--serve matches --echo --connect {at_a}"));
    let mut c = dials("c", &[&at_a, &at_b], "--request matches=hi --every 20");
    for node in [&mut a, &mut b] {
        node.next_about("request", "c");
    }
    let seen = c.snapshot();
    let mesh = &seen["meshes"][0];
    assert_eq!((&mesh["name"], &mesh["endpoint"]), (&json!("lobby"), &json!(null)), "{mesh}");
    let node = |rid: &str| json!({ "rid": rid, "ready": true, "dialler": null });
    let mut nodes: Vec<Value> = mesh["nodes"].as_array().unwrap().clone();
    nodes.sort_by_key(|node| text(&node["rid"]));
    assert_eq!(nodes, [node("a"), node("b")]);
    assert!(seen["intents"].as_array().unwrap().iter().all(|intent| intent["state"] == "Ready"), "{seen:#}");
    assert!(seen["connections"].as_array().unwrap().iter().all(|each| each["topology"] == "RouteMesh"));

    // A node with weight 0 gets no requests, but its connection stays.
    c.skip_complaints();
    a.command("weight matches 0");
    b.command("drain");
    assert!(c.complaint().contains("no node serves the channel"));
    c.until(|seen| seen["requests"] == 0);
    a.snapshot();
    let before = told(&a, "request").len();
    b.command("resume");
    (0..10).for_each(|_| next_answer(&mut c, "hi"));
    a.snapshot();
    assert_eq!(told(&a, "request").len(), before);
    assert!(a.all("lost").is_empty() && c.all("lost").is_empty());
    a.command("weight matches 1");
    a.next_about("request", "c");
}

#[test]
fn two_object_clients_connect_only_if_one_of_them_serves_a_channel() {
    let (mut a, at_a) = listens("a", "--role client");
    let mut b = dials("b", &[&at_a], "--role client");
    let refused = b.next("refused");
    assert_eq!((&refused["reason"], &refused["endpoint"]), (&json!("notRequired"), &json!(at_a)));
    let mut c = dials("c", &[&at_a], "--role client --serve matches");
    c.next_about("ready", "a");
    a.next_about("ready", "c");
    assert_eq!(told(&a, "ready"), ["c"]);
    assert_eq!(b.snapshot()["intents"][0]["state"], "NotRequired");
    assert_eq!(b.all("refused").len(), 1, "the node must not dial this endpoint again");
}

/// A peer floods the node with messages. The node must still answer the requests of another peer.
#[test]
fn a_quiet_mesh_node_is_served_despite_a_flood_and_a_slow_handler() {
    let (mut a, at_a) = listens("a", "--serve matches --echo --slow 1");
    let _flood = dials("flood", &[&at_a], "--send matches=noise --flood");
    for _ in 0..200 {
        a.next_about("message", "flood");
    }
    // Each request follows a reply. At a fixed pace, the quiet peer would itself overload a slow machine.
    let to = format!("--mesh lobby --channel matches --connect {at_a} --timeout 60000");
    let flags =
        format!("request {to} --lines --rid quiet --transport {}", transport::name(transport::next()));
    assert_eq!(Call::start(&flags, &numbers(10, 1)).succeeds(), numbers(10, 1));
    super::has_short_shares(&mut a, |peer| peer["rid"] == "flood");
    assert!(told(&a, "lost").iter().all(|rid| rid == "quiet") && told(&a, "ready") == ["flood", "quiet"]);
}

// ---- Freezing and killing ----

#[test]
fn a_mesh_node_frozen_for_less_than_the_deadline_stays_connected() {
    let (mut a, at_a) = listens("a", "--serve matches --echo");
    let (mut b, at_b) = listens("b", &format!("--serve matches --echo --connect {at_a}"));
    let mut c = dials("c", &[&at_a, &at_b], "--request matches=hi --every 20");
    for node in [&mut a, &mut b] {
        node.next_about("request", "c");
    }
    b.signal(Signal::STOP);
    // The first second of a gap counts as watched.
    std::thread::sleep(ms(1_100));
    // At least half of these are for `b`.
    c.until(|seen| seen["requests"].as_u64() > Some(20));
    b.signal(Signal::CONT);
    let stall = b.next("stall");
    assert!((1..at_ms(&stall)).contains(&stall["unwatched_ms"].as_u64().unwrap()), "{stall}");
    // Requests sent to `b` during the freeze stayed queued for `b`. None was redirected to another node.
    c.command("drain 60");
    assert_eq!(c.next("stopped")["requests"], 0);
    for node in [&mut a, &mut b] {
        assert_eq!(node.next("lost")["reason"], "Orderly");
        assert!(node.all("refused").is_empty(), "{:#?}", node.seen);
    }
    let [at_a, at_b] = [&a, &b].map(|node| node.all("request").len());
    assert!(at_b > 10 && at_a + at_b == c.all("completed").len(), "{at_a}, {at_b}");
    assert!(c.all("refused").is_empty() && c.all("lost").iter().all(|line| line["reason"] == "Stopped"));
    assert!(c.all("completed").iter().all(|line| line["outcome"] == "Reply"));
}

#[test]
fn a_killed_node_is_lost_at_once_and_reconnects_with_a_new_generation() {
    let (mut a, at_a) = listens("a", "--serve matches --echo");
    let (b, at_b) = listens("b", &format!("--serve matches=300 --echo --connect {at_a} --generation 1"));
    let mut c = dials("c", &[&at_a, &at_b], "--request matches=hi --every 20");
    c.next_about("ready", "b");
    a.next_about("ready", "b");
    next_answer(&mut c, "hi");
    drop(b);
    for node in [&mut a, &mut c] {
        assert_eq!(node.next_about("lost", "b")["reason"], "Transport");
        assert!(node.all("missed").is_empty());
    }
    next_answer(&mut c, "hi");
    let (mut b, _) =
        listens_at(&at_b, "b", &format!("--serve matches=300 --echo --connect {at_a} --generation 2"));
    for node in [&mut a, &mut c] {
        node.next_about("ready", "b");
        assert_eq!(told(node, "lost"), ["b"], "only b may be lost");
    }
    b.next_about("request", "c");
    next_answer(&mut c, "hi");
}
