//! Does a turn keep its budget, whatever the peers do?
//!
//! The host steps at 1 kHz and calls `turn_for(200 µs)` with a handler that only counts. Each call is timed in the
//! processor time of its thread. After each turn, a control spins for as long, up to 200 µs, and is timed in the same way.
//! `--scenes A,B` chooses scenes, and `--hosts A,B` columns. The full run needs 16,000 file descriptors.
#![expect(clippy::disallowed_methods, reason = "a bench measures time")]

mod host;
mod links;
mod peers;
mod sessions;

use wakeful_benchkit::options::{is_chosen, rounds};
use wakeful_benchkit::process::play_role;
use wakeful_benchkit::system::allow_many_descriptors;
use wakeful_benchkit::table::{figure, median, percentile, row, table, whole};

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
        "direct, p99",
        "direct, longest",
        "direct, overdue turns",
        "control, longest",
        "libzmq, p99",
        "libzmq, longest",
        "libzmq, overdue turns",
        "direct with TLS, p99",
        "direct with TLS, longest",
        "direct with TLS, overdue turns",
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
        let cell = |runs: &[Vec<Row>], of: fn(&Row) -> f64, format: fn(f64) -> String| {
            let values: Vec<f64> = runs.iter().map(|rows| of(&rows[at])).collect();
            if values.is_empty() { String::new() } else { format(median(&values)) }
        };
        let strict = |runs| {
            let overdue = cell(runs, |row| row.overdue.into(), |turns| whole(turns.round() as i64));
            [cell(runs, Row::p99, figure), cell(runs, Row::longest, figure), overdue]
        };
        let [direct, libzmq, tls, loose] = &runs;
        let control = cell(direct, |row| row.longest_control, figure);
        let cells = strict(direct).into_iter().chain([control]).chain(strict(libzmq)).chain(strict(tls));
        row(label, cells.chain([cell(loose, Row::longest, figure)]));
    }
}

impl Row {
    fn p99(&self) -> f64 {
        percentile(&self.calls, 99)
    }

    fn longest(&self) -> f64 {
        percentile(&self.calls, 100)
    }
}
