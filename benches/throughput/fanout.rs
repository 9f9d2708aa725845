//! The highest rate at which no subscriber loses a record.
//!
//! Subscribers confirm each lap of records through their pipe, and the publisher stays a few laps ahead of the
//! slowest. So no queue overflows. Each record has a number, and a subscriber fails if one is missing.
//!
//! With `try_publish`, the engine sets the pace instead, with its default queues.

use std::thread;
use std::time::{Duration, Instant};

use wakeful::{Event, Publisher, SendError, Subscriber};
use wakeful_benchkit::engine::{PATIENCE, any_port, channel, engine_of, step};
use wakeful_benchkit::job::HEADLINE_ROUNDS;
use wakeful_benchkit::options::{full_or, is_chosen, option, rounds};
use wakeful_benchkit::process::{Child, end_with_parent, say, say_numbers};
use wakeful_benchkit::system::processor_time;
use wakeful_benchkit::table::{alternate, figure, median, ratios, row, table};

const BURST: u64 = 1_000;
const LAPS_AHEAD: u64 = 4;
/// More than twice the records on their way, because libzmq frees slots in half queues.
const QUEUE: u32 = 100_000;
/// More topics than any run has records.
const UNIQUE: &str = "4000000000";

fn lap() -> u64 {
    full_or(10, 1) * BURST
}

pub fn print() {
    let head = [
        "thousand messages a second to each subscriber",
        "default, direct",
        "classic, direct",
        "numbered, libzmq",
        "classic, libzmq",
        "raw PUB/SUB",
        "classic, direct ÷ raw PUB/SUB",
    ];
    table("fanout", &head, || {
        measure(
            ["default-direct", "classic-direct", "numbered-libzmq", "classic-libzmq", "raw"],
            |label, rates| {
                let cells = rates.iter().map(|rates| figure(median(rates)));
                row(label, cells.chain([ratios(&rates[1], &rates[4])]));
            },
        );
    });
    print_lossless();
    print_processor_time();
}

fn print_processor_time() {
    let head = ["processor time of both ends for a record, ns", "default", "classic", "default ÷ classic"];
    table("wide-feed", &head, || {
        for (topics, label) in
            [("1", "one topic"), ("1000", "1,000 topics"), (UNIQUE, "a new topic for each")]
        {
            let nanos: [_; 2] = alternate(rounds(HEADLINE_ROUNDS), |column| {
                let kind = ["default-direct", "classic-direct"][column];
                Child::start(&["publisher", kind, topics, "1"]).numbers::<1>("cost")[0] * 1e9
            });
            let cells = nanos.iter().map(|nanos| figure(median(nanos)));
            row(label, cells.chain([ratios(&nanos[0], &nanos[1])]));
        }
    });
}

fn print_lossless() {
    let head = [
        "`try_publish`: thousand messages a second to each subscriber",
        "default",
        "classic",
        "default ÷ `publish`",
        "classic ÷ `publish`",
    ];
    table("lossless", &head, || {
        measure(
            ["default-try-direct", "classic-try-direct", "default-direct", "classic-direct"],
            |label, rates| {
                let cells = rates[..2].iter().map(|rates| figure(median(rates)));
                row(label, cells.chain([ratios(&rates[0], &rates[2]), ratios(&rates[1], &rates[3])]));
            },
        );
    });
}

/// Passes the label of each row to `show`, with the rates of these kinds of publisher.
fn measure<const N: usize>(kinds: [&str; N], show: impl Fn(&str, [Vec<f64>; N])) {
    for (topics, label) in [("1", "one topic"), ("1000", "1,000 topics")] {
        for count in ["1", full_or("8", "2")] {
            if is_chosen("--rows", &format!("{topics}-to-{count}")) {
                let is_headline = (topics, count) == ("1", "1");
                let rates = alternate(rounds(if is_headline { HEADLINE_ROUNDS } else { 5 }), |column| {
                    Child::start(&["publisher", kinds[column], topics, count]).numbers::<1>("rate")[0] / 1e3
                });
                show(&format!("{label}, {count} subscribed"), rates);
            }
        }
    }
}

fn is_lossless(kind: &str) -> bool {
    kind.contains("-try-")
}

pub fn play(role: &[&str]) {
    match *role {
        ["publisher", kind, topics, count] => publish(kind, topics.parse().unwrap(), count.parse().unwrap()),
        ["subscriber", kind, endpoint] => subscribe(kind, endpoint),
        _ => {}
    }
}

fn record(number: u64) -> [u8; 64] {
    let mut record = [7; 64];
    record[..8].copy_from_slice(&number.to_be_bytes());
    record
}

