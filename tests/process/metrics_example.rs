//! Tests the metrics example over plain HTTP, with correct collectors and with clients that hang.
#![allow(clippy::float_cmp, reason = "counts are whole numbers")]

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::Command;

use wakeful_harness::Process;
use wakeful_testkit::openmetrics::Exposed;
use wakeful_testkit::{WATCHDOG, Watchdog, example, ms, patiently};

/// The running metrics example. Dropping it kills the process.
struct Example {
    _process: Process,
    at: SocketAddr,
}

impl Example {
    fn start(program: &Path) -> Self {
        let mut child =
            Process::piped(Command::new(program).args(["--listen", "127.0.0.1:0", "--for", "600"]));
        let line = child.line().unwrap();
        let at =
            line.trim().strip_prefix("metrics at http://").and_then(|rest| rest.strip_suffix("/metrics"));
        Self { _process: child, at: at.expect(&line).parse().unwrap() }
    }

    /// Sends `request` and returns the answer. The answer ends when the server closes the connection.
    fn ask(&self, request: &str) -> String {
        let mut stream = TcpStream::connect(self.at).unwrap();
        stream.set_read_timeout(Some(WATCHDOG)).unwrap();
        stream.write_all(request.as_bytes()).unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        answer
    }

    /// Scrapes the metrics once.
    fn scrape(&self) -> Exposed {
        let answer = self.ask("GET /metrics HTTP/1.1\r\nHost: collector\r\n\r\n");
        let (head, body) = answer.split_once("\r\n\r\n").unwrap();
        assert!(head.starts_with("HTTP/1.1 200 OK\r\n"), "{head}");
        let kind = "content-type: application/openmetrics-text; version=1.0.0; charset=utf-8\r\n";
        assert!(head.contains(kind), "{head}");
        Exposed::read(body)
    }

    /// Scrapes until `fits` returns true.
    fn until(&self, what: &str, fits: impl Fn(&Exposed) -> bool) -> Exposed {
        let watchdog = Watchdog::new();
        loop {
            let exposed = self.scrape();
            if fits(&exposed) {
                return exposed;
            }
            watchdog.check(format_args!("{what}: {exposed:?}"));
            std::thread::sleep(ms(50));
        }
    }
}

#[test]
fn scrapes_show_the_hosts_activity_and_hanging_scrapes_do_not_delay_the_host() {
    let program = example::build("metrics");
    let example = Example::start(&program);
    let ready = |exposed: &Exposed| exposed.value("wakeful_connections_ready", &[("end", "server")]);
    example.until("three clients", |exposed| ready(exposed) == 3.0);
    let records = |exposed: &Exposed| exposed.value("wakeful_received_records_total", &[("end", "server")]);
    let stalls = |exposed: &Exposed| exposed.value("wakeful_stalls_total", &[]);
    let new_stalls = || {
        let before = example.scrape();
        // Open more connections than the server serves at a time. A third send nothing, a third send half a
        // request, and a third never read the answer.
        let _hanging: Vec<TcpStream> = (0..27)
            .map(|number| {
                let mut stream = TcpStream::connect(example.at).unwrap();
                let said = ["", "GET /metrics HTT", "GET /metrics HTTP/1.1\r\nHost: h\r\n\r\n"][number % 3];
                stream.write_all(said.as_bytes()).unwrap();
                stream
            })
            .collect();
        let after =
            example.until("the host goes on receiving", |exposed| records(exposed) > records(&before) + 50.0);
        assert_eq!(after.series(), before.series());
        stalls(&after) - stalls(&before)
    };
    // A stall is a gap of a second, which a busy machine can cause, too.
    patiently([1_000; 10], |_| {
        let count = new_stalls();
        (count == 0.0).then_some(()).ok_or(format!("{count} stalls"))
    });
    assert!(example.ask("GET / HTTP/1.1\r\nHost: h\r\n\r\n").starts_with("HTTP/1.1 404 "));
    assert!(example.ask("PUT /metrics HTTP/1.1\r\nHost: h\r\n\r\n").starts_with("HTTP/1.1 405 "));
    assert!(example.ask("nonsense\r\n\r\n").starts_with("HTTP/1.1 400 "));

    let second = Command::new(program).arg("--listen").arg(example.at.to_string()).output();
    let second = second.unwrap();
    assert_eq!(second.status.code(), Some(2));
    let error = String::from_utf8_lossy(&second.stderr).into_owned();
    let begins = format!("metrics: cannot listen at {}: ", example.at);
    assert!(error.starts_with(&begins) && error.lines().count() == 1, "{error}");
}
