//! Stands in for `fork.rs` outside Linux, where a forked child keeps its copies of the sockets.

/// Returns 0, because nothing counts the forks.
pub fn forks() -> u32 {
    0
}

pub(in crate::io) fn follow_forks() {}

pub(in crate::io) fn keep_from_children<T>(_: &T) {}
