//! Tests what `request` and `send` take, write and promise, and how they find their peers.

use std::ffi::OsStr;
use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::ExitStatusExt;
use std::process::Output;

use rustix::process::Signal;
use serde_json::{Value, json};
use wakeful::internal::OfferFlowControl;
use wakeful::{
    CloseReason, DeclineReason, Engine, Event, Outbox, OwnedEvent, Server, SessionEvent, SessionListener,
    host_fn,
};
use wakeful_testkit::Config;
use wakeful_testkit::{any, channel, in_real_time, ms, rid, transport};

use super::call::{Call, command, numbers, patiently, refuses, times_out, turn_until};
use super::keys::File;
use super::process::{Node, binary, text};

fn to(at: &str) -> String {
    format!(
        "--channel orders --connect {at} --timeout 30000 --transport {}",
        transport::name(transport::next())
    )
}

/// Serves a command from this process until it exits.
fn serve(
    mut engine: Engine,
    flags: &str,
    input: &[u8],
    mut handler: impl FnMut(Event<'_>, &mut Outbox<'_>),
) -> Call {
    let bound = engine.serve(Server::new("orders".parse().unwrap(), "s".parse().unwrap(), any())).unwrap();
    let mut call = Call::start(&format!("{flags} {}", to(bound.as_str())), input);
    while call.is_running() {
        engine.wait(Some(ms(10))).unwrap();
        engine.turn(&mut handler).polled().unwrap();
    }
    call
}

#[test]
fn every_byte_comes_back_from_a_file_from_standard_input_and_from_an_argument() {
    let (_server, at) = Node::server("--echo --quiet");
    let bytes: Vec<u8> = (0..=255).cycle().take(3_000_001).collect();
    let request =
        |more: &str, input: &[u8]| Call::start(&format!("request {} {more}", to(&at)), input).succeeds();
    assert!(request("--file - --raw", &bytes) == bytes);
    let file = File::new("a\r\nb\n");
    assert_eq!(request(&format!("head --file {} --file - --raw", file.path()), b"\0"), b"heada\r\nb\n\0");
    assert_eq!(request("--file -", b""), b"\n");
    assert_eq!(request("-", b"unread"), b"-\n");
    let mut odd = command(&format!("request {}", to(&at)));
    assert_eq!(Call::spawn(odd.arg(OsStr::from_bytes(b"\xff\x1b"))).succeeds(), b"\xff\x1b\n");
}

#[test]
fn a_line_shows_bytes_that_are_no_text_in_base64_too() {
    let (mut server, at) = Node::server("--echo");
    let reply = Call::start(&format!("request {} --json text --file -", to(&at)), b"\xff\0").succeeds();
    let parts = json!({ "parts": ["text", "\u{fffd}\0"], "parts_base64": ["dGV4dA==", "/wA="] });
    assert_eq!(serde_json::from_slice::<Value>(&reply).unwrap(), parts);
    assert_eq!(server.next("request")["parts_base64"], parts["parts_base64"]);
    Call::start(&format!("send {} plain", to(&at)), b"").succeeds();
    assert_eq!(server.next("message").get("parts_base64"), None);
}

#[test]
fn each_line_is_one_request_whose_reply_comes_before_the_input_ends() {
    let (_server, at) = Node::server("--echo --quiet");
    let lines = format!("request {} --lines", to(&at));
    assert_eq!(
        Call::start(&format!("{lines} h"), b"a\r\n\n\xff\r\r\nz").succeeds(),
        b"h\na\nh\n\nh\n\xff\r\nh\nz\n"
    );
    assert_eq!(Call::start(&lines, b"").succeeds(), b"");
    let many = numbers(3_000, 70);
    assert!(Call::start(&format!("{lines} --concurrency 200"), &many).succeeds() == many);

    let mut call = Call::spawn(&mut command(&lines));
    let mut replies = BufReader::new(call.stdout.take().unwrap()).lines();
    for word in ["one", "two"] {
        writeln!(call.stdin.as_ref().unwrap(), "{word}").unwrap();
        assert_eq!(replies.next().unwrap().unwrap(), word);
    }
    call.succeeds();
}

