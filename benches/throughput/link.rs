//! Does the window grow enough to fill a long link? A proxy on loopback paces and delays the bytes.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use wakeful::Event;
use wakeful_benchkit::engine::{await_ready, channel, dial, engine, listen, offer, step};
use wakeful_benchkit::options::full_or;
use wakeful_benchkit::table::{figure, row, table, whole};

const BYTES_A_SECOND: f64 = 100e6 / 8.0;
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
    let carried = Arc::new(AtomicUsize::new(0));
    dial(&mut client, "client", &proxy(&listen(&mut server), carried.clone()));
    let receiver = thread::spawn(move || {
        await_ready(&mut server, 1);
        let [[first, _], [later, payload]] = [1, 2].map(|spans| {
            let (begin, mut count) = (Instant::now(), 0);
            let span = Duration::from_millis(full_or(1_000, 50)) * spans;
            while begin.elapsed() < span {
                step(&mut server, TICK, |event, _| {
                    count += usize::from(matches!(event, Event::Message { .. }));
                });
            }
            [carried.swap(0, Relaxed), count * bytes]
                .map(|bytes| figure(100.0 * bytes as f64 / begin.elapsed().as_secs_f64() / BYTES_A_SECOND))
        });
        // The server is returned, so that it outlives the client's last call.
        ([first, later, payload, whole(server.snapshot().connections[0].flow.receive_window >> 10)], server)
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

/// Returns an endpoint that leads one connection to `target`, and counts the bytes that reach it.
fn proxy(target: &str, carried: Arc<AtomicUsize>) -> String {
    let far = TcpStream::connect(target.trim_start_matches("tcp://")).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoint = format!("tcp://{}", listener.local_addr().unwrap());
    thread::spawn(move || {
        let (near, _) = listener.accept().unwrap();
        carry(near.try_clone().unwrap(), far.try_clone().unwrap(), carried);
        carry(far, near, Arc::default());
    });
    endpoint
}

/// Carries one direction. Each chunk arrives when the link has sent all before it, itself, and the delay is over.
fn carry(mut from: TcpStream, mut to: TcpStream, carried: Arc<AtomicUsize>) {
    to.set_nodelay(true).unwrap();
    let (wire, chunks) = mpsc::channel();
    thread::spawn(move || {
        let (mut buffer, mut free_at) = ([0; 8 << 10], Instant::now());
        while let Ok(count @ 1..) = from.read(&mut buffer) {
            free_at = free_at.max(Instant::now()) + Duration::from_secs_f64(count as f64 / BYTES_A_SECOND);
            let _ = wire.send((free_at + ONE_WAY, buffer[..count].to_vec()));
        }
    });
    thread::spawn(move || {
        let _ = chunks.iter().try_for_each(|(due, chunk)| {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            carried.fetch_add(chunk.len(), Relaxed);
            to.write_all(&chunk)
        });
        let _ = to.shutdown(Shutdown::Both);
    });
}
