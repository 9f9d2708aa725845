//! Tests each reason for the loss of a connection, and each failure of an attempt to connect (contract §9). Real
//! events cause each case. The tests check the host's event and the snapshot, and that only the matching
//! count of the metrics changes.

use std::io::Write;
use std::net::TcpListener;

use wakeful::{
    Client, Endpoint, Failure, LastFailure, LostReason, NodeEndpoint, OwnedEvent, Pressure, Publisher,
    Registration, RejectReason, Secret, Server, Silence, SocketKind, Subscriber, Transport,
};
use wakeful_testkit::fanout::{Stage, ticks};
use wakeful_testkit::mesh::{listening, mesh, node_descriptor};
use wakeful_testkit::openmetrics::Exposed;
use wakeful_testkit::raw::{
    self, ADMIT, APPLICATION, COMPLETION, HELLO, Raw, RawNode, channel_send, head, reject, reply,
};
use wakeful_testkit::steps::losses;
use wakeful_testkit::{
    CHANNEL, Config, Node, any_path, arrive, channel, fill_by, ms, pair, rid, settle, transport, until,
    until_ready,
};

/// All values of the label `reason` of `wakeful_connections_lost_total`.
const LOST: &str = "orderly transport noAnswer noAnswerUnread noAnswerPaused notAskable noRecord protocol rejected \
                    neverReady unverified keyRevoked replaced closed retired unregistered stopped untrusted noCompletionLane";
/// All values of the label `reason` of `wakeful_connect_failures_total`.
const FAILED: &str = "unreachable notZeroMq keyRefused wrongKey noKeys keysWanted timedOut refused unexpected protocol \
                      noSocket \
    notNumbered numbered secretRefused noSecret permissionDenied wrongSocket tlsWanted";

/// Returns the reasons whose count in `metric` is above zero, with that count.
fn counted(node: &Node, metric: &str, reasons: &str) -> Vec<(String, f64)> {
    let exposed = Exposed::read(&node.engine.metrics().to_string());
    let of = |reason: &str| (reason.to_owned(), exposed.value(metric, &[("reason", reason)]));
    reasons.split_whitespace().map(of).filter(|(_, count)| *count > 0.0).collect()
}

/// Turns the node until it loses its connection, and checks that `reason` is reported. Only the count of
/// `reason` may change. Each turn comes `pace` ms of virtual time after the one before.
fn ends_as(node: &mut Node, reason: LostReason, pace: u64) {
    let mut told = None;
    until(&mut [&mut *node], reason.name(), |nodes| {
        let _ = nodes[0].pass(ms(pace));
        told = losses(nodes[0]).first().copied();
        told.is_some()
    });
    assert_eq!(told, Some(reason));
    assert_eq!(counted(node, "wakeful_connections_lost_total", LOST), [(reason.name().to_owned(), 1.0)]);
    for intent in node.engine.snapshot().intents {
        assert!(intent.last_failure.is_none_or(|last| last == LastFailure::Lost(reason)), "{intent:?}");
    }
}

#[test]
fn an_orderly_close_and_a_transport_loss_have_different_reasons() {
    let (mut server, mut client) = pair();
    server.engine.stop(&mut server.inbox);
    ends_as(&mut client, LostReason::Orderly, 0);
    let (mut raw, mut node) = Raw::ready_server("raw");
    raw.kill();
    ends_as(&mut node, LostReason::Transport, 0);
}

#[test]
fn each_kind_of_silence_has_its_own_reason() {
    let (_raw, mut node) = Raw::ready_client("frozen");
    ends_as(&mut node, LostReason::Silence(Silence::NoAnswer), 500);

    let (mut server, mut client) = wakeful_testkit::pair_with(Node::without_credit());
    server.engine.outbox().set_pressure(Pressure::Paused);
    client.send("in the way");
    settle(&mut [&mut server, &mut client]);
    ends_as(&mut server, LostReason::Silence(Silence::NoAnswerPaused), 500);

    let Stage { mut node, raws, .. } = Stage::ready(1, &[b""]);
    node.events();
    ends_as(&mut node, LostReason::Silence(Silence::NoRecord), 500);
    drop(raws);
}

