//! How many records does a connection carry, and what does one cost?
#![expect(
    clippy::disallowed_methods,
    clippy::cast_precision_loss,
    reason = "a bench measures time and divides it"
)]

mod fanout;
mod link;
mod lockstep;

use wakeful_benchkit::contest::Show::Rate;
use wakeful_benchkit::contest::{Column, Contest, Row};
use wakeful_benchkit::engine::Wakeful;
use wakeful_benchkit::job::Job;
use wakeful_benchkit::job::Traffic::{Bursts, Closed};
use wakeful_benchkit::options::{flag, option};
use wakeful_benchkit::process::play_role;

/// Needs a build of libzmq with CURVE, so it runs only with `--curve`.
const CURVE: Contest = Contest {
    name: "curve",
    unit: "thousand a second",
    rounds: 5,
    columns: &[
        Column("curve", "CURVE", &[&Wakeful::Curve]),
        Column("plain", "no encryption", &[&Wakeful::Libzmq]),
    ],
    versus: &["plain"],
    rows: &[
        Row("256", "messages of 256 B", Job::new(Bursts, 256), Rate),
        Row("16k", "messages of 16 KiB", Job::new(Bursts, 16 << 10), Rate),
        Row("requests", "requests of 64 B, 64 in flight", Job::new(Closed(64), 64), Rate),
    ],
};

fn main() {
    play_role(|role| {
        CURVE.play(role);
        fanout::play(role);
    });
    if let Some(work) = option::<String>("--lockstep") {
        return lockstep::run(&work, option("--steps").unwrap_or(1));
    }
    if flag("--curve") {
        assert_eq!(zmq::has("curve"), Some(true), "this build of libzmq has no CURVE");
        return CURVE.print();
    }
    link::print();
    fanout::print();
    lockstep::print_allocations();
}
