//! A player: one process with one engine and one registration. It obeys and reports, and leaves the judging to the driver.
//! It panics only at what no line shows: a damaged record, an error that a call must not have, a drain past its deadline.
//!
//! It reads commands from standard input, and exits when that ends.
//!
//! | command | effect |
//! |---|---|
//! | `register NUMBER`, `unregister` | with the settings of its flags; the number begins the ids of its records |
//! | `send COUNT BYTES` | so many records to each ready peer, of drawn sizes up to this one |
//! | `pace prompt`, `pace step MS`, `pace handler MS`, `pace gaps MS` | how it turns |
//! | `mark` | a publisher sends a beacon, and a small record that all subscribers want |
//! | `turns COUNT` | the next command waits for so many turns |
//! | `pause`, `unpause`, `prepare`, `resume`, `drain MS`, `drain-registration`, `close` | the engine's calls; a drain of 0 ms has no deadline |
//! | `stop`, `drop` | the engine ends, as after `Event::Stopped`; the process stays |
//! | `report NUMBER` | it prints its `state` from now on, until the number is 0 |
//! | `dump` | it prints a snapshot |
//!
//! Each line of its output begins with the monotonic clock in milliseconds. A link is a connection or a session, and is
//! named by the peer's seat (`*` if unknown) and a number. A stream is `message`, `request` or a topic.
//!
//! | line | meaning |
//! |---|---|
//! | `started FILES THREADS KIB` | what the process has before its engine |
//! | `did COMMAND` | comes before the effect |
//! | `ready SEAT LINK` | |
//! | `lost SEAT LINK REASON PENDING DISCARDED` | |
//! | `sent SEAT LINK STREAM ID BYTES PEERS` | the engine has accepted a record for so many peers |
//! | `replied SEAT LINK request ID BYTES` | |
//! | `got SEAT LINK STREAM ID BYTES` | comes before the confirmation |
//! | `gap SEAT LINK STREAM MISSED` | |
//! | `done ID OUTCOME` | a request has ended |
//! | `away MS` | so long it has not turned, although a turn was due |
//! | `state NUMBER READY BUSY SOCKETS HEAP_KIB DROPPED` | serving peers; unfinished calls; open sockets; `published_dropped` |
//! | `stopped DROPPED`, `ended` | `Event::Stopped` has come; the engine is dropped |

use std::collections::VecDeque;
use std::io::Write;
use std::sync::{Arc, OnceLock, mpsc};
use std::time::{Duration, Instant};
use std::{io, process, thread};

use rustix::process::{Signal, set_parent_process_death_signal};
use wakeful::{Engine, HostState, IoError, Pressure, RegisterError, Waker};
use wakeful_benchkit::system::monotonic;

use crate::host::Host;
use crate::process::Usage;
use crate::record::{IDS, NOISE};
use crate::settings::{self, channel, registration};

/// Prints a line with one system call, so that a kill loses none and tears none.
macro_rules! say {
    ($($text:tt)*) => { $crate::player::print(format_args!($($text)*)) };
}
pub(crate) use say;

pub fn print(text: std::fmt::Arguments<'_>) {
    io::stderr().write_all(format!("{} {text}\n", monotonic().as_millis()).as_bytes()).unwrap();
}

struct Logger;

impl log::Log for Logger {
    fn enabled(&self, metadata: &log::Metadata<'_>) -> bool {
        metadata.target().starts_with("wakeful")
    }

    fn log(&self, record: &log::Record<'_>) {
        if self.enabled(record.metadata()) {
            say!("log {}", record.args());
        }
    }

    fn flush(&self) {}
}

