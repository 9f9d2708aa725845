//! What does a feature cost beside the plain way to do the same work?
//!
//! Each row compares the processor time of one engine's thread. Its peers take their turns on the same thread, untimed. `--rows` chooses
//! among `members`, `broadcasts`, `topics`, `latest` and `tokio`. The full run needs 12,000 file descriptors.
#![expect(
    clippy::disallowed_methods,
    clippy::cast_precision_loss,
    reason = "a bench measures time and divides it"
)]

mod broadcasts;
mod feeds;
mod layer;
mod members;

use std::time::Duration;

use wakeful::{Engine, Event, Outbox};
use wakeful_benchkit::options::{full_or, is_chosen, rounds};
use wakeful_benchkit::system::{allow_many_descriptors, thread_time};
use wakeful_benchkit::table::{alternate, figure, median, ratios, row, table};

const RECORD: &[u8] = &[7; 64];

/// Returns the nanoseconds of this thread for each of the `count` things that `work` does.
fn nanos_each(count: usize, work: impl FnOnce()) -> f64 {
    let before = thread_time();
    work();
    (thread_time() - before).as_secs_f64() * 1e9 / count as f64
}

/// Turns an engine until it has no work left.
fn settle(engine: &mut Engine, mut host: impl FnMut(Event<'_>, &mut Outbox<'_>)) {
    while engine.turn_for(Duration::from_millis(50), &mut host).work_left {}
}

/// Prints a row. `measure` gets whether to use the feature, and returns nanoseconds.
fn compare(label: &str, mut measure: impl FnMut(bool) -> f64) {
    // The first round takes memory from the system.
    let _ = alternate::<2>(1, |column| measure(column == 0));
    let [with, without] = alternate(rounds(25), |column| measure(column == 0));
    row(label, [figure(median(&with)), figure(median(&without)), ratios(&with, &without)]);
}

fn main() {
    allow_many_descriptors();
    let (few, some, many) = full_or((10, 100, 1_000), (2, 3, 5));
    let rows: [(&str, &dyn Fn()); 5] = [
        ("members", &|| members::print(some, many)),
        ("broadcasts", &|| broadcasts::print(many)),
        ("topics", &|| feeds::print_topics(few, many)),
        ("latest", &|| feeds::print_latest(many)),
        ("tokio", &|| layer::print(many)),
    ];
    table("ratios", &["a record of 64 B", "first, ns", "second, ns", "first ÷ second"], || {
        rows.into_iter().filter(|(name, _)| is_chosen("--rows", name)).for_each(|(_, print)| print());
    });
}
