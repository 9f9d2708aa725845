//! Ends a session: the host gets `Closed` exactly once, the peer gets the reason, and the socket closes when the last
//! frames are safe.
//!
//! TCP resets a connection if a closed socket has or receives input, and the reset can destroy output that the peer has
//! not read. One ping from the peer is enough. So this is a *lingering close*, as in HTTP servers:
//!
//! 1. [`close`] ends the session for the host, and queues the closing notice behind all other output.
//! 2. [`linger`] keeps the socket. The output is written, the writing half is shut down, and input is discarded.
//! 3. [`remove`] closes the socket when the peer has closed too, or when [`check_linger`] gives up.
//!
//! The wait is [`LINGER`] plus the time that the unread output needs at `bytes_per_second_min`. With the defaults and
//! 100 KiB unread, that is 2 s + 3 s.
//!
//! A drain ([`draining`](super::draining)) uses the same wait, but keeps the session open during it, so that input is
//! still delivered. An end that may have lost input is a *cut*, and makes the drain incomplete.

use std::borrow::Cow;
use std::time::Duration;

use super::{input, output};
use crate::clock::{ClockTime, WATCH_STEP, WatchTime};
use crate::collections::pool::Pool;
use crate::collections::slots::Key;
use crate::io::{self, Inbound, PendingConnection};
use crate::protocol::watching;
use crate::requests::followed::Caller;
use crate::rotation::Rotation;
use crate::state::Core;
use crate::state::dial::backoff::{Backoff, STABLE_AFTER};
use crate::state::events::{HostEvent, SessionNews, Unanswered};
use crate::state::outcome::{Loss, WaitEnd};
use crate::state::session_view::{Session, SessionEnd};
use crate::state::sessions::{IN_FLIGHT_BYTES_MAX, InputEnd, Limits, Linger, Open, Role, SessionLink, Stage};
use crate::wire::HostState;
use crate::wire::session::http::{self, Status};
use crate::wire::session::websocket::WebSocket;
use crate::wire::session::{self, CLOSING, CloseReason};

/// How long a link waits for the peer's close, once its last frames could have arrived. With a shorter wait, a peer
/// that is briefly busy can lose those frames. With a longer one, a peer that never closes holds a file descriptor, and
/// delays a drain, for longer.
pub(super) const LINGER: Duration = Duration::from_secs(2);
/// Up to this much unread output is left to the kernel after a close, without a reset or a time limit. A larger value
/// lets clients that do not read pin more kernel memory. With a smaller one, more late readers lose their last frames.
const LEFTOVER_BYTES_MAX: u64 = 64 << 10;

/// The most pending requests that a close ends itself. The others end one by one as the host takes its events, still
/// before `Closed`. The value only bounds the work of one step.
const REQUESTS_AT_ONCE_MAX: usize = 64;

/// What becomes of the socket when its session ends.
#[derive(Clone, Copy)]
enum Teardown {
    /// Send the closing notice, if one is due, and wait for the peer's close.
    Graceful,
    /// Close the socket now, without a notice.
    Abort(Reset),
}

/// When an abort resets the connection, which frees the output that the kernel still holds.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Reset {
    Always,
    /// Only if output is still queued, or the link began to linger with more than [`LEFTOVER_BYTES_MAX`] in flight.
    IfBacklogged,
}

/// The state of the wait for the peer's close.
enum LingerState {
    /// The peer may still be reading our last frames, or sending its own.
    Waiting { until: WatchTime },
    /// The time of a draining session is over, but its close may lie behind input that it has sent in time.
    ReadingBacklog,
    /// The peer has had its time, or has stopped reading.
    Expired,
    /// Nothing is left to wait for.
    Finished,
}

/// Ends an open session. Returns whether it was open.
pub(crate) fn close(core: &mut Core, key: Key, end: SessionEnd, text: Cow<'static, str>) -> bool {
    // A peer that does not read would never see a notice. Its backlog may all lie in the kernel after the last flush.
    let teardown =
        if end == SessionEnd::NotReading { Teardown::Abort(Reset::Always) } else { Teardown::Graceful };
    close_as(core, key, end, text, teardown)
}

