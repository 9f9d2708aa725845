//! The bytes on their way to a session's socket.

use crate::clock::WatchTime;
use crate::collections::pool::Pool;
use crate::collections::slots::Key;
use crate::io::{self, Inbound, Quota};
use crate::rotation::Rotation;

use crate::state::Core;
use crate::state::events::{HostEvent, SessionNews};
use crate::state::sessions::{Group, InputEnd, SessionLink, Sessions, Stage, Unsent};
use crate::wire::session::websocket::{self, WebSocket};
use crate::wire::session::{self, Kind, PING, PONG, Packet};

/// At most this many sessions wait for the next flush, so that the spare buffers suffice.
const UNFLUSHED_MAX: usize = 256;
/// What the kernel may hold unsent of a session with replaceable pushes. Nothing there can be replaced.
const LATEST_UNSENT_BYTES: u32 = 16 << 10;

/// Appends bytes, whatever the size of the queue. They leave with the next flush.
#[inline]
pub(super) fn append(core: &mut Core, key: Key, fill: impl FnOnce(Option<&mut WebSocket>, &mut Vec<u8>)) {
    if core.sessions.unflushed.new_entries() >= UNFLUSHED_MAX {
        flush_new(core, core.io.shared.quota());
    }
    let Some(link) = core.sessions.links.get_mut(key) else { return };
    let is_first = link.output.is_empty();
    fill(link.websocket.as_deref_mut(), link.output.tail(core.io.pool()));
    if is_first {
        if !std::mem::replace(&mut link.writing.is_unflushed, true) {
            core.sessions.unflushed.push(key);
        }
    } else if link.writing.full_since.is_some() || core.io.shared.is_strict() {
        charge(&mut core.sessions, key);
    }
}

/// Lists a session for the next flush.
#[inline]
pub(crate) fn flush_soon(sessions: &mut Sessions, key: Key) {
    if sessions
        .links
        .get_mut(key)
        .is_some_and(|link| !std::mem::replace(&mut link.writing.is_unflushed, true))
    {
        sessions.unflushed.push(key);
    }
}

/// Appends a frame. Over WebSocket it is one message, which is what existing clients need.
#[inline]
pub(super) fn queue(core: &mut Core, key: Key, kind: Kind, packet: &Packet<'_>) {
    append(core, key, |websocket, out| match websocket {
        None => session::emit(kind, packet, out),
        websocket => emit_message(websocket, kind, packet, out),
    });
}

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

/// A push that is encoded once, when the first session takes it.
pub(super) struct SharedPush<'a> {
    pub(super) packet: &'a Packet<'a>,
    /// A WebSocket server's header, and from `frame_at` on the frame.
    bytes: Vec<u8>,
    frame_at: usize,
    /// A WebSocket client masks each message anew.
    masked: Vec<u8>,
    /// How much the call may write.
    quota: Quota,
}

impl<'a> SharedPush<'a> {
    pub(super) fn new(packet: &'a Packet<'a>, core: &Core) -> Self {
        // Otherwise the first sessions of each call would go before those that wait for a strict budget.
        let quota = if core.sessions.unflushed.is_in_pass() { Quota::NONE } else { core.io.shared.quota() };
        Self { packet, bytes: Vec::new(), frame_at: 0, masked: Vec::new(), quota }
    }

    fn bytes_for(&mut self, websocket: Option<&mut WebSocket>, pool: &mut Pool) -> &[u8] {
        if self.bytes.is_empty() {
            self.bytes = pool.take();
            websocket::emit_server_header(session::frame_bytes(Kind::Send, self.packet), &mut self.bytes);
            self.frame_at = self.bytes.len();
            session::emit(Kind::Send, self.packet, &mut self.bytes);
        }
        let frame = &self.bytes[self.frame_at..];
        match websocket {
            None => frame,
            Some(websocket) if websocket.is_client() => {
                if self.masked.capacity() == 0 {
                    self.masked = pool.take();
                }
                self.masked.clear();
                websocket.emit(frame.len(), &mut self.masked, |out| out.extend_from_slice(frame));
                &self.masked
            }
            Some(_) => &self.bytes,
        }
    }

    /// Writes what waits before the push, if the call may still write.
    pub(super) fn flush(&self, core: &mut Core, key: Key) {
        if core.io.shared.allows(self.quota) {
            flush(core, key);
        }
    }

