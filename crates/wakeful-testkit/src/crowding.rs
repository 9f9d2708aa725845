//! Two scenes in which floods keep a host busy, over real sockets. Each peer has its own socket, and each flood has arrived
//! before the host turns. `src/engine/tests.rs` runs the scenes with the engine's caps. It also runs them without the
//! caps, and shows that then only the flooder is served.

use std::time::Duration;

use crate::fanout::{PAYLOAD, TOPIC};
use crate::raw::{self, Raw};
use crate::{arrive, spend, wait_until};

/// How long the host works on each record.
const WORK: Duration = Duration::from_micros(50);
/// The records of a flood. They fit into the engine's queue for one publisher.
const FLOOD: usize = 900;
/// The most records of a flood that may come before the ACK of a probe: two shares.
const DELAY_MAX: usize = 2 * 64;

/// The engine of a scene. Unit tests have their own build of the engine, whose types this crate cannot name.
pub trait Crowded {
    /// Subscribes to everything from these publishers.
    fn listen_to(&mut self, publishers: &[&str]);
    /// Becomes a client of this server of the usual channel.
    fn dial(&mut self, server: &str);
    /// Turns once, at the time of its clock.
    fn step(&mut self, host: impl FnMut(Heard));
}

/// An event of the host.
pub enum Heard {
    Ready,
    Lost,
    /// A published record, with its first byte: the number of its flooder.
    Flooder(u8),
    Other,
}

/// Runs the scene of zeromq/malamute#320: three publishers flood one subscriber, in the order of their registration. Returns the
/// publisher of each record, turn by turn.
pub fn three_floods(mut engine: impl Crowded) -> Vec<Vec<u8>> {
    let flooders = flooders::<3>(&mut engine);
    flood(&flooders);
    let mut turn = || {
        let mut served = Vec::new();
        engine.step(|event| {
            if let Heard::Flooder(number) = event {
                served.push(number);
                spend(WORK);
            }
        });
        served
    };
    (0..60).map(|_| turn()).collect()
}

/// Returns what is unfair in these turns, if anything. Each rotation must serve every publisher,
/// and the first publisher must change. No publisher may have more than 64 records in a row.
pub fn unfairness(turns: &[Vec<u8>]) -> Option<String> {
    let mut runs: Vec<u8> = Vec::new();
    for (number, turn) in turns.iter().enumerate() {
        for run in turn.chunk_by(|one, next| one == next) {
            if run.len() > 64 {
                return Some(format!("turn {number}: {} records of {} in a row", run.len(), run[0]));
            }
            runs.push(run[0]);
        }
    }
    if turns.len() < 20 || runs.len() < 30 {
        return Some(format!("only {} turns, {} runs of records", turns.len(), runs.len()));
    }
    let is_round = |three: &[u8]| three[0] != three[1] && three[1] != three[2] && three[0] != three[2];
    if let Some(at) = runs.windows(3).position(|three| !is_round(three)) {
        return Some(format!("a publisher was skipped: {:?}", &runs[at..at + 3]));
    }
    let starts: Vec<u8> = turns.iter().filter_map(|turn| turn.first().copied()).collect();
    let is_start = |number: &u8| starts.contains(number);
    (![0, 1, 2].iter().all(is_start)).then(|| format!("some publisher never came first: {starts:?}"))
}

/// Runs the scene of hoprnet/hoprnet#6711: a publisher floods the host, and a server that the host has dialled probes the
/// host meanwhile. Returns how that quiet peer was starved, if it was.
pub fn starvation(mut engine: impl Crowded) -> Option<String> {
    let (flooders, mut quiet) = (flooders::<1>(&mut engine), Raw::server("quiet"));
    engine.dial(quiet.endpoint.as_str());
    let mut is_ready = false;
    wait_until("the quiet peer is ready", || {
        if let Some(hello) = quiet.take(|seen| seen.command() == raw::HELLO) {
            (quiet.admission.pair, quiet.route) = (hello.admission().pair, hello.route);
            quiet.send(&raw::head(raw::ADMIT, &quiet.admission.bytes()), &[]);
        }
        engine.step(|event| is_ready |= matches!(event, Heard::Ready));
        is_ready
    });
    let (mut late, mut lost) = (0, 0);
    for id in 1..=5 {
        flood(&flooders);
        let mut handled = 0;
        wait_until("the whole flood", || {
            engine.step(|event| {
                lost += usize::from(matches!(event, Heard::Lost));
                let Heard::Flooder(_) = event else { return };
                if handled == 0 {
                    quiet.send(&raw::probe(id), &[]);
                    quiet.answer();
                    arrive();
                } else if handled == DELAY_MAX {
                    arrive();
                    late += usize::from(quiet.take(|seen| seen.frames == [raw::ack(id)]).is_none());
                }
                handled += 1;
            });
            handled == FLOOD
        });
    }
    (late + lost > 0).then(|| format!("{late} of 5 ACKs were late, and {lost} peers lost"))
}

/// Returns publishers that are ready at the engine.
fn flooders<const N: usize>(engine: &mut impl Crowded) -> [Raw; N] {
    let (mut flooders, mut ready) = ([(); N].map(|()| Raw::publisher()), 0);
    engine.listen_to(&flooders.each_ref().map(|flooder| flooder.endpoint.as_str()));
    wait_until("all flooders are ready", || {
        // The subscription to the beacon comes last.
        for flooder in &mut flooders {
            if flooder.take(|seen| seen.frames[0].ends_with(TOPIC)).is_some() {
                flooder.send(TOPIC, &[PAYLOAD]);
            }
        }
        engine.step(|event| ready += usize::from(matches!(event, Heard::Ready)));
        ready == N
    });
    flooders
}

fn flood(flooders: &[Raw]) {
    for (number, flooder) in (0..).zip(flooders) {
        (0..FLOOD).for_each(|_| flooder.send(b"flood", &[&[number; 64]]));
    }
    arrive();
}
