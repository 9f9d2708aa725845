//! Every wrong call: it returns a typed error that names the fault and its reason, and it changes nothing.

use std::net::TcpListener;
use std::time::Duration;

use wakeful::{
    BindEndpoint, ChannelName, Client, ConfigError, DeclineReason, Endpoint, EndpointError, Engine,
    Generation, IoError, MESSAGE_BYTES_MIN, MeshName, NameError, NoRoute, OwnedEvent, RegisterError, Rid,
    RouteState, SecurityId, SendError, Server, StartError, StateError, Unanswered, Weight,
};
use wakeful_testkit::steps::next_token;
use wakeful_testkit::{
    CHANNEL, Config, Node, channel, pair, rid, s, seeded, settle, until, until_lost, until_ready,
};

use super::{endpoint, refused, says, state};

const ANY: &str = "tcp://127.0.0.1:0";

fn name(name: &str) -> ChannelName {
    ChannelName::new(name).unwrap()
}

fn server(channel: &str, bind: &str) -> Server {
    Server::new(name(channel), rid("node"), bind.parse().unwrap())
}

fn client(channel: &str) -> Client {
    Client::new(name(channel), rid("node"))
}

#[test]
fn a_name_that_the_wire_cannot_carry_is_refused_and_the_error_gives_the_bounds() {
    let long = "x".repeat(256);
    let empty = [
        (says(ChannelName::new(""), &["channel name", "empty", "1 to 255 bytes"]), "channel name"),
        (says(MeshName::new(""), &["mesh name", "empty", "1 to 255 bytes"]), "mesh name"),
        (says(Rid::new(""), &["RID", "empty", "1 to 255 bytes"]), "RID"),
    ];
    for (error, what) in empty {
        assert_eq!(error, NameError::Empty { what });
    }
    let too_long = [
        (says(ChannelName::new(&long), &["channel name", "256", "255"]), "channel name"),
        (says(MeshName::new(&long), &["mesh name", "256", "255"]), "mesh name"),
        (says(Rid::new(&long), &["RID", "256", "255"]), "RID"),
        (says(SecurityId::new(&long), &["security identity", "256", "255"]), "security identity"),
    ];
    for (error, what) in too_long {
        assert_eq!(error, NameError::TooLong { what, bytes: 256 });
    }
    says(ChannelName::new("a\0b"), &["channel name", "NUL", "1"]);
    says(SecurityId::new("\0"), &["security identity", "NUL", "0"]);
    assert_eq!(
        says(Generation::new(0), &["lifecycle generation", "zero"]),
        NameError::Zero { what: "lifecycle generation" }
    );
    assert_eq!(says(Weight::new(10_001), &["10001", "10000"]), NameError::WeightTooHigh { weight: 10_001 });
    says(Weight::new(u32::MAX), &["4294967295", "10000"]);
}

