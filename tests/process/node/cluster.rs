//! What a supervisor does to a node: signals, changed files, and names without an address.

use rustix::process::Signal;
use wakeful::{DeclineReason, OwnedEvent};

use super::call::{Call, numbers, refuses, turn_until};
use super::process::{Node, vacant};

#[test]
fn lines_go_on_in_order_while_one_of_two_servers_drains_at_sigterm() {
    let server = |rid| {
        Node::listening(&format!(
            "server --channel c --bind {} --rid {rid} --echo --slow 2ms --drain 1m",
            vacant()
        ))
    };
    let ((mut leaving, one), (mut staying, two)) = (server("a"), server("b"));
    let (lines, flags) =
        (numbers(600, 0), format!("--connect {one} --connect {two} --concurrency 200 --timeout 1m"));
    // So all of the first lines go to the server that will leave.
    staying.signal(Signal::STOP);
    let call = Call::start(&format!("request --channel c --lines {flags}"), &lines);
    leaving.next("request");
    leaving.signal(Signal::TERM);
    staying.signal(Signal::CONT);
    assert!(call.succeeds() == lines);
    assert!(leaving.end().success());
    staying.snapshot();
    assert_eq!(leaving.all("request").len() + staying.all("request").len(), 600);
}

#[test]
fn only_a_request_that_is_declined_as_shutting_down_is_repeated() {
    wakeful_testkit::in_real_time("the command follows the real clock");
    let (mut server, at) = wakeful_testkit::Node::server("server");
    let mut call = Call::start(
        &format!("request --channel orders --connect {at} --timeout 1m --lines get"),
        b"one\ntwo\n",
    );
    for reason in [DeclineReason::ShuttingDown, DeclineReason::ShuttingDown, DeclineReason::Unavailable] {
        turn_until(&mut server, |node| {
            node.inbox.events.iter().any(|it| matches!(it, OwnedEvent::Request { .. }))
        });
        for event in server.events() {
            if let OwnedEvent::Request { token, parts, .. } = event {
                assert_eq!(parts, [b"get", b"one"]);
                server.engine.decline(token, reason).unwrap();
            }
        }
    }
    turn_until(&mut server, |_| !call.is_running());
    call.fails(1, "line 1: the request was declined: Unavailable");
}

#[test]
fn a_second_signal_ends_a_drain() {
    let (mut server, at) = Node::server("--slow 1h");
    let mut client = Node::client("trader", &at, "--drain 1h --request hi --every 10ms --timeout 1h");
    server.next("ready");
    client.until(|snapshot| snapshot["requests"] != 0);
    client.signal(Signal::TERM);
    client.until(|snapshot| snapshot["host"] == "Draining");
    client.signal(Signal::INT);
    assert!(client.end().success());
    assert_ne!(client.all("stopped")[0]["requests"], 0);
}

#[test]
fn a_secret_that_is_replaced_behind_a_link_is_read_again() {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name);
    let install = |secret: &str| {
        std::fs::write(path(secret), secret).unwrap();
        std::os::unix::fs::symlink(path(secret), path("next")).unwrap();
        std::fs::rename(path("next"), path("secret")).unwrap();
    };
    install("old");
    let flag = format!("--secret-file {}", path("secret").display());
    let (mut server, at) = Node::server(&format!("{flag} --watch-files"));
    install("new");
    server.next("reloaded");
    Node::client("trader", &at, &flag).next("ready");
    refuses("server --channel c --bind tcp://127.0.0.1:0 --watch-files", 2, "--watch-files needs");
}

#[test]
fn a_mesh_node_that_listens_starts_although_its_name_has_no_address() {
    let flags =
        format!("--bind {} --bind-completion {} --connect tcp://nowhere.invalid:5555", vacant(), vacant());
    let (mut first, at) = Node::listening(&format!("mesh --mesh m --rid a {flags}"));
    let _second = Node::start(&format!("mesh --mesh m --rid b --connect {at}"));
    first.next_about("ready", "b");
}
