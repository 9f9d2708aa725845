use wakeful::{Failure, LostReason, Packet, RejectReason, Silence, TlsFailure, Unanswered};

use super::words::{capital, failed, lost};
use super::*;
use crate::text::is_unsafe;

fn bytes(about: Option<About<'_>>, line: Line<'_>) -> String {
    let mut out = Vec::new();
    Stamped { at_ms: 5, about, line }.append_to(&mut out);
    String::from_utf8(out).unwrap()
}

fn written(value: &impl Serialize) -> String {
    let mut out = Vec::new();
    json::append(&mut out, value);
    String::from_utf8(out).unwrap()
}

/// Scripts parse these texts.
#[test]
#[rustfmt::skip]
fn the_line_of_each_kind_of_record_has_exactly_these_bytes() {
    let (rid, odd_rid) = (wakeful::Rid::new(b"a").unwrap(), wakeful::Rid::new(b"\xff").unwrap());
    let packet = |event, payload| Record::Packet { event, name: "n", remote: "127.0.0.1:1".parse().unwrap(), packet: Packet::new("p", payload) };
    let from = |rid| Sender { name: "n", rid };
    for (record, expected) in [
        (Record::Call { event: "message", from: from(Some(&rid)), channel: None, parts: &["é\"\\\n\0\u{9b}\u{e0041}".as_bytes()] }, r#""channel":null,"event":"message","name":"n","parts":["é\"\\\n\u0000\u009b\udb40\udc41"],"rid":"a","topology":"T""#),
        (Record::Call { event: "request", from: from(Some(&rid)), channel: Some("c"), parts: &[b"a", b"\xff"] }, r#""channel":"c","event":"request","name":"n","parts":["a","�"],"parts_base64":["YQ==","/w=="],"rid":"a","topology":"T""#),
        (Record::Completed { outcome: "Why", parts: &[] }, r#""event":"completed","outcome":"Why","parts":[]"#),
        (Record::Published { from: from(None), endpoint: "e", topic: b"t", number: None, parts: &[b""] }, r#""endpoint":"e","event":"published","name":"n","parts":[""],"rid":null,"topic":"t","topology":"T""#),
        (Record::Published { from: from(Some(&odd_rid)), endpoint: "e", topic: b"\xff", number: Some(7), parts: &[b"\x7f"] }, r#""endpoint":"e","event":"published","name":"n","number":7,"parts":["\u007f"],"rid":"�","rid_base64":"/w==","topic":"�","topic_base64":"/w==","topology":"T""#),
        (packet("session_message", b"hi"), r#""event":"session_message","name":"n","packet":"p","payload":"hi","remote":"127.0.0.1:1","topology":"T""#),
        (packet("session_request", b"\xff"), r#""event":"session_request","name":"n","packet":"p","payload":"�","payload_base64":"/w==","remote":"127.0.0.1:1","topology":"T""#),
    ] {
        let mut line = Vec::new();
        record.append_to(&mut line, 5, "T");
        assert_eq!(String::from_utf8(line).unwrap(), format!("{{\"at_ms\":5,{expected}}}\n"));
    }
}

/// Scripts parse these texts.
#[test]
#[rustfmt::skip]
fn each_kind_of_line_has_exactly_these_bytes() {
    let rid = |bytes: &[u8]| Rid::of(wakeful::Rid::new(bytes).ok().as_ref());
    let peer = |bytes| Some(About::Peer { topology: "T", name: "n", rid: rid(bytes) });
    let at = |bytes| Some(About::Endpoint { topology: "T", name: "n", endpoint: "e", rid: rid(bytes) });
    let session = || Some(About::Session { topology: "T", name: "n", remote: "r".into() });
    let (tls, why) = (|| Some(Certificate { tls_names: vec!["x".into()] }), || "Why".to_owned());
    let upgrade = Some(Upgrade { path: Some("/".into()), origin: None });
    for (about, line, expected) in [
        (at(b""), Line::Listening { generation: None, completion: None, key: None }, r#""completion":null,"endpoint":"e","event":"listening","generation":null,"key":null,"name":"n","rid":null,"topology":"T""#),
        (at(b"a"), Line::Listening { generation: Some(u64::MAX), completion: Some("c"), key: Some("k".into()) }, r#""completion":"c","endpoint":"e","event":"listening","generation":18446744073709551615,"key":"k","name":"n","rid":"a","topology":"T""#),
        (peer(b"\xff"), Line::Admitted { tls: None }, r#""event":"admitted","name":"n","rid":"�","rid_base64":"/w==","topology":"T""#),
        (peer(b"a"), Line::Ready { tls: tls() }, r#""event":"ready","name":"n","rid":"a","tls_names":["x"],"topology":"T""#),
        (peer(b"a"), Line::State { state: "draining".into() }, r#""event":"state","name":"n","rid":"a","state":"draining","topology":"T""#),
        (peer(b"a"), Line::Lost { reason: why() }, r#""event":"lost","name":"n","reason":"Why","rid":"a","topology":"T""#),
        (peer(b"a"), Line::Disconnected { reason: why(), unhandled: 2 }, r#""event":"disconnected","name":"n","reason":"Why","rid":"a","topology":"T","unhandled":2"#),
        (at(b""), Line::Refused { reason: why(), attempt: 1 }, r#""attempt":1,"endpoint":"e","event":"refused","name":"n","reason":"Why","rid":null,"topology":"T""#),
        (None, Line::Denied { keys_refused: 1, secrets_refused: 2, tls_failures: 3 }, r#""event":"denied","keys_refused":1,"secrets_refused":2,"tls_failures":3"#),
        (at(b""), Line::PublisherReady { tls: tls() }, r#""endpoint":"e","event":"publisher_ready","name":"n","rid":null,"tls_names":["x"],"topology":"T""#),
        (at(b""), Line::PublisherLost { reason: why() }, r#""endpoint":"e","event":"publisher_lost","name":"n","reason":"Why","rid":null,"topology":"T""#),
        (at(b""), Line::Gap { topic: Topic::of(b"\xff"), missed: 9 }, r#""endpoint":"e","event":"gap","missed":9,"name":"n","rid":null,"topic":"�","topic_base64":"/w==","topology":"T""#),
        (session(), Line::SessionOpened { tls: None, upgrade: None }, r#""event":"session_opened","name":"n","remote":"r","topology":"T""#),
        (session(), Line::SessionOpened { tls: tls(), upgrade }, r#""event":"session_opened","name":"n","origin":null,"path":"/","remote":"r","tls_names":["x"],"topology":"T""#),
        (session(), Line::SessionClosed { reason: "why", text: "" }, r#""event":"session_closed","name":"n","reason":"why","remote":"r","text":"","topology":"T""#),
        (None, Line::Names { notice: "resolved", text: why() }, r#""event":"names","notice":"resolved","text":"Why""#),
        (None, Line::Registry { notice: "denied", text: why() }, r#""event":"registry","notice":"denied","text":"Why""#),
        (None, Line::Reloaded, r#""event":"reloaded""#),
        (None, Line::Untrusted { closed: 1 }, r#""closed":1,"event":"untrusted""#),
        (None, Line::Stall { unwatched_ms: 7 }, r#""event":"stall","unwatched_ms":7"#),
        (None, Line::Stopped { replies: 1, requests: 2, drain_complete: false }, r#""drain_complete":false,"event":"stopped","replies":1,"requests":2"#),
    ] {
        assert_eq!(bytes(about, line), format!("{{\"at_ms\":5,{expected}}}\n"));
    }
    let missed = r#"{"asks":1,"at_ms":5,"event":"missed","name":"n","rid":"a","topology":"T"}"#;
    assert_eq!(bytes(peer(b"a"), Line::Missed { asks: 1 }), format!("{missed}\n"));
}

#[test]
fn a_snapshot_of_a_release_is_read_whole_and_written_with_the_same_bytes() {
    let released = include_str!("snapshot.json");
    let later = released.replace("\"name\":", "\"unknown\":[{}],\"name\":");
    let (at_ms, Heard::Snapshot(snapshot)) = read(serde_json::from_str(&later).unwrap()) else { panic!() };
    assert_eq!((at_ms, bytes(None, Line::Snapshot(&snapshot)).as_str()), (Some(5), released));
}

#[test]
fn a_damaged_field_spoils_no_other_and_an_unknown_event_is_passed_over() {
    let peer = json!({ "rid": 7, "name": "c", "received": [], "sent": { "records": u64::MAX, "bytes": -1 } });
    let line = json!({ "event": "snapshot", "at_ms": "x", "stalls": "many", "requests": 3, "connections": [null, peer, 7] });
    let (None, Heard::Snapshot(seen)) = read(line) else { panic!() };
    let peer = &seen.connections[0];
    assert_eq!((seen.stalls, seen.requests, peer.sent.records, peer.sent.bytes), (0, 3, 1 << 44, 0));
    assert_eq!((peer.rid.rid.as_deref(), peer.name.as_str()), (None, "c"));
    assert!(matches!(read(json!({ "event": "new", "at_ms": 1, "host": 2 })), (Some(1), Heard::Other)));
}

/// Scripts parse these words, so they must not follow a renamed variant.
#[test]
#[rustfmt::skip]
fn each_reason_has_its_word() {
    use {Failure as F, LostReason as L, Silence as S, Unanswered as U};
    let words = [L::Orderly, L::Transport, L::Protocol, L::NeverReady, L::Unverified, L::KeyRevoked, L::Replaced, L::Closed, L::Retired, L::Unregistered, L::Stopped, L::Untrusted].map(lost);
    assert_eq!(words.join(" "), "Orderly Transport Protocol NeverReady Unverified KeyRevoked Replaced Closed Retired Unregistered Stopped Untrusted");
    let words = [S::NoAnswer, S::NoAnswerUnread, S::NoAnswerPaused, S::NotAskable, S::NoRecord].map(L::Silence).map(lost);
    assert_eq!(words.join(" "), "NoAnswer NoAnswerUnread NoAnswerPaused NotAskable NoRecord");
    let words = [F::Unreachable, F::NotZeroMq, F::KeyRefused, F::WrongKey, F::NoKeys, F::KeysWanted, F::TimedOut, F::Protocol, F::NoSocket, F::NotNumbered, F::Numbered, F::SecretRefused, F::NoSecret].map(failed);
    assert_eq!(words.join(" "), "Unreachable NotZeroMq KeyRefused WrongKey NoKeys KeysWanted TimedOut Protocol NoSocket NotNumbered Numbered SecretRefused NoSecret");
    let words = [U::TimedOut, U::Cancelled, U::RouteLost, U::Shutdown].map(|why| capital(why.name()));
    assert_eq!(words.join(" "), "TimedOut Cancelled RouteLost Shutdown");
    let why = RejectReason::ChannelMismatch;
    let words = [lost(L::Rejected(why)), failed(F::Refused(why)), failed(F::Unexpected(why)), failed(F::Tls(TlsFailure::NoCertificate))];
    assert_eq!(words.join(" "), "channelMismatch channelMismatch channelMismatch tlsNoCertificate");
}

#[test]
fn every_character_comes_back_from_a_line_that_has_no_unsafe_one() {
    let all = Value::from(('\0'..=char::MAX).collect::<String>());
    let line = written(&all);
    assert!(!line.strip_suffix('\n').unwrap().contains(is_unsafe));
    assert_eq!(serde_json::from_str::<Value>(&line).unwrap(), all);
}

#[test]
fn each_byte_of_a_record_is_written_as_in_any_other_line() {
    for byte in 0..0x80 {
        let mut out = Vec::new();
        let mut line = json::Object::begin(&mut out);
        line.text("text", Some(&[b'a', byte]));
        line.end();
        assert_eq!(out, written(&json!({ "text": format!("a{}", char::from(byte)) })).as_bytes());
    }
}
