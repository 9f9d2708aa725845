//! omq is a ZeroMQ that shares no code with libzmq. The direct transport meets it, dialling and dialled.
#![allow(clippy::disallowed_methods, reason = "a test on real sockets bounds its waits in real time")]

use std::future::Future;
use std::thread;
use std::time::{Duration, Instant};

use omq_tokio::{Message, Options, Socket, SocketType};
use wakeful::{Client, Engine, EngineBuilder, Event, Publisher, Server, Subscriber};
use wakeful_benchkit::engine::{CHANNEL, PATIENCE, any_port, channel, rid, step};
use wakeful_testkit::fanout::TOPIC;
use wakeful_testkit::raw::{self, ADMIT, Admission, HELLO, head};

const LARGE: usize = 300_000;

fn engine() -> Engine {
    EngineBuilder::new().build().unwrap()
}

/// Turns the engine while omq works on another thread. `act` runs before each turn. The engine echoes requests, and
/// passes other events to `seen`.
fn beside<F: Future<Output = ()>>(
    mut engine: Engine,
    omq: impl FnOnce() -> F + Send + 'static,
    mut act: impl FnMut(&mut Engine),
    mut seen: impl FnMut(Event<'_>),
) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let (peer, begin) = (thread::spawn(move || runtime.block_on(omq())), Instant::now());
    while !peer.is_finished() {
        assert!(begin.elapsed() < PATIENCE);
        act(&mut engine);
        step(&mut engine, Duration::from_millis(5), |event, outbox| match event {
            Event::Request { token, parts, .. } => outbox.reply(token, &parts.slices()).unwrap(),
            event => seen(event),
        });
    }
    peer.join().unwrap();
}

fn socket(kind: SocketType) -> Socket {
    Socket::new(
        kind,
        Options::default().heartbeat_interval(Duration::from_millis(20)).heartbeat_timeout(PATIENCE),
    )
}

fn message(frames: &[&[u8]]) -> Message {
    Message::multipart(frames.iter().map(|frame| frame.to_vec()))
}

async fn next(socket: &Socket) -> Vec<Vec<u8>> {
    let message = socket.recv().await.unwrap();
    (0..).map_while(|at| message.part_slice(at)).map(<[u8]>::to_vec).collect()
}

/// Returns the next record whose head, in the frame `at`, has this command.
async fn next_with(socket: &Socket, at: usize, command: u8) -> Vec<Vec<u8>> {
    loop {
        let frames = next(socket).await;
        if frames[at][3] == command {
            return frames;
        }
    }
}

/// Returns a port that was free a moment ago.
fn free_port() -> String {
    format!("tcp://{}", std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap())
}

#[test]
fn a_dealer_of_omq_gets_its_reply() {
    let mut engine = engine();
    let at = engine.serve(Server::new(channel(), rid("server"), any_port())).unwrap().to_string();
    let omq = async move || {
        let dealer = socket(SocketType::Dealer);
        dealer.connect(at.as_str()).await.unwrap();
        let hello = Admission { name: CHANNEL.into(), ..Admission::client("omq") };
        dealer.send(message(&[&head(HELLO, &hello.bytes())])).await.unwrap();
        next_with(&dealer, 0, ADMIT).await;
        dealer.send(message(&[&raw::probe(1)])).await.unwrap();
        tokio::time::sleep(Duration::from_millis(100)).await;
        dealer.send(message(&[&raw::channel_request(1, CHANNEL), b"small", &vec![7; LARGE]])).await.unwrap();
        assert!(next_with(&dealer, 0, raw::REPLY).await[1..] == [b"small".to_vec(), vec![7; LARGE]]);
    };
    beside(engine, omq, |_| {}, |_| {});
}

#[test]
fn a_router_of_omq_gets_a_message() {
    let (mut engine, at) = (engine(), free_port());
    engine.connect(Client::new(channel(), rid("client")).server(at.parse().unwrap())).unwrap();
    let omq = async move || {
        let router = socket(SocketType::Router);
        router.bind(at.as_str()).await.unwrap();
        let hello = next_with(&router, 1, HELLO).await;
        let admit = Admission::server("omq", &at, Admission::read(&hello[1][5..]).pair);
        let admit = Admission { name: CHANNEL.into(), channels: vec![(CHANNEL.into(), 100)], ..admit };
        router.send(message(&[&hello[0], &head(ADMIT, &admit.bytes())])).await.unwrap();
        assert!(next_with(&router, 1, raw::CHANNEL_SEND).await[2..] == [vec![7; LARGE]]);
    };
    beside(engine, omq, |engine| _ = engine.send(&channel(), &[&vec![7; LARGE]]), |_| {});
}

#[test]
fn a_subscriber_of_omq_gets_its_topic() {
    let mut engine = engine();
    let at = engine.bind_publisher(Publisher::new(channel(), any_port())).unwrap().to_string();
    let omq = async move || {
        let subscriber = socket(SocketType::Sub);
        subscriber.subscribe("wanted").await.unwrap();
        subscriber.connect(at.as_str()).await.unwrap();
        for _ in 0..30 {
            assert_eq!(next(&subscriber).await, [&b"wanted"[..], b"price"]);
        }
    };
    let publish = |engine: &mut Engine| {
        for topic in ["other", "wanted"] {
            engine.publish(&channel(), topic.as_bytes(), &[b"price"]).unwrap();
        }
    };
    beside(engine, omq, publish, |_| {});
}

#[test]
fn a_publisher_of_omq_gets_the_filters() {
    let (mut engine, at) = (engine(), free_port());
    engine.subscribe(Subscriber::new(channel()).filter(b"wanted").publisher(at.parse().unwrap())).unwrap();
    let (tell, told) = std::sync::mpsc::channel();
    let omq = async move || {
        let publisher = socket(SocketType::XPub);
        publisher.bind(at.as_str()).await.unwrap();
        for filter in [b"wanted", TOPIC] {
            assert_eq!(next(&publisher).await, [[&[1], filter].concat()]);
        }
        publisher.send(message(&[b"wanted", b"price"])).await.unwrap();
        while told.try_recv().is_err() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    let seen = |event: Event<'_>| {
        if let Event::Published { topic, parts, .. } = event {
            assert_eq!((topic, parts.get(0)), (&b"wanted"[..], Some(&b"price"[..])));
            tell.send(()).unwrap();
        }
    };
    beside(engine, omq, |_| {}, seen);
}