/// Resets the connection of a session that is open or closing. Returns whether there was one.
pub(crate) fn reset(core: &mut Core, key: Key) -> bool {
    let Some(link) = core.sessions.links.get_mut(key) else { return false };
    if link.open().is_none() && !link.is_closing() {
        return false;
    }
    link.output.clear(core.io.pool());
    // This makes `may_have_unread_input` true, so a drain counts the packets in the socket even if no poll has reported
    // them.
    link.reading.is_stopped = true;
    let end = SessionEnd::Closed(CloseReason::TransportError);
    let was_open = close_as(core, key, end, "".into(), Teardown::Abort(Reset::Always));
    if !was_open {
        abort(core, key, Reset::Always);
    }
    true
}

/// Ends an open session and its requests, tears its link down, and queues `Closed`. Returns whether it was open.
fn close_as(
    core: &mut Core,
    key: Key,
    mut end: SessionEnd,
    mut text: Cow<'static, str>,
    teardown: Teardown,
) -> bool {
    let now = core.clock_now();
    let Some((link, group)) = core.sessions.open(key) else { return false };
    let Some(session) = link.session.clone() else { return false };
    let Some(open) = link.open_mut() else { return false };
    // The flushes below must not report `Writable` for a session that is ending.
    open.wants_room = false;
    let Open { opened_at, has_sent_request, notice, .. } = *open;
    let has_drain_notice = notice.is_some();
    let group_key = link.group;

    // Loss is judged by the real cause. But after a drain's notice, the host is told that the drain has ended the
    // session, unless the host has closed the session itself, which includes `close_untrusted`.
    let wait_end = WaitEnd::Session { end, is_reset: link.stream.is_reset() };
    group.is_drain_cut |= group.is_draining && wait_end.loss() != Loss::None;
    if has_drain_notice && !matches!(end, SessionEnd::Closed(_) | SessionEnd::Untrusted) {
        end = if session.is_dialled { SessionEnd::Stopped } else { SessionEnd::Drained };
        text = "".into();
    }

    let timeout = close_timeout(link, end, core.watch.moment().watched);
    if let (SessionEnd::Protocol | SessionEnd::UnfinishedFrame, Some(websocket)) = (end, &mut link.websocket)
    {
        websocket.note_broken(&text);
    }
    group.open -= 1;
    group.totals.closed.count(end.name());
    if let Role::Dialler { backoff, .. } = &mut group.role {
        let at = redial_time(backoff, end, opened_at, now);
        core.sessions.wake_group(group_key, at);
    }
    core.end_wait(wait_end);
    // If this session has sent no request, those under its index belong to an earlier session in the same slot.
    if has_sent_request {
        end_first_requests(core, key);
    }
    core.sessions.replies.forget(key.index());
    watching::lose(core, Caller::Session(key), None);

    match teardown {
        Teardown::Abort(reset) => abort(core, key, reset),
        Teardown::Graceful if has_drain_notice => linger(core, key, timeout),
        Teardown::Graceful => {
            if let Some(reason) = reason_of(end, &session) {
                send_notice(core, key, reason, &text);
            }
            linger(core, key, timeout);
        }
    }
    // The partial frame must not keep its memory while the link lingers.
    if end == SessionEnd::UnfinishedFrame {
        input::discard(core, key);
    }
    // A dialler sends a drain's notice only while the engine stops. The stop could not free the dialler while this
    // session was open.
    if has_drain_notice && session.is_dialled {
        core.sessions.groups.remove(group_key);
    }
    // On delivery, `Abandoned` expands to one event for each remaining request. If these are an earlier session's, its
    // own `Abandoned` ends them first, and this one yields nothing.
    if core.sessions.requests.has_any(key.index()) {
        core.emit(HostEvent::Abandoned(key));
    }
    core.emit(HostEvent::Session(SessionNews::Closed(session, end, text)));
    true
}

/// Returns when a dialler dials again after its session has ended. A short session counts as a failed attempt, so the
/// waits keep growing at a server that accepts and then refuses.
fn redial_time(backoff: &mut Backoff, end: SessionEnd, opened_at: ClockTime, now: ClockTime) -> ClockTime {
    if now.since(opened_at) >= STABLE_AFTER {
        backoff.reset();
        if end == SessionEnd::PeerClosed(CloseReason::Drain) {
            backoff.expect_successor(now);
        }
    }
    backoff.next_attempt(None, now)
}

