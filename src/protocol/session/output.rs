//! Queues and writes a session's output, and decides when its send queue is full.
//!
//! # Writing
//!
//! Most frames are [appended](append) to the queue, and the link joins the *flush list*, so that several frames share
//! one system call. Broadcasts and replaceable pushes may bypass the queue (`broadcast.rs`).
//! Under a strict turn budget, a [`Quota`] limits what one step writes, and the rest stays on the flush list.
//! `begin_pass` marks all entries of that list as old, which leaves them to [`flush_old`].
//!
//! # Backpressure
//!
//! A queue takes frames while it is shorter than `queue_bytes_max`. All queues of a listener also share a memory
//! budget, to which a waiting queue is [charged](charge). When clients that do not read have used that up, healthy
//! clients must still be served. So a queue then takes a frame in three cases:
//!
//! * It is empty.
//! * It has less than an equal part of the budget: 256 KiB, if 1,024 sessions share 256 MiB.
//! * It began to fill only when the budget was nearly used up, and the reserve for such queues has room. The reserve
//!   is an eighth on top of the budget.
//!
//! A full queue may still take a [small payload behind large ones](fits_behind_bulk), a
//! [replacement](fits_as_replacement), or a few replies, which are its *overdraft* (`calls.rs`).
//!
//! After a refused send, the host gets `Writable` once the queue has room and is at most half full.

use crate::clock::WatchTime;
use crate::collections::pool::Pool;
use crate::collections::slots::Key;
use crate::io::{self, Inbound, Quota};
use crate::rotation::Rotation;

use crate::state::Core;
use crate::state::events::{HostEvent, SessionNews};
use crate::state::sessions::{Group, InputEnd, SessionLink, Sessions, Stage, Unsent};
use crate::wire::session::websocket::WebSocket;
use crate::wire::session::{self, Kind, PING, PONG, Packet};

/// When this many links have joined the flush list, a `push` flushes them early. Each holds a buffer until then, so a larger
/// limit would exhaust the pool's spare buffers. With a smaller one, fewer frames share a write.
const UNFLUSHED_MAX: usize = 256;
/// The limit on unsent bytes in the kernel for a session that uses `push_latest`, unless the host has set one. Those
/// bytes cannot be replaced, so a larger limit gives a slow client older state. A smaller one needs more writes.
const LATEST_UNSENT_BYTES: u32 = 16 << 10;

/// What the caller of a flush has done with the link's entry on the flush list.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ListEntry {
    Popped,
    Untouched,
}

/// Lets `fill` append bytes to a link's queue, without checking for room. They are written with the next flush.
#[inline]
pub(super) fn append(core: &mut Core, key: Key, fill: impl FnOnce(Option<&mut WebSocket>, &mut Vec<u8>)) {
    if core.sessions.unflushed.new_entries() >= UNFLUSHED_MAX {
        flush_new(core, core.io.shared.quota());
    }
    let Some(link) = core.sessions.links.get_mut(key) else { return };
    let is_first = link.output.is_empty();
    fill(link.websocket.as_deref_mut(), link.output.tail(core.io.pool()));
    // A queue that had bytes already waits for a flush, or for the poller to report room.
    if is_first {
        if !std::mem::replace(&mut link.writing.is_unflushed, true) {
            core.sessions.unflushed.push(key);
        }
    } else if link.writing.full_since.is_some() || core.io.shared.is_strict() {
        charge(&mut core.sessions, key);
    }
}

/// Puts a link on the flush list, unless it is there already.
#[inline]
pub(crate) fn flush_soon(sessions: &mut Sessions, key: Key) {
    let Some(link) = sessions.links.get_mut(key) else { return };
    if !std::mem::replace(&mut link.writing.is_unflushed, true) {
        sessions.unflushed.push(key);
    }
}

/// Appends a frame, without checking for room. Over WebSocket, clients expect exactly one frame in each message.
#[inline]
pub(super) fn queue(core: &mut Core, key: Key, kind: Kind, packet: &Packet<'_>) {
    append(core, key, |websocket, out| match websocket {
        None => session::emit(kind, packet, out),
        websocket => emit_message(websocket, kind, packet, out),
    });
}

