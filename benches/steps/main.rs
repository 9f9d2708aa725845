//! Does a turn keep its budget, whatever the peers do?
//!
//! The host steps at 1 kHz and calls `turn_for(200 µs)` with a handler that only counts. Each call is timed in the
//! processor time of its thread. `--scenes A,B` chooses scenes, and `--hosts A,B` columns.
//! The full run needs 16,000 file descriptors.
#![expect(clippy::disallowed_methods, reason = "a bench measures time")]

mod host;
mod links;
mod peers;
mod sessions;

use wakeful_benchkit::options::{is_chosen, rounds};
use wakeful_benchkit::process::play_role;
use wakeful_benchkit::system::allow_many_descriptors;
use wakeful_benchkit::table::{figure, median, percentile, row, table};

use host::{Kind, Row, Stepper};

/// A name, whether libzmq has a part in it, and what happens. Each scene has one row or several.
type Scene = (&'static str, bool, fn(&mut Stepper));

const SCENES: [Scene; 14] = [
    ("clients", true, links::clients),
    ("killed", true, links::killed),
    ("requests", true, links::requests),
    ("list", true, links::list),
    ("large", true, links::large),
    ("flood", true, |host| links::flood(host, 64)),
    ("flood16k", true, |host| links::flood(host, 16 << 10)),
    ("flood64k", true, |host| links::flood(host, 64 << 10)),
    ("refused", true, links::refused),
    ("publish", true, links::publish),
    ("subscribers", true, links::catch_up),
    ("stalled", false, links::stall),
    ("sessions", false, sessions::crowd),
    ("readers", false, sessions::catch_up),
];

/// A key, a transport, and whether the budget is strict.
const HOSTS: [(&str, Kind, bool); 4] = [
    ("direct", Kind::Direct, true),
    ("libzmq", Kind::Libzmq, true),
    ("tls", Kind::Tls, true),
    ("loose", Kind::Direct, false),
];

fn main() {
    allow_many_descriptors();
    play_role(peers::play);
    let head = [
        "processor time of one call, µs",
        "direct, p99.9",
        "direct, longest",
        "libzmq, p99.9",
        "libzmq, longest",
        "direct with TLS, p99.9",
        "direct with TLS, longest",
        "direct without `strict_budget`, longest",
    ];
    table("budget", &head, || {
        SCENES.into_iter().filter(|scene| is_chosen("--scenes", scene.0)).for_each(print);
    });
}

fn print((_, has_libzmq, scene): Scene) {
    let mut runs: [Vec<Vec<Row>>; HOSTS.len()] = Default::default();
    for _ in 0..rounds(5) {
        for (runs, (key, kind, is_strict)) in runs.iter_mut().zip(HOSTS) {
            if is_chosen("--hosts", key) && (has_libzmq || kind != Kind::Libzmq) {
                let mut stepper = Stepper::new(kind, is_strict);
                scene(&mut stepper);
                runs.push(stepper.rows);
            }
        }
    }
    let Some(first) = runs.iter().flatten().next() else { return };
    for (at, Row { label, .. }) in first.iter().enumerate() {
        let cell = |runs: &[Vec<Row>], of: fn(&Row) -> f64| {
            let values: Vec<f64> = runs.iter().map(|rows| of(&rows[at])).collect();
            if values.is_empty() { String::new() } else { figure(median(&values)) }
        };
        let [strict @ .., loose] = &runs;
        let cells = strict.iter().flat_map(|runs| [cell(runs, Row::nearly_all), cell(runs, Row::longest)]);
        row(label, cells.chain([cell(loose, Row::longest)]));
    }
}

impl Row {
    fn nearly_all(&self) -> f64 {
        let mut sorted = self.calls.clone();
        sorted.sort_by(f64::total_cmp);
        sorted[(sorted.len() * 999).div_ceil(1_000) - 1]
    }

    fn longest(&self) -> f64 {
        percentile(&self.calls, 100)
    }
}