#[test]
fn an_undialable_endpoint_is_refused_and_the_error_says_what_is_allowed() {
    for (text, error, word) in [
        ("", EndpointError::Scheme, "begins with tcp:// or ipc://"),
        ("127.0.0.1:5555", EndpointError::Scheme, "begins with tcp:// or ipc://"),
        ("inproc://a", EndpointError::Scheme, "begins with tcp:// or ipc://"),
        ("pgm://127.0.0.1:5555", EndpointError::Scheme, "begins with tcp:// or ipc://"),
        ("tcp://localhost:5555", EndpointError::NotLiteral, "resolve a host name first"),
        ("tcp://eth0:5555", EndpointError::NotLiteral, "literal IP address"),
        ("tcp://127.0.0.1", EndpointError::NotLiteral, "a port"),
        ("tcp://127.0.0.1:65536", EndpointError::Port, "a port"),
        ("tcp://127.0.0.1:-1", EndpointError::Port, "a port"),
        ("tcp://127.0.0.1:1;127.0.0.1:2", EndpointError::NotLiteral, "literal IP address"),
        ("tcp://[::1%lo]:1", EndpointError::Scope, "the number of an interface"),
        ("tcp://*:5555", EndpointError::Wildcard, "not dialled or advertised"),
        ("tcp://0.0.0.0:5555", EndpointError::Wildcard, "not dialled or advertised"),
        ("tcp://127.0.0.1:0", EndpointError::Wildcard, "not dialled or advertised"),
        ("ipc://*", EndpointError::Wildcard, "not dialled or advertised"),
        ("ipc://", EndpointError::NoPath, "path"),
        ("ipc:///tmp/\0", EndpointError::Nul { at: 11 }, "NUL byte at 11"),
    ] {
        assert_eq!(says(text.parse::<Endpoint>(), &[word]), error, "{text:?}");
    }
    let long = format!("ipc:///{}", "p".repeat(200));
    says(long.parse::<Endpoint>(), &["201 bytes", "103"]);
    for text in ["tcp://gateway:1", "tcp://*:1:1", "udp://*:1", "ipc://", "tcp://*"] {
        says(
            text.parse::<BindEndpoint>(),
            &["tcp://"].map(|word| if text == "ipc://" { "path" } else { word }),
        );
    }
    let bound: BindEndpoint = "tcp://*:5555".parse().unwrap();
    assert_eq!(says(Endpoint::try_from(&bound), &["wildcard"]), EndpointError::Wildcard);
}

#[test]
fn a_setting_out_of_bounds_is_refused_and_the_error_gives_its_name_and_bounds() {
    let ms = Duration::from_millis;
    let default = Config::default;
    let cases = [
        ("share_bytes_max", Config { share_bytes_max: 4_095, ..default() }, "4096"),
        ("share_bytes_max", Config { share_bytes_max: (16 << 20) + 1, ..default() }, "16777216"),
        ("share_time_max", Config { share_time_max: Duration::ZERO, ..default() }, "50µs to 10ms"),
        ("share_time_max", Config { share_time_max: ms(11), ..default() }, "is 11ms"),
        ("receiving_time_max", Config { receiving_time_max: ms(0), ..default() }, "100µs to 100ms"),
        ("receiving_time_max", Config { receiving_time_max: Duration::MAX, ..default() }, "100µs to 100ms"),
        ("queue_frames_max", Config { queue_frames_max: 1, ..default() }, "2 to 10000"),
        ("queue_frames_max", Config { queue_frames_max: 10_001, ..default() }, "2 to 10000"),
        ("snapshot_entries_max", Config { snapshot_entries_max: 0, ..default() }, "1 to 1000000"),
        ("connections_max", Config { connections_max: 0, ..default() }, "1 to 1000000"),
        ("connections_max", Config { connections_max: 1_000_001, ..default() }, "1 to 1000000"),
        ("requests_max", Config { requests_max: 0, ..default() }, "1 to 16777216"),
        ("requests_max", Config { requests_max: u32::MAX, ..default() }, "1 to 16777216"),
        ("replies_max", Config { replies_max: 0, ..default() }, "1 to 16777216"),
        ("replies_max", Config { replies_max: u32::MAX, ..default() }, "1 to 16777216"),
        ("pause_records_max", Config { pause_records_max: 0, ..default() }, "to"),
        ("pause_records_max", Config { pause_records_max: u32::MAX, ..default() }, "to"),
        ("pause_bytes_max", Config { pause_bytes_max: 0, ..default() }, "to"),
        ("pause_bytes_max", Config { pause_bytes_max: u64::MAX, ..default() }, "to"),
    ];
    for (setting, config, bounds) in cases {
        let error = says(config.builder().build(), &[setting, bounds]);
        assert!(matches!(error, StartError::Config(ConfigError { setting: named, .. }) if named == setting));
    }
}

