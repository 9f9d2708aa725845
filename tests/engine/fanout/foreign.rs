//! Publishers that are plain pyzmq sockets and know nothing of wakeful.

use std::io::Write;

use wakeful::{LostReason, Silence, Subscriber};
use wakeful_harness::Process;
use wakeful_testkit::fanout::{PAYLOAD, Record, Stage, TOPIC, ticks};
use wakeful_testkit::python::python;
use wakeful_testkit::{Node, ms, s};

/// Binds a PUB socket and prints its endpoint. Then publishes one record for each input line: the frames in
/// hex, separated by spaces.
const SCRIPT: &str = "
import sys, zmq
socket = zmq.Context().socket(zmq.PUB)
socket.linger = 0
port = socket.bind_to_random_port('tcp://127.0.0.1')
print('tcp://127.0.0.1:%d' % port, flush=True)
for line in sys.stdin:
    socket.send_multipart([bytes.fromhex(frame) for frame in line.rstrip('\\n').split(' ')])
";

struct Snake(Process);

impl Snake {
    fn publish(&mut self, record: &Record) {
        let input = self.0.stdin.as_mut().unwrap();
        for (number, frame) in record.iter().enumerate() {
            let between = if number == 0 { "" } else { " " };
            write!(input, "{between}").unwrap();
            for byte in frame {
                write!(input, "{byte:02x}").unwrap();
            }
        }
        writeln!(input).unwrap();
    }
}

/// Starts a Python publisher and a subscriber that has received one record of it.
fn heard() -> (Snake, Stage) {
    let mut snake = Snake(Process::piped(python().args(["-c", SCRIPT])));
    let endpoint = snake.0.line().unwrap();
    let mut node = Node::new();
    let options = Subscriber::new(ticks()).publisher(endpoint.trim().parse().unwrap());
    node.engine.subscribe(options.filter(b"snake").filter(b"hello")).unwrap();
    let mut stage = Stage::with(node, Vec::new());
    let mut waited = 0;
    stage.until("the first record arrives", |stage| {
        // libzmq drops records that are published before the subscription takes effect. So publish again in
        // every tenth turn.
        if waited % 10 == 0 {
            snake.publish(&vec![b"hello".to_vec()]);
        }
        waited += 1;
        !stage.diary.is_empty()
    });
    stage.raws.push(wakeful_testkit::fanout::RawPublisher::new());
    stage.beats.push(false);
    stage.raws[0].endpoint = endpoint.trim().parse().unwrap();
    (snake, stage)
}

/// Publishes one record from Python and waits until the subscriber has received it.
fn publish(snake: &mut Snake, stage: &mut Stage, record: &Record) {
    snake.publish(record);
    stage.until("the record", |stage| stage.published().last().is_some_and(|(_, last)| last == record));
}

/// Records with one frame and with several frames are application records. A frame may be empty. With such
/// records alone a publisher stays ready. Without any record it is lost after 15 s of watched time.
#[test]
#[ignore = "needs pyzmq"]
fn a_plain_pyzmq_publisher_stays_with_traffic_and_is_lost_without() {
    let (mut snake, mut stage) = heard();
    assert_eq!(stage.became_ready().len(), 1);
    let mut last = stage.elapsed();
    for number in 0..12_u8 {
        stage.follow(last + ms(14_500));
        last = stage.elapsed();
        let parts = (0..number % 4).map(|part| vec![part; usize::from(part) * 1_000]);
        let record = std::iter::once([b"snake", &[number][..]].concat()).chain(parts).collect();
        publish(&mut snake, &mut stage, &record);
        assert!(stage.is_ready(0));
    }
    assert_eq!(stage.lost(), []);
    stage.follow(last + s(20));
    assert_eq!(stage.lost(), [(last + s(15), 0, LostReason::Silence(Silence::NoRecord))]);
    assert_eq!(stage.became_ready().len(), 1);
}

