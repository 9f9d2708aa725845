//! A game gateway at 60 steps a second: players' sessions in front, a mesh behind, and the state pushed to all.
//!
//! `cargo run --release --example game_gateway`
//!
//! | packet | kind | payload |
//! |---|---|---|
//! | `join` | request | a name; the accounts node in the mesh answers with the player's number |
//! | `move` | message | `north`, `south`, `east` or `west`; anything else closes the session |
//! | `state` | push, in each step | `{"tick":7,"players":[[number,x,y]]}` |
//!
//! The accounts node and some bots run on other threads. When its time is over, or on Ctrl-C or SIGTERM, the
//! gateway drains its sessions, and then the rest.
// ci: --seconds 2
#![allow(clippy::disallowed_methods, reason = "a host has its own clock")]

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use clap::Parser;
use signal_hook::consts::{SIGINT, SIGTERM};
use wakeful::{
    BindEndpoint, ChannelName, CloseReason, Codec, Completion, Config, DeclineReason, Endpoint, Engine,
    Event, Host, Lanes, MeshName, MeshNode, Outbox, Packet, ReplyToken, RequestId, Rid, SessionDialler,
    SessionEvent, SessionId, SessionListener, Weight, host_fn,
};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

const STEP: Duration = Duration::from_nanos(1_000_000_000 / 60);
/// The engine's part of a step.
const BUDGET: Duration = Duration::from_millis(4);
const PATIENCE: Duration = Duration::from_secs(10);
const LOOPBACK: &str = "tcp://127.0.0.1:0";
/// The state of this many players fits one packet.
const PLAYERS_MAX: u32 = 1_000;
const ACCOUNTS_MAX: usize = 100_000;

/// A game gateway with sessions in front and a mesh behind.
#[derive(Parser)]
struct Flags {
    /// Where players connect.
    #[arg(long, default_value = LOOPBACK)]
    bind: BindEndpoint,
    /// How long the game lasts.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    seconds: u32,
    /// How many bots play. They dial the address of --bind, so give 0 with a wildcard host.
    #[arg(long, default_value_t = 8)]
    bots: u8,
}

fn main() -> Result<()> {
    let flags = Flags::parse();
    let is_interrupted = Arc::new(AtomicBool::new(false));
    for signal in [SIGINT, SIGTERM] {
        signal_hook::flag::register(signal, is_interrupted.clone())?;
    }
    let mut gateway = Gateway::new("game".parse()?, "accounts".parse()?);
    let mut engine = Engine::new(Config::default())?;
    let accounts = start_accounts(gateway.mesh.clone(), gateway.accounts.clone())?;
    engine.join(MeshNode::new(gateway.mesh.clone(), Rid::new("gateway")?).peer(accounts))?;
    let begun = Instant::now();
    while !gateway.has_accounts {
        if begun.elapsed() > PATIENCE {
            return Err("the accounts node does not answer".into());
        }
        engine.wait(Some(STEP))?;
        engine.turn(&mut gateway).polled()?;
    }

    let front: ChannelName = "players".parse()?;
    let listener = SessionListener::new(front.clone(), flags.bind).sessions_max(PLAYERS_MAX);
    let bound = engine.listen_sessions(listener)?;
    start_bots(&bound, flags.bots)?;
    println!("listening {bound}");

    let (mut tick, mut pushed, mut next_step) = (0, 0, Instant::now());
    while tick < u64::from(flags.seconds) * 60 && !is_interrupted.load(Ordering::Relaxed) {
        engine.turn_for(BUDGET, &mut gateway).polled()?;
        tick += 1;
        pushed += gateway.push_state(tick, &mut engine.outbox())?;
        next_step = (next_step + STEP).max(Instant::now());
        thread::sleep(next_step.saturating_duration_since(Instant::now()));
    }

    // A draining host makes no calls. So the front closes first, and the accounts node still gets each accepted join.
    engine.drain_sessions(&front, Instant::now() + PATIENCE)?;
    while !gateway.has_stopped {
        engine.wait(None)?;
        engine.turn(&mut gateway).polled()?;
    }
    println!("{tick} steps, {} moves, {pushed} states pushed", gateway.moves);
    if flags.bots > 0 && gateway.moves == 0 && !is_interrupted.load(Ordering::Relaxed) {
        return Err("no bot could play".into());
    }
    Ok(())
}

struct Player {
    number: u32,
    x: i16,
    y: i16,
}

struct Gateway {
    mesh: MeshName,
    accounts: ChannelName,
    players: BTreeMap<SessionId, Player>,
    /// The requests to the accounts node, each with the request of the player who waits for it.
    joining: HashMap<RequestId, (SessionId, ReplyToken)>,
    moves: u64,
    has_accounts: bool,
    has_stopped: bool,
}

impl Host for Gateway {
    fn on_event(&mut self, event: Event<'_>, outbox: &mut Outbox<'_>) {
        match event {
            // The engine fails a request with any other name, because nothing here answers or claims it.
            Event::Session(SessionEvent::Request { session, packet, token, .. })
                if packet.name() == "join" =>
            {
                match outbox.request((&self.mesh, &self.accounts), &[packet.payload()], PATIENCE) {
                    Ok(request) => drop(self.joining.insert(request, (session.id(), token.claim()))),
                    Err(_) => drop(outbox.session_fail(token, "Unavailable", "try again later")),
                }
            }
            Event::Completed { request, outcome } => self.finish_join(request, &outcome, outbox),
            Event::Session(SessionEvent::Message { session, packet, .. }) if packet.name() == "move" => {
                self.take_move(session.id(), packet.payload(), outbox);
            }
            Event::Session(SessionEvent::Closed { session, .. }) => drop(self.players.remove(&session.id())),
            Event::Session(SessionEvent::Drained { .. }) => drop(outbox.drain(Instant::now() + PATIENCE)),
            Event::Ready { .. } => self.has_accounts = true,
            Event::Stopped { .. } => self.has_stopped = true,
            _ => {}
        }
    }
}

