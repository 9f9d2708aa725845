//! What does a flood cost a quiet peer?

use std::time::Duration;

use wakeful_benchkit::contest::Show::{P99, Rate};
use wakeful_benchkit::contest::{Column, Contest, Row};
use wakeful_benchkit::engine::Wakeful;
use wakeful_benchkit::job::{Job, Traffic, headline};
use wakeful_benchkit::process::play_role;
use wakeful_benchkit::raw::Raw;

const fn flood(sockets: usize, bytes: usize, micros: u64) -> Job {
    Job { cost: Duration::from_micros(micros), ..Job::new(Traffic::Flood { flooders: 3, sockets }, bytes) }
}

const QUIET: Contest = Contest {
    name: "flood",
    unit: "three peers flood",
    rounds: 5,
    columns: &[
        Column("direct", "wakeful, direct", &[&Wakeful::Direct]),
        Column("libzmq", "wakeful, libzmq", &[&Wakeful::Libzmq]),
        Column("zmq", "raw zmq", &[&Raw::Plain]),
    ],
    versus: &["zmq"],
    rows: &[
        Row("small", "64 B, empty handler: thousand messages a second", headline(flood(1, 64, 0)), Rate),
        Row("small", "64 B, empty handler: quiet peer's delay, p99, µs", headline(flood(1, 64, 0)), P99),
        Row("large", "64 KiB, empty handler: quiet peer's delay, p99, µs", flood(1, 64 << 10, 0), P99),
        Row("slow", "64 B, 100 µs handler: quiet peer's delay, p99, µs", flood(1, 64, 100), P99),
        Row("apart", "the same, with the quiet peer on its own socket", flood(2, 64, 100), P99),
    ],
};

fn main() {
    play_role(|role| QUIET.play(role));
    QUIET.print();
}