/// Ends up to [`REQUESTS_AT_ONCE_MAX`] pending requests of a session that closes.
fn end_first_requests(core: &mut Core, key: Key) {
    for _ in 0..REQUESTS_AT_ONCE_MAX {
        let Some(ended) = end_request(core, key) else { break };
        core.emit(ended);
    }
}

/// Ends the oldest request of a closed session, and returns its event.
pub(crate) fn end_request(core: &mut Core, key: Key) -> Option<HostEvent> {
    let why =
        if core.host.state == HostState::Stopped { Unanswered::Shutdown } else { Unanswered::RouteLost };
    core.sessions
        .requests
        .next_of(key.index())
        .map(|(request, _)| HostEvent::Session(SessionNews::Ended(request, why)))
}

/// Returns the reason for the closing notice, or `None` if the peer would not read one.
fn reason_of(end: SessionEnd, session: &Session) -> Option<CloseReason> {
    match end {
        SessionEnd::Closed(reason) => Some(reason),
        SessionEnd::PeerClosed(_) | SessionEnd::Disconnected | SessionEnd::NotReading => None,
        SessionEnd::Untrusted => Some(CloseReason::TransportError),
        SessionEnd::Silent => Some(CloseReason::Heartbeat),
        SessionEnd::Protocol | SessionEnd::UnfinishedFrame => Some(CloseReason::ProtocolError),
        SessionEnd::NotLoggedIn | SessionEnd::Idle | SessionEnd::Displaced => Some(CloseReason::Idle),
        SessionEnd::Stopped if session.is_dialled => Some(CloseReason::ClientClose),
        SessionEnd::Drained | SessionEnd::Stopped => Some(CloseReason::Drain),
    }
}

/// Returns how long a link should wait for the peer's close: a grace period, plus the time to read the output.
pub(super) fn close_timeout(link: &mut SessionLink, end: SessionEnd, now: WatchTime) -> Duration {
    let allows_long_pauses = link.limits.silence_time_max > Limits::SILENCE_DEFAULT;
    let grace = match end {
        // The silence time-out has already included time for reading.
        SessionEnd::Silent => return LINGER,
        // A healthy client may be in such a pause just now, for example to load a level. When the engine stops, the
        // stop's deadline replaces this time-out (`scan.rs`).
        SessionEnd::Closed(_) | SessionEnd::Drained if allows_long_pauses => link.limits.silence_time_max,
        _ => LINGER,
    };
    link.update_progress(now);
    let output_unread_by_peer = link.unread();
    let timeout = grace + link.limits.transit_time(output_unread_by_peer);
    // A full socket gets at least the time that it would get in an open session.
    if link.writing.full_since.is_some() { timeout.max(link.limits.write_time()) } else { timeout }
}

/// Queues the closing notice behind all other output. If the only output so far is the unsent acceptance of a WebSocket
/// upgrade, an HTTP error replaces it instead, because clients back off only after a failed dial.
pub(super) fn send_notice(core: &mut Core, key: Key, reason: CloseReason, text: &str) {
    let Some(link) = core.sessions.links.get_mut(key) else { return };
    let subprotocol = link.session.as_ref().and_then(|session| session.subprotocol());
    let is_upgrade_unanswered = link.output.is_unwritten_with_len(http::acceptance_bytes(subprotocol));
    if is_upgrade_unanswered && link.is_websocket_server() {
        link.websocket = None;
        link.output.clear(core.io.pool());
        // The upgrade is refused, so further input is neither parsed nor counted as packets.
        link.session = None;
        let status = if reason == CloseReason::Drain { Status::Unavailable } else { Status::Forbidden };
        return output::append(core, key, |_, out| http::emit_response(status, text, true, out));
    }
    let mut payload = core.io.pool().take();
    session::emit_closing(reason, text, &mut payload);
    output::queue_control(core, key, CLOSING, &payload);
    core.io.pool().give_back(payload);
}

