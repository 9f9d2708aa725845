//! The driver of one scene. In each round a storm of drawn acts is followed by a calm, in which all players serve and turn
//! promptly: then every link must come back, and every call must end. At last all players end, and must keep nothing.

mod calm;

use std::fmt::Write;
use std::time::{Duration, Instant};
use std::{fs, thread};

use tempfile::TempDir;
use wakeful_benchkit::options::option;
use wakeful_testkit::Dice;
use wakeful_testkit::tls::Authority;

use crate::judge::{self, Outcome};
use crate::process::{Process, now};
use crate::settings;

const TICK_MS: u64 = 20;

/// The roles that listen and dial, and the schemes. `tls` is TCP under TLS, and `rings` is `ipc` with shared memory.
const TOPOLOGIES: [(&str, &str, &[&str]); 5] = [
    ("server", "client", &["tcp", "ipc", "rings", "tls"]),
    ("node", "node", &["tcp", "ipc", "rings", "tls"]),
    ("publisher", "subscriber", &["tcp", "ipc", "ipc", "rings", "tls"]),
    ("publisher", "subscriber", &["tcp", "ipc", "ipc", "rings", "tls"]),
    ("listener", "dialler", &["tcp", "ws", "tls", "wss"]),
];

/// A place in the topology, which one process after another takes.
struct Seat {
    role: &'static str,
    flags: Vec<String>,
    /// How many ready links it has when all is well.
    links: usize,
    /// Whether its registration and its process may end in a storm.
    is_mortal: bool,
    /// The index of its present process.
    process: usize,
    runs: u64,
}

pub struct Scene {
    seed: u64,
    dice: Dice,
    /// `None` in a brief scene.
    until: Option<Instant>,
    is_under_tls: bool,
    /// Whether all ends of a feed are on the direct transport, and set nothing.
    is_agreed: bool,
    has_rings: bool,
    seats: Vec<Seat>,
    processes: Vec<Process>,
    /// Numbers the registrations and the reports.
    count: u64,
    folder: TempDir,
}

pub fn dice(seed: u64) -> Dice {
    Dice(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(29))
}

