//! Overwrites the shared memory of the two engines, as a faulty peer could.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;

pub const RING_BYTES: u32 = 64 << 10;
const HEADER_BYTES: u64 = 4_096;
const WORD_STRIDE: u64 = 128;

/// Writes bytes over a word of the header, or shortly behind the position at which the engine `to` reads.
pub fn overwrite(to: u8, place: u8, bytes: &[u8]) {
    let maps = fs::read_to_string("/proc/self/maps").unwrap();
    let Some(line) = maps.lines().find(|line| line.contains("memfd:wakeful")) else { return };
    let base = u64::from_str_radix(line.split('-').next().unwrap(), 16).unwrap();
    let memory = File::options().read(true).write(true).open("/proc/self/mem").unwrap();
    if place >= 192 {
        return memory.write_all_at(bytes, base + WORD_STRIDE * u64::from(place % 6)).unwrap();
    }
    let ring = u64::from(1 - to);
    let size = u64::from(RING_BYTES);
    let mut read = [0; 8];
    memory.read_exact_at(&mut read, base + WORD_STRIDE * (4 + ring)).unwrap();
    let offset = ((u64::from_ne_bytes(read) / 2 + u64::from(place)) % size).min(size - bytes.len() as u64);
    memory.write_all_at(bytes, base + HEADER_BYTES + ring * size + offset).unwrap();
}
