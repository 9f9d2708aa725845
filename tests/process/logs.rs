//! Tests the log. Each change of state is one line with a stable target. Only `Debug` lines name a peer, and
//! repetitions are not logged. A logger that blocks or panics must not change what the host sees.

use std::cell::{Cell, RefCell};
use std::sync::Once;
use std::time::Duration;

use log::{Level, LevelFilter};
use rustls::pki_types::UnixTime;
use wakeful::{
    BindEndpoint, Client, Event, LostReason, Outbox, OwnedEvent, Pressure, Publisher, Registration, Server,
    SessionListener, Silence, Subscriber,
};
use wakeful_testkit::raw::{self, Raw};
use wakeful_testkit::tls::{Authority, named};
use wakeful_testkit::{
    Node, any, arrive, channel, context, mesh, ms, pair, pass_all, rid, s, settle, until, wait_until,
};

/// A log line of this thread's engines: level, target, text.
type Line = (Level, String, String);

thread_local! {
    static LINES: RefCell<Vec<Line>> = const { RefCell::new(Vec::new()) };
    static READS: Cell<LevelFilter> = const { Cell::new(LevelFilter::Off) };
    static MANNERS: Cell<Manners> = const { Cell::new(Manners::Fine) };
}

/// How the logger behaves.
#[derive(Clone, Copy)]
enum Manners {
    Fine,
    Blocks(Duration),
    Panics,
    /// The logger panics in `enabled`, before it gets a line.
    PanicsAtOnce,
}

struct PerThread;

impl log::Log for PerThread {
    fn enabled(&self, metadata: &log::Metadata<'_>) -> bool {
        // Other crates log too, and nothing catches a panic there.
        let panics =
            matches!(MANNERS.get(), Manners::PanicsAtOnce) && metadata.target().starts_with("wakeful");
        assert!(!panics, "the logger fails at once");
        metadata.level() <= READS.get()
    }

    fn log(&self, record: &log::Record<'_>) {
        if self.enabled(record.metadata()) {
            match MANNERS.get() {
                Manners::Fine | Manners::PanicsAtOnce => {}
                Manners::Blocks(span) => std::thread::sleep(span),
                Manners::Panics => panic!("the logger fails"),
            }
            let line = (record.level(), record.target().to_owned(), record.args().to_string());
            LINES.with_borrow_mut(|lines| lines.push(line));
        }
    }

    fn flush(&self) {}
}

/// Turns the log of this thread on, up to this level.
pub fn read(level: LevelFilter) {
    static SET: Once = Once::new();
    SET.call_once(|| {
        log::set_logger(&PerThread).unwrap();
        log::set_max_level(LevelFilter::Trace);
    });
    READS.set(level);
}

/// Takes the lines that were logged since the last call.
pub fn lines() -> Vec<Line> {
    LINES.take()
}

pub fn texts(target: &str) -> Vec<(Level, String)> {
    let of_target = |line: &Line| line.1 == target;
    lines().into_iter().filter(of_target).map(|(level, _, text)| (level, text)).collect()
}

#[test]
fn each_change_of_state_is_logged_in_one_line_with_its_reason_and_figures() {
    read(LevelFilter::Info);
    let (mut server, mut client) = pair();
    assert_eq!(
        lines().into_iter().map(|(_, target, text)| format!("{target}: {text}")).collect::<Vec<_>>(),
        [
            "wakeful::topology: ClientServer orders: server registered",
            "wakeful::topology: ClientServer orders: client registered",
            "wakeful::connection: ClientServer orders: a peer is ready",
            "wakeful::connection: ClientServer orders: a peer is ready",
        ]
    );
    client.send("hello");
    pass_all(&mut [&mut server, &mut client], s(10), s(1));
    assert_eq!(lines(), [], "nothing changed");
    server.engine.drain(None).unwrap();
    server.engine.stop(&mut server.inbox);
    until(&mut [&mut client], "the loss", |nodes| nodes[0].ready_peers() == 0);
    settle(&mut [&mut client]);
    let told = lines();
    let (host, connections): (Vec<_>, Vec<_>) =
        told.into_iter().partition(|(_, target, _)| target == "wakeful::host");
    let host: Vec<_> = host.into_iter().map(|(level, _, text)| (level, text)).collect();
    assert_eq!(
        host,
        [
            (Level::Info, "state: draining, was serving".to_owned()),
            (Level::Info, "stopped; 0 replies and 0 requests were left undone".to_owned()),
        ]
    );
    // The client's log also says that the server drains, if the client reads that before the connection ends.
    let connections: Vec<_> =
        connections.into_iter().filter(|(_, _, text)| !text.ends_with("a peer's host: draining")).collect();
    let [(at_server, _, own), (at_client, _, theirs)] = &connections[..] else { panic!("{connections:?}") };
    assert_eq!((*at_server, *at_client), (Level::Info, Level::Info));
    assert!(
        own.starts_with("ClientServer orders: a peer is lost: this host stopped; ready for 10.0s, "),
        "{own}"
    );
    assert!(theirs.starts_with("ClientServer orders: a peer is lost: the peer stopped; "), "{theirs}");
    assert!(theirs.contains(" 1 out, round trip "), "{theirs}");
}

