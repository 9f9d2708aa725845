//! Tests `publish`, `ping --fanout`, and the hints of a subscriber.

use std::io::Write;
use std::net::{Ipv4Addr, TcpListener};
use std::sync::atomic::{AtomicU8, Ordering};

use rustix::process::Signal;
use serde_json::json;

use super::call::{Call, command, numbers};
use super::process::{Node, text};

/// Gives a subscriber time to refuse, even on a busy machine.
const SETTLE: &str = "--settle 3000";

/// Returns an endpoint that subscribers can dial before it is bound. No other test uses its address.
fn vacant() -> String {
    static NEXT: AtomicU8 = AtomicU8::new(1);
    let address = Ipv4Addr::new(127, 59, std::process::id() as u8, NEXT.fetch_add(1, Ordering::Relaxed));
    let address = if cfg!(target_os = "linux") { address } else { Ipv4Addr::LOCALHOST };
    format!("tcp://{}", TcpListener::bind((address, 0)).unwrap().local_addr().unwrap())
}

/// Starts to publish lines, and returns when the subscriber has got the first.
fn begin(at: &str, more: &str, subscriber: &mut Node) -> Call {
    let flags = format!("publish --channel ticks --bind {at} --topic t --lines --timeout 30000 {more}");
    let mut call = Call::spawn(&mut command(&flags));
    writeln!(call.child().stdin.as_ref().unwrap(), "first").unwrap();
    subscriber.next_within(30.0, "published", |_| true);
    call
}

#[test]
fn publish_loses_nothing_to_a_subscriber_that_stands_still() {
    // Far more than a default queue and the buffers of both sockets hold.
    const COUNT: usize = 12_000;
    for (numbered, transport) in [("", "direct"), ("--numbered", "direct"), ("", "libzmq")] {
        let at = vacant();
        let mut frozen = Node::subscriber(&[&at], &format!("--subscribe t {numbered}"));
        let mut other = Node::subscriber(&[&at], &format!("--subscribe t {numbered} --quiet"));
        let mut call =
            begin(&at, &format!("--subscribers 2 {numbered} --transport {transport}"), &mut frozen);
        frozen.signal(Signal::STOP);
        let mut input = call.child().stdin.take().unwrap();
        std::thread::spawn(move || input.write_all(&numbers(COUNT, 1_000)));
        // The other subscriber gets records until the frozen one holds the publisher up.
        let mut received = || {
            other.watch(0.1);
            other.command("snapshot");
            other.next("snapshot")["sources"][0]["received"]["bytes"].as_u64()
        };
        let mut before = received();
        while std::mem::replace(&mut before, received()) != before {}
        assert!(call.is_running() || transport == "libzmq");
        frozen.signal(Signal::CONT);
        call.succeeds();
        frozen.next_within(60.0, "publisher_lost", |_| true);
        let got = frozen.all("published").into_iter().skip(1);
        assert!(got.map(|line| text(&line["parts"][0]).parse::<usize>().unwrap()).eq(0..COUNT));
    }
}

#[test]
fn publish_fails_if_a_subscriber_dies_with_unread_records() {
    // The few records fit the sockets, and the many do not.
    for count in [1, 20_000] {
        let at = vacant();
        let mut dying = Node::subscriber(&[&at], "--subscribe t --transport direct");
        let mut witness = Node::subscriber(&[&at], "--subscribe t");
        let mut call = begin(&at, "--subscribers 2", &mut dying);
        dying.signal(Signal::STOP);
        let mut input = call.child().stdin.take().unwrap();
        std::thread::spawn(move || input.write_all(&numbers(count, 1_000)));
        if count == 1 {
            witness.next("publisher_lost");
        } else {
            witness.next_within(10.0, "published", |line| line["parts"][0] != "first");
        }
        assert!(call.is_running());
        dying.signal(Signal::KILL);
        call.fails(1, "a subscriber left before");
    }
}

#[test]
fn publish_counts_only_subscribers_of_its_topic() {
    let at = vacant();
    let mut subscriber = Node::subscriber(&[&at], "--subscribe EUR");
    let publish = |more: &str| Call::start(&format!("publish --channel ticks --bind {at} {more}"), b"\xff");
    publish("--topic EUR/USD --timeout 30000 head --file -").succeeds();
    assert_eq!(subscriber.next("published")["parts_base64"], json!(["aGVhZA==", "/w=="]));
    publish("--topic USD --timeout 1500 x").fails(1, "nothing was published: 0 of 1 subscribers");
}

#[test]
fn ping_finds_a_numbered_publisher_only_on_its_own_channel() {
    let (_publisher, at) = Node::publisher("--numbered");
    let (_classic, classic) = Node::publisher("");
    let ping = |flags: String| Call::start(&format!("ping --fanout {flags}"), b"");
    let (wrong, old) =
        (ping(format!("nosuch --connect {at} --timeout 1")), ping(format!("ticks --connect {classic}")));
    assert_eq!(
        ping(format!("ticks --connect {at}")).succeeds(),
        format!("the publisher at {at} is ready\n").as_bytes()
    );
    assert_eq!(wrong.fails(1, "another channel"), b"");
    assert!(old.succeeds().ends_with(b"is ready; it is not numbered, so it names no channel\n"));
}

#[test]
fn a_subscriber_says_which_flag_it_lacks() {
    let (_numbered, numbered) = Node::publisher("--numbered --publish t=1 --every 20");
    let (_classic, classic) = Node::publisher("--publish t=1 --every 20");
    assert!(Node::subscriber(&[&classic], "").complaint().contains("without --subscribe"));
    assert!(
        Node::subscriber(&[&classic], "--subscribe t --numbered")
            .complaint()
            .contains("leave out --numbered")
    );
    for (at, hints) in [(&numbered, 1), (&classic, 0)] {
        let mut node = Node::subscriber(&[at], "--subscribe t");
        (0..3).for_each(|_| drop(node.next("published")));
        node.command("pause");
        let said: Vec<_> = (0..=hints).map(|_| node.complaint()).collect();
        assert!(
            said[hints].starts_with("pause") && (hints == 0 || said[0].contains("add --numbered")),
            "{said:?}"
        );
    }
}

#[test]
fn a_subscriber_of_another_channel_does_not_take_the_place_of_the_right_one() {
    for transport in ["direct", "libzmq"] {
        let at = vacant();
        let flags = format!("--bind {at} --topic t --numbered --transport {transport} --timeout 60000");
        let call = Call::start(&format!("publish --channel ticks {flags} {SETTLE} x"), b"");
        let mut stray =
            Node::start(&format!("subscriber --channel other --connect {at} --subscribe t --numbered"));
        stray.next_within(30.0, "refused", |line| line["reason"] == "channelMismatch");
        let mut right = Node::subscriber(&[&at], "--subscribe t --numbered");
        assert_eq!(right.next_within(30.0, "published", |_| true)["parts"], json!(["x"]));
        call.succeeds();
    }
}

#[test]
fn publish_says_that_a_subscriber_has_hung_up_at_its_records() {
    let at = vacant();
    let flags = format!("publish --channel ticks --bind {at} --topic t --timeout 60000 {SETTLE} x");
    let call = Call::start(&flags, b"");
    let mut numbered = Node::subscriber(&[&at], "--subscribe t --numbered");
    numbered.next_within(30.0, "refused", |line| line["reason"] == "NotNumbered");
    let said = String::from_utf8(call.end().stderr).unwrap();
    assert!(said.contains("hung up") && said.contains("--numbered"), "{said}");
}