impl Scene {
    /// Each `stage` of each driver has a loopback address of its own, so its ports stay free while a process is replaced.
    pub fn draw(seed: u64, stage: u8, until: Option<Instant>) -> Self {
        let mut dice = dice(seed);
        let folder = tempfile::Builder::new().prefix(&format!("torture-{seed}-")).tempdir().unwrap();
        let (listens, dials, schemes) = TOPOLOGIES[(seed % 5) as usize];
        let (scheme, path) = (dice.pick(schemes).unwrap(), folder.path().display());
        let chosen = option::<String>("--scheme");
        let scheme = chosen.as_deref().filter(|it| schemes.contains(it)).unwrap_or(scheme);
        let (pid, is_session, is_mesh) = (std::process::id(), listens == "listener", listens == "node");
        let host = format!("127.{}.{}.{}", 1 + pid / 256 % 254, pid % 256, 1 + stage);
        let endpoint = |port: usize| match scheme {
            "ipc" | "rings" => format!("ipc://{path}/{port}"),
            "tls" if !is_session => format!("tcp://{host}:{}", 21000 + port),
            _ => format!("{scheme}://{host}:{}", 21000 + port),
        };
        let mut shared = Vec::new();
        let mut share = |flag: &str, value: &dyn ToString| shared.extend([flag.into(), value.to_string()]);
        let is_under_tls = matches!(scheme, "tls" | "wss");
        if is_under_tls {
            let authority = Authority::new("torture");
            let issued = authority.issue(&[settings::NAME]);
            for (name, pem) in [("authority", authority.pem), ("chain", issued.chain), ("key", issued.key)] {
                fs::write(format!("{path}/{name}.pem"), pem).unwrap();
            }
            share("--tls", &path);
        }
        if is_session {
            share("--payload-bytes", &dice.pick(&[1024, 64 << 10, 64 << 10, 2 << 20]).unwrap());
        } else if dice.roll(3) == 0 {
            share("--secret", &"a-secret-that-all-players-share");
        }
        if scheme == "rings" {
            share("--shared-memory-bytes", &dice.pick(&[20 << 20, 1 << 30, 1 << 30]).unwrap());
        }
        // In the other scenes of fanout, two ends agree on numbering if both happen to be on the direct transport.
        let (is_numbered, is_agreed) = (seed % 10 == 3, seed % 10 == 8);
        share("--numbered", &u8::from(is_numbered));
        share("--retry-ms", &until.map_or(100, |_| dice.pick(&[100, 500, 500, 5000]).unwrap()));

        let listeners =
            if is_mesh { 2 + dice.index(3) } else { 1 + dice.index(if is_session { 1 } else { 2 }) };
        let all = listeners + if is_mesh { 0 } else { dice.pick(&[1, 1, 2, 3, 5]).unwrap() };
        let (is_mutual, mortals) = (is_mesh && dice.roll(3) == 0, dice.roll(3));
        let seat = |at: usize| {
            let role = if at < listeners { listens } else { dials };
            let is_dialled =
                |other: &usize| if is_mesh { *other < at || is_mutual && *other > at } else { role == dials };
            let dialled: Vec<String> = (0..listeners)
                .filter(is_dialled)
                .map(|seat| format!("{seat}={}", endpoint(2 * seat)))
                .collect();
            let own = [
                ("--role", role.into()),
                ("--seat", at.to_string()),
                ("--bind", endpoint(2 * at)),
                ("--bind-completion", endpoint(2 * at + 1)),
                ("--dial", dialled.join(",")),
            ];
            let flags = own.into_iter().flat_map(|(flag, value)| [flag.into(), value]).chain(shared.clone());
            let links = match role {
                "node" => all - 1,
                "publisher" => 0,
                "server" | "listener" => all - listeners,
                _ => listeners,
            };
            Seat {
                role,
                flags: flags.collect(),
                links,
                is_mortal: mortals > 0 || role == listens,
                process: 0,
                runs: 0,
            }
        };
        let seats = (0..all).map(seat).collect();
        Self {
            seed,
            dice,
            until,
            is_under_tls,
            is_agreed,
            has_rings: scheme == "rings",
            seats,
            processes: Vec::new(),
            count: 0,
            folder,
        }
    }

    pub fn play(&mut self) -> Outcome {
        for seat in 0..self.seats.len() {
            self.start(seat);
        }
        for _ in 0..=self.until.map_or(0, |_| self.dice.roll(3)) {
            if self.dice.roll(4) > 0 {
                self.calm()?;
            }
            for _ in 0..self.until.map_or(4, |_| 4 + self.dice.roll(20)) {
                self.act()?;
            }
            self.calm()?;
            if self.dice.roll(3) == 0 {
                self.roll_out()?;
            }
            judge::verdicts(&self.processes)?;
            if self.until.is_some_and(|until| until < Instant::now()) {
                break;
            }
        }
        if self.until.is_some() {
            self.await_that("memory does not come back", Self::is_lean)?;
        }
        self.finish()?;
        judge::records(&self.processes)
    }

    fn pick<T: Copy>(&mut self, of: &[T]) -> T {
        self.dice.pick(of).unwrap()
    }

    /// Draws a time. A brief scene has only short ones.
    fn ms(&mut self, of: &[u64]) -> u64 {
        self.pick(of).min(self.until.map_or(50, |_| u64::MAX))
    }

    fn at(&mut self, seat: usize) -> &mut Process {
        &mut self.processes[self.seats[seat].process]
    }

    fn present(&self) -> impl Iterator<Item = (&Seat, &Process)> {
        self.seats.iter().map(|seat| (seat, &self.processes[seat.process]))
    }

