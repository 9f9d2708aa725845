//! The admission extension by which a mesh node announces its largest record. The field `max_message` cannot carry
//! that, because it must be 0 in a mesh.

use super::bytes::HEAD_BYTES_MAX;

const LIMIT_EXTENSION: u8 = 4;

/// Returns the largest frame for a node with this limit on records (0: none). Any admission must fit.
pub(crate) fn frame_bytes_max(bytes_max: u32) -> u32 {
    if bytes_max == 0 { 0 } else { bytes_max.max(HEAD_BYTES_MAX as u32) }
}

/// Returns the extension, unless there is no limit.
pub fn announce(bytes_max: u32) -> Option<(u8, Box<[u8]>)> {
    (bytes_max != 0).then(|| (LIMIT_EXTENSION, bytes_max.to_be_bytes().into()))
}

/// Returns the announced limit, if there is a valid one.
pub(super) fn announced<'a>(mut extensions: impl Iterator<Item = (u8, &'a [u8])>) -> Option<u32> {
    let (_, bytes) = extensions.find(|(id, _)| *id == LIMIT_EXTENSION)?;
    bytes.try_into().ok().map(u32::from_be_bytes)
}
