//! The host's calls on sessions (push, request, reply and fail), and backpressure on a client's requests.
//!
//! A send to a full queue fails with `WouldBlock`. A reply from within the request's handler should not fail so, yet a
//! client that sends requests and never reads must not grow its queue without bound. So on an accepted session, such a
//! reply may *overdraw* the queue, and once the overdraft reaches [`OVERDRAFT_MAX`], further requests are *held* in the
//! input. A flush that makes room clears the overdraft and resumes them.
//!
//! For example, with a full queue and reply frames of 96 bytes, each request costs 32 + 96 bytes. The host gets 32
//! requests, and the next one is held.
//!
//! A dialled session neither overdraws nor holds: if both ends stopped reading until they could write, they would
//! deadlock.

use std::num::NonZeroU64;
use std::time::Duration;

pub(crate) use super::broadcast::Earlier;
use super::broadcast::{self, SharedPush};
use super::output;
use crate::clock::RealTime;
use crate::collections::slots::Key;
use crate::error::{NoRoute, SendError};
use crate::requests::followed::Caller;
use crate::requests::{ReplyToken, RequestId};
use crate::state::Core;
use crate::state::events::{HostEvent, SessionNews, Unanswered};
use crate::state::session_view::SessionId;
use crate::state::sessions::{Group, SessionLink, Sessions};
use crate::wire::session::{self, Codec, Frame, Kind, Packet};
use crate::wire::{DeclineReason, Outcome};

/// How many bytes requests and their replies may cost beyond a full queue before requests are held. Without an
/// overdraft, a host that keeps the queue full with pushes would never get a request. A larger one lets each client
/// that does not read take more memory.
const OVERDRAFT_MAX: u32 = 4 << 10;
/// What each request adds to the overdraft besides its reply. So at most 128 requests pass a full queue, even if the
/// host answers them later.
const REQUEST_COST: u32 = 32;

const LOST: SendError = SendError::RouteNotConnected(NoRoute::Lost);

/// What a send does if the queue is full.
#[derive(Clone, Copy, PartialEq, Eq)]
enum IfFull {
    Refuse,
    /// An accepted session queues the frame all the same, and charges it to the overdraft.
    Overdraw,
}

impl IfFull {
    /// Only the request that is being handled has just passed [`holds_request`], so only its reply may overdraw.
    #[inline]
    fn for_reply(sessions: &Sessions, token: &ReplyToken) -> Self {
        if sessions.replies.is_in_handler(token) { Self::Overdraw } else { Self::Refuse }
    }
}

pub(crate) fn push(core: &mut Core, id: SessionId, packet: &Packet<'_>) -> Result<(), SendError> {
    packet.check_name()?;
    send(core, core.sessions.key(id), Kind::Send, packet, IfFull::Refuse)
}

pub(crate) fn push_latest(core: &mut Core, id: SessionId, packet: &Packet<'_>) -> Result<(), SendError> {
    packet.check_name().and(packet.check_metadata())?;
    let mut shared = SharedPush::new(packet, core);
    let pushed = push_shared(core, core.sessions.key(id), &mut shared, Earlier::IsReplaced);
    shared.release(core);
    pushed
}

/// Encodes a packet once, and writes it to each session. Returns how many have accepted it. Closed and full sessions
/// are skipped. Listeners can have different size limits, so `TooLarge` is an error only if no session has accepted.
pub(crate) fn push_many(
    core: &mut Core,
    ids: impl Iterator<Item = SessionId>,
    packet: &Packet<'_>,
    earlier: Earlier,
) -> Result<usize, SendError> {
    packet.check_name().and(packet.check_metadata())?;
    let mut shared = SharedPush::new(packet, core);
    let mut accepted = 0;
    let mut too_large = None;
    for id in ids {
        match push_shared(core, core.sessions.key(id), &mut shared, earlier) {
            Ok(()) => accepted += 1,
            Err(error @ SendError::TooLarge { .. }) => too_large = Some(error),
            Err(_) => {}
        }
    }
    shared.release(core);
    match too_large {
        Some(error) if accepted == 0 => Err(error),
        _ => Ok(accepted),
    }
}

/// Sends a shared push to one session, or refuses it.
fn push_shared(
    core: &mut Core,
    key: Key,
    shared: &mut SharedPush<'_>,
    earlier: Earlier,
) -> Result<(), SendError> {
    let has_room = output::has_room(core, key)
        || (earlier == Earlier::IsReplaced
            && output::fits_as_replacement(&mut core.sessions, key, shared.packet));
    let payload_bytes = shared.packet.payload().len();
    let link = admit(&mut core.sessions, key, Offer { payload_bytes, has_room })?;
    if link.output.wants_ping() {
        output::queue_ping(core, key);
        // The push can bypass the queue only if the ping has left it.
        shared.flush(core, key);
    }
    broadcast::send(core, key, shared, earlier);
    Ok(())
}

