//! Shared parts of the tests with real sockets: engines on loopback, driven in virtual time. Every wait has a
//! limit.
//!
//! The kit lets tests use real sockets, with results that do not depend on the load of the machine. Two times are
//! virtual:
//!
//! * **The time of a turn** drives probes and deadlines. A `Node` passes it to `turn_at`, and only the test advances it.
//! * **The engine's own clock** measures budgets and short waits, such as the 200 ms of a stop. The kit replaces it. Each reading takes
//!   2 µs, a slow handler calls `spend`, and a sleep counts only if the test's other threads had nothing left to do.
//!
//! A `Node` has an engine, a host that records its events, and the time of its next turn. `tests/engine/backpressure/turn_budget.rs` is a
//! short example with a handler of its own.
//!
//! The same test runs on each transport: see [`transport`].
//!
//! | to | use |
//! |---|---|
//! | get a connected server and client | `pair`; or `Node::server` and `Node::client` |
//! | let time pass for probes and deadlines | `Node::pass`, `pass_all` |
//! | wait for an event | `until`, `wait_until`, `Raw::wait` |
//! | show that nothing happens | `settle`: turns the engines until nothing is left to do or on its way |
//! | let records reach a socket without a turn | `Node::flush`, and then `arrive` |
//! | fill a connection's queues and buffers | `fill_by`, over `any_path` |
//! | show that calls do not wait | `Sleeps` |
//! | simulate a slow handler or a busy host | `spend` |
//! | read the engine's clock | `clock::now` |
//! | show that a stop ends before its limit | `stream::with_time_to_stop`, or `stream::stop_beside` with the ends of `stream::Way::pair` |
//! | let a command's time-out run out | `patiently` |
//! | wait for a steady state, in which no buffer grows | `until_met` with `require` |
//! | compare the cost of calls | `processor_time` |
//! | follow the real clock, beside another process or a timer of libzmq | `in_real_time`, before the test makes its engines |
//! | open a socket of libzmq | `context`; the waits see no thread of another context |
//! | send hand-written records | `raw::Raw`, or `raw::RawNode` for a mesh; `zmtp` for raw bytes |
//! | cut, freeze, throttle or close a connection | `proxy::Proxy` |
//! | draw numbers from a seed | `Dice` |
//!
//! `settle` and `arrive` return when all threads of the test are asleep, including those of libzmq and proxies, and TCP is delaying
//! no bytes. They know the ports of `Node::serve`, raw peers and proxies; add others with `claim`. They cannot see other
//! processes, a thread that polls between sleeps, or one with a name of its own: the kit knows a test's threads by the name that
//! they inherit. A wait fails after 60 s, not counting time spent waiting for a CPU.
#![allow(clippy::disallowed_methods, reason = "a test on real sockets bounds its waits in real time")]
#![allow(clippy::missing_panics_doc, clippy::missing_errors_doc, reason = "a helper fails its test")]
#![allow(clippy::new_without_default, clippy::return_self_not_must_use, reason = "only tests call these")]

pub mod clock;
mod config;
pub mod crowding;
mod drive;
pub mod example;
pub mod fanout;
pub mod keys;
pub mod mesh;
pub mod openmetrics;
pub mod peer;
mod preconditions;
pub mod proxy;
pub mod python;
pub mod raw;
pub mod scene;
pub mod steps;
pub mod stream;
mod tcp;
mod threads;
pub mod tls;
pub mod transport;
pub mod zmtp;

use std::time::{Duration, Instant};

use wakeful::internal::OfferFlowControl;
use wakeful::{
    BindEndpoint, ChannelName, Client, Endpoint, Engine, Event, Generation, Host, KeyPair, Outbox,
    OwnedEvent, Pressure, ReplyToken, Report, Rid, Server,
};

pub use clock::{in_real_time, spend};
pub use config::Config;
pub use drive::*;
pub use preconditions::*;
pub use tcp::claim;

pub const CHANNEL: &str = "orders";
/// If this variable is set, every server of the usual channel listens under keys, and its clients dial with
/// its key.
pub const UNDER_KEYS: &str = "UNDER_KEYS";

pub const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

