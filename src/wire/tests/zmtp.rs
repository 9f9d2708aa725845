//! ZMTP against bytes that are written out by hand.

use proptest::prelude::*;

use crate::wire::zmtp::*;

const PING: &[u8] = b"\x04\x09\x04PING\0\0hi";

fn first(input: &[u8], frame_bytes_max: u32) -> Result<Decoded, Fault> {
    Decoder::default().next(input, frame_bytes_max)
}

fn long(flags: u8, length: u64) -> Vec<u8> {
    [&[flags | 2][..], &length.to_be_bytes()].concat()
}

fn frames(mut bytes: &[u8]) -> Vec<&[u8]> {
    let next = || next_frame(bytes).map(|(frame, rest)| (bytes = rest, frame).1);
    std::iter::from_fn(next).collect()
}

#[test]
fn a_greeting_names_the_version_and_the_mechanism() {
    let plain = greeting(Mechanism::Plain, true);
    assert_eq!(plain[..18], *b"\xff\0\0\0\0\0\0\0\x01\x7f\x03\x01PLAIN\0");
    assert_eq!((plain[32], greeting(Mechanism::Plain, false)[32]), (1, 0));
    assert_eq!(read_greeting(&plain[..63], Mechanism::Plain), Ok(None));
    assert_eq!(read_greeting(&plain, Mechanism::Null), Err(Fault::Mechanism));
    for (version, has_commands) in [([3, 0], false), ([3, 1], true), ([4, 0], true)] {
        let other = [&plain[..10], &version, &plain[12..]].concat();
        assert_eq!(read_greeting(&other, Mechanism::Plain), Ok(Some(Greeting { has_commands })));
    }
}

#[test]
fn a_foreign_protocol_is_refused_at_its_first_wrong_byte() {
    for bytes in [&b"G"[..], b"\x16", b"\xff\0\0\0\0\0\0\0\x01\0", b"\xff\0\0\0\0\0\0\0\x01\x7f\x01"] {
        assert_eq!(read_greeting(bytes, Mechanism::Null), Err(Fault::Foreign), "{bytes:?}");
    }
}