#[test]
#[ignore = "takes long in real time"]
fn failures_are_logged_as_warnings_with_their_reason() {
    read(LevelFilter::Info);
    let (_raw, mut node) = Raw::ready_client("frozen");
    lines();
    for _ in 0..17 {
        let _ = node.pass(s(1));
        settle(&mut [&mut node]);
    }
    let told = texts("wakeful::connection");
    let [(_, one), (_, two), (_, lost)] = &told[..] else { panic!("{told:?}") };
    assert_eq!(one, "ClientServer orders: a peer left 1 of 3 probes unanswered");
    assert_eq!(two, "ClientServer orders: a peer left 2 of 3 probes unanswered");
    let begins = "ClientServer orders: a peer is lost: no answer for 15 s; ready for 1";
    assert!(lost.starts_with(begins), "{lost}");
    assert!(told.iter().all(|(level, _)| *level == Level::Warn));

    let mut client = Node::client("client", &"tcp://127.0.0.1:1".parse().unwrap());
    for _ in 0..100 {
        let _ = client.pass(ms(500));
        settle(&mut [&mut client]);
    }
    let told = texts("wakeful::intent");
    let why = "ClientServer orders: attempt 1 to connect failed: unreachable";
    assert_eq!(told, [(Level::Warn, why.to_owned())], "each kind of failure is logged once in an outage");
    let _ = client.pass(s(9));
    let late = "the host turned too late: 8.0s unwatched, not held against any peer";
    assert_eq!(texts("wakeful::host"), [(Level::Warn, late.to_owned())]);
    for _ in 0..100 {
        let _ = client.pass(s(2));
    }
    assert_eq!(texts("wakeful::host"), [], "a stall soon after another is not logged");
}

/// Log lines of `Info` and above name no peer (contract §9).
#[test]
fn only_debug_lines_name_a_peer_or_an_endpoint() {
    read(LevelFilter::Debug);
    let (mut server, mut client) = pair();
    let at = client.engine.snapshot().intents[0].endpoint.to_string();
    drop(server.engine.snapshot());
    client.engine.outbox().set_pressure(Pressure::Paused);
    server.engine.unregister(&Registration::Server(channel())).unwrap();
    until(&mut [&mut server, &mut client], "the loss", |nodes| nodes[1].ready_peers() == 0);
    let mut unreachable = Node::new();
    let options = Client::new(channel(), rid("nobody")).server("tcp://127.0.0.1:1".parse().unwrap());
    unreachable.engine.connect(options).unwrap();
    until(&mut [&mut unreachable], "a failure", |nodes| !nodes[0].inbox.events.is_empty());
    let told = lines();
    let is_identity = |text: &str| {
        [at.as_str(), "tcp://", "127.0.0.1", "client, generation", "server, generation"]
            .iter()
            .any(|identity| text.contains(identity))
    };
    let (debug, above): (Vec<_>, Vec<_>) = told.iter().partition(|(level, ..)| *level >= Level::Debug);
    assert!(above.iter().all(|(_, _, text)| !is_identity(text)), "{above:?}");
    assert!(debug.iter().filter(|(_, _, text)| is_identity(text)).count() >= 4, "{debug:?}");
    assert!(debug.iter().any(|(_, _, text)| text.contains(&format!("at {at}"))), "{debug:?}");
}