/// Appends a ping, pong or closing notice, without checking for room.
pub(super) fn queue_control(core: &mut Core, key: Key, name: &str, payload: &[u8]) {
    append(core, key, |websocket, out| {
        emit_message(websocket, Kind::Control, &Packet::new(name, payload), out);
    });
}

#[inline(never)]
fn emit_message(websocket: Option<&mut WebSocket>, kind: Kind, packet: &Packet<'_>, out: &mut Vec<u8>) {
    let Some(websocket) = websocket else { return session::emit(kind, packet, out) };
    websocket.emit(session::frame_bytes(kind, packet), out, |out| session::emit(kind, packet, out));
}

/// Writes `frame`, or else the front of the queue, up to the bytes of one step. Returns how many bytes the socket has
/// taken, or `None` if the connection has ended.
#[inline(always)]
pub(super) fn write(link: &mut SessionLink, frame: Option<&[u8]>, io: &mut io::Shared) -> Option<usize> {
    if link.writing.unsent == Unsent::ToBeLimited {
        link.writing.unsent = Unsent::Limited;
        link.stream.limit_unsent(LATEST_UNSENT_BYTES);
    }
    let bytes = frame.unwrap_or_else(|| link.output.front(&mut io.pool));
    let written = link.stream.write(&bytes[..bytes.len().min(io.step_bytes)]);
    io.count_write(written.unwrap_or(0));
    written
}

/// Returns whether a link with `queued` bytes in its queue takes another frame. The frame's size does not matter, so a
/// payload that is larger than `queue_bytes_max` can be sent too.
#[inline]
pub(super) fn fits(link: &SessionLink, group: &Group, queued: usize) -> bool {
    fits_with_memory(link, group, queued, link.writing.memory)
}

/// Returns whether a full queue still takes a small payload, so that a download cannot keep other packets out. Only the
/// bytes behind the last large payload count, against both the queue's limit and the budget.
#[cold]
pub(super) fn fits_behind_bulk(link: &SessionLink, group: &Group, payload_bytes: usize) -> bool {
    let queued = link.output.len_for(payload_bytes);
    queued < link.output.len() && fits_with_memory(link, group, queued, 0)
}

/// Applies the module's rules of backpressure to a queue that counts as `queued` bytes in `memory` bytes of buffers.
#[inline]
fn fits_with_memory(link: &SessionLink, group: &Group, queued: usize, memory: u64) -> bool {
    let is_within_budget = || {
        let budget = link.limits.queue_budget();
        // Early sessions keep the larger parts that they got when there were fewer, so the parts add up to more than
        // the budget. To bound the sum, they shrink to nothing as it goes from two budgets to three.
        let divisible = (3 * budget).saturating_sub(group.queue_memory).min(budget);
        let is_below_equal_part = || memory.max(queued as u64) * u64::from(group.open) < divisible;
        group.queue_memory < budget || is_below_equal_part() || fits_in_reserve(link, group)
    };
    link.takes_frames()
        && (queued == 0 || (queued < link.limits.queue_bytes_max as usize && is_within_budget()))
}

/// Returns whether a queue may grow into its listener's reserve. `may_use_reserve` is valid only for a charged queue.
#[inline]
fn fits_in_reserve(link: &SessionLink, group: &Group) -> bool {
    link.writing.memory > 0
        && link.writing.may_use_reserve
        && group.reserve_memory < link.limits.queue_reserve()
}

/// Returns whether an open session's queue takes another frame. A full queue is flushed first.
#[inline]
pub(super) fn has_room(core: &mut Core, key: Key) -> bool {
    let is_empty = |link: &SessionLink| link.takes_frames() && link.output.is_empty();
    core.sessions.links.get(key).is_some_and(is_empty) || make_room(core, key)
}

#[inline(never)]
fn make_room(core: &mut Core, key: Key) -> bool {
    let fits = |core: &mut Core| {
        core.sessions.open(key).is_some_and(|(link, group)| fits(link, group, link.output.len()))
    };
    if fits(core) {
        return true;
    }
    flush(core, key);
    fits(core)
}