#[test]
fn replies_keep_the_order_of_their_lines_and_a_failure_names_its_line() {
    let mut held = Vec::new();
    let backwards = |event: Event<'_>, outbox: &mut Outbox<'_>| {
        let Event::Request { parts, token, .. } = event else { return };
        held.push((token.claim(), parts.get(0).unwrap().to_vec()));
        for (token, part) in held.split_off(if held.len() == 4 { 0 } else { held.len() }).into_iter().rev() {
            let sent = match &part[..] {
                b"bad" => outbox.decline(token, DeclineReason::NotConfigured),
                _ => outbox.reply(token, &[&part]),
            };
            sent.unwrap();
        }
    };
    let engine = transport::engine(Config::default());
    let call = serve(engine, "request --lines --concurrency 4", b"a\nb\nbad\nd\n", backwards);
    assert_eq!(call.fails(1, "line 3: the request was declined"), b"a\nb\n");
}

#[test]
fn request_prints_the_pieces_of_each_line_in_order_and_repeats_no_stream_that_has_begun() {
    const PIECES: usize = 2_000;
    let piece = |line: &[u8], number: usize| [line, format!("{number:9999}").as_bytes()].concat();
    let mut held = Vec::new();
    let mut produce = |event: Event<'_>, outbox: &mut Outbox<'_>| {
        if let Event::Request { parts, token, .. } = event {
            held.push((token.claim(), parts.get(0).unwrap().to_vec(), 0));
        }
        // The later stream runs first, and is paused until the earlier one is printed.
        for (token, line, mut sent) in std::mem::take(&mut held).into_iter().rev() {
            while sent < PIECES && outbox.send_piece(&token, &[&piece(&line, sent)]).is_ok() {
                sent += 1;
            }
            match &line[..] {
                _ if sent < PIECES => held.insert(0, (token, line, sent)),
                b"a" => outbox.reply(token, &[b"end"]).unwrap(),
                _ => outbox.decline(token, DeclineReason::ShuttingDown).unwrap(),
            }
        }
    };
    let mut engine = transport::engine(Config::default());
    let bound = engine.serve(Server::new(channel(), rid("s"), any())).unwrap();
    let call = Call::start(&format!("request --lines --concurrency 2 {}", to(bound.as_str())), b"a\nb\n");
    let reader = std::thread::spawn(|| call.fails(1, "line 2: the request was declined"));
    while !reader.is_finished() {
        engine.wait(Some(ms(10))).unwrap();
        engine.turn(&mut produce).polled().unwrap();
    }
    let pieces = |line: &'static [u8]| (0..PIECES).map(move |number| piece(line, number));
    let lines = Vec::from_iter(pieces(b"a").chain([b"end".to_vec()]).chain(pieces(b"b")).chain([Vec::new()]));
    assert!(reader.join().unwrap() == lines.join(&b'\n'));
}

#[test]
fn request_pauses_no_stream_whose_worker_a_repeated_line_may_need() {
    const PIECE: [u8; 9_999] = [b'b'; _];
    in_real_time("the peer is another process");
    let (mut server, at) = wakeful_testkit::Node::server("server");
    let call = Call::start(&format!("request --lines --concurrency 2 {}", to(at.as_str())), b"a\nb\n");
    let reader = std::thread::spawn(|| call.succeeds());
    let next_token = |server: &mut wakeful_testkit::Node| {
        let is_request = |event: &OwnedEvent| matches!(event, OwnedEvent::Request { .. });
        turn_until(server, |server| server.inbox.events.iter().any(is_request));
        let at = server.inbox.events.iter().position(is_request).unwrap();
        let OwnedEvent::Request { token, .. } = server.inbox.events.remove(at) else { panic!() };
        token
    };
    let (first, later) = (next_token(&mut server), next_token(&mut server));
    server.engine.decline(first, DeclineReason::ShuttingDown).unwrap();
    let (repeated, mut sent) = (next_token(&mut server), 0);
    let mut produce = |server: &mut wakeful_testkit::Node| {
        server.engine.wait(Some(ms(2))).unwrap();
        server.now = std::time::Instant::now();
        let _ = server.turn();
        loop {
            match server.engine.send_piece(&later, &[&PIECE]) {
                Ok(()) => sent += 1,
                Err(error) => break assert_eq!(error, wakeful::SendError::WouldBlock),
            }
        }
        sent
    };
    while produce(&mut server) < 2_000 {}
    server.engine.send_piece(&repeated, &[b"a"]).unwrap();
    while produce(&mut server) < 3_000 {}
    server.engine.reply(repeated, &[b"end"]).unwrap();
    server.engine.reply(later, &[b"end"]).unwrap();
    turn_until(&mut server, |_| reader.is_finished());
    let later_lines = [&PIECE[..], b"\n"].concat().repeat(sent);
    assert!(reader.join().unwrap() == [b"a\nend\n", &later_lines[..], b"end\n"].concat());
}

