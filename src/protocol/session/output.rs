//! The bytes on their way to a session's socket.

use crate::collections::slots::Key;
use crate::state::Core;
use crate::state::events::{HostEvent, SessionNews};
use crate::state::sessions::{InputEnd, Sessions, Stage, Timer};
use crate::wire::session::{self, Kind, Packet};

/// At most this many sessions wait for the next flush, so that the spare buffers suffice.
const UNFLUSHED_MAX: usize = 256;

/// Appends a frame, whatever the size of the queue. It leaves with the next flush.
pub(super) fn queue(core: &mut Core, key: Key, kind: Kind, packet: &Packet<'_>) {
    if core.sessions.unflushed.len() >= UNFLUSHED_MAX {
        flush_all(core);
    }
    let Sessions { links, buffers, unflushed, .. } = &mut core.sessions;
    let Some(link) = links.get_mut(key) else { return };
    if link.output.is_empty() {
        unflushed.push(key);
    }
    session::emit(kind, packet, link.output.tail(buffers));
}

/// Writes a frame that is encoded already, and queues only what the socket does not take.
pub(super) fn write_through(core: &mut Core, key: Key, frame: &[u8]) {
    let Some(link) = core.sessions.links.get_mut(key) else { return };
    let is_next = link.output.is_empty();
    let written = if is_next { link.stream.write(frame).unwrap_or(0) } else { 0 };
    if written < frame.len() {
        link.output.tail(&mut core.sessions.buffers).extend_from_slice(&frame[written..]);
        if is_next {
            flush(core, key);
        }
    }
}

/// Returns whether an open session's queue takes another frame.
pub(super) fn has_room(core: &mut Core, key: Key) -> bool {
    let fits = |core: &mut Core| {
        core.sessions
            .open(key)
            .is_some_and(|(link, origin)| link.output.bytes().len() < origin.limits.queue_bytes_max as usize)
    };
    fits(core) || {
        flush(core, key);
        fits(core)
    }
}

/// Sends a ping or a pong. Frames that fill the queue tell the other end as much.
pub(super) fn control(core: &mut Core, key: Key, name: &str) {
    if has_room(core, key) {
        queue(core, key, Kind::Control, &Packet::new(name, &[]));
    }
}

#[inline]
pub(crate) fn flush_all(core: &mut Core) {
    while let Some(key) = core.sessions.unflushed.pop() {
        flush(core, key);
    }
}

/// Writes what the socket takes. A full socket wakes the poller when it has room.
pub(super) fn flush(core: &mut Core, key: Key) {
    let moment = core.watch.moment();
    let Some(link) = core.sessions.links.get_mut(key).filter(|link| !link.output.is_empty()) else { return };
    while !link.output.is_empty() {
        let written = link.stream.write(link.output.bytes()).unwrap_or_else(|| {
            // The last input may name the reason, so the reader ends the session.
            link.input_end = link.input_end.max(InputEnd::Reported);
            core.rotation.mark(link.lane);
            link.output.bytes().len()
        });
        if written == 0 {
            link.stuck_since.get_or_insert(moment.watched);
            break;
        }
        link.stuck_since = None;
        link.output.consume(written, &mut core.sessions.buffers);
    }
    if link.stage == Stage::Closing && link.output.is_empty() {
        link.stream.end_writing();
        if link.input_end == InputEnd::Read {
            core.sessions.set_timer(moment.now, Timer::Close(key));
        }
    } else if let Some((link, origin)) = core.sessions.open(key) {
        if link.wants_room && link.output.bytes().len() <= origin.limits.queue_bytes_max as usize / 2 {
            link.wants_room = false;
            let news = SessionNews::Writable(link.session.clone());
            core.tell(HostEvent::Session(news));
        }
    }
}