#[test]
fn a_target_has_at_most_ten_lines_a_second_and_counts_the_omitted_lines() {
    read(LevelFilter::Info);
    let (mut node, at) = Node::server("server");
    lines();
    let raws: Vec<Raw> = (0..50).map(|number| Raw::join(&format!("raw-{number}"), &at, &mut node)).collect();
    assert_eq!(lines().len(), 10);
    // Each target has a separate limit.
    node.engine.prepare().unwrap();
    assert_eq!(texts("wakeful::host").len(), 1);
    let _ = node.pass(s(2));
    drop(raws);
    let is_lost = |event: &OwnedEvent| matches!(event, OwnedEvent::Lost { .. });
    let lost = |node: &Node| node.inbox.events.iter().filter(|event| is_lost(event)).count();
    until(&mut [&mut node], "all gone", |nodes| lost(nodes[0]) == 50);
    let told = texts("wakeful::connection");
    assert_eq!((told.len(), told[0].1.as_str()), (10, "40 more lines were left out"));
}

#[test]
fn unclaimed_requests_are_logged_again_only_when_their_number_has_doubled() {
    read(LevelFilter::Warn);
    let (raw, mut node) = Raw::ready_client("raw");
    lines();
    let mut told = Vec::new();
    let mut forgetful = |_: Event<'_>, _: &mut Outbox<'_>| ();
    for number in 1..=20 {
        raw.send(&raw::channel_request(number, "orders"), &[b"?"]);
        while node.engine.snapshot().counters.unclaimed < number {
            let _ = node.engine.turn_at(node.now, &mut forgetful);
        }
        told.extend(texts("wakeful::host").into_iter().map(|(_, text)| text));
    }
    let line = |so_far| {
        format!("a request was neither answered nor claimed: declined as NotConfigured, {so_far} so far")
    };
    assert_eq!(told, [1, 2, 4, 8, 16].map(line));
}

#[test]
fn a_logger_that_blocks_or_panics_changes_no_verdict_and_no_event() {
    let scene = |manners| {
        MANNERS.set(manners);
        read(LevelFilter::Debug);
        let (frozen, mut node) = Raw::ready_client("frozen");
        let mut healthy = Raw::join("healthy", &frozen.endpoint, &mut node);
        let (begin, mut seen) = (node.now, Vec::new());
        for _ in 0..40 {
            let _ = node.pass(ms(500));
            healthy.sync(&mut node);
            for id in healthy.probes() {
                healthy.send(&raw::ack(id), &[]);
            }
            healthy.sync(&mut node);
            for event in node.events() {
                let what = match event {
                    OwnedEvent::Lost { peer, reason } => format!("{} is lost: {reason}", peer.rid()),
                    OwnedEvent::Missed { peer, asks } => format!("{} missed {asks}", peer.rid()),
                    OwnedEvent::Ready { peer } => format!("{} is ready", peer.rid()),
                    OwnedEvent::Admitted { peer, .. } => format!("{} is admitted", peer.rid()),
                    other => panic!("{other:?}"),
                };
                seen.push((node.now - begin, what));
            }
            if seen.last().is_some_and(|(_, what)| what.contains("lost")) {
                break;
            }
        }
        MANNERS.set(Manners::Fine);
        seen
    };
    let fine = scene(Manners::Fine);
    let (at, last) = fine.last().unwrap();
    assert_eq!(last, &format!("frozen is lost: {}", LostReason::Silence(Silence::NoAnswer)));
    assert!((ms(15_000)..=ms(15_500)).contains(at), "{at:?}");
    assert_eq!(scene(Manners::Blocks(ms(30))), fine);
    assert_eq!(scene(Manners::Panics), fine);
    assert_eq!(scene(Manners::PanicsAtOnce), fine);
}

