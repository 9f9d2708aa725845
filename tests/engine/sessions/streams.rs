//! A model of the reader and the writer of a session: each direction is a plain list of payloads.

use std::collections::VecDeque;
use std::io::Write;

use wakeful::{Packet, SendError};
use wakeful_testkit::{Dice, Node, seeded, transport};

use super::client::*;
use super::kit::*;

/// Returns a size near a length of WebSocket, a share or a read, or any size below one.
fn size(dice: &mut Dice) -> usize {
    let threshold = dice.pick(&[0, 126, 126, 4 << 10, 16 << 10, 32 << 10, 64 << 10]).unwrap();
    if dice.roll(3) == 0 { dice.index(threshold + 1) } else { (threshold + 2).saturating_sub(dice.index(30)) }
}

/// Cuts the stream of a session into messages and fragments of WebSocket, with control frames between them.
fn in_messages(dice: &mut Dice, mut rest: &[u8]) -> Vec<u8> {
    let (mut bytes, mut opcode) = (Vec::new(), 2);
    while !rest.is_empty() {
        let ((piece, others), is_final) = (rest.split_at(size(dice).min(rest.len())), dice.roll(2) == 0);
        rest = others;
        bytes.extend(masked(opcode | u8::from(is_final) << 7, piece));
        opcode = if is_final { 2 } else { 0 };
        if dice.roll(4) == 0 {
            bytes.extend(masked(0x8A, &[7; 125][..dice.index(126)]));
        }
    }
    bytes
}

#[test]
fn payloads_arrive_whole_and_in_order_in_both_directions_under_any_cuts_sizes_and_shares() {
    let mut dice = Dice(1);
    let text = (0..70_000).map(|_| dice.roll(256) as u8).collect::<Vec<_>>();
    let payload = |dice: &mut Dice| &text[dice.index(4000)..][..size(dice).min(LARGEST.len())];
    for (wire, share) in WIRES.into_iter().flat_map(|wire| [(wire, 4 << 10), (wire, 256 << 10)]) {
        let node = Node::of(transport::builder(seeded()).share_bytes_max(share).build().unwrap());
        let mut rig = Rig::on(node, wire.listener());
        let (mut client, id) = rig.join_slowly(wire);
        let (mut up, mut down) =
            ((0..80).map(|_| payload(&mut dice)).collect::<VecDeque<_>>(), VecDeque::new());
        let frames = up.iter().map(|payload| message(payload)).collect::<Vec<_>>().concat();
        let bytes = if wire == Wire::Tcp { frames } else { in_messages(&mut dice, &frames) };
        let (mut rest, mut pushes) = (&bytes[..], 80);
        rig.until("all payloads", |rig| {
            for _ in 0..dice.roll(6) {
                match dice.roll(4) {
                    0 => {
                        let piece = &rest[..size(&mut dice).min(rest.len())];
                        rest = &rest[unless_blocked(client.socket.write(piece)).unwrap_or(0)..];
                    }
                    1 if pushes > 0 => {
                        let payload = payload(&mut dice);
                        match rig.outbox().push(id, Packet::new("m", payload)) {
                            Ok(()) => {
                                down.push_back(payload);
                                pushes -= 1;
                            }
                            Err(error) => assert_eq!(error, SendError::WouldBlock),
                        }
                    }
                    _ => _ = client.read(size(&mut dice)),
                }
            }
            for frame in std::iter::from_fn(|| client.frame()).filter(|frame| frame != PING) {
                assert!(frame == message(down.pop_front().unwrap()), "{wire:?}, {share}: a push is damaged");
            }
            while let Some(told) = rig.told() {
                match told {
                    Told::Message { packet, .. } => {
                        assert!(Some(packet.as_packet().payload()) == up.pop_front());
                    }
                    other => assert!(matches!(other, Told::Writable { .. }), "{wire:?}, {share}: {other:?}"),
                }
            }
            up.is_empty() && down.is_empty() && pushes == 0
        });
    }
}