#[test]
fn a_second_server_or_client_of_a_channel_is_refused() {
    let (mut node, _) = Node::server("node");
    // This listener accepts connections and sends nothing. So the engine's state does not change by itself.
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let other = endpoint(silent.local_addr().unwrap().port());
    node.engine.connect(client(CHANNEL).server(other)).unwrap();
    until(&mut [&mut node], "the client dials", |nodes| {
        nodes[0].engine.snapshot().intents[0].state == RouteState::Connecting
    });
    settle(&mut [&mut node]);
    let second =
        refused(&mut node, &[CHANNEL, "already has a server"], |engine| engine.serve(server(CHANNEL, ANY)));
    assert_eq!(second, RegisterError::SecondServer { channel: channel() });
    let second = refused(&mut node, &[CHANNEL, "already has a client"], |engine| {
        engine.connect(client(CHANNEL).server(endpoint(2)))
    });
    assert_eq!(second, RegisterError::SecondClient { channel: channel() });
}

#[test]
fn a_client_without_an_endpoint_or_with_the_same_one_twice_is_refused() {
    let mut node = Node::new();
    let unnamed = refused(&mut node, &["fresh", "no endpoint"], |engine| engine.connect(client("fresh")));
    assert_eq!(unnamed, RegisterError::NoEndpoint { channel: name("fresh") });
    // Two spellings of one address are the same endpoint.
    for again in ["tcp://[::1]:7", "tcp://[0:0::1]:7"] {
        let twice = refused(&mut node, &["fresh", "tcp://[::1]:7", "twice"], |engine| {
            let one = client("fresh").server("tcp://[::1]:7".parse().unwrap()).server(endpoint(7));
            engine.connect(one.expected_server(again.parse().unwrap(), rid("x"), None, None))
        });
        assert!(matches!(twice, RegisterError::EndpointTwice { .. }));
    }
    node.engine.connect(client("fresh").server(endpoint(7))).unwrap();
}

#[test]
fn a_record_size_limit_below_4096_bytes_is_refused() {
    let (mut node, _) = Node::server("node");
    for bytes in [1, 100, MESSAGE_BYTES_MIN - 1] {
        let words: &[&str] = &["message_bytes_max", &bytes.to_string(), "4096"];
        let error = RegisterError::MessageLimit { bytes };
        let served = |engine: &mut Engine| engine.serve(server("fresh", ANY).message_bytes_max(bytes));
        assert_eq!(refused(&mut node, words, served), error);
        let connected = |engine: &mut Engine| {
            engine.connect(client("fresh").server(endpoint(7)).message_bytes_max(bytes))
        };
        assert_eq!(refused(&mut node, words, connected), error);
    }
    node.engine.serve(server("fresh", ANY).message_bytes_max(MESSAGE_BYTES_MIN)).unwrap();
}

#[test]
fn a_failed_bind_names_the_endpoint_and_the_cause_and_another_bind_still_works() {
    let (mut node, _) = Node::server("node");
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let in_use = format!("tcp://{}", taken.local_addr().unwrap());
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "another program's").unwrap();
    let occupied = format!("ipc://{}", file.path().display());
    let mut cases = vec![
        (in_use, IoError::AddressInUse, "in use"),
        ("tcp://192.0.2.1:0".into(), IoError::AddressUnavailable, "no such address"),
        ("ipc:///no-such-directory/at-all".into(), IoError::NoSuchPath, "no such directory"),
    ];
    if occupied.parse::<BindEndpoint>().is_ok() {
        cases.push((occupied, IoError::AddressInUse, "in use"));
    }
    for (bind, io, why) in &cases {
        let error = refused(&mut node, &[bind, why], |engine| engine.serve(server("fresh", bind)));
        assert_eq!(error, RegisterError::Io { endpoint: bind.parse().unwrap(), error: *io });
    }
    assert_eq!(std::fs::read_to_string(&file).unwrap(), "another program's");
    node.engine.serve(server("fresh", ANY)).unwrap();
}

