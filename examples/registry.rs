//! Shows a host that finds its servers in a service registry. The registry here is a file that the host reads
//! once a second. The host follows servers that are added, removed and restarted. While the file is missing,
//! it keeps the last known servers.
//!
//! `cargo run --example registry` demonstrates all this in 15 seconds. `cargo run --example registry -- FILE`
//! follows your own file until you stop it. An example of such a file:
//!
//! ```json
//! {"revision": 1, "servers": [{"rid": "gateway-1", "generation": 7, "endpoint": "tcp://127.0.0.1:5555"}]}
//! ```
//!
//! Replace the file by a rename, so that no program reads half of it. Reading a local file takes
//! microseconds. Query a registry across the network on a separate thread, and pass the answer to the loop,
//! as the crate `wakeful-etcd` does.
#![allow(clippy::disallowed_methods, reason = "a host has its own clock")]

use std::error::Error;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{env, fs, process};

use serde_json::{Value, json};
use wakeful::{
    ChannelName, Client, Descriptors, Endpoint, Engine, EngineBuilder, Event, Generation, NoRoute, Rid,
    SendError, Server, TopologyName, host_fn,
};
use wakeful_cli::input;

const READ_EVERY: Duration = Duration::from_secs(1);

type Fault = Box<dyn Error>;

fn main() -> Result<(), Fault> {
    // Shows the engine's advice if the program makes a mistake. `RUST_LOG=info` shows more.
    env_logger::init_from_env(env_logger::Env::new().default_filter_or("wakeful::hint"));
    match env::args().nth(1) {
        Some(file) => Watcher::new(file.into())?.run(None, &mut []),
        None => play(),
    }
}

/// The host: a client of the servers that the file names.
struct Watcher {
    engine: Engine,
    orders: ChannelName,
    file: PathBuf,
    /// The time of the next read.
    next: Instant,
    /// The last error of the file. Each error is printed once.
    fault: Option<String>,
}

impl Watcher {
    fn new(file: PathBuf) -> Result<Self, Fault> {
        let (mut engine, orders) = (EngineBuilder::new().build()?, ChannelName::new("orders")?);
        engine.connect(Client::new(orders.clone(), Rid::unique("watcher")?).described([]))?;
        Ok(Self { engine, orders, file, next: Instant::now(), fault: None })
    }

    /// Follows the file until `end`, or without an end. The same loop turns `servers`.
    fn run(&mut self, end: Option<Instant>, servers: &mut [Engine]) -> Result<(), Fault> {
        let file = self.file.clone();
        let mut host = host_fn(|event, _| match event {
            Event::Ready { peer } => println!("  {} of run {} is ready", peer.rid(), peer.generation().get()),
            Event::Lost { peer, reason } => println!("  {} is gone: {reason}", peer.rid()),
            Event::Failed { endpoint, failure, .. } => {
                println!("  {}: the entry for {endpoint} fails: {failure}", file.display());
            }
            _ => {}
        });
        while end.is_none_or(|end| Instant::now() < end) {
            if Instant::now() >= self.next {
                self.next += READ_EVERY;
                self.read_store()?;
            }
            for server in servers.iter_mut() {
                server.turn(&mut host_fn(|_, _| {})).polled()?;
            }
            self.engine.wait(Some(Duration::from_millis(5)))?;
            self.engine.turn(&mut host).polled()?;
        }
        Ok(())
    }

    /// Reads the file. Passes its content to the engine, or reports that the file cannot be read.
    fn read_store(&mut self) -> Result<(), Fault> {
        let fault = match input::read(&self.file, input::registry) {
            Ok(input::Registry { revision, servers, warning, .. }) => {
                let snapshot = Descriptors::at(revision, &servers);
                // A file from a backup has an older revision. The engine refuses it, and the host prints the
                // error.
                self.engine
                    .set_server_descriptors(&self.orders, snapshot)
                    .err()
                    .map(|error| error.to_string())
                    .or(warning)
            }
            Err(error) => {
                self.engine.registry_unavailable(&TopologyName::ClientServer(self.orders.clone()))?;
                Some(error.to_string())
            }
        };
        if fault != self.fault {
            println!("  store: {}", fault.as_deref().unwrap_or("the file can be read again"));
            self.fault = fault;
        }
        Ok(())
    }
}

// ---- The demonstration ----

/// Starts a run of a server. Returns the engine and the server's entry for the file.
fn serve(rid: &str, run: u64) -> Result<(Engine, Value), Fault> {
    let mut engine = EngineBuilder::new().build()?;
    let server = Server::new(ChannelName::new("orders")?, Rid::new(rid)?, "tcp://127.0.0.1:0".parse()?);
    let bound = engine.serve(server.generation(Generation::new(run)?))?;
    let endpoint = Endpoint::try_from(&bound)?.to_string();
    Ok((engine, json!({"rid": rid, "generation": run, "endpoint": endpoint})))
}

fn write(file: &Path, revision: u64, servers: &[&Value]) -> Result<(), Fault> {
    let next = file.with_extension("next");
    fs::write(&next, json!({"revision": revision, "servers": servers}).to_string())?;
    Ok(fs::rename(next, file)?)
}

fn play() -> Result<(), Fault> {
    let file = env::temp_dir().join(format!("wakeful-registry-{}.json", process::id()));
    let played = steps(&file);
    let _ = fs::remove_file(&file);
    played
}

fn steps(file: &Path) -> Result<(), Fault> {
    let mut watcher = Watcher::new(file.to_owned())?;
    let (a, of_a) = serve("a", 1)?;
    let (b, of_b) = serve("b", 1)?;
    let mut servers = vec![a, b];
    let step = |what: &str, watcher: &mut Watcher, servers: &mut [Engine], ready: &[(&str, u64)]| {
        println!("{what}");
        watcher.run(Some(Instant::now() + Duration::from_millis(2_200)), servers)?;
        let mut found: Vec<(String, u64)> = Vec::new();
        for connection in watcher.engine.snapshot().connections {
            found.push((connection.peer.rid().to_string(), connection.peer.generation().get()));
        }
        found.sort();
        let expected: Vec<(String, u64)> = ready.iter().map(|(rid, run)| ((*rid).to_owned(), *run)).collect();
        if found == expected {
            Ok(())
        } else {
            Err(Fault::from(format!("{found:?} instead of {expected:?}")))
        }
    };

    step("the file does not exist yet", &mut watcher, &mut servers, &[])?;
    let nobody = watcher.engine.send(&watcher.orders.clone(), &[b"?"]);
    assert_eq!(nobody, Err(SendError::RouteNotConnected(NoRoute::NotFound)));
    write(file, 1, &[&of_a])?;
    step("the file names a", &mut watcher, &mut servers, &[("a", 1)])?;
    write(file, 2, &[&of_a, &of_b])?;
    step("the file also names b", &mut watcher, &mut servers, &[("a", 1), ("b", 1)])?;
    fs::remove_file(file)?;
    step("the file is missing", &mut watcher, &mut servers, &[("a", 1), ("b", 1)])?;
    let registry = watcher.engine.snapshot().registries.remove(0);
    println!("  degraded for {:?}, {} reads failed", registry.unavailable_for, registry.failed_reads);
    write(file, 1, &[&of_a])?;
    step("an older file replaces it", &mut watcher, &mut servers, &[("a", 1), ("b", 1)])?;
    let (a, of_a) = serve("a", 2)?;
    servers[0] = a;
    write(file, 3, &[&of_a])?;
    step("a was restarted elsewhere, and b is no longer named", &mut watcher, &mut servers, &[("a", 2)])
}
