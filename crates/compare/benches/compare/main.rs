//! How does wakeful compare with raw libzmq, omq-tokio, zenoh, Aeron, iceoryx2 and plain TCP?
//!
//! ```sh
//! cargo bench --manifest-path crates/compare/Cargo.toml -- --rows 64,trip --peers direct,omq --rounds 9
//! ```
//!
//! The keys of rows and peers are the first words below. `--millis N` sets the measured time of a run. Aeron's
//! columns are empty without `--features aeron`, iceoryx2's without `--features iceoryx2`, and zenoh's with `--no-default-features`.

#[cfg(feature = "aeron")]
mod aeron;
#[cfg(feature = "aeron")]
mod aeron_ipc;
#[cfg(feature = "iceoryx2")]
mod iceoryx;
mod layer;
mod omq;
mod pieces;
#[cfg(feature = "zenoh")]
mod zenoh;

use std::time::Duration;

use wakeful::Transport;
use wakeful_benchkit::contest::Show::{P50, P99, Rate, SenderMemory};
use wakeful_benchkit::contest::{Column, Contest, Row, print_together};
use wakeful_benchkit::engine::Wakeful;
use wakeful_benchkit::job::Traffic::{Bursts, Closed, Flood, Singles};
use wakeful_benchkit::job::{Job, Traffic, headline};
use wakeful_benchkit::process::play_role;
use wakeful_benchkit::raw::Raw;
use wakeful_benchkit::tcp;

use crate::layer::{Senders, WakefulTokio};
use crate::pieces::{Pieces, TokioPieces};

const DIRECT: Column = Column("direct", "wakeful, direct", &[&Wakeful::Direct]);
const DIRECT_BEST: Column = Column("direct", "wakeful, direct", &[&Wakeful::Direct, &Wakeful::DirectBulk]);
const WAKEFUL: Column = Column("wakeful", "wakeful, libzmq", &[&Wakeful::Libzmq, &Wakeful::LibzmqBulk]);
const TOKIO: Column = Column("tokio", "wakeful-tokio, direct", &[&WakefulTokio::AsTheJobSays]);
const ZMQ: Column = Column("zmq", "raw zmq", &[&Raw::Plain]);
const BATCHED: Column = Column("batched", "raw zmq, batched", &[&Raw::Batched]);
const OMQ: Column = Column("omq", "omq-tokio", &[&omq::Omq::OneThread, &omq::Omq::IoThread]);
#[cfg(feature = "zenoh")]
const ZENOH: Column = Column(
    "zenoh",
    "zenoh",
    &[&zenoh::Zenoh::Samples, &zenoh::Zenoh::ExpressSamples, &zenoh::Zenoh::Queries],
);
#[cfg(not(feature = "zenoh"))]
const ZENOH: Column = Column("zenoh", "zenoh", &[]);
#[cfg(feature = "aeron")]
const AERON: Column = Column("aeron", "Aeron", &[&aeron::Aeron::Default, &aeron::Aeron::Wide]);
#[cfg(not(feature = "aeron"))]
const AERON: Column = Column("aeron", "Aeron", &[]);
const RINGS: Column = Column("rings", "wakeful, shared memory", &[&Wakeful::Rings, &Wakeful::RingsBulk]);
const SOCKET: Column = Column("direct", "wakeful, Unix socket", &[&Wakeful::Direct, &Wakeful::DirectBulk]);
const ICEORYX: Column = Column(
    "iceoryx",
    "iceoryx2",
    #[cfg(feature = "iceoryx2")]
    &[&iceoryx::Iceoryx(4), &iceoryx::Iceoryx(32), &iceoryx::Iceoryx(1024)],
    #[cfg(not(feature = "iceoryx2"))]
    &[],
);
const AERON_IPC: Column = Column(
    "aeron",
    "Aeron IPC",
    #[cfg(feature = "aeron")]
    &[&aeron_ipc::AeronIpc::Default, &aeron_ipc::AeronIpc::Compact],
    #[cfg(not(feature = "aeron"))]
    &[],
);
const TCP: Column = Column("tcp", "plain TCP", &[&tcp::Tcp::Blocking]);
const POLLED: Column = Column("polled", "TCP with a poller", &[&tcp::Tcp::Polled]);

const TRIP: Job = Job::new(Closed(1), 64);

const fn deferred(traffic: Traffic) -> Job {
    Job { is_deferred: true, ..Job::new(traffic, 64) }
}

const fn flood(sockets: usize) -> Job {
    Job { cost: Duration::from_micros(1), ..Job::new(Flood { flooders: 1, sockets }, 64) }
}

const fn local(job: Job) -> Job {
    Job { is_ipc: true, reads_payload: true, ..job }
}

