//! A game gateway at 60 steps a second: players' sessions in front, a mesh behind, and the state pushed to all.
//!
//! `cargo run --release --example game_gateway`
//!
//! To play in a browser, add `-- --bind ws://127.0.0.1:7000 --seconds 600` and open `index.html` of this folder.
//!
//! | packet | kind | payload |
//! |---|---|---|
//! | `join` | request | a name; the accounts node in the mesh answers with the player's number |
//! | `move` | message | `north`, `south`, `east` or `west`; anything else closes the session |
//! | `names` | request | up to 100 numbers, `[1,2]`; the answer has `null` for a player who has left, `["red",null]` |
//! | `state` | push, in each step | `{"tick":7,"players":[[number,x,y]]}` |
//!
//! The accounts node and some bots run on other threads. When its time is over, or on Ctrl-C or SIGTERM, the
//! gateway drains its sessions, and then the rest.
// ci: --seconds 2
#![allow(clippy::disallowed_methods, reason = "a host has its own clock")]

mod game;
mod others;

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use std::{fs, thread};

use clap::Parser;
use signal_hook::consts::{SIGINT, SIGTERM};
use wakeful::{
    BindEndpoint, ChannelName, CloseReason, Codec, Completion, DeclineReason, EngineBuilder, Event, Host,
    MeshName, MeshNode, Outbox, Packet, ReplyToken, RequestId, Rid, SessionEvent, SessionId, SessionListener,
    Tls,
};

use game::{Game, PLAYERS_MAX};
use others::{start_accounts, start_bots};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

const STEP: Duration = Duration::from_nanos(1_000_000_000 / 60);
/// The engine's time for the input of a step, and again for its output.
const BUDGET: Duration = Duration::from_millis(4);
const TIMEOUT: Duration = Duration::from_secs(10);
const LOOPBACK: &str = "tcp://127.0.0.1:0";
const IDLE_TIME_MAX: Duration = Duration::from_secs(600);
/// The gateway declines a join while so many wait for the accounts node: what that answers well within a client's time-out.
const JOINING_MAX: usize = 256;
const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/examples/game_gateway/index.html");

/// A game gateway with sessions in front and a mesh behind.
#[derive(Parser)]
struct Flags {
    /// Where players connect: tcp:// or, for browsers, ws://. With a certificate, tls:// or wss://.
    #[arg(long, default_value = LOOPBACK)]
    bind: BindEndpoint,
    /// How long the game lasts.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    seconds: u32,
    /// How many bots play. They dial the address of --bind, so give 0 with a wildcard host.
    #[arg(long, default_value_t = 8)]
    bots: u8,
    /// A site whose pages may connect, such as `https://game.example`. Repeat it for more. Without it, all may, unless --bind is on loopback.
    #[arg(long = "origin", value_name = "ORIGIN")]
    origins: Vec<String>,
    /// The most sessions of one address. Behind a load balancer this needs --proxy-protocol.
    #[arg(long, default_value_t = PLAYERS_MAX)]
    sessions_per_address_max: u32,
    /// Takes each client's address from the PROXY header of a load balancer. Bots send none, so give --bots 0.
    #[arg(long)]
    proxy_protocol: bool,
    /// Closes the port in a drain, for a load balancer that checks by connecting.
    #[arg(long)]
    tcp_health_checks: bool,
    /// A PEM file with the certificate and its intermediate ones. Bots speak no TLS, so give --bots 0.
    #[arg(long, value_name = "FILE", requires = "tls_key")]
    tls_cert: Option<PathBuf>,
    /// A PEM file with the certificate's key.
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    tls_key: Option<PathBuf>,
    /// Prints a line when a session opens or ends.
    #[arg(long)]
    verbose: bool,
}

