//! The end of a session: the host learns it once, the other end gets the reason, and the socket closes when the
//! last frames are safe.

use std::borrow::Cow;
use std::time::Duration;

use super::{input, output};
use crate::clock::{WATCH_STEP, WatchTime};
use crate::collections::pool::Pool;
use crate::collections::slots::Key;
use crate::io::{self, PendingConnection};
use crate::state::Core;
use crate::state::dial::backoff::STABLE_AFTER;
use crate::state::events::{HostEvent, SessionNews, Unanswered};
use crate::state::session_view::SessionEnd;
use crate::state::sessions::{IN_FLIGHT_BYTES_MAX, InputEnd, Limits, Linger, Open, Role, SessionLink, Stage};
use crate::wire::HostState;
use crate::wire::session::http::{self, Status};
use crate::wire::session::websocket::WebSocket;
use crate::wire::session::{self, CLOSING, CloseReason};

/// How long a closed session waits for the other end's close, once its last frames could have arrived.
pub(super) const LINGER: Duration = Duration::from_secs(2);
/// So few bytes may stay in the kernel after a close.
const LEFTOVER_BYTES_MAX: u64 = 64 << 10;

/// A close ends so many requests. The others end one by one, before the host hears of the close.
const REQUESTS_AT_ONCE_MAX: usize = 64;

/// Ends an open session. Returns whether it was open.
pub(crate) fn close(core: &mut Core, key: Key, end: SessionEnd, text: Cow<'static, str>) -> bool {
    close_as(core, key, (end, text), (end == SessionEnd::NotReading).then_some(false))
}

/// Resets the connection of a session, open or not. Returns whether there was one.
pub(crate) fn reset(core: &mut Core, key: Key) -> bool {
    let is_known = |link: &&mut SessionLink| link.open().is_some() || link.is_closing();
    let Some(link) = core.sessions.links.get_mut(key).filter(is_known) else { return false };
    link.output.clear(core.io.pool());
    link.reading.is_stopped = true;
    if !close_as(core, key, (SessionEnd::Closed(CloseReason::TransportError), "".into()), Some(true)) {
        abort(core, key, true);
    }
    true
}

