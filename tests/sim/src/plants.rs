//! Plants faults in a copy of the engine. The simulator must find each. One build has them all, each behind a
//! switch.

mod list;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::{env, fs, io, simulated};

use wakeful::Transport;

use crate::run::{self, Mode};
use crate::sessions;
use list::{PLANTS, Plant};

/// Returns the names of all planted faults, and `all`.
pub fn names() -> Vec<&'static str> {
    faults().map(|(_, plant)| plant.name).chain(["all"]).collect()
}

/// Returns the first entry of each fault, with the number of its switch.
fn faults() -> impl Iterator<Item = (usize, &'static Plant)> {
    PLANTS.iter().enumerate().filter(|(at, plant)| *at == switch(plant.name))
}

fn switch(name: &str) -> usize {
    PLANTS.iter().take_while(|plant| plant.name != name).count()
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

/// Copies the engine and the simulator, plants all faults, and runs the copy with this program's arguments.
fn run_copy() -> io::Result<ExitCode> {
    let sim = Path::new(env!("CARGO_MANIFEST_DIR"));
    let root = sim.ancestors().nth(2).unwrap_or(sim);
    let copy = sim.join("target/plants/copy");
    let mut files = BTreeMap::new();
    read_tree(root, Path::new("src"), &mut files)?;
    read_tree(root, Path::new("benches/torture/gateway/roles.rs"), &mut files)?;
    for part in ["engine", "libc", "mio", "socket2", "std", "tap", "zmq", "src", "Cargo.toml", "Cargo.lock"] {
        read_tree(root, &Path::new("tests/sim").join(part), &mut files)?;
    }
    for Plant { name, file, text, by } in PLANTS {
        let source = files.get_mut(&Path::new("src").join(file)).filter(|it| it.matches(text).count() == 1);
        let Some(source) = source else {
            return Err(io::Error::other(format!("src/{file} must contain the text of {name} exactly once")));
        };
        let by = by.replace("PLANTED", &format!("std::simulated::is_planted({})", switch(name)));
        *source = source.replace(text, &by);
    }
    // An earlier copy may have files that are gone now.
    let mut earlier = BTreeMap::new();
    if copy.is_dir() {
        read_tree(&copy, Path::new(""), &mut earlier)?;
    }
    for path in earlier.keys().filter(|path| !files.contains_key(*path)) {
        fs::remove_file(copy.join(path))?;
    }
    files.iter().try_for_each(|(path, text)| write(&copy.join(path), text))?;
    let status = Command::new(env!("CARGO"))
        .args(["run", "--quiet", "--example", "sim", "--locked", "--manifest-path"])
        .arg(copy.join("tests/sim/Cargo.toml"))
        .arg("--target-dir")
        .arg(sim.join("target/plants/target"))
        .arg("--")
        .args(env::args_os().skip(1))
        .env("SIM_IS_COPY", "yes")
        .status()?;
    match status.code() {
        Some(0) => Ok(ExitCode::SUCCESS),
        Some(1) => Ok(ExitCode::FAILURE),
        // For example, the copy did not compile.
        _ => Err(io::Error::other(format!("the copy did not run: {status}"))),
    }
}

/// Reads a file or a folder. `path` and the keys of `files` are relative to `root`.
fn read_tree(root: &Path, path: &Path, files: &mut BTreeMap<PathBuf, String>) -> io::Result<()> {
    if !root.join(path).is_dir() {
        files.insert(path.to_owned(), fs::read_to_string(root.join(path))?);
    } else if !path.ends_with("target") {
        for entry in fs::read_dir(root.join(path))? {
            read_tree(root, &path.join(entry?.file_name()), files)?;
        }
    }
    Ok(())
}

/// Writes a file, unless it has this text already. So Cargo rebuilds only the crates that have changed since the
/// last copy.
fn write(path: &Path, text: &str) -> io::Result<()> {
    if fs::read_to_string(path).is_ok_and(|written| written == text) {
        return Ok(());
    }
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    fs::write(path, text)
}
