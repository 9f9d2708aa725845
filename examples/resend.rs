//! Sends numbered orders to several servers, and resends those that a dead server has not confirmed.
//!
//! `cargo run --release --example resend`
//!
//! The example starts three servers as processes of its own, and kills one of them halfway. Each server prints the orders
//! that it handles. No order is lost. An order that the dead server had handled but not yet confirmed is handled twice,
//! so a real server recognises an order by its number.
#![allow(clippy::disallowed_methods, reason = "a host has its own clock")]

use std::collections::{HashMap, VecDeque};
use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use wakeful::{ChannelName, Client, ConnectionId, Engine, EngineBuilder, Event, Rid, Server, host_fn};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

const ORDERS: u64 = 30_000;
const TIMEOUT: Duration = Duration::from_secs(60);

/// The orders that no server has confirmed.
#[derive(Default)]
struct Log {
    unsent: VecDeque<u64>,
    /// For each connection: the number of each message there, and its order.
    sent: HashMap<ConnectionId, VecDeque<(u64, u64)>>,
    resent: usize,
}

impl Log {
    /// Sends until a call is refused. A later turn brings room, or a server.
    fn send(&mut self, engine: &mut Engine, channel: &ChannelName) {
        let mut outbox = engine.outbox();
        while let Some(&order) = self.unsent.front() {
            let Ok(receipt) = outbox.send_with_receipt(channel, &[&order.to_be_bytes()]) else { break };
            self.sent.entry(receipt.connection).or_default().push_back((receipt.number, order));
            self.unsent.pop_front();
        }
    }

    /// Forgets each order that is handled. Sends it again if it was discarded, or if its connection has ended.
    fn settle(&mut self, connection: ConnectionId, confirmed: wakeful::Confirmed, has_ended: bool) {
        let Some(sent) = self.sent.get_mut(&connection) else { return };
        let settled = sent.partition_point(|&(number, _)| has_ended || number <= confirmed.count());
        for (_, order) in sent.drain(..settled).filter(|&(number, _)| !confirmed.is_handled(number)) {
            self.unsent.push_back(order);
            self.resent += 1;
        }
        if sent.is_empty() {
            self.sent.remove(&connection);
        }
    }
}

fn main() -> Result<()> {
    // Shows the engine's advice if the program makes a mistake. `RUST_LOG=info` shows more.
    env_logger::init_from_env(env_logger::Env::new().default_filter_or("wakeful::hint"));
    let channel = ChannelName::new("orders")?;
    if let Some(name) = std::env::args().nth(1) {
        return serve(channel, &name);
    }
    let (mut servers, mut printers) = (Vec::new(), Vec::new());
    let mut client = Client::new(channel.clone(), Rid::unique("trader")?);
    for name in ["a", "b", "c"] {
        let mut server = Command::new(std::env::current_exe()?)
            .arg(name)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let mut lines =
            BufReader::new(server.stdout.take().ok_or("no output")?).lines().map_while(std::io::Result::ok);
        client = client.server(lines.next().ok_or("a server did not start")?.parse()?);
        printers
            .push(std::thread::spawn(|| lines.filter_map(|line| line.parse().ok()).collect::<Vec<u64>>()));
        servers.push(server);
    }
    let mut engine = EngineBuilder::new().build()?;
    engine.connect(client)?;
    let resent = trade(&mut engine, &channel, &mut servers[0])?;

    let mut handled = Vec::new();
    for (mut server, printer) in servers.into_iter().zip(printers) {
        server.wait()?;
        handled.extend(printer.join().map_err(|_| "a reader has failed")?);
    }
    let all = handled.len();
    handled.sort_unstable();
    handled.dedup();
    println!(
        "{} of {ORDERS} orders handled, {resent} resent, {} handled twice",
        handled.len(),
        all - handled.len()
    );
    if handled.into_iter().eq(0..ORDERS) { Ok(()) } else { Err("orders were lost".into()) }
}

/// Sends all orders, and kills the victim on the way. Returns how many were resent.
fn trade(engine: &mut Engine, channel: &ChannelName, victim: &mut Child) -> Result<usize> {
    let (mut log, mut ready, begun) =
        (Log { unsent: (0..ORDERS).collect(), ..Log::default() }, 0, Instant::now());
    while !(log.unsent.is_empty() && log.sent.is_empty()) {
        if begun.elapsed() > TIMEOUT {
            return Err("the servers do not answer".into());
        }
        engine.wait(Some(Duration::from_millis(100)))?;
        let mut host = host_fn(|event, _| match event {
            Event::Ready { .. } => ready += 1,
            Event::Lost { peer, .. } => {
                log.settle(peer.connection(), peer.confirmed().unwrap_or_default(), true);
            }
            _ => {}
        });
        engine.turn(&mut host).polled()?;
        for connection in log.sent.keys().copied().collect::<Vec<_>>() {
            log.settle(connection, engine.confirmed(connection).unwrap_or_default(), false);
        }
        if ready >= 3 {
            log.send(engine, channel);
        }
        if (log.unsent.len() as u64) < ORDERS / 2 {
            victim.kill()?;
        }
    }
    Ok(log.resent)
}

/// Prints its endpoint, and then each order. Ends with its standard input.
fn serve(channel: ChannelName, name: &str) -> Result<()> {
    std::thread::spawn(|| {
        let _ = std::io::copy(&mut std::io::stdin(), &mut std::io::sink());
        std::process::exit(0)
    });
    let mut engine = EngineBuilder::new().build()?;
    println!("{}", engine.serve(Server::new(channel, Rid::new(name)?, "tcp://127.0.0.1:0".parse()?))?);
    let mut host = host_fn(|event, _| {
        let Event::Message { parts, .. } = event else { return };
        if let Some(order) = parts.get(0).and_then(<[u8]>::first_chunk) {
            println!("{}", u64::from_be_bytes(*order));
        }
    });
    loop {
        engine.wait(None)?;
        engine.turn(&mut host).polled()?;
    }
}
