//! The limits on the size and the parts of a record that the host sends.

use crate::collections::memory::has_room_for;
use crate::error::SendError;
use crate::state::connection::Connection;
use crate::wire::{PARTS_MAX, Record};

#[inline]
pub(in crate::protocol) fn size(record: &Record<'_>, parts: &[&[u8]]) -> usize {
    record.head_bytes() + parts.iter().map(|part| part.len()).sum::<usize>()
}

#[inline]
pub(in crate::protocol) fn check_size(connection: &Connection, bytes: usize) -> Result<(), SendError> {
    let bytes_max = connection.peer_bytes_max;
    if bytes > bytes_max as usize { Err(SendError::TooLarge { bytes, bytes_max }) } else { Ok(()) }
}

/// Refuses a large record if there is no memory for so many copies of it.
#[inline]
pub(in crate::protocol) fn check_memory(bytes: usize, copies: usize) -> Result<(), SendError> {
    /// With less, records for which the pool has a buffer would pay for the check.
    const CHECKED_FROM: usize = 16 << 20;
    let has_room = bytes < CHECKED_FROM || has_room_for(bytes, copies);
    if has_room { Ok(()) } else { Err(SendError::OutOfMemory) }
}

/// Refuses parts that no buffer could hold together. Parts may share their bytes, so on 32 bits the sum of their sizes
/// could overflow.
#[inline]
pub(in crate::protocol) fn check_addressable(parts: &[&[u8]]) -> Result<(), SendError> {
    let Ok(bytes_max) = u32::try_from(isize::MAX) else { return Ok(()) };
    let bytes = parts.iter().map(|part| part.len()).fold(0, usize::saturating_add);
    if bytes > bytes_max as usize { Err(SendError::TooLarge { bytes, bytes_max }) } else { Ok(()) }
}

#[inline]
pub(in crate::protocol) fn check_parts(parts: &[&[u8]], least: usize) -> Result<(), SendError> {
    match parts.len() {
        count if count < least => Err(SendError::NoParts),
        0..=PARTS_MAX => check_addressable(parts),
        parts => Err(SendError::TooManyParts { parts }),
    }
}
