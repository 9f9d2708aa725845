//! Makes the text of strangers safe for a terminal.

/// Returns true for a character that can move the cursor, change the order of a line, or hide in it. The joiners and
/// variation selectors are safe, because scripts and emoji need them.
pub fn is_unsafe(char: char) -> bool {
    char.is_control()
        || matches!(char,
            '\u{ad}' | '\u{61c}' | '\u{180e}' | '\u{200b}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}'
            | '\u{2060}'..='\u{206f}' | '\u{feff}' | '\u{fff9}'..='\u{fffb}' | '\u{fffe}' | '\u{ffff}'
            | '\u{e0000}'..='\u{e007f}')
}

/// Replaces each unsafe character of one line by a dot.
pub fn printable(text: &str) -> String {
    text.replace(is_unsafe, "·")
}

/// Does the same for any bytes, and keeps line ends and tabs.
pub fn printable_lines(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).replace(|char| is_unsafe(char) && !matches!(char, '\n' | '\t'), "·")
}

/// Appends each part with `end` behind it. A terminal gets them printable, and a pipe or a file gets every byte.
pub fn append_parts(out: &mut Vec<u8>, parts: &[&[u8]], end: &[u8], is_terminal: bool) {
    let start = out.len();
    for part in parts {
        out.extend_from_slice(part);
        out.extend_from_slice(end);
    }
    if is_terminal {
        let shown = printable_lines(&out[start..]);
        out.splice(start.., shown.into_bytes());
    }
}
