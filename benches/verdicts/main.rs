//! Which peers are declared dead, and is that right? One observer watches eight peers, and then something
//! happens to one of them, to the path, or to the observer itself. Four ways to detect a dead peer run in the
//! same scenes:
//!
//! * `wakeful`: the engine, as server and as clients, on each transport.
//! * `libzmq`: the heartbeats of libzmq on both ends, with an interval of 5 s and a time-out of 15 s. A
//!   disconnect is a verdict, unless the peer caused it.
//! * `last seen`: a timer over a ROUTER. A peer is dead if nothing came from it for 15 s of clock time.
//! * `phi`: a phi-accrual detector over heartbeats every 5 s, with a threshold of 10 and an acceptable pause
//!   of 10 s, so that it needs about as long as the others.
//!
//! Observer and peers are processes of their own. A cell shows the wrong verdicts on healthy peers, or the
//! median time from a real end to its verdict. It also shows how many healthy peers gave up the observer and
//! reconnected, and how many records the sockets accepted from healthy peers and never delivered.
//!
//! `cargo bench --bench verdicts` takes two minutes. Its options:
//! * `-- --only TEXT`: runs only scenes with this text in their name
//! * `--ttl`: the heartbeats of libzmq also have a time-to-live of 15 s
//! * `--soak MINUTES`: runs a server for this time, while clients come and go, flood, freeze and die. It uses
//!   the direct transport, unless `--transport libzmq` is given.
//!
//! Under `cargo test --bench verdicts` two scenes run, for a moment each.
#![expect(
    clippy::disallowed_methods,
    clippy::cast_precision_loss,
    reason = "a bench measures time and divides it"
)]

mod detector;
mod observer;
mod peers;
mod phi;
mod soak;
mod suspend;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use wakeful_benchkit::options::{full_or, option, rounds};
use wakeful_benchkit::process::{Child, play_role};
use wakeful_benchkit::table::{median, row, table};

use detector::{DETECTORS, Detector};
use suspend::Clock;
use wakeful_harness::{Relay, Way};

/// The number of peers beside the victim.
const HEALTHY: usize = 7;
/// The number of runs of each scene with each detector. A scene under load runs once.
const RUNS: usize = 3;
/// The microseconds that the observer's host needs for each record in a flood. So a flooder is faster than the
/// host.
const FLOOD_COST: u64 = 20;
/// The peer to which something happens.
const VICTIM: &str = "victim";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Event {
    /// All peers stay healthy in this event and the next ones. The observer stops, and the clock runs on.
    StopObserver,
    /// The observer's monotonic clock stops, too.
    SuspendObserver,
    /// The clock runs on.
    StopAll,
    StallHost,
    Flood,
    /// The proxy's buffers hold the flooder's answers back, behind megabytes of its own records.
    FloodByProxy,
    LossyLink,
    /// In this event and the ones below, the observer must declare the victim dead.
    OneWayLink,
    HangVictim,
    StopVictim,
    KillVictim,
}

impl Event {
    fn is_an_end(self) -> bool {
        matches!(self, Self::OneWayLink | Self::HangVictim | Self::StopVictim | Self::KillVictim)
    }

    fn stops_the_observer(self) -> bool {
        matches!(self, Self::StopObserver | Self::SuspendObserver | Self::StopAll)
    }

    fn is_a_flood(self) -> bool {
        matches!(self, Self::Flood | Self::FloodByProxy)
    }

    /// Returns whether the victim reaches the observer through a [`Link`].
    fn needs_link(self) -> bool {
        matches!(self, Self::FloodByProxy | Self::LossyLink | Self::OneWayLink)
    }
}

/// What happens, its name in the table, and the load of each healthy peer.
struct Scene {
    name: &'static str,
    event: Event,
    /// Records a minute, and their size in bytes.
    load: (u32, usize),
}

const LIGHT: (u32, usize) = (6, 64);
const SCENES: [Scene; 11] = [
    Scene { name: "observer stopped for 20 s", event: Event::StopObserver, load: LIGHT },
    Scene { name: "observer's machine suspended for 20 s", event: Event::SuspendObserver, load: LIGHT },
    Scene { name: "all processes stopped for 20 s", event: Event::StopAll, load: LIGHT },
    Scene {
        name: "observer's loop stalls for 20 s, queues full",
        event: Event::StallHost,
        load: (30_000, 4096),
    },
    Scene { name: "one peer floods", event: Event::Flood, load: LIGHT },
    Scene { name: "one peer floods through a proxy", event: Event::FloodByProxy, load: LIGHT },
    Scene { name: "link with pauses of up to 8 s", event: Event::LossyLink, load: LIGHT },
    Scene { name: "peer receives nothing any more", event: Event::OneWayLink, load: LIGHT },
    Scene { name: "peer's loop hangs", event: Event::HangVictim, load: LIGHT },
    Scene { name: "peer's process is stopped", event: Event::StopVictim, load: LIGHT },
    Scene { name: "peer's process is killed", event: Event::KillVictim, load: LIGHT },
];

