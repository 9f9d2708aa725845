//! The host's calls on sessions: push, request, reply and fail.

use std::num::NonZeroU64;
use std::time::Duration;

use super::output::{self, SharedPush};
use crate::clock::RealTime;
use crate::collections::slots::Key;
use crate::error::{NoRoute, SendError};
use crate::requests::{ReplyToken, RequestId};
use crate::state::Core;
use crate::state::events::{HostEvent, SessionNews, Unanswered};
use crate::state::session_view::SessionId;
use crate::state::sessions::{SessionLink, Sessions};
use crate::wire::session::{self, Codec, Frame, Kind, Packet};
use crate::wire::{DeclineReason, Outcome};

/// A session's requests go on beyond a full queue until they and their answers have cost so many bytes. Otherwise a host that
/// keeps the queue full with pushes would never get them.
const OVERDRAFT_MAX: u32 = 4 << 10;
const REQUEST_COST: u32 = 32;

const LOST: SendError = SendError::RouteNotConnected(NoRoute::Lost);

pub(crate) fn push(core: &mut Core, id: SessionId, packet: &Packet<'_>) -> Result<(), SendError> {
    packet.check_name()?;
    send(core, core.sessions.key(id), Kind::Send, packet, false)
}

/// What becomes of the last replaceable push of the same name, if it still waits.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Earlier {
    Stays,
    IsReplaced,
}

pub(crate) fn push_latest(core: &mut Core, id: SessionId, packet: &Packet<'_>) -> Result<(), SendError> {
    packet.check_name().and(packet.check_metadata())?;
    let mut shared = SharedPush::new(packet, core);
    let pushed = push_shared(core, core.sessions.key(id), &mut shared, Earlier::IsReplaced);
    shared.release(core);
    pushed
}

/// Encodes a packet once, and writes it to each session. Returns how many have accepted it.
pub(crate) fn push_many(
    core: &mut Core,
    ids: impl Iterator<Item = SessionId>,
    packet: &Packet<'_>,
    earlier: Earlier,
) -> Result<usize, SendError> {
    packet.check_name().and(packet.check_metadata())?;
    let (mut shared, mut accepted, mut too_large) = (SharedPush::new(packet, core), 0, None);
    for id in ids {
        match push_shared(core, core.sessions.key(id), &mut shared, earlier) {
            Ok(()) => accepted += 1,
            Err(error @ SendError::TooLarge { .. }) => too_large = Some(error),
            Err(_) => {}
        }
    }
    shared.release(core);
    too_large.filter(|_| accepted == 0).map_or(Ok(accepted), Err)
}

fn push_shared(
    core: &mut Core,
    key: Key,
    shared: &mut SharedPush<'_>,
    earlier: Earlier,
) -> Result<(), SendError> {
    let is_latest = earlier == Earlier::IsReplaced;
    let has_room = output::has_room(core, key)
        || is_latest && output::fits_as_replacement(&mut core.sessions, key, shared.packet);
    if admit(&mut core.sessions, key, shared.packet.payload().len(), has_room)? {
        output::queue_ping(core, key);
        shared.flush(core, key);
    }
    output::write_through(core, key, shared, is_latest);
    Ok(())
}

pub(crate) fn mark_logged_in(sessions: &mut Sessions, id: SessionId) -> bool {
    let open = sessions.links.get_mut(sessions.key(id)).and_then(SessionLink::open_mut);
    open.map(|open| open.awaits_login_since = None).is_some()
}

pub(crate) fn request(
    core: &mut Core,
    id: SessionId,
    packet: &Packet<'_>,
    timeout: Duration,
    called_at: Option<RealTime>,
) -> Result<RequestId, SendError> {
    packet.check_name()?;
    if !core.host.state.admits() {
        return Err(SendError::ShuttingDown);
    }
    let (key, deadline) = (core.sessions.key(id), core.call_time(called_at).plus(timeout));
    let (link, group) = core.sessions.open(key).ok_or(LOST)?;
    if group.is_listener() {
        return Err(SendError::Unsupported);
    }
    link.open_mut().ok_or(LOST)?.has_sent_request = true;
    core.rotation.set_awaited(link.socket, true);
    let request =
        core.sessions.requests.begin(key.index(), deadline).map_err(|_| SendError::TooManyRequests)?;
    let sent = NonZeroU64::new(request.correlation())
        .ok_or(SendError::TooManyRequests)
        .and_then(|sequence| send(core, key, Kind::Request(sequence), packet, false));
    if sent.is_err() {
        core.sessions.requests.abandon(request);
    }
    sent.map(|()| request)
}