    /// Ends the call. What it could not write waits behind all earlier output.
    pub(super) fn release(self, core: &mut Core) {
        if !core.io.shared.allows(self.quota) {
            core.sessions.unflushed.begin_pass();
        }
        for buffer in [self.bytes, self.masked].into_iter().filter(|buffer| buffer.capacity() > 0) {
            core.io.pool().give_back(buffer);
        }
    }
}

/// Writes a push, and queues only what the socket does not take, or what the call may not write.
pub(super) fn write_through(core: &mut Core, key: Key, shared: &mut SharedPush<'_>, is_latest: bool) {
    let (Sessions { links, groups, .. }, io) = (&mut core.sessions, &mut core.io.shared);
    let Some(link) = links.get_mut(key) else { return };
    let (name, may_write) = (shared.packet.name(), io.allows(shared.quota));
    let payload_bytes = shared.packet.payload().len();
    let frame = shared.bytes_for(link.websocket.as_deref_mut(), &mut io.pool);
    if is_latest {
        link.writing.unsent = link.writing.unsent.max(Unsent::ToBeLimited);
    }
    let is_next = link.output.is_empty();
    if !is_latest || link.output.find_latest(name).is_none() {
        link.output.note_payload(payload_bytes);
    }
    let written = if is_next && may_write { write(link, Some(frame), io).unwrap_or(0) } else { 0 };
    link.output.bypass(written);
    if written == frame.len() {
        return;
    }
    if !is_latest || written > 0 {
        link.output.tail(&mut io.pool).extend_from_slice(&frame[written..]);
    } else if let Some((index, _)) = link.output.find_latest(name) {
        link.output.replace_latest(index, frame, &mut io.pool);
        groups[link.group.index()].totals.replaced += 1;
    } else {
        link.output.append_latest(name, frame, &mut io.pool);
    }
    match (is_next, may_write) {
        (true, true) => flush(core, key),
        (true, false) => flush_soon(&mut core.sessions, key),
        (false, _) => charge(&mut core.sessions, key),
    }
}

/// Writes a step of `frame`, or of the queue.
#[inline]
fn write(link: &mut SessionLink, frame: Option<&[u8]>, io: &mut io::Shared) -> Option<usize> {
    if link.writing.unsent == Unsent::ToBeLimited {
        link.writing.unsent = Unsent::Limited;
        link.stream.limit_unsent(LATEST_UNSENT_BYTES);
    }
    let bytes = frame.unwrap_or_else(|| link.output.front(&mut io.pool));
    let written = link.stream.write(&bytes[..bytes.len().min(io.step_bytes)]);
    io.count_write(written.unwrap_or(0));
    written
}

/// Returns whether a queue of this length takes another frame. An empty one always does. Those who hold the budget pay when it is
/// used up: a queue still grows to an equal share of it, and one that has come after them may use a reserve. Shares that were
/// given to fewer sessions add up, so they shrink to nothing as all queues approach three times the budget.
#[inline]
pub(super) fn fits(link: &SessionLink, group: &Group, queued: usize) -> bool {
    fits_with_memory(link, group, queued, link.writing.memory)
}

/// Returns whether a full queue takes a payload because it is small, and the rest is bulk.
#[cold]
pub(super) fn fits_behind_bulk(link: &SessionLink, group: &Group, payload_bytes: usize) -> bool {
    let queued = link.output.len_for(payload_bytes);
    queued < link.output.len() && fits_with_memory(link, group, queued, 0)
}

#[inline]
fn fits_with_memory(link: &SessionLink, group: &Group, queued: usize, memory: u64) -> bool {
    let is_within = || {
        let budget = link.limits.queue_budget();
        let shared = (3 * budget).saturating_sub(group.queue_memory).min(budget);
        group.queue_memory < budget
            || memory.max(queued as u64) * u64::from(group.open) < shared
            || link.writing.memory > 0
                && link.writing.may_use_reserve
                && group.late_memory < link.limits.queue_reserve()
    };
    link.takes_frames() && (queued == 0 || queued < link.limits.queue_bytes_max as usize && is_within())
}

/// Returns whether an open session's queue takes another frame.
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
    fits(core) || {
        flush(core, key);
        fits(core)
    }
}

