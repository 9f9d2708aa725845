//! A tour of what the engine does, in about a minute and a half. First a server and four clients, two
//! publishers and a subscriber talk over loopback TCP. Each is a separate process. A client and a publisher
//! freeze, then the whole machine "sleeps", then a client is killed.
//!
//! After that, four equal nodes form a mesh. The last node joins late, another freezes, and a third is killed
//! and restarted. Last, a slow consumer slows its producer and keeps it. About half of the processes use the
//! direct transport, and the others libzmq.
//!
//! `cargo run --release --example tour`
//!
//! This program plays two parts. As the guide, it starts, freezes and kills the other processes, and checks
//! their output. With hidden arguments, it is one of those processes. Only [`roles`] embeds the engine.
#![allow(clippy::disallowed_methods, reason = "a host has its own clock")]

mod guide;
mod roles;

use std::env;
use std::process::ExitCode;
use std::time::Duration;

const SERVER: &str = "server";
const CLIENTS: [&str; 4] = ["anna", "ben", "carla", "dora"];
const PUBLISHERS: [&str; 2] = ["gold", "silver"];
const SUBSCRIBER: &str = "board";
/// The nodes of the mesh. The last one joins late.
const NODES: [&str; 4] = ["north", "east", "south", "west"];
const PRODUCER: &str = "producer";
const CONSUMER: &str = "consumer";
/// These processes use the direct transport, and the others libzmq. The variable tells a process so.
const ON_DIRECT: [&str; 7] = [SERVER, "anna", "ben", "gold", "north", "south", CONSUMER];
const DIRECT: &str = "TOUR_DIRECT";
/// How many jobs the producer sends, and how long the consumer needs for each.
const JOBS: u32 = 800;
const JOB_TIME: Duration = Duration::from_millis(20);

fn main() -> ExitCode {
    // Shows the engine's advice if the program makes a mistake. `RUST_LOG=info` shows more.
    env_logger::init_from_env(env_logger::Env::new().default_filter_or("wakeful::hint"));
    let arguments: Vec<String> = env::args().skip(1).collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let outcome = match arguments[..] {
        [] => guide::lead(),
        ["as-server"] => roles::server().map(|()| true),
        ["as-client", name, endpoint] => roles::client(name, endpoint).map(|()| true),
        ["as-publisher", name] => roles::publisher(name).map(|()| true),
        ["as-node", name, run, bind, ref others @ ..] => roles::node(name, run, bind, others).map(|()| true),
        ["as-subscriber", ref publishers @ ..] => roles::subscriber(publishers).map(|()| true),
        ["as-consumer"] => roles::consumer().map(|()| true),
        ["as-producer", endpoint] => roles::producer(endpoint).map(|()| true),
        _ => Err("the tour takes no arguments".into()),
    };
    match outcome {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}
