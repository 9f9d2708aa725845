//! A node that a person or a program can drive. It takes flags, writes one JSON object per line, and reads
//! commands from standard input. Flags, lines and commands are a contract, which docs/cli.md states.

mod flags;
mod host;
mod keys;
mod lines;
mod names;
mod pace;
mod roles;
mod sessions;

use std::error::Error;
use std::io::{self, BufRead};
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::{Duration, Instant};

use signal_hook::consts::{SIGINT, SIGTERM};
use wakeful::{ChannelName, Config, Engine, KeyPair, Pressure, RegisterError, Weight};

use flags::Role;
use host::{RESPONSE_MAX, Sends};
use lines::Lines;
use pace::Pace;
use roles::FANOUT;

pub fn main(_name: &str) -> ExitCode {
    let flags = match flags::parse() {
        Ok(flags) => flags,
        Err(error) if !error.use_stderr() => {
            print!("{error}");
            return ExitCode::SUCCESS;
        }
        Err(error) => {
            eprintln!("{}", flags::one_line(&error));
            return ExitCode::from(2);
        }
    };
    if let Role::Keys = flags.role {
        return print_keys();
    }
    match run(flags.role) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            match error.downcast_ref() {
                None | Some(RegisterError::Io { .. }) => ExitCode::FAILURE,
                // A refused registration is caused by bad flags, such as the same endpoint twice.
                Some(_) => ExitCode::from(2),
            }
        }
    }
}

fn print_keys() -> ExitCode {
    match KeyPair::generate() {
        Ok(pair) => {
            println!("{}", keys::written(&pair));
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

// ---- The loop ----

fn run(role: Role) -> Result<(), Box<dyn Error>> {
    let stop = Arc::new(AtomicBool::new(false));
    for signal in [SIGINT, SIGTERM] {
        signal_hook::flag::register(signal, Arc::clone(&stop))?;
    }
    let commands = read_commands();
    let mut engine = Engine::new(Config::default())?;
    let (mut node, common) = roles::begin(&mut engine, role)?;
    let began = node.lines.began;
    let end = common.seconds.map(|seconds| began + Duration::from_secs(seconds));
    let mut report = common.report.map(|every| Pace::new(began, every));

    while !stop.load(Ordering::Relaxed) && !node.lines.closed && !node.has_stopped {
        for command in commands.try_iter() {
            if obey(&command, &mut engine, &mut node.lines) {
                stop.store(true, Ordering::Relaxed);
            }
        }
        let now = Instant::now();
        if end.is_some_and(|end| now >= end) {
            break;
        }
        if report.as_mut().is_some_and(|pace| pace.is_due(now)) {
            node.lines.snapshot(&engine.snapshot());
        }
        if let Some(names) = &mut node.names {
            names.keep_up(&mut engine, now)?;
        }
        node.answer_left(&mut engine.outbox());
        node.send(&mut engine.outbox(), now);

        let timers = [end, report.as_ref().map(|pace| pace.next)].into_iter().flatten();
        let next = timers
            .chain(node.sends.iter().filter_map(Sends::next))
            .min()
            .map_or(RESPONSE_MAX, |at| at.duration_since(now));
        engine.wait(Some(next.min(node.sleep_max())))?;
        let _ = engine.turn(&mut node);
    }
    engine.stop(&mut node);
    Ok(())
}

// ---- Commands ----

/// Reads standard input on a separate thread, because reading can block. The end of the input does not stop
/// the node.
fn read_commands() -> Receiver<String> {
    let (sender, commands) = mpsc::channel();
    thread::spawn(move || {
        for line in io::stdin().lock().lines().map_while(Result::ok) {
            if sender.send(line).is_err() {
                return;
            }
        }
    });
    commands
}

/// Executes a command. Returns true if the node must stop.
fn obey(command: &str, engine: &mut Engine, lines: &mut Lines) -> bool {
    let words: Vec<&str> = command.split_whitespace().collect();
    match words[..] {
        [] => {}
        ["stop"] => return true,
        ["pause" | "run" | "prepare"] | ["weight", _, _] if lines.topology == FANOUT => {
            eprintln!(
                "{command}: not for a publisher or subscriber; there are relocate, drain, resume, allow FILE, keys FILE, snapshot and stop"
            );
        }
        ["prepare" | "resume"] | ["relocate" | "drain", ..] => {
            if let Err(what) = enter(engine, &words) {
                eprintln!("{command}: {what}");
            }
        }
        ["snapshot"] => lines.snapshot(&engine.snapshot()),
        [what @ ("allow" | "keys"), file] => {
            if let Err(fault) = take_keys(engine, what, file) {
                eprintln!("{what}: {fault}");
            }
        }
        ["weight", channel, weight] => {
            if let Err(what) = set_weight(engine, channel, weight) {
                eprintln!("weight: {what}");
            }
        }
        ["pause"] => engine.outbox().set_pressure(Pressure::Paused),
        ["run"] => engine.outbox().set_pressure(Pressure::Running),
        _ => eprintln!(
            "{command}: no such command; there are prepare, relocate, drain, resume, pause, run, weight CHANNEL N, \
             allow FILE, keys FILE, snapshot and stop"
        ),
    }
    false
}

/// Reads a file, and replaces the list of allowed keys or the node's own keys.
fn take_keys(engine: &mut Engine, what: &str, file: &str) -> Result<(), String> {
    let Some(topology) = engine.snapshot().topologies.pop() else { return Ok(()) };
    let taken = if what == "allow" {
        engine.set_allowed_keys(&topology.registration, Some(&keys::read_allowed(file)?.0))
    } else {
        engine.set_keys(&topology.registration, keys::read(file)?)
    };
    taken.map_err(|error| error.to_string())
}

/// Changes the state of the host.
fn enter(engine: &mut Engine, words: &[&str]) -> Result<(), String> {
    let deadline = match words[1..] {
        [] => None,
        [seconds] => {
            let seconds: u32 = seconds.parse().map_err(|_| format!("{seconds} is no number of seconds"))?;
            Some(Instant::now() + Duration::from_secs(seconds.into()))
        }
        _ => return Err("at most one number of seconds may follow".to_owned()),
    };
    let entered = match words[0] {
        "prepare" => engine.prepare(),
        "resume" => engine.resume(),
        "relocate" => engine.relocate(deadline),
        _ => engine.drain(deadline),
    };
    entered.map_err(|error| error.to_string())
}

fn set_weight(engine: &mut Engine, channel: &str, weight: &str) -> Result<(), String> {
    let name = ChannelName::new(channel).map_err(|error| error.to_string())?;
    let number = weight.parse().map_err(|_| format!("{weight} is no number from 0 to 10000"))?;
    let weight = Weight::new(number).map_err(|error| error.to_string())?;
    if engine.outbox().set_weight(&name, weight) {
        return Ok(());
    }
    Err(format!("channel {channel} is not served here"))
}
