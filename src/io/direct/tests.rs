//! Models of the code that computes offsets. Each compares it with a plain queue of bytes or records, over a wire in
//! memory, with and without TLS.

mod holding;
mod losses;
mod reading;
mod writing;

use crate::io::stream::Stream;
use crate::model::Memory;
use crate::tls::Side;

fn has_tls(seed: u64) -> bool {
    seed % 4 == 3
}

/// Returns both ends of a connection, each with its wire.
fn connection(seed: u64) -> [(Stream, Memory); 2] {
    let mut ends = Memory::pair().map(|wire| (Stream::in_memory(wire.clone()), wire));
    if has_tls(seed) {
        let tls = crate::model::tls();
        for ((stream, _), side) in
            ends.iter_mut().zip([Side::Dialler { host: None, address: None }, Side::Listener])
        {
            stream.secure(&tls, side, 32 << 10).unwrap();
        }
        while ends.each_mut().map(|(stream, _)| stream.step_handshake().unwrap()) != [true; 2] {}
    }
    ends
}

/// Encodes a frame of ZMTP.
fn frame(flags: u8, body: &[u8]) -> Vec<u8> {
    match u8::try_from(body.len()) {
        Ok(length) => [&[flags, length], body].concat(),
        Err(_) => [&[flags | 2][..], &(body.len() as u64).to_be_bytes(), body].concat(),
    }
}

/// Encodes each frame of a message.
fn frames(head: &[u8], parts: &[&[u8]]) -> Vec<Vec<u8>> {
    let bodies = std::iter::once(&head).chain(parts).enumerate();
    bodies.map(|(at, body)| frame((at < parts.len()).into(), body)).collect()
}
