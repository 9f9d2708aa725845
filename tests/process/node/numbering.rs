//! What a subscriber prints for each choice of `--numbered` and `--classic` at both ends, and for another channel.

use serde_json::json;

use super::call::side_by_side;
use super::process::Node;

// The flags of an end.
const DEFAULT: &str = "--transport direct";
const NUMBERED: &str = "--transport direct --numbered";
const CLASSIC: &str = "--transport direct --classic";
const LIBZMQ: &str = "--transport libzmq";
const LIBZMQ_NUMBERED: &str = "--transport libzmq --numbered";

fn publisher(flags: &str) -> (Node, String) {
    Node::publisher(&format!("--publish EUR=1.1 --every 20 {flags}"))
}

#[test]
fn a_subscriber_prints_plain_payloads_and_has_numbers_wherever_the_ends_can_agree() {
    let cases: [(&str, &[&str], &[&str]); 5] = [
        (DEFAULT, &[DEFAULT, NUMBERED], &[CLASSIC, LIBZMQ]),
        (NUMBERED, &[DEFAULT, NUMBERED, LIBZMQ_NUMBERED], &[]),
        (CLASSIC, &[], &[DEFAULT, CLASSIC, LIBZMQ]),
        (LIBZMQ, &[], &[DEFAULT, CLASSIC, LIBZMQ]),
        (LIBZMQ_NUMBERED, &[NUMBERED, LIBZMQ_NUMBERED], &[]),
    ];
    for (own, with_numbers, without) in cases {
        let (_publisher, at) = publisher(own);
        for other in with_numbers.iter().chain(without) {
            let mut subscriber = Node::subscriber(&[&at], other);
            let [first, second] = [(); 2].map(|()| subscriber.next("published"));
            assert_eq!(
                [&first["topic"], &first["parts"]],
                [&json!("EUR"), &json!(["1.1"])],
                "{own}, {other}"
            );
            let step =
                second["number"].as_u64().zip(first["number"].as_u64()).map(|(second, first)| second - first);
            assert_eq!(step, with_numbers.contains(other).then_some(1), "{own}, {other}");
        }
    }
}

#[test]
fn a_subscriber_that_cannot_agree_prints_no_record_and_names_the_flag() {
    let lacks = ("Numbered", "set --numbered here too");
    let has = ("NotNumbered", "set --numbered at both ends or at neither");
    let cases = [
        (NUMBERED, CLASSIC, lacks),
        (NUMBERED, LIBZMQ, lacks),
        (LIBZMQ_NUMBERED, DEFAULT, lacks),
        (CLASSIC, NUMBERED, has),
        (LIBZMQ, NUMBERED, has),
        (DEFAULT, LIBZMQ_NUMBERED, has),
    ];
    side_by_side(cases, |(own, other, (reason, advice))| {
        let (_publisher, at) = publisher(own);
        let mut subscriber = Node::subscriber(&[&at], other);
        assert_eq!(subscriber.next("refused")["reason"], reason, "{own}, {other}");
        let said = subscriber.complaint();
        assert!(said.starts_with(&format!("hint: {at}: ")) && said.ends_with(advice), "{said}");
        subscriber.until(|seen| seen["intents"][0]["attempts_failed"].as_u64() >= Some(3));
        assert_eq!(subscriber.all("published"), [] as [&serde_json::Value; 0]);
        subscriber.command("pause");
        assert!(subscriber.complaint().starts_with("pause"), "the hint comes once");
    });
}

#[test]
fn a_publisher_of_another_channel_is_refused_unless_a_flag_names_that_channel() {
    let (_publisher, at) = publisher(DEFAULT);
    let start = |more| Node::start(&format!("subscriber --channel mine --connect {at} {DEFAULT} {more}"));
    for more in ["", "--publisher-channel other"] {
        let mut stray = start(more);
        assert_eq!(stray.next("refused")["reason"], "channelMismatch");
        assert!(stray.complaint().ends_with("name it with --publisher-channel"));
        assert!(stray.all("published").is_empty());
    }
    for more in ["--publisher-channel ticks", "--classic"] {
        assert_eq!(start(more).next("published")["name"], "mine");
    }
}

#[test]
fn a_publisher_that_keeps_the_latest_takes_a_bound_in_bytes() {
    // The bound is the least, and still takes a larger record.
    let text = "x".repeat(20_000);
    let (_publisher, at) =
        Node::publisher(&format!("--publish t={text} --every 20 --keep-latest --queue-bytes 16K {DEFAULT}"));
    assert_eq!(Node::subscriber(&[&at], "").next("published")["parts"], json!([text]));
}