/// Begins the wait for the peer's close. The caller stores the result in the link's stage.
pub(super) fn await_close(core: &mut Core, key: Key, timeout: Duration) -> Linger {
    let until = core.watched_now().plus(timeout);
    core.sessions.set_link_timer(key, core.clock_now().plus(LINGER));
    let link = &mut core.sessions.links[key.index()];
    // An older watermark does not cover what arrives during this wait.
    link.reading.watermark = None;
    // `input::has_handled_backlog` takes much input since these positions as a sign of a backlog. If the socket is
    // empty now, earlier traffic must not count.
    if !may_have_unread_input(link, &core.rotation) {
        link.reading.watermark_positions = [link.stream.position(); 2];
    }
    if link.output.is_empty() {
        // The silence that `reads_until` allows begins now. With output left, the last flush does this.
        link.note_last_write(core.watch.moment().watched);
    }
    // No reply can follow the last frame, so held requests need not wait for room any more.
    if link.is_holding() {
        core.rotation.note_readable(link.socket);
    }
    Linger { until, has_much_in_flight: link.unread() > LEFTOVER_BYTES_MAX, ..Linger::default() }
}

/// Returns whether input may wait in a link's socket. `is_stopped` means that we have paused reading, which to the
/// rotation looks like an empty socket.
fn may_have_unread_input(link: &SessionLink, rotation: &Rotation<Inbound>) -> bool {
    link.reading.is_stopped || !rotation.is_empty(link.account)
}

/// Keeps the socket of a link that has queued its last frame, until the peer closes or `timeout` is over. If a drain
/// has already begun that wait, the wait keeps its deadline.
pub(super) fn linger(core: &mut Core, key: Key, timeout: Duration) {
    let Some(link) = core.sessions.links.get_mut(key) else { return };
    let begun = link.linger().copied();
    // A dialler that drains has already sent its Close frame, with its notice.
    let has_sent_close = begun.is_some() && link.is_websocket_client();
    if link.websocket.is_some() && !has_sent_close {
        output::append_control(core, key, WebSocket::emit_close);
    }
    let linger = begun.unwrap_or_else(|| await_close(core, key, timeout));
    core.io.shared.acceptors.leave(PendingConnection::Session(key));
    let is_within_linger_limits = core.sessions.begin_closing(key, linger);
    // One call can close many sessions, so the setting `strict_budget` leaves their writes to later steps.
    if !core.io.shared.is_strict() {
        output::flush(core, key);
    }
    // Reading must resume to find the peer's close, but with a limit against floods.
    let link = &mut core.sessions.links[key.index()];
    link.reading.is_throttled = true;
    if link.reading.is_stopped {
        core.rotation.note_readable(link.socket);
    }
    let is_shut_down = output::shut_down_if_flushed(link);
    let have_both_closed = is_shut_down && link.reading.end == InputEnd::Read;
    if have_both_closed || !is_within_linger_limits {
        flush_and_remove(core, key);
    }
}

/// Handles the timer of a link that waits for its peer's close: schedules the next check, or closes the socket.
pub(super) fn check_linger(core: &mut Core, key: Key) {
    output::flush(core, key);
    let moment = core.watch.moment();
    let Some(link) = core.sessions.links.get_mut(key) else { return };
    match review_linger(link, &mut core.rotation, moment.watched) {
        LingerState::Waiting { until } => {
            // Input may have moved the deadline, and the new deadline needs its own watermark.
            link.reading.watermark = None;
            core.sessions.set_link_timer(key, moment.watches(until).min(moment.now.plus(WATCH_STEP)));
        }
        // A full socket needs a round trip or more to refill, so an immediate check would find it empty.
        LingerState::ReadingBacklog => core.sessions.set_link_timer(key, moment.now.plus(WATCH_STEP)),
        LingerState::Expired => {
            // Only a draining session is still open here. Closing it makes the drain incomplete.
            close(core, key, SessionEnd::Drained, "".into());
            abort(core, key, Reset::IfBacklogged);
        }
        LingerState::Finished => remove(core, key),
    }
}

