//! The heartbeat and the time limits of sessions. This file also dispatches the poller's reports and the other timers.
//!
//! An open session has one timer, which fires every `ping_interval`. Each [`heartbeat`] checks all limits, and then
//! sends a ping or closes the session. So a frame that arrives only updates time stamps, and a limit takes effect at a
//! heartbeat.
//!
//! | limit | runs from | ends the session as |
//! |---|---|---|
//! | `write_time_max` | the first write that the full socket refused | `NotReading` |
//! | `silence_time_max` | the last bytes that arrived | `Silent` |
//! | `frame_time_max` | when a frame was first found incomplete | `UnfinishedFrame` |
//! | `login_time_max` | the opening | `NotLoggedIn` |
//! | `idle_time_max` | the last packet or open request | `Idle` |
//!
//! A peer must not be closed for this engine's own delay. So limits count watched time, to which a stall of the host
//! adds at most 1 s. Most restart while the engine does not read the session. And a limit on input takes effect only
//! when the input up to a watermark is handled, because the awaited bytes may be in the socket.

use std::time::Duration;

use super::{accepting, closing, dialling, draining, input, output, scan};
use crate::clock::{WATCH_AGAIN, WatchTime};
use crate::io::Inbound;
use crate::io::tcp::Wakeup;
use crate::rotation::Rotation;
use crate::state::Core;
use crate::state::schedule::{DueReason, Need};
use crate::state::session_view::SessionEnd;
use crate::state::sessions::{InputEnd, SessionLink, Stage};

/// A time limit of an open session.
#[derive(Clone, Copy)]
struct TimeLimit {
    deadline: WatchTime,
    /// How the session ends if the limit takes effect.
    end: SessionEnd,
}

/// Handles the poller's reports for session sockets. A report may be meant for an earlier socket with the same link
/// index, so it only prompts a read or a write, and never closes a link by itself.
#[inline]
pub(crate) fn take_wakeups(core: &mut Core) {
    while let Some(Wakeup { number, is_readable, is_writable, has_ended }) = core.io.next_tcp_wakeup() {
        let Some((key, mut link)) = core.sessions.links.entry_at(number) else { continue };
        link.stream.woken(is_readable, is_writable);
        if matches!(link.stage, Stage::Connecting) {
            dialling::check_connect(core, key);
            let Some(connected) =
                core.sessions.links.get_mut(key).filter(|link| !matches!(link.stage, Stage::Connecting))
            else {
                continue;
            };
            link = connected;
        }
        if has_ended {
            link.reading.end = link.reading.end.max(InputEnd::Reported);
        }
        // A TLS handshake is driven from the reading side, even when it waits for room to write.
        if is_readable || link.stream.is_handshaking() {
            core.rotation.note_readable(link.socket);
        }
        if !link.output.is_empty() {
            output::flush_soon(&mut core.sessions, key);
        }
    }
}

/// Handles the earliest timer of a listener or dialler: the dialler dials, or the listener opens or closes its port.
pub(crate) fn wake(core: &mut Core) {
    let Some(((_, key), index)) = core.sessions.wakes.first() else { return };
    core.sessions.wakes.remove(index);
    if core.sessions.groups[index].is_listener() {
        accepting::update_port(core, key);
    } else {
        dialling::dial(core, key);
    }
}

/// Handles the earliest link timer: the deadline of a stop, the time-out of a connect, or the wait for a peer's close.
pub(crate) fn check_link_timer(core: &mut Core) {
    let Some(((_, key), index)) = core.sessions.link_timers.first() else { return };
    core.sessions.link_timers.remove(index);
    if core.sessions.closes_at.is_some_and(|at| at <= core.watch.moment().now) {
        scan::follow(core, key);
        return;
    }
    match core.sessions.links[index].stage {
        Stage::Connecting => dialling::time_out(core, key),
        _ => closing::check_linger(core, key),
    }
}

/// Handles the earliest heartbeat: closes its session if a time limit takes effect, and otherwise sends a ping.
pub(crate) fn heartbeat(core: &mut Core) {
    let Some(((_, key), index)) = core.sessions.pings.first() else { return };
    core.sessions.pings.remove(index);

    // A drain waits for unread input only until this heartbeat.
    draining::notify_if_answered(core, key);
    // Try the socket before judging whether it is still full.
    output::flush(core, key);
    // After a closing notice, the link timer takes over.
    if !core.sessions.links.get(key).is_some_and(SessionLink::takes_frames) {
        return;
    }
    restart_timers_if_blocked(core, index);
    let moment = core.watch.moment();
    let link = &mut core.sessions.links[index];
    if let Some(end) = review_limits(link, &mut core.rotation, moment.watched) {
        let text = match end {
            SessionEnd::UnfinishedFrame => "a frame stayed unfinished",
            SessionEnd::NotLoggedIn => "no login in time",
            _ => "",
        };
        closing::close(core, key, end, text.into());
    } else {
        core.sessions.pings.set(index, (moment.now.plus(link.limits.ping_interval), key));
        output::ping(core, key);
        output::flush(core, key);
    }
}

