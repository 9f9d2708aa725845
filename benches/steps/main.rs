//! Does a turn keep its budget, whatever the peers do?
//!
//! The host steps at 1 kHz and calls `turn_for(200 µs)` with a handler that only counts. Each call is timed in the
//! processor time of its thread. `--scenes A,B` chooses scenes, and `--budgets strict` or `loose` one half of the columns.
//! The full run needs 16,000 file descriptors.
#![expect(
    clippy::disallowed_methods,
    clippy::cast_precision_loss,
    reason = "a bench measures time and divides it"
)]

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

const SCENES: [Scene; 10] = [
    ("clients", true, links::clients),
    ("killed", true, links::killed),
    ("requests", true, links::requests),
    ("list", true, links::list),
    ("large", true, links::large),
    ("flood", true, links::flood),
    ("publish", true, links::publish),
    ("subscribers", true, links::catch_up),
    ("sessions", false, sessions::crowd),
    ("readers", false, sessions::catch_up),
];

fn main() {
    allow_many_descriptors();
    play_role(peers::play);
    let head = [
        "µs; processor time for each event",
        "99.9 %",
        "longest",
        "processor",
        "not strict: longest",
        "processor",
    ];
    for (name, kind) in
        [("steps-direct", Kind::Direct), ("steps-libzmq", Kind::Libzmq), ("steps-tls", Kind::Tls)]
    {
        table(name, &head, || {
            for (key, has_libzmq, scene) in SCENES {
                if is_chosen("--scenes", key) && (has_libzmq || kind != Kind::Libzmq) {
                    print(kind, scene);
                }
            }
        });
    }
}

fn print(kind: Kind, scene: fn(&mut Stepper)) {
    let play = |is_strict| {
        let mut stepper = Stepper::new(kind, is_strict);
        scene(&mut stepper);
        stepper.rows
    };
    let mut runs: [Vec<Vec<Row>>; 2] = Default::default();
    for _ in 0..rounds(1) {
        for (at, key) in ["strict", "loose"].into_iter().enumerate() {
            runs[at].extend(is_chosen("--budgets", key).then(|| play(at == 0)));
        }
    }
    let Some(first) = runs.iter().flatten().next() else { return };
    for (at, Row { label, .. }) in first.iter().enumerate() {
        let cell = |runs: &[Vec<Row>], of: fn(&Row) -> f64| {
            let values: Vec<f64> = runs.iter().map(|rows| of(&rows[at])).collect();
            if values.is_empty() { String::new() } else { figure(median(&values)) }
        };
        let [strict, loose] = &runs;
        row(
            label,
            [
                cell(strict, Row::nearly_all),
                cell(strict, Row::longest),
                cell(strict, Row::for_each_event),
                cell(loose, Row::longest),
                cell(loose, Row::for_each_event),
            ],
        );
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

    fn for_each_event(&self) -> f64 {
        self.calls.iter().sum::<f64>() / self.events as f64
    }
}
