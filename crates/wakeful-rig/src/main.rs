//! Plays engines over the kernel's real TCP, between network namespaces. It needs root, iproute2 and Linux 6.15 or later.
//!
//! Each machine of a scene is a network namespace whose only device leads to a router in this process, so no packet can leave. The
//! router adds delay, loss, outages and a slow link, and moves addresses. It also forgets idle connections as a NAT does, but rewrites
//! no address. `.ci/run network` builds the rig as `target/debug/examples/rig`, and plays all scenes.
//!
//! | arguments | effect |
//! |---|---|
//! | none | plays all scenes side by side |
//! | `WORDS` | plays those with these words in their name |
//! | `--table [--quick]` | measures its table of docs/measurements.md |
#![expect(clippy::disallowed_methods, reason = "TCP runs in real time")]

mod hosts;
mod machine;
mod measures;
mod plain;
mod router;
mod scenes;
mod stage;
mod table;

use std::process::ExitCode;

fn main() -> ExitCode {
    match std::env::args().skip(1).collect::<Vec<_>>().join(" ").as_str() {
        "--table" => table::print(false),
        "--table --quick" => table::print(true),
        words if scenes::play(words) => {}
        _ => {
            eprintln!("a scene has failed, or none has that name");
            return ExitCode::FAILURE;
        }
    }
    ExitCode::SUCCESS
}
