//! Coverage-guided fuzzing of the whole read path of the direct transport. `.ci/fuzz` builds and runs this program.
//!
//! Two engines talk through a relay: a server and its client, or a publisher and its subscriber. The input chooses their
//! settings, the size of each record, where the stream is cut, and the gaps between turns. Each record must arrive once,
//! whole and in order, and the publisher must end with the subscriber's filters. The input may also put any bytes into
//! the stream. From then on, only a panic is a failure.
//!
//! Half of the inputs choose a short queue. A publisher may then drop records, and must
//! count each. *Hasty* requests, with a short time-out, make a server shed load between the other records.
//!
//! With shared memory, the engines meet without the relay, and the input overwrites their rings instead.
#![no_main]

mod oracle;
mod relay;
mod rings;
mod settings;

use std::collections::BTreeSet;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use wakeful::{ChannelName, Client, Engine, Pressure, Publisher, Rid, SendError, Server, Subscriber};

use self::oracle::Oracle;
use self::relay::Relay;
use self::settings::Settings;

/// Sizes at which the code changes its way.
const THRESHOLDS: [usize; 16] = [
    0,
    255,
    1040,
    2 << 10,
    4 << 10,
    8 << 10,
    16 << 10,
    24 << 10,
    32 << 10,
    64 << 10,
    120 << 10,
    256 << 10,
    260 << 10,
    512 << 10,
    1 << 20,
    1040 << 10,
];
const GAPS: [u64; 8] = [0, 0, 1, 17, 199, 250, 250, 1100];
/// The bounds of a run. They keep it quick, and below a verdict and the drops of a publisher's default queue.
const TIME_MAX: Duration = Duration::from_secs(8);
const BYTES_MAX: usize = 12 << 20;
const RECORDS_MAX: usize = 800;

static TEXT: LazyLock<Vec<u8>> = LazyLock::new(|| noise(0, 2 << 20));
static CHANNEL: LazyLock<ChannelName> = LazyLock::new(|| ChannelName::new("fuzz").unwrap());

fn noise(mut state: u64, bytes: usize) -> Vec<u8> {
    let next = move || {
        state = state.wrapping_mul(6364136223846793005).wrapping_add(1442695040888963407);
        (state >> 56) as u8
    };
    std::iter::repeat_with(next).take(bytes).collect()
}

fn size(high: u8, low: u8) -> usize {
    match high {
        ..64 => low.into(),
        64..160 => THRESHOLDS[usize::from(high) % 16].saturating_add_signed((low as i8).into()),
        160.. => (usize::from(high - 160) << 8 | usize::from(low)) * 37,
    }
}

struct Run {
    /// The listening engine, and the dialling one.
    engines: [Engine; 2],
    relay: Option<Relay>,
    oracle: Oracle,
    /// The filters of the subscriber, if there is one.
    filters: Option<BTreeSet<Vec<u8>>>,
    settings: Settings,
    now: Instant,
    time: Duration,
    bytes: usize,
    records: usize,
}

impl Run {
    /// Connects two engines. Their handshakes are cut into pieces of this size.
    #[expect(clippy::disallowed_methods, reason = "virtual time needs a start")]
    fn begin(settings: Settings, piece: usize) -> Self {
        let mut engines = [(); 2].map(|()| settings.builder().build().unwrap());
        let (listener, channel) = (relay::listen(), || CHANNEL.clone());
        let bind = format!("ipc://@{}", relay::name("engine")).parse().unwrap();
        let name = relay::name(if settings.has_rings { "engine" } else { "relay" });
        let dial = format!("ipc://@{name}").parse().unwrap();
        if settings.is_fanout {
            let subscriber = Subscriber::new(channel()).publisher(dial).filter(b"t");
            engines[0].bind_publisher(settings.publisher(Publisher::new(channel(), bind))).unwrap();
            engines[1].subscribe(settings.subscriber(subscriber)).unwrap();
        } else {
            let client = Client::new(channel(), Rid::new("client").unwrap()).server(dial);
            engines[0].serve(Server::new(channel(), Rid::new("server").unwrap(), bind)).unwrap();
            engines[1]
                .connect(settings.queue_bytes.into_iter().fold(client, Client::queue_bytes_max))
                .unwrap();
        }
        let mut run = Self {
            engines,
            relay: None,
            oracle: Oracle::new(settings.may_drop()),
            filters: settings.is_fanout.then(BTreeSet::new),
            settings,
            now: Instant::now() + Duration::from_secs(3600),
            time: Duration::ZERO,
            bytes: 0,
            records: 0,
        };
        for _ in 0..10 {
            run.relay = run.relay.take().or_else(|| Relay::accept(&listener));
            run.settle(piece);
            if run.engines.iter().all(|engine| engine.snapshot().topologies[0].ready == 1) {
                assert_eq!(run.engines[1].snapshot().shared_memory_bytes > 0, settings.has_rings);
                return run;
            }
            let _ = run.engines[0].send_beacon(&CHANNEL);
        }
        panic!("the engines have not met: {:#?}", run.engines.each_ref().map(Engine::snapshot));
    }

