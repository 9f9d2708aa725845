//! The bridge between plain ZeroMQ sockets and wakeful.

use std::thread;

use rustix::process::Signal;
use serde_json::Value;
use wakeful_testkit::python::python;
use wakeful_testkit::wait_until;

use super::call::{Call, numbers, refuses, side_by_side, times_out};
use super::process::{Node, binary, vacant};

fn plain(kind: zmq::SocketType) -> zmq::Socket {
    let socket = zmq::Context::new().socket(kind).unwrap();
    socket.set_linger(0).and(socket.set_rcvtimeo(60_000)).and(socket.set_sndtimeo(60_000)).unwrap();
    socket
}

/// Starts a bridge to a server, and returns a plain socket that has connected to it.
fn from(kind: zmq::SocketType, server: &str, more: &str) -> (Node, zmq::Socket) {
    let (at, socket) = (vacant(), plain(kind));
    let mut bridge = Node::start(&format!(
        "bridge --from {kind:?} --plain-bind {at} --channel orders --connect {server} {more}"
    ));
    assert_eq!(bridge.next("plain_listening")["endpoint"], at);
    socket.connect(&at).unwrap();
    (bridge, socket)
}

/// Starts a bridge to a plain service. Returns also the endpoint for wakeful's callers.
fn to(kind: zmq::SocketType, more: &str) -> (Node, zmq::Socket, String) {
    let (at, socket) = (vacant(), plain(kind));
    socket.set_rcvhwm(10).and_then(|()| socket.bind(&at)).unwrap();
    let flags =
        format!("bridge --to {kind:?} --plain-connect {at} --channel orders --bind {} {more}", vacant());
    let (mut bridge, endpoint) = Node::listening(&flags);
    assert_eq!(bridge.next("plain_service")["connected"], true);
    (bridge, socket, endpoint)
}

fn request(at: &str, more: &str, input: &[u8]) -> Call {
    Call::start(&format!("request --channel orders --connect {at} --timeout 1m {more}"), input)
}

fn counts(bridge: &mut Node) -> Value {
    bridge.snapshot();
    bridge.all("bridged").pop().unwrap().clone()
}

fn ask(socket: &zmq::Socket, text: &str) -> String {
    socket.send(text, 0).unwrap();
    socket.recv_string(0).unwrap().unwrap()
}

#[test]
#[ignore = "needs pyzmq"]
fn every_type_of_pyzmq_socket_gets_its_parts_across_unchanged() {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/foreign/bridged.py");
    side_by_side(["direct", "libzmq"], |transport| {
        let output = python().arg(script).arg(binary()).arg(transport).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    });
}

