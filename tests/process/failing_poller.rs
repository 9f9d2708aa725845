//! A poller that fails. Each call that polls reports the failure to the host, but the log gets only one line.

use std::fs::File;
use std::{env, process};

use wakeful::{Inbox, IoError};
use wakeful_testkit::Config;
use wakeful_testkit::ms;
use wakeful_testkit::transport;

use crate::child;

#[test]
#[ignore = "needs a C compiler"]
fn each_wait_and_turn_reports_a_failing_poller_but_the_log_gets_one_line() {
    let file = env::temp_dir().join(format!("wakeful-blind-{}", process::id()));
    child::alone_with(
        |command| command.env("LD_PRELOAD", child::shim()).env("WAKEFUL_BLIND", file),
        || {
            const EBADF: IoError = IoError::System { errno: 9 };
            child::record_log(log::LevelFilter::Warn);
            let file = env::var("WAKEFUL_BLIND").unwrap();
            let (mut engine, mut inbox) = (transport::engine(Config::default()), Inbox::default());
            let mut look = || (engine.wait(Some(ms(1))), engine.turn(&mut inbox).poll_error);
            assert_eq!(look(), (Ok(()), None));
            File::create(&file).unwrap();
            (0..100).for_each(|_| assert_eq!(look(), (Err(EBADF), Some(EBADF))));
            assert_eq!(child::logged("wakeful"), 1);
            std::fs::remove_file(file).unwrap();
            assert_eq!(look(), (Ok(()), None));
        },
    );
}
