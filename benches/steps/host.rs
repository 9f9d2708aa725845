//! The host that is measured.

use std::thread::sleep;
use std::time::{Duration, Instant};

use wakeful::{Engine, EngineBuilder, Event, SessionEvent, SessionId, Transport, host_fn};
use wakeful_benchkit::engine::PATIENCE;
use wakeful_benchkit::options::{flag, full_or};
use wakeful_benchkit::process::Child;
use wakeful_benchkit::system::{spin, thread_time};
use wakeful_testkit::tls::USUAL;

const STEP: Duration = Duration::from_millis(1);
const BUDGET: Duration = Duration::from_micros(200);

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Direct,
    Libzmq,
    Tls,
}

#[derive(Default)]
pub struct Row {
    pub label: String,
    /// The microseconds of each call.
    pub calls: Vec<f64>,
    /// The calls of `turn_for` that went beyond their budget to keep peers alive.
    pub overdue: u32,
    /// The microseconds of the longest loop that only spun, for the budget at most. What exceeds the budget there is the machine's doing.
    pub longest_control: f64,
}

#[derive(Default)]
pub struct Seen {
    pub ready: usize,
    pub lost: usize,
    pub messages: usize,
    pub completed: usize,
    pub subscribers: usize,
    pub sessions: Vec<SessionId>,
    pub is_stopped: bool,
}

pub struct Stepper {
    pub engine: Engine,
    pub kind: Kind,
    pub seen: Seen,
    pub rows: Vec<Row>,
    /// The row that is being measured.
    row: Row,
    next: Instant,
}

impl Stepper {
    pub fn new(kind: Kind, is_strict: bool) -> Self {
        let builder = EngineBuilder::new().strict_budget(is_strict).reserve_connections(full_or(5_000, 5));
        let builder = match kind {
            Kind::Direct => builder.transport(Transport::Direct),
            Kind::Libzmq => builder.transport(Transport::Libzmq),
            Kind::Tls => {
                builder.transport(Transport::Direct).tls(USUAL.1.shown().authorities(&USUAL.0.pem).unwrap())
            }
        };
        let seen = Seen { sessions: Vec::with_capacity(5_000), ..Seen::default() };
        Self {
            engine: builder.build().unwrap(),
            kind,
            seen,
            rows: Vec::new(),
            row: Row::default(),
            next: Instant::now(),
        }
    }

    /// Starts a process with so many peers of one role.
    pub fn start(&self, role: &str, count: usize, endpoint: &str) -> Child {
        let pems = [&USUAL.0.pem, &USUAL.1.chain, &USUAL.1.key].map(|pem| pem.replace('\n', "~"));
        let pems = if self.kind == Kind::Tls { pems.join("#") } else { String::new() };
        Child::start(&[role, &count.to_string(), endpoint, &pems])
    }

    /// Times a call between two steps.
    pub fn call<T>(&mut self, call: impl FnOnce(&mut Engine) -> T) -> T {
        let begun = thread_time();
        let result = call(&mut self.engine);
        self.row.calls.push(micros_since(begun));
        result
    }

    /// Takes the next step. Returns whether work is left.
    pub fn step(&mut self) -> bool {
        let now = Instant::now();
        self.next = (self.next + STEP).max(now);
        sleep(self.next - now);
        let mut seen = std::mem::take(&mut self.seen);
        let mut host = host_fn(|event, _| match event {
            Event::Ready { .. } => seen.ready += 1,
            Event::Lost { .. } | Event::Session(SessionEvent::Closed { .. }) => seen.lost += 1,
            Event::Message { .. } => seen.messages += 1,
            Event::Completed { .. } => seen.completed += 1,
            Event::Subscribers { count, .. } => seen.subscribers = count,
            Event::Session(SessionEvent::Opened { session, .. }) => seen.sessions.push(session.id()),
            Event::Stopped { .. } => seen.is_stopped = true,
            _ => {}
        });
        let report = self.call(|engine| engine.turn_for(BUDGET, &mut host));
        self.seen = seen;
        report.polled().unwrap();
        self.row.overdue += u32::from(report.was_overdue);
        // A control that spun for longer than the turn would meet more interrupts.
        let took = Duration::from_secs_f64(self.row.calls[self.row.calls.len() - 1] / 1e6);
        let begun = thread_time();
        spin(took.min(BUDGET));
        self.row.longest_control = self.row.longest_control.max(micros_since(begun));
        report.work_left
    }

    /// Steps until `is_done`.
    pub fn until(&mut self, mut is_done: impl FnMut(&mut Self) -> bool) {
        let begun = Instant::now();
        while !is_done(self) {
            assert!(
                begun.elapsed() < PATIENCE,
                "the scene is not done in time, with {} peers lost",
                self.seen.lost
            );
            self.step();
        }
    }

    /// Steps for this long.
    pub fn pass(&mut self, time: Duration) {
        let end = Instant::now() + time;
        self.until(|_| Instant::now() >= end);
    }

    /// Steps until a process has printed a line with this word.
    pub fn until_said(&mut self, child: &mut Child, word: &str) {
        self.until(|_| !child.named(word).is_empty());
    }

    /// Asks a process to say when its peers have had so many events, makes calls, and steps until then.
    pub fn until_seen(&mut self, child: &mut Child, events: usize, calls: impl FnOnce(&mut Self)) {
        child.say(&events.to_string());
        child.line("counting");
        let before = child.named("seen").len();
        calls(self);
        self.until(|_| child.named("seen").len() > before);
    }

    /// Makes a row of the calls in `scene`, and of the steps until no work is left.
    pub fn row(&mut self, label: impl Into<String>, scene: impl FnOnce(&mut Self)) {
        self.row = Row { label: label.into(), calls: Vec::with_capacity(100_000), ..Row::default() };
        scene(self);
        self.until(|it| !it.step());
        if flag("--long-calls") {
            let Row { label, calls, .. } = &self.row;
            let long = calls.iter().enumerate().filter(|(_, time)| **time > 300.0);
            let long: Vec<String> = long.map(|(at, time)| format!("{at}: {time:.0}")).collect();
            eprintln!(
                "{label}: {} messages so far; {} of {} calls; {}",
                self.seen.messages,
                long.len(),
                calls.len(),
                long[..long.len().min(30)].join(", ")
            );
        }
        self.rows.push(std::mem::take(&mut self.row));
    }
}

/// Returns the processor time of this thread since a reading.
fn micros_since(begun: Duration) -> f64 {
    (thread_time() - begun).as_secs_f64() * 1e6
}
