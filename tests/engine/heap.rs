//! Counts the allocations of a test's own thread.

use allocation_counter::AllocationInfo;
use wakeful_testkit::clock;

/// Returns what `work` allocates. Its simple waits, such as `wait_until`, add nothing.
pub fn measure(work: impl FnOnce()) -> AllocationInfo {
    clock::without_sleeps(|| allocation_counter::measure(work))
}