pub const fn s(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

pub fn channel() -> ChannelName {
    ChannelName::new(CHANNEL).unwrap()
}

pub fn rid(name: &str) -> Rid {
    Rid::new(name).unwrap()
}

pub fn generation(number: u64) -> Generation {
    Generation::new(number).unwrap()
}

/// An engine, its host, and the virtual time of its next turn.
pub struct Node {
    pub engine: Engine,
    pub inbox: Log,
    pub now: Instant,
}

impl Drop for Node {
    fn drop(&mut self) {
        drop_without_the_wait(&mut self.engine);
    }
}

/// A host that records every event. With `echo` it answers each request with the request's own parts instead.
#[derive(Default)]
pub struct Log {
    pub events: Vec<OwnedEvent>,
    pub echo: bool,
}

/// Removes the first request from these events and returns its token.
pub fn token_in<T>(events: &mut Vec<(T, OwnedEvent)>) -> Option<ReplyToken> {
    let is_request = |(_, event): &(T, OwnedEvent)| matches!(event, OwnedEvent::Request { .. });
    let at = events.iter().position(is_request)?;
    match events.remove(at).1 {
        OwnedEvent::Request { token, .. } => Some(token),
        _ => None,
    }
}

impl Host for Log {
    fn on_event(&mut self, event: Event<'_>, outbox: &mut Outbox<'_>) {
        match &event {
            Event::Ready { peer } => peer.endpoint().into_iter().for_each(|at| tcp::claim(at.as_str())),
            Event::PublisherReady { publisher } => tcp::claim(publisher.endpoint().as_str()),
            _ => {}
        }
        match event {
            Event::Request { token, parts, .. } if self.echo => {
                let parts: Vec<&[u8]> = parts.iter().collect();
                outbox.reply(token, &parts).unwrap();
            }
            event => self.events.push(OwnedEvent::from(event)),
        }
    }
}

/// The default settings, with a fixed seed.
pub fn seeded() -> Config {
    Config { seed: Some(7), ..Config::default() }
}

impl Node {
    pub fn new() -> Self {
        Self::with(seeded())
    }

    pub fn with(config: Config) -> Self {
        Self::of(transport::engine(config))
    }

    /// Makes a node that speaks only the base protocol, without flow control.
    pub fn without_credit() -> Self {
        Self::of(transport::builder(seeded()).flow_control(false).build().unwrap())
    }

    /// A call between turns counts from the engine's [clock] if that is ahead of the last turn. So a first turn puts virtual
    /// time an hour ahead, unless the test runs [in real time](in_real_time).
    pub fn of(engine: Engine) -> Self {
        let mut node = Self::at_present(engine);
        if !clock::is_real() {
            let _ = node.pass(s(3_600));
        }
        node
    }

    /// Makes a node that has not turned yet, for a test that calls `turn` or counts the gaps between turns.
    pub fn at_present(engine: Engine) -> Self {
        Self { engine, inbox: Log::default(), now: clock::now() }
    }

    /// Returns the engine, for a test that needs the whole wait of its drop.
    pub fn into_engine(mut self) -> Engine {
        std::mem::replace(&mut self.engine, stand_in().unwrap())
    }

    /// Registers this node as a client of one server.
    pub fn dialling(mut self, name: &str, server: &Endpoint) -> Self {
        self.engine.connect(Client::new(channel(), rid(name)).server(server.clone())).unwrap();
        self
    }

    /// Starts a server of the usual channel and returns its endpoint.
    pub fn server(name: &str) -> (Self, Endpoint) {
        Self::server_with(seeded(), name)
    }

    /// Starts a server of the usual channel with the test's own settings.
    pub fn server_with(config: Config, name: &str) -> (Self, Endpoint) {
        let mut node = Self::with(config);
        let server = Server::new(channel(), rid(name), "tcp://127.0.0.1:0".parse().unwrap());
        let endpoint = node.serve(server);
        (node, endpoint)
    }

    /// Registers a server, under keys if the test runs [`UNDER_KEYS`]. Returns where clients reach the server.
    pub fn serve(&mut self, server: Server) -> Endpoint {
        let keys = std::env::var_os(UNDER_KEYS).map(|_| KeyPair::generate().unwrap());
        let server = keys.iter().fold(server, |server, keys| server.keys(keys.clone()));
        let endpoint = Endpoint::try_from(&self.engine.serve(server).unwrap()).unwrap();
        tcp::claim(endpoint.as_str());
        keys.map_or(endpoint.clone(), |keys| endpoint.with_key(keys.public))
    }

    /// Creates a client of the usual channel.
    pub fn client(name: &str, server: &Endpoint) -> Self {
        Self::new().dialling(name, server)
    }

    pub fn is_direct(&self) -> bool {
        self.engine.transport() == wakeful::Transport::Direct
    }

    /// Returns whether the engine keeps as many ended connections as it must, if their peers have not closed `open`.
    /// libzmq cannot close an accepted connection, so the engine fences it. The direct transport keeps none.
    pub fn fences(&self, open: usize) -> bool {
        self.engine.snapshot().fenced_open == if self.is_direct() { 0 } else { open }
    }

    /// Turns the engine once. No virtual time passes.
    ///
    /// Only a paused node records the early report of an end. Otherwise the pace of the turn decides whether it comes.
    pub fn turn(&mut self) -> Report {
        let before = self.inbox.events.len();
        let report = self.engine.turn_at(self.now, &mut self.inbox);
        let is_early = |event: &OwnedEvent| {
            matches!(event, OwnedEvent::Disconnected { .. } | OwnedEvent::PublisherDisconnected { .. })
        };
        let events = &mut self.inbox.events;
        if events[before..].iter().any(is_early) && self.engine.snapshot().pressure == Pressure::Running {
            let told = events.split_off(before);
            events.extend(told.into_iter().filter(|event| !is_early(event)));
        }
        report
    }

    /// Turns the engine once with a budget of zero. No virtual time passes.
    pub fn least_turn(&mut self) -> Report {
        self.engine.turn_for(Duration::ZERO, &mut self.inbox)
    }

    /// Turns the engine once, `span` later.
    pub fn pass(&mut self, span: Duration) -> Report {
        self.now += span;
        self.turn()
    }

    /// Waits between two rounds of a loop. See [`pause`].
    pub fn pause(&mut self) {
        pause([&mut self.engine]);
    }

    pub fn send(&mut self, text: &str) {
        self.engine.outbox().send(&channel(), &[text.as_bytes()]).unwrap();
    }

    /// Writes the deferred records without a turn. See [`flush_deferred`].
    pub fn flush(&mut self) {
        flush_deferred(&mut self.engine);
    }

    /// Takes the recorded events.
    pub fn events(&mut self) -> Vec<OwnedEvent> {
        std::mem::take(&mut self.inbox.events)
    }

    pub fn ready_peers(&self) -> usize {
        let snapshot = self.engine.snapshot();
        snapshot.connections.iter().filter(|each| each.state == wakeful::RouteState::Ready).count()
    }
}

/// Opens a TCP port that accepts connections and never sends anything.
pub fn mute() -> (std::net::TcpListener, Endpoint) {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let at = format!("tcp://{}", listener.local_addr().unwrap()).parse().unwrap();
    (listener, at)
}

/// Creates a connected server and client. Both are ready, and each has answered the other's first probe.
pub fn pair() -> (Node, Node) {
    pair_with(Node::new())
}

/// Does the same as [`pair`], with this node as the client.
pub fn pair_with(client: Node) -> (Node, Node) {
    let (mut server, endpoint) = Node::server("server");
    let mut client = client.dialling("client", &endpoint);
    until(&mut [&mut server, &mut client], "both ready", |nodes| {
        nodes.iter().all(|node| node.ready_peers() == 1)
    });
    settle(&mut [&mut server, &mut client]);
    server.events();
    client.events();
    (server, client)
}

/// Returns a context of libzmq whose threads [`settle`] and [`arrive`] wait for.
pub fn context() -> zmq::Context {
    threads::own();
    zmq::Context::new()
}

/// Returns the endpoint that binds any free port on loopback.
pub fn any() -> BindEndpoint {
    "tcp://127.0.0.1:0".parse().unwrap()
}

/// Returns an endpoint that binds a new path, which leaves no file.
pub fn any_path() -> BindEndpoint {
    format!("ipc://@{}", stream::unique()).parse().unwrap()
}

/// A small random generator. A race can be repeated from its seed.
pub struct Dice(pub u64);

impl Dice {
    pub fn roll(&mut self, sides: u64) -> u64 {
        self.0 = self.0.wrapping_mul(6364136223846793005).wrapping_add(1442695040888963407);
        (self.0 >> 33) % sides
    }

    pub fn index(&mut self, length: usize) -> usize {
        self.roll(length as u64) as usize
    }

    pub fn pick<T: Copy>(&mut self, of: &[T]) -> Option<T> {
        (!of.is_empty()).then(|| of[self.index(of.len())])
    }
}

/// Turns all nodes until each has this many ready peers.
pub fn until_ready(nodes: &mut [&mut Node], peers: usize) {
    until(nodes, "all ready", |nodes| nodes.iter().all(|node| node.ready_peers() == peers));
}

/// Turns all nodes until the first has recorded the loss of a peer.
pub fn until_lost(nodes: &mut [&mut Node]) {
    until(nodes, "a lost peer", |nodes| !steps::lost(&nodes[0].inbox.events).is_empty());
}