const CONTESTS: [Contest; 7] = [
    Contest {
        name: "peers-throughput",
        unit: "thousand messages a second",
        rounds: 5,
        columns: &[DIRECT_BEST, WAKEFUL, TOKIO, ZMQ, BATCHED, OMQ, ZENOH, AERON, TCP],
        versus: &["omq", "aeron", "tcp"],
        rows: &[
            Row("64", "64 B, in batches", headline(Job::new(Bursts, 64)), Rate),
            Row("single", "64 B, one call each", headline(Job::new(Singles, 64)), Rate),
            Row("deferred", "64 B, one call each, `deferred_flush`", headline(deferred(Singles)), Rate),
            Row("1k", "1 KiB, in batches", Job::new(Bursts, 1 << 10), Rate),
            Row("64k", "64 KiB", Job::new(Bursts, 64 << 10), Rate),
            Row("1m", "1 MiB", Job::new(Bursts, 1 << 20), Rate),
        ],
    },
    Contest {
        name: "peers-requests",
        unit: "thousand requests of 64 B a second",
        rounds: 15,
        columns: &[DIRECT, WAKEFUL, TOKIO, ZMQ, OMQ, ZENOH],
        versus: &["zmq", "omq"],
        rows: &[
            Row("open64", "64 are open", deferred(Closed(64)), Rate),
            Row("open1000", "1,000 are open", deferred(Closed(1_000)), Rate),
        ],
    },
    Contest {
        name: "streams",
        unit: "thousand records a second",
        rounds: 9,
        columns: &[
            Column("pieces", "pieces, direct", &[&Pieces(Transport::Direct)]),
            Column("direct", "messages, direct", &[&Wakeful::Direct]),
            Column("pieces-libzmq", "pieces, libzmq", &[&Pieces(Transport::Libzmq)]),
            Column("wakeful", "messages, libzmq", &[&Wakeful::Libzmq]),
            Column("pieces-tokio", "pieces, tokio", &[&TokioPieces]),
            Column("tokio", "messages, tokio", &[&WakefulTokio::AsTheJobSays]),
            OMQ,
        ],
        versus: &["direct", "omq"],
        rows: &[
            Row("64", "64 B", Job::new(Bursts, 64), Rate),
            Row("1k", "1 KiB", Job::new(Bursts, 1 << 10), Rate),
            Row("64k", "64 KiB", Job::new(Bursts, 64 << 10), Rate),
            Row("1m", "1 MiB", Job::new(Bursts, 1 << 20), Rate),
        ],
    },
    Contest {
        name: "peers-latency",
        unit: "µs",
        rounds: 5,
        columns: &[DIRECT, WAKEFUL, TOKIO, ZMQ, OMQ, ZENOH, AERON, TCP, POLLED],
        versus: &["omq", "aeron"],
        rows: &[
            Row("trip", "round trip p50", headline(TRIP), P50),
            Row("trip", "round trip p99", headline(TRIP), P99),
            Row("spin", "round trip p50, both spin", headline(Job { spins: true, ..TRIP }), P50),
            Row("spin", "round trip p99, both spin", headline(Job { spins: true, ..TRIP }), P99),
            Row("ipc", "round trip p50, `ipc://`", headline(Job { is_ipc: true, ..TRIP }), P50),
            Row(
                "cold",
                "round trip p50, one core, cold caches",
                Job { is_pinned: true, own_work: Duration::from_millis(5), ..TRIP },
                P50,
            ),
            Row("flood", "quiet peer's delay p99, shared socket", headline(flood(1)), P99),
            Row("flood-apart", "quiet peer's delay p99, own socket", flood(2), P99),
        ],
    },
    Contest {
        name: "shared-memory",
        unit: "between processes of one machine",
        rounds: 5,
        columns: &[RINGS, SOCKET, ICEORYX, AERON_IPC],
        versus: &["iceoryx"],
        rows: &[
            Row("spin", "round trip p50, both spin, µs", headline(Job { spins: true, ..local(TRIP) }), P50),
            Row("spin", "round trip p99, both spin, µs", headline(Job { spins: true, ..local(TRIP) }), P99),
            Row("trip", "round trip p50, both sleep, µs", headline(local(TRIP)), P50),
            Row(
                "deferred",
                "64 B, one call each, `deferred_flush`, thousand a second",
                headline(local(deferred(Singles))),
                Rate,
            ),
            Row("single", "64 B, one call each, thousand a second", local(Job::new(Singles, 64)), Rate),
            Row("64", "64 B, in batches, thousand a second", local(Job::new(Bursts, 64)), Rate),
            Row("64k", "64 KiB, thousand a second", local(Job::new(Bursts, 64 << 10)), Rate),
            Row("1m", "1 MiB, thousand a second", headline(local(Job::new(Bursts, 1 << 20))), Rate),
            Row(
                "1m",
                "1 MiB, the sender's memory, MiB",
                headline(local(Job::new(Bursts, 1 << 20))),
                SenderMemory,
            ),
        ],
    },
    Contest {
        name: "tokio",
        unit: "requests of 64 B under tokio",
        rounds: 15,
        columns: &[
            Column("deferred", "with `deferred_flush`", &[&WakefulTokio::Deferred]),
            Column("tokio", "without", &[&WakefulTokio::AsTheJobSays]),
        ],
        versus: &["tokio"],
        rows: &[
            Row("trip", "one caller, round trip p50, µs", TRIP, P50),
            Row("few", "4 callers, thousand a second", Job::new(Closed(4), 64), Rate),
            Row("many", "64 callers, thousand a second", Job::new(Closed(64), 64), Rate),
        ],
    },
    Contest {
        name: "tokio-senders",
        unit: "thousand messages of 64 B a second",
        rounds: 9,
        columns: &[Column("one", "one thread", &[&Senders(1)]), Column("two", "two threads", &[&Senders(2)])],
        versus: &[],
        rows: &[
            Row("task", "one task", Job::new(Singles, 64), Rate),
            Row("tasks4", "4 tasks", Job { tasks: 4, ..Job::new(Singles, 64) }, Rate),
            Row("tasks100", "100 tasks", Job { tasks: 100, ..Job::new(Singles, 64) }, Rate),
            Row(
                "work",
                "one task that computes for 1 µs before each",
                Job { own_work: Duration::from_micros(1), ..Job::new(Singles, 64) },
                Rate,
            ),
        ],
    },
];

fn main() {
    play_role(|role| CONTESTS.iter().for_each(|contest| contest.play(role)));
    print_together(&CONTESTS);
    #[cfg(feature = "iceoryx2")]
    drop(iceoryx::node());
}
