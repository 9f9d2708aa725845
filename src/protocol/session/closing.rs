//! The end of a session: the host learns it once, the other end gets the reason, and the socket closes when the
//! last frames are safe.

use std::borrow::Cow;
use std::time::Duration;

use super::output;
use crate::clock::ClockTime;
use crate::collections::slots::Key;
use crate::rotation::Looked;
use crate::state::Core;
use crate::state::dial::backoff::STABLE_AFTER;
use crate::state::events::{HostEvent, SessionNews, Unanswered};
use crate::state::session_view::SessionEnd;
use crate::state::sessions::{InputEnd, Origin, Role, Stage, Timer};
use crate::wire::HostState;
use crate::wire::session::{self, CLOSING, CloseReason, Kind, Packet};

/// How long a closed session waits for the other end's close.
pub(super) const LINGER: Duration = Duration::from_secs(2);
/// The most sessions that wait in this way while the host serves. Clients that are refused again and again must
/// not use up the file descriptors.
const LINGERING_MAX: usize = 1_024;
/// The most sessions that one turn closes for a drain.
const DRAINED_PER_TURN_MAX: usize = 256;

/// Ends an open session. Returns whether it was open.
pub(crate) fn close(core: &mut Core, key: Key, end: SessionEnd, text: Cow<'static, str>) -> bool {
    let now = core.clock_now();
    let Some((link, origin)) = core.sessions.open(key) else { return false };
    let (session, origin_key) = (link.session.clone(), link.origin);
    let time = if end == SessionEnd::NotReading {
        Duration::ZERO
    } else if link.output.is_empty() {
        LINGER
    } else {
        LINGER.max(origin.limits.write_time_max)
    };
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
        if core.host_state == HostState::Stopped { Unanswered::Shutdown } else { Unanswered::RouteLost };
    while let Some((request, _)) = core.sessions.requests.next_of(key.index()) {
        core.tell(HostEvent::Session(SessionNews::Ended(request, why)));
    }
    core.sessions.replies.forget(key.index());
    let reason = match end {
        SessionEnd::Closed(reason) => Some(reason),
        SessionEnd::PeerClosed(_) | SessionEnd::Disconnected | SessionEnd::NotReading => None,
        SessionEnd::Silent => Some(CloseReason::Heartbeat),
        SessionEnd::Protocol | SessionEnd::UnfinishedFrame => Some(CloseReason::ProtocolError),
        SessionEnd::Stopped if session.is_dialled => Some(CloseReason::ClientClose),
        SessionEnd::Drained | SessionEnd::Stopped => Some(CloseReason::Drain),
    };
    linger(core, key, reason.map(|reason| (reason, &*text)), now.plus(time));
    core.tell(HostEvent::Session(SessionNews::Closed(session, end, text)));
    true
}

/// Sends the closing notice behind all other output, and keeps the socket until the other end closes it.
pub(super) fn linger(core: &mut Core, key: Key, notice: Option<(CloseReason, &str)>, until: ClockTime) {
    if let Some((reason, text)) = notice {
        let mut payload = core.sessions.buffers.take();
        session::emit_closing(reason, text, &mut payload);
        output::queue(core, key, Kind::Control, &Packet::new(CLOSING, &payload));
        core.sessions.buffers.give_back(payload);
    }
    let Some(link) = core.sessions.links.get_mut(key) else { return };
    let is_crowded = core.sessions.closing >= LINGERING_MAX
        && (link.stage == Stage::Connecting || core.host_state.admits());
    let is_over = link.output.is_empty() && link.input_end == InputEnd::Read;
    if link.output.is_empty() {
        link.stream.end_writing();
    }
    link.stage = Stage::Closing;
    core.sessions.closing += 1;
    output::flush(core, key);
    if is_crowded || is_over {
        remove(core, key);
    } else {
        core.sessions.set_timer(until, Timer::Close(key));
    }
}

/// Handles the end of a socket's input.
pub(crate) fn input_ended(core: &mut Core, key: Key) {
    let Some(link) = core.sessions.links.get_mut(key) else { return };
    link.input_end = InputEnd::Read;
    let is_flushed = link.output.is_empty();
    if !close(core, key, SessionEnd::Disconnected, "".into()) && is_flushed {
        remove(core, key);
    }
}

/// Closes the socket of a session that is not open.
pub(super) fn remove(core: &mut Core, key: Key) {
    let Some(link) = core.sessions.links.remove(key) else { return };
    debug_assert!(link.stage != Stage::Open);
    core.sessions.closing -= usize::from(link.stage != Stage::Connecting);
    core.rotation.remove_lane(link.lane);
    core.io.tcp().close(link.stream);
}

/// Lists every session for a drain.
pub(crate) fn begin_drain(core: &mut Core) {
    core.sessions.draining = core.sessions.links.iter().map(|(key, _)| key).collect();
}

/// Closes the listed sessions whose input is read. The others are listed again then, and get at most until their
/// next ping.
pub(super) fn drain_listed(core: &mut Core) {
    for _ in 0..DRAINED_PER_TURN_MAX {
        let Some(key) = core.sessions.draining.pop_last() else { return };
        if core
            .sessions
            .links
            .get(key)
            .is_some_and(|link| core.rotation.look(link.account, None) == Some(Looked::Empty))
        {
            drain(core, key);
        }
    }
}

/// Tells the host of each drain of a listener that is done, or whose deadline has come.
pub(super) fn report_drains(core: &mut Core) {
    let now = core.watch.moment().now;
    let first_due = |core: &Core| drain_ends(core).position(|at| at.is_some_and(|at| at <= now));
    while let Some(at) = first_due(core) {
        let (key, _) = core.sessions.drains.remove(at);
        if let Some(Origin { channel, open, .. }) = core.sessions.origins.get(key) {
            core.tell(HostEvent::Session(SessionNews::Drained {
                channel: channel.clone(),
                is_complete: *open == 0,
            }));
        }
    }
}

/// Returns when each drain of a listener is reported, as things stand now.
pub(super) fn drain_ends(core: &Core) -> impl Iterator<Item = Option<ClockTime>> {
    core.sessions.drains.iter().map(|&(key, until)| {
        let has_sessions = core.sessions.origins.get(key).is_some_and(|origin| origin.open > 0);
        if has_sessions { until } else { Some(core.watch.moment().now) }
    })
}

/// Closes an accepted session of a leaving host or listener, unless it has an open request.
pub(super) fn drain(core: &mut Core, key: Key) {
    if core.sessions.is_leaving(key, core.host_state) && !core.sessions.replies.has_any(key.index()) {
        close(core, key, SessionEnd::Drained, "".into());
    }
}

/// Removes the chosen listeners and diallers, and ends their sessions. Returns whether there was one.
pub(crate) fn unregister(core: &mut Core, is_chosen: impl Fn(&Origin) -> bool) -> bool {
    let origins = &core.sessions.origins;
    let chosen: Vec<Key> =
        origins.iter().filter(|(_, origin)| is_chosen(origin)).map(|(key, _)| key).collect();
    let links =
        core.sessions.links.iter().filter(|(_, link)| origins.get(link.origin).is_some_and(&is_chosen));
    for (key, stage) in links.map(|(key, link)| (key, link.stage)).collect::<Vec<_>>() {
        if stage == Stage::Connecting {
            remove(core, key);
        } else {
            close(core, key, SessionEnd::Stopped, "".into());
        }
    }
    for key in &chosen {
        if let Some(Origin { role: Role::Listener(listener), .. }) = core.sessions.origins.remove(*key) {
            core.io.tcp().close_listener(listener);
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