fn publish(kind: &str, topics: u32, count: usize) {
    end_with_parent();
    let topic = move |number: u64| {
        let mut topic = *b"topic....";
        topic[5..].copy_from_slice(&(number as u32 % topics).to_be_bytes());
        topic
    };
    let burst =
        |first: u64, length| (first..first + length).map(move |number| (topic(number), record(number)));
    let [rate, cost] = if kind == "raw" {
        let socket = zmq::Context::new().socket(zmq::PUB).unwrap();
        socket.set_sndhwm(QUEUE.try_into().unwrap()).unwrap();
        socket.set_linger(0).unwrap();
        socket.bind("tcp://127.0.0.1:*").unwrap();
        pace(kind, &socket.get_last_endpoint().unwrap().unwrap(), count, |first, length| {
            for (topic, record) in burst(first, length) {
                socket.send(&topic[..], zmq::SNDMORE).unwrap();
                socket.send(&record[..], 0).unwrap();
            }
        })
    } else {
        let (mut engine, channel) = (engine_of(kind), channel());
        let publisher = Publisher::new(channel.clone(), any_port());
        let is_lossless = is_lossless(kind);
        let publisher = if kind.ends_with("libzmq") { publisher.queue_records_max(QUEUE) } else { publisher };
        let publisher = match kind.split('-').next() {
            Some("numbered") => publisher.numbered(),
            Some("classic") => publisher.classic(),
            _ => publisher,
        };
        let bound = engine.bind_publisher(publisher).unwrap();
        pace(kind, &bound.to_string(), count, |first, length| {
            let mut outbox = engine.outbox();
            for (topic, record) in burst(first, length) {
                if !is_lossless {
                    outbox.publish(&channel, &topic, &[&record]).unwrap();
                    continue;
                }
                while let Err(error) = outbox.try_publish(&channel, &topic, &[&record]) {
                    assert_eq!(error, SendError::WouldBlock);
                    drop(outbox);
                    step(&mut engine, PATIENCE, |_, _| {});
                    outbox = engine.outbox();
                }
            }
            drop(outbox);
            step(&mut engine, Duration::ZERO, |_, _| {});
            // On the direct transport, what is queued leaves only in turns.
            while length == 0 && engine.snapshot().subscribers.iter().any(|it| it.queued > 0) {
                step(&mut engine, PATIENCE, |_, _| {});
            }
        })
    };
    say_numbers("rate", &[rate]);
    say_numbers("cost", &[cost]);
}

/// Starts the subscribers. Returns the records a second, and the processor seconds of the publisher and the last
/// subscriber for a record.
/// `emit` takes the first number and the length of a burst.
fn pace(kind: &str, endpoint: &str, count: usize, mut emit: impl FnMut(u64, u64)) -> [f64; 2] {
    let mut subscribers: Vec<_> = (0..count).map(|_| Child::start(&["subscriber", kind, endpoint])).collect();
    let begin = Instant::now();
    while subscribers.iter_mut().any(|subscriber| subscriber.named("ready").is_empty()) {
        emit(0, 1);
        thread::sleep(Duration::from_millis(2));
        assert!(begin.elapsed() < PATIENCE, "a subscriber gets nothing");
    }
    let (lap, mut sent, mut confirmed) = (lap(), 0, 0);
    let ahead_max = if is_lossless(kind) { u64::MAX } else { LAPS_AHEAD * lap };
    let mut seconds = 0.0;
    let mut run = |span| {
        let (begin, before, seconds_before) =
            (Instant::now(), sent, seconds + processor_time().as_secs_f64());
        loop {
            while sent == before || sent - confirmed < ahead_max && begin.elapsed() < span {
                (0..lap / BURST).for_each(|burst| emit(1 + sent + burst * BURST, BURST));
                sent += lap;
            }
            if confirmed == sent {
                let records = (sent - before) as f64;
                let used = seconds + processor_time().as_secs_f64() - seconds_before;
                return [records / begin.elapsed().as_secs_f64(), used / records];
            }
            emit(0, 0);
            for subscriber in &mut subscribers {
                [seconds] = subscriber.numbers("lap");
            }
            confirmed += lap;
        }
    };
    let span = Duration::from_millis(option("--millis").unwrap_or(full_or(500, 1)));
    run(span / 3);
    run(span)
}

fn subscribe(kind: &str, endpoint: &str) {
    end_with_parent();
    let lap = lap();
    let (mut last, mut lap_end) = (0, lap);
    let mut take = |record: &[u8]| {
        let number = u64::from_be_bytes(*record.first_chunk().unwrap());
        if number == 0 {
            return say("ready");
        }
        last += 1;
        assert_eq!(number, last, "a record is lost");
        if last == lap_end {
            lap_end += lap;
            say_numbers("lap", &[processor_time().as_secs_f64()]);
        }
    };
    if kind == "raw" {
        let (socket, mut frame) = (zmq::Context::new().socket(zmq::SUB).unwrap(), zmq::Message::new());
        socket.set_rcvhwm(QUEUE.try_into().unwrap()).unwrap();
        socket.set_subscribe(b"topic").unwrap();
        socket.connect(endpoint).unwrap();
        loop {
            socket.recv(&mut frame, 0).unwrap();
            socket.recv(&mut frame, 0).unwrap();
            take(&frame);
        }
    }
    let subscriber = Subscriber::new(channel()).filter(b"topic");
    let subscriber = if kind.ends_with("libzmq") { subscriber.queue_records_max(QUEUE) } else { subscriber };
    let (mut engine, subscriber) = (engine_of(kind), subscriber.publisher(endpoint.parse().unwrap()));
    engine.subscribe(if kind.starts_with("numbered") { subscriber.numbered() } else { subscriber }).unwrap();
    let mut work_left = false;
    loop {
        work_left = step(&mut engine, if work_left { Duration::ZERO } else { PATIENCE }, |event, _| {
            if let Event::Published { parts, .. } = event {
                take(parts.get(0).unwrap());
            }
        });
    }
}