#[test]
fn each_command_has_the_bytes_that_libzmq_uses() {
    assert_eq!(
        Command::parse(b"\x05ERROR\x03400"),
        Ok(Command::Error { reason: b"400" }),
        "the form of the RFC"
    );
    let ready = b"\x04\x2a\x05READY\x0bSocket-Type\0\0\0\x06ROUTER\x08Identity\0\0\0\x01A";
    let cases: [(Command<'_>, &[u8]); 8] = [
        (Command::Ready(Metadata::of(SocketType::Router, b"A")), ready),
        (
            Command::Initiate(Metadata::of(SocketType::Sub, b"")),
            b"\x04\x1c\x08INITIATE\x0bSocket-Type\0\0\0\x03SUB",
        ),
        (Command::Hello { user: b"u", password: b"pw" }, b"\x04\x0b\x05HELLO\x01u\x02pw"),
        (Command::Welcome, b"\x04\x08\x07WELCOME"),
        (Command::Error { reason: b"400" }, b"\x04\x09\x5ERROR\x03400"),
        (Command::Ping { ttl: 0, context: b"hi" }, PING),
        (Command::Pong { context: b"hi" }, b"\x04\x07\x04PONGhi"),
        (Command::Cancel(b"a"), b"\x04\x08\x06CANCELa"),
    ];
    for (command, bytes) in cases {
        let mut out = Vec::new();
        command.emit(&mut out);
        assert_eq!(out, bytes);
        assert_eq!(first(bytes, 0), Ok(Decoded::Command { body: 2..bytes.len(), used: bytes.len() }));
        assert_eq!(Command::parse(&bytes[2..]), Ok(command));
    }
}

#[test]
fn the_names_of_properties_ignore_case_and_unknown_ones_are_skipped() {
    let body = b"\x05READY\x03X-a\0\0\0\x01b\x0bSOCKET-type\0\0\0\x03PUB";
    assert_eq!(Command::parse(body), Ok(Command::Ready(Metadata::of(SocketType::Pub, b""))));
    assert_eq!(Command::parse(&body[..body.len() - 1]), Err(Fault::Command));
}

#[test]
fn a_length_is_refused_before_its_bytes_come() {
    assert_eq!(first(&long(0, 1000), 1000), Ok(Decoded::Needs(1009)));
    for header in [long(0, 1001), long(1, u64::MAX), long(4, COMMAND_BYTES_MAX as u64 + 1)] {
        assert_eq!(first(&header, 1000), Err(Fault::TooLarge));
    }
    for flags in [5, 8, 0x80] {
        assert_eq!(first(&[flags, 0], 1000), Err(Fault::Flags));
    }
}

#[test]
fn a_message_is_cut_off_at_256_frames_and_a_little_above_the_limit_of_a_frame() {
    let message = |input: &[u8]| match first(input, 5000) {
        Ok(Decoded::Message(message)) => (message.parts, message.is_truncated),
        other => panic!("{other:?}"),
    };
    assert_eq!(message(&[&b"\x01\0".repeat(255)[..], b"\0\0"].concat()), (255, false));
    assert_eq!(message(&b"\x01\0".repeat(256)), (255, true));
    assert_eq!(message(&[long(1, 5000), vec![0; 5000], long(0, 4097)].concat()), (0, true));
}

#[test]
fn a_command_within_a_message_is_reported_once_and_is_no_part_of_it() {
    let (input, mut decoder) = ([b"\x01\x01a", PING, b"\0\x01b"].concat(), Decoder::default());
    assert_eq!(decoder.next(&input[..15], 9), Ok(Decoded::Command { body: 5..14, used: 0 }));
    assert_eq!(decoder.next(&input[..15], 9), Ok(Decoded::Needs(16)));
    let message = Message { encoded: 17, bytes: 2, last: 1, parts: 1, is_truncated: false };
    assert_eq!(decoder.next(&input, 9), Ok(Decoded::Message(message)));
    assert_eq!(frames(&input), [b"a", b"b"]);

    let endless = [&b"\x01\0"[..], &PING.repeat(513)].concat();
    assert_eq!((0..513).map(|_| decoder.next(&endless, 9)).position(|result| result.is_err()), Some(512));
}

proptest! {
    #[test]
    fn a_message_is_read_as_it_was_written_wherever_it_is_cut(
        written in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..300), 1..5),
        cut: prop::sample::Index,
    ) {
        let (written, mut bytes): (Vec<&[u8]>, _) = (written.iter().map(Vec::as_slice).collect(), Vec::new());
        put_message(&mut bytes, written[0], &written[1..]);
        let (mut decoder, cut) = (Decoder::default(), cut.index(bytes.len()));
        let is_awaited = matches!(decoder.next(&bytes[..cut], 300), Ok(Decoded::Needs(it)) if it > cut && it <= bytes.len());
        let is_whole = matches!(decoder.next(&bytes, 300), Ok(Decoded::Message(it)) if it.encoded == bytes.len());
        prop_assert!(is_awaited && is_whole);
        prop_assert_eq!(frames(&bytes), written);
    }
}

#[test]
fn the_property_for_shared_memory_states_a_size_unless_it_has_another_length() {
    for (value, bytes) in [(&b"\x011"[..], u64::MAX), (b"\x08\0\0\0\0\0\x80\x10\0", 8_392_704)] {
        let body = [b"\x05READY\x0bSocket-Type\0\0\0\x03SUB\x0fX-Wakeful-Rings\0\0\0", value].concat();
        let Ok(Command::Ready(metadata)) = Command::parse(&body) else { panic!("{value:?}") };
        assert_eq!(metadata.shared_bytes, Some(bytes));
    }
}
