//! Does the window grow enough to fill a long link? A relay on loopback paces and delays the bytes.

use std::thread;
use std::time::{Duration, Instant};

use wakeful::Event;
use wakeful_benchkit::engine::{await_ready, channel, dial, engine, listen, offer, step};
use wakeful_benchkit::options::full_or;
use wakeful_benchkit::table::{figure, row, table, whole};
use wakeful_harness::Relay;

const BYTES_A_SECOND: u32 = 100_000_000 / 8;
const ONE_WAY: Duration = Duration::from_millis(25);
const TICK: Duration = Duration::from_millis(5);

pub fn print() {
    let head = [
        "100 Mbit/s, round trip 50 ms",
        "link used in the first second, %",
        "link used afterwards, %",
        "link used by payload, %",
        "final window, KiB",
    ];
    table("link", &head, || {
        let sizes = [("64 B", 64), ("1 KiB", 1 << 10), ("64 KiB", 64 << 10)];
        for (label, bytes) in sizes.into_iter().take(full_or(3, 1)) {
            row(label, measure(bytes));
        }
    });
}

fn measure(bytes: usize) -> [String; 4] {
    let (mut client, mut server) = (engine(), engine());
    let relay = Relay::to(&listen(&mut server));
    relay.delay(BYTES_A_SECOND, ONE_WAY);
    dial(&mut client, "client", &relay.endpoint());
    let receiver = thread::spawn(move || {
        await_ready(&mut server, 1);
        let [[first, _], [later, payload]] = [1, 2].map(|spans| {
            let (begin, before, mut count) = (Instant::now(), relay.carried(), 0);
            let span = Duration::from_millis(full_or(1_000, 50)) * spans;
            while begin.elapsed() < span {
                step(&mut server, TICK, |event, _| {
                    count += usize::from(matches!(event, Event::Message { .. }));
                });
            }
            [relay.carried() - before, count * bytes].map(|bytes| {
                figure(100.0 * bytes as f64 / begin.elapsed().as_secs_f64() / f64::from(BYTES_A_SECOND))
            })
        });
        // The server and the relay are returned, so that they outlive the client's last call.
        (
            [first, later, payload, whole(server.snapshot().connections[0].flow.receive_window >> 10)],
            server,
            relay,
        )
    });
    await_ready(&mut client, 1);
    let (channel, payload) = (channel(), vec![7; bytes]);
    while !receiver.is_finished() {
        let mut outbox = client.outbox();
        offer(usize::MAX, || outbox.send(&channel, &[&payload]));
        drop(outbox);
        step(&mut client, TICK, |_, _| {});
    }
    receiver.join().unwrap().0
}