    fn step(&mut self, [kind, a, b, c]: [u8; 4]) {
        let end = usize::from(kind & 1);
        match kind >> 1 & 15 {
            0..=3 if self.settings.is_bulk => self.send(size(160 + a % 96, b), c & 0x83),
            0..=3 => self.send(size(a, b), c),
            4 => (0..a % 64).for_each(|number| self.send(usize::from(b) << (c % 6), number % 2 * (c & 128))),
            5..=7 => drop(self.carry(end, size(a, b))),
            8 | 9 => drop(self.carry(end, usize::MAX)),
            10..=13 => {
                let gap = Duration::from_millis(GAPS[usize::from(a % 8)]).min(TIME_MAX - self.time);
                (self.now, self.time) = (self.now + gap, self.time + gap);
                self.carry(end, if b < 128 { 0 } else { usize::MAX });
                self.turn(end);
            }
            14 if !self.settings.is_fanout => (0..=c % 16).for_each(|_| self.ask_hastily(a, b)),
            14 => (0..=c % 4 * 60).for_each(|number| self.toggle_filter(a.wrapping_add(number), b)),
            _ => {
                self.engines[end].set_pressure(if a % 4 == 0 { Pressure::Paused } else { Pressure::Running })
            }
        }
    }

    /// Sends a record of this size. `shape` chooses the number of its parts, and whether it is a request.
    fn send(&mut self, bytes: usize, shape: u8) {
        if self.bytes + bytes > BYTES_MAX || self.records == RECORDS_MAX {
            return;
        }
        (self.bytes, self.records) = (self.bytes + bytes, self.records + 1);
        let (text, count) =
            (&TEXT[self.records..][..bytes], [1, 1, 1, 1, 2, 3, 9, 254][usize::from(shape % 8)]);
        let record = Vec::from_iter((0..count).map(|at| &text[at * bytes / count..(at + 1) * bytes / count]));
        let sent = match (&self.filters, shape) {
            (Some(_), _) => self.engines[0].publish(&CHANNEL, self.settings.topic, &record),
            (None, ..128) => self.engines[1].send(&*CHANNEL, &record),
            (None, _) => self.engines[1].request(&*CHANNEL, &record, 100 * TIME_MAX).map(drop),
        };
        match sent {
            Ok(()) => self.oracle.expect(record),
            Err(error) => assert!(error == SendError::WouldBlock || self.oracle.is_damaged, "{error}"),
        }
    }

    /// Sends a request with a time-out of up to 4 s, and may cancel it at once.
    fn ask_hastily(&mut self, time: u8, length: u8) {
        if self.records == RECORDS_MAX {
            return;
        }
        self.records += 1;
        let parts = [oracle::HASTY, &TEXT[..usize::from(length) << (length % 8)]];
        let timeout = Duration::from_millis(1 + 16 * u64::from(time));
        match self.engines[1].request(&*CHANNEL, &parts, timeout) {
            Ok(request) => {
                self.oracle.expect_hasty(request);
                if self.records.is_multiple_of(8) {
                    self.engines[1].flush();
                    self.engines[1].cancel(request);
                }
            }
            Err(error) => assert!(error == SendError::WouldBlock || self.oracle.is_damaged, "{error}"),
        }
    }