/// The length of each phase. A flood begins with the first phase and has no last one.
#[derive(Clone, Copy)]
struct Spans {
    /// The time before the event. A phi-accrual detector needs some heartbeats to learn from.
    before: Duration,
    event: Duration,
    after: Duration,
}

const FULL: Spans =
    Spans { before: Duration::from_secs(25), event: Duration::from_secs(20), after: Duration::from_secs(20) };
const TINY: Spans = Spans {
    before: Duration::from_millis(300),
    event: Duration::from_millis(300),
    after: Duration::from_millis(300),
};

fn main() {
    play_role(|role| match *role {
        ["observer", detector, cost] => observer::run(detector.parse().unwrap(), cost.parse().unwrap()),
        ["peers", detector, endpoint, names, rate, bytes] => {
            let names: Vec<&str> = names.split(',').collect();
            peers::run(
                detector.parse().unwrap(),
                endpoint,
                &names,
                rate.parse().unwrap(),
                bytes.parse().unwrap(),
            );
        }
        _ => unreachable!(),
    });
    if let Some(minutes) = option::<u64>("--soak") {
        return soak::run(Duration::from_secs(60 * minutes));
    }
    let only: String = option("--only").unwrap_or_default();
    // Only Linux lets the bench replace the clock of a process.
    let is_possible = |scene: &&Scene| cfg!(target_os = "linux") || scene.event != Event::SuspendObserver;
    let scenes = SCENES.iter().filter(|scene| scene.name.contains(&only)).filter(is_possible);
    // Floods take all the processor time that they can get, so they do not run beside the scenes that wait.
    let (floods, waiting): (Vec<_>, Vec<_>) =
        scenes.take(full_or(SCENES.len(), 2)).partition(|scene| scene.event.is_a_flood());
    table(
        "verdicts",
        &[
            "what happens",
            "wakeful, direct",
            "wakeful, libzmq",
            "libzmq's heartbeats",
            "last-seen timer",
            "phi accrual",
        ],
        || {
            play_side_by_side(&floods);
            play_side_by_side(&waiting);
        },
    );
}

/// Plays all runs of these scenes at once, and prints their rows.
fn play_side_by_side(scenes: &[&'static Scene]) {
    let start = |&scene: &&'static Scene| {
        let runs = if scene.load == LIGHT && !scene.event.is_a_flood() { rounds(RUNS) } else { 1 };
        DETECTORS.map(|detector| {
            let run = |_| thread::spawn(move || play(scene, detector, full_or(FULL, TINY)));
            (0..runs).map(run).collect::<Vec<_>>()
        })
    };
    let playing: Vec<_> = scenes.iter().map(start).collect();
    for (scene, cells) in scenes.iter().zip(playing) {
        let cells = cells.map(|runs| Cell(runs.into_iter().map(|run| run.join().unwrap()).collect()));
        row(scene.name, cells.map(|cell| cell.to_string()));
    }
}

enum Victim {
    IsHealthy,
    /// The observer declared the victim dead this long after the victim's end.
    Declared(Duration),
    Missed,
}

/// The result of one run.
struct Outcome {
    victim: Victim,
    /// Healthy peers that the observer declared dead.
    wrong: usize,
    /// Healthy peers that closed their connection, because the observer did not answer them.
    left: usize,
    lost: u64,
}

/// The results of all runs of one scene with one detector.
struct Cell(Vec<Outcome>);

impl fmt::Display for Cell {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(runs) = self;
        let times = |run: &Outcome| match run.victim {
            Victim::Declared(after) => Some(after.as_secs_f64()),
            Victim::IsHealthy | Victim::Missed => None,
        };
        let times: Vec<f64> = runs.iter().filter_map(times).collect();
        let missed = runs.iter().filter(|run| matches!(run.victim, Victim::Missed)).count();
        let wrong = runs.iter().filter(|run| run.wrong > 0).count();
        let most = |of: fn(&Outcome) -> u64| runs.iter().map(of).max().unwrap_or_default();
        let mut words = Vec::new();
        if !times.is_empty() {
            words.push(format!("{:.1} s", median(&times)));
        } else if missed == 0 && wrong == 0 {
            words.push("right".to_owned());
        }
        if missed > 0 {
            words.push(format!("**missed** in {missed} of {} runs", runs.len()));
        }
        if wrong > 0 {
            let peers = most(|run| run.wrong as u64);
            let all = HEALTHY + 1;
            words.push(format!("**wrong** in {wrong} of {} runs, up to {peers} of {all} peers", runs.len()));
        }
        for (count, what) in
            [(most(|run| run.left as u64), "peers reconnected"), (most(|run| run.lost), "records lost")]
        {
            if count > 0 {
                words.push(format!("up to {count} {what}"));
            }
        }
        f.write_str(&words.join("; "))
    }
}

/// Sends a signal to the processes that this event stops for a while.
fn signal(event: Event, processes: [&Child; 3], signal: Signal) {
    let count = match event {
        Event::StopObserver | Event::SuspendObserver => 1,
        Event::StopAll => 3,
        _ => 0,
    };
    processes[..count].iter().for_each(|process| process.signal(signal));
}

