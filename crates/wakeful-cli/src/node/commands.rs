//! Takes commands from standard input, and executes them.

use std::error::Error;
use std::io::{self, BufRead, BufReader, IsTerminal, Read};
use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, poll};
use wakeful::{Engine, Pressure};

use crate::input::{self, Command};
use crate::lines::Line;
use crate::lines::objects::{FANOUT, STREAM};
use crate::node::files::{NOT_FOR_SESSIONS, Source, registration};
use crate::node::host::Node;
use crate::output::say;

const LINE_BYTES_MAX: u64 = 8 << 10;
/// The most commands that wait, and the most between two turns.
pub const WAITING_MAX: usize = 64;
const BACKGROUND_PAUSE: Duration = Duration::from_millis(200);

/// Standard input. A terminal is read only in the foreground, because a read stops a job in the background.
struct Foreground;

impl Read for Foreground {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let input = io::stdin();
        while input.is_terminal() {
            // The thread waits here and not in the read, because Ctrl-Z and `bg` may come at any time.
            poll(&mut [PollFd::new(&input, PollFlags::IN)], None)?;
            match rustix::termios::tcgetpgrp(&input) {
                Ok(group) if group != rustix::process::getpgrp() => thread::sleep(BACKGROUND_PAUSE),
                _ => break,
            }
        }
        Ok(rustix::io::read(input, buffer)?)
    }
}

/// Reads lines on a separate thread, because reading can block. The end of the input does not stop the node.
pub fn read() -> Receiver<Vec<u8>> {
    let (sender, lines) = mpsc::sync_channel(WAITING_MAX);
    thread::spawn(move || -> io::Result<()> {
        let mut input = BufReader::new(Foreground);
        loop {
            let mut line = Vec::new();
            let count = input.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut line)?;
            if count as u64 == LINE_BYTES_MAX && !line.ends_with(b"\n") {
                say!("a line of more than {LINE_BYTES_MAX} bytes is no command");
                input.skip_until(b'\n')?;
            } else if count == 0 || sender.send(line).is_err() {
                return Ok(());
            }
        }
    });
    lines
}

/// Executes a line, or says on standard error why not.
pub fn obey(line: &[u8], engine: &mut Engine, node: &mut Node) {
    if let Err(error) = execute(line, engine, node) {
        say!("{}: {error}", String::from_utf8_lossy(line).trim());
    }
}

fn execute(line: &[u8], engine: &mut Engine, node: &mut Node) -> Result<(), Box<dyn Error>> {
    let Some(command) = input::command(line)? else { return Ok(()) };
    let deadline = |time: Option<Duration>| time.map(|time| Instant::now() + time);
    match command {
        Command::Drain(Some(time)) if node.bridge.is_some() => node.drain(engine, time),
        Command::Pause
        | Command::Run
        | Command::Prepare
        | Command::Resume
        | Command::Relocate(_)
        | Command::Drain(None)
            if node.bridge.is_some() =>
        {
            return Err("a bridge sets its own state; there are drain SECONDS and stop".into());
        }
        Command::Pause | Command::Run | Command::Prepare | Command::Weight(..)
            if node.lines.topology == FANOUT =>
        {
            return Err("not for a publisher or subscriber; there are relocate, drain, resume, allow FILE, keys FILE, \
                        secret FILE, reload, close-untrusted, snapshot and stop"
                .into());
        }
        Command::Pause | Command::Run if node.lines.topology == STREAM => return Err(NOT_FOR_SESSIONS.into()),
        Command::Prepare => engine.prepare()?,
        Command::Resume => engine.resume()?,
        Command::Relocate(time) => engine.relocate(deadline(time))?,
        Command::Drain(time) => engine.drain(deadline(time))?,
        Command::Pause => engine.set_pressure(Pressure::Paused),
        Command::Run => engine.set_pressure(Pressure::Running),
        Command::Weight(channel, weight) => {
            if !engine.set_weight(&channel, weight) {
                return Err(format!("channel {channel} is not served here").into());
            }
        }
        Command::Allow(file) => node.files.load(Source::Allowed(file), engine)?,
        Command::Keys(file) => {
            engine.set_keys(&registration(engine)?, input::read(file, input::key_pair)?)?;
        }
        Command::Secret(file) => node.files.load(Source::Secret(file), engine)?,
        Command::Reload => {
            node.files.load(Source::Tls(node.tls.clone()), engine)?;
            node.lines.print(Line::Reloaded);
        }
        Command::CloseUntrusted => node.lines.print(Line::Untrusted { closed: engine.close_untrusted() }),
        Command::Snapshot => node.report(engine),
        Command::Stop => {
            if let Some(bridge) = &mut node.bridge {
                bridge.drain(Duration::ZERO);
            }
            node.is_done = true;
        }
    }
    Ok(())
}