/// Stops a session's login timer. Returns whether the session is open.
pub(crate) fn mark_logged_in(sessions: &mut Sessions, id: SessionId) -> bool {
    let open = sessions.links.get_mut(sessions.key(id)).and_then(SessionLink::open_mut);
    let Some(open) = open else { return false };
    open.awaits_login_since = None;
    true
}

/// Sends a request, which only a dialled session can do. After an error, no request is pending.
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
    let key = core.sessions.key(id);
    let deadline = core.call_time(called_at).plus(timeout);
    let (link, group) = core.sessions.open(key).ok_or(LOST)?;
    if group.is_listener() {
        return Err(SendError::Unsupported);
    }
    link.open_mut().ok_or(LOST)?.has_sent_request = true;
    // Sockets with awaited responses get their own part of each turn, so that busy clients cannot crowd them out.
    core.rotation.set_awaited(link.socket, true);
    let request =
        core.sessions.requests.begin(key.index(), deadline).map_err(|_| SendError::TooManyRequests)?;
    let sent = NonZeroU64::new(request.correlation())
        .ok_or(SendError::TooManyRequests)
        .and_then(|sequence| send(core, key, Kind::Request(sequence), packet, IfFull::Refuse));
    if sent.is_err() {
        core.sessions.requests.abandon(request);
    }
    sent.map(|()| request)
}

/// Answers a request with a response. If the send fails, the request stays open.
pub(crate) fn reply(core: &mut Core, token: &ReplyToken, packet: &Packet<'_>) -> Result<(), SendError> {
    let (key, sequence) = request_of(&core.sessions, token)?;
    send(core, key, Kind::Response(sequence), packet, IfFull::for_reply(&core.sessions, token))?;
    forget(core, token);
    Ok(())
}

/// Answers a request with an error. If the send fails, the request stays open.
pub(crate) fn fail(
    core: &mut Core,
    token: &ReplyToken,
    error_code: &str,
    message: &str,
) -> Result<(), SendError> {
    let (key, sequence) = request_of(&core.sessions, token)?;
    send_error(core, key, sequence, error_code, message, IfFull::for_reply(&core.sessions, token))?;
    forget(core, token);
    Ok(())
}

/// Answers a session's request through the calls that also serve service peers, `reply` and `decline`. The `parts` are
/// joined into one payload.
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

/// Checks a request that has waited in the host's own queue, and declines it if the host or its listener shuts down.
/// Returns whether it may still be handled, or `None` if there is no such request.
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

/// Decides whether `input` begins with a request that must wait, because the send queue is full and the overdraft is
/// used up. Each request that finds the queue full is charged to the overdraft.
#[inline(never)]
pub(crate) fn holds_request(core: &mut Core, key: Key, input: &[u8]) -> bool {
    let Some((link, group)) = core.sessions.open(key) else { return false };
    if output::fits(link, group, link.output.len()) {
        return false;
    }
    let is_request = matches!(
        session::parse(input, link.limits.payload_bytes_max),
        Ok(Some(Frame { kind: Kind::Request(_), .. }))
    );
    // Unlike `fits`, `has_room` tries a flush, so it comes last.
    if !is_request || !may_overdraw(link, group) || output::has_room(core, key) {
        return false;
    }
    let link = &mut core.sessions.links[key.index()];
    let Some(open) = link.open_mut() else { return false };
    open.is_holding = open.overdraft >= OVERDRAFT_MAX;
    open.overdraft = open.overdraft.saturating_add(REQUEST_COST);
    link.reading.is_throttled |= link.is_holding();
    link.is_holding()
}

/// Returns whether replies may exceed a session's full queue: it is accepted, and has no closing notice yet.
fn may_overdraw(link: &SessionLink, group: &Group) -> bool {
    group.is_listener() && link.takes_frames()
}

/// Adds a reply of `bytes` to a session's overdraft. Returns false if the session may not overdraw.
#[cold]
fn charge_overdraft(sessions: &mut Sessions, key: Key, bytes: usize) -> bool {
    let session = sessions.open(key).filter(|(link, group)| may_overdraw(link, group));
    let Some(open) = session.and_then(|(link, _)| link.open_mut()) else { return false };
    open.overdraft = open.overdraft.saturating_add(bytes as u32);
    true
}

/// Answers a request with an error on the host's behalf. The error is dropped if it cannot be queued.
pub(super) fn decline(core: &mut Core, key: Key, sequence: NonZeroU64, reason: DeclineReason) {
    let can_overdraw = core.sessions.open(key).is_some_and(|(link, group)| may_overdraw(link, group));
    // A refused send would later give the host a `Writable` that it has not asked for.
    if can_overdraw || output::has_room(core, key) {
        let _ = send_error(core, key, sequence, reason.name(), reason.name(), IfFull::Overdraw);
    }
}

