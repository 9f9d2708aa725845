//! Tests standard output that fails, stands still or is closed, the text that reaches it, and the metrics file.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Write};
use std::net::Shutdown;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::Signal;
use serde_json::Value;
use wakeful_testkit::wait_until;

use super::call::{Call, command, numbers, side_by_side};
use super::process::{Node, text};

const SERVER: &str = "server --channel orders --bind tcp://127.0.0.1:0";

/// Returns a stream whose reader has gone. A mere close would not do: each process that another test is starting holds
/// a copy of the reader for a moment.
fn closed() -> OwnedFd {
    let (reader, writer) = UnixStream::pair().unwrap();
    reader.shutdown(Shutdown::Both).unwrap();
    writer.into()
}

/// Starts a server whose lines the test reads itself. Returns its endpoint and its output, too.
fn raw_server() -> (Call, String, BufReader<UnixStream>) {
    let (reader, writer) = UnixStream::pair().unwrap();
    let server = Call::spawn(command(&format!("{SERVER} --echo")).stdout(OwnedFd::from(writer)));
    let mut output = BufReader::new(reader);
    let line = (&mut output).lines().next().unwrap().unwrap();
    (server, text(&serde_json::from_str::<Value>(&line).unwrap()["endpoint"]), output)
}

#[test]
#[cfg(target_os = "linux")]
fn a_full_disk_is_an_error_of_every_command_and_a_closed_pipe_of_none() {
    let (_server, at) = Node::server("--echo");
    let to = format!("--channel orders --connect {at} --timeout 30000");
    let calls = ["ping -c 3", "request hi", "bench -c 1 --quiet"].map(|verb| format!("{verb} {to}"));
    for flags in calls.iter().map(String::as_str).chain([SERVER, "completions bash", "--help"]) {
        let full = File::create("/dev/full").unwrap();
        Call::spawn(command(flags).stdout(full)).fails(1, "standard output: No space left");
        let output = Call::spawn(command(flags).stdout(closed())).end();
        assert_eq!((output.status.code(), &output.stderr[..]), (Some(0), &b""[..]), "{flags}");
    }
    assert_eq!(Call::spawn(command("nonsense").stderr(closed())).end().status.code(), Some(2));
}

#[test]
fn a_closed_pipe_is_no_success_while_lines_are_unsent() {
    let (_server, at) = Node::server("--echo");
    let mut flags = command(&format!("request --channel orders --connect {at} --timeout 30000 --lines"));
    let mut call = Call::spawn(flags.stdout(closed()));
    call.stdin.take().unwrap().write_all(b"a\nb\n").unwrap();
    let output = call.end();
    assert_eq!((output.status.code(), &output.stderr[..]), (Some(141), &b""[..]));
}

#[test]
fn a_node_that_cannot_print_confirms_no_further_message() {
    let (_server, at, mut output) = raw_server();
    let mut call =
        Call::spawn(&mut command(&format!("send --channel orders --connect {at} --timeout 30000 --lines")));
    (&mut output).lines().find(|line| line.as_ref().unwrap().contains("\"ready\"")).unwrap().unwrap();
    output.get_ref().shutdown(Shutdown::Both).unwrap();
    call.stdin.take().unwrap().write_all(&numbers(20, 2)).unwrap();
    call.fails(1, "messages sent: 20");
}

#[test]
fn a_signal_stops_a_node_in_order_although_nobody_reads_its_lines() {
    side_by_side([(Signal::TERM, false), (Signal::INT, true)], |(signal, shares_errors)| {
        let (mut server, at) = Node::server("--echo --quiet");
        let (_unread, pipe) = UnixStream::pair().unwrap();
        let own = || OwnedFd::from(pipe.try_clone().unwrap());
        let mut flags = command(&format!("client --channel orders --connect {at} --request hello --flood"));
        if shares_errors {
            flags.stderr(own());
        }
        let client = Call::spawn(flags.stdout(own()));
        let has_room =
            || poll(&mut [PollFd::new(&pipe, PollFlags::OUT)], Some(&Timespec::default())) != Ok(0);
        wait_until("a full pipe", || !has_room());
        client.signal(signal);
        let output = client.end_unread();
        assert_eq!(output.status.code(), Some(1));
        assert_eq!(String::from_utf8(output.stderr).unwrap().contains("makes no room"), !shares_errors);
        assert_eq!(server.next("lost")["reason"], "Orderly");
    });
}

#[test]
fn no_name_or_part_can_steer_the_terminal_that_shows_the_lines() {
    const NAME: &str = "a\u{9b}2J\u{202e}\u{7f}\u{2066}\u{e0041}é";
    let (server, at, output) = raw_server();
    let flags = format!("request --channel orders --connect {at} --timeout 30000 --rid {NAME} {NAME}");
    assert_eq!(Call::start(&flags, b"").succeeds(), format!("{NAME}\n").as_bytes());
    server.signal(Signal::TERM);
    let lines = io::read_to_string(output).unwrap();
    server.succeeds();
    assert!(lines.chars().all(|char| matches!(char, ' '..='~' | '\n' | 'é')), "{lines:?}");
    let line: Value =
        serde_json::from_str(lines.lines().find(|line| line.contains("\"parts\"")).unwrap()).unwrap();
    assert_eq!((text(&line["rid"]), text(&line["parts"][0])), (NAME.to_owned(), NAME.to_owned()));
    Call::start(&format!("send --channel c --connect {at} --file {NAME}"), b"")
        .fails(1, "a·2J····é: No such file");
}

#[test]
fn the_metrics_of_two_nodes_share_no_series_and_show_a_stop() {
    let folder = tempfile::tempdir().unwrap();
    let files = ["one.prom", "t\"w\\o.prom"].map(|name| folder.path().join(name));
    let mut nodes =
        files.each_ref().map(|file| Node::server(&format!("--metrics-file {}", file.display())).0);
    wait_until("the files", || files.iter().all(|file| file.exists()));
    let series = |index: usize| -> BTreeSet<String> {
        let all = fs::read_to_string(&files[index]).unwrap();
        let samples = all.lines().filter(|line| !line.starts_with('#'));
        samples.map(|line| line.rsplit_once(' ').unwrap().0.to_owned()).collect()
    };
    assert!(series(0).is_disjoint(&series(1)));
    assert!(series(1).contains(r#"wakeful_stalls_total{wakeful_node="t\"w\\o"}"#), "{:?}", series(1));

    let state =
        |name: &str| format!("wakeful_host_state{{wakeful_node=\"one\",wakeful_host_state=\"{name}\"}} 1\n");
    assert!(fs::read_to_string(&files[0]).unwrap().contains(&state("serving")));
    nodes[0].signal(Signal::TERM);
    assert!(nodes[0].end().success());
    let last = fs::read_to_string(&files[0]).unwrap();
    assert!(
        last.contains(&state("stopped"))
            && !last.contains("\"serving\"} 1")
            && !last.contains("\"ready\"} 1"),
        "{last}"
    );
}

#[test]
fn watch_ends_although_its_source_is_faster_than_it() {
    let picture = super::keys::File::new("");
    let mut call = Call::spawn(&mut command(&format!("watch - --for 1 --picture {}", picture.path())));
    let mut input = call.stdin.take().unwrap();
    let lines = format!("{{\"event\":\"x\",\"at_ms\":1,\"a\":[{}0]}}\n", "0,".repeat(50)).repeat(1_000);
    std::thread::spawn(move || while input.write_all(lines.as_bytes()).is_ok() {});
    assert!(call.end_unread().status.success());
}
