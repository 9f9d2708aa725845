//! Measures how long many clients take to reconnect to a server that was away (contract §6).
//!
//! Every client must be ready within `retry_wait_max` plus the time that opening takes. The bench also prints
//! the busiest second, which should see less than a third of the clients.
//!
//! The clients are subscribers of one engine. Each has its own back-off, socket and connection. The server is
//! their publisher, an engine on another thread. `cargo bench --bench comeback` measures. Its options are
//! `-- --clients N` (default 5000, or as many as the limit of file descriptors allows at 10 each) and
//! `--away SECONDS` (default 8). Under `cargo test` the bench runs a tiny version.
#![expect(
    clippy::disallowed_methods,
    clippy::cast_precision_loss,
    reason = "a bench measures time and divides it"
)]

#[path = "support/mod.rs"]
mod support;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use support::{flag, option};
use wakeful::{BindEndpoint, ChannelName, Config, Endpoint, Engine, Event, Outbox, Publisher, Subscriber};

/// File descriptors for each client. A dialled lane takes 7, and its accepted connection takes 1 more. The
/// rest is a reserve, because a redial begins before the last lane is physically closed.
const DESCRIPTORS_PER_CLIENT: usize = 10;
const PUBLISHED_EVERY: Duration = Duration::from_millis(20);
const PATIENCE: Duration = Duration::from_secs(60);

fn main() {
    let full = flag("--bench");
    let clients = option("--clients").unwrap_or(if full { 5_000 } else { 20 });
    let away = Duration::from_secs(option("--away").unwrap_or(if full { 8 } else { 1 }));

    let room = allow(clients * DESCRIPTORS_PER_CLIENT + 1_000);
    let clients = clients.min(room.saturating_sub(1_000) / DESCRIPTORS_PER_CLIENT);

    let server = Server::start("tcp://127.0.0.1:0".parse().unwrap());
    let config = Config { connections_max: 1_000_000, ..Config::default() };
    let wait_max = config.retry_wait_max;
    let mut engine = Engine::new(config).unwrap();
    for number in 0..clients {
        let channel = ChannelName::new(&format!("c{number}")).unwrap();
        engine.subscribe(Subscriber::new(channel).publisher(server.endpoint.clone())).unwrap();
    }
    let opened = ready(&mut engine, clients);
    let opening = opened[clients - 1];
    let bind = server.endpoint.as_str().parse().unwrap();
    server.stop();
    let begin = Instant::now();
    while begin.elapsed() < away {
        turn(&mut engine, &mut |_| ());
    }
    let server = Server::start(bind);
    let back = ready(&mut engine, clients);
    server.stop();

    let busiest = (0..clients)
        .map(|first| {
            back.iter().filter(|at| (back[first]..back[first] + Duration::from_secs(1)).contains(at)).count()
        })
        .max()
        .unwrap_or(0);
    let [half, last] = [back[clients / 2], back[clients - 1]];
    println!("{clients} clients, away for {away:?}, longest wait {wait_max:?}");
    println!("opened at first in {opening:?}; back: half after {half:?}, the last after {last:?}");
    println!("busiest second: {busiest}, {:.1} %", 100.0 * busiest as f64 / clients as f64);
    assert!(last <= wait_max + opening + Duration::from_secs(1), "the last came back after {last:?}");
}

/// Sets this process's limit of file descriptors to `descriptors`, or to the system's maximum if that is
/// lower. Returns the new limit.
fn allow(descriptors: usize) -> usize {
    let wanted = descriptors as u64;
    let maximum = getrlimit(Resource::Nofile).maximum.map(|maximum| maximum.max(wanted));
    if setrlimit(Resource::Nofile, Rlimit { current: Some(wanted), maximum }).is_err() {
        let maximum = getrlimit(Resource::Nofile).maximum;
        let _ = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
    }
    getrlimit(Resource::Nofile).current.map_or(usize::MAX, |current| current as usize)
}

/// Turns the engine until `clients` publishers are ready. Returns when each became ready.
fn ready(engine: &mut Engine, clients: usize) -> Vec<Duration> {
    let begin = Instant::now();
    let mut at = Vec::with_capacity(clients);
    while at.len() < clients {
        turn(engine, &mut |event| {
            if matches!(event, Event::PublisherReady { .. }) {
                at.push(begin.elapsed());
            }
        });
        assert!(begin.elapsed() < PATIENCE, "only {} of {clients} are ready", at.len());
    }
    at
}

fn turn(engine: &mut Engine, heard: &mut dyn FnMut(Event<'_>)) {
    engine.wait(Some(Duration::from_millis(10))).unwrap();
    let _ = engine.turn(&mut |event: Event<'_>, _: &mut Outbox<'_>| heard(event));
}

/// A publisher on its own thread. It publishes often, so that no subscriber has to wait for a beacon.
struct Server {
    endpoint: Endpoint,
    over: Arc<AtomicBool>,
    thread: JoinHandle<()>,
}

impl Server {
    fn start(bind: BindEndpoint) -> Self {
        let mut engine = Engine::new(Config::default()).unwrap();
        let channel = ChannelName::new("server").unwrap();
        let bound = engine.broadcast(Publisher::new(channel.clone(), bind)).unwrap();
        let over = Arc::new(AtomicBool::new(false));
        let is_over = over.clone();
        let thread = thread::spawn(move || {
            let mut published = Instant::now();
            while !is_over.load(Ordering::Relaxed) {
                engine.wait(Some(PUBLISHED_EVERY)).unwrap();
                let _ = engine.turn(&mut |_: Event<'_>, _: &mut Outbox<'_>| ());
                if published.elapsed() < PUBLISHED_EVERY {
                    continue;
                }
                published = Instant::now();
                // The topic has the beacon's prefix, so every subscriber's socket receives it as a sign of
                // life.
                engine.outbox().publish(&channel, b"\x01ZLF1.", &[]).unwrap();
            }
        });
        Self { endpoint: Endpoint::try_from(&bound).unwrap(), over, thread }
    }

    fn stop(self) {
        self.over.store(true, Ordering::Relaxed);
        self.thread.join().unwrap();
    }
}