/// If the other end `is_given_up`, it gets no notice, and maybe a reset.
fn close_as(
    core: &mut Core,
    key: Key,
    (end, text): (SessionEnd, Cow<'static, str>),
    is_given_up: Option<bool>,
) -> bool {
    let (now, watched) = (core.clock_now(), core.watch.moment().watched);
    let Some((link, group)) = core.sessions.open(key) else { return false };
    let (Some(session), Some(&Open { opened_at, has_sent_request, notice, .. })) =
        (link.session.clone(), link.open())
    else {
        return false;
    };
    let (group_key, has_notice) = (link.group, notice.is_some());
    let is_cut = may_lack_packets(link, end);
    group.is_drain_cut |= is_cut && group.is_draining;
    let (end, text) = match end {
        SessionEnd::Closed(_) | SessionEnd::Untrusted => (end, text),
        _ if has_notice && session.is_dialled => (SessionEnd::Stopped, "".into()),
        _ if has_notice => (SessionEnd::Drained, "".into()),
        _ => (end, text),
    };
    let time = close_timeout(link, end, watched);
    if let (SessionEnd::Protocol | SessionEnd::UnfinishedFrame, Some(websocket)) = (end, &mut link.websocket)
    {
        websocket.note_broken(&text);
    }
    link.open_mut().into_iter().for_each(|open| open.wants_room = false);
    let at_once = if has_sent_request { REQUESTS_AT_ONCE_MAX } else { 0 };
    group.open -= 1;
    group.totals.closed.count(end.name());
    if let Role::Dialler { backoff, .. } = &mut group.role {
        if now.since(opened_at) >= STABLE_AFTER {
            backoff.reset();
            if end == SessionEnd::PeerClosed(CloseReason::Drain) {
                backoff.expect_successor(now);
            }
        }
        let at = backoff.next_attempt(now);
        core.sessions.wake_group(group_key, at);
    }
    if is_cut {
        core.note_cut();
    }
    for _ in 0..at_once {
        let Some(ended) = end_request(core, key) else { break };
        core.emit(ended);
    }
    core.sessions.replies.forget(key.index());
    if let Some(resets) = is_given_up {
        abort(core, key, resets);
    } else {
        if let Some(reason) = reason_of(end, session.is_dialled).filter(|_| !has_notice) {
            send_notice(core, key, reason, &text);
        }
        linger(core, key, time);
    }
    if end == SessionEnd::UnfinishedFrame {
        input::discard(core, key);
    }
    // The stop has removed this dialler, and has kept it only for its open session.
    if has_notice && session.is_dialled {
        core.sessions.groups.remove(group_key);
    }
    if core.sessions.requests.has_any(key.index()) {
        core.emit(HostEvent::Abandoned(key));
    }
    core.emit(HostEvent::Session(SessionNews::Closed(session, end, text)));
    true
}

/// Returns whether incoming packets may be missing at this end of a session, unless the host has closed it itself. Only the other
/// end's close proves that all have come. After a reset, its kernel may have discarded some.
fn may_lack_packets(link: &SessionLink, end: SessionEnd) -> bool {
    match end {
        SessionEnd::PeerClosed(_) | SessionEnd::Closed(_) => false,
        SessionEnd::Disconnected => link.stream.is_reset(),
        _ => true,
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

/// Returns the reason that the other end gets.
fn reason_of(end: SessionEnd, is_dialled: bool) -> Option<CloseReason> {
    match end {
        SessionEnd::Closed(reason) => Some(reason),
        SessionEnd::PeerClosed(_) | SessionEnd::Disconnected | SessionEnd::NotReading => None,
        SessionEnd::Untrusted => Some(CloseReason::TransportError),
        SessionEnd::Silent => Some(CloseReason::Heartbeat),
        SessionEnd::Protocol | SessionEnd::UnfinishedFrame => Some(CloseReason::ProtocolError),
        SessionEnd::NotLoggedIn | SessionEnd::Idle => Some(CloseReason::Idle),
        SessionEnd::Stopped if is_dialled => Some(CloseReason::ClientClose),
        SessionEnd::Drained | SessionEnd::Stopped => Some(CloseReason::Drain),
    }
}

/// Returns how long a link waits for the other end's close at most. That end's pings would reset a closed socket, and
/// destroy what it has not read yet. A host that allows long pauses also allows one before its own close.
pub(super) fn close_timeout(link: &mut SessionLink, end: SessionEnd, now: WatchTime) -> Duration {
    let pause = match end {
        SessionEnd::Silent => return LINGER,
        SessionEnd::Closed(_) | SessionEnd::Drained if link.limits.silence_time_max > Limits::SILENCE => {
            link.limits.silence_time_max
        }
        _ => LINGER,
    };
    link.update_progress(now);
    let time = pause + link.limits.transit_time(link.unread());
    if link.writing.full_since.is_some() { time.max(link.limits.write_time()) } else { time }
}

/// Sends the closing notice behind all other output. A WebSocket client that has got nothing yet is refused in
/// HTTP instead: only after a failed dial does it wait before the next one.
pub(super) fn send_notice(core: &mut Core, key: Key, reason: CloseReason, text: &str) {
    let Some(link) = core.sessions.links.get_mut(key) else { return };
    let subprotocol = link.session.as_ref().and_then(|session| session.subprotocol());
    let is_unanswered = link.output.is_unwritten_with_len(http::acceptance_bytes(subprotocol));
    if link.websocket.take_if(|websocket| is_unanswered && !websocket.is_client()).is_some() {
        link.output.clear(core.io.pool());
        link.session = None;
        let status = if reason == CloseReason::Drain { Status::Unavailable } else { Status::Forbidden };
        return output::append(core, key, |_, out| http::emit_response(status, text, true, out));
    }
    let mut payload = core.io.pool().take();
    session::emit_closing(reason, text, &mut payload);
    output::queue_control(core, key, CLOSING, &payload);
    core.io.pool().give_back(payload);
}

/// Begins the wait for the other end's close. The caller keeps it in the stage of the link.
pub(super) fn await_close(core: &mut Core, key: Key, time: Duration) -> Linger {
    let (until, moment) = (core.watched_now().plus(time), core.watch.moment());
    core.sessions.set_link_timer(key, core.clock_now().plus(LINGER));
    let link = &mut core.sessions.links[key.index()];
    link.reading.watermark = None;
    if core.rotation.is_empty(link.account) && !link.reading.is_stopped {
        link.reading.watermark_positions = [link.stream.position(); 2];
    }
    if link.output.is_empty() {
        link.note_last_write(moment.watched);
    }
    if link.is_holding() {
        core.rotation.note_readable(link.socket);
    }
    Linger { until, has_much_in_flight: link.unread() > LEFTOVER_BYTES_MAX, ..Linger::default() }
}

/// Keeps the socket of a link that has queued its last frame, until the other end closes it or `time` is over.
pub(super) fn linger(core: &mut Core, key: Key, time: Duration) {
    let Some(link) = core.sessions.links.get_mut(key) else { return };
    let begun = link.linger().copied();
    // A dialler that drains has already sent its Close frame, with its notice.
    if link.websocket.as_ref().is_some_and(|it| begun.is_none() || !it.is_client()) {
        output::append_control(core, key, WebSocket::emit_close);
    }
    let linger = begun.unwrap_or_else(|| await_close(core, key, time));
    core.io.shared.acceptors.leave(PendingConnection::Session(key));
    let is_crowded = !core.sessions.begin_closing(key, linger);
    // One call can close many sessions.
    if !core.io.shared.is_strict() {
        output::flush(core, key);
    }
    let link = &mut core.sessions.links[key.index()];
    link.reading.is_throttled = true;
    if link.reading.is_stopped {
        core.rotation.note_readable(link.socket);
    }
    if output::shut_down_if_flushed(link) && link.reading.end == InputEnd::Read || is_crowded {
        flush_and_remove(core, key);
    }
}

/// Gives up a link that has waited long enough for the other end's close, or whose other end no longer reads.
///
/// In a drain, that close lies behind the client's backlog. So the backlog has the time of its bytes at the least rate, and the
/// link is not given up while a full socket may hold the rest back. Unread input alone is no reason to wait: a client that ignores
/// the notice would then hold an overloaded host until its deadline.
pub(super) fn check_linger(core: &mut Core, key: Key) {
    output::flush(core, key);
    let (moment, Some(link)) = (core.watch.moment(), core.sessions.links.get_mut(key)) else { return };
    let is_over = link.is_over();
    let Some(&mut Linger { mut until, late_bytes, .. }) = link.linger().filter(|_| !is_over) else {
        return remove(core, key);
    };
    link.update_progress(moment.watched);
    if link.output.is_empty() {
        until = until.min(link.reads_until());
    }
    let takes_backlog = link.open().is_some() && late_bytes < IN_FLIGHT_BYTES_MAX;
    if takes_backlog {
        until = until.plus(link.limits.transit_time(late_bytes));
    }
    let has_stopped_reading = link.has_stopped_reading(link.limits.write_time().max(LINGER), moment.watched);
    if moment.watched < until && !has_stopped_reading {
        link.reading.watermark = None;
        core.sessions.set_link_timer(key, moment.watches(until).min(moment.now.plus(WATCH_STEP)));
    } else if takes_backlog && !input::has_handled_backlog(link, &mut core.rotation, WatchTime::START) {
        // A full socket needs a round trip or more to refill.
        core.sessions.set_link_timer(key, moment.now.plus(WATCH_STEP));
    } else {
        close(core, key, SessionEnd::Drained, "".into());
        abort(core, key, false);
    }
}

/// Handles the end of a socket's input.
pub(crate) fn input_ended(core: &mut Core, key: Key) {
    let Some(link) = core.sessions.links.get_mut(key) else { return };
    link.reading.end = InputEnd::Read;
    let is_flushed = link.output.is_empty();
    let (end, text) = match link.stream.failure() {
        Some(failure) => (SessionEnd::Protocol, failure.to_string().into()),
        None => (SessionEnd::Disconnected, "".into()),
    };
    if !close(core, key, end, text) && is_flushed {
        remove(core, key);
    }
}

/// Closes the socket of a link that gets no more steps, after writing all that it takes.
pub(super) fn flush_and_remove(core: &mut Core, key: Key) {
    core.unbudgeted(|core| output::flush(core, key));
    remove(core, key);
}

/// Does the same when the time of a stop is over. If the last bytes have waited only for the budget, the other end gets the
/// time to read them: any input after the close would reset the connection.
pub(super) fn end_at_stop(core: &mut Core, key: Key) {
    output::note_deferred_write(core, key);
    core.unbudgeted(|core| output::flush(core, key));
    let written =
        core.sessions.links.get(key).filter(|link| link.output.is_empty() && core.io.shared.is_strict());
    let until = written.and_then(|link| link.writing.deferred_write_at).map(|at| at.plus(io::CLOSE_LINGER));
    match until.filter(|until| *until > core.watch.moment().now) {
        Some(until) => core.sessions.link_timers.set(key.index(), (until, key)),
        None => remove(core, key),
    }
}

/// Closes the socket of an end that has had its time. A reset frees what the kernel still holds for it.
fn abort(core: &mut Core, key: Key, resets: bool) {
    core.unbudgeted(|core| output::flush(core, key));
    let Some(link) = core.sessions.links.get_mut(key) else { return };
    let has_much_in_flight =
        link.linger().is_some_and(|linger| std::mem::take(&mut linger.has_much_in_flight));
    if resets || has_much_in_flight || !link.output.is_empty() {
        link.stream.limit_leftovers(Duration::ZERO);
    }
    remove(core, key);
}

/// Closes the socket of a session that is not open. Under a strict budget, counting its unread packets may take more steps.
pub(super) fn remove(core: &mut Core, key: Key) {
    let Some(link) = core.sessions.links.get_mut(key) else { return };
    core.io.shared.acceptors.leave(PendingConnection::Session(key));
    // A dialler needs no guard against a crowd that does not read, and a slow server may still be working through its packets.
    let is_dialled = link.session.as_ref().is_some_and(|session| session.is_dialled);
    if !is_dialled && link.linger().is_some_and(|linger| linger.has_much_in_flight) {
        // Only the kernel sees whether the bytes that it holds still move. A client that drains closes its half first, and its
        // window opens only when it has handled much of its socket.
        let is_half_closed = link.reading.end == InputEnd::Read;
        let reading_time =
            if is_half_closed { link.limits.transit_time(link.unread()) } else { Duration::ZERO };
        link.stream.limit_leftovers(link.limits.write_time().max(LINGER).saturating_add(reading_time));
    }
    // Only a host or a listener that leaves cuts sessions that have done no wrong. A flood must not cost a serving host
    // this time.
    let group = core.sessions.groups.get(link.group);
    let is_counted =
        link.session.is_some() && !group.map_or(core.host.state, |it| it.state(core.host.state)).admits();
    if link.session.is_some() {
        core.stats.counters.unhandled += drop_whole_frames(link, core.io.pool()).0;
    }
    if is_counted && (link.reading.is_stopped || !core.rotation.is_empty(link.account)) {
        // A handler may be reading the bytes that come before those in the socket.
        let is_in_handler = core.rotation.serves(link.socket) && link.reading.end != InputEnd::Read;
        let step_bytes = if is_in_handler { 0 } else { core.io.shared.step_bytes as u64 };
        let (packets, counted) = count_unread(link, step_bytes, core.io.pool());
        core.stats.counters.unhandled += packets;
        if let Some(bytes) = counted {
            core.sessions.set_stage(key, Stage::Counting(bytes));
            return core.sessions.set_link_timer(key, core.watch.moment().now);
        }
    }
    input::discard(core, key);
    let Some(mut link) = core.sessions.remove(key) else { return };
    link.output.clear(core.io.pool());
    core.rotation.remove_socket(link.socket);
    core.io.tcp().close(link.stream);
}

/// Reads about `most` bytes of what has arrived on a socket that closes. Returns the number of packets in them. If more is to be
/// read, also returns the bytes of all steps so far.
fn count_unread(link: &mut SessionLink, most: u64, pool: &mut Pool) -> (u64, Option<u32>) {
    let before = if let Stage::Counting(bytes) = link.stage { bytes } else { 0 };
    let (mut scratch, mut packets, mut counted) = ([0; 4 << 10], 0, before);
    link.stream.clear_watermark();
    loop {
        let (whole, is_valid) = drop_whole_frames(link, pool);
        packets += whole;
        if !is_valid || u64::from(counted) >= IN_FLIGHT_BYTES_MAX {
            return (packets, None);
        }
        if u64::from(counted - before) >= most {
            return (packets, Some(counted));
        }
        if !input::read_into_input(link, &mut scratch, link.progress.heard_at, pool) {
            return (packets, None);
        }
        counted += scratch.len() as u32;
    }
}

/// Drops the whole frames of a link's input. Returns the number of packets among them, and whether a frame may follow.
fn drop_whole_frames(link: &mut SessionLink, pool: &mut Pool) -> (u64, bool) {
    let (packets, bytes, is_valid) =
        session::count_packets(link.input.bytes(), link.limits.payload_bytes_max);
    link.input.consume(bytes, pool);
    (packets, is_valid)
}
