//! The end of a session: the host learns it once, the other end gets the reason, and the socket closes when the
//! last frames are safe.

use std::borrow::Cow;
use std::time::Duration;

use super::output;
use crate::clock::{ClockTime, WATCH_STEP};
use crate::collections::slots::Key;
use crate::flow::Buffers;
use crate::rotation::Looked;
use crate::state::Core;
use crate::state::dial::backoff::STABLE_AFTER;
use crate::state::events::{HostEvent, SessionNews, Unanswered};
use crate::state::session_view::SessionEnd;
use crate::state::sessions::{InputEnd, Link, Origin, Port, Role, Stage, Timer};
use crate::wire::HostState;
use crate::wire::session::http::{self, Status};
use crate::wire::session::websocket::WebSocket;
use crate::wire::session::{self, CLOSING, CloseReason, Frame, Kind, Packet};

/// How long a closed session waits for the other end's close, once its last frames could have arrived.
pub(super) const LINGER: Duration = Duration::from_secs(2);
/// How soon a drained session with unread input is looked at again.
const UNREAD_WAIT: Duration = Duration::from_millis(250);
/// No kernel holds more of one connection. The bytes for a client that never answers a ping count only up to this.
const IN_FLIGHT_BYTES_MAX: u64 = 16 << 20;
/// So few bytes may stay in the kernel after a close.
const LEFTOVER_BYTES_MAX: u64 = 64 << 10;

