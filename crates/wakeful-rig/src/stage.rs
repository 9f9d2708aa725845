//! Two machines and their programs, which take turns on the thread of their scene.

use std::net::Ipv4Addr;
use std::thread;
use std::time::{Duration, Instant};

use crate::machine::Machine;
use crate::router::{Path, Router};

/// These addresses are reserved for documentation (RFC 5737), and exist only within a scene.
pub const LISTENER: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);
pub const DIALLER: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 2);
pub const SPARE: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 3);

pub const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

pub const fn s(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// What a program has seen.
#[derive(Default)]
pub struct Diary {
    /// How many of its messages were accepted.
    pub sent: u64,
    pub bytes: usize,
    /// How many published records it has got, and how many more gaps have reported.
    pub published: u64,
    pub missed: u64,
    pub replies: usize,
    pub failed_requests: usize,
    pub failed_dials: Vec<wakeful::Failure>,
    /// The reason of each lost connection.
    pub losses: Vec<String>,
}

pub trait Program {
    /// Does the work that waits, and never blocks.
    fn turn(&mut self, diary: &mut Diary);
    /// Returns whether the message was accepted.
    fn send(&mut self, payload: &[u8]) -> bool;
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Load {
    /// It does not even turn.
    Frozen,
    Quiet,
    /// It sends a small message in each step.
    Steady,
    /// It sends as much as is accepted, up to 1 MiB in each step.
    Flood,
}

pub struct Player {
    machine: Machine,
    program: Box<dyn Program>,
    pub load: Load,
    pub diary: Diary,
}

pub struct Stage {
    pub router: Router,
    pub listener: Machine,
    pub dialler: Machine,
    pub players: Vec<Player>,
    pub step: Duration,
}

impl Stage {
    pub fn new(path: Path) -> Self {
        let router = Router::new(path);
        let [listener, dialler] = [LISTENER, DIALLER].map(|address| router.machine(address));
        Self { router, listener, dialler, players: Vec::new(), step: ms(50) }
    }

    /// Starts a program on the listener's machine, and returns its place among the players.
    pub fn listen<P: Program + 'static>(&mut self, load: Load, start: impl FnOnce() -> P) -> usize {
        self.start(self.listener.clone(), load, start)
    }

    /// Does the same on the dialler's machine.
    pub fn dial<P: Program + 'static>(&mut self, load: Load, start: impl FnOnce() -> P) -> usize {
        self.start(self.dialler.clone(), load, start)
    }

    fn start<P: Program + 'static>(
        &mut self,
        machine: Machine,
        load: Load,
        start: impl FnOnce() -> P,
    ) -> usize {
        machine.enter();
        self.players.push(Player { machine, program: Box::new(start()), load, diary: Diary::default() });
        self.players.len() - 1
    }

    pub fn play(&mut self, time: Duration) {
        let end = Instant::now() + time;
        self.until("the end", Duration::MAX, |_| Instant::now() >= end);
    }

    /// Plays until something `is_done`, and returns how long that took. Fails beyond the `limit`.
    pub fn until(&mut self, what: &str, limit: Duration, is_done: impl Fn(&Self) -> bool) -> Duration {
        let began = Instant::now();
        loop {
            self.players.iter_mut().filter(|it| it.load != Load::Frozen).for_each(Player::step);
            assert!(began.elapsed() <= limit, "{what} took more than {limit:?}; lost: {:?}", self.losses());
            if is_done(self) {
                return began.elapsed();
            }
            thread::sleep(self.step);
        }
    }

    /// Plays until each of these players has received more.
    pub fn until_traffic(&mut self, receivers: &[usize], limit: Duration) -> Duration {
        let before: Vec<_> = self.players.iter().map(|it| it.diary.bytes).collect();
        self.until("traffic", limit, |stage| {
            receivers.iter().all(|&it| stage.players[it].diary.bytes > before[it])
        })
    }

    pub fn outage(&mut self, time: Duration) {
        let end = self.router.fail_for(time);
        self.play(end - Instant::now());
    }

    pub fn losses(&self) -> Vec<&str> {
        self.players.iter().flat_map(|it| &it.diary.losses).map(String::as_str).collect()
    }
}

impl Player {
    fn step(&mut self) {
        self.machine.enter();
        self.program.turn(&mut self.diary);
        let (count, payload): (_, &[u8]) = match self.load {
            Load::Frozen | Load::Quiet => return,
            Load::Steady => (1, &[0; 100]),
            Load::Flood => (64, &[0; 16 << 10]),
        };
        self.diary.sent += (0..count).take_while(|_| self.program.send(payload)).count() as u64;
    }
}