pub fn play() -> ! {
    // A frozen process would not see the end of its input.
    set_parent_process_death_signal(Some(Signal::KILL)).unwrap();
    log::set_logger(&Logger).unwrap();
    log::set_max_level(log::LevelFilter::Debug);
    let ((sender, lines), waker) = (mpsc::channel(), Arc::new(OnceLock::<Waker>::new()));
    let of_engine = Arc::downgrade(&waker);
    let reader = thread::spawn(move || {
        for line in io::stdin().lines().map_while(Result::ok) {
            let _ = sender.send(line);
            if let Some(waker) = of_engine.upgrade().as_deref().and_then(OnceLock::get) {
                waker.wake();
            }
        }
        process::exit(0)
    });
    std::sync::LazyLock::force(&NOISE);
    let Usage { files, threads, kib } = Usage::of("self");
    // The listing of the files has opened one itself.
    say!("started {} {threads} {kib}", files - 1);
    let mut player = Player::new();
    waker.get_or_init(|| player.engine.waker());
    while !player.is_over {
        player.commands.extend(lines.try_iter());
        player.heap += allocation_counter::measure(|| player.step()).bytes_current;
    }
    drop((player, waker));
    say!("ended");
    reader.join().unwrap()
}

struct Player {
    engine: Engine,
    host: Host,
    commands: VecDeque<String>,
    /// The next command waits for so many turns.
    turns: u64,
    pace: (String, u64),
    is_registered: bool,
    is_over: bool,
    /// That of a drain, and how many turns have begun after it.
    deadline: Option<(Instant, u32)>,
    /// The number of the wanted report, and its last text.
    report: (u64, String),
    /// What this thread has allocated and not freed. It is too high on libzmq, whose thread frees what was sent.
    heap: i64,
}

impl Player {
    fn new() -> Self {
        Self {
            engine: settings::engine(),
            host: Host::new(),
            commands: VecDeque::new(),
            turns: 0,
            pace: ("prompt".into(), 0),
            is_registered: false,
            is_over: false,
            deadline: None,
            report: (0, String::new()),
            heap: 0,
        }
    }

    fn step(&mut self) {
        let began = Instant::now();
        self.turns = self.turns.saturating_sub(1);
        while self.turns == 0 && !self.is_over {
            let Some(command) = self.commands.pop_front() else { break };
            self.obey(command);
        }
        if !self.is_over {
            self.host.work(&mut self.engine);
            self.report();
            let idle = self.wait();
            self.turn();
            let away = began.elapsed().saturating_sub(idle).as_millis();
            if away >= 200 {
                say!("away {away}");
            }
        }
        if self.host.is_stopped {
            say!("stopped {}", self.published_dropped());
            self.is_over = true;
        }
    }

    /// Returns how long the engine allowed the wait to be. An idle player waits without a limit, so that a lost wake-up
    /// shows as a hang.
    fn wait(&mut self) -> Duration {
        let (began, (pace, ms)) = (Instant::now(), &self.pace);
        match pace.as_str() {
            "step" => thread::sleep(Duration::from_millis(*ms)),
            "gaps" if self.host.dice.roll(3) == 0 => thread::sleep(Duration::from_millis(*ms)),
            _ => {
                let due = self.engine.next_due().map_or(Duration::MAX, |due| due.at - began);
                let is_busy = self.turns > 0 || !self.commands.is_empty() || self.host.has_work();
                self.engine.wait(is_busy.then_some(Duration::from_millis(2))).unwrap();
                return began.elapsed().min(due);
            }
        }
        Duration::ZERO
    }

    fn turn(&mut self) {
        if let Some((deadline, turns)) = &mut self.deadline {
            assert!(*turns < 2, "two turns have begun after the deadline of the drain");
            // Under a strict budget, the stop may wait until it is overdue. A peer then has 200 ms to read the last write.
            let grace = Duration::from_millis(if settings::is_on("--strict-budget") { 500 + 200 } else { 0 });
            *turns += u32::from(*deadline + grace < Instant::now());
        }
        let report = match self.pace.0.as_str() {
            "step" => self.engine.turn_for(Duration::from_millis(4), &mut self.host),
            _ => self.engine.turn(&mut self.host),
        };
        report.polled().unwrap();
    }