#[test]
fn only_a_debug_line_names_the_address_at_which_a_listener_cannot_listen_again() {
    let mut node = Node::new();
    let listener = wakeful::SessionListener::new(channel(), wakeful_testkit::any()).tcp_health_checks(true);
    let bound = node.engine.listen_sessions(listener).unwrap();
    let address = bound.as_str().trim_start_matches("tcp://");
    node.engine.prepare().unwrap();
    let mut squatter = None;
    until(&mut [&mut node], "the port is closed", |_| {
        squatter = std::net::TcpListener::bind(address).ok();
        squatter.is_some()
    });
    read(LevelFilter::Debug);
    node.engine.resume().unwrap();
    let _ = node.pass(ms(100));
    let error = "sessions orders: cannot listen again yet: the address is already in use".to_owned();
    assert_eq!(
        texts("wakeful::session"),
        [(Level::Error, error), (Level::Debug, format!("that is {address}"))]
    );
}

#[test]
fn a_plain_socket_of_any_type_gets_one_line_that_names_the_manual() {
    use zmq::{DEALER, PUB, PULL, PUSH, REP, REQ, ROUTER};
    read(LevelFilter::Warn);
    let cases = [
        ("server", REQ),
        ("server", DEALER),
        ("server", PUSH),
        ("publisher", PULL),
        ("client", REP),
        ("client", ROUTER),
        ("client", PULL),
        ("node", ROUTER),
        ("subscriber", PUB),
        ("subscriber", PUSH),
    ];
    for (role, kind) in cases {
        let (mut node, socket) = (Node::new(), context().socket(kind).unwrap());
        socket.set_linger(0).unwrap();
        let bind = || {
            socket.bind("tcp://127.0.0.1:*").unwrap();
            socket.get_last_endpoint().unwrap().unwrap().parse().unwrap()
        };
        let connect = |at: BindEndpoint| {
            socket.connect(at.as_str()).unwrap();
            let _ = socket.send("hello", zmq::DONTWAIT);
            // If libzmq gets the listener's socket type before it has sent a byte, it closes as silently as a health check.
            arrive();
        };
        let engine = &mut node.engine;
        match role {
            "server" => engine.serve(Server::new(channel(), rid("own"), any())).map(connect),
            "publisher" => engine.bind_publisher(Publisher::new(channel(), any())).map(connect),
            "client" => engine.connect(Client::new(channel(), rid("own")).server(bind())),
            "node" => engine.join(mesh::plain("own").peer(bind())).map(drop),
            _ => engine.subscribe(Subscriber::new(channel()).filters_later().publisher(bind())),
        }
        .unwrap();
        pass_all(&mut [&mut node], s(70), s(1));
        let said = texts("wakeful::plain");
        assert!(
            matches!(&said[..], [(Level::Warn, text)] if text.ends_with("docs/zeromq.md")),
            "{role}, {kind:?}: {said:?}"
        );
    }
}

#[test]
fn a_certificate_gets_one_warning_before_it_expires_and_one_after() {
    read(LevelFilter::Warn);
    let (ours, mut node) = (Authority::new("ours"), Node::new());
    let valid = |since: Duration, left: Duration| {
        let (mut params, now) =
            (named(&["own"]), rcgen::date_time_ymd(1970, 1, 1) + s(UnixTime::now().as_secs()));
        (params.not_before, params.not_after) = (now - since, now + left);
        ours.sign(&params).shown()
    };
    let (day, listener) = (s(86_400), SessionListener::new(channel(), "tls://127.0.0.1:0".parse().unwrap()));
    node.engine.listen_sessions(listener.tls(valid(60 * day, 30 * day))).unwrap();
    let mut warnings = |tls| {
        node.engine.set_session_tls(&channel(), tls).unwrap();
        pass_all(&mut [&mut node], s(4 * 3_600), s(3_600));
        texts("wakeful::tls").into_iter().map(|(_, text)| text).collect::<Vec<_>>()
    };
    assert_eq!(warnings(valid(s(1_800), s(1_800))), [""; 0]);
    assert_eq!(
        warnings(valid(80 * day, 10 * day + s(600))),
        ["orders: its own certificate expires in 10 days"]
    );
    let mut said = warnings(valid(day, s(1)));
    wait_until("the expiry", || {
        let _ = node.pass(s(1));
        said.extend(texts("wakeful::tls").into_iter().map(|(_, text)| text));
        said.last().unwrap().contains("has expired")
    });
    assert!(said.len() <= 2, "{said:?}");
}
