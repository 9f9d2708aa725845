//! Puts any bytes into a JSON line, so that a program gets them back and a terminal shows only text.

use std::fmt::Write;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

use crate::text::is_unsafe;

/// Returns the value as a line. JSON itself escapes only the characters below U+0020.
pub fn line(value: &Value) -> String {
    let text = value.to_string();
    let (mut line, mut done) = (String::with_capacity(text.len() + 1), 0);
    for (at, found) in text.match_indices(is_unsafe) {
        line.push_str(&text[done..at]);
        for unit in found.encode_utf16() {
            let _ = write!(line, "\\u{unit:04x}");
        }
        done = at + found.len();
    }
    line + &text[done..] + "\n"
}

/// Adds the field `name` as text. If the bytes are not UTF-8, a second field has them exactly.
pub fn with_bytes(mut line: Value, name: &str, bytes: &[u8]) -> Value {
    line[name] = String::from_utf8_lossy(bytes).into();
    if std::str::from_utf8(bytes).is_err() {
        line[format!("{name}_base64")] = STANDARD.encode(bytes).into();
    }
    line
}

/// Adds the field `parts` as texts. If one part is not UTF-8, a second field has all of them exactly.
pub fn with_parts(mut line: Value, parts: &[&[u8]]) -> Value {
    line["parts"] = parts.iter().map(|part| String::from_utf8_lossy(part)).collect();
    if parts.iter().any(|part| std::str::from_utf8(part).is_err()) {
        line["parts_base64"] = parts.iter().map(|part| STANDARD.encode(part)).collect();
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_character_comes_back_from_a_line_that_has_no_unsafe_one() {
        let all = Value::from(('\0'..=char::MAX).collect::<String>());
        let line = line(&all);
        assert!(!line.strip_suffix('\n').unwrap().contains(is_unsafe));
        assert_eq!(serde_json::from_str::<Value>(&line).unwrap(), all);
    }
}
