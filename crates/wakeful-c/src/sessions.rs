//! Packets, and the calls on sessions.
#![allow(
    clippy::redundant_closure_for_method_calls,
    reason = "only a closure takes an outbox of any lifetime"
)]

use std::mem::MaybeUninit;
use std::time::Duration;

use wakeful::{NoRoute, Outbox, Packet, SendError, SessionId};

use crate::abi::{self, Growing, List, array, deadline, lookup, need, offer, wakeful_bytes, wakeful_text};
use crate::answers::Answer;
use crate::handle::{enter, wakeful_engine, with_outbox};
use crate::status::{Result, gone, wakeful_status};
use crate::values::{CLOSE_REASONS, CODECS};

type Sent<T> = std::result::Result<T, SendError>;

/// One entry of a packet's metadata. The key is UTF-8.
#[repr(C)]
pub struct wakeful_entry {
    pub key: wakeful_bytes,
    pub value: wakeful_bytes,
}

/// What a session carries.
#[repr(C)]
pub struct wakeful_packet {
    pub size: u32,
    /// A `wakeful_codec`.
    pub codec: u16,
    /// 1 if the sender has compressed the payload. The engine only passes it on.
    pub is_compressed: u16,
    /// 1 to 255 bytes of UTF-8. A reply has no name.
    pub name: wakeful_bytes,
    pub payload: wakeful_bytes,
    pub metadata: *const wakeful_entry,
    pub metadata_count: usize,
    /// These two are only received, and never sent.
    pub correlation: wakeful_bytes,
    pub flow_id: wakeful_bytes,
}

// SAFETY: Numbers and raw pointers after the size, without padding.
unsafe impl Growing for wakeful_packet {}

impl wakeful_entry {
    pub(crate) fn lend((key, value): (&str, &[u8])) -> Self {
        Self { key: wakeful_bytes::lend(key), value: wakeful_bytes::lend(value) }
    }
}

impl wakeful_packet {
    pub(crate) fn lend(packet: &Packet<'_>, metadata: &[wakeful_entry]) -> Self {
        Self {
            size: Self::SIZE,
            codec: packet.codec() as u16,
            is_compressed: packet.is_compressed().into(),
            name: wakeful_bytes::lend(packet.name()),
            payload: wakeful_bytes::lend(packet.payload()),
            metadata: metadata.as_ptr(),
            metadata_count: metadata.len(),
            correlation: wakeful_bytes::lend_if(packet.correlation()),
            flow_id: wakeful_bytes::lend_if(packet.flow_id()),
        }
    }
}

/// Runs the body of an exported function that takes a packet.
unsafe fn with_packet(
    engine: Option<&wakeful_engine>,
    packet: *const wakeful_packet,
    body: impl FnOnce(&wakeful_engine, Packet<'_>) -> Result,
) -> wakeful_status {
    enter(engine, |handle| {
        // SAFETY: The caller's promise.
        let given = unsafe { abi::read(packet, "packet") }?;
        let mut metadata = List::new();
        // SAFETY: The caller's promise.
        for entry in unsafe { array(given.metadata, given.metadata_count, "metadata") }? {
            metadata.push((
                entry.key.text("a key of the metadata")?,
                entry.value.read("a value of the metadata")?,
            ));
        }
        let packet = Packet::new(given.name.text("name")?, given.payload.read("payload")?)
            .with_codec(lookup(&CODECS, given.codec.into(), "codec")?)
            .with_compressed(given.is_compressed != 0);
        body(handle, packet.with_metadata(&metadata))
    })
}

fn find(handle: &wakeful_engine, session: u64) -> Sent<SessionId> {
    handle.ids.borrow().sessions.id(session).ok_or(SendError::RouteNotConnected(NoRoute::Lost))
}

unsafe fn to_one(
    engine: Option<&wakeful_engine>,
    session: u64,
    packet: *const wakeful_packet,
    push: impl FnOnce(&mut Outbox<'_>, SessionId, Packet<'_>) -> Sent<()>,
) -> wakeful_status {
    // SAFETY: The caller's promise.
    unsafe {
        with_packet(engine, packet, |handle, packet| {
            handle.outbox(|outbox| Ok(push(outbox, find(handle, session)?, packet)?))
        })
    }
}

unsafe fn to_many(
    engine: Option<&wakeful_engine>,
    sessions: *const u64,
    session_count: usize,
    packet: *const wakeful_packet,
    accepted: Option<&mut MaybeUninit<usize>>,
    push: impl FnOnce(&mut Outbox<'_>, &mut dyn Iterator<Item = SessionId>, Packet<'_>) -> Sent<usize>,
) -> wakeful_status {
    // SAFETY: The caller's promise.
    unsafe {
        with_packet(engine, packet, |handle, packet| {
            let mut open =
                array(sessions, session_count, "sessions")?.iter().flat_map(|id| find(handle, *id));
            offer(accepted, handle.outbox(|outbox| Ok(push(outbox, &mut open, packet)?))?);
            Ok(())
        })
    }
}

/// Sends a one-way packet on a session.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn wakeful_push(
    engine: Option<&wakeful_engine>,
    session: u64,
    packet: *const wakeful_packet,
) -> wakeful_status {
    // SAFETY: The caller's promise.
    unsafe { to_one(engine, session, packet, |outbox, id, packet| outbox.push(id, packet)) }
}

