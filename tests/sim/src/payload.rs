//! The payload of a record: its size, its bytes and its parts. The number and the size of a record determine the rest,
//! so a receiver can check each byte.

use std::sync::LazyLock;

use crate::ledger;
use crate::run::draws::{below, between, one_in};

/// The size of the number that a payload begins with. The ledger knows a shorter record by its size.
pub const NUMBER_BYTES: usize = 8;
/// The largest payload. It is above the largest window, and above all that a link reads at once.
pub const BYTES_MAX: usize = 1_200 << 10;
/// The most parts that a published record may have.
const PARTS_MAX: u64 = 254;

/// The sizes at which the engine changes its ways. They are the constants of `io`, `flow` and `wire`, and parts of a window.
const THRESHOLDS: [usize; 17] = [
    64,
    256,
    1 << 10,
    2 << 10,
    4 << 10,
    8 << 10,
    16 << 10,
    24 << 10,
    32 << 10,
    64 << 10,
    120 << 10,
    128 << 10,
    224 << 10,
    256 << 10,
    448 << 10,
    896 << 10,
    1 << 20,
];

static NOISE: LazyLock<Vec<u8>> =
    LazyLock::new(|| (0..BYTES_MAX as u64 + 256).map(|at| mix(at) as u8).collect());

fn mix(number: u64) -> u64 {
    let mixed = number.wrapping_mul(0x9E37_79B9_7F4A_7C15);
    (mixed ^ mixed >> 29).wrapping_mul(0xBF58_476D_1CE4_E5B9) >> 32
}

/// Draws a size of at most about `most` bytes: a tiny one, one near a threshold, or any.
pub fn draw_size(most: usize) -> usize {
    match below(8) {
        0 => below(NUMBER_BYTES as u64) as usize,
        1..=4 => {
            let threshold = THRESHOLDS[below(THRESHOLDS.partition_point(|it| *it <= most) as u64) as usize];
            let edge = match below(4) {
                // A read buffer is a little larger than a power of two.
                0 => threshold + threshold / 64,
                // A frame and its record cost this much credit besides their bytes.
                1 => threshold.saturating_sub(512 + 32),
                _ => threshold,
            };
            // Heads and headers take up to 56 bytes.
            (edge + 4).saturating_sub(below(if one_in(2) { 8 } else { 64 }) as usize)
        }
        _ => between(0, most as u64) as usize,
    }
}

/// Returns the bytes of a record: its number, its size and noise, as far as they fit.
pub fn make(number: u64, bytes: usize) -> Vec<u8> {
    let (mut payload, head) = (NOISE[number as u8 as usize..][..bytes].to_vec(), bytes.min(NUMBER_BYTES + 4));
    payload[..head]
        .copy_from_slice(&[&number.to_be_bytes()[..], &(bytes as u32).to_le_bytes()].concat()[..head]);
    payload
}

/// Cuts a payload into its parts. Most have one. A part may be empty, but the number stays whole.
pub fn parts(number: u64, payload: &[u8]) -> Vec<&[u8]> {
    let mixed = |round: u64| mix(number ^ (payload.len() as u64) << 12 ^ round << 48);
    let count = match mixed(0) % 256 {
        _ if payload.len() == NUMBER_BYTES => 1,
        0 => 1 + mixed(1) % PARTS_MAX,
        1..32 => 2 + mixed(1) % 3,
        _ => 1,
    };
    let (mut parts, mut rest) = (Vec::new(), payload);
    for left in (1..count).rev() {
        let least = if parts.is_empty() { NUMBER_BYTES } else { 0 };
        let share = if mixed(left + 1).is_multiple_of(4) { 0 } else { 2 * rest.len() as u64 / (left + 1) };
        let part;
        (part, rest) = rest.split_at(((mixed(left + 256) % (share + 1)) as usize).max(least).min(rest.len()));
        parts.push(part);
    }
    parts.push(rest);
    parts
}

/// Returns the number of a record that a node or a guest has made, unless it is damaged.
pub fn check<'a>(from: usize, got: impl Iterator<Item = &'a [u8]>) -> Result<u64, String> {
    let got: Vec<&[u8]> = got.collect();
    let bytes = got.iter().map(|part| part.len()).sum();
    let number = match got.first().and_then(|part| part.first_chunk()) {
        Some(number) => Some(u64::from_be_bytes(*number)),
        None => ledger::with(|ledger| ledger.tiny(from, bytes)),
    };
    number
        .filter(|number| bytes <= BYTES_MAX && parts(*number, &make(*number, bytes)) == got)
        .ok_or_else(|| format!("record {number:?} of node {from} came damaged, with {bytes} bytes"))
}