#[test]
fn a_send_or_request_on_a_channel_without_a_client_is_refused() {
    let (mut server, mut client) = pair();
    for node in [&mut server, &mut client] {
        let before = state(&mut node.engine);
        let mut outbox = node.engine.outbox();
        let elsewhere = name("elsewhere");
        let words = ["no client", "of that channel"];
        assert_eq!(says(outbox.send(&elsewhere, &[b"x"]), &words), SendError::UnknownChannel);
        assert_eq!(says(outbox.request(&elsewhere, &[b"x"], s(1)), &words), SendError::UnknownChannel);
        assert!(!outbox.set_weight(&elsewhere, Weight::new(1).unwrap()));
        drop(outbox);
        assert_eq!(before, state(&mut node.engine));
    }
    let mut outbox = server.engine.outbox();
    assert_eq!(outbox.send(&channel(), &[b"x"]), Err(SendError::UnknownChannel));
    drop(outbox);
    assert!(
        !client.engine.outbox().set_weight(&channel(), Weight::new(1).unwrap()),
        "a client has no weight"
    );
}

#[test]
fn a_message_takes_1_to_255_parts_and_a_reply_0_to_255() {
    let (mut server, mut client) = pair();
    let before = state(&mut client.engine);
    let parts = |count: usize| vec![&b"x"[..]; count];
    let mut outbox = client.engine.outbox();
    assert_eq!(says(outbox.send(&channel(), &[]), &["at least one part"]), SendError::NoParts);
    assert_eq!(says(outbox.request(&channel(), &[], s(1)), &["at least one part"]), SendError::NoParts);
    let too_many = SendError::TooManyParts { parts: 256 };
    assert_eq!(says(outbox.send(&channel(), &parts(256)), &["256", "255"]), too_many);
    assert_eq!(says(outbox.request(&channel(), &parts(256), s(1)), &["256", "255"]), too_many);
    drop(outbox);
    assert_eq!(before, state(&mut client.engine));
    client.engine.outbox().request(&channel(), &parts(255), s(1)).unwrap();
    let token = next_token(&mut [&mut server, &mut client]);
    let before = state(&mut server.engine);
    let refused = says(server.engine.outbox().reply(token, &parts(256)), &["256", "255"]);
    assert_eq!(refused.error, too_many);
    assert_eq!(before, state(&mut server.engine), "a refused reply changes nothing");
    server.engine.outbox().reply(refused.token, &parts(255)).unwrap();
    until(&mut [&mut client, &mut server], "the reply", |nodes| {
        nodes[0]
            .inbox
            .events
            .iter()
            .any(|event| matches!(event, OwnedEvent::Replied { parts, .. } if parts.len() == 255))
    });
}

#[test]
fn a_reply_token_is_refused_by_another_engine_and_after_its_connection_has_ended() {
    let (mut server, mut client) = pair();
    client.engine.outbox().request(&channel(), &[b"x"], s(60)).unwrap();
    let token = next_token(&mut [&mut server, &mut client]);
    let words = ["request is gone"];
    let before = state(&mut client.engine);
    let elsewhere = says(client.engine.reply(token, &[]), &words);
    assert_eq!((elsewhere.error, before), (SendError::RequestGone, state(&mut client.engine)));
    server.engine.reply(elsewhere.token, &[]).unwrap();
    client.engine.outbox().request(&channel(), &[b"x"], s(60)).unwrap();
    let token = next_token(&mut [&mut server, &mut client]);
    drop(client);
    until_lost(&mut [&mut server]);
    let before = state(&mut server.engine);
    let gone = says(server.engine.reply(token, &[]), &words);
    assert_eq!(gone.error, SendError::RequestGone);
    let gone = says(server.engine.decline(gone.token, DeclineReason::Rejected), &words);
    assert_eq!((gone.error, before), (SendError::RequestGone, state(&mut server.engine)));
    assert!(!server.engine.forget(gone.token));
}

