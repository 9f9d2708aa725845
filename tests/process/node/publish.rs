//! Tests `publish`, `ping --fanout`, and a subscriber at a wrong port.

use std::io::Write;
use std::os::fd::{AsFd, OwnedFd};
use std::time::Instant;

use rustix::io::ioctl_fionread;
use rustix::process::Signal;
use serde_json::json;
use wakeful::{OwnedEvent, Publisher, SendError, Subscriber, Transport};
use wakeful_testkit::{Node as Engine, any, transport, wait_until};

use super::call::{Call, command, numbers, patiently, side_by_side, times_out, turn_until};
use super::process::{Node, sleeps, vacant};

/// Starts to publish lines to two subscribers. `N` are in this process, and stand still unless the test turns them.
/// Returns when these have got a record.
fn begin<const N: usize>(at: &str, is_numbered: bool, more: &str) -> (Call, [Engine; N]) {
    wakeful_testkit::in_real_time("the host follows the real clock");
    // libzmq's thread would go on reading for a subscriber that stands still, and would answer the close.
    transport::pin(Transport::Direct);
    let numbered = if is_numbered { "--numbered" } else { "" };
    let flags =
        format!("--bind {at} --topic t --lines --timeout 60000 --settle 1 --subscribers 2 {numbered} {more}");
    let call = Call::spawn(&mut command(&format!("publish --channel ticks {flags}")));
    let subscriber = Subscriber::new("ticks".parse().unwrap()).publisher(at.parse().unwrap()).filter(b"t");
    let subscriber = if is_numbered { subscriber.numbered() } else { subscriber };
    let mut nodes = [(); N].map(|()| Engine::new());
    for node in &mut nodes {
        node.engine.subscribe(subscriber.clone()).unwrap();
    }
    wait_until("the first records", || {
        writeln!(call.stdin.as_ref().unwrap(), "first").unwrap();
        for node in &mut nodes {
            turn(node);
        }
        nodes
            .iter()
            .all(|node| node.inbox.events.iter().any(|event| matches!(event, OwnedEvent::Published { .. })))
    });
    (call, nodes)
}

/// Writes lines to the command. Its input ends when they are written and the result is dropped.
fn feed(call: &mut Call, count: usize) -> OwnedFd {
    let mut input = call.stdin.take().unwrap();
    let copy = input.as_fd().try_clone_to_owned().unwrap();
    std::thread::spawn(move || input.write_all(&numbers(count, 1_000)));
    copy
}

/// Returns whether the turn had nothing to read.
fn turn(node: &mut Engine) -> bool {
    node.now = Instant::now();
    let report = node.turn();
    report.records == 0 && !report.work_left
}

/// Returns the numbers that a subscriber has got.
fn got(node: &Engine) -> impl DoubleEndedIterator<Item = usize> {
    node.inbox.events.iter().filter_map(|event| match event {
        OwnedEvent::Published { parts, .. } => std::str::from_utf8(parts[0].get(990..)?).ok()?.parse().ok(),
        _ => None,
    })
}

fn has_lost(node: &Engine) -> bool {
    let events = node.inbox.events.iter().rev();
    events
        .take_while(|event| !matches!(event, OwnedEvent::Published { .. }))
        .any(|event| matches!(event, OwnedEvent::PublisherLost { .. }))
}

#[test]
fn publish_loses_nothing_to_a_subscriber_that_stands_still() {
    // Far more than a default queue and the buffers of both sockets hold.
    const COUNT: usize = 12_000;
    side_by_side([(false, "direct"), (true, "direct"), (false, "libzmq")], |(is_numbered, transport)| {
        let (mut call, [mut frozen, mut other]) =
            begin(&vacant(), is_numbered, &format!("--transport {transport}"));
        let input = feed(&mut call, COUNT);
        // The frozen subscriber holds the publisher up when that sleeps beside unread input and owes the other nothing.
        // libzmq shows no queue, so there the other gets all.
        wait_until("the publisher stands still", || {
            while !turn(&mut other) {}
            let is_held = ioctl_fionread(&input).unwrap() > 0 && sleeps(&call) && turn(&mut other);
            is_held && transport == "direct" || got(&other).next_back() == Some(COUNT - 1)
        });
        drop(input);
        assert!(call.is_running() || transport == "libzmq");
        turn_until(&mut frozen, |frozen| (turn(&mut other), has_lost(frozen) && !call.is_running()).1);
        call.succeeds();
        assert!(got(&frozen).eq(0..COUNT));
    });
}

#[test]
fn publish_fails_if_a_subscriber_dies_with_unread_records() {
    // The one record fits the sockets. The many do not, because the buffers of a path do not grow.
    let path = wakeful_testkit::any_path().to_string();
    side_by_side([(1, vacant(), "it had read all"), (2_000, path, "the end")], |(count, at, before)| {
        let mut dying = Node::subscriber(&[&at], "--subscribe t --transport direct");
        let (mut call, [mut witness]) = begin(&at, false, "");
        dying.next("published");
        dying.signal(Signal::STOP);
        drop(feed(&mut call, count));
        turn_until(
            &mut witness,
            |witness| if count == 1 { has_lost(witness) } else { got(witness).next().is_some() },
        );
        assert!(call.is_running());
        drop(dying);
        turn_until(&mut witness, |_| !call.is_running());
        call.fails(1, &format!("a subscriber left before {before}"));
    });
}

