//! Does a rollout lose anything? Three server processes are replaced in turn, 30 times each, while a client sends
//! 50,000 messages and 5,000 requests a second. The bench fails if a message is lost, or if a request is neither
//! answered nor declined as `ShuttingDown`.
#![expect(clippy::disallowed_methods, reason = "a bench measures time")]

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use wakeful::{Client, Completion, DeclineReason, Delivery, Engine, Event, Server};
use wakeful_benchkit::engine::{PATIENCE, TRANSPORTS, await_ready, channel, engine_of, offer, rid, step};
use wakeful_benchkit::options::full_or;
use wakeful_benchkit::process::{Child, end_with_parent, play_role, print_totals, say};
use wakeful_benchkit::table::{figure, median, row, table, whole};

const SERVERS: usize = 3;
const DRAIN_TIME_MAX: Duration = Duration::from_secs(5);
const TICK: Duration = Duration::from_millis(1);

fn main() {
    play_role(|role| serve(role[0], role[1], role[2]));
    table("rollout", &["rolling restart", "direct", "libzmq"], || {
        let [direct, libzmq] = TRANSPORTS.map(|(transport, _)| measure(transport));
        for ((label, direct), (_, libzmq)) in direct.into_iter().zip(libzmq) {
            row(label, [direct, libzmq]);
        }
    });
}

/// The number of messages, and the sum of their numbers, so that a duplicate cannot hide a loss.
#[derive(Debug, Default, PartialEq)]
struct Tally {
    count: u64,
    sum: u64,
}

impl Tally {
    fn add(&mut self, count: u64, sum: u64) {
        self.count += count;
        self.sum += sum;
    }
}

/// The whole life of a server process.
fn serve(name: &str, bind: &str, transport: &str) {
    end_with_parent();
    let must_leave = Arc::new(AtomicBool::new(false));
    signal_hook::flag::register(signal_hook::consts::SIGTERM, must_leave.clone()).unwrap();
    let mut engine = engine_of(transport);
    engine.prepare().unwrap();
    let bound = engine.serve(Server::new(channel(), rid(name), bind.parse().unwrap())).unwrap();
    engine.resume().unwrap();
    say(&format!("listening {bound}"));
    let (mut handled, mut is_stopped) = (Tally::default(), false);
    while !is_stopped {
        if must_leave.swap(false, Relaxed) {
            engine.drain(Instant::now() + DRAIN_TIME_MAX).unwrap();
        }
        step(&mut engine, 10 * TICK, |event, outbox| match event {
            Event::Message { parts, .. } => {
                handled.add(1, u64::from_be_bytes(parts.get(0).unwrap().try_into().unwrap()));
            }
            Event::Request { parts, token, .. } => outbox.reply(token, &[parts.get(0).unwrap()]).unwrap(),
            Event::Stopped { .. } => is_stopped = true,
            _ => {}
        });
    }
    print_totals("handled", [("count", handled.count), ("sum", handled.sum)].into_iter());
}

/// The server processes with their endpoints, and the results of those that have ended.
#[derive(Default)]
struct Fleet {
    transport: &'static str,
    servers: Vec<(Child, String)>,
    handled: Tally,
    exit_millis: Vec<f64>,
}

impl Fleet {
    fn start(&mut self, number: usize, bind: &str) {
        let mut child = Child::start(&[&format!("server-{}", number % SERVERS), bind, self.transport]);
        let endpoint = child.line("listening");
        self.servers.push((child, endpoint));
    }

    /// Ends the oldest server, and returns its endpoint.
    fn retire(&mut self) -> String {
        let ((mut child, endpoint), begin) = (self.servers.remove(0), Instant::now());
        child.signal(Signal::TERM);
        child.join();
        self.exit_millis.push(begin.elapsed().as_secs_f64() * 1e3);
        let totals = child.totals("handled");
        self.handled.add(totals["count"], totals["sum"]);
        endpoint
    }

    /// Replaces one server at a time, and the next when the client has found the new one.
    fn roll(&mut self, replacements: usize, ready: &Receiver<()>) {
        for number in 0..replacements {
            let endpoint = self.retire();
            self.start(number, &endpoint);
            ready.recv_timeout(PATIENCE).expect("the client finds the new server");
        }
    }
}

#[derive(Default)]
struct Load {
    sent: Tally,
    unconfirmed: u64,
    requests: usize,
    answered: usize,
    declined: usize,
}

impl Load {
    /// Sends what has become due. What meets a full queue stays due.
    fn send(&mut self, engine: &mut Engine, elapsed: Duration) {
        let requests_due = elapsed.as_millis() as usize * full_or(5, 1);
        let (channel, mut outbox) = (channel(), engine.outbox());
        offer(10 * requests_due - self.sent.count as usize, || {
            let number = self.sent.count;
            outbox.send(&channel, &[&number.to_be_bytes(), &[7; 56]]).map(|()| self.sent.add(1, number))
        });
        self.requests +=
            offer(requests_due - self.requests, || outbox.request(&channel, &[&[7; 64]], PATIENCE));
    }

    fn turn(&mut self, engine: &mut Engine, ready: &Sender<()>) {
        step(engine, TICK, |event, _| match event {
            Event::Ready { .. } => _ = ready.send(()),
            Event::Lost { peer, .. } => self.unconfirmed += peer.delivery().map_or(0, Delivery::unconfirmed),
            Event::Completed { outcome, .. } => match outcome {
                Completion::Reply(_) => self.answered += 1,
                Completion::Declined(DeclineReason::ShuttingDown) => self.declined += 1,
                _ => panic!("a request ended as {outcome:?}"),
            },
            _ => {}
        });
    }
}

/// Returns the label and the cell of each row.
fn measure(transport: &'static str) -> [(&'static str, String); 4] {
    let replacements = SERVERS * full_or(30, 1);
    let (mut fleet, mut engine, mut load) =
        (Fleet { transport, ..Fleet::default() }, engine_of(transport), Load::default());
    (0..SERVERS).for_each(|number| fleet.start(number, "tcp://127.0.0.1:0"));
    let endpoints = fleet.servers.iter().map(|(_, endpoint)| endpoint.parse().unwrap());
    engine.connect(endpoints.fold(Client::new(channel(), rid("client")), Client::server)).unwrap();
    await_ready(&mut engine, SERVERS);

    let ((ready, found), begin) = (mpsc::channel(), Instant::now());
    thread::scope(|scope| {
        let fleet = &mut fleet;
        let operator = scope.spawn(move || fleet.roll(replacements, &found));
        while !operator.is_finished() {
            load.send(&mut engine, begin.elapsed());
            load.turn(&mut engine, &ready);
        }
    });
    let seconds = begin.elapsed().as_secs_f64();
    thread::scope(|scope| {
        let operator = scope.spawn(|| (0..SERVERS).for_each(|_| drop(fleet.retire())));
        while !operator.is_finished() || load.answered + load.declined < load.requests {
            load.turn(&mut engine, &ready);
        }
    });

    let lost = load.sent.count.saturating_sub(fleet.handled.count);
    assert_eq!(fleet.handled, load.sent, "every message is handled once");
    [
        ("processes replaced", format!("{replacements} in {} s", figure(seconds))),
        (
            "messages sent / unconfirmed / lost",
            [load.sent.count, load.unconfirmed, lost].map(whole).join(" / "),
        ),
        (
            "requests sent / answered / declined",
            [load.requests, load.answered, load.declined].map(whole).join(" / "),
        ),
        ("from SIGTERM to exit, median, ms", figure(median(&fleet.exit_millis))),
    ]
}