/// The peer sends messages without a pause and answers no probe. If the engine could not read all messages in
/// time, the reason is `NoAnswerUnread`, because an answer may be queued behind them. Otherwise it is
/// `NoAnswer`.
#[test]
fn a_flooder_that_answers_no_probe_is_lost_for_silence() {
    let (raw, mut node) = Raw::ready_client("flooder");
    let mut told = None;
    until(&mut [&mut node], "the verdict", |nodes| {
        for _ in 0..3 {
            for _ in 0..200 {
                raw.try_send(&channel_send(CHANNEL), &[b"x"]);
            }
            std::thread::yield_now();
        }
        let _ = nodes[0].pass(ms(250));
        told = losses(nodes[0]).first().copied();
        told.is_some()
    });
    let kinds = [Silence::NoAnswerUnread, Silence::NoAnswer].map(LostReason::Silence);
    let told = told.unwrap();
    assert!(kinds.contains(&told), "{told}");
    assert_eq!(counted(&node, "wakeful_connections_lost_total", LOST), [(told.name().to_owned(), 1.0)]);
}

/// The server answers no probe and sends more than a turn reads. So input is unread whenever the engine looks.
#[test]
fn a_silent_server_with_unread_input_is_lost_as_no_answer_unread() {
    // Behind a short queue, libzmq's thread could let the socket run empty.
    let (mut raw, config) =
        (Raw::server("flooder"), Config { queue_frames_max: 10_000, ..wakeful_testkit::seeded() });
    let mut node = Node::with(config).dialling("client", &raw.endpoint);
    raw.hello(&mut node);
    raw.admit(&mut node);
    let mut told = None;
    until(&mut [&mut node], "the verdict", |nodes| {
        for _ in 0..300 {
            raw.try_send(&reply(1, 0), &[]);
        }
        arrive();
        let _ = nodes[0].pass(ms(250));
        told = losses(nodes[0]).first().copied();
        told.is_some()
    });
    assert_eq!(told, Some(LostReason::Silence(Silence::NoAnswerUnread)));
}

/// The peer reads nothing. Its queue is full, so no probe after the first one can be sent.
#[test]
fn a_peer_whose_queue_takes_no_probe_is_not_askable() {
    // The server's host never turns its engine again.
    let mut server = Node::new();
    let at = server.serve(Server::new(channel(), rid("server"), any_path()));
    let mut client = Node::without_credit().dialling("client", &at);
    until_ready(&mut [&mut server, &mut client], 1);
    settle(&mut [&mut server, &mut client]);
    client.events();
    let record = vec![0; 1 << 16];
    let sent = fill_by(|| {
        let sent = (0..2_000).take_while(|_| client.engine.send(&channel(), &[&record]).is_ok()).count();
        let _ = client.turn();
        sent
    });
    assert!(sent < 2_000, "the queue must fill up within 2,000 records");
    ends_as(&mut client, LostReason::Silence(Silence::NotAskable), 500);
}

#[test]
fn a_protocol_error_a_reject_and_a_missing_first_probe_have_different_reasons() {
    let (raw, mut node) = Raw::ready_client("raw");
    raw.send(b"nonsense", &[]);
    ends_as(&mut node, LostReason::Protocol, 0);

    let (raw, mut node) = Raw::ready_server("raw");
    raw.send(&reject(14), &[]);
    ends_as(&mut node, LostReason::Rejected(RejectReason::NotAdmitted), 0);

    let (mut node, at) = Node::server("server");
    let mut raw = Raw::client("shy", &at);
    raw.send(&head(HELLO, &raw.admission.bytes()), &[]);
    raw.wait(&mut node, ADMIT);
    ends_as(&mut node, LostReason::NeverReady, 500);
}

#[test]
fn a_descriptor_with_a_newer_generation_makes_a_connection_unverified() {
    let (mut node, at) = Node::listens(listening("a"));
    let raw = RawNode::enter("raw", &at, &mut node);
    let newer = node_descriptor("raw", raw.admission.generation + 1, None);
    node.outbox().set_node_descriptors(&mesh(), &[newer]).unwrap();
    ends_as(&mut node, LostReason::Unverified, 0);
}

/// Two nodes dial each other, and the larger RID decides which connection stays.
#[test]
fn a_duplicate_connection_from_mutual_dials_is_lost_as_replaced() {
    let (mut node, at) = Node::listens(listening("a"));
    let mut dialled = RawNode::listening("raw");
    let to = NodeEndpoint { endpoint: dialled.at(), rid: None };
    node.outbox().set_node_endpoints(&mesh(), 0, &[to]).unwrap();
    dialled.hello(&mut node, APPLICATION);
    let mut dials = RawNode::dialling("raw", &at);
    dials.admission.endpoint.clone_from(&dialled.admission.endpoint);
    dials.admission.completion.clone_from(&dialled.admission.completion);
    dials.open_application(&mut node);
    dials.open_completion();
    dials.wait(&mut node, COMPLETION, ADMIT);
    dialled.send(APPLICATION, &head(ADMIT, &dialled.body(APPLICATION)), &[]);
    dialled.hello(&mut node, COMPLETION);
    dialled.send(COMPLETION, &head(ADMIT, &dialled.body(COMPLETION)), &[]);
    ends_as(&mut node, LostReason::Replaced, 0);
}

