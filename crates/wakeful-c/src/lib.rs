//! The C interface of wakeful. It converts arguments and events, and has no protocol logic.
//!
//! The doc comments of exported items are the text of `include/wakeful.h`. Only foreign code calls these
//! functions. Each relies on the promise of C: a pointer is null or valid for the call, an array has the given
//! length, and one thread at a time uses a handle. Everything else is checked. For that reason an enum arrives
//! as an integer.
#![allow(non_camel_case_types, reason = "an exported type has the same name in both languages")]
#![allow(clippy::inline_always, reason = "on the path of a record, a call costs as much as the body")]

mod abi;
mod answers;
mod calls;
mod counts;
mod delivery;
mod engine;
mod event;
mod handle;
mod host;
mod ids;
mod logs;
mod peer;
mod registration;
mod remotes;
mod role;
mod sessions;
mod state;
#[cfg(test)]
mod stated;
mod status;
mod streams;
mod threads;
mod tls;
mod values;

#[cfg(not(panic = "unwind"))]
compile_error!("the C interface catches panics, so it needs panic = \"unwind\"");
