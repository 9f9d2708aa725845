//! A robot's pipeline in three processes, with a remote viewer. Each reader prints the age of the frames that it gets.
//!
//! `cargo run --release --example robot`
//!
//! ```text
//! camera ──shared memory──> detector ──shared memory──> controller
//!    └─────────TCP────────> viewer
//! ```
//!
//! The camera publishes 1080p RGB at 30 Hz. The detector needs 100 ms for a frame, so it skips to the newest. The
//! controller runs at 100 Hz, and gives the engine under a millisecond of each cycle.
//!
//! Without arguments, the program starts all four for three seconds. You can also start them by hand, in any order. A
//! reader ends when its feed stops gracefully, and waits for a feed that was killed.
//! A viewer on another machine shows true ages only if the clocks are synchronised.
//!
//! ```sh
//! robot camera ipc:///tmp/frames tcp://127.0.0.1:5556
//! robot detector ipc:///tmp/frames ipc:///tmp/objects
//! robot controller ipc:///tmp/objects
//! robot viewer tcp://127.0.0.1:5556
//! ```
#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "a host has its own clock")]

use std::error::Error;
use std::process::{self, Command, ExitCode};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant, SystemTime};
use std::{env, thread};

use signal_hook::consts::{SIGINT, SIGTERM};
use wakeful::{
    ChannelName, Engine, EngineBuilder, Event, Host, LostReason, Outbox, Publisher, Registration, Subscriber,
    host_fn,
};

type Outcome<T = ()> = Result<T, Box<dyn Error>>;

const FRAME_BYTES: usize = 1920 * 1080 * 3;
const FRAME_TIME: Duration = Duration::from_nanos(1_000_000_000 / 30);
/// A reader's turn returns as soon as it has copied all frames. With too small a budget, it would stop at an old one.
const READING_BUDGET: Duration = Duration::from_millis(500);
const DETECTION_TIME: Duration = Duration::from_millis(100);
const CYCLE_TIME: Duration = Duration::from_millis(10);
/// The engine's time before and after the work of a control cycle.
const CYCLE_BUDGET: Duration = Duration::from_micros(400);

static IS_INTERRUPTED: LazyLock<Arc<AtomicBool>> = LazyLock::new(Arc::default);

fn is_running() -> bool {
    !IS_INTERRUPTED.load(Ordering::Relaxed)
}

fn main() -> ExitCode {
    // Shows the engine's advice and its failures to connect. `RUST_LOG=info` also shows who uses shared memory.
    env_logger::init_from_env(env_logger::Env::new().default_filter_or("warn"));
    run_role()
        .inspect_err(|error| eprintln!("error: {error}"))
        .map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}

fn run_role() -> Outcome {
    // After Ctrl-C, each role leaves its loop and stops its engine, which removes its socket file.
    for signal in [SIGINT, SIGTERM] {
        signal_hook::flag::register(signal, Arc::clone(&IS_INTERRUPTED))?;
    }
    let arguments: Vec<String> = env::args().skip(1).collect();
    match arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        [] => run_all(),
        ["camera", local, remote] => film(&mut camera(local, remote)?, u64::MAX),
        ["detector", frames, objects] => detect(frames, objects),
        ["controller", objects] => control(objects),
        ["viewer", frames] => view(frames),
        _ => Err("usage: robot [camera IPC TCP | detector IPC IPC | controller IPC | viewer TCP]".into()),
    }
}

/// Returns the settings that all processes share.
fn builder() -> EngineBuilder {
    EngineBuilder::new().strict_budget(true).shared_memory_bytes_max(1 << 30)
}

fn publisher(channel: &str, at: &str) -> Outcome<Publisher> {
    Ok(Publisher::new(channel.parse()?, at.parse()?).keep_latest())
}

fn subscribe(channel: &str, at: &str) -> Outcome<Engine> {
    let mut engine = builder().build()?;
    engine.subscribe(Subscriber::new(channel.parse()?).keep_latest().filter(b"").publisher(at.parse()?))?;
    Ok(engine)
}

fn camera(local: &str, remote: &str) -> Outcome<Engine> {
    // A reader can skip to the newest frame only if that frame is in its ring. This size holds ten.
    let mut engine = builder().ring_bytes(64 << 20).build()?;
    engine.bind_publisher(publisher("frames", local)?.also_bind(remote.parse()?))?;
    Ok(engine)
}

fn film(engine: &mut Engine, frames: u64) -> Outcome {
    let channel = ChannelName::new("frames")?;
    let pixels = vec![128; FRAME_BYTES];
    for number in (1..=frames).take_while(|_| is_running()) {
        let next_frame = Instant::now() + FRAME_TIME;
        let stamp = Stamp { number, taken_micros: wall_clock_micros() };
        engine.publish(&channel, b"front", &[&stamp.encode(), &pixels])?;
        // Frames move only during turns, so the engine gets all the time until the next one.
        while let Some(rest) = next_frame.checked_duration_since(Instant::now()) {
            engine.wait(Some(rest))?;
            engine.turn_for(FRAME_TIME, &mut host_fn(|_, _| {})).polled()?;
        }
    }
    drain(engine)
}

