//! Checks how many log lines other peers can cause.

use std::io::Write;
use std::net::TcpStream;

use wakeful_testkit::zmtp::{connect, greeting, ready, record};
use wakeful_testkit::{Node, until};

use crate::child;

/// The first record of each peer is invalid. No virtual time passes.
#[test]
fn a_thousand_protocol_errors_log_at_most_ten_lines_a_second() {
    child::alone(|| {
        child::record_log(log::LevelFilter::Trace);
        let (mut server, endpoint) = Node::server("server");
        for crowds in 1..=20 {
            let mut strangers = [(); 50].map(|()| connect(&endpoint));
            for stranger in &mut strangers {
                stranger.write_all(&[greeting(), ready("DEALER", b"")].concat()).unwrap();
                stranger.set_nonblocking(true).unwrap();
            }
            let is_greeted =
                |stranger: &TcpStream| stranger.peek(&mut [0; 65]).is_ok_and(|bytes| bytes == 65);
            until(&mut [&mut server], "the handshakes", |_| strangers.iter().all(is_greeted));
            for stranger in &mut strangers {
                stranger.write_all(&record(&[b"no record"])).unwrap();
            }
            until(&mut [&mut server], "the records are read", |nodes| {
                nodes[0].engine.snapshot().counters.protocol_errors >= 50 * crowds
            });
        }
        let lines = child::logged("wakeful::record");
        assert!((1..=10).contains(&lines), "{lines} lines");
    });
}
