//! A subscriber changes its filters without a pause. libzmq processes these changes on the publisher's own
//! thread, in `publish` and in the turn. They must not make any call of the publisher slow.

use std::io::Write;
use std::net::Shutdown;
use std::thread;
use std::time::{Duration, Instant};

use wakeful::FILTER_BYTES_MAX;
use wakeful_testkit::fanout::{publisher_node, ticks};
use wakeful_testkit::processor_time;
use wakeful_testkit::zmtp::{connect, record, shake_hands_with};

/// How long the subscriber keeps changing its filters.
const SPAN: Duration = Duration::from_secs(2);

/// Returns the processor time of the publisher's longest call while a subscriber alternates between filters of this
/// length.
fn storm(bytes: usize) -> Duration {
    wakeful_testkit::in_real_time("the time caps bound a turn");
    let (mut node, endpoint) = publisher_node();
    let mut stream = connect(&endpoint);
    shake_hands_with(&mut node, &mut stream, "SUB", b"").unwrap();
    let change = |kind: u8, fill: u8| record(&[&[&[kind][..], &vec![fill; bytes]].concat()]);
    let once = [change(1, 7), change(1, 8), change(0, 7), change(0, 8)].concat();
    let many = once.repeat(1 + (1 << 20) / once.len());
    let storm = stream.try_clone().unwrap();
    let storming = thread::spawn(move || while (&storm).write_all(&many).is_ok() {});
    let mut longest = Duration::ZERO;
    let begin = Instant::now();
    while begin.elapsed() < SPAN {
        let publishing = processor_time(|| node.engine.publish(&ticks(), b"EUR", &[b"1.1"]).unwrap());
        longest = longest.max(publishing).max(processor_time(|| _ = node.turn()));
        thread::yield_now();
    }
    stream.shutdown(Shutdown::Both).unwrap();
    storming.join().unwrap();
    longest
}

/// A slow machine adds to the time of a call. So the bound is far above the measured 0.1 s.
/// It is still below the times of a publisher that queued 1,000 filters: 1.5 s with filters of 128 bytes, and
/// 38 s with filters of 255 bytes.
#[test]
#[ignore = "takes long in real time"]
fn endless_filter_changes_of_a_subscriber_block_no_call_of_its_publisher() {
    for bytes in [1, FILTER_BYTES_MAX] {
        let longest = storm(bytes);
        assert!(
            longest < Duration::from_millis(700),
            "with filters of {bytes} bytes, a call took {longest:?}"
        );
    }
}
