//! Coverage-guided fuzzing of every decoder and parser. `.ci/fuzz` builds and runs this program.
//!
//! The library exports its private parsers from a hidden module.
#![no_main]

// These few files are compiled as modules. Their crates would bring tokio, TLS and a terminal library into the instrumented build.
#[allow(dead_code, reason = "its own crate uses the rest")]
#[path = "../../wakeful-etcd/src/entry.rs"]
mod entry;
#[allow(dead_code, unused_imports, unfulfilled_lint_expectations, reason = "their own crate uses the rest")]
#[path = "../../wakeful-cli/src"]
mod cli {
    pub mod input;
    pub mod text;
    pub mod time;
}

mod files;
mod openings;
mod records;
mod streams;
mod websocket;
mod words;
mod zmtp;

use std::path::PathBuf;
use std::sync::OnceLock;

use cli::{input, text, time};

type Check = fn(&[u8]);
static CHECK: OnceLock<Check> = OnceLock::new();

/// The name of the folder in `CORPUS` selects the target. The folder gets valid inputs to start from.
fn select() {
    let corpus = PathBuf::from(std::env::var_os("CORPUS").expect("CORPUS must name a folder"));
    let (check, seeds): (Check, _) = match corpus.file_name().and_then(|name| name.to_str()) {
        Some("records") => (records::check, records::seeds()),
        Some("streams") => (streams::check, streams::seeds()),
        Some("zmtp") => (zmtp::check, zmtp::seeds()),
        Some("websocket") => (websocket::check, websocket::seeds()),
        Some("openings") => (openings::check, openings::seeds()),
        Some("words") => (words::check, words::seeds()),
        Some("files") => (files::check, files::seeds()),
        _ => panic!("the targets are records, streams, zmtp, websocket, openings, words and files"),
    };
    std::fs::create_dir_all(&corpus).unwrap();
    for (number, seed) in seeds.iter().enumerate() {
        std::fs::write(corpus.join(format!("seed-{number}")), seed).unwrap();
    }
    CHECK.set(check).unwrap();
}

libfuzzer_sys::fuzz_target!(init: select(), |bytes: &[u8]| CHECK.get().unwrap()(bytes));

/// Returns what `emit` appends to an empty buffer.
fn emitted(emit: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut bytes = Vec::new();
    emit(&mut bytes);
    bytes
}

/// Returns the value. An error must have a message that cannot disturb a log or a terminal.
fn accepted<T>(result: Result<T, impl ToString>) -> Option<T> {
    let check = |text: String| assert!(!text.is_empty() && !text.contains(char::is_control), "{text:?}");
    result.map_err(|error| check(error.to_string())).ok()
}
