//! How long does a request take under a steady load, and on a session? `crates/compare` has the other round
//! trips without load.
#![expect(clippy::disallowed_methods, reason = "a bench measures time")]

mod bridge;
mod sessions;
mod trouble;

use wakeful_benchkit::contest::Show::{P50, P99};
use wakeful_benchkit::contest::{Column, Contest, Row};
use wakeful_benchkit::engine::Wakeful;
use wakeful_benchkit::job::{Job, Traffic};
use wakeful_benchkit::process::play_role;
use wakeful_benchkit::raw::Raw;

const fn at(rate: u32) -> Job {
    Job::new(Traffic::Open(rate), 64)
}

const LOAD: Contest = Contest {
    name: "load",
    unit: "round trip, µs",
    rounds: 5,
    columns: &[
        Column("direct", "wakeful, direct", &[&Wakeful::Direct]),
        Column("libzmq", "wakeful, libzmq", &[&Wakeful::Libzmq]),
        Column("zmq", "raw zmq", &[&Raw::Plain]),
    ],
    versus: &["zmq"],
    rows: &[
        Row("1k", "1,000 requests a second, p50", at(1_000), P50),
        Row("1k", "1,000 requests a second, p99", at(1_000), P99),
        Row("10k", "10,000 requests a second, p50", at(10_000), P50),
        Row("10k", "10,000 requests a second, p99", at(10_000), P99),
        Row("100k", "100,000 requests a second, p50", at(100_000), P50),
        Row("100k", "100,000 requests a second, p99", at(100_000), P99),
    ],
};

fn main() {
    bridge::play_hop();
    play_role(|role| {
        bridge::CONTEST.play(role);
        LOAD.play(role);
        sessions::CONTEST.play(role);
        trouble::play(role);
    });
    LOAD.print();
    sessions::CONTEST.print();
    trouble::print();
    bridge::CONTEST.print();
}