/// Returns whether a full queue takes `packet` because it replaces a queued push: either the new frame is no larger
/// than the old one with its WebSocket header, or the queue has room without the old one.
pub(super) fn fits_as_replacement(sessions: &mut Sessions, key: Key, packet: &Packet<'_>) -> bool {
    let Some((link, group)) = sessions.open(key).filter(|(link, _)| link.takes_frames()) else {
        return false;
    };
    link.output.find_latest(packet.name()).is_some_and(|old| {
        session::frame_bytes(Kind::Send, packet) <= old.bytes
            || fits(link, group, link.output.len() - old.bytes)
    })
}

/// Queues the ping of a heartbeat, and any pongs that are owed.
pub(super) fn ping(core: &mut Core, key: Key) {
    // With a ping behind it, the acceptance of a WebSocket upgrade could no longer be replaced by an HTTP refusal.
    if withholds_upgrade_response(core, key) {
        return;
    }
    send_owed_pongs(core, key);
    let has_room = has_room(core, key);
    let Some((link, _)) = core.sessions.open(key) else { return };
    // The first unanswered ping fixes the peer's time for reading up to it. If later pings did, steady pushes would
    // extend a dead peer's time.
    if link.open().is_some_and(|open| open.unanswered_pings == 0) {
        link.begin_silence();
    }
    if let Some(open) = link.open_mut() {
        open.unanswered_pings += 1;
    }
    // Even a full queue must contain one ping, or a client that only answers pings would seem silent.
    if has_room || !link.output.has_queued_ping() {
        link.progress.stopwatch.note_heartbeat(core.watch.moment().now);
        queue_ping(core, key);
    }
}

#[cold]
pub(super) fn queue_ping(core: &mut Core, key: Key) {
    let link = &mut core.sessions.links[key.index()];
    link.output.note_ping();
    link.progress.stopwatch.note_ping();
    queue_control(core, key, PING, &[]);
}

/// Answers a ping. If the queue is full, the pong is only counted and sent later, so a peer that pings and never reads
/// cannot grow the queue. Meanwhile the queued frames show the peer that this end is alive.
pub(super) fn pong(core: &mut Core, key: Key) {
    if let Some(open) = core.sessions.links.get_mut(key).and_then(SessionLink::open_mut) {
        open.pongs_owed = open.pongs_owed.saturating_add(1);
    }
    send_owed_pongs(core, key);
}

fn send_owed_pongs(core: &mut Core, key: Key) {
    let owes = |link: &SessionLink| link.open().is_some_and(|open| open.pongs_owed > 0);
    while core.sessions.links.get(key).is_some_and(owes) && has_room(core, key) {
        if let Some(open) = core.sessions.links[key.index()].open_mut() {
            open.pongs_owed -= 1;
        }
        queue_control(core, key, PONG, &[]);
    }
}

/// Answers the newest WebSocket Ping frame, if the queue has room. This is not the session's heartbeat.
pub(crate) fn websocket_pong(core: &mut Core, key: Key) {
    if has_room(core, key) {
        append_control(core, key, WebSocket::emit_pong);
    }
}

/// Appends a WebSocket control frame. The link must be a WebSocket.
pub(super) fn append_control(core: &mut Core, key: Key, emit: fn(&mut WebSocket, &mut Vec<u8>)) {
    append(core, key, |websocket, out| {
        if let Some(websocket) = websocket {
            emit(websocket, out);
        }
    });
}

/// Updates what a queue counts against its listener's budget: its memory while it waits for a full socket or on the
/// flush list, and otherwise nothing.
///
/// Joining the flush list does not call this. A queue is first charged when its socket is full, or when it grows by a
/// shared push that is not gathered, or under a strict budget. So a single frame that only waits for its flush is not counted.
#[inline(never)]
pub(super) fn charge(sessions: &mut Sessions, key: Key) {
    let Some(link) = sessions.links.get_mut(key) else { return };
    let memory = if link.writing.full_since.is_some() || link.writing.is_unflushed {
        link.output.memory() as u64
    } else {
        0
    };
    if let Some(group) = sessions.groups.get_mut(link.group) {
        link.charge(group, memory);
    }
}

