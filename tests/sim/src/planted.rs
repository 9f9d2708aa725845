//! Looks for the faults that the crate `plants` has planted in a copy of the engine. The simulator must find each.

use std::process::{Command, ExitCode};
use std::{env, io, simulated};

use plants::{PLANTS, Plant, switch};
use wakeful::Transport;

use crate::run::{self, Mode};
use crate::{sessions, streams};

/// Returns the names of all planted faults, and `all`.
pub fn names() -> Vec<&'static str> {
    faults().map(|(_, plant)| plant.name).chain(["all"]).collect()
}

/// Returns the first entry of each fault, with the number of its switch.
fn faults() -> impl Iterator<Item = (usize, &'static Plant)> {
    PLANTS.iter().enumerate().filter(|(at, plant)| *at == switch(plant.name))
}

/// Looks for the named faults, and succeeds if it finds each. `transport` is for those whose names do not say one.
pub fn play(name: &str, transport: Transport, first: u64, seeds: u64) -> io::Result<ExitCode> {
    if option_env!("SIM_IS_COPY").is_none() {
        return run_copy();
    }
    let mut code = ExitCode::SUCCESS;
    for (number, plant) in faults().filter(|(_, plant)| name == "all" || name == plant.name) {
        let failure = |seed, planted| {
            simulated::set_planted(planted);
            if plant.name.starts_with("session-") {
                sessions::run(seed, false).failure
            } else if plant.name.starts_with("stream-") {
                streams::run(seed).failure
            } else if plant.name.starts_with("feed-") {
                run::run_feed(seed, false).failure
            } else {
                let transport = if plant.name.starts_with("direct-") { Transport::Direct } else { transport };
                run::run(seed, false, Mode { transport, is_fuzzing: false }).failure
            }
        };
        // A seed that also fails without the fault proves nothing.
        let finds =
            |seed| Some((seed, failure(seed, Some(number)).filter(|_| failure(seed, None).is_none())?));
        if let Some((seed, failure)) = (first..first + seeds).find_map(finds) {
            println!("{}: found by seed {seed}: {failure}", plant.name);
        } else {
            println!("{}: NOT FOUND in {seeds} seeds", plant.name);
            code = ExitCode::FAILURE;
        }
    }
    Ok(code)
}

/// Builds the copy, and runs it with this program's arguments.
fn run_copy() -> io::Result<ExitCode> {
    let status = Command::new(env!("CARGO"))
        .args(["run", "--quiet", "--example", "sim", "--locked", "--"])
        .args(env::args_os().skip(1))
        .current_dir(plants::write_copy()?)
        .env_remove("CARGO_TARGET_DIR")
        .env("SIM_IS_COPY", "yes")
        .status()?;
    match status.code() {
        Some(0) => Ok(ExitCode::SUCCESS),
        Some(1) => Ok(ExitCode::FAILURE),
        // For example, the copy did not compile.
        _ => Err(io::Error::other(format!("the copy did not run: {status}"))),
    }
}
