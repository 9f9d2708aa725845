//! Finds out whether a large allocation would succeed. Under a limit on the process's memory, a failed one would abort it.

use std::hint::black_box;

/// Returns whether so many `copies` of `bytes` can be allocated now. The pages are not touched, so each takes about as long as two system calls.
#[cold]
pub(crate) fn has_room_for(bytes: usize, copies: usize) -> bool {
    // Each is an allocation of its own, because Linux refuses a single one that exceeds the machine's memory.
    let mut trial = Vec::<u8>::new();
    let has_room = copies == 0 || trial.try_reserve_exact(bytes).is_ok() && has_room_for(bytes, copies - 1);
    // The optimiser takes an allocation that nobody uses for a success.
    black_box(trial);
    has_room
}
