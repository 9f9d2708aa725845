//! Reuses the buffers of large records. glibc returns such memory to the kernel when a queue runs empty, and the page faults of the next
//! records then cost more than their copies.

use std::sync::Mutex;

/// Smaller buffers are cheaper to get from the allocator.
const BYTES_MIN: usize = 16 << 10;
/// The most that all spares take together: a full queue of the default size, and the records in its tasks.
const TOTAL_BYTES_MAX: usize = 8 << 20;

/// The spare buffers of the process, and the sum of their capacities.
static SPARES: Mutex<(Vec<Vec<u8>>, usize)> = Mutex::new((Vec::new(), 0));

/// Returns an empty buffer with room for `bytes`, and at most a quarter more.
#[inline]
pub fn take(bytes: usize) -> Vec<u8> {
    (bytes >= BYTES_MIN).then(|| take_spare(bytes)).flatten().unwrap_or_else(|| Vec::with_capacity(bytes))
}

/// Only the last spare is tried. One that does not fit is freed, so the spares follow the sizes in use.
fn take_spare(bytes: usize) -> Option<Vec<u8>> {
    let spare = {
        let (spares, total) = &mut *SPARES.try_lock().ok()?;
        spares.pop().inspect(|spare| *total -= spare.capacity())?
    };
    (bytes..=bytes + bytes / 4).contains(&spare.capacity()).then_some(spare)
}

/// Takes the buffer, if it is worth keeping.
#[inline]
pub fn give_back(buffer: &mut Vec<u8>) {
    if buffer.capacity() >= BYTES_MIN
        && let Ok(mut all) = SPARES.try_lock()
        && all.1 + buffer.capacity() <= TOTAL_BYTES_MAX
    {
        buffer.clear();
        all.1 += buffer.capacity();
        all.0.push(std::mem::take(buffer));
    }
}
