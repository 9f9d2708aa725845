//! Coverage-guided fuzzing of every decoder and parser. `.ci/fuzz` builds and runs this program.
//!
//! Most decoders are private, and none knows a socket. So this crate compiles their source files as its own modules,
//! and needs neither a door in the library nor libzmq.
#![no_main]
#![allow(
    dead_code,
    unused_imports,
    unfulfilled_lint_expectations,
    reason = "the borrowed modules have other users"
)]

extern crate self as wakeful;

#[path = "../../../src/flow/assembly.rs"]
mod assembly;
#[path = "../../../src/collections"]
mod collections {
    pub mod pool;
}
#[path = "../../../src/endpoint.rs"]
mod endpoint;
#[path = "../../wakeful-etcd/src/entry.rs"]
mod entry;
#[path = "../../wakeful-cli/src/input/mod.rs"]
mod input;
#[path = "../../../src/keys.rs"]
mod keys;
#[path = "../../../src/name.rs"]
mod name;
#[path = "../../../src/resolve.rs"]
mod resolve;
#[path = "../../../src/rng.rs"]
mod rng;
#[path = "../../../src/secret.rs"]
mod secret;
#[path = "../../../src/state"]
mod state {
    #[path = "topology/allowed.rs"]
    pub mod allowed;
    #[path = "dial/descriptor.rs"]
    pub mod descriptor;
}
#[path = "../../../src/task.rs"]
mod task;
#[path = "../../wakeful-cli/src/text.rs"]
mod text;
#[path = "../../wakeful-cli/src/time.rs"]
mod time;
#[path = "../../../src/wire/mod.rs"]
mod wire;

mod files;
mod openings;
mod records;
mod streams;
mod websocket;
mod words;
mod zmtp;

use std::path::PathBuf;
use std::sync::OnceLock;

use self::{
    endpoint::*, keys::*, name::*, secret::*, state::allowed::*, state::descriptor::*, wire::ObjectRole,
};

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
