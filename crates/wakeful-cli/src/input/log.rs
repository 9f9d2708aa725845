//! The lines of a node's log, as `watch` reads them.

use serde_json::Value;

use super::Cause;

/// The most braces of a line that are tried as the beginning of its object.
const TRIES_MAX: usize = 4;

/// Reads a line that a node has printed, behind any prefix such as that of syslog. A blank line gives `None`.
///
/// # Errors
///
/// The line does not end with a JSON object that has an `event`.
pub fn log_line(line: &[u8]) -> Result<Option<Value>, Cause> {
    let line = String::from_utf8_lossy(line);
    let line = line.trim_start_matches('\u{feff}').trim();
    if line.is_empty() {
        return Ok(None);
    }
    let starts = line.match_indices('{').take(TRIES_MAX);
    let mut objects = starts.filter_map(|(at, _)| serde_json::from_str::<Value>(&line[at..]).ok());
    objects.find(|object| object["event"].is_string()).map(Some).ok_or(Cause::Field("event", "a text"))
}