    fn tell_all(&mut self, commands: &str) {
        (0..self.seats.len()).for_each(|seat| self.at(seat).tell(commands));
    }

    /// A process has its own dice, since the moment of its start depends on the timing.
    fn start(&mut self, at: usize) {
        let seat = &mut self.seats[at];
        (seat.process, seat.runs) = (self.processes.len(), seat.runs + 1);
        let seed = (self.seed * 1000 + seat.runs) * 10 + at as u64;
        let mut dice = dice(seed);
        let is_direct = dice.roll(2) == 0
            || self.is_agreed
            || self.has_rings && dice.roll(4) > 0
            || self.is_under_tls && !matches!(seat.role, "listener" | "dialler");
        let own = ["--seed".into(), seed.to_string(), "--direct".into(), u8::from(is_direct).to_string()];
        let flags = [&seat.flags[..], &own, &settings::draw(&mut dice)].concat();
        let name = format!("{}-{at}.{}", seat.role, seat.runs);
        self.processes.push(Process::start(at, name, flags, self.folder.path()));
        self.register(at, &mut dice);
    }

    /// Registers a player, which often changes its state in the first turns of its handshakes.
    fn register(&mut self, seat: usize, dice: &mut Dice) {
        self.count += 1;
        let (before, after) = self.change(seat, dice);
        let (register, turns) = (format!("register {}", self.count), format!("turns {}", 1 + dice.roll(8)));
        self.at(seat).tell(&match dice.roll(4) {
            0 => register,
            1 => format!("{register}; {turns}; {before}; turns {}; {after}", 1 + dice.roll(4)),
            _ => format!("{before}; {register}; {turns}; {after}"),
        });
    }

    /// Draws a change of state, and its reverse. The listener of sessions drops messages while it prepares.
    fn change(&self, seat: usize, dice: &mut Dice) -> (&'static str, &'static str) {
        match dice.roll(6) {
            0 => ("drain 0", "resume"),
            1 if !matches!(self.seats[seat].role, "listener" | "dialler") => ("prepare", "resume"),
            2 => ("drain-registration", "resume"),
            _ => ("pause", "unpause"),
        }
    }

    fn burst(&mut self) -> String {
        let small = [(2000, 40), (1000, 3000), (300, 30_000), (100, 140_000)];
        let (count, bytes) = match self.until.map_or(0, |_| self.dice.roll(40)) {
            0 if self.until.is_none() => (10, 200_000),
            0 => (2, 17 << 20),
            1..4 => (4, 4200 << 10),
            4..12 => (10, 1100 << 10),
            12..20 => (40, 400_000),
            _ => self.pick(&small),
        };
        format!("send {} {bytes}", 1 + self.dice.roll(count))
    }

    fn end(&mut self) -> String {
        let ms = self.ms(&[50, 300, 1500, 5000]);
        match self.dice.roll(6) {
            0 => "stop".into(),
            1 => "drop".into(),
            2 => format!("drain {ms}; turns {}; drop", 1 + self.dice.roll(100)),
            _ => format!("drain {ms}"),
        }
    }

