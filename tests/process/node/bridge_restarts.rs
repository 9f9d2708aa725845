//! The bridge while its servers are away, and at its limits.

use std::io::{ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::Command;
use std::thread;
use std::time::Instant;

use rustix::process::Signal;
use wakeful::{DeclineReason, OwnedEvent, Server};
use wakeful_harness::Relay;
use wakeful_testkit::python::python;
use wakeful_testkit::{self as kit, ms, s, wait_until, zmtp};

use super::bridge::{ask, counts, from, plain};
use super::call::side_by_side;
use super::process::{Node, binary, text, vacant};

#[test]
#[ignore = "needs pyzmq"]
fn a_plain_program_sees_the_same_as_from_a_pyzmq_peer() {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/foreign/compared.py");
    let scenes = [
        "restarted_worker",
        "restarted_worker_of_a_broker",
        "lazy_pirate",
        "frozen_worker",
        "frozen_and_slow_service",
        "caller_that_reconnects",
        "router_that_calls",
        "long_frames_and_filters",
    ];
    side_by_side(scenes, |scene| {
        let output = python().arg(script).arg(binary()).args([&vacant(), &vacant(), scene]).output().unwrap();
        assert!(output.status.success(), "{scene}: {}", String::from_utf8_lossy(&output.stderr));
    });
}

#[test]
fn only_a_request_that_a_draining_server_has_declined_goes_to_another() {
    let ((mut first, at), other) = (kit::Node::server("first"), vacant());
    let (mut bridge, caller) = from(zmq::REQ, at.as_str(), &format!("--connect {other} --timeout 1m"));
    for (reason, attempts) in [(DeclineReason::Unavailable, 1), (DeclineReason::ShuttingDown, 8)] {
        caller.send("declined", 0).unwrap();
        let mut seen = 0;
        kit::until(&mut [&mut first], "the refusal", |nodes| {
            for event in nodes[0].events() {
                let OwnedEvent::Request { token, .. } = event else { continue };
                nodes[0].engine.decline(token, reason).unwrap();
                seen += 1;
            }
            caller.poll(zmq::POLLIN, 0) == Ok(1)
        });
        assert_eq!(
            (caller.recv_string(0).unwrap().unwrap(), seen),
            (format!("wakeful-error: {reason}"), attempts)
        );
    }
    caller.send("buy", 0).unwrap();
    wait_until("the request has left", || counts(&mut bridge)["forwarded"] == 3);
    first.engine.drain(None).unwrap();
    let _second = Node::start(&format!("server --channel orders --bind {other} --echo"));
    kit::until(&mut [&mut first], "the reply", |_| caller.poll(zmq::POLLIN, 0) == Ok(1));
    assert_eq!(caller.recv_bytes(0).unwrap(), b"buy");
    assert!(!first.events().iter().any(|event| matches!(event, OwnedEvent::Request { .. })));
}

#[test]
fn a_request_behind_a_waiting_one_has_its_own_time_out() {
    let (mut bridge, caller) = from(zmq::DEALER, &vacant(), "--timeout 1s");
    caller.send("first", 0).unwrap();
    wait_until("the request", || ["waiting", "failed"].iter().any(|name| counts(&mut bridge)[name] == 1));
    caller.poll(zmq::POLLIN, 300).unwrap();
    let began = Instant::now();
    assert_eq!(
        [ask(&caller, "second"), caller.recv_string(0).unwrap().unwrap()],
        ["wakeful-error: Unavailable"; 2]
    );
    assert!(began.elapsed() >= s(1));
}

#[test]
fn a_server_that_returns_answers_the_30_callers_that_have_waited_for_it() {
    let at = vacant();
    let (mut bridge, first) = from(zmq::REQ, &at, "--timeout 1m");
    let (place, mut callers) = (first.get_last_endpoint().unwrap().unwrap(), vec![first]);
    callers.extend((1..30).map(|_| plain(zmq::REQ)).inspect(|caller| caller.connect(&place).unwrap()));
    for caller in &callers {
        caller.send("buy", 0).unwrap();
    }
    wait_until("the requests", || counts(&mut bridge)["waiting"] != 0);
    let mut server = kit::Node::new();
    server
        .engine
        .serve(Server::new(kit::channel(), kit::rid("server"), at.parse().unwrap()).shed_load(true))
        .unwrap();
    kit::until(&mut [&mut server], "all requests", |nodes| nodes[0].engine.snapshot().replies == 30);
    for event in server.events() {
        let OwnedEvent::Request { token, .. } = event else { continue };
        let token = server.engine.check_request(token).expect("the request is not declined");
        // Together they take three eighths of the time-out.
        let _ = server.pass(ms(750));
        server.engine.reply(token, &[b"done"]).unwrap();
        kit::settle(&mut [&mut server]);
    }
    assert!(callers.iter().all(|caller| caller.recv_bytes(0).unwrap() == b"done"));
}

#[test]
fn a_probe_is_no_dropped_record_and_an_old_peer_is_named_by_its_version() {
    let (_server, at) = Node::server("--echo");
    let (mut bridge, other) = from(zmq::REQ, &at, "--timeout 1m");
    let (caller, place) = (plain(zmq::REQ), other.get_last_endpoint().unwrap().unwrap());
    caller.set_probe_router(true).and_then(|()| caller.connect(&place)).unwrap();
    assert_eq!(ask(&caller, "hi"), "hi");
    assert_eq!(counts(&mut bridge)["dropped"], 0);
    for bytes in [10, 12] {
        let mut old = zmtp::connect(&place.parse().unwrap());
        old.write_all(&b"\xFF\0\0\0\0\0\0\0\x01\x7F\x01\x03"[..bytes]).unwrap();
        old.shutdown(std::net::Shutdown::Write).unwrap();
        assert!(bridge.complaint().contains("ZMTP 2"));
    }
}

#[test]
fn a_record_without_a_subscriber_is_not_forwarded() {
    let (_publisher, at) = Node::publisher("--publish EUR=1 --every 1ms");
    let mut bridge =
        Node::start(&format!("bridge --to sub --plain-bind {} --channel ticks --connect {at}", vacant()));
    bridge.next("publisher_ready");
    (0..20).for_each(|_| assert_eq!(counts(&mut bridge)["forwarded"], 0));
}

#[test]
fn plain_peers_leave_the_descriptors_that_the_bridge_needs_for_its_server() {
    let (place, at, caller) = (vacant(), vacant(), plain(zmq::REQ));
    let flags =
        format!("bridge --from req --plain-bind {place} --channel orders --connect {at} --timeout 1m");
    let limited = ["-c", r#"ulimit -n 256; exec "$0" "$@""#];
    let mut bridge = Node::run(Command::new("sh").args(limited).arg(binary()).args(flags.split(' ')));
    bridge.next("plain_listening");
    let crowd: Vec<_> = (0..260).map(|_| zmtp::connect(&place.parse().unwrap())).collect();
    while !bridge.complaint().contains("limit of open files") {}
    let _server = Node::start(&format!("server --channel orders --bind {at} --echo"));
    bridge.next("ready");
    caller.connect(&place).unwrap();
    drop(crowd);
    assert_eq!(ask(&caller, "hi"), "hi");
}

#[test]
fn a_caller_that_reconnects_gets_no_error_for_its_earlier_request() {
    let (mut server, at) = kit::Node::server("server");
    let (_bridge, other) = from(zmq::REQ, at.as_str(), "--timeout 1m");
    let mut call = |text| {
        let (caller, mut found) = (plain(zmq::REQ), None);
        caller.set_identity(b"me").unwrap();
        caller.connect(&other.get_last_endpoint().unwrap().unwrap()).unwrap();
        caller.send(text, 0).unwrap();
        kit::until(&mut [&mut server], "the request", |nodes| {
            for event in nodes[0].events() {
                let OwnedEvent::Request { token, .. } = event else { continue };
                found = Some(token);
            }
            found.is_some()
        });
        (found.unwrap(), caller)
    };
    let first = call("first").0;
    let (second, caller) = call("second");
    server.engine.decline(first, DeclineReason::Unavailable).unwrap();
    server.engine.reply(second, &[b"done"]).unwrap();
    kit::until(&mut [&mut server], "the reply", |_| caller.poll(zmq::POLLIN, 0) == Ok(1));
    assert_eq!(caller.recv_bytes(0).unwrap(), b"done");
}

#[test]
fn the_backlog_of_a_sender_that_binds_outlasts_the_only_server() {
    let folder = tempfile::tempdir().unwrap();
    for place in [vacant(), format!("ipc://{}/plain", folder.path().display())] {
        restart_under_a_backlog(&place);
    }
}

fn restart_under_a_backlog(place: &str) {
    let ((mut server, at), sender) = (kit::Node::server("first"), plain(zmq::PUSH));
    sender.bind(place).unwrap();
    let mut bridge =
        Node::start(&format!("bridge --from push --plain-connect {place} --channel orders --connect {at}"));
    kit::until(&mut [&mut server], "the bridge", |_| sender.poll(zmq::POLLOUT, 0) == Ok(1));
    let mut sent = 0;
    while sender.poll(zmq::POLLOUT, 500) == Ok(1) {
        sender.send(&[0; 8_000][..], 0).unwrap();
        sent += 1;
    }
    drop(server);
    bridge.next("lost");
    let _second = Node::start(&format!("server --channel orders --bind {at} --quiet"));
    wait_until("all messages", || counts(&mut bridge)["forwarded"] == sent);
}

const RESTARTS: usize = 15;

/// A bridge that dials a plain socket, and its only server.
struct Worker {
    bridge: Node,
    server: Node,
    server_flags: String,
}

impl Worker {
    fn start(place: &str, flags: &str) -> Self {
        let at = vacant();
        let server_flags = format!("server --channel orders --bind {at} --echo --drain 1m");
        let server = Node::start(&server_flags);
        let mut bridge =
            Node::start(&format!("bridge --plain-connect {place} --channel orders --connect {at} {flags}"));
        bridge.next("ready");
        Self { bridge, server, server_flags }
    }

    /// Drains the server. Returns the numbers in the messages that it has handled.
    fn stop_server(&mut self) -> Vec<usize> {
        self.server.signal(Signal::TERM);
        assert!(self.server.end().success());
        self.bridge.next("lost");
        let messages = self.server.all("message");
        messages.iter().map(|line| text(&line["parts"][0]).trim().parse().unwrap()).collect()
    }

    fn start_server(&mut self) {
        self.server = Node::start(&self.server_flags);
        self.bridge.next("ready");
    }
}

/// Restarts the server on another thread, each time after it has printed `event`, and repeats `work` meanwhile. Returns the
/// numbers in the messages that the stopped servers have handled.
fn restart_beside(worker: &mut Worker, event: &str, mut work: impl FnMut()) -> Vec<usize> {
    thread::scope(|scope| {
        let restarts = scope.spawn(|| {
            let mut handled = Vec::new();
            for _ in 0..RESTARTS {
                worker.server.next(event);
                handled.extend(worker.stop_server());
                worker.start_server();
            }
            handled
        });
        while !restarts.is_finished() {
            work();
        }
        restarts.join().unwrap()
    })
}

#[test]
fn a_push_socket_that_binds_loses_nothing_through_restarts() {
    push_through_restarts(str::to_owned);
}

#[test]
fn a_push_socket_that_binds_loses_nothing_through_restarts_on_a_slow_link() {
    let relay = Relay::at("127.0.0.1:0");
    relay.delay(40_000, ms(50));
    push_through_restarts(|place| {
        relay.leads_to(place.trim_start_matches("tcp://").parse().unwrap());
        relay.endpoint()
    });
}

/// Sends up to 1,000 messages of 50 bytes a second. `route` returns the endpoint at which the bridge reaches the sender.
fn push_through_restarts(route: impl FnOnce(&str) -> String) {
    let place = vacant();
    let sender = plain(zmq::PUSH);
    sender.bind(&place).unwrap();
    let mut worker = Worker::start(&route(&place), "--from push");
    let mut sent = 0;
    let mut handled = restart_beside(&mut worker, "message", || {
        sender.send(&format!("{sent:50}"), 0).unwrap();
        sent += 1;
        thread::sleep(ms(1));
    });
    let last = sent.to_string();
    sender.send(&last, 0).unwrap();
    worker.server.next_if("message", |line| line["parts"][0] == last);
    handled.extend(worker.stop_server());
    assert_eq!(handled.len(), sent + 1);
    assert!(handled.into_iter().eq(0..=sent));
    let counts = counts(&mut worker.bridge);
    assert_eq!([&counts["dropped"], &counts["unconfirmed"]], [0, 0]);
}

#[test]
fn callers_behind_a_broker_get_all_their_replies_through_restarts() {
    let [front, back] = [zmq::ROUTER, zmq::DEALER].map(plain);
    let [entrance, place] = [vacant(), vacant()];
    front.bind(&entrance).unwrap();
    back.bind(&place).unwrap();
    let callers = [zmq::REQ; 8].map(plain);
    for caller in &callers {
        caller.connect(&entrance).unwrap();
    }
    let pass = |from: &zmq::Socket, to: &zmq::Socket| {
        to.send_multipart(from.recv_multipart(0).expect("no request stays unanswered"), 0).unwrap();
    };
    let mut worker = Worker::start(&place, "--from req --timeout 1m");
    restart_beside(&mut worker, "request", || {
        for caller in &callers {
            caller.send("buy", 0).unwrap();
            pass(&front, &back);
        }
        for _ in &callers {
            pass(&back, &front);
        }
        for caller in &callers {
            assert_eq!(caller.recv_string(0).unwrap().unwrap(), "buy");
        }
    });
    assert_eq!(counts(&mut worker.bridge)["failed"], 0);
}

/// Accepts the bridge's connection, as a plain socket of this type.
fn accept(listener: &TcpListener, kind: &str) -> TcpStream {
    listener.set_nonblocking(true).unwrap();
    let mut accepted = None;
    wait_until("the bridge's connection", || {
        accepted = listener.accept().ok();
        accepted.is_some()
    });
    let (mut stream, _) = accepted.unwrap();
    zmtp::shake_hands(&mut stream, kind, b"").unwrap();
    stream
}

fn endpoint(listener: &TcpListener) -> String {
    format!("tcp://{}", listener.local_addr().unwrap())
}

#[test]
fn a_bridge_hangs_up_after_its_time_out_without_a_server_and_dials_again_for_the_next() {
    let cases = [("--from push", "PUSH", s(5)), ("--from req --timeout 6s", "DEALER", s(6))];
    side_by_side(cases, |(flags, kind, timeout)| {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut worker = Worker::start(&endpoint(&listener), flags);
        let mut sender = accept(&listener, kind);
        let began = Instant::now();
        worker.stop_server();
        assert_eq!(sender.read(&mut [0]).unwrap(), 0);
        assert!(began.elapsed() >= timeout);
        worker.start_server();
        drop(sender);
        accept(&listener, kind);
        let lines = worker.bridge.all("plain_hung_up");
        assert_eq!(lines.len(), 1);
        assert_eq!(lines[0]["endpoint"], endpoint(&listener));
    });
}

#[test]
fn a_bridge_keeps_a_link_on_which_a_message_or_a_part_of_one_waits() {
    let listeners = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let flags = format!("--from push --timeout 100ms --plain-connect {}", endpoint(&listeners[1]));
    let mut worker = Worker::start(&endpoint(&listeners[0]), &flags);
    let [mut busy, mut idle] = listeners.each_ref().map(|listener| accept(listener, "PUSH"));
    let records = [zmtp::record(&[b"1"]), zmtp::record(&[b"2"])].concat();
    let (beginning, last_byte) = records.split_at(records.len() - 1);
    busy.write_all(beginning).unwrap();
    worker.server.next("message");
    worker.stop_server();
    // The end of the idle link shows that the time-out has passed.
    assert_eq!(idle.read(&mut [0]).unwrap(), 0);
    busy.write_all(last_byte).unwrap();
    wait_until("the message", || counts(&mut worker.bridge)["waiting"] == 1);
    worker.start_server();
    assert_eq!(worker.server.next("message")["parts"][0], "2");
    busy.set_nonblocking(true).unwrap();
    assert_eq!(busy.read(&mut [0]).unwrap_err().kind(), ErrorKind::WouldBlock);
}
