//! What the engine counts and logs for operators. The engine itself never reads it.

pub(crate) mod log_text;
pub(crate) mod totals;
pub(crate) mod traffic;
