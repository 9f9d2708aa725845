//! What does the hop through `wakeful bridge` cost, beside one through libzmq's own proxy?

use std::process::{self, Command, Stdio};
use std::{env, thread};

use wakeful_benchkit::contest::Show::{P50, P99, Rate};
use wakeful_benchkit::contest::{Column, Contest, Row};
use wakeful_benchkit::engine::{CHANNEL, Wakeful};
use wakeful_benchkit::job::{Job, Library, Sink, Source, Traffic, Trips};
use wakeful_benchkit::process::say;
use wakeful_benchkit::raw::Raw;
use wakeful_harness::Process;

const ANY: &str = "tcp://127.0.0.1:0";
/// The environment variable that makes this program a hop.
const HOP: &str = "BENCH_HOP";

pub const CONTEST: Contest = Contest {
    name: "bridge",
    unit: "64 B",
    rounds: 5,
    columns: &[
        Column("from", "bridge to wakeful", &[&Hop::From]),
        Column("proxy", "zmq_proxy", &[&Hop::Proxy]),
        Column("to", "bridge from wakeful", &[&Hop::To]),
        Column("zmq", "nothing in between", &[&Raw::Plain]),
    ],
    versus: &["proxy"],
    rows: &[
        Row("trip", "round trip, p50, µs", Job::new(Traffic::Closed(1), 64), P50),
        Row("trip", "round trip, p99, µs", Job::new(Traffic::Closed(1), 64), P99),
        Row("many", "32 requests at once, thousand a second", Job::new(Traffic::Closed(32), 64), Rate),
        Row("stream", "messages, thousand a second", Job::new(Traffic::Bursts, 64), Rate),
    ],
};

#[derive(Clone, Copy, PartialEq)]
enum Hop {
    From,
    Proxy,
    To,
}

impl Hop {
    fn ends(self) -> [&'static dyn Library; 2] {
        [Self::To, Self::From]
            .map(|hop| if self == hop { &Wakeful::Direct as &dyn Library } else { &Raw::Plain })
    }

    /// Starts the process in the middle, and returns its endpoint.
    fn start(self, job: Job, server: &str) -> String {
        let way = if job.has_requests() { "" } else { "--one-way" };
        let (flags, event) = match self {
            Self::From => {
                (format!("bridge --from dealer {way} --plain-bind {ANY} --connect {server}"), "ready")
            }
            Self::To => {
                (format!("bridge --to router --bind {ANY} --plain-connect {server}"), "plain_service")
            }
            Self::Proxy => (server.to_owned(), "listening"),
        };
        let mut command = Command::new(env::current_exe().unwrap());
        command
            .env(HOP, process::id().to_string())
            .args(flags.split_whitespace())
            .args(["--channel", CHANNEL]);
        let mut child =
            Process::spawn(command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null()));
        let mut endpoint = None;
        loop {
            let line: serde_json::Value = child.line().unwrap().parse().unwrap();
            endpoint = endpoint.or(line["endpoint"].as_str().map(String::from));
            if line["event"] == event {
                thread::spawn(move || while child.line().is_some() {});
                return endpoint.unwrap();
            }
        }
    }
}

impl Library for Hop {
    fn serve(&self, job: Job, sink: Sink) {
        self.ends()[1].serve(job, sink);
    }

    fn stream(&self, job: Job, endpoint: &str, source: Source) {
        self.ends()[0].stream(job, &self.start(job, endpoint), source);
    }

    fn ask(&self, job: Job, endpoint: &str, trips: &mut Trips) {
        self.ends()[0].ask(job, &self.start(job, endpoint), trips);
    }
}

/// In the process of a hop, plays it until its parent is gone.
pub fn play_hop() {
    let Ok(parent) = env::var(HOP) else { return };
    thread::spawn(move || {
        while std::os::unix::process::parent_id().to_string() == parent {
            thread::sleep(std::time::Duration::from_millis(20));
        }
        process::exit(0);
    });
    let first = env::args().nth(1).unwrap();
    if first == "bridge" {
        assert_eq!(wakeful_cli::main(), process::ExitCode::SUCCESS);
    } else {
        // With one caller, a proxy needs no envelope, and this is its fastest form.
        let context = zmq::Context::new();
        let [front, back] = [zmq::DEALER; 2].map(|kind| context.socket(kind).unwrap());
        front.bind(ANY).and_then(|()| back.connect(&first)).unwrap();
        say(&format!(
            r#"{{"event":"listening","endpoint":"{}"}}"#,
            front.get_last_endpoint().unwrap().unwrap()
        ));
        zmq::proxy(&front, &back).unwrap();
    }
    process::exit(0);
}