/// Ends an open request. Returns whether it was open.
#[inline]
pub(crate) fn forget(core: &mut Core, token: &ReplyToken) -> bool {
    let Some((owner, _)) = core.sessions.replies.take(token) else { return false };
    if !core.followed.is_empty()
        && let Some(key) = core.sessions.links.key_at(owner)
    {
        core.followed.remove((Caller::Session(key), token.id().number()));
    }
    let leaving =
        core.sessions.links.key_at(owner).filter(|key| core.sessions.is_leaving(*key, core.host.state));
    if let Some(key) = leaving {
        // A drain's closing notice waits for the session's last reply.
        if !core.sessions.replies.has_any(owner) {
            core.sessions.draining.insert(key);
        }
    }
    true
}

/// Returns the link and the sequence number of the open request that `token` stands for.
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
    error_code: &str,
    message: &str,
    if_full: IfFull,
) -> Result<(), SendError> {
    let mut payload = core.io.pool().take();
    session::emit_error(error_code, message, &mut payload);
    let sent = send(
        core,
        key,
        Kind::Error(Some(sequence)),
        &Packet::new("", &payload).with_codec(Codec::Json),
        if_full,
    );
    core.io.pool().give_back(payload);
    sent
}

/// Queues a frame, or refuses it.
#[inline]
fn send(
    core: &mut Core,
    key: Key,
    kind: Kind,
    packet: &Packet<'_>,
    if_full: IfFull,
) -> Result<(), SendError> {
    packet.check_metadata()?;
    let bytes = packet.payload().len();
    match core.sessions.open(key) {
        // The fast path, with one look-up: `admit_slow_path` would accept this frame and add no ping.
        Some((link, group))
            if link.output.is_empty()
                && link.takes_frames()
                && !link.output.wants_ping()
                && bytes <= group.limits.payload_bytes_max as usize =>
        {
            group.totals.sent.count(bytes);
            link.output.note_payload(bytes);
        }
        _ => admit_slow_path(core, key, bytes, session::frame_bytes(kind, packet), if_full)?,
    }
    output::queue(core, key, kind, packet);
    Ok(())
}

/// Prepares the queue for a frame, or refuses the frame. Flushes a full queue, and inserts a ping if one is due.
#[inline(never)]
fn admit_slow_path(
    core: &mut Core,
    key: Key,
    payload_bytes: usize,
    frame_bytes: usize,
    if_full: IfFull,
) -> Result<(), SendError> {
    let has_room = output::has_room(core, key)
        || (if_full == IfFull::Overdraw && charge_overdraft(&mut core.sessions, key, frame_bytes));
    let link = admit(&mut core.sessions, key, Offer { payload_bytes, has_room })?;
    if link.output.wants_ping() {
        output::queue_ping(core, key);
    }
    core.sessions.links[key.index()].output.note_payload(payload_bytes);
    Ok(())
}

/// A payload that is offered to a send queue.
#[derive(Clone, Copy)]
struct Offer {
    payload_bytes: usize,
    /// Whether the caller has found room: in the queue, by an overdraft, or by replacing a push.
    has_room: bool,
}

/// Counts a payload as sent and returns its link, or refuses it. Even without room, a small payload may be admitted
/// behind large ones. `WouldBlock` makes a later `Writable` due.
#[inline]
fn admit(sessions: &mut Sessions, key: Key, offer: Offer) -> Result<&SessionLink, SendError> {
    let (link, group) = sessions.open(key).ok_or(LOST)?;
    let bytes = offer.payload_bytes;
    let bytes_max = group.limits.payload_bytes_max;
    if bytes > bytes_max as usize {
        return Err(SendError::TooLarge { bytes, bytes_max });
    }
    if !offer.has_room && !output::fits_behind_bulk(link, group, bytes) {
        link.open_mut().ok_or(LOST)?.wants_room = true;
        group.totals.sent.queue_full += 1;
        return Err(SendError::WouldBlock);
    }
    group.totals.sent.count(bytes);
    Ok(link)
}

/// Ends one of the host's requests for a cancel or a time-out. Returns whether it was pending.
pub(crate) fn give_up(core: &mut Core, request: RequestId, why: Unanswered) -> bool {
    let link =
        core.sessions.requests.position_of(request).and_then(|(owner, _)| core.sessions.links.at(owner));
    // A closed session's requests already have their end in the event queue, before `Closed`. A new session may have
    // taken the same slot meanwhile, but it cannot have sent a request yet.
    let is_pending = link.and_then(SessionLink::open).is_some_and(|open| open.has_sent_request);
    if is_pending {
        core.sessions.requests.cancel(request);
        core.emit(HostEvent::Session(SessionNews::Ended(request, why)));
    }
    is_pending
}