impl Flags {
    fn listener(&self, channel: ChannelName) -> Result<SessionListener> {
        let listener = SessionListener::new(channel, self.bind.clone())
            .sessions_max(PLAYERS_MAX)
            .sessions_per_address_max(self.sessions_per_address_max)
            // What waits in the kernel cannot be replaced by a newer state.
            .unsent_bytes_max(16 << 10)
            // Its players send only small packets, so large frames may well wait for each other.
            .input_budget_bytes(16 << 20)
            // Emscripten's clients ask for this one.
            .subprotocol("binary")
            .login_time_max(TIMEOUT)
            .idle_time_max(IDLE_TIME_MAX)
            .proxy_protocol(self.proxy_protocol)
            .tcp_health_checks(self.tcp_health_checks);
        let listener = self.origins.iter().fold(listener, |listener, origin| listener.allow_origin(origin));
        let (Some(certificate), Some(key)) = (&self.tls_cert, &self.tls_key) else { return Ok(listener) };
        let read = |path: &PathBuf| fs::read(path).map_err(|error| format!("{}: {error}", path.display()));
        Ok(listener.tls(Tls::new().certificate(read(certificate)?, read(key)?)?))
    }
}

fn main() -> Result<()> {
    // Shows the engine's advice if the program makes a mistake. `RUST_LOG=info` shows more.
    env_logger::init_from_env(env_logger::Env::new().default_filter_or("wakeful::hint"));
    let flags = Flags::parse();
    if (flags.proxy_protocol || flags.tls_cert.is_some()) && flags.bots > 0 {
        return Err("bots speak neither the PROXY protocol nor TLS: give --bots 0".into());
    }
    let is_interrupted = Arc::new(AtomicBool::new(false));
    for signal in [SIGINT, SIGTERM] {
        signal_hook::flag::register(signal, is_interrupted.clone())?;
    }
    let mut gateway = Gateway::new("game".parse()?, "accounts".parse()?, &flags);
    let mut engine = EngineBuilder::new().strict_budget(true).build()?;
    let accounts = start_accounts(gateway.mesh.clone(), gateway.accounts.clone())?;
    engine.join(MeshNode::new(gateway.mesh.clone(), Rid::new("gateway")?).peer(accounts))?;
    let begun = Instant::now();
    while !gateway.has_accounts {
        if begun.elapsed() > TIMEOUT {
            return Err("the accounts node does not answer".into());
        }
        engine.wait(Some(STEP))?;
        engine.turn(&mut gateway).polled()?;
    }

    let front: ChannelName = "players".parse()?;
    let bound = engine.listen_sessions(flags.listener(front.clone())?)?;
    start_bots(&bound, flags.bots)?;
    println!("listening {bound}");
    if bound.to_string().starts_with("ws") {
        eprintln!("to play, open file://{PAGE}?gateway={bound}");
    }

    let (mut tick, mut pushed, mut next_step) = (0, 0, Instant::now());
    while tick < u64::from(flags.seconds) * 60 && !is_interrupted.load(Ordering::Relaxed) {
        engine.turn_for(BUDGET, &mut gateway).polled()?;
        tick += 1;
        pushed += gateway.push_state(tick, &mut engine.outbox())?;
        // Under a strict budget, the push has written to only a few players.
        engine.turn_for(BUDGET, &mut gateway).polled()?;
        next_step = (next_step + STEP).max(Instant::now());
        thread::sleep(next_step.saturating_duration_since(Instant::now()));
    }

    // A draining host makes no calls. So the front closes first, and the accounts node still gets each accepted join.
    engine.drain_sessions(&front, TIMEOUT)?;
    while !gateway.has_stopped {
        engine.wait(None)?;
        engine.turn(&mut gateway).polled()?;
    }
    println!("{tick} steps, {} moves, {pushed} states pushed", gateway.game.moves);
    if flags.bots > 0 && gateway.game.moves == 0 && !is_interrupted.load(Ordering::Relaxed) {
        return Err("no bot could play".into());
    }
    Ok(())
}

struct Gateway {
    mesh: MeshName,
    accounts: ChannelName,
    is_verbose: bool,
    game: Game,
    /// The requests to the accounts node, each with the request of the player who waits for it.
    joining: HashMap<RequestId, (SessionId, ReplyToken)>,
    has_accounts: bool,
    has_stopped: bool,
}

