//! How signals, counts and readers that leave end a command, and with which exit code.

use std::io::{BufRead, BufReader, Read, Write, pipe};
use std::process::Command;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use wakeful_testkit::wait_until;

use super::call::{Call, command, numbers, side_by_side};
use super::process::{Node, binary, text, vacant};

const MESSAGES: usize = 300;

/// Starts a server that takes `slow` milliseconds for each message, and a sender of [`MESSAGES`]. Returns when they all wait there.
fn server_with_backlog(slow: u32) -> (Node, Call) {
    let (mut server, at) = Node::server(&format!("--slow {slow}"));
    let flags = format!("send --channel orders --connect {at} --timeout 60000 --lines");
    let mut sender = Call::spawn(&mut command(&flags));
    server.next("ready");
    server.command("pause");
    server.snapshot();
    sender.stdin.take().unwrap().write_all(&numbers(MESSAGES, 3)).unwrap();
    server.until(|seen| seen["connections"][0]["held"] == MESSAGES);
    server.command("run");
    server.next("message");
    (server, sender)
}

#[test]
fn sigterm_prints_the_whole_backlog_without_a_flag() {
    let (mut server, sender) = server_with_backlog(5);
    server.signal(Signal::TERM);
    assert!(server.end().success());
    assert_eq!(server.all("message").len(), MESSAGES);
    assert_eq!(server.all("stopped")[0]["drain_complete"], true);
    sender.succeeds();
}

#[test]
fn a_stop_that_cuts_a_backlog_off_fails_at_both_ends() {
    let cases: [&[Signal]; 3] = [&[Signal::INT], &[Signal::TERM, Signal::INT], &[Signal::TERM]];
    side_by_side(cases, |signals| {
        let (mut server, sender) = server_with_backlog(100);
        for signal in signals {
            server.signal(*signal);
        }
        assert_eq!(server.end().code(), Some(1));
        assert!(server.complaint().starts_with("error: the stop has cut off at least"));
        assert!(server.all("message").len() < MESSAGES);
        sender.fails(1, "messages sent");
    });
}

#[test]
fn the_open_requests_of_a_client_are_no_accepted_work() {
    let (_server, at) = Node::server("--echo --quiet");
    let mut client = Node::client("trader", &at, "--request hello --flood");
    client.next("completed");
    client.signal(Signal::INT);
    assert!(client.end().success());
}

#[test]
fn a_subscriber_that_ends_by_itself_reads_no_input() {
    let (_publisher, at) = Node::publisher("--publish t=x --every 20 --retain-latest 64K --transport direct");
    for flag in ["--once", "--count 3"] {
        let (mut unread, mut input) = pipe().unwrap();
        input.write_all(b"stop\n").unwrap();
        let mut subscriber = command(&format!("subscriber --channel ticks --connect {at} {flag}"));
        Call::spawn(subscriber.stdin(unread.try_clone().unwrap())).succeeds();
        input.write_all(b"more\n").unwrap();
        let mut first = [0; 5];
        unread.read_exact(&mut first).unwrap();
        assert_eq!(&first, b"stop\n", "{flag}");
    }
}

#[test]
fn a_subscriber_of_a_quiet_feed_ends_when_its_reader_has_gone() {
    let (_publisher, at) = Node::publisher("--transport direct");
    let mut subscriber = Call::spawn(&mut command(&format!("subscriber --channel ticks --connect {at}")));
    let mut lines = BufReader::new(subscriber.stdout.take().unwrap()).lines();
    assert!(lines.any(|line| line.unwrap().contains("publisher_ready")));
    drop(lines);
    wait_until("the exit", || !subscriber.is_running());
    assert!(subscriber.wait().unwrap().success());
}

#[test]
fn a_count_ends_a_subscriber_after_exactly_so_many_records_of_a_flood() {
    let (_publisher, at) = Node::publisher("--publish t=x --flood");
    let mut subscriber = Node::subscriber(&[&at], "--count 100");
    assert!(subscriber.end().success());
    assert_eq!(subscriber.all("published").len(), 100);
    assert_eq!(subscriber.all("published")[99]["parts"], json!(["x"]));
    let flags = format!("subscriber --channel ticks --connect {at} --subscribe other --count 2 --for 0.2");
    Call::start(&flags, b"").fails(1, "--count wanted 2 more");
}

