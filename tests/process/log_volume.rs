//! Checks how many log lines other peers can cause.

use std::io::Write;
use std::net::TcpStream;

use wakeful_testkit::zmtp::{connect, greeting, ready, record};
use wakeful_testkit::{Node, until};

use crate::child;

#[test]
fn a_thousand_protocol_errors_log_at_most_ten_lines_a_second() {
    let lines: u32 = child::start(&["noise"]).said("lines").parse().unwrap();
    assert!((1..=10).contains(&lines), "{lines} lines");
}

/// Runs a server, and 1,000 peers whose first record is invalid. No virtual time passes. Prints how many lines the
/// engine logged about records.
pub fn play() {
    log::set_max_level(log::LevelFilter::Trace);
    let (mut server, endpoint) = Node::server("server");
    for crowds in 1..=20 {
        let mut strangers = [(); 50].map(|()| connect(&endpoint));
        for stranger in &mut strangers {
            stranger.write_all(&[greeting(), ready("DEALER", b"")].concat()).unwrap();
            stranger.set_nonblocking(true).unwrap();
        }
        let is_greeted = |stranger: &TcpStream| stranger.peek(&mut [0; 65]).is_ok_and(|bytes| bytes == 65);
        until(&mut [&mut server], "the handshakes", |_| strangers.iter().all(is_greeted));
        for stranger in &mut strangers {
            stranger.write_all(&record(&[b"no record"])).unwrap();
        }
        until(&mut [&mut server], "the records are read", |nodes| {
            nodes[0].engine.snapshot().counters.protocol_errors >= 50 * crowds
        });
    }
    println!("lines: {}", child::logged("wakeful::record"));
}
