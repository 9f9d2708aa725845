//! How does wakeful compare with raw libzmq, omq-tokio, zenoh, Aeron and plain TCP?
//!
//! ```sh
//! cargo bench --manifest-path crates/compare/Cargo.toml -- --rows 64,trip --peers direct,omq --rounds 9
//! ```
//!
//! The keys of rows and peers are the first words below. `--millis N` sets the measured time of a run. Aeron's
//! column is empty without `--features aeron`, and zenoh's with `--no-default-features`.

#[cfg(feature = "aeron")]
mod aeron;
mod layer;
mod omq;
#[cfg(feature = "zenoh")]
mod zenoh;

use std::time::Duration;

use wakeful_benchkit::contest::Show::{P50, P99, Rate};
use wakeful_benchkit::contest::{Column, Contest, Row};
use wakeful_benchkit::engine::Wakeful;
use wakeful_benchkit::job::Job;
use wakeful_benchkit::job::Traffic::{Bursts, Closed, Flood, Singles};
use wakeful_benchkit::process::play_role;
use wakeful_benchkit::raw::Raw;
use wakeful_benchkit::tcp;

const DIRECT: Column = Column("direct", "wakeful, direct", &[&Wakeful::Direct, &Wakeful::DirectWide]);
const WAKEFUL: Column = Column("wakeful", "wakeful, libzmq", &[&Wakeful::Libzmq]);
const TOKIO: Column = Column("tokio", "wakeful-tokio, direct", &[&layer::WakefulTokio]);
const ZMQ: Column = Column("zmq", "raw zmq", &[&Raw::Plain]);
const BATCHED: Column = Column("batched", "raw zmq, batched", &[&Raw::Batched]);
const OMQ: Column = Column("omq", "omq-tokio", &[&omq::Omq::OneThread, &omq::Omq::IoThread]);
#[cfg(feature = "zenoh")]
const ZENOH: Column = Column("zenoh", "zenoh", &[&zenoh::Zenoh]);
#[cfg(not(feature = "zenoh"))]
const ZENOH: Column = Column("zenoh", "zenoh", &[]);
#[cfg(feature = "aeron")]
const AERON: Column = Column("aeron", "Aeron", &[&aeron::Aeron::Default, &aeron::Aeron::Wide]);
#[cfg(not(feature = "aeron"))]
const AERON: Column = Column("aeron", "Aeron", &[]);
const TCP: Column = Column("tcp", "plain TCP", &[&tcp::Tcp::Blocking]);
const POLLED: Column = Column("polled", "TCP with a poller", &[&tcp::Tcp::Polled]);

const TRIP: Job = Job::new(Closed(1), 64);

const fn flood(sockets: usize) -> Job {
    Job { cost: Duration::from_micros(1), ..Job::new(Flood { flooders: 1, sockets }, 64) }
}

const CONTESTS: [Contest; 2] = [
    Contest {
        name: "peers-throughput",
        unit: "thousand messages a second",
        rounds: 5,
        columns: &[DIRECT, WAKEFUL, TOKIO, ZMQ, BATCHED, OMQ, ZENOH, AERON, TCP],
        versus: "omq",
        rows: &[
            Row("64", "64 B, in batches", Job::new(Bursts, 64), Rate),
            Row("single", "64 B, one call each", Job::new(Singles, 64), Rate),
            Row(
                "deferred",
                "64 B, one call each, `deferred_flush`",
                Job { is_deferred: true, ..Job::new(Singles, 64) },
                Rate,
            ),
            Row("1k", "1 KiB, in batches", Job::new(Bursts, 1 << 10), Rate),
            Row("64k", "64 KiB", Job::new(Bursts, 64 << 10), Rate),
            Row("1m", "1 MiB", Job::new(Bursts, 1 << 20), Rate),
        ],
    },
    Contest {
        name: "peers-latency",
        unit: "µs",
        rounds: 5,
        columns: &[DIRECT, WAKEFUL, TOKIO, ZMQ, OMQ, ZENOH, AERON, TCP, POLLED],
        versus: "omq",
        rows: &[
            Row("trip", "round trip p50", TRIP, P50),
            Row("trip", "round trip p99", TRIP, P99),
            Row("spin", "round trip p50, both spin", Job { spins: true, ..TRIP }, P50),
            Row("spin", "round trip p99, both spin", Job { spins: true, ..TRIP }, P99),
            Row("ipc", "round trip p50, `ipc://`", Job { is_ipc: true, ..TRIP }, P50),
            Row(
                "cold",
                "round trip p50, one core, cold caches",
                Job { is_pinned: true, own_work: Duration::from_millis(5), ..TRIP },
                P50,
            ),
            Row("flood", "quiet peer's delay p99, shared socket", flood(1), P99),
            Row("flood-apart", "quiet peer's delay p99, own socket", flood(2), P99),
        ],
    },
];

fn main() {
    play_role(|role| CONTESTS.iter().for_each(|contest| contest.play(role)));
    CONTESTS.iter().for_each(Contest::print);
}
