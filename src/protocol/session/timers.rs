//! What a turn does for sessions besides reading: wake-ups, dials, the heartbeat and time limits.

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

/// Handles what the poller has reported. A report may be meant for an earlier socket with the same number, so
/// none is taken as proof.
#[inline]
pub(crate) fn take_wakeups(core: &mut Core) {
    while let Some(Wakeup { number, is_readable, is_writable, has_ended }) = core.io.next_tcp_wakeup() {
        let Some((key, mut link)) = core.sessions.links.entry_at(number) else { continue };
        link.stream.woken(is_readable, is_writable);
        if matches!(link.stage, Stage::Connecting) {
            dialling::check_connect(core, key, false);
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
        // A handshake of TLS may wait for room, too.
        if is_readable || link.stream.is_handshaking() {
            core.rotation.note_readable(link.socket);
        }
        if !link.output.is_empty() {
            output::flush_soon(&mut core.sessions, key);
        }
    }
}

/// Lets the first dialler dial, or the first listener open or close its port.
pub(crate) fn wake(core: &mut Core) {
    let Some(((_, key), index)) = core.sessions.wakes.first() else { return };
    core.sessions.wakes.remove(index);
    if core.sessions.groups[index].is_listener() {
        accepting::update_port(core, key);
    } else {
        dialling::dial(core, key);
    }
}

/// Checks the link with the first time limit.
pub(crate) fn check_limit(core: &mut Core) {
    let Some(((_, key), index)) = core.sessions.link_timers.first() else { return };
    core.sessions.link_timers.remove(index);
    if core.sessions.closes_at.is_some_and(|at| at <= core.watch.moment().now) {
        scan::follow(core, key);
        return;
    }
    match core.sessions.links[index].stage {
        Stage::Connecting => dialling::check_connect(core, key, true),
        _ => closing::check_linger(core, key),
    }
}

/// Sends the first session its next ping, or closes it. Only watched time counts against it, and a ping only once the bytes
/// ahead of it could have arrived. Unread input is never silence.
pub(crate) fn beat(core: &mut Core) {
    let Some(((_, key), index)) = core.sessions.pings.first() else { return };
    core.sessions.pings.remove(index);

    draining::notify_if_answered(core, key);
    output::flush(core, key);
    let Some(link) = core.sessions.links.get(key).filter(|link| link.takes_frames()) else { return };
    restart_timers_if_blocked(core, index, core.awaits_event(link.account));
    let (moment, link) = (core.watch.moment(), &mut core.sessions.links[index]);
    link.update_progress(moment.watched);
    let limit = expired_limit(link, moment.watched);
    if limit.is_none() {
        link.reading.watermark = None;
    }
    if link.has_stopped_reading(link.limits.write_time(), moment.watched) {
        closing::close(core, key, SessionEnd::NotReading, "".into());
    } else if let Some((_, end)) =
        limit.filter(|limit| has_handled_timely_input(link, &mut core.rotation, *limit))
    {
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

/// Returns whether no input can avert the end of a session whose limit is over.
fn has_handled_timely_input(
    link: &mut SessionLink,
    rotation: &mut Rotation<Inbound>,
    (deadline, end): (WatchTime, SessionEnd),
) -> bool {
    match end {
        // A login is the first packet, so a stranger's backlog gets only one share.
        SessionEnd::NotLoggedIn if link.open().is_some_and(|open| open.active_at >= deadline) => true,
        SessionEnd::UnfinishedFrame => input::has_handled_backlog(link, rotation, deadline),
        _ => input::has_handled_to_watermark(link, rotation, deadline),
    }
}

/// Starts the limits anew that must not run now, because the session waits for this engine.
fn restart_timers_if_blocked(
    Core { sessions, rotation, watch, .. }: &mut Core,
    index: u32,
    awaits_host: bool,
) {
    let (link, now) = (&mut sessions.links[index], watch.moment().watched);
    let Stage::Open(open) = &mut link.stage else { return };
    // No packet has come since the time for the login last began.
    let is_unused = open.awaits_login_since >= Some(open.active_at) && !open.is_holding;
    let is_unread = link.reading.is_stopped || awaits_host;
    if sessions.replies.has_any(index) || open.is_holding || awaits_host {
        open.active_at = now;
    }
    // Its pongs lie behind what the engine does not read.
    if is_unread {
        link.progress.heard_at = now;
        open.unanswered_pings = 0;
    }
    // In a rush, a login can wait long for its first share, or for memory. But it is the first packet.
    let is_unserved = link.stream.position() == open.position && link.reading.watermark.is_none();
    if is_unused && (is_unread || is_unserved && rotation.is_readable(link.account)) {
        open.awaits_login_since = open.awaits_login_since.map(|_| now);
    }
}

/// Returns the first time limit of a session that is over. That for the login goes before all, since input can put off another.
fn expired_limit(link: &SessionLink, now: WatchTime) -> Option<(WatchTime, SessionEnd)> {
    let (open, limits) = (link.open()?, &link.limits);
    let is_unanswered = limits.ping_interval * (open.unanswered_pings + 1) >= limits.silence_time_max;
    let all: [(Option<WatchTime>, Option<Duration>, _); 4] = [
        (open.unfinished_since, Some(limits.frame_time_max), SessionEnd::UnfinishedFrame),
        (is_unanswered.then_some(link.progress.heard_at), Some(link.silence_allowed()), SessionEnd::Silent),
        (open.awaits_login_since, limits.login_time_max, SessionEnd::NotLoggedIn),
        (open.unfinished_since.is_none().then_some(open.active_at), limits.idle_time_max, SessionEnd::Idle),
    ];
    let all = all.into_iter().filter_map(|(since, time, end)| Some((since?.plus(time?), end)));
    all.filter(|(at, _)| *at <= now).min_by_key(|(at, end)| (*end != SessionEnd::NotLoggedIn, *at))
}

/// Returns when the first session needs its ping, or the next turn must come so that no time of a link goes unwatched.
pub(crate) fn need_of_pings(Core { sessions, watch, .. }: &Core) -> Need {
    let watch_at = (!sessions.links.is_empty()).then(|| watch.moment().now.plus(WATCH_AGAIN));
    let ping_at = sessions.pings.first().map(|((at, _), _)| at);
    Need::timer(DueReason::Session, ping_at.into_iter().chain(watch_at).min())
}

pub(crate) fn need_of_limits(core: &Core) -> Need {
    Need::timer(DueReason::Session, core.sessions.link_timers.first().map(|((at, _), _)| at))
}
