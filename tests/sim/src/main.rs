//! Runs the unmodified engine of `src/` over a simulated ZeroMQ and a simulated clock. A seed determines each
//! run: the same seed repeats the run byte for byte.
//!
//! README.md lists the commands and their exit codes.

mod budget;
mod drains;
mod feeds;
mod foreign;
mod fuzz;
mod guest;
mod host;
mod late_turns;
mod ledger;
mod logger;
mod losses;
mod mixed;
mod names;
mod network;
mod node;
mod overflow;
mod overload;
mod payload;
mod plain_server;
mod planted;
mod pools;
mod promises;
mod retained;
mod run;
mod sessions;
mod setup;
mod streams;

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

use clap::Parser;
use wakeful::Transport;

use run::Mode;

/// The most trace lines that are printed after several seeds. A run of one seed prints its whole trace.
const TRACE_MAX: usize = 60;
/// The most failed runs that are listed.
const TOLD_MAX: usize = 10;

/// Runs the engine over a simulated ZeroMQ.
#[derive(Parser)]
struct Flags {
    /// Number of seeds to play.
    #[arg(long, default_value = "1000")]
    seeds: u64,
    /// First seed.
    #[arg(long, default_value = "1")]
    seed: u64,
    /// Number of seeds to play at the same time [default: the number of processors].
    #[arg(long)]
    threads: Option<usize>,
    /// Play the seeds with a copy of the engine that has this fault, and succeed if a run finds it.
    #[arg(long, value_parser = planted::names())]
    plant: Option<String>,
    /// Send damaged records in every run.
    #[arg(long)]
    fuzz: bool,
    /// Play STREAM sessions over TCP.
    #[arg(long, conflicts_with = "fuzz")]
    sessions: bool,
    /// Play engines on the direct transport.
    #[arg(long, conflicts_with = "sessions")]
    direct: bool,
    /// Play only the scenes of feeds, on the direct transport.
    #[arg(long, conflicts_with_all = ["sessions", "fuzz", "direct"])]
    feeds: bool,
    /// Play only the scene of streamed replies, on both transports.
    #[arg(long, conflicts_with_all = ["sessions", "fuzz", "direct", "feeds"])]
    streams: bool,
    /// Stop after the first failure.
    #[arg(long)]
    until_failure: bool,
    /// List all failed runs, and not only the first ten.
    #[arg(long)]
    list_all: bool,
}

fn main() -> ExitCode {
    let flags = Flags::parse();
    let threads = flags.threads.unwrap_or_else(|| thread::available_parallelism().map_or(1, usize::from));
    run::catch_panics();
    logger::install();
    let transport = if flags.direct { Transport::Direct } else { Transport::Libzmq };
    if let Some(name) = &flags.plant {
        return planted::play(name, transport, flags.seed, flags.seeds).unwrap_or_else(|error| {
            eprintln!("{name}: {error}");
            ExitCode::from(2)
        });
    }
    let mode = Mode { transport, is_fuzzing: flags.fuzz };
    let play = |seed, is_traced| {
        if flags.sessions {
            sessions::run(seed, is_traced)
        } else if flags.streams {
            streams::run(seed)
        } else if flags.feeds {
            run::run_feed(seed, is_traced)
        } else {
            run::run(seed, is_traced, mode)
        }
    };
    let next = AtomicU64::new(flags.seed);
    let end = flags.seed + flags.seeds;
    let failures = Mutex::new(BTreeMap::new());
    let (played, verdicts) = (AtomicU64::new(0), AtomicU64::new(0));
    thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= end || (flags.until_failure && !failures.lock().unwrap().is_empty()) {
                        return;
                    }
                    let outcome = play(seed, false);
                    played.fetch_add(1, Ordering::Relaxed);
                    verdicts.fetch_add(outcome.verdicts, Ordering::Relaxed);
                    if let Some(failure) = outcome.failure {
                        failures.lock().unwrap().insert(seed, failure);
                    }
                }
            });
        }
    });
    let failures = failures.into_inner().unwrap();
    for (seed, failure) in failures.iter().take(if flags.list_all { usize::MAX } else { TOLD_MAX }) {
        println!("seed {seed}: {failure}");
    }
    if flags.seeds == 1 || !failures.is_empty() {
        let seed = failures.keys().next().copied().unwrap_or(flags.seed);
        let trace = play(seed, true).trace;
        let left_out = if flags.seeds == 1 { 0 } else { trace.len().saturating_sub(TRACE_MAX) };
        if left_out > 0 {
            println!(
                "... {left_out} earlier lines omitted; run again with --seed {seed} --seeds 1 to print all"
            );
        }
        trace[left_out..].iter().for_each(|line| println!("{line}"));
    }
    println!("{} verdicts", verdicts.into_inner());
    println!("{} seeds, {} failures", played.into_inner(), failures.len());
    if failures.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
