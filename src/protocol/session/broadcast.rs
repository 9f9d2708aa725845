//! Sends one push to many sessions, and the replaceable pushes to one. Such a push is encoded once, and *written through*: only what the
//! socket does not take is copied. Bytes bypass a queue only if it is empty, which keeps their order.
//!
//! A write costs far more than a copy of a small packet. So with deferred flushing, only a session's first broadcast in a frame of
//! the host is written through. Further small ones are *gathered* in its queue, and share the next flush.

use super::output::{charge, flush, flush_soon, write};
use crate::collections::pool::Pool;
use crate::collections::slots::Key;
use crate::io::Quota;
use crate::state::Core;
use crate::state::sessions::{Sessions, Unsent};
use crate::wire::session::websocket::{self, WebSocket};
use crate::wire::session::{self, Kind, Packet};

/// The most bytes that a session gathers before they are written. With less, fewer broadcasts share a write. With more, the buffers of
/// a thousand sessions would not fit the processor's caches.
const GATHERED_BYTES_MAX: usize = 4 << 10;

/// What a push does to a queued replaceable push of the same name.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Earlier {
    Stays,
    /// The new push replaces it, and is itself replaceable.
    IsReplaced,
}

/// A push for any number of sessions. It is encoded once, when the first session takes it.
pub(super) struct SharedPush<'a> {
    pub(super) packet: &'a Packet<'a>,
    /// A WebSocket server's message header, followed by the frame.
    bytes: Vec<u8>,
    /// The offset of the frame in `bytes`. Sessions without WebSocket are sent only that part.
    frame_at: usize,
    /// The buffer for a dialled WebSocket, which must mask each message with a new key.
    masked: Vec<u8>,
    /// How much the host's call may write, over all its sessions.
    quota: Quota,
}

impl<'a> SharedPush<'a> {
    pub(super) fn new(packet: &'a Packet<'a>, core: &Core) -> Self {
        // While older output waits for a strict budget, this call only queues. Otherwise the first sessions of each
        // broadcast would always go before the others.
        let quota = if core.sessions.unflushed.is_in_pass() { Quota::NONE } else { core.io.shared.quota() };
        Self { packet, bytes: Vec::new(), frame_at: 0, masked: Vec::new(), quota }
    }

    /// Returns the push as a link with this framing must send it.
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

    /// Returns the buffers to the pool. Links that the quota did not cover are flushed after those that already wait.
    pub(super) fn release(self, core: &mut Core) {
        if !core.io.shared.allows(self.quota) {
            core.sessions.unflushed.begin_pass();
        }
        for buffer in [self.bytes, self.masked].into_iter().filter(|buffer| buffer.capacity() > 0) {
            core.io.pool().give_back(buffer);
        }
    }
}

/// Sends a push to one session. The caller has checked for room.
#[inline]
pub(super) fn send(core: &mut Core, key: Key, shared: &mut SharedPush<'_>, earlier: Earlier) {
    let frame = Some(core.sessions.frame);
    let Some(link) = core.sessions.links.get_mut(key) else { return };
    let is_further = link.writing.broadcast_in == frame && link.writing.full_since.is_none();
    let is_small = link.output.len() + shared.packet.payload().len() <= GATHERED_BYTES_MAX;
    let may_wait = earlier == Earlier::Stays && core.config.deferred_flush;
    if may_wait {
        link.writing.broadcast_in = frame;
    }
    if is_further && is_small && may_wait {
        // So little is not charged to the listener's budget, or healthy sessions would use up the room of slow ones.
        let pool = &mut core.io.shared.pool;
        link.output.note_payload(shared.packet.payload().len());
        let frame = shared.bytes_for(link.websocket.as_deref_mut(), pool);
        link.output.tail(pool).extend_from_slice(frame);
        return flush_soon(&mut core.sessions, key);
    }
    // Otherwise this push would wait behind the gathered ones.
    if is_further && !link.output.is_empty() {
        shared.flush(core, key);
    }
    write_through(core, key, shared, earlier);
}

/// Writes a push straight to the socket if the call may still write and the queue is empty, and queues whatever is left.
#[inline]
fn write_through(core: &mut Core, key: Key, shared: &mut SharedPush<'_>, earlier: Earlier) {
    let Sessions { links, groups, .. } = &mut core.sessions;
    let io = &mut core.io.shared;
    let Some(link) = links.get_mut(key) else { return };
    let is_latest = earlier == Earlier::IsReplaced;
    let name = shared.packet.name();
    let may_write = io.allows(shared.quota);
    let payload_bytes = shared.packet.payload().len();
    let frame = shared.bytes_for(link.websocket.as_deref_mut(), &mut io.pool);
    if is_latest {
        link.writing.unsent = link.writing.unsent.max(Unsent::ToBeLimited);
    }
    let is_next = link.output.is_empty();
    let is_replacement = is_latest && link.output.find_latest(name).is_some();
    // `note_payload` records a position at the end of the queue, but a replacement takes the position of the old push.
    if !is_replacement {
        link.output.note_payload(payload_bytes);
    }
    let written = if is_next && may_write { write(link, Some(frame), io).unwrap_or(0) } else { 0 };
    link.output.bypass(written);
    if written == frame.len() {
        return;
    }
    // A frame that is partly written can no longer be replaced.
    if !is_latest || written > 0 {
        link.output.tail(&mut io.pool).extend_from_slice(&frame[written..]);
    } else if let Some(old) = link.output.find_latest(name) {
        link.output.replace_latest(old.index, frame, &mut io.pool);
        groups[link.group.index()].totals.replaced += 1;
    } else {
        link.output.append_latest(name, frame, &mut io.pool);
    }
    if !is_next {
        charge(&mut core.sessions, key);
    } else if may_write {
        // The write fell short. A flush finds out whether the socket is full or broken, and records that.
        flush(core, key);
    } else {
        flush_soon(&mut core.sessions, key);
    }
}
