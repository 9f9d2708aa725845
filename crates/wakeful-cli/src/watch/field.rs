//! Reads the fields of a line that may be damaged.

use serde_json::Value;

use crate::text::printable;

pub fn text(value: &Value) -> String {
    value.as_str().map(printable).unwrap_or_default()
}

/// Reads a number. The bound keeps the arithmetic on a damaged line from overflowing.
pub fn number(value: &Value) -> u64 {
    value.as_u64().unwrap_or_default().min(1 << 44)
}