/// Flushes the links that have joined the flush list since the last flush, as far as `quota` allows. The others are
/// left to [`flush_old`].
#[inline]
pub(crate) fn flush_new(core: &mut Core, quota: Quota) {
    while core.io.shared.allows(quota) {
        let Some(key) = core.sessions.unflushed.pop_new() else { break };
        flush_listed(core, key);
    }
    core.sessions.unflushed.begin_pass();
}

/// Flushes the links on the flush list, oldest first, as far as `quota` allows.
pub(crate) fn flush_old(core: &mut Core, quota: Quota) {
    loop {
        // A link that the last flush has listed again becomes old too.
        core.sessions.unflushed.begin_pass();
        if !core.io.shared.allows(quota) {
            return;
        }
        let Some(key) = core.sessions.unflushed.pop() else { return };
        note_deferred_write(core, key);
        flush_listed(core, key);
    }
}

/// Notes that a strict budget has delayed a link's output until now. A stop then gives the peer time to read it.
pub(super) fn note_deferred_write(core: &mut Core, key: Key) {
    let Some(link) = core.sessions.links.get_mut(key) else { return };
    if core.io.shared.is_strict() && !link.output.is_empty() {
        link.writing.deferred_write_at = Some(core.watch.moment().now);
    }
}

#[inline]
fn flush_listed(core: &mut Core, key: Key) {
    // A visit uses quota even if it writes nothing, so that a long list cannot make a long step.
    core.io.shared.count_work(io::VISIT_BYTES);
    write_queue(core, key, ListEntry::Popped);
}

/// Writes a link's queue until it is empty, the socket is full, or the quota of one step is used. The poller reports
/// when a full socket has room again.
#[inline(never)]
pub(super) fn flush(core: &mut Core, key: Key) {
    write_queue(core, key, ListEntry::Untouched);
}

#[inline(always)]
fn write_queue(core: &mut Core, key: Key, entry: ListEntry) {
    // The test of `events` only saves time. A withheld link is listed again when `Opened` is delivered.
    let is_withheld = !core.events.is_empty() && withholds_upgrade_response(core, key);
    let Some(link) = core.sessions.links.get_mut(key) else { return };
    if entry == ListEntry::Popped {
        link.writing.is_unflushed = false;
    }
    if link.output.is_empty() || is_withheld {
        return;
    }
    let quota = core.io.shared.quota();
    let now = core.watch.moment().watched;
    // Most queues need one write, so the first stays outside the loop in `write_more`.
    let has_written = write_front(link, &mut core.io.shared, &mut core.rotation, now);
    if has_written && !link.output.is_empty() {
        let is_out_of_quota = write_more(link, &mut core.io.shared, quota, &mut core.rotation, now);
        // The poller will not report a socket that was never full, so the link must be on the flush list.
        if is_out_of_quota && !std::mem::replace(&mut link.writing.is_unflushed, true) {
            core.sessions.unflushed.push(key);
        }
    }
    // A close or a drain waits for the last write, and the host or an overdraft waits for room. A session that holds
    // requests for lack of room always has an overdraft.
    let is_flush_awaited =
        link.open().is_none_or(|open| open.notice.is_some() || open.wants_room || open.overdraft > 0);
    if is_flush_awaited || link.writing.full_since.is_some() || link.writing.memory > 0 {
        note_flushed(core, key);
    }
}

/// Returns whether the acceptance of a WebSocket upgrade must stay in the queue. It stays until the host has taken
/// `Opened`, because the host may refuse the client there, and an HTTP error then replaces the acceptance.
#[cold]
pub(super) fn withholds_upgrade_response(core: &Core, key: Key) -> bool {
    core.sessions.links.get(key).is_some_and(|link| {
        link.is_websocket_server() && link.output.has_written_nothing() && core.awaits_event(link.account)
    })
}

