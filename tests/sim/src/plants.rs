//! Plants faults in a copy of the engine. The simulator must find each. One build has them all, each behind a
//! switch.

use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::{env, fs, io, simulated};

use crate::{run, sessions};

/// A planted fault. In `file`, which is relative to `src`, `by` replaces `text`. The file must contain `text`
/// exactly once. In `by`, `PLANTED` is true while the fault is active. Runs of sessions look for the faults whose
/// names begin with `session-`. Entries with one name are one fault.
struct Plant {
    name: &'static str,
    file: &'static str,
    text: &'static str,
    by: &'static str,
}

const PLANTS: [Plant; 19] = [
    // An ACK delays the verdict by one check interval too many.
    Plant {
        name: "late-timer",
        file: "liveness/mod.rs",
        text: "        check.deadline = moment.watched.plus(PEER_DEADLINE);",
        by: "        check.deadline = moment.watched.plus(PEER_DEADLINE + CHECK_INTERVAL * u32::from(PLANTED));",
    },
    // A send consumes the edge of a socket's file descriptor, and the engine does not check the socket for
    // input.
    Plant {
        name: "forgotten-edge",
        file: "io/libzmq/mod.rs",
        text: "        self.list(lane.0.index());\n        sent\n",
        by: "if !PLANTED { self.list(lane.0.index()); } sent\n",
    },
    // An ACK with a wrong id answers the outstanding probe.
    Plant {
        name: "stale-ack",
        file: "liveness/mod.rs",
        text: "if !awaited || check.id() != id {",
        by: "if !awaited || !PLANTED && check.id() != id {",
    },
    // The cursor stays at the served lane, so each rotation begins at the same lane.
    Plant {
        name: "cursor-reset",
        file: "rotation/serve.rs",
        text: "        self.ready.start_after(&mut self.lanes, index);\n        let lane = &mut self.lanes[index];\n",
        by: "if !PLANTED { self.ready.start_after(&mut self.lanes, index); } let lane = &mut self.lanes[index];\n",
    },
    // A reply does not end its request.
    Plant {
        name: "double-completion",
        file: "requests/outgoing.rs",
        text: "(asked == owner && self.end(key).is_some()).then(|| self.id(key))",
        by: "(asked == owner && (PLANTED || self.end(key).is_some())).then(|| self.id(key))",
    },
    // A peer is judged at the second look, even if unwatched time lies between the two looks.
    Plant {
        name: "missing-look",
        file: "liveness/mod.rs",
        text: "let looks = if unwatched { check.looks + 1 } else { LOOKS_ACROSS_GAPS };",
        by: "let looks = if unwatched && !PLANTED { check.looks + 1 } else { LOOKS_ACROSS_GAPS };",
    },
    // A full pack overtakes the packs that wait for a slot.
    Plant {
        name: "pack-reorder",
        file: "flow/queue.rs",
        text: "self.entries.push_back(Entry {",
        by: "if PLANTED { self.entries.make_contiguous().reverse(); } self.entries.push_back(Entry {",
    },
    // A large record overtakes an open pack.
    Plant {
        name: "large-overtakes",
        file: "flow/queue.rs",
        text: "let is_next = !self.has_payload() && ",
        by: "let is_next = (PLANTED || !self.has_payload()) && ",
    },
    Plant {
        name: "large-overtakes",
        file: "protocol/egress.rs",
        text: "ok_or(TransportLost)?.queue.has_payload() {",
        by: "ok_or(TransportLost)?.queue.has_payload() && !PLANTED {",
    },
    // Payload takes the slot of a waiting control record.
    Plant {
        name: "stolen-slot",
        file: "flow/queue.rs",
        text: "let is_payload_first = !self.is_stuck && ",
        by: "let is_payload_first = (PLANTED || !self.is_stuck) && ",
    },
    // The credit that a pause has withheld is never granted.
    Plant {
        name: "lost-grant",
        file: "protocol/credit.rs",
        text: "connection.listed.withheld = false;\n        grant_soon(&mut core.sending, connection);",
        by: "connection.listed.withheld = false; if !PLANTED { grant_soon(&mut core.sending, connection); }",
    },
    // The credit for the pieces of a large record never returns.
    Plant {
        name: "missing-refund",
        file: "protocol/records.rs",
        text: "if connection.has_credit() && is_charged(received.head) {",
        by: "if connection.has_credit() && (!PLANTED || pack::is_application(received.head)) && is_charged(received.head) {",
    },
    // Probes and ACKs wait behind the records for a slow handler.
    Plant {
        name: "no-read-ahead",
        file: "rotation/ahead.rs",
        text: "if lane.credited > 0",
        by: "if lane.credited > 0 && !PLANTED",
    },
    // A discarded message is confirmed as handled.
    Plant {
        name: "false-confirmation",
        file: "protocol/records.rs",
        text: "credit::count_message(&mut core.sending, connection, is_handled,",
        by: "credit::count_message(&mut core.sending, connection, is_handled || PLANTED,",
    },
    // The loss of a single record is not reported.
    Plant {
        name: "hidden-gap",
        file: "state/topology/subscribing.rs",
        text: "if missed == 0 ||",
        by: "if missed <= u64::from(PLANTED) ||",
    },
    // A beacon does not show that the last records of a topic are lost.
    Plant {
        name: "hidden-tail",
        file: "state/topology/subscribing.rs",
        text: "count.saturating_sub(topic.next);",
        by: "if PLANTED { 0 } else { count.saturating_sub(topic.next) };",
    },
    // A push overtakes the bytes that wait for the socket.
    Plant {
        name: "session-overtakes",
        file: "protocol/session/output.rs",
        text: "let is_next = ",
        by: "let is_next = PLANTED || ",
    },
    // A silent session stays open.
    Plant {
        name: "session-immortal",
        file: "protocol/session/timers.rs",
        text: "link.pings += 1;",
        by: "link.pings += u32::from(!PLANTED);",
    },
    // A drain closes a session whose requests are not answered.
    Plant {
        name: "session-hasty-drain",
        file: "protocol/session/closing.rs",
        text: "!core.sessions.replies.has_any(key.index())",
        by: "(PLANTED || !core.sessions.replies.has_any(key.index()))",
    },
];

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

/// Looks for the named faults, and succeeds if it finds each.
pub fn play(name: &str, first: u64, seeds: u64) -> io::Result<ExitCode> {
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
                run::run(seed, false, false).failure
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
    for part in
        ["src", "tests/sim/engine", "tests/sim/mio", "tests/sim/std", "tests/sim/zmq", "tests/sim/src"]
    {
        copy_tree(&root.join(part), &copy.join(part))?;
    }
    for file in ["tests/sim/Cargo.toml", "tests/sim/Cargo.lock"] {
        copy_file(&root.join(file), &copy.join(file))?;
    }
    for Plant { name, file, text, by } in &PLANTS {
        let path = copy.join("src").join(file);
        let source = fs::read_to_string(&path)?;
        if source.matches(text).count() != 1 {
            return Err(io::Error::other(format!("src/{file} must contain the text of {name} exactly once")));
        }
        let by = by.replace("PLANTED", &format!("std::simulated::is_planted({})", switch(name)));
        fs::write(path, source.replace(text, &by))?;
    }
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
/// the last copy.
fn copy_file(from: &Path, to: &Path) -> io::Result<()> {
    let text = fs::read(from)?;
    if fs::read(to).is_ok_and(|copied| copied == text) { Ok(()) } else { fs::write(to, text) }
}
