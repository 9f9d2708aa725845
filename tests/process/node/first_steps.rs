//! What the command does about the first mistakes of a new user.

use super::call::{Call, numbers};
use super::process::Node;

#[test]
fn a_time_out_of_a_few_milliseconds_says_how_to_write_seconds_and_blames_no_firewall() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let peer = format!("--channel orders --connect tcp://{}", silent.local_addr().unwrap());
    let calls = ["request hello", "send hello", "ping", "bench --quiet"].map(|call| format!("{call} {peer}"));
    let publish = "publish --channel ticks --bind tcp://127.0.0.1:0 --topic t hello".to_owned();
    for command in calls.into_iter().chain([publish]) {
        let with_unit = Call::start(&format!("{command} --timeout 2ms"), b"").end();
        assert!(!String::from_utf8(with_unit.stderr).unwrap().contains("for seconds"));
        let output = Call::start(&format!("{command} --timeout 2"), b"").end();
        let said = String::from_utf8(output.stderr).unwrap();
        assert!(said.ends_with("within 2 ms: for seconds, write --timeout 2s\n"), "{said}");
        assert!(!said.contains("firewall") && output.status.code() == Some(1), "{said}");
    }
}

#[test]
fn the_default_rid_is_not_the_process_id_which_containers_share() {
    let output = Call::start("server --channel orders --bind tcp://127.0.0.1:0 --for 1ms", b"").succeeds();
    let first = output.split(|byte| *byte == b'\n').next().unwrap();
    let line: serde_json::Value = serde_json::from_slice(first).unwrap();
    assert_eq!(line["rid"].as_str().unwrap().strip_prefix("server-").unwrap().len(), 16, "{line}");
}

#[test]
fn retain_latest_takes_a_unit_and_selects_the_transport_unless_a_flag_names_one() {
    let flags = "publisher --channel ticks --bind tcp://127.0.0.1:0 --retain-latest 64K --for 1ms";
    Call::start(flags, b"").succeeds();
    Call::start(&format!("{flags} --transport libzmq"), b"").fails(2, "libzmq cannot retain");
}

#[test]
fn the_transport_is_the_direct_one_unless_a_flag_names_another() {
    let (_server, at) = Node::server("--echo --quiet");
    for (more, transport) in
        [("", "direct"), ("--recommended", "direct"), ("--recommended --transport libzmq", "libzmq")]
    {
        let bench = format!("bench --channel orders --connect {at} --json --for 10ms {more}");
        let output = String::from_utf8(Call::start(&bench, b"").succeeds()).unwrap();
        assert!(output.contains(&format!("\"transport\":\"{transport}\"")), "{output}");
    }
}

#[test]
fn a_server_sheds_the_requests_that_would_wait_too_long() {
    let (mut server, at) = Node::server("--echo --quiet --slow 200");
    let request = format!("request --channel orders --connect {at} --lines --concurrency 20");
    Call::start(&format!("{request} --timeout 4s"), &numbers(20, 2)).fails(1, "CapacityExceeded");
    assert!(server.complaint().ends_with("or add --no-shed-load"));
}

#[test]
fn with_no_shed_load_it_answers_them() {
    let (_server, at) = Node::server("--no-shed-load --echo --quiet --slow 200");
    let request = format!("request --channel orders --connect {at} --lines --concurrency 20");
    let lines = numbers(20, 2);
    assert_eq!(Call::start(&format!("{request} --timeout 12s"), &lines).succeeds(), lines);
}

#[test]
fn a_mesh_node_sheds_unless_it_has_no_shed_load() {
    let binds = "--bind tcp://127.0.0.1:0 --bind-completion tcp://127.0.0.1:0";
    let node = format!("mesh --mesh m --rid a --serve c --echo --quiet --slow 200 {binds}");
    let request = "request --mesh m --channel c --lines --concurrency 20";
    let lines = numbers(20, 2);
    let (_shedding, at) = Node::listening(&node);
    Call::start(&format!("{request} --connect {at} --timeout 4s"), &lines).fails(1, "CapacityExceeded");
    let (_patient, at) = Node::listening(&format!("{node} --no-shed-load"));
    assert_eq!(Call::start(&format!("{request} --connect {at} --timeout 12s"), &lines).succeeds(), lines);
}
