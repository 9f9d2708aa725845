//! Records that prove themselves. Each begins with its id and its size, which determine all other bytes and the parts. One
//! of less than 8 bytes has no room for that, and has the id 0.

use std::sync::LazyLock;

use wakeful_testkit::Dice;

pub const HEAD_BYTES: usize = 8;
/// The ids of a registration begin at its number times this.
pub const IDS: u32 = 1_000_000;
/// Where the engine changes its way, in KiB: copies, packs, reads, records of TLS, batches, windows and pools.
const THRESHOLDS: [usize; 16] = [1, 2, 4, 8, 16, 24, 32, 64, 120, 128, 256, 896, 1024, 2048, 4096, 16384];

/// Its length is a prime, so that a piece in a wrong place differs.
pub static NOISE: LazyLock<Vec<u8>> = LazyLock::new(|| {
    let mut dice = Dice(1);
    (0..65521).map(|_| dice.roll(256) as u8).collect()
});

pub fn draw_size(dice: &mut Dice, most: usize) -> usize {
    let near = THRESHOLDS[dice.index(THRESHOLDS.partition_point(|kib| kib << 10 <= most).max(1))] << 10;
    let size = match dice.roll(8) {
        0 => dice.index(2) * dice.index(2 * HEAD_BYTES),
        // A length of ZMTP or WebSocket grows at 256 or 126 bytes.
        1 => dice.index(300),
        // The engine adds heads of its own, so most of these lie just below.
        2 | 3 => near + 8 - dice.index(80),
        4 => dice.index(near),
        _ => most - dice.index(most / 2 + 1),
    };
    size.min(most)
}

pub fn make(id: u32, size: usize) -> Vec<u8> {
    let (mut bytes, mut from) = (Vec::with_capacity(size), size);
    if size >= HEAD_BYTES {
        bytes.extend_from_slice(&(u64::from(id) << 32 | size as u64).to_be_bytes());
        from = (id as usize * 7919 + size) % NOISE.len();
    }
    while bytes.len() < size {
        bytes.extend_from_slice(&NOISE[from..NOISE.len().min(from + size - bytes.len())]);
        from = 0;
    }
    bytes
}

pub fn id_of(bytes: &[u8]) -> u32 {
    bytes.first_chunk::<HEAD_BYTES>().map_or(0, |head| (u64::from_be_bytes(*head) >> 32) as u32)
}

/// Most records have one part. The others have up to four, which may be empty.
pub fn parts(bytes: &[u8]) -> Vec<&[u8]> {
    let (mut dice, mut rest, mut parts) = (Dice(id_of(bytes).into()), bytes, Vec::new());
    for _ in 0..dice.roll(12).saturating_sub(8) {
        let cut = [0, rest.len().min(20), dice.index(rest.len() + 1), rest.len()][dice.index(4)];
        parts.push(&rest[..cut]);
        rest = &rest[cut..];
    }
    parts.push(rest);
    parts
}

/// Returns the id and the size of a record, and panics if it is damaged. A packet of a session is not `in_parts`.
pub fn check(got: &[&[u8]], in_parts: bool) -> (u32, usize) {
    let bytes = got.concat();
    let (id, size) = (id_of(&bytes), bytes.len());
    let right = make(id, size);
    let first_wrong = || bytes.iter().zip(&right).position(|(got, right)| got != right);
    assert!(bytes == right, "record {id} of {size} bytes is damaged at {:?}", first_wrong());
    assert!(!in_parts || got == parts(&right), "record {id} of {size} bytes has other parts");
    (id, size)
}