impl Host for Gateway {
    fn on_event(&mut self, event: Event<'_>, outbox: &mut Outbox<'_>) {
        match event {
            Event::Session(SessionEvent::Opened { session, .. }) if self.is_verbose => {
                println!("opened {}", session.remote_address());
            }
            // The engine fails a request with any other name, because nothing here answers or claims it.
            Event::Session(SessionEvent::Request { session, packet, token, .. })
                if packet.name() == "join" =>
            {
                let asked = (self.joining.len() < JOINING_MAX)
                    .then(|| outbox.request((&self.mesh, &self.accounts), &[packet.payload()], TIMEOUT));
                match asked {
                    Some(Ok(request)) => {
                        let token = token.claim();
                        outbox.watch_request(&token);
                        self.joining.insert(request, (session.id(), token));
                    }
                    None | Some(Err(_)) => drop(outbox.session_fail(token, "Unavailable", "try again later")),
                }
            }
            // The player has left, so the accounts node can skip the request.
            Event::GivenUp { reply, .. } => {
                if let Some((request, _)) = self.joining.iter().find(|(_, (_, token))| token.id() == reply) {
                    outbox.cancel(*request);
                }
            }
            Event::Completed { request, outcome } => self.finish_join(request, &outcome, outbox),
            Event::Session(SessionEvent::Request { session, packet, token, .. })
                if packet.name() == "names" =>
            {
                let _ = match self.game.names(session.id(), packet.payload()) {
                    Some(names) => outbox.session_reply(token, json("names", &names)),
                    None => outbox.session_fail(token, "BadRequest", "join, and ask for up to 100 numbers"),
                };
            }
            Event::Session(SessionEvent::Message { session, packet, .. }) if packet.name() == "move" => {
                self.take_move(session.id(), packet.payload(), outbox);
            }
            Event::Session(SessionEvent::Closed { session, end, .. }) => {
                self.game.leave(session.id());
                if self.is_verbose {
                    println!("closed {} {}", session.remote_address(), end.name());
                }
            }
            Event::Session(SessionEvent::Drained { .. }) => drop(outbox.drain(TIMEOUT)),
            Event::Ready { .. } => self.has_accounts = true,
            Event::Stopped { .. } => self.has_stopped = true,
            _ => {}
        }
    }
}

impl Gateway {
    fn new(mesh: MeshName, accounts: ChannelName, flags: &Flags) -> Self {
        let (game, joining) = Default::default();
        let is_verbose = flags.verbose;
        Self { mesh, accounts, is_verbose, game, joining, has_accounts: false, has_stopped: false }
    }

    fn finish_join(&mut self, request: RequestId, outcome: &Completion<'_>, outbox: &mut Outbox<'_>) {
        let Some((session, token)) = self.joining.remove(&request) else { return };
        let answered = match outcome {
            Completion::Reply(parts) => {
                match parts.get(0).and_then(|part| part.try_into().ok()).map(u32::from_be_bytes) {
                    // The reply fails if the player has left meanwhile.
                    Some(number) => outbox.reply(token, &[number.to_string().as_bytes()]).map(|()| {
                        outbox.mark_logged_in(session);
                        self.game.join(session, number, parts.get(1).unwrap_or_default());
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
        if !self.game.take_move(session, direction) {
            outbox.close_session(session, CloseReason::ProtocolError, "that move is not allowed");
        }
    }

    /// A state that still waits for a slow player is replaced by this one.
    fn push_state(&self, tick: u64, outbox: &mut Outbox<'_>) -> Result<usize> {
        Ok(outbox.push_latest_many(self.game.sessions(), json("state", &self.game.state(tick)))?)
    }
}

fn json<'a>(name: &'a str, text: &'a str) -> Packet<'a> {
    Packet::new(name, text.as_bytes()).with_codec(Codec::Json)
}
