//! Tests `request`, `ping`, secrets, sessions, gaps and full queues through the command.

use std::process::Command;
use std::time::Instant;

use rustix::process::Signal;
use wakeful::{
    ChannelName, Config, Engine, Event, Outbox, Packet, Publisher, SessionDialler, SessionEvent,
    SessionOutcome, host_fn,
};
use wakeful_testkit::{ms, s, transport};

use super::keys::File;
use super::process::{Node, binary, text};

/// Returns the output of a command that succeeds, or the complaint of one that exits with 1.
fn run(flags: &str) -> Result<String, String> {
    let output = Command::new(binary()).args(flags.split_whitespace()).output().unwrap();
    let [said, error] = [output.stdout, output.stderr].map(|said| String::from_utf8(said).unwrap());
    match output.status.code() {
        Some(0) if error.is_empty() => Ok(said),
        Some(1) if said.is_empty() && error.lines().count() == 1 => Err(error),
        code => panic!("{flags}: {code:?}: {said}{error}"),
    }
}

#[track_caller]
fn fails(flags: &str, why: &str) {
    let said = run(&format!("{flags} --timeout 2000")).unwrap_err();
    assert!(said.contains(why), "{said}");
}

/// Turns in real time, until the handler returns true.
#[track_caller]
fn turn_until(engine: &mut Engine, mut handler: impl FnMut(Event<'_>, &mut Outbox<'_>) -> bool) {
    let (end, mut is_done) = (Instant::now() + s(30), false);
    while !is_done {
        assert!(Instant::now() < end, "{}", engine.snapshot());
        engine.wait(Some(ms(10))).unwrap();
        engine.turn(&mut host_fn(|event, outbox| is_done |= handler(event, outbox))).polled().unwrap();
    }
}

#[test]
fn request_prints_only_the_reply_or_fails_with_the_reason() {
    let (_server, at) = Node::server("--echo");
    assert_eq!(run(&format!("request --channel orders --connect {at} one two")).unwrap(), "one\ntwo\n");
    let (_server, at) = Node::server("");
    fails(&format!("request --channel orders --connect {at} one"), "declined");
    let lanes = "--bind tcp://127.0.0.1:0 --bind-completion tcp://127.0.0.1:0";
    let mut node = Node::start(&format!("mesh --mesh m --rid a --serve c --echo {lanes}"));
    let at = text(&node.next("listening")["endpoint"]);
    assert_eq!(run(&format!("request --mesh m --channel c --connect {at} one")).unwrap(), "one\n");
    assert!(run(&format!("ping --mesh m --connect {at}")).unwrap().starts_with("a at "));
}

#[test]
fn ping_succeeds_only_while_the_server_serves() {
    let folder = tempfile::tempdir().unwrap();
    let at = format!("ipc://{}/s", folder.path().display());
    let ping = format!("ping --channel orders --connect {at}");
    fails(&ping, "nothing listens");
    let mut server = Node::start(&format!("server --channel orders --bind {at} --generation 7"));
    assert_eq!(server.next("listening")["generation"], 7);
    assert!(run(&ping).unwrap().contains("round trip"));
    assert_eq!(server.next("lost")["reason"], "Orderly");
    server.command("drain\nsnapshot");
    server.next("snapshot");
    fails(&ping, "draining");
    server.signal(Signal::STOP);
    fails(&ping, "may hang");
}

#[test]
fn a_wrong_secret_is_reported_at_both_ends_until_the_server_accepts_it() {
    let (own, other) = (File::new("\u{feff}# ours\r\n a#1 # new\r\n"), File::new("'b 2'"));
    let (mut server, at) = Node::server(&format!("--echo --secret-file {}", own.path()));
    let request =
        |file: &File| format!("request --channel orders --connect {at} --secret-file {} hi", file.path());
    assert_eq!(run(&request(&File::new("a#1"))).unwrap(), "hi\n");
    fails(&request(&other), "secret");
    assert!(server.next("denied")["secrets_refused"].as_u64() > Some(0));
    own.say("a#1\n\"b 2\"");
    server.command(&format!("secret {}", own.path()));
    Node::client("trader", &at, &format!("--secret-file {}", other.path())).next("ready");
}

