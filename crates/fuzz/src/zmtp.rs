//! ZMTP, as the direct transport reads it: a greeting, and then a stream of commands and messages.

use crate::emitted;
use wakeful::internal::parsers::agreement::{Numbering, Terms};
use wakeful::internal::zmtp::{
    self, Command, Decoded, Decoder, Fault, Greeting, Mechanism, Metadata, SocketType,
};

const FRAME_BYTES_MAX: u32 = 2048;

pub fn seeds() -> Vec<Vec<u8>> {
    let metadata = Metadata::of(SocketType::Router, b"A");
    let commands = [
        Command::Ready(metadata),
        Command::Ready(Metadata {
            terms: Terms { numbering: Numbering::Always, retains: true },
            ..Metadata::of(SocketType::Pub, b"")
        }),
        Command::Ready(Metadata {
            terms: Terms { numbering: Numbering::ByAgreement, retains: false },
            takes_names: true,
            ..Metadata::of(SocketType::Sub, b"")
        }),
        Command::Initiate(metadata),
        Command::Hello { user: b"user", password: b"password" },
        Command::Welcome,
        Command::Error { reason: b"400" },
        Command::Ping { ttl: 0, context: b"context" },
        Command::Subscribe(b"topic"),
        Command::Cancel(b"topic"),
    ];
    let mut seeds: Vec<_> = commands.iter().map(|command| emitted(|out| command.emit(out))).collect();
    seeds.extend(
        [Mechanism::Null, Mechanism::Plain].map(|mechanism| zmtp::greeting(mechanism, true).to_vec()),
    );
    seeds.push(emitted(|out| zmtp::put_message(out, b"head", &[b"", &[7; 300]])));
    seeds.push(emitted(|out| zmtp::put_message(out, b"", &[&b"x"[..]; 255])));
    seeds.push(emitted(|out| zmtp::put_message(out, b"", &[&[0; 2000][..]; 4])));
    seeds.push(emitted(|out| zmtp::put_filter(out, Greeting { has_commands: false }, b"topic", true)));
    seeds.push(b"\x01\x01a\x04\x07\x04PING\0\0\0\x01b".to_vec());
    seeds
}

pub fn check(bytes: &[u8]) {
    for mechanism in [Mechanism::Null, Mechanism::Plain] {
        let whole = zmtp::read_greeting(bytes, mechanism);
        // A beginning is refused only if the whole is.
        for end in [1, 10, 11, 63].into_iter().filter(|end| *end <= bytes.len()) {
            let early = zmtp::read_greeting(&bytes[..end], mechanism);
            assert!(early == Ok(None) || early == whole && whole.is_err());
        }
    }
    // TCP may cut the stream anywhere.
    let whole = decode(bytes, usize::MAX);
    for step in [1, 1 + usize::from(bytes.last().copied().unwrap_or(0))] {
        assert_eq!(decode(bytes, step), whole);
    }
}

/// Returns the frames of each message and the body of each command, if `step` bytes arrive at a time.
fn decode(mut bytes: &[u8], step: usize) -> (Vec<Vec<&[u8]>>, Option<Fault>) {
    let (mut decoder, mut found, mut arrived) = (Decoder::default(), Vec::new(), 0);
    loop {
        let used = match decoder.next(&bytes[..arrived], FRAME_BYTES_MAX) {
            Err(fault) => return (found, Some(fault)),
            Ok(Decoded::Needs(needed)) => {
                // No announced length makes the reader take more than one frame beyond what it has.
                assert!(needed > arrived && needed <= arrived + 9 + zmtp::COMMAND_BYTES_MAX);
                if arrived == bytes.len() {
                    return (found, None);
                }
                arrived = arrived.saturating_add(step).min(bytes.len());
                0
            }
            Ok(Decoded::Command { body, used }) => {
                command(&bytes[body.clone()]);
                found.push(vec![&bytes[body]]);
                used
            }
            Ok(Decoded::Message(message)) => {
                let (mut frames, mut rest) = (Vec::new(), &bytes[..message.encoded]);
                while let Some((frame, others)) = zmtp::next_frame(rest) {
                    frames.push(frame);
                    rest = others;
                }
                assert!(rest.is_empty() && frames.len() == 1 + usize::from(message.parts));
                assert_eq!(frames.iter().map(|frame| frame.len()).sum::<usize>(), message.bytes);
                assert_eq!(frames.last().unwrap().len(), message.last);
                found.push(frames);
                if message.is_truncated {
                    return (found, None);
                }
                message.encoded
            }
        };
        (bytes, arrived) = (&bytes[used..], arrived - used);
    }
}

fn command(body: &[u8]) {
    let Ok(command) = Command::parse(body) else { return };
    let again = emitted(|out| command.emit(out));
    assert_eq!(Command::parse(&again[if again[0] & 2 == 0 { 2 } else { 9 }..]), Ok(command));
}
