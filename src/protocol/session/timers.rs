//! What a turn does for sessions besides reading: wake-ups, dials, the heartbeat and time limits.

use std::mem;
use std::time::Duration;

use super::scan;
use super::{accepting, closing, dialling, draining, handshake, output};
use crate::clock::{WATCH_AGAIN, WatchTime};
use crate::io::tcp::Wakeup;
use crate::rotation::Looked;
use crate::state::Core;
use crate::state::schedule::{DueReason, Need};
use crate::state::session_view::SessionEnd;
use crate::state::sessions::{InputEnd, Stage};

/// Handles what the poller has reported. A report may be meant for an earlier socket with the same number, so
/// none is taken as proof.
#[inline]
pub(crate) fn take_wakeups(core: &mut Core) {
    while let Some(Wakeup { number, is_readable, has_ended }) = core.io.next_tcp_wakeup() {
        let Some((key, mut link)) = core.sessions.links.entry_at(number) else { continue };
        if link.stage == Stage::Connecting {
            dialling::check(core, key, false);
            let Some(connected) =
                core.sessions.links.get_mut(key).filter(|link| link.stage != Stage::Connecting)
            else {
                continue;
            };
            link = connected;
        }
        if has_ended {
            link.input_end = link.input_end.max(InputEnd::Reported);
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
    let group = &mut core.sessions.groups[index];
    group.is_due = false;
    if group.is_listener() { accepting::follow_state(core, key) } else { dialling::dial(core, key) }
}

/// Checks the link with the first time limit.
pub(crate) fn check_limit(core: &mut Core) {
    let Some(((_, key), index)) = core.sessions.limits.first() else { return };
    core.sessions.limits.remove(index);
    if core.sessions.closes_at.is_some_and(|at| at <= core.watch.moment().now) {
        scan::follow(core, key);
        return;
    }
    match core.sessions.links[index].stage {
        Stage::Connecting => dialling::check(core, key, true),
        Stage::Opening(_) => handshake::check_time(core, key),
        Stage::Open | Stage::Closing => closing::check_linger(core, key),
    }
}

/// Sends the first session its next ping, or closes it. Only watched time counts against it, and a ping only once the bytes
/// ahead of it could have arrived. Unread input is never silence.
pub(crate) fn beat(core: &mut Core) {
    let Some(((_, key), index)) = core.sessions.pings.first() else { return };
    core.sessions.pings.remove(index);

    draining::end(core, key);
    output::flush(core, key);
    let (moment, is_asking) = (core.watch.moment(), core.sessions.replies.has_any(key.index()));
    let awaits_host = core.sessions.links.get(key).is_some_and(|link| core.awaits_event(link.account));
    let Some((link, _)) = core.sessions.open(key).filter(|(link, _)| !link.is_ending()) else { return };
    link.count_progress(moment.watched);
    if is_asking || link.is_holding {
        link.used_at = moment.watched;
    }
    // Its pongs lie behind what the engine does not read.
    if link.is_unread || awaits_host {
        (link.heard_at, link.used_at, link.pings) = (moment.watched, moment.watched, 0);
    }
    let limits = &link.limits;
    let lasts = |since: Option<WatchTime>, time: Option<Duration>| {
        since.zip(time).is_some_and(|(since, time)| moment.watched.since(since) >= time)
    };

    let is_silent = lasts(Some(link.heard_at), Some(link.silence_allowed()))
        && limits.ping_interval * (link.pings + 1) >= limits.silence_time_max;
    let is_unfinished = lasts(link.unfinished_since, Some(limits.frame_time_max));
    // A trickle can bring input before each look. But then a share has shown that the frame's end had not come in time.
    let is_trickling =
        link.unfinished_since.is_some_and(|since| link.trickled_at >= since.plus(limits.frame_time_max));
    let is_idle = lasts(Some(link.used_at), limits.idle_time_max) && link.unfinished_since.is_none();
    // Input can wait without a wake-up: a read stops short at TCP's urgent mark.
    if (is_silent || is_unfinished || is_idle) && link.stream.has_input() {
        core.rotation.note_readable(link.socket);
    }
    let looked = core.rotation.look(link.account, None, || handshake::has_arrived(link));
    let is_read = looked == Some(Looked::Empty);
    // In a rush, a login can wait long for its first share, or for memory.
    if !is_read && !link.has_spoken && !link.had_last_share
        || link.is_unread && !link.is_holding
        || awaits_host
    {
        link.anonymous_since = link.anonymous_since.map(|_| moment.watched);
    }
    let is_over = lasts(link.anonymous_since, limits.login_time_max);
    // A heartbeat may have had the first share. So input that waits now gets one more.
    if is_over && matches!(looked, Some(Looked::Begun(_))) && !mem::replace(&mut link.had_last_share, true) {
        link.has_spoken = false;
    }
    let is_late = is_over && (is_read || link.has_spoken || link.is_unread);
    let (end, text) = if link.has_stopped_reading(limits.write_time_max, moment.watched) {
        (SessionEnd::NotReading, "")
    } else if is_read && is_unfinished || is_trickling {
        (SessionEnd::UnfinishedFrame, "a frame stayed unfinished")
    } else if is_read && is_silent {
        (SessionEnd::Silent, "")
    } else if is_late {
        (SessionEnd::NotLoggedIn, "no login in time")
    } else if is_read && is_idle {
        (SessionEnd::Idle, "")
    } else {
        let next = moment.now.plus(limits.ping_interval);
        core.sessions.pings.set(index, (next, key));
        output::ping(core, key);
        return output::flush(core, key);
    };
    closing::close(core, key, end, text.into());
}

/// Returns when the first session needs its ping, or the next turn must come so that no time of a link goes unwatched.
pub(crate) fn need_of_pings(Core { sessions, watch, .. }: &Core) -> Need {
    let watch_at = (!sessions.links.is_empty()).then(|| watch.moment().now.plus(WATCH_AGAIN));
    let ping_at = sessions.pings.first().map(|((at, _), _)| at);
    Need::timer(DueReason::Session, ping_at.into_iter().chain(watch_at).min())
}

pub(crate) fn need_of_limits(core: &Core) -> Need {
    Need::timer(DueReason::Session, core.sessions.limits.first().map(|((at, _), _)| at))
}
