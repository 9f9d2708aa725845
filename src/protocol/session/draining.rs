//! Graceful shutdown of sessions, when the host drains or relocates, or one listener drains.
//!
//! A client learns of a drain only by the closing notice, and no frame can follow that notice. So an accepted session
//! goes through three waits:
//!
//! 1. For the host to answer its open requests.
//! 2. For the input that has arrived to be handled, so that the requests in it get an error. The next heartbeat ends
//!    this wait, so a flood cannot prolong it. Requests that are held for a full send queue get [`HELD_TIME_MAX`].
//! 3. After the notice, for the client's close. The session stays open, because the client may have sent messages
//!    before it saw the notice. [`closing::check_linger`] limits this wait.
//!
//! A dialled session has only the third wait, which begins with the stop at the end of the drain. Until then the host
//! may need the session to finish its work.

use std::time::Duration;

use super::{closing, input, output};
use crate::clock::{ClockTime, Watch};
use crate::collections::slots::Key;
use crate::state::Core;
use crate::state::events::{HostEvent, SessionNews};
use crate::state::schedule::{DueReason, Need};
use crate::state::session_view::SessionEnd;
use crate::state::sessions::{Group, SessionLink, Sessions};
use crate::wire::session::CloseReason;
use crate::wire::session::websocket::WebSocket;

/// How long held requests can delay the notice while their errors wait for room in the send queue. With less time, a
/// slow reader's requests stay unanswered. With more, such a reader holds up the drain for longer.
const HELD_TIME_MAX: Duration = Duration::from_secs(20);

/// Takes one session from `Sessions::draining`, and sends its notice if it is ready for that.
pub(crate) fn notify_listed(core: &mut Core) {
    if let Some(key) = core.sessions.draining.pop_last() {
        notify_if_read(core, key);
    }
}

/// Sends a draining session its notice if its requests are answered and its input is handled. Otherwise the session is
/// listed again by its last reply, or when its socket is found empty.
pub(super) fn notify_if_read(core: &mut Core, key: Key) {
    if !is_notice_due(core, key) {
        return;
    }
    let Some(link) = core.sessions.links.get_mut(key) else { return };
    if input::has_handled_to_watermark(link, &mut core.rotation, input::FOR_DRAIN) {
        notify_if_answered(core, key);
    }
}

/// Returns whether a drain owes this session its notice, and the host owes it no reply.
fn is_notice_due(core: &Core, key: Key) -> bool {
    core.sessions.is_leaving(key, core.host.state) && !core.sessions.replies.has_any(key.index())
}

/// Returns when [`report`] must run. The close of a listener's last session does not announce this task, so the
/// scheduler keeps asking while a listener drains.
pub(crate) fn need(Core { sessions, watch, .. }: &Core) -> Need {
    Need::timer(DueReason::Session, report_times(sessions, watch).flatten().min())
        .rechecked_if(!sessions.drains.is_empty())
}

/// Sends a draining session its notice if its requests are answered, even if it has unread input.
pub(super) fn notify_if_answered(core: &mut Core, key: Key) {
    if !is_notice_due(core, key) {
        return;
    }
    // The acceptance of a WebSocket upgrade must be written first, or `send_notice` would replace it by an HTTP error.
    if output::withholds_upgrade_response(core, key) {
        return;
    }
    output::flush(core, key);
    let Some((link, _)) = core.sessions.open(key) else { return };
    let now = core.watch.moment().watched;
    if let Some(open) = link.open_mut().filter(|open| open.is_holding) {
        let held_until = *open.held_until.get_or_insert(now.plus(HELD_TIME_MAX));
        if now < held_until {
            return;
        }
    }
    let timeout = closing::close_timeout(link, SessionEnd::Drained, now);
    give_notice(core, key, CloseReason::Drain, timeout);
}

/// Returns whether a session keeps delivering packets while the engine stops. A dialled one does, if the stop is the
/// end of a drain that has time left.
pub(super) fn stays_open_at_stop(core: &Core, link: &SessionLink) -> bool {
    let is_dialled = link.open().is_some() && link.session.as_ref().is_some_and(|session| session.is_dialled);
    let Some(drain) = core.host.leaving else { return false };
    // A stop that the host calls itself has a deadline of its own.
    let stops_after_drain = core.sessions.closes_at == Some(drain.until);
    is_dialled && stops_after_drain && drain.until > core.watch.moment().now
}

/// Sends the notice on a dialled session, unless that is done. The server has until the drain's deadline to close.
pub(super) fn notify_dialled(core: &mut Core, key: Key) {
    let Some(deadline) = core.sessions.closes_at else { return };
    if core.sessions.links.get(key).is_some_and(SessionLink::takes_frames) {
        give_notice(core, key, CloseReason::ClientClose, deadline.since(core.watch.moment().now));
    }
}

/// Sends the closing notice, and keeps the session open while the peer has `timeout` to close.
fn give_notice(core: &mut Core, key: Key, reason: CloseReason, timeout: Duration) {
    closing::send_notice(core, key, reason, "");
    // A server may ignore the notice, so a dialler adds WebSocket's Close frame. A listener must not do so yet, because
    // a browser sends no more messages after a Close.
    if core.sessions.links[key.index()].is_websocket_client() {
        output::append_control(core, key, WebSocket::emit_close);
    }
    let linger = closing::await_close(core, key, timeout);
    if let Some(open) = core.sessions.links.get_mut(key).and_then(SessionLink::open_mut) {
        open.notice = Some(linger);
    }
    output::flush(core, key);
}

/// Queues `Drained` for each draining listener that has no session left, or whose deadline has come.
pub(crate) fn report(core: &mut Core) {
    let now = core.watch.moment().now;
    let first_due =
        |core: &Core| report_times(&core.sessions, &core.watch).position(|at| at.is_some_and(|at| at <= now));
    while let Some(index) = first_due(core) {
        let (key, _) = core.sessions.drains.remove(index);
        if let Some(Group { channel, open, is_drain_cut, .. }) = core.sessions.groups.get(key) {
            core.emit(HostEvent::Session(SessionNews::Drained {
                channel: channel.clone(),
                is_complete: *open == 0 && !is_drain_cut,
            }));
        }
    }
}

/// Returns when each entry of `Sessions::drains` is due: now if no session is left, or else at its deadline, if any.
fn report_times(sessions: &Sessions, watch: &Watch) -> impl Iterator<Item = Option<ClockTime>> {
    sessions.drains.iter().map(|&(key, until)| {
        let has_sessions = sessions.groups.get(key).is_some_and(|group| group.open > 0);
        if has_sessions { until } else { Some(watch.moment().now) }
    })
}