    fn act(&mut self) -> Outcome {
        let (seat, burst, end) = (self.dice.index(self.seats.len()), self.burst(), self.end());
        let (mut dice, is_mortal) = (Dice(self.dice.roll(1 << 30)), self.seats[seat].is_mortal);
        let (before, after) = self.change(seat, &mut dice);
        let gaps = format!("gaps {}", self.ms(&[210, 250, 600, 1200, 2500]));
        let pace = self.pick(&["prompt", "step 16", "step 16", "handler 1", "handler 20", &gaps, &gaps]);
        let freeze = if dice.roll(30) == 0 { self.ms(&[17_000]) } else { self.ms(&[50, 250, 1000, 3000]) };
        match self.dice.roll(24) {
            0..4 => self.at(seat).tell(&format!("pace {pace}")),
            4 | 5 => self.at(seat).tell(before),
            6 => self.at(seat).tell(after),
            7 | 8 => self.at(seat).freeze(freeze),
            9 if is_mortal => self.at(seat).tell("close"),
            10 | 11 if is_mortal => {
                self.at(seat).tell(&format!("{burst}; turns {}; unregister", 1 + dice.roll(3)));
                self.register(seat, &mut dice);
            }
            12 if is_mortal => self.at(seat).kill(),
            13 | 14 if is_mortal => {
                self.at(seat).tell(&format!("{burst}; turns {}; {end}", 1 + dice.roll(3)));
            }
            15 | 16 if is_mortal => {
                let leave = if dice.roll(2) == 0 { "unregister" } else { &end };
                self.abandon(seat, &format!("{burst}; turns 20; {leave}"))?;
            }
            _ => self.tell_all(&burst),
        }
        let ms = self.ms(&[0, 20, 20, 100, 300, 800]);
        self.sleep(ms)?;
        self.replace();
        Ok(())
    }

    /// A player leaves with a backlog for peers that stand still. They may die just as its 200 ms for that are over.
    fn abandon(&mut self, seat: usize, commands: &str) -> Outcome {
        let others = (0..self.seats.len()).filter(|other| *other != seat);
        let (ms, after, began) = (self.ms(&[700, 2000]), 197 + self.dice.roll(6), now());
        others.clone().for_each(|other| self.at(other).freeze(ms));
        self.at(seat).tell(commands);
        let are_killed = self.dice.roll(2) == 0 && self.seats.iter().all(|seat| seat.is_mortal);
        while are_killed && now() < began + ms {
            self.tick()?;
            let mut lines = self.at(seat).lines.iter().rev().take_while(|line| line.at >= began);
            if let Some(left) = lines.find(|line| line.did(&["unregister", "stop", "drop"])) {
                thread::sleep(Duration::from_millis((left.at + after).saturating_sub(now())));
                others.for_each(|other| self.at(other).kill());
                break;
            }
        }
        Ok(())
    }

    /// Starts a process in each seat whose engine is gone. Of the old processes, every other one exits.
    fn replace(&mut self) {
        for seat in 0..self.seats.len() {
            if self.at(seat).has_ended {
                if self.seats[seat].runs.is_multiple_of(2) {
                    self.at(seat).kill();
                }
                self.start(seat);
            }
        }
    }

    fn tick(&mut self) -> Outcome {
        thread::sleep(Duration::from_millis(TICK_MS));
        self.processes.iter_mut().try_for_each(Process::read)
    }

    fn sleep(&mut self, ms: u64) -> Outcome {
        let until = now() + ms;
        while now() < until {
            self.tick()?;
        }
        Ok(())
    }

    pub fn records(&self) -> u64 {
        self.processes.iter().map(|process| process.records).sum()
    }

    /// Returns the settings and the last lines of all players, apart from single records. Their files are kept.
    pub fn story(&mut self) -> String {
        self.tell_all("dump");
        let _ = self.sleep(500);
        let (mut lines, mut story) = (Vec::new(), String::new());
        for process in &self.processes {
            writeln!(story, "{}: {}", process.name, process.flags.join(" ")).unwrap();
            let told = process
                .lines
                .iter()
                .filter(|line| !["sent", "replied", "got", "done", "state"].contains(&&*line.words[0]));
            lines.extend(told.map(|line| {
                (line.at, format!("{} {:14} {}\n", line.at, process.name, line.words.join(" ")))
            }));
        }
        lines.sort_by_key(|(at, _)| *at);
        let lines: Vec<String> = lines.into_iter().map(|(_, line)| line).collect();
        fs::write(self.folder.path().join("story"), story.clone() + &lines.concat()).unwrap();
        self.folder.disable_cleanup(true);
        story
            + &lines[lines.len().saturating_sub(150)..].concat()
            + &format!("all lines: {}", self.folder.path().display())
    }
}
