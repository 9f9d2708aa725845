//! Finds out whether a large allocation would succeed. Under a limit on the process's memory, a failed one would abort it.

use std::hint::black_box;

/// Returns whether `bytes` can be allocated now. The pages are not touched, so this takes about as long as two system calls.
#[cold]
pub(crate) fn has_room_for(bytes: usize) -> bool {
    let mut trial = Vec::<u8>::new();
    let has_room = trial.try_reserve_exact(bytes).is_ok();
    // The optimiser takes an allocation that nobody uses for a success.
    black_box(trial);
    has_room
}