/// Pushes one packet to many sessions, and passes over those that are full or have ended. Gives how many have
/// accepted it, if `accepted` is not null. A frame's second and further small broadcasts leave at the next turn, wait or flush.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn wakeful_push_many(
    engine: Option<&wakeful_engine>,
    sessions: *const u64,
    session_count: usize,
    packet: *const wakeful_packet,
    accepted: Option<&mut MaybeUninit<usize>>,
) -> wakeful_status {
    // SAFETY: The caller's promise.
    unsafe {
        to_many(engine, sessions, session_count, packet, accepted, |outbox, ids, packet| {
            outbox.push_many(ids, packet)
        })
    }
}

/// Pushes a state of which only the newest matters. If the last packet of this name from this call or from
/// `wakeful_push_latest_many` still waits whole, the new one takes its place, and so can overtake other pushes. The
/// first call limits the unsent bytes in the kernel to 16 KiB, unless `unsent_bytes_max` is set.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn wakeful_push_latest(
    engine: Option<&wakeful_engine>,
    session: u64,
    packet: *const wakeful_packet,
) -> wakeful_status {
    // SAFETY: The caller's promise.
    unsafe { to_one(engine, session, packet, |outbox, id, packet| outbox.push_latest(id, packet)) }
}

/// Works like `wakeful_push_latest`, for many sessions as in `wakeful_push_many`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn wakeful_push_latest_many(
    engine: Option<&wakeful_engine>,
    sessions: *const u64,
    session_count: usize,
    packet: *const wakeful_packet,
    accepted: Option<&mut MaybeUninit<usize>>,
) -> wakeful_status {
    // SAFETY: The caller's promise.
    unsafe {
        to_many(engine, sessions, session_count, packet, accepted, |outbox, ids, packet| {
            outbox.push_latest_many(ids, packet)
        })
    }
}

/// Frees a session of its listener's `login_time_max`.
#[unsafe(no_mangle)]
pub extern "C" fn wakeful_mark_logged_in(engine: Option<&wakeful_engine>, session: u64) -> wakeful_status {
    enter(engine, |handle| {
        handle.outbox(|outbox| {
            let is_open = find(handle, session).is_ok_and(|id| outbox.mark_logged_in(id));
            if is_open { Ok(()) } else { Err(gone("session")) }
        })
    })
}

/// Drains one session listener until it is unregistered: it refuses new sessions and requests, and closes each session
/// when its requests are answered. `WAKEFUL_EVENT_SESSIONS_DRAINED` comes once: after the last session, or after `time`,
/// which may be `WAKEFUL_FOREVER`.
#[unsafe(no_mangle)]
pub extern "C" fn wakeful_drain_sessions(
    engine: Option<&wakeful_engine>,
    name: wakeful_text,
    time: u64,
) -> wakeful_status {
    with_outbox(engine, |outbox| Ok(outbox.drain_sessions(&name.parse("name")?, deadline(time))?))
}

