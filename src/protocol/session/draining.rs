//! The sessions of a host or a listener that leaves. Each gets its closing notice when it has no open request. It
//! stays open until the client closes, so that the messages which cross the notice are delivered.
//!
//! A dialled session ends in the same way, but only with the stop at the end of the drain. Until then the host may need it.

use std::time::Duration;

use super::{closing, input, output};
use crate::clock::{ClockTime, Watch, WatchTime};
use crate::collections::slots::Key;
use crate::state::Core;
use crate::state::events::{HostEvent, SessionNews};
use crate::state::schedule::{DueReason, Need};
use crate::state::session_view::SessionEnd;
use crate::state::sessions::{Group, SessionLink, Sessions};
use crate::wire::session::CloseReason;
use crate::wire::session::websocket::WebSocket;

/// Held requests get their errors before the notice, unless that takes longer.
const HELD_TIME_MAX: Duration = Duration::from_secs(20);

/// Ends a listed session.
pub(crate) fn end_listed(core: &mut Core) {
    if let Some(key) = core.sessions.draining.pop_last() {
        notify_if_read(core, key);
    }
}

/// Ends a session whose input is read. Any other is listed then, and gets at most until its next ping.
pub(super) fn notify_if_read(core: &mut Core, key: Key) {
    let is_done =
        core.sessions.is_leaving(key, core.host.state) && !core.sessions.replies.has_any(key.index());
    let link = core.sessions.links.get_mut(key).filter(|_| is_done);
    if link.is_some_and(|link| input::has_handled_to_watermark(link, &mut core.rotation, WatchTime::START)) {
        notify_if_answered(core, key);
    }
}

/// Returns when the first drain of a listener is reported.
pub(crate) fn need(Core { sessions, watch, .. }: &Core) -> Need {
    Need::timer(DueReason::Session, report_times(sessions, watch).flatten().min())
        .rechecked_if(!sessions.drains.is_empty())
}

/// Sends the notice to an accepted session of a leaving host or listener, unless it has an open request.
pub(super) fn notify_if_answered(core: &mut Core, key: Key) {
    if !core.sessions.is_leaving(key, core.host.state) || core.sessions.replies.has_any(key.index()) {
        return;
    }
    // The answer to an upgrade must leave first, or the notice would replace it.
    if output::withholds_upgrade_response(core, key) {
        return;
    }
    output::flush(core, key);
    let Some((link, _)) = core.sessions.open(key) else { return };
    let now = core.watch.moment().watched;
    let holding = link.open_mut().filter(|open| open.is_holding);
    if holding.is_some_and(|open| now < *open.held_until.get_or_insert(now.plus(HELD_TIME_MAX))) {
        return;
    }
    let time = closing::close_timeout(link, SessionEnd::Drained, now);
    give_notice(core, key, CloseReason::Drain, time);
}

/// Returns whether a session is dialled and open, and the engine stops with the remaining time of a drain.
pub(super) fn stays_open_at_stop(core: &Core, link: &SessionLink) -> bool {
    let is_dialled = link.open().is_some() && link.session.as_ref().is_some_and(|it| it.is_dialled);
    let deadline = core.host.leaving.map(|leaving| leaving.until);
    is_dialled && core.sessions.closes_at == deadline && deadline > Some(core.watch.moment().now)
}

/// Sends the notice to the server of a dialled session, unless it has one. The server may close until the drain's deadline.
pub(super) fn notify_dialled(core: &mut Core, key: Key) {
    let has_no_notice = core.sessions.links.get(key).is_some_and(SessionLink::takes_frames);
    if let Some(deadline) = core.sessions.closes_at.filter(|_| has_no_notice) {
        give_notice(core, key, CloseReason::ClientClose, deadline.since(core.watch.moment().now));
    }
}

/// Sends the closing notice, and keeps the session open while the other end has `time` to close.
fn give_notice(core: &mut Core, key: Key, reason: CloseReason, time: Duration) {
    closing::send_notice(core, key, reason, "");
    if core.sessions.links[key.index()].websocket.as_ref().is_some_and(|it| it.is_client()) {
        output::append_control(core, key, WebSocket::emit_close);
    }
    let linger = closing::await_close(core, key, time);
    core.sessions
        .links
        .get_mut(key)
        .and_then(SessionLink::open_mut)
        .into_iter()
        .for_each(|it| it.notice = Some(linger));
    output::flush(core, key);
}

/// Tells the host of each drain of a listener that is done, or whose deadline has come.
pub(crate) fn report(core: &mut Core) {
    let now = core.watch.moment().now;
    let first_due =
        |core: &Core| report_times(&core.sessions, &core.watch).position(|at| at.is_some_and(|at| at <= now));
    while let Some(at) = first_due(core) {
        let (key, _) = core.sessions.drains.remove(at);
        if let Some(Group { channel, open, is_drain_cut, .. }) = core.sessions.groups.get(key) {
            core.emit(HostEvent::Session(SessionNews::Drained {
                channel: channel.clone(),
                is_complete: *open == 0 && !is_drain_cut,
            }));
        }
    }
}

/// Returns when each drain of a listener is reported, as things stand now.
fn report_times(sessions: &Sessions, watch: &Watch) -> impl Iterator<Item = Option<ClockTime>> {
    sessions.drains.iter().map(|&(key, until)| {
        let has_sessions = sessions.groups.get(key).is_some_and(|group| group.open > 0);
        if has_sessions { until } else { Some(watch.moment().now) }
    })
}
