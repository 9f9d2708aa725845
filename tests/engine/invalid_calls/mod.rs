//! Every wrong call returns a typed error and changes nothing.

mod client_server;
mod fanout;
mod keys;
mod mesh;

use std::fmt::Display;
use std::time::Duration;

use wakeful::{Endpoint, Engine};
use wakeful_testkit::Node;

/// Returns the error. Panics if the call succeeded, or if the error's text lacks one of these words.
#[track_caller]
fn says<T, E: Display>(result: Result<T, E>, words: &[&str]) -> E {
    let Err(error) = result else { panic!("the call succeeded, but should fail with {words:?}") };
    let text = error.to_string();
    for word in words {
        assert!(text.contains(word), "{text:?} does not say {word:?}");
    }
    error
}

fn endpoint(port: u16) -> Endpoint {
    format!("tcp://127.0.0.1:{port}").parse().unwrap()
}

/// Returns everything that an engine shows to the outside.
fn state(engine: &mut Engine) -> String {
    format!("{:#?} {:?}", engine.snapshot(), engine.next_due().map(|due| due.reason))
}

/// Makes a call that must fail. Checks that it changed nothing, at once and after two more turns.
#[track_caller]
fn refused<T, E: Display>(
    node: &mut Node,
    words: &[&str],
    call: impl FnOnce(&mut Engine) -> Result<T, E>,
) -> E {
    let _ = node.turn();
    let before = state(&mut node.engine);
    let error = says(call(&mut node.engine), words);
    // The call may have opened and closed a socket. The next turns take in the last event of its monitor.
    let _ = node.turn();
    node.engine.wait(Some(Duration::ZERO)).unwrap();
    let _ = node.turn();
    assert_eq!(before, state(&mut node.engine), "{error}");
    error
}
