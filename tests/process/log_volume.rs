//! Checks how many log lines other peers can cause.

use std::time::Instant;

use wakeful::{Config, Endpoint, Event, Outbox, Server};
use wakeful_testkit::raw::Raw;
use wakeful_testkit::{channel, rid, transport, wait_until};

use crate::child;

#[test]
fn a_thousand_protocol_errors_log_at_most_ten_lines_a_second() {
    let mut scene = child::start(&["noise"]);
    let [broken, lines, seconds] =
        ["broken", "lines", "seconds"].map(|word| scene.said(word).parse::<f64>().unwrap());
    assert!(broken >= 1_000.0, "only {broken} protocol errors");
    assert!(lines >= 1.0 && lines <= 10.0 * seconds.ceil(), "{lines} lines in {seconds} s");
}

/// Runs a server, and 1,000 peers whose first record is invalid. Prints how many lines the engine logged
/// about records.
pub fn play() {
    log::set_max_level(log::LevelFilter::Trace);
    let begin = Instant::now();
    let mut engine = transport::engine(Config::default());
    let any = "tcp://127.0.0.1:0".parse().unwrap();
    let bound = engine.serve(Server::new(channel(), rid("server"), any)).unwrap();
    let endpoint = Endpoint::try_from(&bound).unwrap();
    for number in 0..1_000 {
        let stranger = Raw::client("stranger", &endpoint);
        stranger.send(b"no record", &[]);
        wait_until("the record is read", || {
            let _ = engine.turn(&mut |_: Event<'_>, _: &mut Outbox<'_>| ());
            engine.snapshot().counters.protocol_errors > number
        });
    }
    println!("broken: {}", engine.snapshot().counters.protocol_errors);
    println!("lines: {}", child::logged("wakeful::record"));
    println!("seconds: {}", begin.elapsed().as_secs_f64());
}
