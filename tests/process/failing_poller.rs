//! A poller that fails. Each call that polls reports the failure to the host, but the log gets only one line.

use std::fs::File;
use std::{env, process};

use wakeful::{Config, Inbox, IoError};
use wakeful_testkit::ms;
use wakeful_testkit::transport;

use crate::child;

#[test]
#[ignore = "needs a C compiler"]
fn each_wait_and_turn_reports_a_failing_poller_but_the_log_gets_one_line() {
    let shim = child::shim();
    let file = env::temp_dir().join(format!("wakeful-blind-{}", process::id()));
    let file = file.to_str().unwrap();
    let mut scene = child::start_with(&["blind", file], &[("LD_PRELOAD", &shim), ("WAKEFUL_BLIND", file)]);
    assert_eq!(scene.said("seeing"), "Ok(()) None");
    let _ = scene.said("blind now");
    assert_eq!(scene.said("blind"), format!("{:?} {:?}", Err::<(), _>(EBADF), Some(EBADF)));
    assert_eq!(scene.said("log lines"), "1");
    assert_eq!(scene.said("seeing again"), "Ok(()) None");
}

const EBADF: IoError = IoError::System { errno: 9 };

/// Waits and turns with a working poller, then a hundred times with a failing one, then with a working one
/// again.
pub fn play(file: &str) {
    let (mut engine, mut inbox) = (transport::engine(Config::default()), Inbox::default());
    let mut look = || {
        let waited = engine.wait(Some(ms(1)));
        format!("{waited:?} {:?}", engine.turn(&mut inbox).poll_error)
    };
    println!("seeing: {}", look());
    File::create(file).unwrap();
    println!("blind now: yes");
    let last = (0..100).map(|_| look()).last().unwrap();
    println!("blind: {last}");
    println!("log lines: {}", child::logged("wakeful"));
    std::fs::remove_file(file).unwrap();
    println!("seeing again: {}", look());
    process::exit(0);
}
