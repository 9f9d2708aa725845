//! Plays engines over the kernel's real TCP, between network namespaces. It needs root, iproute2 and Linux 6.15 or later.
//!
//! | arguments | effect |
//! |---|---|
//! | none | plays all scenes side by side |
//! | `WORDS` | plays those with these words in their name |
//! | `--table [--quick]` | measures the table of PERF.md |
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
