//! A client and a server that take turns on one thread. Before each turn, libzmq gets time to deliver everything.
//! So a step does nearly the same work on any machine, and its cost can be counted.

use std::thread;
use std::time::{Duration, Instant};

use wakeful::{ChannelName, Config, Engine, Event, Packet, SessionEvent};
use wakeful_benchkit::engine::{PATIENCE, builder, channel, dial, engine, listen, step};
use wakeful_benchkit::options::{full_or, option};
use wakeful_benchkit::session;
use wakeful_benchkit::table::{row, table, whole};

const RECORD: &[&[u8]] = &[&[7; 64]];
/// A burst fits into the smallest window.
const BURST: usize = 256;

struct Pair {
    client: Engine,
    server: Engine,
    channel: ChannelName,
    settle: Duration,
}

impl Pair {
    fn new(work: &str) -> Self {
        // Under valgrind the default time caps would end shares early.
        let config = Config {
            share_time_max: Duration::from_millis(10),
            receiving_time_max: Duration::from_millis(100),
            seed: Some(1),
            ..Config::default()
        };
        let [mut client, mut server] = [config.clone(), config]
            .map(|config| builder(config).deferred_flush(work == "deferred").build().unwrap());
        dial(&mut client, "client", &listen(&mut server));
        let settle = Duration::from_micros(option("--settle-micros").unwrap_or(200));
        let (begin, mut ready) = (Instant::now(), 0);
        while ready < 2 {
            for engine in [&mut client, &mut server] {
                step(engine, settle, |event, _| ready += usize::from(matches!(event, Event::Ready { .. })));
            }
            assert!(begin.elapsed() < PATIENCE, "the pair is not ready in time");
        }
        Self { client, server, channel: channel(), settle }
    }

    /// Does one step of this work. Returns how many messages or round trips that was.
    fn step(&mut self, work: &str) -> usize {
        match work {
            "burst" => {
                let mut outbox = self.client.outbox();
                (0..BURST).for_each(|_| outbox.send(&self.channel, RECORD).unwrap());
            }
            "deferred" => {
                (0..BURST).for_each(|_| self.client.send(&self.channel, RECORD).unwrap());
                self.client.flush();
            }
            "single" => self.client.send(&self.channel, RECORD).unwrap(),
            "trip" => _ = self.client.request(&self.channel, RECORD, PATIENCE).unwrap(),
            _ => panic!("no such work: {work}"),
        }
        let count = if matches!(work, "burst" | "deferred") { BURST } else { 1 };
        receive(&mut self.server, self.settle, count);
        receive(&mut self.client, self.settle, usize::from(work == "trip"));
        count
    }
}

/// Runs a host's loop until `count` records are handled and no work is left.
fn receive(engine: &mut Engine, settle: Duration, mut count: usize) {
    thread::sleep(settle);
    let (begin, mut work_left) = (Instant::now(), count == 0);
    while count > 0 || work_left {
        work_left =
            step(engine, if work_left { Duration::ZERO } else { PATIENCE }, |event, outbox| match event {
                Event::Message { .. }
                | Event::Completed { .. }
                | Event::Session(SessionEvent::Message { .. } | SessionEvent::Completed { .. }) => count -= 1,
                Event::Request { token, .. } => {
                    outbox.reply(token, RECORD).unwrap();
                    count -= 1;
                }
                Event::Session(SessionEvent::Request { packet, token, .. }) => {
                    outbox.session_reply(token, packet).unwrap();
                    count -= 1;
                }
                _ => {}
            });
        assert!(begin.elapsed() < PATIENCE, "{count} records did not come");
    }
}

/// Runs the steps that `.ci/budgets` counts, and prints the number of messages or round trips.
pub fn run(work: &str, steps: usize) {
    let mut pair = Pair::new(work);
    println!("{}", (0..steps).map(|_| pair.step(work)).sum::<usize>());
    // The work of closing depends on timing.
    std::mem::forget(pair);
}

pub fn print_allocations() {
    table("allocations", &["64 B, both ends together", "counted", "Rust allocations"], || {
        for (work, label) in
            [("burst", "messages in bursts"), ("single", "single messages"), ("trip", "round trips")]
        {
            let mut pair = Pair::new(work);
            count_allocations(label, || pair.step(work));
        }
        let (mut client, mut server, packet) = (engine(), engine(), Packet::new("echo", RECORD[0]));
        let dialled = session::dial(&mut client, &session::listen(&mut server, "tcp"));
        let accepted = session::await_opened(&mut server, 1)[0];
        count_allocations("round trips of a session", || {
            client.outbox().session_request(dialled, packet, PATIENCE).unwrap();
            receive(&mut server, Duration::ZERO, 1);
            receive(&mut client, Duration::ZERO, 1);
            1
        });
        count_allocations("pushes to a session", || {
            server.outbox().push(accepted, packet).unwrap();
            server.outbox().push_many([accepted], packet).unwrap();
            receive(&mut client, Duration::ZERO, 2);
            2
        });
    });
}

fn count_allocations(label: &str, mut step: impl FnMut() -> usize) {
    let (mut count, steps) = (0, full_or(500, 5));
    let mut run = || count = (0..steps).map(|_| step()).sum::<usize>();
    run();
    let allocations = allocation_counter::measure(run).count_total;
    row(label, [whole(count), whole(allocations)]);
}
