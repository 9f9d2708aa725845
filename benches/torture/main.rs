//! Does any mix of sizes, paces and ends break the engine, or hide a loss? A seed draws a scene: a topology, a scheme,
//! the settings of a few processes, and what happens to them. The processes are real, so a seed repeats the draws of the
//! driver, but not the timing. Each eleventh seed plays a gateway in overload instead, and each
//! thirteenth plays programs on the layers.
//!
//! | flag | default | meaning |
//! |---|---|---|
//! | `--seconds N` | 60 | no scene or round begins later |
//! | `--seed N` | 1 | of the first scene; each further scene has the next one |
//! | `--step N` | 1 | the distance between seeds: 0 repeats one scene, 5 keeps to one topology, and 13 to the layers |
//! | `--scheme NAME` | drawn | for all scenes that can have it, such as `rings` for shared memory |
//! | `--at-once N` | 4 | scenes that run at the same time, up to 250; it bounds the load |
//! | `--python PATH` | none | an interpreter that has the package; Python then plays beside tokio |
//! | `--failures N` | 1 | the run ends after so many |
//!
//! Afterwards every connection must recover and every call must end. A scene also fails on a panic, a leak, a damaged, reordered or
//! duplicated record, and on any abort, verdict or uncounted loss that the manual does not allow. A failure keeps the processes'
//! output in a temporary folder, and prints a command that repeats its scene many times.
//!
//! Without `--seconds`, it plays one brief scene of each topology. `player.rs` describes the lines between the
//! driver and its players.
#![expect(clippy::disallowed_methods, reason = "a bench measures time")]

mod gateway;
mod host;
mod judge;
mod layers;
mod player;
mod process;
mod record;
mod scene;
mod settings;

use std::process::ExitCode;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

use wakeful_benchkit::options::{is_full, option};

use scene::Scene;

fn main() -> ExitCode {
    if option::<String>("--role").is_some() {
        player::play();
    }
    if let Some(numbers) = option::<String>("--program") {
        layers::play_program(&numbers);
    }
    let seconds = option("--seconds").or(is_full().then_some(60));
    let until = seconds.map(|seconds| Instant::now() + Duration::from_secs(seconds));
    let (first, step) = (option("--seed").unwrap_or(1), option("--step").unwrap_or(1));
    let at_once = option("--at-once").unwrap_or(if until.is_some() { 4 } else { 5 });
    let failures_max = option("--failures").unwrap_or(1);
    let [scenes, records, failures] = [0; 3].map(AtomicU64::new);
    let work = |stage: u8| loop {
        let seed = first + step * scenes.fetch_add(1, Relaxed);
        let (outcome, story) = if seed % 13 == 0 {
            (layers::play(seed).map(|handled| _ = records.fetch_add(handled, Relaxed)), String::new())
        } else if seed % 11 == 0 {
            (gateway::play(seed), String::new())
        } else {
            let mut scene = Scene::draw(seed, stage, until);
            let outcome = scene.play();
            records.fetch_add(scene.records(), Relaxed);
            let story = if outcome.is_err() { scene.story() } else { String::new() };
            (outcome, story)
        };
        if let Err(fault) = outcome {
            failures.fetch_add(1, Relaxed);
            let brief = if until.is_some() { " --seconds 60" } else { "" };
            eprintln!(
                "{story}\nFAILED: seed {seed}: {fault}\n\
                 replay: cargo test --bench torture -- --seed {seed} --step 0{brief}\n"
            );
        }
        if until.is_none_or(|until| until < Instant::now()) || failures.load(Relaxed) >= failures_max {
            break;
        }
    };
    thread::scope(|scope| (0..at_once).for_each(|stage| drop(scope.spawn(move || work(stage)))));
    println!("torture: {scenes:?} scenes from seed {first}, {records:?} records, {failures:?} failures");
    ExitCode::from(u8::from(failures.into_inner() > 0))
}
