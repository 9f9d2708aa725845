//! The bridge while its servers are away, and at its limits.

use std::io::Write;
use std::process::Command;
use std::time::Instant;

use wakeful::{DeclineReason, OwnedEvent};
use wakeful_testkit::python::python;
use wakeful_testkit::{self as kit, s, wait_until, zmtp};

use super::bridge::{ask, counts, from, plain};
use super::call::side_by_side;
use super::process::{Node, binary, vacant};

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