/// Returns whether a full queue takes a push in the place of the one that it replaces.
pub(super) fn fits_as_replacement(sessions: &mut Sessions, key: Key, packet: &Packet<'_>) -> bool {
    let Some((link, group)) = sessions.open(key).filter(|(link, _)| link.takes_frames()) else {
        return false;
    };
    link.output.find_latest(packet.name()).is_some_and(|(_, old)| {
        session::frame_bytes(Kind::Send, packet) <= old || fits(link, group, link.output.len() - old)
    })
}

/// Sends the ping of a heartbeat. A queue that is always full still holds one, or a client that only answers would seem silent.
pub(super) fn ping(core: &mut Core, key: Key) {
    if withholds_upgrade_response(core, key) {
        return;
    }
    send_owed_pongs(core, key);
    let has_room = has_room(core, key);
    let Some((link, _)) = core.sessions.open(key) else { return };
    if link.open().is_some_and(|open| open.unanswered_pings == 0) {
        link.begin_silence();
    }
    link.open_mut().into_iter().for_each(|open| open.unanswered_pings += 1);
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

/// Answers a ping, now or when the queue has room. Frames that fill it are a sign of life, too.
pub(super) fn pong(core: &mut Core, key: Key) {
    if let Some(open) = core.sessions.links.get_mut(key).and_then(SessionLink::open_mut) {
        open.pongs_owed = open.pongs_owed.saturating_add(1);
    }
    send_owed_pongs(core, key);
}

fn send_owed_pongs(core: &mut Core, key: Key) {
    let owes = |link: &SessionLink| link.open().is_some_and(|open| open.pongs_owed > 0);
    while core.sessions.links.get(key).is_some_and(owes) && has_room(core, key) {
        core.sessions.links[key.index()].open_mut().into_iter().for_each(|open| open.pongs_owed -= 1);
        queue_control(core, key, PONG, &[]);
    }
}

/// Answers the newest ping of WebSocket itself.
pub(crate) fn websocket_pong(core: &mut Core, key: Key) {
    if has_room(core, key) {
        append_control(core, key, WebSocket::emit_pong);
    }
}

/// Appends a control frame of WebSocket.
pub(super) fn append_control(core: &mut Core, key: Key, emit: fn(&mut WebSocket, &mut Vec<u8>)) {
    append(core, key, |websocket, out| websocket.map_or((), |websocket| emit(websocket, out)));
}

/// Counts the memory of a queue against its listener's budget while the socket is full, or the queue waits for its step.
#[inline(never)]
fn charge(sessions: &mut Sessions, key: Key) {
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

/// Flushes the sessions that were listed since the last flush, as far as `quota` allows.
#[inline]
pub(crate) fn flush_new(core: &mut Core, quota: Quota) {
    while let Some(key) = core.io.shared.allows(quota).then(|| core.sessions.unflushed.pop_new()).flatten() {
        flush_listed(core, key);
    }
    core.sessions.unflushed.begin_pass();
}

/// Does the same for those that have waited longest.
pub(crate) fn flush_old(core: &mut Core, quota: Quota) {
    loop {
        core.sessions.unflushed.begin_pass();
        let Some(key) = core.io.shared.allows(quota).then(|| core.sessions.unflushed.pop()).flatten() else {
            return;
        };
        note_deferred_write(core, key);
        flush_listed(core, key);
    }
}

/// Notes that the output of a session, if it has any, has waited for a strict budget until now.
pub(super) fn note_deferred_write(core: &mut Core, key: Key) {
    let link =
        core.sessions.links.get_mut(key).filter(|link| core.io.shared.is_strict() && !link.output.is_empty());
    if let Some(link) = link {
        link.writing.deferred_write_at = Some(core.watch.moment().now);
    }
}

#[inline]
fn flush_listed(core: &mut Core, key: Key) {
    core.io.shared.count_work(io::VISIT_BYTES);
    write_queue(core, key, true);
}

/// Writes what the socket takes, or for one step. A full socket wakes the poller when it has room.
#[inline(never)]
pub(super) fn flush(core: &mut Core, key: Key) {
    write_queue(core, key, false);
}

#[inline]
fn write_queue(core: &mut Core, key: Key, unlists: bool) {
    let is_withheld = !core.events.is_empty() && withholds_upgrade_response(core, key);
    let Some(link) = core.sessions.links.get_mut(key) else { return };
    link.writing.is_unflushed &= !unlists;
    if link.output.is_empty() || is_withheld {
        return;
    }
    let (quota, now) = (core.io.shared.quota(), core.watch.moment().watched);
    // Most queues need one write, so that stays outside the loop.
    let waits_for_step = write_front(link, &mut core.io.shared, &mut core.rotation, now)
        && !link.output.is_empty()
        && write_more(link, (&mut core.io.shared, quota), &mut core.rotation, now);
    if waits_for_step && !std::mem::replace(&mut link.writing.is_unflushed, true) {
        core.sessions.unflushed.push(key);
    }
    let is_plain = link.open().is_some_and(|it| it.notice.is_none() && !it.wants_room && it.overdraft == 0);
    if !is_plain || link.writing.full_since.is_some() || link.writing.memory > 0 {
        note_flushed(core, key);
    }
}

/// Returns whether the answer to an upgrade waits until the host has heard of the session, because the host may refuse it.
#[cold]
pub(super) fn withholds_upgrade_response(core: &Core, key: Key) -> bool {
    core.sessions.links.get(key).is_some_and(|link| {
        let is_accepted = link.websocket.as_ref().is_some_and(|websocket| !websocket.is_client());
        is_accepted && link.output.has_written_nothing() && core.awaits_event(link.account)
    })
}

/// Writes once. Returns whether the socket has taken anything.
#[inline]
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

/// Writes on while the quota lasts. Returns whether only the quota has ended that.
#[inline(never)]
fn write_more(
    link: &mut SessionLink,
    (io, quota): (&mut io::Shared, Quota),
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

/// Drops the queue after a failed write. The last input may name the reason, so the reader ends the session.
#[cold]
fn note_broken(link: &mut SessionLink, rotation: &mut Rotation<Inbound>, pool: &mut Pool) {
    link.reading.end = link.reading.end.max(InputEnd::Reported);
    rotation.note_readable(link.socket);
    link.writing.full_since = None;
    link.output.clear(pool);
}

/// Follows a flush of a link that is ending, or has been short of room.
#[inline(never)]
fn note_flushed(core: &mut Core, key: Key) {
    let (moment, Some(link)) = (core.watch.moment(), core.sessions.links.get_mut(key)) else { return };
    if link.linger().is_some() && link.output.is_empty() {
        link.note_last_write(moment.watched);
    }
    let is_over = shut_down_if_flushed(link) && link.is_over();
    // A queue begins in the largest spare buffer. That saves its growth, but must not use up the budget.
    if link.writing.memory == 0
        && core
            .sessions
            .groups
            .get(link.group)
            .is_some_and(|it| it.queue_memory > it.limits.queue_budget() / 2)
    {
        link.output.shrink(core.io.pool());
    }
    if link.writing.full_since.is_some() || link.writing.memory > 0 {
        charge(&mut core.sessions, key);
    }
    if is_over {
        core.sessions.set_link_timer(key, moment.now);
    }
    let has_room = |(link, group): &(&mut SessionLink, &mut Group)| fits(link, group, link.output.len());
    let Some((link, _)) = core.sessions.open(key).filter(has_room) else { return };
    let Stage::Open(open) = &mut link.stage else { return };
    open.overdraft = 0;
    if open.is_holding {
        core.rotation.note_readable(link.socket);
    }
    if open.wants_room && link.output.len() <= link.limits.queue_bytes_max as usize / 2 {
        open.wants_room = false;
        if let Some(session) = link.session.clone() {
            core.emit(HostEvent::Session(SessionNews::Writable(session)));
        }
    }
}

/// Ends the writing of a link whose last frame has left, and returns whether it has. A browser drops the messages that
/// it has not sent yet when its connection ends, so an accepted WebSocket stays open in a drain.
#[inline]
pub(super) fn shut_down_if_flushed(link: &mut SessionLink) -> bool {
    let may_end =
        |link: &SessionLink| link.is_closing() || link.websocket.as_ref().is_none_or(|it| it.is_client());
    let is_done = link.linger().is_some() && link.output.is_empty() && may_end(link);
    if is_done {
        link.stream.end_writing();
    }
    is_done
}
