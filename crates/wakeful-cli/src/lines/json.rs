//! JSON that is safe for a terminal.

use std::io::{self, Write};

use base64::display::Base64Display;
use base64::prelude::BASE64_STANDARD;
use serde::Serialize;
use serde_json::ser::Formatter;

use crate::text::is_unsafe;

/// JSON itself escapes only the characters below U+0020.
struct TerminalSafe;

impl Formatter for TerminalSafe {
    fn write_string_fragment<W: ?Sized + Write>(&mut self, out: &mut W, text: &str) -> io::Result<()> {
        let mut done = 0;
        for (at, found) in text.match_indices(is_unsafe) {
            out.write_all(&text.as_bytes()[done..at])?;
            found.encode_utf16().try_for_each(|unit| write!(out, "\\u{unit:04x}"))?;
            done = at + found.len();
        }
        out.write_all(&text.as_bytes()[done..])
    }
}

fn append_value(out: &mut Vec<u8>, value: &(impl Serialize + ?Sized)) {
    let written = value.serialize(&mut serde_json::Serializer::with_formatter(out, TerminalSafe));
    written.expect("all keys are texts, and a vector takes everything");
}

/// Appends a value as one line.
pub fn append(out: &mut Vec<u8>, value: &impl Serialize) {
    append_value(out, value);
    out.push(b'\n');
}

/// Appends bytes as a text, with a replacement character for whatever is no UTF-8. Returns whether the text is exact.
#[inline]
fn append_text(out: &mut Vec<u8>, bytes: &[u8]) -> bool {
    // Unlike a search, a count is vectorised.
    if bytes.iter().filter(|byte| !matches!(byte, b' ' | b'!' | b'#'..=b'[' | b']'..=b'~')).count() == 0 {
        out.push(b'"');
        out.extend_from_slice(bytes);
        out.push(b'"');
        return true;
    }
    let exact = str::from_utf8(bytes);
    append_value(out, &exact.map_or_else(|_| String::from_utf8_lossy(bytes), Into::into));
    exact.is_ok()
}

fn append_base64(out: &mut Vec<u8>, bytes: &[u8]) {
    append_value(out, &format_args!("{}", Base64Display::new(bytes, &BASE64_STANDARD)));
}

/// Writes one object as a line, field by field. Its keys must need no escape.
pub struct Object<'a> {
    out: &'a mut Vec<u8>,
    is_empty: bool,
}

impl<'a> Object<'a> {
    pub fn begin(out: &'a mut Vec<u8>) -> Self {
        out.push(b'{');
        Self { out, is_empty: true }
    }

    pub fn end(self) {
        self.out.extend_from_slice(b"}\n");
    }

    #[inline]
    fn key(&mut self, name: &str, suffix: &str) -> &mut Vec<u8> {
        if !std::mem::take(&mut self.is_empty) {
            self.out.push(b',');
        }
        for piece in ["\"", name, suffix, "\":"] {
            self.out.extend_from_slice(piece.as_bytes());
        }
        self.out
    }

    #[inline]
    pub fn value(&mut self, name: &str, value: &impl Serialize) {
        append_value(self.key(name, ""), value);
    }

    /// Adds bytes as a text, or null. If they are no UTF-8, a second field has them exactly.
    #[inline]
    pub fn text(&mut self, name: &str, bytes: Option<&(impl AsRef<[u8]> + ?Sized)>) {
        match bytes.map(AsRef::as_ref) {
            None => self.value(name, &()),
            Some(bytes) if append_text(self.key(name, ""), bytes) => {}
            Some(bytes) => append_base64(self.key(name, "_base64"), bytes),
        }
    }

    /// Adds a list of such texts. If any is no UTF-8, a second list has all exactly.
    #[inline]
    pub fn texts(&mut self, name: &str, all: &[&[u8]]) {
        let mut are_exact = true;
        append_list(self.key(name, ""), all, |out, bytes| are_exact &= append_text(out, bytes));
        if !are_exact {
            append_list(self.key(name, "_base64"), all, append_base64);
        }
    }
}

#[inline]
fn append_list(out: &mut Vec<u8>, all: &[&[u8]], mut append: impl FnMut(&mut Vec<u8>, &[u8])) {
    out.push(b'[');
    for (at, bytes) in all.iter().enumerate() {
        if at > 0 {
            out.push(b',');
        }
        append(out, bytes);
    }
    out.push(b']');
}