#[test]
fn a_connection_ended_by_the_host_reports_what_the_host_did() {
    let (mut raw, mut node) = Raw::ready_client("raw");
    let connection = node.engine.snapshot().connections[0].peer.connection();
    assert!(node.engine.close(connection));
    ends_as(&mut node, LostReason::Closed, 0);
    raw.poll();

    let (_server, mut client) = pair();
    let another = Raw::server("another");
    client.engine.set_server_endpoints(&channel(), std::slice::from_ref(&another.endpoint)).unwrap();
    ends_as(&mut client, LostReason::Retired, 0);

    let (mut server, _client) = pair();
    server.engine.stop(&mut server.inbox);
    assert_eq!(losses(&mut server).first().copied(), Some(LostReason::Stopped));
    assert_eq!(counted(&server, "wakeful_connections_lost_total", LOST), [("stopped".to_owned(), 1.0)]);

    // An unregistered topology has no metrics. Its losses appear in events, in the log and in
    // `lost_otherwise`.
    let (mut server, _client) = pair();
    server.engine.unregister(&Registration::Server(channel())).unwrap();
    let _ = server.turn();
    assert_eq!(losses(&mut server).first().copied(), Some(LostReason::Unregistered));
    assert_eq!(server.engine.snapshot().counters.lost_otherwise, 1);
}

/// Dials `endpoint` while `play` acts as the other side. The first attempt must fail with the failure called
/// `name`. The snapshot must keep that failure, and only its count may change.
fn fails_as(
    endpoint: &Endpoint,
    name: &str,
    fits: impl Fn(Failure) -> bool,
    mut play: impl FnMut(&mut Node),
) {
    let mut node = Node::client("client", endpoint);
    let mut told = None;
    until(&mut [&mut node], name, |nodes| {
        play(nodes[0]);
        let _ = nodes[0].turn();
        told = nodes[0].events().into_iter().find_map(|event| match event {
            OwnedEvent::Failed { failure, .. } => Some(failure),
            _ => None,
        });
        told.is_some()
    });
    let told = told.unwrap();
    assert!(fits(told) && told.name() == name, "{told:?}");
    let counts = counted(&node, "wakeful_connect_failures_total", FAILED);
    assert!(counts.len() == 1 && counts[0].0 == name, "{counts:?}");
    assert_eq!(node.engine.snapshot().intents[0].last_failure, Some(LastFailure::Failed(told)));
}

#[test]
fn each_kind_of_failed_attempt_has_its_own_name() {
    let nobody = "tcp://127.0.0.1:1".parse().unwrap();
    fails_as(&nobody, "unreachable", |failure| failure == Failure::Unreachable, |_| ());

    // This listener closes each connection at once. Without keys, the client learns only that the connection
    // was closed.
    let other = TcpListener::bind("127.0.0.1:0").unwrap();
    other.set_nonblocking(true).unwrap();
    let at = format!("tcp://{}", other.local_addr().unwrap()).parse().unwrap();
    let hang_up = |_: &mut Node| drop(other.accept());
    fails_as(&at, "notZeroMq", |failure| failure == Failure::NotZeroMq, hang_up);

    // This listener sends a ZMTP greeting that requires keys.
    let mut greeting = [0; 64];
    (greeting[0], greeting[9], greeting[10]) = (0xff, 0x7f, 3);
    greeting[12..17].copy_from_slice(b"CURVE");
    let other = TcpListener::bind("127.0.0.1:0").unwrap();
    other.set_nonblocking(true).unwrap();
    let at = format!("tcp://{}", other.local_addr().unwrap()).parse().unwrap();
    let mut accepted = Vec::new();
    let greet = |_: &mut Node| {
        if let Ok((mut stream, _)) = other.accept() {
            stream.write_all(&greeting).unwrap();
            accepted.push(stream);
        }
    };
    fails_as(&at, "keysWanted", |failure| failure == Failure::KeysWanted, greet);

    let silent = Raw::server("silent");
    let wait = |node: &mut Node| {
        let _ = node.pass(ms(500));
    };
    fails_as(&silent.endpoint, "timedOut", |failure| failure == Failure::TimedOut, wait);

    for (name, expected) in [("refused", 0), ("unexpected", 1), ("protocol", 2)] {
        let mut server = Raw::server("raw");
        let at = server.endpoint.clone();
        let answer = |_: &mut Node| {
            server.poll();
            let Some(hello) = server.taken(HELLO).pop() else { return };
            server.route.clone_from(&hello.route);
            server.admission.pair = hello.admission().pair;
            match expected {
                0 => server.send(&reject(9), &[]),
                1 => {
                    server.admission.name = "another".to_owned();
                    server.send(&head(ADMIT, &server.admission.bytes()), &[]);
                }
                _ => server.send(&raw::probe(7), &[]),
            }
        };
        let fits = |failure| match failure {
            Failure::Refused(reason) => reason == RejectReason::RuntimeNotServing,
            Failure::Unexpected(reason) => reason == RejectReason::ChannelMismatch,
            other => other == Failure::Protocol,
        };
        fails_as(&at, name, fits, answer);
    }
}