impl Gateway {
    fn new(mesh: MeshName, accounts: ChannelName) -> Self {
        let (players, joining) = Default::default();
        Self { mesh, accounts, players, joining, moves: 0, has_accounts: false, has_stopped: false }
    }

    fn finish_join(&mut self, request: RequestId, outcome: &Completion<'_>, outbox: &mut Outbox<'_>) {
        let Some((session, token)) = self.joining.remove(&request) else { return };
        let answered = match outcome {
            Completion::Reply(parts) => {
                match parts.get(0).and_then(|part| part.try_into().ok()).map(u32::from_be_bytes) {
                    // The reply fails if the player has left meanwhile.
                    Some(number) => outbox.reply(token, &[number.to_string().as_bytes()]).map(|()| {
                        self.players.insert(session, Player { number, x: 0, y: 0 });
                    }),
                    None => outbox.decline(token, DeclineReason::InternalFailure),
                }
            }
            Completion::Declined(DeclineReason::Rejected) => {
                outbox.session_fail(token, "BadName", "a name has 1 to 32 bytes")
            }
            _ => outbox.session_fail(token, "Unavailable", "try again later"),
        };
        if let Err(refused) = answered {
            outbox.forget(refused.token);
        }
    }

    fn take_move(&mut self, session: SessionId, direction: &[u8], outbox: &mut Outbox<'_>) {
        match (self.players.get_mut(&session), direction) {
            (Some(player), b"north") => player.y = player.y.wrapping_add(1),
            (Some(player), b"south") => player.y = player.y.wrapping_sub(1),
            (Some(player), b"east") => player.x = player.x.wrapping_add(1),
            (Some(player), b"west") => player.x = player.x.wrapping_sub(1),
            _ => {
                outbox.close_session(session, CloseReason::ProtocolError, "that move is not allowed");
                return;
            }
        }
        self.moves += 1;
    }

    /// A player with a full queue misses this state, and the next one replaces it.
    fn push_state(&self, tick: u64, outbox: &mut Outbox<'_>) -> Result<usize> {
        let players: Vec<_> = self.players.values().map(|it| (it.number, it.x, it.y)).collect();
        let state = serde_json::json!({ "tick": tick, "players": players }).to_string();
        let packet = Packet::new("state", state.as_bytes()).with_codec(Codec::Json);
        Ok(outbox.push_many(self.players.keys().copied(), packet)?)
    }
}

/// Starts the mesh node that gives each name a lasting number. Returns its endpoint.
fn start_accounts(mesh: MeshName, channel: ChannelName) -> Result<Endpoint> {
    let mut engine = Engine::new(Config::default())?;
    let node = MeshNode::new(mesh, Rid::new("accounts")?)
        .listen(Lanes { application: LOOPBACK.parse()?, completion: LOOPBACK.parse()? })
        .serve(channel, Weight::new(100)?);
    let bound = engine.join(node)?.ok_or("the accounts node does not listen")?;
    let mut numbers = HashMap::new();
    let host = host_fn(move |event, outbox| {
        let Event::Request { parts, token, .. } = event else { return };
        let (name, next) = (parts.get(0).unwrap_or_default(), numbers.len() as u32 + 1);
        let _ = if !(1..=32).contains(&name.len()) {
            outbox.decline(token, DeclineReason::Rejected)
        } else if numbers.len() >= ACCOUNTS_MAX && !numbers.contains_key(name) {
            outbox.decline(token, DeclineReason::CapacityExceeded)
        } else {
            outbox.reply(token, &[&numbers.entry(name.to_vec()).or_insert(next).to_be_bytes()])
        };
    });
    run_in_background(engine, host);
    Ok(Endpoint::try_from(&bound.application)?)
}

/// Starts bots that join, and answer each state with a move.
fn start_bots(gateway: &BindEndpoint, bots: u8) -> Result<()> {
    let mut engine = Engine::new(Config::default())?;
    for bot in 1..=bots {
        engine.dial_session(SessionDialler::new(format!("bot-{bot}").parse()?, gateway.try_into()?))?;
    }
    let host = host_fn(|event, outbox| match event {
        Event::Session(SessionEvent::Opened { session, .. }) => {
            let join = Packet::new("join", session.channel().as_str().as_bytes());
            let _ = outbox.session_request(session.id(), join, PATIENCE);
        }
        Event::Session(SessionEvent::Message { session, .. }) => {
            let _ = outbox.push(session.id(), Packet::new("move", b"north"));
        }
        _ => {}
    });
    run_in_background(engine, host);
    Ok(())
}

/// Turns an engine until the process ends.
fn run_in_background(mut engine: Engine, mut host: impl Host + Send + 'static) {
    thread::spawn(move || {
        loop {
            if let Err(error) = engine.wait(None).and_then(|()| engine.turn(&mut host).polled()) {
                return eprintln!("an engine cannot poll: {error}");
            }
        }
    });
}