/// Ends an open session. Returns whether it was open.
pub(crate) fn close(core: &mut Core, key: Key, end: SessionEnd, text: Cow<'static, str>) -> bool {
    let now = core.clock_now();
    let Some((link, origin)) = core.sessions.open(key) else { return false };
    let (Some(session), origin_key, has_notice) = (link.session.clone(), link.origin, link.is_ending())
    else {
        return false;
    };
    let (end, text) = match end {
        SessionEnd::Closed(_) | SessionEnd::Untrusted => (end, text),
        _ if has_notice => (SessionEnd::Drained, "".into()),
        _ => (end, text),
    };
    let time = if end == SessionEnd::Silent { LINGER } else { patience(link) };
    link.wants_room = false;
    origin.open -= 1;
    origin.totals.closed.count(end.name());
    if let Role::Dialler { backoff, .. } = &mut origin.role {
        if now.since(link.opened_at) >= STABLE_AFTER {
            backoff.reset();
            if end == SessionEnd::PeerClosed(CloseReason::Drain) {
                backoff.expect_successor(now);
            }
        }
        let at = backoff.next_attempt(now);
        core.sessions.wake_origin(origin_key, at);
    }
    let why =
        if core.host.state == HostState::Stopped { Unanswered::Shutdown } else { Unanswered::RouteLost };
    while let Some((request, _)) = core.sessions.requests.next_of(key.index()) {
        core.emit(HostEvent::Session(SessionNews::Ended(request, why)));
    }
    core.sessions.replies.forget(key.index());
    if end == SessionEnd::NotReading {
        give_up(core, key);
    } else {
        if let Some(reason) = reason_of(end, session.is_dialled).filter(|_| !has_notice) {
            send_notice(core, key, reason, &text);
        }
        linger(core, key, time);
    }
    core.emit(HostEvent::Session(SessionNews::Closed(session, end, text)));
    true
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

/// Returns how long a link waits for the other end's close. That end's pings would reset a closed socket, and
/// destroy what it has not read yet.
pub(super) fn patience(link: &Link) -> Duration {
    let unread = link.output.unconfirmed().min(link.output.bytes().len() as u64 + IN_FLIGHT_BYTES_MAX);
    let time = LINGER + link.limits.transit(unread);
    if link.stuck_since.is_some() { time.max(link.limits.write_time_max) } else { time }
}

/// Sends the closing notice behind all other output. A WebSocket client that has got nothing yet is refused in
/// HTTP instead: only after a failed dial does it wait before the next one.
pub(super) fn send_notice(core: &mut Core, key: Key, reason: CloseReason, text: &str) {
    let Some(link) = core.sessions.links.get_mut(key) else { return };
    let is_unanswered = link.output.is_only(http::ACCEPTANCE_BYTES);
    if link.websocket.take_if(|websocket| is_unanswered && !websocket.is_client()).is_some() {
        link.output.consume(http::ACCEPTANCE_BYTES, &mut core.sessions.buffers);
        link.session = None;
        let status = if reason == CloseReason::Drain { Status::Unavailable } else { Status::Forbidden };
        return output::append(core, key, |_, out| http::emit_response(status, text, true, out));
    }
    let mut payload = core.sessions.buffers.take();
    session::emit_closing(reason, text, &mut payload);
    output::queue(core, key, Kind::Control, &Packet::new(CLOSING, &payload));
    core.sessions.buffers.give_back(payload);
}

/// Begins the wait for the other end's close, unless it has begun.
pub(super) fn await_close(core: &mut Core, key: Key, time: Duration) {
    let (now, moment) = (core.clock_now(), core.watch.moment());
    let Some(link) = core.sessions.links.get_mut(key).filter(|link| link.lingers_until.is_none()) else {
        return;
    };
    // Between turns, the time since the last one will count as watched.
    link.lingers_until = Some(moment.watched.plus(time + now.since(moment.now).min(WATCH_STEP)));
    if link.output.unconfirmed() > LEFTOVER_BYTES_MAX {
        // Only the kernel sees whether the bytes that it holds still move, and it holds them beyond the close.
        link.stream.limit_leftovers(link.limits.write_time_max.max(LINGER));
    }
    core.sessions.set_timer(now.plus(LINGER), Timer::Linger(key));
}

/// Keeps the socket of a link that has queued its last frame, until the other end closes it or `time` is over.
pub(super) fn linger(core: &mut Core, key: Key, time: Duration) {
    let Some(link) = core.sessions.links.get(key) else { return };
    if link.websocket.is_some() {
        output::append_control(core, key, WebSocket::emit_close);
    }
    let is_crowded = !core.sessions.begin_closing(key);
    output::flush(core, key);
    await_close(core, key, time);
    let link = &mut core.sessions.links[key.index()];
    if output::is_written_out(link) && link.input_end == InputEnd::Read || is_crowded {
        remove(core, key);
    }
}

/// Gives up a link that has waited long enough for the other end's close. In a drain, the client's backlog comes first:
/// it has the time of its bytes at the least rate, and all the time that the host takes to handle them.
pub(super) fn check_linger(core: &mut Core, key: Key) {
    output::flush(core, key);
    let moment = core.watch.moment();
    let Some((link, until)) = core.sessions.links.get(key).and_then(|link| Some((link, link.lingers_until?)))
    else {
        return;
    };
    let write_time = link.limits.write_time_max.max(LINGER);
    let is_stuck = link.stuck_since.is_some_and(|since| moment.watched.since(since) >= write_time);
    let has_backlog = link.is_ending() && link.late_bytes < IN_FLIGHT_BYTES_MAX;
    let is_unread = has_backlog && core.rotation.look(link.account, None) != Some(Looked::Empty);
    let until = if has_backlog { until.plus(link.limits.transit(link.late_bytes)) } else { until };
    if is_unread {
        core.sessions.set_timer(moment.now.plus(UNREAD_WAIT), Timer::Linger(key));
    } else if moment.watched < until && !is_stuck {
        core.sessions.set_timer(moment.watches(until), Timer::Linger(key));
    } else {
        close(core, key, SessionEnd::Drained, "".into());
        give_up(core, key);
    }
}

/// Handles the end of a socket's input.
pub(crate) fn input_ended(core: &mut Core, key: Key) {
    let Some(link) = core.sessions.links.get_mut(key) else { return };
    link.input_end = InputEnd::Read;
    let is_flushed = link.output.is_empty();
    let (end, text) = match link.stream.failure() {
        Some(failure) => (SessionEnd::Protocol, failure.to_string().into()),
        None => (SessionEnd::Disconnected, "".into()),
    };
    if !close(core, key, end, text) && is_flushed {
        remove(core, key);
    }
}

/// Closes the socket of an end that has had its time. A reset frees what the kernel still holds for it.
fn give_up(core: &mut Core, key: Key) {
    let holds_much = |link: &&Link| !link.output.is_empty() || link.output.unconfirmed() > LEFTOVER_BYTES_MAX;
    if let Some(link) = core.sessions.links.get(key).filter(holds_much) {
        link.stream.limit_leftovers(Duration::ZERO);
    }
    remove(core, key);
}

/// Closes the socket of a session that is not open.
pub(super) fn remove(core: &mut Core, key: Key) {
    let Some(mut link) = core.sessions.remove(key) else { return };
    // Only a host or a listener that leaves cuts sessions that have done no wrong. A flood must not cost a serving host
    // this time.
    let origin = core.sessions.origins.get(link.origin);
    let is_counted =
        link.session.is_some() && !origin.map_or(core.host.state, |it| it.state(core.host.state)).admits();
    if is_counted && core.rotation.look(link.account, None) != Some(Looked::Empty) {
        core.stats.counters.unhandled += count_unread(&mut link, &mut core.sessions.buffers);
    }
    core.rotation.remove_lane(link.lane);
    core.io.tcp().close(link.stream);
}

/// Reads what has arrived on a socket that closes, and counts the packets in it.
fn count_unread(link: &mut Link, buffers: &mut Buffers) -> u64 {
    let (mut scratch, mut packets) = ([0; 4 << 10], 0);
    for _ in 0..IN_FLIGHT_BYTES_MAX / scratch.len() as u64 {
        loop {
            match session::parse(link.input.bytes(), link.limits.payload_bytes_max) {
                Ok(Some(Frame { kind, bytes, .. })) => {
                    packets += u64::from(matches!(kind, Kind::Send | Kind::Request(_)));
                    link.input.consume(bytes, buffers);
                }
                Ok(None) => break,
                Err(_) => return packets,
            }
        }
        let Some(bytes @ 1..) = link.stream.read(&mut scratch) else { break };
        let place = link.decode(&mut scratch[..bytes]);
        link.input.tail(buffers).extend_from_slice(&scratch[place]);
    }
    packets
}

/// Removes the chosen listeners and diallers, and ends their sessions. Returns whether there was one.
pub(crate) fn unregister(core: &mut Core, is_chosen: impl Fn(&Origin) -> bool) -> bool {
    let origins = &core.sessions.origins;
    let chosen: Vec<Key> =
        origins.iter().filter(|(_, origin)| is_chosen(origin)).map(|(key, _)| key).collect();
    let links =
        core.sessions.links.iter().filter(|(_, link)| origins.get(link.origin).is_some_and(&is_chosen));
    for (key, stage) in links.map(|(key, link)| (key, link.stage)).collect::<Vec<_>>() {
        if matches!(stage, Stage::Connecting | Stage::Opening(_)) {
            remove(core, key);
        } else {
            close(core, key, SessionEnd::Stopped, "".into());
        }
    }
    for key in &chosen {
        if let Some(Role::Listener(Port { socket: Some(socket), .. })) =
            core.sessions.origins.remove(*key).map(|origin| origin.role)
        {
            core.io.tcp().close_listener(socket);
        }
    }
    !chosen.is_empty()
}

/// Ends all sessions. Their sockets close at `until` at the latest.
pub(crate) fn stop(core: &mut Core, until: ClockTime) {
    unregister(core, |_| true);
    core.sessions.draining.clear();
    for key in core.sessions.links.iter().map(|(key, _)| key).collect::<Vec<_>>() {
        if until <= core.watch.moment().now {
            remove(core, key);
        } else {
            core.sessions.set_timer(until, Timer::Close(key));
        }
    }
}
