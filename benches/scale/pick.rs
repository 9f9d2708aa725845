//! What does it cost to pick one of many members for a call?

use std::thread;
use std::time::{Duration, Instant};

use wakeful::{Balancing, Client, Event, Target};
use wakeful_benchkit::engine::{await_events, channel, engine, offer, rid, step};
use wakeful_benchkit::options::{full_or, rounds};
use wakeful_benchkit::process::Child;
use wakeful_benchkit::table::{alternate, figure, median, row, table, whole};

/// These calls fit into the queues of three members.
const BURST: usize = 60;

pub fn print() {
    table("pick", &["members; ns a call", "no pick", "default", "by key", "`FewestPending`"], || {
        for count in [3, full_or(1_000, 5)] {
            row(&whole(count), measure(count).map(|times| figure(median(&times))));
        }
    });
}

fn measure(count: usize) -> [Vec<f64>; 4] {
    let mut crowd = Child::start(&["servers", &count.to_string(), ""]);
    let endpoints: Vec<_> = (0..count).map(|_| crowd.line("listening").parse().unwrap()).collect();
    let mut times = [const { Vec::new() }; 4];
    // One client at a time, because each takes several file descriptors for a member.
    for balancing in [Balancing::RoundRobin, Balancing::FewestPending] {
        let (mut engine, mut peers, channel) = (engine(), Vec::new(), channel());
        let client = Client::new(channel.clone(), rid("host")).balancing(balancing);
        engine.connect(endpoints.iter().cloned().fold(client, Client::server)).unwrap();
        await_events(&mut engine, count, |event| {
            let Event::Ready { peer } = event else { return false };
            peers.push(peer.connection());
            true
        });
        let mut number = 0_usize;
        let mut burst = |column| {
            thread::sleep(Duration::from_millis(1));
            while step(&mut engine, Duration::ZERO, |_, _| {}) {}
            let (begin, mut outbox) = (Instant::now(), engine.outbox());
            let sent = offer(BURST, || {
                number += 1;
                let key = number.to_be_bytes();
                let target = match column {
                    0 => Target::Peer(peers[number % count]),
                    2 => Target::Keyed(&channel, &key),
                    _ => Target::Channel(&channel),
                };
                outbox.send(target, &[&[0; 64]])
            });
            drop(outbox);
            begin.elapsed().as_secs_f64() * 1e9 / sent.max(1) as f64
        };
        if balancing == Balancing::RoundRobin {
            [times[0], times[1], times[2]] = alternate(rounds(200), burst);
        } else {
            [times[3]] = alternate(rounds(200), |_| burst(3));
        }
    }
    times
}
