//! Runs the engine in the loop of a game: 60 fixed steps a second with one `turn_for` each. Prints how long
//! these calls took.
//!
//! `cargo run --release --example game_loop`
//!
//! The game serves eight players. The players are clients on another thread. About thirty times a second,
//! each player sends a move and requests the state of the world. The loop keeps its pace, because `turn_for`
//! never waits, and stops receiving when its budget is spent.
#![allow(clippy::disallowed_methods, reason = "a host has its own clock")]

use std::error::Error;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use wakeful::{
    ChannelName, Client, Endpoint, Engine, EngineBuilder, Event, Host, Inbox, IoError, Outbox, OwnedEvent,
    Rid, SendError, Server,
};

const STEP: Duration = Duration::from_nanos(1_000_000_000 / 60);
/// The engine's part of a step. A single `turn` would take at most 64 records from each player.
const BUDGET: Duration = Duration::from_millis(2);
const STEPS: u32 = 5 * 60;
const PLAYERS: usize = 8;

fn main() -> Result<(), Box<dyn Error>> {
    // Shows the engine's advice if the program makes a mistake. `RUST_LOG=info` shows more.
    env_logger::init_from_env(env_logger::Env::new().default_filter_or("wakeful::hint"));
    let mut engine = EngineBuilder::new().strict_budget(true).build()?;
    let bound = engine.serve(Server::new(
        ChannelName::new("world")?,
        Rid::new("game")?,
        "tcp://127.0.0.1:0".parse()?,
    ))?;
    let endpoint = Endpoint::try_from(&bound)?;

    let over = AtomicBool::new(false);
    let mut game = Game::default();
    let costs = thread::scope(|scope| {
        let players = scope.spawn(|| play(&endpoint, &over).map_err(|error| error.to_string()));
        let costs = game.run(&mut engine);
        over.store(true, Ordering::Relaxed);
        players.join().map_err(|_| "the players' thread panicked".to_owned())??;
        costs.map_err(|error| error.to_string())
    })?;
    game.report(costs);
    Ok(())
}

/// The host: messages from players change the world.
#[derive(Default)]
struct Game {
    tick: u64,
    moves: u64,
    answers: u64,
    late_steps: u32,
}

impl Host for Game {
    fn on_event(&mut self, event: Event<'_>, outbox: &mut Outbox<'_>) {
        match event {
            Event::Message { .. } => self.moves += 1,
            Event::Request { token, .. } => {
                let world = [self.tick.to_be_bytes(), self.moves.to_be_bytes()].concat();
                self.answers += u64::from(outbox.reply(token, &[&world]).is_ok());
            }
            _ => {}
        }
    }
}

impl Game {
    /// Runs the loop with fixed steps. Returns the engine's time in each step.
    fn run(&mut self, engine: &mut Engine) -> Result<Vec<Duration>, IoError> {
        let mut costs = Vec::with_capacity(STEPS as usize);
        let mut next_step = Instant::now();
        for _ in 0..STEPS {
            let before = Instant::now();
            engine.turn_for(BUDGET, self).polled()?;
            costs.push(before.elapsed());

            self.tick += 1; // A real game would move and draw its world here.

            next_step += STEP;
            match next_step.checked_duration_since(Instant::now()) {
                Some(rest) => thread::sleep(rest),
                None => self.late_steps += 1,
            }
        }
        Ok(costs)
    }

    fn report(&self, mut costs: Vec<Duration>) {
        costs.sort_unstable();
        let at = |percent: usize| costs[(costs.len() - 1) * percent / 100].as_micros();
        println!("{STEPS} steps at 60 a second, {} of them late", self.late_steps);
        println!("{} moves and {} requests handled for {PLAYERS} players", self.moves, self.answers);
        println!(
            "the engine took min {}, median {}, p99 {}, max {} microseconds; a step has {}",
            at(0),
            at(50),
            at(99),
            at(100),
            STEP.as_micros()
        );
    }
}

/// Runs the players until the game is over. Each player has its own engine.
fn play(endpoint: &Endpoint, over: &AtomicBool) -> Result<(), Box<dyn Error>> {
    let world = ChannelName::new("world")?;
    let mut players = Vec::new();
    for number in 1..=PLAYERS {
        let mut engine = EngineBuilder::new().strict_budget(true).build()?;
        let rid = Rid::new(format!("player-{number}"))?;
        engine.connect(Client::new(world.clone(), rid).server(endpoint.clone()))?;
        players.push((engine, Inbox::default()));
    }
    while !over.load(Ordering::Relaxed) {
        for (engine, inbox) in &mut players {
            engine.turn_for(BUDGET, inbox).polled()?;
            if inbox.drain().any(|event| matches!(event, OwnedEvent::Lost { .. })) {
                return Err("a player lost the connection to the game".into());
            }
            let mut outbox = engine.outbox();
            let sent = outbox.send(&world, &[b"north"]);
            let sent = sent.and_then(|()| outbox.request(&world, &[b"look"], Duration::from_secs(1)));
            match sent {
                // The client is not connected yet, or its queue is full. The next move replaces this one.
                Err(SendError::RouteNotConnected(_) | SendError::WouldBlock) | Ok(_) => {}
                Err(error) => return Err(error.into()),
            }
            // The calls would otherwise wait for the turn after the sleep.
            outbox.flush();
        }
        thread::sleep(Duration::from_millis(33));
    }
    Ok(())
}