    /// The driver does not follow the state of the host, so the engine may refuse a change of state.
    fn obey(&mut self, command: String) {
        let words: Vec<&str> = command.split(' ').collect();
        let (number, engine) = (words.last().unwrap().parse().unwrap_or(0), &mut self.engine);
        if words[0].ends_with("register") && engine.snapshot().host == HostState::Stopped {
            return;
        } else if words[0] == "register" && !self.is_registered {
            match settings::register(engine) {
                // The last registration or process may still be closing.
                Err(RegisterError::Io { error: IoError::AddressInUse, .. }) => {
                    self.turns = 5;
                    return self.commands.push_front(command);
                }

                result => result.unwrap(),
            }
            (self.is_registered, self.host.last_id) = (true, number as u32 * IDS);
        } else if words[0] == "register" || words[0] == "unregister" && !self.is_registered {
            return;
        }
        say!("did {command}");
        match (words[0], registration()) {
            ("register", _) => {}
            ("unregister", Some(end)) => engine.unregister(&end).unwrap(),
            ("unregister", None) => engine.unregister_sessions(&channel()).unwrap(),
            ("send", _) => self.host.plan(words[1].parse().unwrap(), number as usize),
            ("pace", _) => {
                self.pace = (words[1].into(), number);
                self.host.handler_time =
                    Duration::from_millis(if words[1] == "handler" { number } else { 0 });
            }
            ("turns", _) => self.turns = number,
            ("pause", _) => engine.set_pressure(Pressure::Paused),
            ("unpause", _) => engine.set_pressure(Pressure::Running),
            ("prepare", _) => self.deadline = engine.prepare().err().and(self.deadline),
            ("resume", end) => {
                let _ = (engine.resume(), end.map(|end| engine.resume_registration(&end)));
                self.deadline = None;
            }
            ("drain", _) => {
                let deadline = (number > 0).then(|| Instant::now() + Duration::from_millis(number));
                match engine.drain(deadline) {
                    Ok(()) => self.deadline = deadline.map(|deadline| (deadline, 0)),
                    // The process was held up since it read the clock.
                    Err(wakeful::StateError::DeadlinePassed) => self.commands.push_front(command.clone()),
                    Err(_) => {}
                }
            }
            ("drain-registration", end) => drop(end.map(|end| engine.drain_registration(&end, None))),
            ("close", _) => self.host.close_one(engine),
            ("mark", _) => self.host.mark(engine),
            ("stop", _) => engine.stop(&mut self.host),
            ("drop", _) => self.is_over = true,
            ("report", _) => self.report = (number, String::new()),
            ("dump", _) => self.dump(),
            _ => panic!("no such command: {command}"),
        }
        self.is_registered &= words[0] != "unregister";
        self.is_over |= self.host.is_stopped;
    }

    fn dump(&self) {
        let snapshot = self.engine.snapshot();
        say!("dump {}; {}", snapshot.to_string().replace('\n', "; "), self.host);
        for status in &snapshot.connections {
            say!("dump {status}; {:?} {:?}", status.flow, status.delivery);
        }
    }

    fn published_dropped(&self) -> u64 {
        self.engine.snapshot().counters.published_dropped
    }

    fn report(&mut self) {
        // A publisher that has stopped may still wait for its subscribers. It is about to end, and so not settled.
        if self.report.0 > 0 && self.commands.is_empty() && self.engine.snapshot().host != HostState::Stopped
        {
            let busy = self.host.unfinished() + self.engine.delivery().pending;
            let (ready, sockets, heap) =
                (self.host.serving(), self.engine.sockets().open, self.heap >> 18 << 8);
            let state =
                format!("{} {ready} {busy} {sockets} {heap} {}", self.report.0, self.published_dropped());
            if state != self.report.1 {
                say!("state {state}");
                self.report.1 = state;
            }
        }
    }
}