#[test]
fn a_plain_caller_gets_one_part_that_says_why_its_request_has_failed() {
    let (mut server, at) = Node::server("");
    let (mut bridge, socket) = from(zmq::REQ, &at, "--timeout 1m");
    assert_eq!(ask(&socket, "one"), "wakeful-error: NotConfigured");
    socket.send_multipart(["part"; 256], 0).unwrap();
    assert_eq!(socket.recv_multipart(0).unwrap(), [b"wakeful-error: TooLarge"]);
    server.next("request");
    server.signal(Signal::STOP);
    socket.send("two", 0).unwrap();
    wait_until("the request has left", || counts(&mut bridge)["forwarded"] == 2);
    server.signal(Signal::KILL);
    assert_eq!(socket.recv_multipart(0).unwrap(), [b"wakeful-error: RouteLost"]);
    assert_eq!(counts(&mut bridge)["failed"], 3);
    let (_bridge, socket) = from(zmq::REQ, &at, r#"--timeout 20ms --error-reply {"error":"{reason}"}"#);
    assert_eq!(ask(&socket, "three"), r#"{"error":"Unavailable"}"#);
}

#[test]
fn replies_find_their_requests_in_any_order_and_a_late_one_finds_none() {
    // A ROUTER socket that returns the envelope stands for a proxy in front of REP sockets.
    for kind in ["rep", "router", "router --delimiter"] {
        let (at, service) = (vacant(), plain(zmq::ROUTER));
        service.bind(&at).unwrap();
        let flags = format!(
            "bridge --to {kind} --plain-connect {at} --channel orders --bind {} --concurrency 3",
            vacant()
        );
        let (mut bridge, at) = Node::listening(&flags);
        let abandoned = request(&at, "late", b"");
        let late = service.recv_multipart(0).unwrap();
        drop(abandoned);
        wait_until("the end of the request", || counts(&mut bridge)["failed"] == 1);
        let call = request(&at, "--lines --concurrency 9", &numbers(9, 0));
        for _ in 0..3 {
            let three = [(); 3].map(|()| service.recv_multipart(0).unwrap());
            three.iter().chain([&late]).rev().for_each(|parts| service.send_multipart(parts, 0).unwrap());
        }
        assert_eq!(call.succeeds(), numbers(9, 0), "{kind}");
    }
}

#[test]
fn a_bridge_serves_only_while_its_service_is_connected() {
    let (mut bridge, service, at) = to(zmq::REP, "");
    let (call, place) = (request(&at, "one", b""), service.get_last_endpoint().unwrap().unwrap());
    assert_eq!(service.recv_bytes(0).unwrap(), b"one");
    drop(service);
    call.fails(1, "DataLost");
    assert_eq!(bridge.next("plain_service")["connected"], false);
    times_out(&format!("ping --channel orders --connect {at}"), "draining");
    let (service, call) = (plain(zmq::REP), request(&at, "two", b""));
    service.bind(&place).unwrap();
    service.send(service.recv_bytes(0).unwrap(), 0).unwrap();
    assert_eq!(call.succeeds(), b"two\n");
}

#[test]
fn a_slow_pull_socket_stops_a_push_socket_across_two_bridges_and_their_drains_lose_nothing() {
    let (mut back, pull, at) = to(zmq::PULL, "--queue 10 --drain 1m");
    let (mut front, push) = from(zmq::PUSH, &at, "--queue 10 --drain 1m");
    let (record, mut sent) = (|number: u32| number.to_be_bytes().repeat(4_096), 0);
    wait_until("all queues are full", || {
        let is_full = [&mut front, &mut back].into_iter().all(|bridge| counts(bridge)["waiting"] == 10);
        let before = sent;
        while push.send(record(sent), zmq::DONTWAIT).is_ok() {
            sent += 1;
            assert!(sent < 20_000, "nothing slows the sender");
        }
        is_full && sent == before
    });
    front.signal(Signal::TERM);
    let reader =
        thread::spawn(move || ((0..sent).all(|number| pull.recv_bytes(0).unwrap() == record(number)), pull));
    assert!(front.end().success());
    back.signal(Signal::TERM);
    assert!(back.end().success() && reader.join().unwrap().0);
    for bridge in [front, back] {
        let last = bridge.all("bridged").pop().unwrap();
        assert_eq!([&last["forwarded"], &last["dropped"], &last["unconfirmed"]], [sent, 0, 0]);
    }
}

#[test]
fn a_drain_answers_the_open_request_and_counts_the_messages_that_it_cannot_deliver() {
    let (mut back, service, at) = to(zmq::REP, "--drain 1m");
    let (mut front, caller) = from(zmq::REQ, &at, "--timeout 1m --drain 1m");
    caller.send("open", 0).unwrap();
    let open = service.recv_bytes(0).unwrap();
    front.signal(Signal::TERM);
    back.signal(Signal::TERM);
    front.next_if("state", |line| line["state"] == "draining");
    service.send(open, 0).unwrap();
    assert_eq!(caller.recv_bytes(0).unwrap(), b"open");
    assert!(front.end().success() && back.end().success());

    let (mut bridge, push) = from(zmq::PUSH, &vacant(), "--drain 100ms");
    (0..7).for_each(|_| push.send("stranded", 0).unwrap());
    wait_until("the messages", || counts(&mut bridge)["waiting"] == 7);
    bridge.signal(Signal::TERM);
    bridge.end();
    assert_eq!(bridge.all("bridged").pop().unwrap()["dropped"], 7);
}

#[test]
fn a_caller_that_reads_nothing_loses_counted_replies_and_the_others_go_on() {
    let (_server, at) = Node::server("--echo --quiet");
    let (mut bridge, other) = from(zmq::DEALER, &at, "--queue 10 --timeout 1m");
    let deaf = plain(zmq::DEALER);
    deaf.set_rcvhwm(1).and_then(|()| deaf.connect(&other.get_last_endpoint().unwrap().unwrap())).unwrap();
    (0..400).for_each(|_| deaf.send(vec![7; 128 << 10], 0).unwrap());
    wait_until("all replies", || counts(&mut bridge)["replied"] == 400);
    assert_eq!(ask(&other, "still here"), "still here");
    let dropped = counts(&mut bridge)["dropped"].as_u64().unwrap();
    assert!(dropped > 0);
    (dropped..400).for_each(|_| assert_eq!(deaf.recv_bytes(0).unwrap().len(), 128 << 10));
    assert_eq!(ask(&deaf, "back"), "back");
}

#[test]
fn flags_that_do_not_fit_the_plain_type_are_refused_and_no_file_is_replaced() {
    let (any, there, file) = ("tcp://127.0.0.1:0", vacant(), tempfile::NamedTempFile::new().unwrap());
    for (flags, code, why) in [
        (format!("--from req --plain-bind {any} --bind {any}"), 2, "give either --connect or --registry"),
        (format!("--from pub --plain-bind {any} --connect {there}"), 2, "give --bind"),
        (format!("--to router --plain-bind {any} --bind {any}"), 2, "needs --plain-connect"),
        (format!("--to pull --plain-bind {any} --bind {any} --timeout 1s"), 2, "only requests"),
        (format!("--to rep --plain-bind ws://127.0.0.1:0 --bind {any}"), 2, "tcp:// or ipc://"),
        (format!("--to rep --plain-bind ipc://{} --bind {any}", file.path().display()), 1, "in use"),
    ] {
        refuses(&format!("bridge --channel c {flags}"), code, why);
    }
}
