//! How much of a session's socket may be read. Most reads have no limit. But requests may be held, a listener may have a budget
//! for input, and a closed session may go on sending. What is not read stays in the kernel, and TCP stops the client.
//!
//! Under the budget, a session reserves its input up to the end of the last frame that has begun. So whoever reads on can finish.
//! One that waits keeps only the memory of its whole frames, which needs no other session to come back.

use crate::clock::WatchTime;
use crate::collections::pool::Pool;
use crate::collections::slots::Key;
use crate::io::Inbound;
use crate::rotation::Rotation;
use crate::state::Core;
use crate::state::sessions::{Group, InputEnd, READ_BYTES, Reading, SessionLink, Sessions, Stage};
use crate::wire::session;

/// A session whose requests are held is read until it has so many bytes.
const HELD_BYTES_MAX: usize = 64 << 10;
/// So many bytes need no reservation. So heartbeats and small packets never wait.
const UNRESERVED_BYTES: usize = 1 << 10;
/// So many bytes are read after the close, unless the other end closes, too. Linux lets a socket hold as many.
const LATE_BYTES_MAX: u64 = 4 << 20;

/// Returns how many bytes the next read of a rationed link may bring. With none, the link waits until it is noted as readable again.
#[inline(never)]
pub(crate) fn read_limit(core: &mut Core, key: Key) -> usize {
    let Sessions { links, groups, closes_at, .. } = &mut core.sessions;
    let Some(link) = links.get_mut(key) else { return 0 };
    let is_holding = link.is_holding();
    let mut bytes = if is_holding { HELD_BYTES_MAX.saturating_sub(link.input.len()) } else { READ_BYTES };
    let has_flooded = matches!(link.stage, Stage::Closing(linger) if linger.late_bytes >= LATE_BYTES_MAX);
    // An engine that stops has nobody else to serve, and waits for the close behind the flood.
    if has_flooded && link.reading.end == InputEnd::Unknown && closes_at.is_none() {
        bytes = 0;
    }
    let port = groups.get_mut(link.group).and_then(Group::port).filter(|_| link.session.is_some());
    if let Some((port, budget)) = port.zip(link.limits.input_budget_bytes) {
        let one_read =
            UNRESERVED_BYTES + READ_BYTES + session::frame_bytes_max(link.limits.payload_bytes_max);
        let room = (link.reading.reserved + UNRESERVED_BYTES).saturating_sub(link.input.len());
        if port.input_memory + one_read as u64 > budget {
            bytes = bytes.min(room);
        }
        if bytes == 0 && link.is_closing() && room == 0 {
            discard(core, key);
            return read_limit(core, key);
        }
    }
    link.reading.is_throttled = is_holding || link.is_closing() || link.limits.input_budget_bytes.is_some();
    link.reading.is_stopped = bytes == 0;
    // The socket will seem empty, but a stopped read reaches no watermark.
    link.reading.watermark.take_if(|_| bytes == 0);
    bytes.min(READ_BYTES)
}

