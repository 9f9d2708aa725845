//! The frames of sessions, byte for byte.

use super::*;
use crate::rng::Draws;

fn frame(header: &[&[u8]]) -> Vec<u8> {
    let header = header.concat();
    [&(header.len() as u16).to_be_bytes()[..], &[0, 0, 0, 2], &header, b"hi"].concat()
}

fn full_request() -> Vec<u8> {
    frame(&[
        &[0xF2, 2, 1, 0x1F],
        &7_u64.to_be_bytes(),
        b"\x04move",
        b"\0\x06\x01\x01k\0\x01v",
        b"\x02c1",
        &[b'f'; 36],
        &[3],
    ])
}

#[test]
fn a_ping_has_its_exact_bytes() {
    let mut out = Vec::new();
    emit(Kind::Control, &Packet::new(PING, &[]), &mut out);
    assert_eq!(out, b"\x00\x1A\0\0\0\0\xF2\x05\0\0\x15$zlink.heartbeat.ping");
}

#[test]
fn a_request_with_every_field_is_whole_only_at_its_last_byte() {
    let input = full_request();
    assert!((0..input.len()).all(|end| matches!(parse(&input[..end], 2), Ok(None))));
    let Frame { kind, packet, bytes } = parse(&input, 2).unwrap().unwrap();
    assert_eq!(
        (kind, bytes, packet.name(), packet.payload()),
        (Kind::Request(7.try_into().unwrap()), input.len(), "move", &b"hi"[..])
    );
    assert_eq!(
        (packet.codec(), packet.is_compressed(), packet.correlation()),
        (Codec::Json, true, Some(&b"c1"[..]))
    );
    assert!(packet.metadata().eq([("k", &b"v"[..])]));
    assert!(parse(&input[..PREFIX], 1).is_err(), "the limit applies before the payload arrives");
}

#[test]
fn a_header_that_breaks_a_rule_is_refused() {
    let headers: [&[u8]; 13] = [
        b"\xF1\x01\0\0\x01a",
        b"\xF2\x06\0\0\x01a",
        b"\xF2\x01\x04\0\x01a",
        b"\xF2\x01\0\x20\x01a",
        b"\xF2\x01\0\0\x01ab",
        b"\xF2\x01\0\0\0",
        b"\xF2\x01\0\0\x01\xFF",
        b"\xF2\x01\0\0\x08$zlink.a",
        b"\xF2\x02\0\0\x01a",
        b"\xF2\x02\0\x01\0\0\0\0\0\0\0\0\x01a",
        b"\xF2\x05\x01\0\x01a",
        b"\xF2\x01\0\x02\x01a\0\x09\x02\x01k\0\0\x01k\0\0",
        b"",
    ];
    for header in headers {
        assert!(parse(&frame(&[header]), 2).is_err(), "{header:?}");
    }
}

#[test]
fn a_damaged_frame_allocates_nothing_and_is_refused_or_emitted_alike() {
    let mut draws = Draws::new(1);
    for _ in 0..20_000 {
        let mut input = full_request();
        for _ in 0..=draws.next() % 3 {
            let at = draws.next() as usize % input.len();
            input[at] = (draws.next() % 300 % 256) as u8;
        }
        let mut parsed = Ok(None);
        assert_eq!(allocation_counter::measure(|| parsed = parse(&input, 100)).count_total, 0);
        let Ok(Some(Frame { kind, packet, .. })) = parsed else { continue };
        let mut out = Vec::new();
        emit(kind, &packet, &mut out);
        let again = parse(&out, 100).unwrap().unwrap();
        assert_eq!(
            (again.kind, OwnedPacket::of(again.packet)),
            (kind, OwnedPacket::of(Packet { correlation: None, flow_id: None, ..packet }))
        );
    }
}

#[test]
fn the_text_of_a_host_stays_text_and_is_cut_between_characters() {
    let (mut out, message) = (Vec::new(), "\"}\\\n\0\u{1b}é");
    emit_error("a\"b", message, &mut out);
    assert_eq!(
        serde_json::from_slice::<serde_json::Value>(&out).unwrap(),
        serde_json::json!({"code": "a\"b", "message": message})
    );
    out.clear();
    emit_closing(CloseReason::Idle, &"€".repeat(200), &mut out);
    assert_eq!(parse_closing(&out), Some((CloseReason::Idle, &*"€".repeat(170))));
}

#[test]
fn a_dialler_leaves_the_default_port_out_of_its_host_field() {
    for (url, name, host) in [
        ("ws://127.0.0.1", None, "127.0.0.1"),
        ("wss://[::1]/", None, "[::1]"),
        ("wss://127.0.0.1:443", Some("game.example"), "game.example"),
        ("ws://127.0.0.1:443", Some("game.example"), "game.example:443"),
        ("wss://[fe80::1%2]:80", None, "[fe80::1]:80"),
    ] {
        let (mut out, to) = (Vec::new(), url.parse::<crate::endpoint::Endpoint>().unwrap());
        http::emit_request(to.port().unwrap(), name, "/", 1, &mut out);
        assert!(String::from_utf8(out).unwrap().contains(&format!("\r\nHost: {host}\r\n")), "{url}");
    }
}
