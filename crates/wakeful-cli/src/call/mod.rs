//! The commands that do one job and give its result as an exit code.

pub mod bench;
mod caller;
mod flags;
pub mod ping;
pub mod publish;
mod records;
pub mod request;
pub mod send;
mod timeout;

use std::error::Error;
use std::os::fd::BorrowedFd;
use std::time::Instant;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use wakeful::Engine;

use crate::node::RESPONSE_MAX;

type Outcome<T = ()> = Result<T, Box<dyn Error>>;

/// Waits until the engine needs a turn or `input` has bytes, and at most until a signal should be noticed.
fn wait(engine: &mut Engine, input: Option<BorrowedFd<'_>>) -> Outcome {
    let Some(input) = input else { return Ok(engine.wait(Some(RESPONSE_MAX))?) };
    let due = engine.next_due().map(|due| due.at.saturating_duration_since(Instant::now()));
    let time = Timespec::try_from(due.map_or(RESPONSE_MAX, |due| due.min(RESPONSE_MAX)))?;
    match poll(&mut [PollFd::new(engine, PollFlags::IN), PollFd::new(&input, PollFlags::IN)], Some(&time)) {
        Ok(_) | Err(Errno::INTR) => Ok(()),
        Err(error) => Err(error.into()),
    }
}