#[test]
fn a_mesh_and_a_numbered_channel_take_a_secret() {
    let files = ["right", "wrong"].map(File::new);
    let lanes = "--bind-completion tcp://127.0.0.1:0";
    for (listener, dialler, event) in [
        (format!("mesh --mesh m --rid a {lanes}"), "mesh --mesh m --rid b", "ready"),
        (
            "publisher --channel c --numbered --publish t=1 --every 50".into(),
            "subscriber --channel c --numbered --subscribe t",
            "published",
        ),
    ] {
        let mut node =
            Node::start(&format!("{listener} --bind tcp://127.0.0.1:0 --secret-file {}", files[0].path()));
        let at = text(&node.next("listening")["endpoint"]);
        let dial =
            |file: &File| Node::start(&format!("{dialler} --connect {at} --secret-file {}", file.path()));
        dial(&files[0]).next(event);
        dial(&files[1]).next_within(10.0, "refused", |line| line["reason"] == "SecretRefused");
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
fn the_sessions_role_echoes_a_request() {
    let mut node = Node::start("sessions --channel players --bind tcp://127.0.0.1:0 --echo");
    let at = text(&node.next("listening")["endpoint"]).parse().unwrap();
    let mut engine = transport::engine(Config::default());
    engine.dial_session(SessionDialler::new("players".parse().unwrap(), at)).unwrap();
    turn_until(&mut engine, |event, outbox| match event {
        Event::Session(SessionEvent::Opened { session, .. }) => {
            outbox.session_request(session.id(), Packet::new("move", b"north"), s(30)).unwrap();
            false
        }
        Event::Session(SessionEvent::Completed { outcome: SessionOutcome::Response(packet), .. }) => {
            packet.payload() == b"north"
        }
        _ => false,
    });
    assert_eq!(node.next("session_request")["packet"], "move");
    node.command("snapshot");
    assert_eq!(node.next("snapshot")["session_groups"][0]["open"], 1);
    drop(engine);
    node.next("session_closed");
}

#[test]
fn a_numbered_subscriber_prints_what_it_missed_while_it_was_frozen() {
    let folder = tempfile::tempdir().unwrap();
    let at = format!("ipc://{}/p", folder.path().display());
    let (mut engine, ticks) = (transport::engine(Config::default()), ChannelName::new("ticks").unwrap());
    engine
        .broadcast(Publisher::new(ticks.clone(), at.parse().unwrap()).numbered().queue_records_max(4))
        .unwrap();
    let mut node = Node::subscriber(&[&at], "--numbered --subscribe t");
    let mut publish = |part: &[u8]| {
        engine.publish(&ticks, b"t", &[part]).unwrap();
        engine.turn(&mut host_fn(|_, _| {})).polled().unwrap();
    };
    let has = |node: &mut Node, event| {
        node.watch(0.02);
        !node.all(event).is_empty()
    };
    assert!((0..1_000).map(|_| publish(b"x")).any(|()| has(&mut node, "published")));
    node.signal(Signal::STOP);
    (0..1_000).for_each(|_| publish(&[b'x'; 10_000]));
    node.signal(Signal::CONT);
    assert!((0..1_000).map(|_| publish(b"x")).any(|()| has(&mut node, "gap")));
    assert!(node.all("gap")[0]["missed"].as_u64() > Some(0));
}

#[test]
fn a_flood_that_met_a_full_queue_goes_on_when_there_is_room() {
    let lanes = "--bind tcp://127.0.0.1:0 --bind-completion tcp://127.0.0.1:0";
    let mut sink = Node::start(&format!("mesh --mesh m --rid a --serve c {lanes}"));
    let at = text(&sink.next("listening")["endpoint"]);
    sink.command("pause");
    let long = "x".repeat(8_000);
    let mut flood =
        Node::start(&format!("mesh --mesh m --rid b --connect {at} --send c={long} --flood --report 100"));
    let sent = |line: &serde_json::Value| line["connections"][0]["sent"]["records"].as_u64();
    let full =
        flood.next_within(30.0, "snapshot", |line| line["connections"][0]["queue_full"].as_u64() > Some(0));
    sink.command("run");
    flood.next_within(30.0, "snapshot", |line| sent(line) > sent(&full).map(|sent| 2 * sent));
}
