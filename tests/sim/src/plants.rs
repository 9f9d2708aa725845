//! Plants faults: puts one fault into a copy of the engine, and plays seeds with that copy. The simulator
//! must find each fault.

use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::{fs, io};

/// A planted fault. In `file`, which is relative to `src`, `by` replaces `text`. The file must contain `text`
/// exactly once.
struct Plant {
    name: &'static str,
    file: &'static str,
    text: &'static str,
    by: &'static str,
}

const PLANTS: [Plant; 13] = [
    // An ACK delays the verdict by one check interval too many.
    Plant {
        name: "late-timer",
        file: "liveness/mod.rs",
        text: "        check.deadline = moment.watched.plus(PEER_DEADLINE);",
        by: "        check.deadline = moment.watched.plus(PEER_DEADLINE + CHECK_INTERVAL);",
    },
    // A send consumes the edge of a socket's file descriptor, and the engine does not check the socket for
    // input.
    Plant {
        name: "forgotten-edge",
        file: "io/mod.rs",
        text: "        self.list(lane.0.index());\n        sent\n",
        by: "        sent\n",
    },
    // An ACK with a wrong id answers the outstanding probe.
    Plant {
        name: "stale-ack",
        file: "liveness/mod.rs",
        text: "if !awaited || check.id() != id {",
        by: "if !awaited || id == 0 {",
    },
    // The cursor stays at the served lane, so each rotation begins at the same lane.
    Plant {
        name: "cursor-reset",
        file: "rotation/serve.rs",
        text: "        self.ready.start_after(&mut self.lanes, index);\n        let lane = &mut self.lanes[index];\n",
        by: "        let lane = &mut self.lanes[index];\n",
    },
    // A reply does not end its request.
    Plant {
        name: "double-completion",
        file: "requests/outgoing.rs",
        text: "(asked == owner && self.end(key).is_some()).then(|| self.id(key))",
        by: "(asked == owner).then(|| self.id(key))",
    },
    // A peer is judged at the second look, even if unwatched time lies between the two looks.
    Plant {
        name: "missing-look",
        file: "liveness/mod.rs",
        text: "let looks = if unwatched { check.looks + 1 } else { LOOKS_ACROSS_GAPS };",
        by: "let looks = LOOKS_ACROSS_GAPS;",
    },
    // A full pack overtakes the packs that wait for a slot.
    Plant {
        name: "pack-reorder",
        file: "flow/queue.rs",
        text: "self.entries.push_back(Entry {",
        by: "self.entries.make_contiguous().reverse(); self.entries.push_back(Entry {",
    },
    Plant {
        name: "large-overtakes",
        file: "flow/queue.rs",
        text: "let is_next = !self.has_payload() && ",
        by: "let is_next = ",
    },
    Plant {
        name: "stolen-slot",
        file: "flow/queue.rs",
        text: "let is_payload_first = !self.is_stuck && ",
        by: "let is_payload_first = ",
    },
    Plant {
        name: "lost-grant",
        file: "protocol/credit.rs",
        text: "connection.listed.withheld = false;\n        grant_soon(&mut core.sending, connection);",
        by: "connection.listed.withheld = false;",
    },
    Plant {
        name: "missing-refund",
        file: "protocol/records.rs",
        text: "if connection.has_credit() && is_charged(received.head) {",
        by: "if connection.has_credit() && pack::is_application(received.head) && is_charged(received.head) {",
    },
    Plant {
        name: "no-read-ahead",
        file: "rotation/ahead.rs",
        text: "if lane.credited > 0",
        by: "if lane.credited > 999",
    },
    Plant {
        name: "false-confirmation",
        file: "protocol/records.rs",
        text: "credit::count_message(&mut core.sending, connection, is_handled,",
        by: "credit::count_message(&mut core.sending, connection, true,",
    },
];

/// Returns the names of all planted faults.
pub fn names() -> Vec<&'static str> {
    PLANTS.iter().map(|plant| plant.name).collect()
}

/// Copies the engine and the simulator, plants the fault in the copy, and runs it until a seed fails. Returns
/// the exit code of that run.
pub fn play(name: &str, seed: u64, seeds: u64, threads: usize) -> io::Result<ExitCode> {
    let sim = Path::new(env!("CARGO_MANIFEST_DIR"));
    let root = sim.ancestors().nth(2).unwrap_or(sim);
    let copy = sim.join("target/plants/copy");
    for part in
        ["src", "tests/sim/engine", "tests/sim/mio", "tests/sim/std", "tests/sim/zmq", "tests/sim/src"]
    {
        copy_tree(&root.join(part), &copy.join(part))?;
    }
    for file in ["tests/sim/Cargo.toml", "tests/sim/Cargo.lock"] {
        copy_file(&root.join(file), &copy.join(file))?;
    }
    let plant = PLANTS.iter().find(|plant| plant.name == name).ok_or(io::ErrorKind::NotFound)?;
    let file = copy.join("src").join(plant.file);
    let text = fs::read_to_string(&file)?;
    assert_eq!(
        text.matches(plant.text).count(),
        1,
        "{name}: {} must contain the replaced text exactly once",
        plant.file
    );
    fs::write(&file, text.replace(plant.text, plant.by))?;
    let status = Command::new(env!("CARGO"))
        .args(["run", "--quiet", "--example", "sim", "--profile", "plant", "--locked", "--manifest-path"])
        .arg(copy.join("tests/sim/Cargo.toml"))
        .arg("--target-dir")
        .arg(sim.join("target/plants/target"))
        .args(["--", "--seed", &seed.to_string(), "--seeds", &seeds.to_string()])
        .args(["--threads", &threads.to_string(), "--until-failure"])
        .status()?;
    match status.code() {
        Some(0) => Ok(ExitCode::SUCCESS),
        Some(1) => Ok(ExitCode::FAILURE),
        // For example, the copy did not compile.
        _ => Err(io::Error::other(format!("the copy did not run: {status}"))),
    }
}

fn copy_tree(from: &Path, to: &PathBuf) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let into = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            if entry.file_name() != "target" {
                copy_tree(&entry.path(), &into)?;
            }
        } else {
            copy_file(&entry.path(), &into)?;
        }
    }
    Ok(())
}

/// Copies a file, unless the copy is up to date. So Cargo rebuilds only the crates that have changed since
/// the last planted fault.
fn copy_file(from: &Path, to: &Path) -> io::Result<()> {
    let text = fs::read(from)?;
    if fs::read(to).is_ok_and(|copied| copied == text) { Ok(()) } else { fs::write(to, text) }
}