pub(crate) fn reply(core: &mut Core, token: &ReplyToken, packet: &Packet<'_>) -> Result<(), SendError> {
    let (key, sequence) = request_of(&core.sessions, token)?;
    send(core, key, Kind::Response(sequence), packet, core.sessions.replies.is_in_handler(token))?;
    forget(core, token);
    Ok(())
}

pub(crate) fn fail(
    core: &mut Core,
    token: &ReplyToken,
    error_code: &str,
    message: &str,
) -> Result<(), SendError> {
    let (key, sequence) = request_of(&core.sessions, token)?;
    send_error(core, key, sequence, (error_code, message), core.sessions.replies.is_in_handler(token))?;
    forget(core, token);
    Ok(())
}

/// Answers as a peer's request is answered. The parts become one payload.
pub(crate) fn answer(
    core: &mut Core,
    token: &ReplyToken,
    outcome: Outcome,
    parts: &[&[u8]],
) -> Result<(), SendError> {
    if let Outcome::Failed(reason) = outcome {
        return fail(core, token, reason.name(), reason.name());
    }
    let mut payload = core.io.pool().take();
    for part in parts {
        payload.extend_from_slice(part);
    }
    let sent = reply(core, token, &Packet::new("", &payload));
    core.io.pool().give_back(payload);
    sent
}

/// Fails a request that the host neither answered nor claimed.
pub(crate) fn decline_unclaimed(core: &mut Core, token: &ReplyToken, reason: DeclineReason) {
    core.stats.counters.unclaimed += 1;
    if let Ok((key, sequence)) = request_of(&core.sessions, token) {
        decline(core, key, sequence, reason);
    }
    forget(core, token);
}

/// Fails an open request if its listener drains. Returns whether it may be handled, and `None` if there is no such request.
pub(crate) fn check(core: &mut Core, token: &ReplyToken) -> Option<bool> {
    let (key, sequence) = request_of(&core.sessions, token).ok()?;
    let state = core.sessions.groups.get(core.sessions.links.get(key)?.group)?.state(core.host.state);
    let is_refused = state.is_shutting_down();
    if is_refused {
        core.stats.counters.work_refused += 1;
        decline(core, key, sequence, DeclineReason::ShuttingDown);
        forget(core, token);
    }
    Some(!is_refused)
}

/// Returns whether `input` begins with a request that must wait, because its answer would find no room. Only a listener's
/// sessions wait: two ends that both stop reading would never go on.
#[inline(never)]
pub(crate) fn holds_request(core: &mut Core, key: Key, input: &[u8]) -> bool {
    let Some((link, group)) = core.sessions.open(key) else { return false };
    let may_wait = !output::fits(link, group, link.output.len())
        && matches!(
            session::parse(input, link.limits.payload_bytes_max),
            Ok(Some(Frame { kind: Kind::Request(_), .. }))
        );
    if !may_wait || !charge_overdraft(&mut core.sessions, key, 0) || output::has_room(core, key) {
        return false;
    }
    let link = &mut core.sessions.links[key.index()];
    let Some(open) = link.open_mut() else { return false };
    open.is_holding = open.overdraft >= OVERDRAFT_MAX;
    open.overdraft = open.overdraft.saturating_add(REQUEST_COST);
    link.reading.is_throttled |= link.is_holding();
    link.is_holding()
}

/// Counts an answer that goes beyond a full queue. Returns whether the session may have one.
#[cold]
fn charge_overdraft(sessions: &mut Sessions, key: Key, bytes: usize) -> bool {
    let link = sessions.open(key).filter(|(link, group)| group.is_listener() && link.takes_frames());
    let open = link.and_then(|(link, _)| link.open_mut());
    open.map(|open| open.overdraft = open.overdraft.saturating_add(bytes as u32)).is_some()
}

/// Fails the request that is being handled, for the host.
pub(super) fn decline(core: &mut Core, key: Key, sequence: NonZeroU64, reason: DeclineReason) {
    if charge_overdraft(&mut core.sessions, key, 0) || output::has_room(core, key) {
        let _ = send_error(core, key, sequence, (reason.name(), reason.name()), true);
    }
}

