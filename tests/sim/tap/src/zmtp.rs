//! The frames of ZMTP 3 (ZeroMQ RFC 37). This shares no code with the engine.

pub const GREETING_BYTES: usize = 64;
pub const MORE: u8 = 1;
pub const LONG: u8 = 2;
pub const COMMAND: u8 = 4;

/// What the bytes behind a greeting begin with.
pub enum Item<'a> {
    Command(&'a [u8]),
    /// Its frames, without the commands between them.
    Message(Vec<&'a [u8]>),
}

/// Returns the first item and its size, if it is whole.
pub fn next(bytes: &[u8]) -> Option<(Item<'_>, usize)> {
    let (mut frames, mut rest) = (Vec::new(), bytes);
    loop {
        let (&flags, after) = rest.split_first()?;
        let (length, after) = after.split_at_checked(if flags & LONG == 0 { 1 } else { 8 })?;
        let length = length.iter().fold(0, |length, byte| length << 8 | usize::from(*byte));
        let frame;
        (frame, rest) = after.split_at_checked(length)?;
        if flags & COMMAND == 0 {
            frames.push(frame);
            if flags & MORE == 0 {
                return Some((Item::Message(frames), bytes.len() - rest.len()));
            }
        } else if frames.is_empty() {
            return Some((Item::Command(frame), bytes.len() - rest.len()));
        }
    }
}

/// Appends a frame. `flags` may ask for the long form of a short length.
pub fn put(out: &mut Vec<u8>, flags: u8, frame: &[u8]) {
    match u8::try_from(frame.len()) {
        Ok(length) if flags & LONG == 0 => out.extend([flags, length]),
        _ => {
            out.push(flags | LONG);
            out.extend((frame.len() as u64).to_be_bytes());
        }
    }
    out.extend_from_slice(frame);
}