#[test]
fn raw_prints_only_payloads_and_reports_gaps_on_standard_error() {
    let (mut publisher, at) =
        Node::publisher("--publish t=héllo --flood --queue-bytes 16K --transport direct");
    let subscribe =
        |more| Call::start(&format!("subscriber --channel ticks --connect {at} --raw {more}"), b"");
    let counted = subscribe("--count 3").end();
    assert!(counted.status.success() && counted.stdout == "héllo\n".repeat(3).as_bytes());
    assert!(!String::from_utf8(counted.stderr).unwrap().contains("publisher_lost"));
    let refused = Call::start(&format!("subscriber --channel other --connect {at} --raw --for 2"), b"").end();
    assert!(refused.stdout.is_empty() && String::from_utf8(refused.stderr).unwrap().contains("\"refused\""));
    let mut stalled = subscribe("");
    publisher.until(|seen| seen["subscribers"][0]["dropped"].as_u64() > Some(0));
    let output = BufReader::new(stalled.stdout.take().unwrap());
    let reading = std::thread::spawn(|| output.lines().all(|line| line.unwrap() == "héllo"));
    let complaint = BufReader::new(stalled.stderr.take().unwrap()).lines().next().unwrap().unwrap();
    assert!(complaint.starts_with("gap: ") && complaint.contains("missed in the topic \"t\""), "{complaint}");
    stalled.signal(Signal::INT);
    assert!(reading.join().unwrap());
}

#[test]
#[ignore = "needs a namespace of process ids"]
fn process_1_of_a_container_exits_with_the_code_of_its_signal() {
    side_by_side(["request hi", "send hi", "ping"], |verb| {
        let (mut server, at) = Node::server("");
        server.command("prepare");
        server.snapshot();
        let flags = format!("{verb} --channel orders --connect {at} --timeout 60000");
        let mut unshare = Command::new("unshare");
        unshare.args(["--map-root-user", "--pid", "--fork", "--kill-child"]).arg(binary());
        let mut outer = Call::spawn(unshare.args(flags.split_whitespace()));
        server.next("admitted");
        let children = std::fs::read_to_string(format!("/proc/{0}/task/{0}/children", outer.id())).unwrap();
        kill_process(Pid::from_raw(children.trim().parse().unwrap()).unwrap(), Signal::TERM).unwrap();
        assert_eq!(outer.wait().unwrap().code(), Some(143), "{verb}");
    });
}

#[test]
fn the_probe_of_the_recipe_for_a_mesh_reaches_the_nodes_of_that_recipe() {
    let (_, recipe) = include_str!("../../../docs/deploy.md").split_once("### A mesh").unwrap();
    let commands = recipe.split("command: [wakeful,").skip(1);
    let [node, probe] =
        [0, 1].map(|at| commands.clone().nth(at).unwrap().split(']').next().unwrap().replace([',', '"'], ""));
    // Kubernetes does not expand a field of the pod in a probe.
    assert!(!probe.contains("$("), "{probe}");
    let (pod, ports) = (vacant(), [vacant(), vacant()]);
    let address = pod["tcp://".len()..].split(':').next().unwrap();
    let [first, second] = ports.each_ref().map(|it| it.rsplit(':').next().unwrap());
    let in_pod = |flags: &str| {
        let flags = flags
            .replace("$(POD_IP)", address)
            .replace("$(POD)", "pod")
            .replace("tcp://lobby:", "tcp://localhost:");
        flags
            .replace(":5555", &format!(":{first}"))
            .replace(":5556", &format!(":{second}"))
            .replace("=2s", "=1m")
    };
    let mut node = Node::start(&in_pod(&node));
    assert_eq!(text(&node.next("listening")["rid"]), "pod");
    Call::start(&in_pod(&probe), b"").succeeds();
}