    fn toggle_filter(&mut self, name: u8, length: u8) {
        let Some(filters) = &mut self.filters else { return };
        let prefix = [&[b'f', name], &TEXT[..usize::from(length % 127)]].concat();
        if filters.remove(&prefix) {
            self.engines[1].remove_filter(&CHANNEL, &prefix).unwrap();
        } else {
            self.engines[1].add_filter(&CHANNEL, &prefix).unwrap();
            filters.insert(prefix);
        }
    }

    fn carry(&mut self, to: usize, most: usize) -> bool {
        self.relay.as_mut().is_some_and(|relay| relay.carry(to, most))
    }

    /// Returns whether the engine was busy.
    fn turn(&mut self, end: usize) -> bool {
        let report = self.engines[end].turn_at(self.now, &mut self.oracle);
        report.records > 0 || report.work_left
    }

    /// Carries and turns until nothing is left to do. No time passes, so no timer can hide a lost wake-up.
    fn settle(&mut self, piece: usize) {
        let mut idle = 0;
        // A turn that only moves a part of a record through a ring reports nothing.
        let idle_max = if self.relay.is_some() { 3 } else { 40 };
        while idle < idle_max {
            let is_busy = [0, 1].map(|end| self.carry(end, piece) | self.turn(end));
            idle = if is_busy == [false; 2] { idle + 1 } else { 0 };
        }
    }

    fn finish(mut self) {
        self.engines.iter_mut().for_each(|engine| engine.set_pressure(Pressure::Running));
        self.settle(usize::MAX);
        if !self.oracle.is_damaged {
            self.oracle.check_end(&self.engines[0].snapshot().counters, self.settings.is_agreed());
            for prefix in self.filters.iter().flatten() {
                assert_eq!(
                    self.engines[0].reach(&CHANNEL, prefix).unwrap().subscribers,
                    1,
                    "a filter is missing"
                );
            }
            if let Some(filters) = &self.filters {
                assert_eq!(self.engines[0].snapshot().subscribers[0].filters, 1 + filters.len());
            }
        }
        (self.relay, self.oracle.is_damaged) = (None, true);
        self.settle(0);
        // Otherwise the drop of the first engine would wait for the second to close.
        self.engines.iter_mut().for_each(|engine| _ = engine.drain(self.now));
        self.settle(0);
    }
}

fn check(input: &[u8]) {
    let Some((&[settings, set_up, piece], mut rest)) = input.split_first_chunk() else { return };
    let mut run = Run::begin(Settings::new(settings, set_up), 1 + usize::from(piece));
    while let Some((&step, others)) = rest.split_first_chunk() {
        rest = others;
        if let [255, to @ (0 | 1), length, place] = step {
            let foreign;
            (foreign, rest) = rest.split_at(rest.len().min(length.into()));
            match &mut run.relay {
                Some(relay) => relay.insert(to.into(), foreign),
                None => rings::overwrite(to, place, foreign),
            }
            run.oracle.is_damaged = true;
        } else {
            run.step(step);
        }
    }
    run.finish();
}

/// Gives the folder in `CORPUS` random inputs to start from, with all settings. Some begin with a damaged stream.
fn seed() {
    let corpus = std::path::PathBuf::from(std::env::var_os("CORPUS").expect("CORPUS must name a folder"));
    std::fs::create_dir_all(&corpus).unwrap();
    for number in 0..72 {
        let damage: &[u8] = if number < 64 { &[] } else { &[255, number / 2 % 2, 4, 194, 0, 2, 1, 1] };
        let settings = if number < 68 { number % 64 } else { number - 36 };
        // Only a feed has ends and a topic to choose.
        let feeds = (1..8).filter(|_| settings & 9 == 9 || number % 16 == 1).map(|ends| 1 | ends << 5);
        for set_up in [0, 1 | (number / 2 % 7) << 1].into_iter().chain(feeds) {
            let head = [settings | (number % 3) << 6, set_up, 200];
            let input = [&head, damage, &noise(number.into(), 400)].concat();
            std::fs::write(corpus.join(format!("seed-{number}-{set_up}")), input).unwrap();
        }
    }
}

libfuzzer_sys::fuzz_target!(init: seed(), |input: &[u8]| check(input));