/// Returns how a session ends, if one of its time limits takes effect now. May take a watermark.
fn review_limits(
    link: &mut SessionLink,
    rotation: &mut Rotation<Inbound>,
    now: WatchTime,
) -> Option<SessionEnd> {
    link.update_progress(now);
    let expired = expired_limit(link, now);
    if expired.is_none() {
        link.reading.watermark = None;
    }
    if link.has_stopped_reading(link.limits.write_time(), now) {
        return Some(SessionEnd::NotReading);
    }
    let limit = expired?;
    has_handled_timely_input(link, rotation, limit).then_some(limit.end)
}

/// Returns whether all input that could still satisfy an expired limit has been handled.
fn has_handled_timely_input(
    link: &mut SessionLink,
    rotation: &mut Rotation<Inbound>,
    TimeLimit { deadline, end }: TimeLimit,
) -> bool {
    match end {
        // The login should be the first packet. If the session has been active since the deadline and is still not
        // logged in, the rest of an unauthenticated peer's backlog earns it no more time.
        SessionEnd::NotLoggedIn if link.open().is_some_and(|open| open.active_at >= deadline) => true,
        // A frame can be larger than the receive buffer, so a full socket may have held its rest back.
        SessionEnd::UnfinishedFrame => input::has_handled_backlog(link, rotation, deadline),
        _ => input::has_handled_to_watermark(link, rotation, deadline),
    }
}

/// Restarts the idle, silence and login timers, each if it is this engine that keeps the peer from meeting the limit.
fn restart_timers_if_blocked(core: &mut Core, index: u32) {
    // A session is not served until the host has taken its `Opened`.
    let awaits_host = core.awaits_event(core.sessions.links[index].account);
    let now = core.watch.moment().watched;
    let link = &mut core.sessions.links[index];
    let Stage::Open(open) = &mut link.stage else { return };
    // This must be decided before `active_at` changes below.
    let awaits_first_packet = open.awaits_login_since >= Some(open.active_at) && !open.is_holding;
    let is_reading_blocked = link.reading.is_stopped || awaits_host;

    // A client that waits for the host is not idle.
    if core.sessions.replies.has_any(index) || open.is_holding || awaits_host {
        open.active_at = now;
    }
    // The peer's pongs may be among the input that the engine does not read.
    if is_reading_blocked {
        link.progress.heard_at = now;
        open.unanswered_pings = 0;
    }
    // When many clients connect at once, a login can wait long for its first share, or for memory. Only the first
    // packet restarts the timer, or an unauthenticated peer could stay by keeping a backlog.
    let is_unserved = link.stream.position() == open.position && link.reading.watermark.is_none();
    let awaits_first_share = || is_unserved && core.rotation.is_readable(link.account);
    if awaits_first_packet && (is_reading_blocked || awaits_first_share()) {
        open.awaits_login_since = Some(now);
    }
}

/// Returns the limit on a session's input that has expired first. An expired login limit takes precedence, because a
/// peer can postpone the other limits by sending.
fn expired_limit(link: &SessionLink, now: WatchTime) -> Option<TimeLimit> {
    let open = link.open()?;
    let limits = &link.limits;
    let expired = |since: Option<WatchTime>, timeout: Option<Duration>, end| {
        let deadline = since?.plus(timeout?);
        (deadline <= now).then_some(TimeLimit { deadline, end })
    };
    // A client may send nothing but pongs, and a late host sends fewer pings. So silence counts only after enough
    // unanswered pings: four with the defaults.
    let has_missed_pings = limits.ping_interval * (open.unanswered_pings + 1) >= limits.silence_time_max;
    let silent_since = has_missed_pings.then_some(link.progress.heard_at);
    // A client in the middle of a frame is not idle.
    let idle_since = open.unfinished_since.is_none().then_some(open.active_at);

    let login = expired(open.awaits_login_since, limits.login_time_max, SessionEnd::NotLoggedIn);
    let others = [
        expired(open.unfinished_since, Some(limits.frame_time_max), SessionEnd::UnfinishedFrame),
        expired(silent_since, Some(link.silence_allowed()), SessionEnd::Silent),
        expired(idle_since, limits.idle_time_max, SessionEnd::Idle),
    ];
    login.or_else(|| others.into_iter().flatten().min_by_key(|limit| limit.deadline))
}

/// Returns when [`heartbeat`] must run. While any link exists, a turn is also due every [`WATCH_AGAIN`], or watched
/// time would fall behind the clock and stretch the limits.
pub(crate) fn need_of_pings(Core { sessions, watch, .. }: &Core) -> Need {
    let watch_at = (!sessions.links.is_empty()).then(|| watch.moment().now.plus(WATCH_AGAIN));
    let ping_at = sessions.pings.first().map(|((at, _), _)| at);
    Need::timer(DueReason::Session, ping_at.into_iter().chain(watch_at).min())
}

/// Returns when [`check_link_timer`] must run.
pub(crate) fn need_of_limits(core: &Core) -> Need {
    Need::timer(DueReason::Session, core.sessions.link_timers.first().map(|((at, _), _)| at))
}