/// `LOST` and `FAILED` must list every value of their label. Other tests cause the reasons that are not
/// tested here. `noSocket` needs a process without free file descriptors (`tests/process`). The reasons
/// that need keys require a libzmq with CURVE (`tests/engine/curve`). Those of TLS are in `tests/engine/tls`.
#[test]
fn the_lists_of_reasons_are_complete_and_have_no_duplicates() {
    for names in [LOST, FAILED] {
        let mut all: Vec<&str> = names.split_whitespace().collect();
        let count = all.len();
        all.sort_unstable();
        all.dedup();
        assert_eq!(all.len(), count);
    }
    let node = Node::client("client", &"tcp://127.0.0.1:1".parse().unwrap());
    let exposed = Exposed::read(&node.engine.metrics().to_string());
    let series = |metric: &str| exposed.series().into_iter().filter(|(name, _)| name == metric).count();
    assert_eq!(series("wakeful_connections_lost_total"), LOST.split_whitespace().count());
    assert_eq!(series("wakeful_connect_failures_total"), FAILED.split_whitespace().count());
}

/// A listener with a secret, shared memory or `subscribers_max` states its type only after the dialler has.
#[test]
fn a_dial_names_the_kind_of_socket_that_it_has_met() {
    for case in ["plain", "secret", "shared memory", "subscribers_max"] {
        let builder = transport::builder_on(Transport::Direct, Config::default())
            .shared_memory_bytes_max(if case == "shared memory" { 1 << 30 } else { 0 });
        let [mut listener, mut dialler] =
            [(); 2].map(|()| Node::at_present(builder.clone().build().unwrap()));
        let mut server = Server::new(channel(), rid("server"), any_path());
        let mut publisher = Publisher::new(ticks(), any_path());
        let mut client = Client::new(channel(), rid("client"));
        let mut subscriber = Subscriber::new(ticks()).filters_later();
        if case == "secret" {
            let secret = || Secret::new("what all four of these ends know").unwrap();
            (server, publisher) = (server.secret(secret()), publisher.secret(secret()));
            (client, subscriber) = (client.secret(secret()), subscriber.secret(secret()));
        } else if case == "subscribers_max" {
            publisher = publisher.subscribers_max(1);
        }
        let [calls, feed] = [listener.engine.serve(server), listener.engine.bind_publisher(publisher)]
            .map(|bound| Endpoint::try_from(&bound.unwrap()).unwrap());
        dialler.engine.connect(client.server(feed.clone())).unwrap();
        dialler.engine.subscribe(subscriber.publisher(calls)).unwrap();
        let mut events = Vec::new();
        until(&mut [&mut listener, &mut dialler], case, |nodes| {
            events.extend(nodes[1].events());
            events.len() >= 2
        });
        for event in events {
            let OwnedEvent::Failed { endpoint, failure, .. } = event else { panic!("{case}: {event:?}") };
            let kind = if endpoint == feed { SocketKind::Pub } else { SocketKind::Router };
            assert_eq!(failure, Failure::WrongSocket(kind), "{case}");
        }
        settle(&mut [&mut listener]);
        let counters = listener.engine.snapshot().counters;
        assert_eq!((counters.failed_handshakes, counters.secrets_refused), (2, 0), "{case}");
        let exposed = Exposed::read(&dialler.engine.metrics().to_string());
        let counts = ["client", "subscriber"].map(|role| {
            exposed.value("wakeful_connect_failures_total", &[("reason", "wrongSocket"), ("end", role)])
        });
        assert_eq!(counts.to_vec(), vec![1.0; 2]);
    }
}