#[test]
fn request_prints_a_piece_before_its_stream_ends() {
    in_real_time("the peer is another process");
    let (mut server, at) = wakeful_testkit::Node::server("server");
    let mut call = Call::start(&format!("request {} --json go", to(at.as_str())), b"");
    let is_request = |event: &OwnedEvent| matches!(event, OwnedEvent::Request { .. });
    turn_until(&mut server, |server| server.inbox.events.iter().any(is_request));
    let Some(OwnedEvent::Request { token, .. }) = server.events().into_iter().find(is_request) else {
        panic!()
    };
    server.engine.send_piece(&token, &[b"first"]).unwrap();
    server.engine.flush();
    let mut lines = BufReader::new(call.stdout.take().unwrap()).lines();
    assert_eq!(lines.next().unwrap().unwrap(), r#"{"parts":["first"],"piece":true}"#);
    server.engine.reply(token, &[b"end"]).unwrap();
    server.engine.flush();
    assert_eq!(lines.next().unwrap().unwrap(), r#"{"parts":["end"]}"#);
    call.succeeds();
}

/// Starts `send`. Pauses the server once the command is connected, and then gives the command its input.
fn send_to_paused(millis: u64, lines: Vec<u8>) -> (Node, Call) {
    let (mut server, at) = Node::server("");
    let mut call = Call::spawn(&mut command(&format!(
        "send {} --lines",
        to(&at).replace("--timeout 30000", &format!("--timeout {millis}"))
    )));
    server.next("ready");
    server.command("pause");
    server.snapshot();
    let mut input = call.stdin.take().unwrap();
    std::thread::spawn(move || input.write_all(&lines));
    (server, call)
}

fn holds_records(seen: &Value) -> bool {
    seen["connections"][0]["held"].as_u64() >= Some(2)
}

#[test]
fn send_waits_for_a_paused_receiver_and_loses_nothing() {
    let (mut server, mut call) = send_to_paused(60_000, numbers(2_000, 600));
    server.until(holds_records);
    assert!(call.is_running());
    server.command("run");
    call.succeeds();
    assert_eq!(server.next("lost")["reason"], "Orderly");
    let got = server.all("message").into_iter().map(|line| text(&line["parts"][0]).parse::<usize>().unwrap());
    assert!(got.eq(0..2_000));
}

#[test]
fn send_fails_with_its_counts_if_messages_stay_unconfirmed() {
    const COUNTS: &str = "messages sent: 2, confirmed: 0\n";
    for (why, end) in [("has ended", (Some(1), None)), ("interrupted", (None, Some(2)))] {
        let (mut server, call) = send_to_paused(60_000, numbers(2, 1));
        server.until(holds_records);
        match why {
            "interrupted" => call.signal(Signal::INT),
            _ => server.signal(Signal::KILL),
        }
        let output = call.end();
        let said = String::from_utf8(output.stderr).unwrap();
        assert!(said.contains(why) && said.ends_with(COUNTS), "{said}");
        assert_eq!((output.status.code(), output.status.signal()), end);
    }
    patiently(|millis| {
        let (_server, call) = send_to_paused(millis, numbers(2, 1));
        let Output { status, stderr, .. } = call.end();
        let said = String::from_utf8(stderr).unwrap();
        assert_eq!(status.code(), Some(1), "{said}");
        (said.contains("no confirmation") && said.ends_with(COUNTS)).then_some(()).ok_or(said)
    });
}

#[test]
fn send_reaches_a_mesh() {
    let lanes = "--bind tcp://127.0.0.1:0 --bind-completion tcp://127.0.0.1:0";
    let (mut node, at) = Node::listening(&format!("mesh --mesh m --rid a --serve orders {lanes}"));
    Call::start(&format!("send --mesh m {} one two", to(&at)), b"").succeeds();
    assert_eq!(node.next("message")["parts"], json!(["one", "two"]));
}

#[test]
#[ignore = "takes long in real time"]
fn an_answered_probe_confirms_the_messages_of_a_peer_without_flow_control() {
    let (engine, mut got) = (transport::builder(Config::default()).flow_control(false).build().unwrap(), 0);
    let count =
        |event: Event<'_>, _: &mut Outbox<'_>| got += usize::from(matches!(event, Event::Message { .. }));
    serve(engine, "send --lines", &numbers(20_000, 100), count).succeeds();
    assert_eq!(got, 20_000);
}

#[test]
fn request_and_ping_reach_a_listener_of_sessions() {
    let listen = |more: &str| {
        let (node, at) =
            Node::listening(&format!("sessions --channel players --bind tcp://127.0.0.1:0 {more}"));
        (node, format!("--session --connect {at}"))
    };
    let (mut node, to) = listen("--echo");
    let request = format!("request {to} --timeout 30000 --packet move --codec protobuf --raw --file -");
    assert_eq!(Call::start(&request, b"\x08\x96\x01").succeeds(), b"\x08\x96\x01");
    let line = node.next("session_request");
    assert_eq!((&line["packet"], &line["payload_base64"]), (&json!("move"), &json!("CJYB")));
    Call::start(&request, &vec![0; 70_000]).fails(1, "too large");
    assert!(Call::start(&format!("ping {to} --timeout 30000"), b"").succeeds().ends_with(b" is ready\n"));
    node.until(|seen| seen["session_groups"][0]["open"] == 0);
    let client = TcpStream::connect(to.rsplit_once("//").unwrap().1).unwrap();
    node.next("session_opened");
    assert_eq!(node.snapshot()["session_groups"][0]["open"], 1);
    drop(client);
    node.next("session_closed");
    node.command("drain");
    node.snapshot();
    times_out(&format!("ping {to}"), "Drain");

    let (_node, to) = listen("");
    Call::start(&format!("request {to} --timeout 30000 hi"), b"")
        .fails(1, "NotConfigured: this node answers only");
    // The kernel accepts the connection, and nobody answers.
    let mute = TcpListener::bind("127.0.0.1:0").unwrap();
    times_out(&format!("ping --session --connect tcp://{}", mute.local_addr().unwrap()), "may hang");
}

/// The end of so many requests takes several turns, and the event with the reason comes behind them.
#[test]
fn request_says_why_a_connection_with_many_requests_has_ended() {
    const REQUESTS: usize = 8_000;
    in_real_time("the peer is another process");
    let request = format!("request --lines --concurrency {REQUESTS}");
    for is_session in [true, false] {
        let mut engine = transport::engine(Config::default());
        let to = if is_session {
            let at = engine.listen_sessions(SessionListener::new(channel(), any())).unwrap();
            format!("--session --connect {at} --timeout 30000")
        } else {
            to(engine.serve(Server::new(channel(), rid("s"), any())).unwrap().as_str())
        };
        let mut call = Call::start(&format!("{request} {to}"), &numbers(REQUESTS, 1));
        let mut tokens = Vec::new();
        let mut host = host_fn(|event, outbox| match event {
            Event::Session(SessionEvent::Request { session, token, .. }) => {
                tokens.push(token.claim());
                if tokens.len() == REQUESTS {
                    assert!(outbox.close_session(session.id(), CloseReason::ProtocolError, "too many"));
                }
            }
            Event::Request { peer, token, .. } => {
                tokens.push(token.claim());
                if tokens.len() == REQUESTS {
                    assert!(outbox.close(peer.connection()));
                }
            }
            _ => {}
        });
        while call.is_running() {
            engine.wait(Some(ms(10))).unwrap();
            engine.turn(&mut host).polled().unwrap();
        }
        call.fails(1, if is_session { "(too many)" } else { "the connection was lost" });
    }
}

#[test]
fn request_and_ping_take_the_url_of_a_websocket() {
    let mut node = Node::start("sessions --channel players --bind ws://127.0.0.1:0 --echo");
    let at = text(&node.next("listening")["endpoint"]).replace("127.0.0.1", "localhost");
    let to = format!("--session --connect {at}/play?room=7 --timeout 30000");
    assert_eq!(Call::start(&format!("request {to} hi"), b"").succeeds(), b"hi\n");
    assert!(Call::start(&format!("ping {to}"), b"").succeeds().ends_with(b" is ready\n"));
}

#[test]
fn a_registry_file_names_the_servers_and_their_security_identity_counts() {
    let (_server, at) = Node::server("--echo --generation 7");
    let file = File::new("");
    let call = |verb: &str, servers: Value| {
        file.say(&json!({ "revision": 1, "servers": servers }).to_string());
        Call::start(&format!("{verb} --channel orders --registry-file {}", file.path()), b"")
    };
    let entry =
        |security: &str| json!([{ "rid": "gateway", "generation": 7, "endpoint": at, "security": security }]);
    assert_eq!(call("request hi --timeout 30000", entry("")).succeeds(), b"hi\n");
    assert!(call("ping --timeout 30000", entry("")).succeeds().starts_with(b"gateway at "));
    patiently(|millis| {
        call(&format!("ping --timeout {millis}"), entry("other")).says("securityIdentityMismatch")
    });
    let odd = json!([{ "rid": "gateway", "generation": 7, "endpoint": at, "key": 7 }]);
    let output = call("request hi --timeout 30000", odd).end();
    let warning = format!("warning: {}, line 1: `key` is missing, or is not a text\n", file.path());
    assert_eq!((output.stdout, output.stderr), (b"hi\n".into(), warning.into_bytes()));
    call("ping --timeout 1", json!([])).fails(1, "has named no peer");
    call("ping", json!([{}])).fails(2, "line 1: `generation` is missing");
}

#[test]
#[cfg(target_os = "linux")]
fn a_registry_file_of_3_mb_is_read_within_50_mb() {
    let note = r#"{"a":0},"#.repeat(375_000);
    let entry = format!(r#"{{"rid": "a", "generation": 1, "endpoint": "ipc://nowhere", "note": [{note}0]}}"#);
    let file = File::new(&format!(r#"{{"revision": 1, "servers": [{entry}]}}"#));
    let ping =
        command(&format!("ping --channel c --timeout 1 --transport direct --registry-file {}", file.path()));
    let mut limited = std::process::Command::new("sh");
    limited
        .args(["-c", r#"ulimit -d 50000 && exec "$0" "$@""#])
        .arg(ping.get_program())
        .args(ping.get_args());
    Call::spawn(limited.stderr(std::process::Stdio::piped())).fails(1, "not ready; ipc://nowhere");
}

#[test]
#[cfg(target_os = "linux")]
fn a_node_without_memory_for_a_line_ends_only_that_connection() {
    let mut limited = std::process::Command::new("sh");
    limited.args(["-c", r#"ulimit -d 100000 && exec "$0" "$@""#]).arg(binary());
    let mut server = Node::run(
        limited.args("server --channel orders --bind tcp://127.0.0.1:0 --transport direct".split(' ')),
    );
    let at = text(&server.next("listening")["endpoint"]);
    let lost = Call::start(&format!("send {} --file -", to(&at)), &vec![0; 16 << 20]).end();
    assert_eq!(lost.status.code(), Some(1));
    assert!(server.complaint().contains("no memory for a peer's record"));
    Call::start(&format!("send {} small", to(&at)), b"").succeeds();
    assert_eq!(server.next("message")["parts"], json!(["small"]));
}

#[test]
fn bad_flags_and_bad_input_are_named_before_anything_is_sent() {
    let to = "--channel c --connect ipc://nowhere";
    for (flags, code, why) in [
        (format!("request {to}"), 2, "--file"),
        (format!("send {to} --file - --file -"), 2, "only one"),
        (format!("send {to} --file /nowhere/x"), 1, "/nowhere/x: No such file"),
        (format!("request {to} --lines --file /"), 1, "/: Is a directory"),
        (format!("request {to} --session a b"), 2, "one part"),
        (format!("request {to} --session --mesh m a"), 2, "--mesh"),
        (format!("request {to} --raw --json a"), 2, "--json"),
        (format!("ping {to} --mesh m"), 2, "--mesh"),
        (format!("ping {to} --connect ipc://other"), 2, "multiple times"),
        (format!("bench {to} --size 1x"), 2, "4K"),
        (format!("bench {to} --size 64M"), 2, "1 GiB"),
        (format!("bench {to} --for NaN"), 2, "seconds"),
        (
            "publish --channel c --bind ipc://p --topic t x --transport libzmq".to_owned(),
            2,
            "--transport direct",
        ),
    ] {
        refuses(&flags, code, why);
    }
}

#[test]
fn bench_counts_what_the_echo_node_has_answered() {
    let (mut server, at) = Node::server("--echo --quiet --slow 1");
    let flags = format!("bench {} --count 40 --size 0,2K --concurrency 1,8 --json", to(&at));
    let output = String::from_utf8(Call::start(&flags, b"").succeeds()).unwrap();
    let runs: Vec<Value> = output.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let shapes = runs.iter().map(|run| json!([run["bytes"], run["concurrency"], run["requests"]]));
    assert_eq!(shapes.collect::<Value>(), json!([[0, 1, 40], [0, 8, 40], [2048, 1, 40], [2048, 8, 40]]));
    for run in &runs {
        let trips =
            ["min", "p50", "p90", "p99", "p99.9", "max"].map(|at| run["round_trip_us"][at].as_f64().unwrap());
        // Each request takes the server 1 ms.
        assert!(
            trips.is_sorted() && trips[0] >= 999.0 && run["requests_per_second"].as_f64() <= Some(1e3),
            "{run}"
        );
    }
    server.next("lost");
    assert!(server.all("request").is_empty());

    let mut call = Call::start(&format!("bench {} --for 600", to(&at)), b"");
    // A slow machine also reports on the first request, on the end of the warm-up, or on a second without a reply.
    let is_early =
        |line: &str| line.starts_with("0 bytes") || line.contains("100 %") || line.contains(" 0 req");
    let mut lines = BufReader::new(call.stderr.as_mut().unwrap()).lines().map(Result::unwrap);
    let progress = lines.find(|line| !is_early(line)).unwrap();
    assert!(progress.starts_with("128 bytes, 1 at once: ") && progress.ends_with("requests/s"), "{progress}");
    call.signal(Signal::INT);
    let table = String::from_utf8(call.end().stdout).unwrap();
    assert!(table.starts_with("transport") && table.lines().nth(1).unwrap().ends_with('s'), "{table}");
}

#[test]
fn bench_refuses_a_node_that_does_not_echo() {
    let (_server, at) = Node::server("");
    Call::start(&format!("bench {}", to(&at)), b"").fails(1, "--echo");
    let other = |event: Event<'_>, outbox: &mut Outbox<'_>| {
        if let Event::Request { token, .. } = event {
            outbox.reply(token, &[b"other"]).unwrap();
        }
    };
    serve(transport::engine(Config::default()), "bench", b"", other).fails(1, "the reply is not the request");
}

#[test]
fn a_command_dials_from_its_source_address_unless_it_is_told_to_use_libzmq() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let ping = format!("ping --channel orders --connect tcp://{}", listener.local_addr().unwrap());
    refuses(&format!("{ping} --dscp 46 --transport libzmq"), 2, "needs the direct transport");
    refuses(&format!("{ping} --dscp 64"), 2, "--dscp");
    let _call =
        Call::start(&format!("{ping} --source-address 127.0.0.9 --dscp 46 --uncapped-retransmission"), b"");
    assert_eq!(listener.accept().unwrap().1.ip().to_string(), "127.0.0.9");
}
