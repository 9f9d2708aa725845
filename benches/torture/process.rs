//! The driver's end of a player. A player prints into a file, so it never waits for the driver, and the file outlives it.

use std::fs::{self, File};
use std::io::Read;
use std::path::Path;
use std::process::{Command, Stdio};

use rustix::process::Signal;
use wakeful_benchkit::system::monotonic;

pub fn now() -> u64 {
    monotonic().as_millis() as u64
}

/// A line of a player, or what the driver did to it: `did freeze`, `did thaw`, `did kill`.
pub struct Line {
    pub at: u64,
    pub words: Vec<String>,
}

impl Line {
    pub fn is(&self, word: &str) -> bool {
        self.words[0] == word
    }

    pub fn did(&self, commands: &[&str]) -> bool {
        self.is("did") && commands.contains(&self.words[1].as_str())
    }

    pub fn number(&self, at: usize) -> u64 {
        self.words[at].parse().unwrap()
    }
}

#[derive(Debug)]
pub struct Usage {
    pub files: u64,
    pub threads: u64,
    /// Resident memory without a file behind it.
    pub kib: u64,
}

impl Usage {
    pub fn of(process: &str) -> Self {
        let count =
            |folder| fs::read_dir(format!("/proc/{process}/{folder}")).map_or(0, Iterator::count) as u64;
        let status = fs::read_to_string(format!("/proc/{process}/status")).unwrap_or_default();
        let kib = status.lines().find_map(|line| line.strip_prefix("RssAnon:")?.split_whitespace().next());
        Self { files: count("fd"), threads: count("task"), kib: kib.map_or(0, |kib| kib.parse().unwrap()) }
    }
}

/// One run of a seat. Dropping it kills the process.
pub struct Process {
    pub seat: usize,
    pub name: String,
    pub flags: Vec<String>,
    pub lines: Vec<Line>,
    /// How many records and replies it has got.
    pub records: u64,
    pub is_killed: bool,
    /// Its engine is gone, with the process or without it.
    pub has_ended: bool,
    pub frozen_until: Option<u64>,
    child: wakeful_harness::Process,
    output: File,
    unfinished_line: Vec<u8>,
}

impl Process {
    pub fn start(seat: usize, name: String, flags: Vec<String>, folder: &Path) -> Self {
        let path = folder.join(format!("{name}.log"));
        // The program's file may be replaced during a long run.
        let mut command = Command::new("/proc/self/exe");
        command
            .args(&flags)
            // With these, glibc returns what is freed, and resident memory shows what is kept.
            .envs([("MALLOC_MMAP_THRESHOLD_", "16384"), ("MALLOC_TRIM_THRESHOLD_", "131072")])
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(File::create(&path).unwrap());
        let child = wakeful_harness::Process::spawn(&mut command);
        let (output, lines, unfinished_line) = (File::open(path).unwrap(), Vec::new(), Vec::new());
        let (is_killed, has_ended, frozen_until) = (false, false, None);
        Self {
            seat,
            name,
            flags,
            lines,
            records: 0,
            is_killed,
            has_ended,
            frozen_until,
            child,
            output,
            unfinished_line,
        }
    }

    pub fn flag(&self, name: &str) -> Option<&str> {
        self.flags.iter().skip_while(|flag| *flag != name).nth(1).map(String::as_str)
    }

    pub fn is_direct(&self) -> bool {
        self.flag("--direct") == Some("1")
    }

    /// Over ipc, libzmq discards what the socket of a subscriber holds if the publisher closes while its queue is full.
    pub fn discards_at_close(&self) -> bool {
        let is_over_ipc = self.flag("--dial").is_some_and(|peers| peers.contains("ipc:"));
        self.flag("--role") == Some("subscriber") && is_over_ipc && !self.is_direct()
    }

    /// Sends commands that are separated by `; `, all at once. If the process has died, `read` finds that.
    pub fn tell(&mut self, commands: &str) {
        if self.child.stdin.is_some() {
            let _ = self.child.tell(&commands.replace("; ", "\n"));
        }
    }

    fn signal(&mut self, signal: Signal, name: &str) {
        self.lines.push(Line { at: now(), words: vec!["did".into(), name.into()] });
        self.child.signal(signal);
    }

    /// A process that has printed nothing might not yet die with the driver, and is left alone.
    pub fn freeze(&mut self, ms: u64) {
        if self.frozen_until.is_none() && !self.is_killed && !self.lines.is_empty() {
            self.signal(Signal::STOP, "freeze");
            self.frozen_until = Some(now() + ms);
        }
    }

    pub fn kill(&mut self) {
        if !self.is_killed {
            self.signal(Signal::KILL, "kill");
            self.child.wait().unwrap();
            (self.is_killed, self.has_ended, self.frozen_until) = (true, true, None);
        }
    }

    /// Takes the new lines, and ends a freeze. Fails if the process has died by itself.
    pub fn read(&mut self) -> Result<(), String> {
        let status = if self.is_killed { None } else { self.child.try_wait().unwrap() };
        self.output.read_to_end(&mut self.unfinished_line).unwrap();
        let whole = self.unfinished_line.iter().rposition(|&byte| byte == b'\n').map_or(0, |at| at + 1);
        for text in String::from_utf8_lossy(&self.unfinished_line[..whole]).lines() {
            let timed = text.split_once(' ').and_then(|(at, rest)| Some((at.parse().ok()?, rest.to_owned())));
            let (at, text) = timed.unwrap_or_else(|| (now(), format!("| {text}")));
            self.has_ended |= text == "ended";
            self.records += u64::from(text.starts_with("got ") || text.starts_with("done "));
            self.lines.push(Line { at, words: text.split(' ').map(String::from).collect() });
        }
        self.unfinished_line.drain(..whole);
        if let Some(status) = status {
            (self.is_killed, self.has_ended) = (true, true);
            let text = self.all("|").filter(|line| line.words.len() > 2).take(2);
            let text: Vec<String> = text.map(|line| line.words[1..].join(" ")).collect();
            // docs/libzmq.md lists this abort of libzmq, at the end of a linger. To the peers it is a kill.
            if !text.join(" ").contains("session_base.cpp:260") {
                return Err(format!("{} has died ({status}): {}", self.name, text.join(" ")));
            }
            eprintln!("{} has met libzmq's abort at the end of a linger", self.name);
            self.lines.push(Line { at: now(), words: vec!["did".into(), "kill".into()] });
            self.frozen_until = None;
        }
        if self.frozen_until.take_if(|until| *until <= now()).is_some() {
            self.signal(Signal::CONT, "thaw");
        }
        Ok(())
    }

    pub fn all<'a>(&'a self, word: &'a str) -> impl DoubleEndedIterator<Item = &'a Line> + Clone {
        self.lines.iter().filter(move |line| line.is(word))
    }

    pub fn usage(&self) -> Usage {
        Usage::of(&self.child.id().to_string())
    }
}