/// Writes once. Returns whether the socket has taken anything.
#[inline(always)]
fn write_front(
    link: &mut SessionLink,
    io: &mut io::Shared,
    rotation: &mut Rotation<Inbound>,
    now: WatchTime,
) -> bool {
    match write(link, None, io) {
        None => note_broken(link, rotation, &mut io.pool),
        Some(0) => {
            link.writing.full_since.get_or_insert(now);
            // TLS may already have encrypted the start of the first frame, which must then not be replaced.
            if link.stream.has_output() {
                link.output.pin_first();
            }
        }
        Some(written) => {
            link.writing.full_since = None;
            link.output.consume(written, &mut io.pool);
            return true;
        }
    }
    false
}

/// Keeps writing while the quota lasts. Returns whether output is left only because the quota is used up.
#[inline(never)]
fn write_more(
    link: &mut SessionLink,
    io: &mut io::Shared,
    quota: Quota,
    rotation: &mut Rotation<Inbound>,
    now: WatchTime,
) -> bool {
    while !link.output.is_empty() && io.allows(quota) {
        if !write_front(link, io, rotation, now) {
            return false;
        }
    }
    !link.output.is_empty()
}

/// Drops the queue after a failed write. The session ends only when its input is read, because that may still have
/// packets and the peer's closing notice.
#[cold]
fn note_broken(link: &mut SessionLink, rotation: &mut Rotation<Inbound>, pool: &mut Pool) {
    link.reading.end = link.reading.end.max(InputEnd::Reported);
    rotation.note_readable(link.socket);
    link.writing.full_since = None;
    link.output.clear(pool);
}

/// The slow path after a flush: advances a close, updates the budget, and resumes whatever has waited for room.
#[inline(never)]
fn note_flushed(core: &mut Core, key: Key) {
    let moment = core.watch.moment();
    let Some(link) = core.sessions.links.get_mut(key) else { return };
    if link.linger().is_some() && link.output.is_empty() {
        // The peer could not read the last frame before now, so its silence counts from here.
        link.note_last_write(moment.watched);
    }
    let is_shut_down = shut_down_if_flushed(link);
    let have_both_closed = is_shut_down && link.is_over();
    // A queue begins in a large spare buffer, so that it need not grow. But the budget counts capacity, so once half of
    // the budget is used, a queue shrinks before it is first charged.
    let is_budget_half_used = |group: &Group| group.queue_memory > group.limits.queue_budget() / 2;
    if link.writing.memory == 0 && core.sessions.groups.get(link.group).is_some_and(is_budget_half_used) {
        link.output.shrink(core.io.pool());
    }
    if link.writing.full_since.is_some() || link.writing.memory > 0 {
        charge(&mut core.sessions, key);
    }
    // Callers go on using the link after a flush, so its removal is left to the timer.
    if have_both_closed {
        core.sessions.set_link_timer(key, moment.now);
    }
    resume_if_room(core, key);
}

/// If a session's queue has room again, resumes its held requests and tells a waiting host.
fn resume_if_room(core: &mut Core, key: Key) {
    let Some((link, group)) = core.sessions.open(key) else { return };
    if !fits(link, group, link.output.len()) {
        return;
    }
    let Stage::Open(open) = &mut link.stage else { return };
    open.overdraft = 0;
    if open.is_holding {
        core.rotation.note_readable(link.socket);
    }
    // Hysteresis: without the wait for half a queue, the host could get one event for each frame.
    if open.wants_room && link.output.len() <= link.limits.queue_bytes_max as usize / 2 {
        open.wants_room = false;
        if let Some(session) = link.session.clone() {
            core.emit(HostEvent::Session(SessionNews::Writable(session)));
        }
    }
}

/// Shuts down the socket's writing half if the link's last frame is written. Returns whether that half is shut down.
#[inline]
pub(super) fn shut_down_if_flushed(link: &mut SessionLink) -> bool {
    // A link lingers from when its last frame is queued: at its close, or at a drain's notice while it is still open.
    let has_written_last_frame = link.linger().is_some() && link.output.is_empty();
    // A browser drops its unsent messages when the connection ends. So in a drain, an accepted WebSocket keeps both
    // halves until its session closes.
    let is_done = has_written_last_frame && (link.is_closing() || !link.is_websocket_server());
    if is_done {
        link.stream.end_writing();
    }
    is_done
}