/// Decides whether a link keeps waiting for its peer's close. May take a watermark.
fn review_linger(link: &mut SessionLink, rotation: &mut Rotation<Inbound>, now: WatchTime) -> LingerState {
    // The session has ended, and either both sides have closed or `remove` has packets left to count.
    if link.is_over() {
        return LingerState::Finished;
    }
    let Some(&mut Linger { mut until, late_bytes, .. }) = link.linger() else { return LingerState::Finished };
    link.update_progress(now);
    // Once all output is written, a silent peer need not get the whole time for a large download.
    if link.output.is_empty() {
        until = until.min(link.reads_until());
    }
    // In a drain, the peer's close lies behind its own backlog, so each byte that arrives earns the time that it takes
    // at the minimum rate. More than kernels can buffer is a flood, which earns nothing.
    let awaits_backlog = link.open().is_some() && late_bytes < IN_FLIGHT_BYTES_MAX;
    if awaits_backlog {
        until = until.plus(link.limits.transit_time(late_bytes));
    }
    let has_stopped_reading = link.has_stopped_reading(link.limits.write_time().max(LINGER), now);
    if now < until && !has_stopped_reading {
        return LingerState::Waiting { until };
    }
    // Wait for what had arrived, and for what a full socket may have held back. To wait for any unread input would let
    // a client that ignores the notice hold an overloaded host until the drain's deadline.
    if awaits_backlog && !input::has_handled_backlog(link, rotation, input::FOR_DRAIN) {
        return LingerState::ReadingBacklog;
    }
    LingerState::Expired
}

/// Handles the end of a socket's input: the peer has closed, or the connection or its TLS has failed.
pub(crate) fn input_ended(core: &mut Core, key: Key) {
    let Some(link) = core.sessions.links.get_mut(key) else { return };
    link.reading.end = InputEnd::Read;
    let is_flushed = link.output.is_empty();
    let was_open = match link.stream.failure() {
        Some(failure) => close(core, key, SessionEnd::Protocol, failure.to_string().into()),
        None => close(core, key, SessionEnd::Disconnected, "".into()),
    };
    // A link with queued output stays, because the peer may have closed only its sending half.
    if !was_open && is_flushed {
        remove(core, key);
    }
}

/// Writes all that the socket takes, and closes it. The write ignores the turn budget, because no later one follows.
pub(super) fn flush_and_remove(core: &mut Core, key: Key) {
    core.unbudgeted(|core| output::flush(core, key));
    remove(core, key);
}

/// Writes all that the socket takes at the deadline of a stop, and closes it.
///
/// If only a strict turn budget has delayed the last bytes, the peer has had no chance to read them. It then gets
/// [`io::CLOSE_LINGER`] from that write, because any input after the close would reset the connection.
pub(super) fn end_at_stop(core: &mut Core, key: Key) {
    output::note_deferred_write(core, key);
    core.unbudgeted(|core| output::flush(core, key));
    let Some(link) = core.sessions.links.get(key) else { return };
    // `is_strict` is false within `Core::unbudgeted`, as in the engine's final turn, even if a write was deferred
    // before.
    let may_wait = link.output.is_empty() && core.io.shared.is_strict();
    match link.writing.deferred_write_at.map(|at| at.plus(io::CLOSE_LINGER)) {
        Some(until) if may_wait && until > core.watch.moment().now => {
            // `set_link_timer` would cap this time at the deadline, which has passed.
            core.sessions.link_timers.set(key.index(), (until, key));
        }
        _ => remove(core, key),
    }
}

/// Closes a socket after one last flush, without waiting for the peer.
fn abort(core: &mut Core, key: Key, reset: Reset) {
    core.unbudgeted(|core| output::flush(core, key));
    let Some(link) = core.sessions.links.get_mut(key) else { return };
    // The flag is cleared, because after a reset `remove` has no leftovers to limit.
    let has_much_in_flight =
        link.linger().is_some_and(|linger| std::mem::take(&mut linger.has_much_in_flight));
    if reset == Reset::Always || has_much_in_flight || !link.output.is_empty() {
        // A limit of zero turns the close into a reset.
        link.stream.limit_leftovers(Duration::ZERO);
    }
    remove(core, key);
}

/// Closes the socket of a link whose session has ended or never opened, and frees the link. Packets that the host will
/// not get are counted as unhandled first. If that takes more steps, the link's timer calls this function again.
pub(super) fn remove(core: &mut Core, key: Key) {
    let Some(link) = core.sessions.links.get_mut(key) else { return };
    core.io.shared.acceptors.leave(PendingConnection::Session(key));
    limit_kernel_leftovers(link);
    if link.session.is_some()
        && let Count::Paused { bytes_read } = count_unhandled(core, key)
    {
        core.sessions.set_stage(key, Stage::Counting(bytes_read));
        core.sessions.set_link_timer(key, core.watch.moment().now);
        return;
    }
    input::discard(core, key);
    let Some(mut link) = core.sessions.remove(key) else { return };
    link.output.clear(core.io.pool());
    core.rotation.remove_socket(link.socket);
    core.io.tcp().close(link.stream);
}