fn play(scene: &Scene, detector: Detector, spans: Spans) -> Outcome {
    let cost = if scene.event.is_a_flood() { FLOOD_COST } else { 0 };
    let clock = (scene.event == Event::SuspendObserver).then(Clock::new);
    let variables: Vec<_> = clock.iter().flat_map(Clock::variables).collect();
    let launched = Instant::now();
    let mut observer = Child::start_with(&["observer", detector.name(), &cost.to_string()], &variables);
    let endpoint = observer.line("listening");
    let link = scene.event.needs_link().then(|| Relay::to(&endpoint));
    let (rate, bytes) = scene.load;
    let start = |names: &str, endpoint: &str, rate: u32| {
        Child::start(&["peers", detector.name(), endpoint, names, &rate.to_string(), &bytes.to_string()])
    };
    let names: Vec<String> = (0..HEALTHY).map(|number| format!("peer-{number}")).collect();
    let mut healthy = start(&names.join(","), &endpoint, rate);
    let victim_rate = if scene.event.is_a_flood() { 0 } else { rate };
    let mut victim = start(VICTIM, &link.as_ref().map_or(endpoint, Relay::endpoint), victim_rate);
    thread::sleep(spans.before);

    let began = Instant::now();
    match scene.event {
        Event::StopObserver | Event::SuspendObserver | Event::StopAll => {
            signal(scene.event, [&observer, &healthy, &victim], Signal::STOP);
        }
        Event::StallHost => observer.say(&format!("stall {}", spans.event.as_millis())),
        Event::Flood | Event::FloodByProxy => {}
        Event::LossyLink => pause_until(link.as_ref().unwrap(), began + spans.event),
        Event::OneWayLink => link.as_ref().unwrap().block(Way::ToDialler),
        Event::HangVictim => victim.say("hang"),
        Event::StopVictim => victim.signal(Signal::STOP),
        Event::KillVictim => victim.signal(Signal::KILL),
    }
    thread::sleep(spans.event.saturating_sub(began.elapsed()));
    let event_end = Instant::now();
    if let Some(clock) = &clock {
        clock.skip(event_end - began);
    }
    signal(scene.event, [&observer, &healthy, &victim], Signal::CONT);
    if !scene.event.is_a_flood() {
        thread::sleep(spans.after);
    }

    // libzmq does not say which end closed a connection. But a stopped observer closes none. So the peers
    // closed the connections that ended meanwhile.
    let mut by_peer = [healthy.named("disconnected"), victim.named("disconnected")].concat();
    by_peer.retain(|(_, at)| scene.event.stops_the_observer() && (began..event_end).contains(at));
    // Each of these closes explains one report of the observer.
    let is_by_peer = |(name, at): &(String, Instant)| {
        let close = by_peer.iter().position(|(closed, _)| closed == name && *at >= began);
        close.map(|close| by_peer.swap_remove(close)).is_some()
    };
    let (closed, verdicts): (Vec<_>, Vec<_>) = observer.named("dead").into_iter().partition(is_by_peer);
    let gone = [observer.named("gone"), closed].concat();
    // The peers end first, so that the observer can read the rest.
    let sent = healthy.totals("sent");
    let is_there = !scene.event.is_an_end();
    let by_victim = if is_there { victim.totals("sent") } else { BTreeMap::default() };
    thread::sleep(spans.event.min(Duration::from_secs(3)));
    let received = observer.totals("received");
    if clock.is_some() {
        let lived = Duration::from_millis(observer.named("lived")[0].0.parse().unwrap());
        assert!(lived + (event_end - began) < launched.elapsed(), "the observer's clock did not stand still");
    }
    let lost = |sent: &BTreeMap<String, u64>| -> u64 {
        sent.iter().map(|(name, sent)| sent - received.get(name).copied().unwrap_or(0).min(*sent)).sum()
    };
    let of_victim = verdicts.iter().chain(&gone).find(|(name, at)| name == VICTIM && *at >= began);
    let is_wrong = |(name, at): &&(String, Instant)| name != VICTIM || is_there || *at < began;
    let count = |events: &[(String, Instant)]| {
        events.iter().filter(is_wrong).map(|(name, _)| name).collect::<BTreeSet<_>>().len()
    };
    Outcome {
        victim: match of_victim {
            _ if is_there => Victim::IsHealthy,
            Some((_, at)) => Victim::Declared(*at - began),
            None => Victim::Missed,
        },
        wrong: count(&verdicts),
        left: count(&gone),
        // A flooder's last records are still under way.
        lost: lost(&sent) + if scene.event.is_a_flood() { 0 } else { lost(&by_victim) },
    }
}

/// Lets nothing pass for 2 to 8 s, as when TCP sends lost segments again, and then bytes for a second.
fn pause_until(link: &Relay, end: Instant) {
    let sleep = |seconds| {
        thread::sleep(Duration::from_secs(seconds).min(end.saturating_duration_since(Instant::now())));
    };
    for seconds in [2, 8, 4, 6].into_iter().cycle().take_while(|_| Instant::now() < end) {
        link.freeze();
        sleep(seconds);
        link.thaw();
        sleep(1);
    }
}
