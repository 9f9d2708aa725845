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
    unit: "requests a second; µs",
    rounds: 5,
    columns: &[
        Column("wakeful", "ClientServer", &[&Wakeful::ClientServer]),
        Column("zmq", "raw zmq", &[&Raw::Plain]),
        Column("mesh", "RouteMesh", &[&Wakeful::RouteMesh]),
    ],
    rows: &[
        Row("5k", "5,000, p50", at(5_000), P50),
        Row("5k", "5,000, p99", at(5_000), P99),
        Row("20k", "20,000, p50", at(20_000), P50),
        Row("20k", "20,000, p99", at(20_000), P99),
    ],
};

fn main() {
    bridge::play_hop();
    play_role(|role| {
        bridge::CONTEST.play(role);
        LOAD.play(role);
        for contest in &sessions::CONTESTS {
            contest.play(role);
        }
        trouble::play(role);
    });
    LOAD.print();
    sessions::CONTESTS.iter().for_each(Contest::print);
    trouble::print();
    bridge::CONTEST.print();
}