/// Ends an open request. Returns whether it was open.
#[inline]
pub(crate) fn forget(core: &mut Core, token: &ReplyToken) -> bool {
    let Some((owner, _)) = core.sessions.replies.take(token) else { return false };
    let leaving =
        core.sessions.links.key_at(owner).filter(|key| core.sessions.is_leaving(*key, core.host.state));
    if let Some(key) = leaving.filter(|_| !core.sessions.replies.has_any(owner)) {
        core.sessions.draining.insert(key);
    }
    true
}

#[inline]
fn request_of(sessions: &Sessions, token: &ReplyToken) -> Result<(Key, NonZeroU64), SendError> {
    let (owner, sequence) = sessions.replies.peek(token).ok_or(SendError::RequestGone)?;
    sessions.links.key_at(owner).zip(NonZeroU64::new(sequence)).ok_or(SendError::RequestGone)
}

#[inline(never)]
fn send_error(
    core: &mut Core,
    key: Key,
    sequence: NonZeroU64,
    (error_code, message): (&str, &str),
    is_owed: bool,
) -> Result<(), SendError> {
    let mut payload = core.io.pool().take();
    session::emit_error(error_code, message, &mut payload);
    let sent = send(
        core,
        key,
        Kind::Error(Some(sequence)),
        &Packet::new("", &payload).with_codec(Codec::Json),
        is_owed,
    );
    core.io.pool().give_back(payload);
    sent
}

/// Queues a frame. The answer to the request that is being handled `is_owed` its room.
#[inline]
fn send(core: &mut Core, key: Key, kind: Kind, packet: &Packet<'_>, is_owed: bool) -> Result<(), SendError> {
    packet.check_metadata()?;
    let bytes = packet.payload().len();
    match core.sessions.open(key) {
        Some((link, group))
            if link.output.is_empty()
                && link.takes_frames()
                && !link.output.wants_ping()
                && bytes <= group.limits.payload_bytes_max as usize =>
        {
            group.totals.sent.count(bytes);
            link.output.note_payload(bytes);
        }
        _ => admit_slow_path(core, key, (bytes, session::frame_bytes(kind, packet)), is_owed)?,
    }
    output::queue(core, key, kind, packet);
    Ok(())
}

/// Counts a payload of `bytes` that may meet a limit, or refuses it.
#[inline(never)]
fn admit_slow_path(
    core: &mut Core,
    key: Key,
    (bytes, frame_bytes): (usize, usize),
    is_owed: bool,
) -> Result<(), SendError> {
    let has_room =
        output::has_room(core, key) || is_owed && charge_overdraft(&mut core.sessions, key, frame_bytes);
    if admit(&mut core.sessions, key, bytes, has_room)? {
        output::queue_ping(core, key);
    }
    core.sessions.links[key.index()].output.note_payload(bytes);
    Ok(())
}

/// Counts a payload of `bytes`, or refuses it. A small one may find room behind bulk. Returns whether a ping must come first.
#[inline]
fn admit(sessions: &mut Sessions, key: Key, bytes: usize, has_room: bool) -> Result<bool, SendError> {
    let (link, group) = sessions.open(key).ok_or(LOST)?;
    let bytes_max = group.limits.payload_bytes_max;
    if bytes > bytes_max as usize {
        return Err(SendError::TooLarge { bytes, bytes_max });
    }
    if !has_room && !output::fits_behind_bulk(link, group, bytes) {
        link.open_mut().ok_or(LOST)?.wants_room = true;
        group.totals.sent.queue_full += 1;
        return Err(SendError::WouldBlock);
    }
    group.totals.sent.count(bytes);
    Ok(link.output.wants_ping())
}

/// Ends a request, and returns whether it was pending. Those of a closed session have their end among the events already.
pub(crate) fn give_up(core: &mut Core, request: RequestId, why: Unanswered) -> bool {
    let link =
        core.sessions.requests.position_of(request).and_then(|(owner, _)| core.sessions.links.at(owner));
    let is_pending = link.and_then(SessionLink::open).is_some_and(|open| open.has_sent_request);
    if is_pending {
        core.sessions.requests.cancel(request);
        core.emit(HostEvent::Session(SessionNews::Ended(request, why)));
    }
    is_pending
}
