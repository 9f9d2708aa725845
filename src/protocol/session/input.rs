//! How much of a session's socket may be read. Most reads have no limit. But requests may be held, a listener may have a budget
//! for input, and a closed session may go on sending. What is not read stays in the kernel, and TCP stops the client.
//!
//! Under the budget, a session reserves its input up to the end of the last frame that has begun. So whoever reads on can finish.

use crate::collections::slots::Key;
use crate::state::Core;
use crate::state::sessions::{InputEnd, Link, Origin, READ_BYTES, Sessions, Stage};
use crate::wire::session;

/// A session whose requests are held is read until it has so many bytes.
const HELD_BYTES_MAX: usize = 64 << 10;
/// So many bytes need no reservation. So heartbeats and small packets never wait.
const UNRESERVED_BYTES: usize = 1 << 10;
/// So many bytes are read after the close, unless the other end closes, too. Linux lets a socket hold as many.
const LATE_BYTES_MAX: u64 = 4 << 20;

/// Returns how many bytes the next read of a rationed link may bring. With none, the link waits until it is marked again.
#[inline(never)]
pub(crate) fn allowed(core: &mut Core, key: Key) -> usize {
    let (Sessions { links, origins, .. }, now) = (&mut core.sessions, core.watch.moment().watched);
    let Some(link) = links.get_mut(key) else { return 0 };
    let mut bytes =
        if link.is_holding { HELD_BYTES_MAX.saturating_sub(link.input.len()) } else { READ_BYTES };
    if link.stage == Stage::Closing
        && link.late_bytes >= LATE_BYTES_MAX
        && link.input_end == InputEnd::Unknown
    {
        bytes = 0;
    }
    let port = origins.get_mut(link.origin).and_then(Origin::port).filter(|_| link.session.is_some());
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
        if bytes == 0
            && link.stage == Stage::Open
            && !link.is_holding
            && port.waiting.get(key.index()).is_none()
        {
            port.waiting.set(key.index(), (wanted(link), now));
        }
    }
    link.is_rationed =
        link.is_holding || link.stage == Stage::Closing || link.limits.input_budget_bytes.is_some();
    link.is_unread = bytes == 0;
    bytes.min(READ_BYTES)
}

/// Returns what a link must reserve before it is read on.
fn wanted(link: &Link) -> usize {
    Some(session::end_of_frames(link.input.bytes(), link.limits.payload_bytes_max))
        .filter(|end| *end > UNRESERVED_BYTES)
        .unwrap_or(0)
}

/// Follows a change of a link's input. What that frees goes to those who wait, to the smallest frames first.
pub(crate) fn reserve(core: &mut Core, key: Key) {
    let Sessions { links, origins, .. } = &mut core.sessions;
    let Some((link, budget)) =
        links.get_mut(key).and_then(|it| it.limits.input_budget_bytes.map(|max| (it, max)))
    else {
        return;
    };
    let Some(port) = origins.get_mut(link.origin).and_then(Origin::port) else { return };
    let (others, wanted, has) = (port.input_memory - link.reserved as u64, wanted(link), link.input.len());
    if others + wanted as u64 <= budget {
        link.reserved = wanted;
        port.waiting.remove(key.index());
    } else {
        link.reserved = if has > UNRESERVED_BYTES { link.reserved.min(has) } else { 0 };
    }
    port.input_memory = others + link.reserved as u64;
    while let Some(((wanted, _), index)) = port.waiting.first() {
        let next = &mut links[index];
        let memory = port.input_memory - next.reserved as u64 + wanted as u64;
        if memory > budget {
            break;
        }
        (port.input_memory, next.reserved) = (memory, wanted);
        port.waiting.remove(index);
        core.rotation.mark(next.lane);
    }
}

/// Drops a link's input. What follows is not read as frames.
pub(super) fn discard(core: &mut Core, key: Key) {
    let Some(link) = core.sessions.links.get_mut(key) else { return };
    link.session = None;
    link.input.clear(core.io.pool());
    reserve(core, key);
}
