//! How much of a session's socket may be read. Most reads have no limit. But requests may be held, a listener may have a budget
//! for input, and a closed session may go on sending. What is not read stays in the kernel, and TCP stops the client.
//!
//! Under the budget, a session reserves its input up to the end of the last frame that has begun. So whoever reads on can finish.
//! One that waits keeps only the memory of its whole frames, which needs no other session to come back.

use crate::collections::slots::Key;
use crate::state::Core;
use crate::state::sessions::{Group, InputEnd, READ_BYTES, Sessions, Stage};
use crate::wire::session;

/// A session whose requests are held is read until it has so many bytes.
const HELD_BYTES_MAX: usize = 64 << 10;
/// So many bytes need no reservation. So heartbeats and small packets never wait.
const UNRESERVED_BYTES: usize = 1 << 10;
/// So many bytes are read after the close, unless the other end closes, too. Linux lets a socket hold as many.
const LATE_BYTES_MAX: u64 = 4 << 20;

/// Returns how many bytes the next read of a rationed link may bring. With none, the link waits until it is noted as readable again.
#[inline(never)]
pub(crate) fn allowed(core: &mut Core, key: Key) -> usize {
    let Sessions { links, groups, closes_at, .. } = &mut core.sessions;
    let Some(link) = links.get_mut(key) else { return 0 };
    let mut bytes =
        if link.is_holding { HELD_BYTES_MAX.saturating_sub(link.input.len()) } else { READ_BYTES };
    let has_flooded = link.stage == Stage::Closing && link.late_bytes >= LATE_BYTES_MAX;
    // An engine that stops has nobody else to serve, and waits for the close behind the flood.
    if has_flooded && link.input_end == InputEnd::Unknown && closes_at.is_none() {
        bytes = 0;
    }
    let port = groups.get_mut(link.group).and_then(Group::port).filter(|_| link.session.is_some());
    if let Some((port, budget)) = port.zip(link.limits.input_budget_bytes) {
        let one_read =
            UNRESERVED_BYTES + READ_BYTES + session::frame_bytes_max(link.limits.payload_bytes_max);
        let room = (link.reserved + UNRESERVED_BYTES).saturating_sub(link.input.len());
        if port.input_memory + one_read as u64 > budget {
            bytes = bytes.min(room);
        }
        if bytes == 0 && link.stage == Stage::Closing && room == 0 {
            discard(core, key);
            return allowed(core, key);
        }
    }
    link.is_rationed =
        link.is_holding || link.stage == Stage::Closing || link.limits.input_budget_bytes.is_some();
    link.is_unread = bytes == 0;
    bytes.min(READ_BYTES)
}

/// Follows a change of a link's input, of which so many bytes were `used`. What is free goes to the smallest frames first, and
/// before them to connections that have ended, which need it only for a moment. One of these may exceed the budget.
pub(crate) fn reserve(core: &mut Core, key: Key, used: usize) {
    let Sessions { links, groups, .. } = &mut core.sessions;
    let Some((link, budget)) =
        links.get_mut(key).and_then(|it| it.limits.input_budget_bytes.map(|max| (it, max)))
    else {
        return;
    };
    let Some(port) = groups.get_mut(link.group).and_then(Group::port) else { return };
    let (whole, end) = session::ends_of_frames(link.input.bytes(), link.limits.payload_bytes_max);
    let (kept, others) = (link.reserved.saturating_sub(used), port.input_memory - link.reserved as u64);
    link.wanted = if end > UNRESERVED_BYTES { end } else { 0 };
    if link.wanted <= kept {
        link.reserved = link.wanted;
        port.waiting.remove(key.index());
    } else {
        link.reserved = kept.min(whole);
        let since = port.waiting.get(key.index()).map_or(core.watch.moment().watched, |(_, since)| since);
        let is_brief = link.input_end != InputEnd::Unknown && !link.is_holding;
        port.waiting.set(key.index(), (if is_brief { 0 } else { link.wanted }, since));
    }
    port.input_memory = others + link.reserved as u64;
    while let Some(((rank, _), index)) = port.waiting.first() {
        let next = &mut links[index];
        let memory = port.input_memory - next.reserved as u64 + next.wanted as u64;
        if memory > budget && (rank > 0 || port.input_memory > budget) {
            break;
        }
        (port.input_memory, next.reserved) = (memory, next.wanted);
        port.waiting.remove(index);
        core.rotation.note_readable(next.socket);
    }
}

/// Drops a link's input. What follows is not read as frames, so any of it is a sign of life.
pub(super) fn discard(core: &mut Core, key: Key) {
    let Some(link) = core.sessions.links.get_mut(key) else { return };
    (link.session, link.progress.pong_at) = (None, None);
    link.input.clear(core.io.pool());
    reserve(core, key, 0);
}