/// Follows a change of a link's input, of which so many bytes were `used`. What is free goes to the smallest frames first, and
/// before them to connections that have ended, which need it only for a moment. One of these may exceed the budget. But
/// when a whole budget has overtaken the frame that has waited longest, that one is next.
pub(crate) fn update_reservation(core: &mut Core, key: Key, used: usize) {
    let Sessions { links, groups, .. } = &mut core.sessions;
    let Some((link, budget)) =
        links.get_mut(key).and_then(|it| it.limits.input_budget_bytes.map(|max| (it, max)))
    else {
        return;
    };
    let Some(port) = groups.get_mut(link.group).and_then(Group::port) else { return };
    let (whole, end) = session::ends_of_frames(link.input.bytes(), link.limits.payload_bytes_max);
    let (kept, others) =
        (link.reading.reserved.saturating_sub(used), port.input_memory - link.reading.reserved as u64);
    link.reading.wanted = if end > UNRESERVED_BYTES { end } else { 0 };
    if link.reading.wanted <= kept {
        link.reading.reserved = link.reading.wanted;
        port.smallest.remove(key.index());
        port.oldest.remove(key.index());
    } else {
        link.reading.reserved = kept.min(whole);
        let since = port.oldest.get(key.index()).unwrap_or(port.next_ticket);
        port.next_ticket += 1;
        let is_brief = link.reading.end != InputEnd::Unknown && !link.is_holding();
        port.oldest.set(key.index(), since);
        port.smallest.set(key.index(), (if is_brief { 0 } else { link.reading.wanted }, since));
    }
    port.input_memory = others + link.reading.reserved as u64;
    while let Some((((rank, _), smallest), (_, oldest))) = port.smallest.first().zip(port.oldest.first()) {
        let index = if rank > 0 && port.overtaken_bytes >= budget { oldest } else { smallest };
        let next = &mut links[index];
        let memory = port.input_memory - next.reading.reserved as u64 + next.reading.wanted as u64;
        if memory > budget && (rank > 0 || port.input_memory > budget) {
            break;
        }
        (port.input_memory, next.reading.reserved) = (memory, next.reading.wanted);
        port.overtaken_bytes =
            if index == oldest { 0 } else { port.overtaken_bytes + next.reading.wanted as u64 };
        port.smallest.remove(index);
        port.oldest.remove(index);
        core.rotation.note_readable(next.socket);
    }
}

/// Drops a link's input. What follows is not read as frames, so any of it is a sign of life.
pub(super) fn discard(core: &mut Core, key: Key) {
    let Some(link) = core.sessions.links.get_mut(key) else { return };
    (link.session, link.progress.pong_at) = (None, None);
    link.input.clear(core.io.pool());
    update_reservation(core, key, 0);
}

/// Returns whether the host has had all that had arrived at the first call for this `deadline`.
pub(super) fn has_handled_to_watermark(
    link: &mut SessionLink,
    rotation: &mut Rotation<Inbound>,
    deadline: WatchTime,
) -> bool {
    let Reading { watermark, watermark_deadline, is_stopped, .. } = &mut link.reading;
    watermark.take_if(|_| *watermark_deadline != deadline);
    *watermark_deadline = deadline;
    let is_handled = !*is_stopped && rotation.has_read(link.account, watermark);
    watermark.take_if(|_| is_handled).is_some()
}

/// Returns the same, unless the last two watermarks have brought so much that the socket may have been full. Then another follows.
/// One small watermark shows nothing: a kernel frees its memory in large pieces, so the last bytes of one can keep a socket full.
pub(super) fn has_handled_backlog(
    link: &mut SessionLink,
    rotation: &mut Rotation<Inbound>,
    deadline: WatchTime,
) -> bool {
    if !has_handled_to_watermark(link, rotation, deadline) {
        return false;
    }
    let ([before, last], position) = (link.reading.watermark_positions, link.stream.position());
    link.reading.watermark_positions = [last, position];
    position - before < link.stream.full_bytes() as u64
}

/// Reads once towards a watermark, if the link has requests that may time out. Of any other link it reads only a first byte, which
/// shows whether its input needs the handler.
pub(crate) fn read_ahead(core: &mut Core, index: u32) {
    let link = &mut core.sessions.links[index];
    let is_asking =
        link.open().is_some_and(|open| open.has_sent_request) && core.sessions.requests.has_any(index);
    let bytes = if is_asking && !link.is_full() { READ_BYTES } else { link.input.is_empty().into() };
    if bytes == 0 {
        core.rotation.leave_to_shares();
    } else if read_into_input(
        link,
        &mut [0; READ_BYTES][..bytes],
        core.watch.moment().watched,
        core.io.pool(),
    ) {
        link.scan(&core.sessions.requests);
        core.rotation.note_unknown_sender();
    } else if core.rotation.emptied() {
        link.stream.clear_watermark();
    }
}

/// Reads once, and handles nothing. Returns whether bytes have come. A later read finds the end of the input again.
pub(super) fn read_into_input(
    link: &mut SessionLink,
    scratch: &mut [u8],
    now: WatchTime,
    pool: &mut Pool,
) -> bool {
    let Some(bytes @ 1..) = link.stream.read(scratch) else { return false };
    let range = link.decode(&mut scratch[..bytes], now);
    link.input.append(&scratch[range], pool);
    true
}
