//! A plain PUB may send topic and payload in one frame, which can be too long for a topic of a numbered channel. Such a frame
//! travels whole as the first part, under its first word.

use wakeful::{FILTER_BYTES_MAX, TOPIC_BYTES_MAX};

pub const SHORTENED: &str = "a first frame of over 255 bytes is published under its first word, \
    so longer filters on wakeful's side miss the record";
pub const STRIPPED: &str = "a topic is stripped, because it is the first word of a first part of over 255 bytes; \
    longer filters on wakeful's side, such as --subscribe, miss the record";

/// Returns the topic of a first frame that is too long to be one.
pub fn shortened(frame: &[u8]) -> Option<&[u8]> {
    let beginning = frame.get(..FILTER_BYTES_MAX).filter(|_| frame.len() > TOPIC_BYTES_MAX)?;
    beginning.split_inclusive(|byte| *byte == b' ').next()
}