#[test]
fn a_send_or_request_without_a_ready_server_fails_as_unavailable_and_changes_nothing() {
    let mut client = Node::client("client", &endpoint(9));
    let before = state(&mut client.engine);
    let unavailable = SendError::RouteNotConnected(NoRoute::Unavailable);
    let words = ["route not connected", "ready"];
    assert_eq!(says(client.engine.outbox().send(&channel(), &[b"x"]), &words), unavailable);
    assert_eq!(says(client.engine.outbox().request(&channel(), &[b"x"], s(1)), &words), unavailable);
    assert_eq!(before, state(&mut client.engine));

    let (server, mut client) = pair();
    drop(server);
    until_lost(&mut [&mut client]);
    let before = state(&mut client.engine);
    assert_eq!(says(client.engine.outbox().send(&channel(), &[b"x"]), &words), unavailable);
    assert_eq!(says(client.engine.outbox().request(&channel(), &[b"x"], s(1)), &words), unavailable);
    assert_eq!(before, state(&mut client.engine));
}

#[test]
fn a_send_fails_as_not_found_if_the_only_server_has_weight_0() {
    let (mut server, mut client) = pair();
    server.engine.outbox().set_weight(&channel(), Weight::new(0).unwrap());
    settle(&mut [&mut server, &mut client]);
    let before = state(&mut client.engine);
    let error =
        says(client.engine.outbox().send(&channel(), &[b"x"]), &["route not connected", "no node serves"]);
    assert_eq!(error, SendError::RouteNotConnected(NoRoute::NotFound));
    assert_eq!(before, state(&mut client.engine));
    assert_eq!(client.ready_peers(), 1);
}

#[test]
fn a_record_above_the_peers_size_limit_is_refused_and_one_at_the_limit_arrives() {
    const LIMIT: u32 = 5_000;
    let mut server = Node::new();
    let bound = server.engine.serve(server_of(LIMIT)).unwrap();
    let mut client = Node::client("client", &Endpoint::try_from(&bound).unwrap());
    until_ready(&mut [&mut server, &mut client], 1);
    settle(&mut [&mut server, &mut client]);
    let before = state(&mut client.engine);
    // A message's head has five fixed bytes, the length of the channel's name, and the name. A request's head
    // also has a correlation of 8 bytes.
    let head = 5 + 1 + CHANNEL.len();
    let largest = vec![7; LIMIT as usize - head];
    let one_more = [&largest[..], b"x"];
    let error = SendError::TooLarge { bytes: LIMIT as usize + 1, bytes_max: LIMIT };
    let words = ["5001 bytes", "5000"];
    assert_eq!(says(client.engine.outbox().send(&channel(), &one_more), &words), error);
    let error = SendError::TooLarge { bytes: LIMIT as usize + 8, bytes_max: LIMIT };
    let request = client.engine.outbox().request(&channel(), &[&largest], s(1));
    assert_eq!(says(request, &["5008 bytes", "5000"]), error);
    assert_eq!(before, state(&mut client.engine));
    client.engine.outbox().send(&channel(), &[&largest]).unwrap();
    until(&mut [&mut server, &mut client], "the largest message", |nodes| {
        nodes[0].inbox.events.iter().any(|event| matches!(event, OwnedEvent::Message { .. }))
    });
    assert_eq!((server.ready_peers(), client.ready_peers()), (1, 1));
}

fn server_of(bytes_max: u32) -> Server {
    server(CHANNEL, ANY).message_bytes_max(bytes_max)
}

