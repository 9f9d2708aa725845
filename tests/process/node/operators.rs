//! Tests `request`, `ping`, secrets, sessions, gaps and full queues through the command.

use rustix::process::Signal;
use wakeful::{ChannelName, Publisher, Transport, host_fn};
use wakeful_testkit::Config;
use wakeful_testkit::{transport, wait_until};

use super::call::{Call, times_out};
use super::keys::File;
use super::process::Node;

/// Returns the output of a command that succeeds and says nothing else.
#[track_caller]
fn run(flags: &str) -> String {
    let output = Call::start(&format!("{flags} --timeout 60000"), b"").end();
    assert!(output.status.success() && output.stderr.is_empty(), "{flags}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn request_prints_only_the_reply_or_fails_with_the_reason() {
    let (_server, at) = Node::server("--echo");
    assert_eq!(run(&format!("request --channel orders --connect {at} one two")), "one\ntwo\n");
    let (_server, at) = Node::server("");
    let declined = format!("request --channel orders --connect {at} --timeout 60000 one");
    Call::start(&declined, b"").says("declined").unwrap();
    let lanes = "--bind tcp://127.0.0.1:0 --bind-completion tcp://127.0.0.1:0";
    let (_node, at) = Node::listening(&format!("mesh --mesh m --rid a --serve c --echo {lanes}"));
    assert_eq!(run(&format!("request --mesh m --channel c --connect {at} one")), "one\n");
    assert!(run(&format!("ping --mesh m --connect {at}")).starts_with("a at "));
}

#[test]
fn ping_succeeds_only_while_the_server_serves() {
    let folder = tempfile::tempdir().unwrap();
    let at = format!("ipc://{}/s", folder.path().display());
    let ping = format!("ping --channel orders --connect {at}");
    times_out(&ping, "nothing listens");
    let mut server = Node::start(&format!("server --channel orders --bind {at} --generation 7"));
    assert_eq!(server.next("listening")["generation"], 7);
    assert!(run(&ping).contains("round trip"));
    assert_eq!(server.next("lost")["reason"], "Orderly");
    server.command("drain");
    server.snapshot();
    times_out(&ping, "draining");
    server.signal(Signal::STOP);
    times_out(&ping, "may hang");
}

#[test]
fn a_wrong_secret_is_reported_at_both_ends_until_the_server_accepts_it() {
    let (own, other) = (File::new("\u{feff}# ours\r\n a#1 # new\r\n"), File::new("'b 2'"));
    let (mut server, at) = Node::server(&format!("--echo --secret-file {}", own.path()));
    let request =
        |file: &File| format!("request --channel orders --connect {at} --secret-file {} hi", file.path());
    assert_eq!(run(&request(&File::new("a#1"))), "hi\n");
    times_out(&request(&other), "secret");
    assert!(server.next("denied")["secrets_refused"].as_u64() > Some(0));
    own.say("a#1\n\"b 2\"");
    server.command(&format!("secret {}", own.path()));
    Node::client("trader", &at, &format!("--secret-file {}", other.path())).next("ready");
}

#[test]
fn a_mesh_and_a_feed_take_a_secret() {
    let files = ["right", "wrong"].map(File::new);
    let lanes = "--bind-completion tcp://127.0.0.1:0";
    for (listener, dialler, event) in [
        (format!("mesh --mesh m --rid a {lanes}"), "mesh --mesh m --rid b", "ready"),
        (
            "publisher --channel c --publish t=1 --every 20".into(),
            "subscriber --channel c --subscribe t",
            "published",
        ),
    ] {
        let (_node, at) = Node::listening(&format!(
            "{listener} --bind tcp://127.0.0.1:0 --secret-file {}",
            files[0].path()
        ));
        let dial =
            |file: &File| Node::start(&format!("{dialler} --connect {at} --secret-file {}", file.path()));
        dial(&files[0]).next(event);
        dial(&files[1]).next_if("refused", |line| line["reason"] == "SecretRefused");
    }
}

#[test]
fn commands_are_obeyed_after_bad_bytes_and_an_endless_line() {
    let (mut server, _) = Node::server("");
    server.write(b"\xff\n");
    assert!(server.complaint().contains("UTF-8"));
    server.command(&"x".repeat(20_000));
    assert!(server.complaint().contains("no command"));
    server.command("run\rdrain 7.5");
    assert!(server.end().success());
}

#[test]
fn a_subscriber_prints_what_it_missed_while_it_was_frozen() {
    for (transport, flags) in [(Transport::Direct, "--transport direct"), (Transport::Libzmq, "--numbered")] {
        prints_a_gap(transport, flags);
    }
}

fn prints_a_gap(transport: Transport, flags: &str) {
    let folder = tempfile::tempdir().unwrap();
    let (at, ticks) = (format!("ipc://{}/p", folder.path().display()), ChannelName::new("ticks").unwrap());
    let mut engine = transport::builder_on(transport, Config::default()).build().unwrap();
    let publisher = Publisher::new(ticks.clone(), at.parse().unwrap());
    let publisher = match transport {
        Transport::Direct => publisher.queue_bytes_max(64 << 10),
        _ => publisher.numbered().queue_records_max(4),
    };
    engine.bind_publisher(publisher).unwrap();
    let mut node = Node::subscriber(&[&at], flags);
    let mut publish = |part: &[u8]| {
        engine.publish(&ticks, b"t", &[part]).unwrap();
        engine.turn(&mut host_fn(|_, _| {})).polled().unwrap();
    };
    let has = |node: &mut Node, event| {
        node.catch_up();
        !node.all(event).is_empty()
    };
    wait_until("published", || (publish(b"x"), has(&mut node, "published")).1);
    node.signal(Signal::STOP);
    (0..1_000).for_each(|_| publish(&[b'x'; 10_000]));
    node.signal(Signal::CONT);
    wait_until("gap", || (publish(b"x"), has(&mut node, "gap")).1);
    assert!(node.all("gap")[0]["missed"].as_u64() > Some(0));
}

#[test]
fn a_flood_that_met_a_full_queue_goes_on_when_there_is_room() {
    let lanes = "--bind tcp://127.0.0.1:0 --bind-completion tcp://127.0.0.1:0";
    let (mut sink, at) = Node::listening(&format!("mesh --mesh m --rid a --serve c --quiet {lanes}"));
    sink.command("pause");
    let long = "x".repeat(8_000);
    let mut flood =
        Node::start(&format!("mesh --mesh m --rid b --connect {at} --send c={long} --flood --report 10"));
    let sent = |line: &serde_json::Value| line["connections"][0]["sent"]["records"].as_u64();
    let full = flood.next_if("snapshot", |line| line["connections"][0]["queue_full"].as_u64() > Some(0));
    sink.command("run");
    flood.next_if("snapshot", |line| sent(line) > sent(&full).map(|sent| 2 * sent));
}