/// A malformed record on the beacon's topic ends the connection at once, every time. The next socket is ready
/// with its first record.
#[test]
#[ignore = "needs pyzmq"]
fn a_pyzmq_publisher_that_sends_a_malformed_beacon_is_lost_and_ready_again_on_a_new_socket() {
    let (mut snake, mut stage) = heard();
    let broken: [&[&[u8]]; 4] =
        [&[TOPIC], &[TOPIC, b"\x5A\x46\x01\x02"], &[TOPIC, b"", PAYLOAD], &[TOPIC, PAYLOAD, b"x"]];
    for (times, frames) in (1..).zip(broken) {
        snake.publish(&frames.iter().map(|frame| frame.to_vec()).collect());
        stage.until("lost", |stage| stage.lost().len() == times);
        assert!(matches!(stage.lost().pop(), Some((_, 0, LostReason::Protocol))));
        let mut waited = 0;
        stage.until_later(ms(5), "ready again", |stage| {
            if waited % 10 == 0 {
                snake.publish(&vec![b"hello".to_vec()]);
            }
            waited += 1;
            stage.became_ready().len() == times + 1
        });
    }
    assert!(stage.published().iter().all(|(_, record)| record[0] == b"hello"));
    snake.publish(&vec![TOPIC.to_vec(), PAYLOAD.to_vec()]);
    publish(&mut snake, &mut stage, &vec![b"snake".to_vec()]);
    assert_eq!(stage.lost().len(), 4);
}

#[test]
fn the_waits_between_attempts_stay_short_at_a_publisher_that_connects_and_says_nothing() {
    let mut stage = Stage::connected(1, &[b""]);
    for attempts in 1..=8 {
        stage.until_later(ms(50), "the next connection", |stage| stage.snapshot().intents[0].is_connected);
        stage.until_later(s(1), "its end", |stage| stage.snapshot().intents[0].attempts_failed == attempts);
        assert!(stage.snapshot().intents[0].next_attempt.unwrap() <= ms(200));
    }
}

/// Turns the subscriber until `done`, while the publisher greets each subscription under its topic, as a Jupyter kernel does.
fn greet_until(stage: &mut Stage, greeted: &mut usize, what: &str, mut done: impl FnMut(&mut Stage) -> bool) {
    stage.until_later(ms(5), what, |stage| {
        let asked = stage.raws[0].hear()[*greeted..].to_vec();
        *greeted += asked.len();
        for topic in asked.iter().filter_map(|it| it.strip_prefix(&[1])) {
            stage.raws[0].send(&[topic, b"welcome", b"{}"]);
        }
        done(stage)
    });
}

#[test]
fn a_subscriber_of_all_topics_reads_a_publisher_that_greets_each_subscription() {
    let (mut stage, mut greeted) = (Stage::connected(1, &[b""]), 0);
    greet_until(&mut stage, &mut greeted, "the second connection", |stage| stage.became_ready().len() == 2);
    stage.publish(0, &[b"status", b"idle"]);
    assert_eq!(stage.published().pop().unwrap().1, [&b"status"[..], b"idle"]);
    assert!(matches!(stage.lost()[..], [(_, 0, LostReason::Protocol)]));
    assert_eq!(stage.raws[0].count(1, TOPIC), 1);

    // Without the empty filter, the beacons of a successor would not arrive.
    stage.node.engine.remove_filter(&ticks(), b"").unwrap();
    stage.raws[0].subscribed(&mut stage.node, 2, ms(0));
}

#[test]
fn after_a_real_beacon_this_connection_and_the_next_ask_for_beacons() {
    let (mut stage, mut greeted) = (Stage::connected(1, &[b""]), 0);
    greet_until(&mut stage, &mut greeted, "the second connection", |stage| stage.became_ready().len() == 2);
    stage.beacon(0);
    stage.raws[0].subscribed(&mut stage.node, 2, ms(0));
    stage.until_later(s(1), "the verdict", |stage| stage.lost().len() == 2);
    stage.raws[0].subscribed(&mut stage.node, 3, ms(5));
}