/// The engine refuses a request above `requests_max`. It accepts any time-out, even one that no clock can
/// reach.
#[test]
fn too_many_requests_are_refused_and_an_endless_time_out_is_accepted() {
    let (mut server, endpoint) = Node::server("server");
    let mut client = Node::with(Config { requests_max: 2, ..seeded() });
    client.engine.connect(Client::new(channel(), rid("client")).server(endpoint)).unwrap();
    until_ready(&mut [&mut server, &mut client], 1);
    settle(&mut [&mut server, &mut client]);
    let endless = client.engine.outbox().request(&channel(), &[b"x"], Duration::MAX).unwrap();
    let instant = client.engine.outbox().request(&channel(), &[b"x"], Duration::ZERO).unwrap();
    let before = state(&mut client.engine);
    let third = client.engine.outbox().request(&channel(), &[b"x"], s(1));
    assert_eq!(says(third, &["too many requests"]), SendError::TooManyRequests);
    assert_eq!(before, state(&mut client.engine));
    let _ = client.pass(Duration::from_nanos(1));
    let timed_out = OwnedEvent::Unanswered { request: instant, why: Unanswered::TimedOut };
    until(&mut [&mut client], "the time-out", |nodes| {
        nodes[0].now += Duration::from_millis(1);
        nodes[0].inbox.events.contains(&timed_out)
    });
    let mut outbox = client.engine.outbox();
    assert!(outbox.cancel(endless), "the request is still open");
    assert!(!outbox.cancel(endless) && !outbox.cancel(instant), "an ended request cannot be cancelled");
    drop(outbox);
    let _ = client.turn();
    let ends = client.events();
    let cancelled = OwnedEvent::Unanswered { request: endless, why: Unanswered::Cancelled };
    assert_eq!(ends.iter().filter(|event| **event == cancelled).count(), 1);
}

#[test]
fn a_handle_to_an_ended_connection_does_nothing() {
    let (mut server, mut client) = pair();
    let connection = server.engine.snapshot().connections[0].peer.connection();
    assert!(server.engine.outbox().is_ready(connection));
    assert!(server.engine.outbox().close(connection));
    let before = state(&mut server.engine);
    assert!(!server.engine.outbox().close(connection) && !server.engine.outbox().is_ready(connection));
    assert_eq!(before, state(&mut server.engine));
    // The client returns on another connection. The old handle does not refer to it.
    until(&mut [&mut server, &mut client], "the client is back", |nodes| {
        nodes[1].now += Duration::from_millis(10);
        nodes[0].ready_peers() == 1
    });
    assert!(!server.engine.outbox().close(connection) && !server.engine.outbox().is_ready(connection));
    assert_eq!(server.ready_peers(), 1);
}

#[test]
fn every_new_call_is_refused_after_a_stop() {
    let (mut server, mut client) = pair();
    client.engine.outbox().request(&channel(), &[b"x"], s(60)).unwrap();
    let mut token = next_token(&mut [&mut server, &mut client]);
    for node in [&mut server, &mut client] {
        node.engine.stop(&mut node.inbox);
        let _ = node.turn();
        let words = ["has stopped"];
        let listening = refused(node, &words, |engine| engine.serve(self::server("fresh", ANY)));
        assert_eq!(listening, RegisterError::ShuttingDown);
        let connected =
            refused(node, &words, |engine| engine.connect(self::client("fresh").server(endpoint(7))));
        assert_eq!(connected, RegisterError::ShuttingDown);
        let before = state(&mut node.engine);
        assert_eq!(says(node.engine.outbox().send(&channel(), &[b"x"]), &words), SendError::ShuttingDown);
        let request = node.engine.outbox().request(&channel(), &[b"x"], s(1));
        assert_eq!(says(request, &words), SendError::ShuttingDown);
        token = says(node.engine.reply(token, &[]), &["request is gone"]).token;
        assert_eq!(says(node.engine.drain(None), &["has stopped"]), StateError::Stopped);
        assert_eq!(says(node.engine.resume(), &["has stopped"]), StateError::Stopped);
        node.engine.stop(&mut node.inbox);
        let _ = node.turn();
        assert_eq!(before, state(&mut node.engine));
        assert!(node.engine.next_due().is_none());
    }
}

/// A host may pass any time to `turn_at`.
#[test]
fn a_turn_time_in_the_past_or_centuries_ahead_costs_no_connection() {
    let (mut server, mut client) = pair();
    let _ = server.engine.turn_at(server.now.checked_sub(s(1)).unwrap(), &mut server.inbox);
    server.now += s(10_000_000_000);
    let _ = server.turn();
    client.send("still here");
    until(&mut [&mut server, &mut client], "the message", |nodes| {
        nodes[0].inbox.events.iter().any(|event| matches!(event, OwnedEvent::Message { .. }))
    });
    assert_eq!(server.ready_peers(), 1);
}
