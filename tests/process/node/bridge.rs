//! The bridge between plain ZeroMQ sockets and wakeful.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::thread;

use rustix::process::Signal;
use serde_json::Value;
use wakeful_testkit::python::python;
use wakeful_testkit::{wait_until, zmtp};

use super::call::{Call, numbers, refuses, side_by_side, times_out};
use super::process::{Node, binary, vacant};

pub fn plain(kind: zmq::SocketType) -> zmq::Socket {
    let socket = zmq::Context::new().socket(kind).unwrap();
    socket.set_linger(0).and(socket.set_rcvtimeo(60_000)).and(socket.set_sndtimeo(60_000)).unwrap();
    socket
}

/// Starts a bridge to a server, and returns a plain socket that has connected to it.
pub fn from(kind: zmq::SocketType, server: &str, more: &str) -> (Node, zmq::Socket) {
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

pub fn counts(bridge: &mut Node) -> Value {
    bridge.snapshot();
    bridge.all("bridged").pop().unwrap().clone()
}

pub fn ask(socket: &zmq::Socket, text: &str) -> String {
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
    let dealer = plain(zmq::DEALER);
    dealer.connect(&socket.get_last_endpoint().unwrap().unwrap()).unwrap();
    dealer.send("no envelope", 0).unwrap();
    wait_until("its count", || counts(&mut bridge)["dropped"] == 1);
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
fn with_a_limit_requests_wait_for_a_worker_in_order_and_for_half_of_their_time_out() {
    let (_back, worker, at) = to(zmq::REP, "");
    let (mut bridge, caller) = from(zmq::DEALER, &at, "--timeout 1m --requests-per-member 1");
    bridge.next("ready");
    let other = plain(zmq::DEALER);
    other.connect(&caller.get_last_endpoint().unwrap().unwrap()).unwrap();
    for (number, (socket, job)) in
        [(&caller, "a"), (&caller, "b"), (&caller, "c"), (&other, "d"), (&caller, "e")]
            .into_iter()
            .enumerate()
    {
        socket.send(job, 0).unwrap();
        wait_until("it is read", || counts(&mut bridge)["waiting"] == number + 1);
    }
    for (number, job) in ["a", "b", "c", "d", "e"].into_iter().enumerate() {
        assert_eq!(worker.recv_bytes(0).unwrap(), job.as_bytes());
        assert_eq!(counts(&mut bridge)["forwarded"], number + 1);
        worker.send(job, 0).unwrap();
    }
    assert_eq!(other.recv_bytes(0).unwrap(), b"d");

    let (mut bridge, caller) = from(zmq::DEALER, &at, "--timeout 3s --requests-per-member 1");
    bridge.next("ready");
    caller.send("long", 0).unwrap();
    assert_eq!(ask(&caller, "waits"), "wakeful-error: CapacityExceeded");
    assert_eq!(counts(&mut bridge)["forwarded"], 1);
}

#[test]
fn a_drain_refuses_the_requests_that_wait_for_a_worker_and_a_caller_takes_its_own_along() {
    let (_back, worker, at) = to(zmq::REP, "");
    let (mut bridge, caller) = from(zmq::DEALER, &at, "--timeout 1m --requests-per-member 1 --drain 1m");
    bridge.next("ready");
    caller.send("running", 0).and_then(|()| caller.send("waiting", 0)).unwrap();
    assert_eq!(worker.recv_bytes(0).unwrap(), b"running");
    let leaving = plain(zmq::DEALER);
    leaving
        .connect(&caller.get_last_endpoint().unwrap().unwrap())
        .and_then(|()| leaving.send("given up", 0))
        .unwrap();
    wait_until("all are read", || counts(&mut bridge)["waiting"] == 3);
    drop(leaving);
    wait_until("its request is gone", || counts(&mut bridge)["failed"] == 1);
    bridge.signal(Signal::TERM);
    assert_eq!(caller.recv_bytes(0).unwrap(), b"wakeful-error: ShuttingDown");
    worker.send("done", 0).unwrap();
    assert_eq!(caller.recv_bytes(0).unwrap(), b"done");
    assert!(bridge.end().success(), "{}", bridge.complaint());
}

#[test]
fn without_error_replies_a_failed_request_is_only_counted() {
    let (_server, at) = Node::server("--echo");
    let (mut bridge, socket) = from(zmq::DEALER, &at, "--timeout 1m --no-error-reply");
    socket.send_multipart(["part"; 256], 0).unwrap();
    assert_eq!(ask(&socket, "next"), "next");
    assert_eq!(counts(&mut bridge)["failed"], 1);
}

#[test]
fn replies_find_their_requests_in_any_order_and_a_late_one_finds_none() {
    // A ROUTER socket that returns the envelope stands for a proxy in front of REP sockets.
    for kind in ["rep", "router", "router --delimiter"] {
        let (at, service) = (vacant(), plain(zmq::ROUTER));
        service.set_probe_router(true).and_then(|()| service.bind(&at)).unwrap();
        let flags = format!(
            "bridge --to {kind} --plain-connect {at} --channel orders --bind {} --concurrency 4",
            vacant()
        );
        let (mut bridge, at) = Node::listening(&flags);
        let abandoned = request(&at, "late", b"");
        let late = service.recv_multipart(0).unwrap();
        drop(abandoned);
        wait_until("the end of the request", || counts(&mut bridge)["failed"] == 1);
        let call = request(&at, "--lines --concurrency 9", &numbers(9, 0));
        service.send_multipart(&late, 0).unwrap();
        for _ in 0..3 {
            let three = [(); 3].map(|()| service.recv_multipart(0).unwrap());
            three.iter().rev().for_each(|parts| service.send_multipart(parts, 0).unwrap());
        }
        assert_eq!(call.succeeds(), numbers(9, 0), "{kind}");
    }
}

#[test]
fn an_empty_acknowledgement_of_a_router_is_a_reply_and_no_probe() {
    let (mut bridge, service, at) = to(zmq::ROUTER, "");
    for (command, printed) in [("send", ""), ("request", "\n")] {
        let call = Call::start(&format!("{command} --channel orders --connect {at} --timeout 1m hi"), b"");
        service.send_multipart([&service.recv_multipart(0).unwrap()[0][..], b""], 0).unwrap();
        assert_eq!(call.succeeds(), printed.as_bytes());
        wait_until("the answer to the message", || counts(&mut bridge)["dropped"] == 1);
    }
}

#[test]
fn a_bridge_serves_only_while_its_service_is_connected() {
    let (mut bridge, service, at) = to(zmq::REP, "");
    for _ in 0..5 {
        let call = request(&at, "too many parts", b"");
        service.recv_multipart(0).and_then(|_| service.send_multipart(["part"; 300], 0)).unwrap();
        call.fails(1, "InternalFailure");
    }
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

/// Starts a bridge to a server. Returns also a PUSH peer whose bytes the test writes, and the bridge's plain endpoint.
fn from_raw_push(server: &str) -> (Node, TcpStream, String) {
    let place = vacant();
    let mut bridge = Node::start(&format!(
        "bridge --from push --plain-bind {place} --channel orders --connect {server} --drain 1m"
    ));
    bridge.next("plain_listening");
    let mut push = zmtp::connect(&place.parse().unwrap());
    zmtp::shake_hands(&mut push, "PUSH", b"").unwrap();
    (bridge, push, place)
}

/// The sender completes its last message before it closes. libzmq may not, which is the subject of the next test.
#[test]
fn a_slow_pull_socket_stops_a_push_socket_across_two_bridges_and_their_drains_lose_nothing() {
    let (mut back, pull, at) = to(zmq::PULL, "--drain 1m");
    let (mut front, mut push, place) = from_raw_push(&at);
    let idle = plain(zmq::PUSH);
    idle.connect(&place).unwrap();
    let record = |number: u32| number.to_be_bytes().repeat(4_096);
    let (mut unwritten, mut sent) = (zmtp::record(&[&record(0)]), 1);
    push.set_nonblocking(true).unwrap();
    wait_until("all queues are full", || {
        let is_full = [&mut front, &mut back].into_iter().all(|bridge| counts(bridge)["waiting"] != 0);
        let before = sent;
        while let Ok(written) = push.write(&unwritten) {
            unwritten.drain(..written);
            if unwritten.is_empty() {
                unwritten = zmtp::record(&[&record(sent)]);
                sent += 1;
            }
            assert!(sent < 20_000, "nothing slows the sender");
        }
        is_full && sent == before
    });
    front.signal(Signal::TERM);
    let later = sent..sent + 100;
    let sent = later.end;
    let reader =
        thread::spawn(move || ((0..sent).all(|number| pull.recv_bytes(0).unwrap() == record(number)), pull));
    push.set_nonblocking(false).unwrap();
    push.write_all(&unwritten).unwrap();
    push.read_to_end(&mut Vec::new()).unwrap();
    drop(push);
    assert!(front.end().success(), "{}", front.complaint());
    // A libzmq socket that the drain has disconnected keeps its queue for the successor.
    later.for_each(|number| idle.send(record(number), 0).unwrap());
    let _next =
        Node::start(&format!("bridge --from push --plain-bind {place} --channel orders --connect {at}"));
    wait_until("all have passed", || counts(&mut back)["forwarded"] == sent);
    back.signal(Signal::TERM);
    assert!(back.end().success() && reader.join().unwrap().0);
    for bridge in [front, back] {
        let last = bridge.all("bridged").pop().unwrap();
        assert_eq!([&last["dropped"], &last["unconfirmed"]], [0, 0]);
    }
}

#[test]
fn a_message_that_its_sender_abandons_at_the_close_of_a_drain_is_counted_and_fails_the_drain() {
    let (mut server, at) = Node::server("");
    let (mut bridge, mut push, _) = from_raw_push(&at);
    let message = zmtp::record(&[b"whole"]);
    push.write_all(&message).unwrap();
    server.next("message");
    bridge.signal(Signal::TERM);
    push.read_to_end(&mut Vec::new()).unwrap();
    push.write_all(&message[..message.len() - 1]).unwrap();
    drop(push);
    assert_eq!(bridge.end().code(), Some(1));
    let last = bridge.all("bridged").pop().unwrap();
    assert_eq!([&last["forwarded"], &last["dropped"]], [1, 1]);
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
    push.set_linger(-1).unwrap();
    drop(push);
    wait_until("the messages", || counts(&mut bridge)["waiting"] == 7);
    bridge.signal(Signal::TERM);
    assert_eq!(bridge.end().code(), Some(1));
    assert_eq!(bridge.all("bridged").pop().unwrap()["dropped"], 7);

    let (mut server, at) = Node::server("");
    let (mut bridge, push) = from(zmq::PUSH, &at, "--drain 100ms");
    server.next("ready");
    server.signal(Signal::STOP);
    push.send("unconfirmed", 0).unwrap();
    wait_until("the message", || counts(&mut bridge)["forwarded"] == 1);
    bridge.signal(Signal::TERM);
    assert_eq!(bridge.end().code(), Some(1));
    assert_eq!(bridge.all("bridged").pop().unwrap()["unconfirmed"], 1);
}

#[test]
fn a_caller_that_reads_nothing_is_slowed_alone_and_loses_nothing() {
    let (_server, at) = Node::server("--echo --quiet");
    let (mut bridge, other) = from(zmq::DEALER, &at, "--timeout 1m --concurrency 4");
    let deaf = plain(zmq::DEALER);
    deaf.set_rcvhwm(1).and_then(|()| deaf.connect(&other.get_last_endpoint().unwrap().unwrap())).unwrap();
    (0..400).for_each(|_| deaf.send(vec![7; 128 << 10], 0).unwrap());
    wait_until("its replies wait", || {
        let now = counts(&mut bridge);
        now["waiting"] != 0 && now["replied"] == now["forwarded"]
    });
    assert_eq!(ask(&other, "still here"), "still here");
    other.send_multipart(["part"; 256], 0).unwrap();
    assert_eq!(other.recv_multipart(0).unwrap(), [b"wakeful-error: TooLarge"]);
    assert!(counts(&mut bridge)["forwarded"].as_u64() < Some(400));
    (0..400).for_each(|_| assert_eq!(deaf.recv_bytes(0).unwrap().len(), 128 << 10));
}

#[test]
fn a_ping_behind_a_waiting_message_is_answered_and_too_many_parts_cost_only_their_record() {
    let (place, at) = (vacant(), vacant());
    let mut bridge =
        Node::start(&format!("bridge --from push --plain-bind {place} --channel orders --connect {at}"));
    bridge.next("plain_listening");
    let mut peer = zmtp::connect(&place.parse().unwrap());
    zmtp::shake_hands(&mut peer, "PUSH", b"").unwrap();
    let records =
        [zmtp::record(&[b"one"]), zmtp::record(&[&b"part"[..]; 600]), zmtp::record(&[b"two"])].concat();
    peer.write_all(&[&records[..], b"\x04\x07\x04PING\0\0"].concat()).unwrap();
    let mut heard = Vec::new();
    while !heard.ends_with(b"PONG") {
        let mut byte = [0];
        peer.read_exact(&mut byte).unwrap();
        heard.extend(byte);
    }
    let mut server = Node::start(&format!("server --channel orders --bind {at}"));
    assert_eq!([(); 2].map(|()| server.next("message")["parts"][0].clone()), ["one", "two"]);
    assert_eq!(counts(&mut bridge)["dropped"], 1);
}

#[test]
fn a_reply_for_the_last_run_of_a_bridge_reaches_no_caller_of_the_next() {
    let (place, worker) = (vacant(), plain(zmq::REP));
    worker.connect(&place).unwrap();
    let start = || {
        Node::listening(&format!("bridge --to rep --plain-bind {place} --channel orders --bind {}", vacant()))
    };
    let (first, at) = start();
    let _unanswered = request(&at, "old", b"");
    let old = worker.recv_bytes(0).unwrap();
    drop(first);
    let (mut second, at) = start();
    let call = request(&at, "new", b"");
    wait_until("the request", || counts(&mut second)["forwarded"] == 1);
    worker.send(old, 0).unwrap();
    worker.send(worker.recv_bytes(0).unwrap(), 0).unwrap();
    // The reply outlives its connection.
    worker.set_linger(-1).unwrap();
    drop(worker);
    assert_eq!(call.succeeds(), b"new\n");
}

#[test]
fn a_busy_rep_socket_gets_only_a_few_requests_and_the_others_are_shed() {
    let (mut bridge, _service, at) = to(zmq::REP, "--timeout 500ms");
    let mut client = Node::client("trader", &at, "--request hi --every 10ms");
    for outcome in ["DeadlineExceeded", "CapacityExceeded"] {
        client.once("completed", |line| line["outcome"] == outcome);
    }
    wait_until("more failures", || counts(&mut bridge)["failed"].as_u64() > Some(30));
    assert_eq!(counts(&mut bridge)["forwarded"], 4);
}

#[test]
fn a_subscriber_gets_only_its_topics_and_what_a_slow_one_misses_is_counted() {
    let (_publisher, at) = Node::publisher(&format!("--publish EUR={} --every 1ms", "x".repeat(100_000)));
    let (place, [slow, other]) = (vacant(), [zmq::SUB, zmq::XSUB].map(plain));
    let mut bridge =
        Node::start(&format!("bridge --to sub --plain-bind {place} --channel ticks --connect {at}"));
    other.connect(&place).and_then(|()| other.send("\x01EURO", 0)).unwrap();
    slow.set_rcvhwm(1).and(slow.set_subscribe(b"E")).and_then(|()| slow.connect(&place)).unwrap();
    bridge.next_if("bridged", |line| line["dropped"] != 0);
    assert_eq!(other.recv_bytes(zmq::DONTWAIT), Err(zmq::Error::EAGAIN));
    other.send("\x01EUR", 0).unwrap();
    assert_eq!([slow, other].map(|socket| socket.recv_bytes(0).unwrap()), [b"EUR"; 2]);
}

#[test]
fn a_bridge_hints_once_that_it_shortens_or_strips_a_topic() {
    let [publisher, subscriber] = [zmq::PUB, zmq::SUB].map(plain);
    let [source, at, sink] = [vacant(), vacant(), vacant()];
    let start = |flags: String| Node::start(&format!("bridge --channel ticks --numbered {flags}"));
    let front = start(format!("--from pub --plain-connect {source} --bind {at}"));
    let back = start(format!("--to sub --plain-bind {sink} --connect {at}"));
    publisher.bind(&source).unwrap();
    subscriber.set_subscribe(b"").unwrap();
    subscriber.connect(&sink).unwrap();
    wait_until("the subscription", || {
        publisher.send("short", 0).unwrap();
        subscriber.poll(zmq::POLLIN, 20) == Ok(1)
    });
    let mut bridges = [front, back];
    let frame = format!("EUR {:300}", 1);
    for expected in [1, 0] {
        bridges.iter_mut().for_each(Node::skip_complaints);
        publisher.send(&frame, 0).unwrap();
        while subscriber.recv_bytes(0).unwrap() != frame.as_bytes() {}
        for bridge in &mut bridges {
            bridge.command("marker");
            let said =
                std::iter::repeat_with(|| bridge.complaint()).take_while(|line| !line.starts_with("marker"));
            assert_eq!(said.filter(|line| line.contains("longer filters")).count(), expected);
        }
    }
}

#[test]
fn flags_that_do_not_fit_the_plain_type_are_refused_and_no_file_is_replaced() {
    let (any, there, file) = ("tcp://127.0.0.1:0", vacant(), tempfile::NamedTempFile::new().unwrap());
    for (flags, code, why) in [
        (format!("--from req --plain-bind {any} --bind {any}"), 2, "give either --connect or --registry"),
        (format!("--from pub --plain-bind {any} --connect {there}"), 2, "give --bind"),
        (format!("--to pull --plain-bind {any} --bind {any} --classic"), 2, "need --from pub or --to sub"),
        (format!("--from pub --plain-bind {any} --bind {any} --publisher-channel d"), 2, "needs --to sub"),
        (format!("--to router --plain-bind {any} --bind {any}"), 2, "needs --plain-connect"),
        (format!("--to pull --plain-bind {any} --bind {any} --timeout 1s"), 2, "only requests"),
        (format!("--to rep --plain-bind ws://127.0.0.1:0 --bind {any}"), 2, "tcp:// or ipc://"),
        (format!("--to rep --plain-bind ipc://{} --bind {any}", file.path().display()), 1, "in use"),
    ] {
        refuses(&format!("bridge --channel c {flags}"), code, why);
    }
}