#[test]
fn publish_counts_only_subscribers_of_its_topic() {
    let at = vacant();
    let mut subscriber = Node::subscriber(&[&at], "--subscribe EUR");
    let publish = format!("publish --channel ticks --bind {at} --settle 1");
    Call::start(&format!("{publish} --topic EUR/USD --timeout 30000 head --file -"), b"\xff").succeeds();
    assert_eq!(subscriber.next("published")["parts_base64"], json!(["aGVhZA==", "/w=="]));
    let why = format!(
        "nothing was published: 0 of 1 subscribers came to {at}; subscribers that want other topics: 1"
    );
    // The subscriber may be in a wait between two dials.
    patiently(|millis| {
        Call::start(&format!("{publish} --topic USD x --timeout {}", millis + 1_000), b"").says(&why)
    });
}

#[test]
fn ping_finds_a_publisher_only_on_its_own_channel_unless_it_names_none() {
    side_by_side(["--transport direct", "--numbered", "--numbered --transport libzmq"], |flags| {
        let (_publisher, at) = Node::publisher(flags);
        for channel in ["ticks", ""] {
            let ping = Call::start(&format!("ping --fanout {channel} --connect {at} --timeout 60000"), b"");
            assert_eq!(ping.succeeds(), format!("the publisher at {at} is ready\n").as_bytes());
        }
        let began = Instant::now();
        times_out(
            &format!("ping --fanout nosuch --connect {at}"),
            "channelMismatch (it serves another channel)",
        );
        assert!(began.elapsed() >= wakeful::CHECK_INTERVAL, "even the shortest timeout must cover a beacon");
    });
}

#[test]
fn ping_finds_a_classic_publisher_by_its_beacon() {
    let mut publisher = Engine::new();
    let at =
        publisher.engine.bind_publisher(Publisher::new("other".parse().unwrap(), any()).classic()).unwrap();
    let mut ping = Call::start(&format!("ping --fanout ticks --connect {at} --timeout 60000"), b"");
    assert_eq!(publisher.engine.send_beacon(&"ticks".parse().unwrap()), Err(SendError::UnknownChannel));
    wait_until("the end of ping", || {
        let _ = publisher.turn();
        publisher.engine.send_beacon(&"other".parse().unwrap()).unwrap();
        !ping.is_running()
    });
    assert!(ping.succeeds().ends_with(b"is ready; it is not numbered, so it names no channel\n"));
}

#[test]
fn a_subscriber_at_the_port_of_a_server_says_so() {
    wakeful_testkit::transport::pin(wakeful::Transport::Direct);
    let (_server, at) = Node::server("");
    let said = Node::subscriber(&[&at], "--subscribe t").complaint();
    assert!(said.contains(&format!("{at} is a server or mesh node")), "{said}");
}

#[test]
fn a_subscriber_of_another_channel_does_not_take_the_place_of_the_right_one() {
    side_by_side(["--transport direct", "--numbered --transport libzmq"], |ends| {
        patiently(|millis| {
            let at = vacant();
            let flags = format!("--bind {at} --topic t {ends} --timeout 60000");
            let mut call = Call::start(&format!("publish --channel ticks {flags} --settle {millis} x"), b"");
            let mut stray = Node::start(&format!("subscriber --channel other --connect {at} {ends}"));
            let mut has_refused = || {
                stray.catch_up();
                stray.all("refused").iter().any(|line| line["reason"] == "channelMismatch")
            };
            wait_until("the refusal", || has_refused() || !call.is_running());
            if !has_refused() {
                return Err("the stray subscriber has not refused in time".to_owned());
            }
            drop(stray);
            let mut right = Node::subscriber(&[&at], ends);
            wait_until("the end of publish", || !call.is_running());
            right.until(|seen| seen["sources"] == json!([]));
            if right.all("published").is_empty() {
                return Err("the record went to the stray subscriber".to_owned());
            }
            call.succeeds();
            assert_eq!(right.all("published")[0]["parts"], json!(["x"]));
            Ok(())
        });
    });
}

#[test]
fn a_subscriber_that_cannot_agree_on_numbering_does_not_count_for_publish() {
    let cases = [
        ("--classic", "--numbered"),
        ("--transport libzmq", "--numbered"),
        ("", "--numbered --transport libzmq"),
        ("--numbered", "--classic"),
    ];
    side_by_side(cases, |(own, other)| {
        patiently(|millis| {
            let at = vacant();
            let flags = format!("--bind {at} --topic t {own} --settle 60000 --timeout {}", millis + 1_000);
            let call = Call::start(&format!("publish --channel ticks {flags} x"), b"");
            let _subscriber = Node::subscriber(&[&at], other);
            call.says(&format!("nothing was published: 0 of 1 subscribers came to {at}; one hung up at once, so it may differ in --channel or --numbered"))
        });
    });
}

#[test]
fn publish_only_hints_if_a_subscriber_hangs_up_after_the_last_record() {
    patiently(|millis| {
        let at = vacant();
        let flags = format!("--bind {at} --topic t --timeout 60000 --settle {millis}");
        let call = Call::start(&format!("publish --channel ticks {flags} x"), b"");
        Node::subscriber(&[&at], "--subscribe t").next("published");
        let output = call.end();
        let said = String::from_utf8(output.stderr).unwrap();
        (output.status.success() && said.contains("hung up") && said.contains("--numbered"))
            .then_some(())
            .ok_or(said)
    });
}