fn detect(frames: &str, objects: &str) -> Outcome {
    let channel = ChannelName::new("objects")?;
    let mut engine = subscribe("frames", frames)?;
    engine.bind_publisher(publisher("objects", objects)?)?;
    let mut reader = Reader::default();
    while is_running() && !reader.has_feed_ended {
        engine.wait(None)?;
        engine.turn_for(READING_BUDGET, &mut reader).polled()?;
        if let Some(stamp) = reader.newest.take() {
            stamp.print("detector");
            thread::sleep(DETECTION_TIME); // stands for the model
            engine.publish(&channel, b"front", &[&stamp.encode(), b"a person, 2 m ahead"])?;
        }
    }
    engine.unregister(&Registration::Subscriber("frames".parse()?))?;
    drain(&mut engine)
}

fn control(objects: &str) -> Outcome {
    let mut engine = subscribe("objects", objects)?;
    let mut reader = Reader::default();
    while is_running() && !reader.has_feed_ended {
        let next_cycle = Instant::now() + CYCLE_TIME;
        engine.turn_for(CYCLE_BUDGET, &mut reader).polled()?;
        if let Some(stamp) = reader.newest.take() {
            stamp.print("controller");
        }
        engine.turn_for(CYCLE_BUDGET, &mut reader).polled()?;
        thread::sleep(next_cycle.saturating_duration_since(Instant::now()));
    }
    Ok(())
}

fn view(frames: &str) -> Outcome {
    let mut engine = subscribe("frames", frames)?;
    let mut reader = Reader::default();
    while is_running() && !reader.has_feed_ended {
        engine.wait(None)?;
        engine.turn_for(READING_BUDGET, &mut reader).polled()?;
        if let Some(stamp) = reader.newest.take() {
            stamp.print("viewer");
        }
    }
    Ok(())
}

/// Delivers the last records, and tells the subscribers that the feed has ended.
fn drain(engine: &mut Engine) -> Outcome {
    engine.drain(Duration::from_secs(10))?;
    let mut has_stopped = false;
    while !has_stopped {
        engine.wait(None)?;
        engine
            .turn(&mut host_fn(|event, _| has_stopped |= matches!(event, Event::Stopped { .. })))
            .polled()?;
    }
    Ok(())
}

/// Plays the camera, and starts a process for each other role.
fn run_all() -> Outcome {
    let mut engine = camera("ipc://*", "tcp://127.0.0.1:0")?;
    let endpoints = engine.snapshot().publishers;
    let (local, remote) = (endpoints[0].bound.as_str(), endpoints[1].bound.as_str());
    let objects = format!("ipc:///tmp/robot-objects-{}", process::id());
    let start = |arguments: &[&str]| Command::new(env::current_exe()?).args(arguments).spawn();
    let mut children = vec![start(&["detector", local, &objects])?, start(&["viewer", remote])?];
    let channel = ChannelName::new("frames")?;
    while engine.reach(&channel, b"front").is_none_or(|reach| reach.subscribers < 2) {
        if children.iter_mut().any(|child| !matches!(child.try_wait(), Ok(None))) {
            return Err("a process has ended before it connected".into());
        }
        engine.wait(None)?;
        engine.turn(&mut host_fn(|_, _| {})).polled()?;
    }
    children.push(start(&["controller", &objects])?);
    film(&mut engine, 90)?;
    for mut child in children {
        if !child.wait()?.success() {
            return Err("a process has failed".into());
        }
    }
    Ok(())
}

/// Keeps the stamp of the newest record. A real reader would copy the second part too, which has the pixels or objects.
#[derive(Default)]
struct Reader {
    newest: Option<Stamp>,
    has_feed_ended: bool,
}

impl Host for Reader {
    fn on_event(&mut self, event: Event<'_>, _: &mut Outbox<'_>) {
        match event {
            Event::Published { parts, .. } => self.newest = parts.get(0).and_then(Stamp::decode),
            Event::Failed { endpoint, failure, .. } => eprintln!("cannot connect to {endpoint}: {failure}"),
            // After any other loss, the engine dials until the publisher is back.
            Event::PublisherLost { reason: LostReason::Orderly, .. } => self.has_feed_ended = true,
            _ => {}
        }
    }
}

/// Which frame a record is about, and when the camera took it.
struct Stamp {
    number: u64,
    taken_micros: u64,
}

impl Stamp {
    fn encode(&self) -> Vec<u8> {
        [self.number.to_be_bytes(), self.taken_micros.to_be_bytes()].concat()
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (number, taken) = bytes.split_first_chunk()?;
        Some(Self {
            number: u64::from_be_bytes(*number),
            taken_micros: u64::from_be_bytes(taken.try_into().ok()?),
        })
    }

    fn print(&self, reader: &str) {
        let age = Duration::from_micros(wall_clock_micros().saturating_sub(self.taken_micros));
        println!("{reader:>10}: frame {} is {} ms old", self.number, age.as_millis());
    }
}

/// Processes cannot compare their `Instant`s, so the stamps use the wall clock.
fn wall_clock_micros() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_micros() as u64
}