/// Sends a request on a dialled session, like `wakeful_request`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn wakeful_session_request(
    engine: Option<&wakeful_engine>,
    session: u64,
    packet: *const wakeful_packet,
    timeout: u64,
    request: Option<&mut MaybeUninit<u64>>,
) -> wakeful_status {
    let timeout = Duration::from_nanos(timeout);
    // SAFETY: The caller's promise.
    unsafe {
        with_packet(engine, packet, |handle, packet| {
            let id = handle
                .outbox(|outbox| Ok(outbox.session_request(find(handle, session)?, packet, timeout)?))?;
            offer(request, handle.ids.borrow_mut().request(id));
            Ok(())
        })
    }
}

/// Answers the request of a session. Only success spends the token.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn wakeful_session_reply(
    engine: Option<&wakeful_engine>,
    token: u64,
    packet: *const wakeful_packet,
) -> wakeful_status {
    // SAFETY: The caller's promise.
    unsafe { with_packet(engine, packet, |handle, packet| Answer::Packet(packet).give(handle, token)) }
}

/// Fails the request of a session, with the first 512 bytes of each text. Only success spends the token.
#[unsafe(no_mangle)]
pub extern "C" fn wakeful_session_fail(
    engine: Option<&wakeful_engine>,
    token: u64,
    code: wakeful_text,
    message: wakeful_text,
) -> wakeful_status {
    enter(engine, |handle| {
        Answer::Fail { code: code.read("code")?, message: message.read("message")? }.give(handle, token)
    })
}

/// Closes a session after its queued packets, with a `wakeful_close_reason` and the first 512 bytes of `text`. In the
/// callback of `WAKEFUL_EVENT_SESSION_OPENED`, and before any push, this refuses the upgrade of a WebSocket client: with
/// the HTTP status 503 for `WAKEFUL_CLOSE_DRAIN`, and otherwise 403.
#[unsafe(no_mangle)]
pub extern "C" fn wakeful_session_close(
    engine: Option<&wakeful_engine>,
    session: u64,
    reason: u32,
    text: wakeful_text,
) -> wakeful_status {
    enter(engine, |handle| {
        let (reason, text) = (lookup(&CLOSE_REASONS, reason, "reason")?, text.read("text")?);
        handle.outbox(|outbox| {
            let was_open = find(handle, session).is_ok_and(|id| outbox.close_session(id, reason, text));
            if was_open { Ok(()) } else { Err(gone("session")) }
        })
    })
}

/// Resets the connection of a session at once, also after `wakeful_session_close`, until its event of the close. What has
/// not arrived is lost in both directions. An open session ends as closed with `WAKEFUL_CLOSE_TRANSPORT_ERROR`.
#[unsafe(no_mangle)]
pub extern "C" fn wakeful_session_reset(engine: Option<&wakeful_engine>, session: u64) -> wakeful_status {
    enter(engine, |handle| {
        handle.outbox(|outbox| {
            let was_there = find(handle, session).is_ok_and(|id| outbox.reset_session(id));
            if was_there { Ok(()) } else { Err(gone("session")) }
        })
    })
}

/// Gives the smoothed round trip of a session's heartbeat in nanoseconds, or 0 until a ping is answered. It is too low on a
/// link slower than 1 s.
#[unsafe(no_mangle)]
pub extern "C" fn wakeful_session_round_trip(
    engine: Option<&wakeful_engine>,
    session: u64,
    time: Option<&mut MaybeUninit<u64>>,
) -> wakeful_status {
    enter(engine, |handle| {
        let found = handle
            .ids
            .borrow()
            .sessions
            .get(session)
            .map(|(_, it)| it.round_trip())
            .ok_or_else(|| gone("session"))?;
        need(time, "time")?.write(found.map_or(0, |it| it.as_nanos() as u64));
        Ok(())
    })
}