/// Limits how long the kernel keeps a closed socket's output while the peer takes none of it. Otherwise many clients
/// that do not read could pin much kernel memory.
fn limit_kernel_leftovers(link: &mut SessionLink) {
    // A dialler has only one peer, and a slow server may still be working through its packets.
    let is_dialled = link.session.as_ref().is_some_and(|session| session.is_dialled);
    if !is_dialled && link.linger().is_some_and(|linger| linger.has_much_in_flight) {
        // A client that drains closes its sending half first, and reads on. Its TCP window opens only when it has
        // handled much of its receive buffer, so it needs more time.
        let is_half_closed = link.reading.end == InputEnd::Read;
        let reading_time =
            if is_half_closed { link.limits.transit_time(link.unread()) } else { Duration::ZERO };
        link.stream.limit_leftovers(link.limits.write_time().max(LINGER).saturating_add(reading_time));
    }
}

/// How far the count of a closing link's unhandled packets has come.
enum Count {
    Done,
    /// Another step must follow. `bytes_read` covers all steps so far, with each read taken as a full one.
    Paused {
        bytes_read: u32,
    },
}

/// Counts the packets in a link's input buffer as unhandled. In a drain or a stop, also counts those in its socket.
fn count_unhandled(core: &mut Core, key: Key) -> Count {
    let link = &mut core.sessions.links[key.index()];
    let unhandled = &mut core.stats.counters.unhandled;
    drop_whole_frames(link, unhandled, core.io.pool());
    // Only a host or listener that shuts down cuts off well-behaved sessions. A serving host must not spend its time on
    // counting a flood.
    let group = core.sessions.groups.get(link.group);
    let state = group.map_or(core.host.state, |group| group.state(core.host.state));
    if state.admits() || !may_have_unread_input(link, &core.rotation) {
        return Count::Done;
    }
    // During this link's share, the turn may hold bytes that come before those in the socket. Without them the frame
    // boundaries are unknown, so the count waits for a later step. A turn that has read the end of the input has
    // handled all whole frames.
    let is_in_handler = core.rotation.serves(link.socket) && link.reading.end != InputEnd::Read;
    let step_bytes = if is_in_handler { 0 } else { core.io.shared.step_bytes as u64 };
    count_unread(link, step_bytes, unhandled, core.io.pool())
}

/// Reads and drops about `step_bytes` from a socket that closes, and adds the packets among them to `unhandled`.
fn count_unread(link: &mut SessionLink, step_bytes: u64, unhandled: &mut u64, pool: &mut Pool) -> Count {
    let read_before = if let Stage::Counting(bytes) = link.stage { bytes } else { 0 };
    let mut bytes_read = read_before;
    let mut scratch = [0; 4 << 10];
    // A watermark would hide the input behind it.
    link.stream.clear_watermark();
    loop {
        let is_valid = drop_whole_frames(link, unhandled, pool);
        let is_flood = u64::from(bytes_read) >= IN_FLIGHT_BYTES_MAX;
        if !is_valid || is_flood {
            return Count::Done;
        }
        if u64::from(bytes_read - read_before) >= step_bytes {
            return Count::Paused { bytes_read };
        }
        if !input::read_into_input(link, &mut scratch, link.progress.heard_at, pool) {
            return Count::Done;
        }
        bytes_read += scratch.len() as u32;
    }
}

/// Drops the whole frames in a link's input buffer, and adds their messages and requests to `unhandled`. Returns false
/// if malformed bytes follow.
fn drop_whole_frames(link: &mut SessionLink, unhandled: &mut u64, pool: &mut Pool) -> bool {
    let (packets, bytes, is_valid) =
        session::count_packets(link.input.bytes(), link.limits.payload_bytes_max);
    link.input.consume(bytes, pool);
    *unhandled += packets;
    is_valid
}
