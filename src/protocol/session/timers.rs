//! What a turn does for sessions besides reading: wake-ups, accepts, dials, the heartbeat and time limits.

use std::cmp::Reverse;
use std::time::Duration;

use smallvec::SmallVec;

use super::{accepting, closing, dialling, draining, handshake, output, securing};
use crate::clock::{ClockTime, WATCH_AGAIN, WatchTime};
use crate::collections::slots::Key;
use crate::io::tcp::Wakeup;
use crate::rotation::Looked;
use crate::state::Core;
use crate::state::events::{HostEvent, SessionNews, Unanswered};
use crate::state::session_view::SessionEnd;
use crate::state::sessions::{Costly, InputEnd, Stage, Timer};

/// The most timers, and the most time-outs of requests, that one turn handles.
const PER_TURN_MAX: usize = 256;

/// Handles what the poller has reported. A report may be meant for an earlier socket with the same number, so
/// none is taken as proof.
pub(crate) fn take_wakeups(core: &mut Core) {
    while let Some(wakeup) = core.io.next_tcp_wakeup() {
        match wakeup {
            Wakeup::Listener(number) => {
                let origins = &core.sessions.origins;
                let key = origins.key_at(number).filter(|_| origins[number].is_listener());
                core.sessions.wake_origin(key.unwrap_or(Key::NOTHING), ClockTime::START);
            }
            Wakeup::Stream { number, is_readable, has_ended } => {
                let Some(key) = core.sessions.links.key_at(number) else { continue };
                if core.sessions.links[number].stage == Stage::Connecting {
                    dialling::check(core, key, false);
                }
                let Some(link) =
                    core.sessions.links.get_mut(key).filter(|link| link.stage != Stage::Connecting)
                else {
                    continue;
                };
                if has_ended {
                    link.input_end = link.input_end.max(InputEnd::Reported);
                }
                // A handshake of TLS may wait for room, too.
                if is_readable || link.stream.is_shaking() {
                    core.rotation.mark(link.lane);
                }
                output::flush(core, key);
            }
        }
    }
}

/// Does the timed work that is due. The turn has received before.
pub(crate) fn run(core: &mut Core) {
    let now = core.watch.moment().now;
    let mut busy: SmallVec<[Key; 4]> = SmallVec::new();
    for _ in 0..PER_TURN_MAX {
        let Some(&Reverse((_, timer))) = core.sessions.timers.peek().filter(|next| next.0.0 <= now) else {
            break;
        };
        core.sessions.timers.pop();
        match timer {
            Timer::Beat(key) => beat(core, key),
            Timer::Dial(key)
                if core.sessions.links.get(key).is_some_and(|link| link.stage == Stage::Connecting) =>
            {
                dialling::check(core, key, true);
            }
            Timer::Dial(_) => {}
            Timer::Opening(key) => handshake::check_time(core, key),
            Timer::Linger(key) => closing::check_linger(core, key),
            Timer::Close(key) => closing::remove(core, key),
            Timer::Origin(key) => busy.extend(act(core, key).then_some(key)),
        }
    }
    for key in busy {
        core.sessions.wake_origin(key, ClockTime::START);
    }
    securing::run(core);
    for _ in 0..PER_TURN_MAX {
        let Some((request, _)) = core.sessions.requests.next_expired(now) else { break };
        core.emit(HostEvent::Session(SessionNews::Ended(request, Unanswered::TimedOut)));
    }
    draining::end_listed(core);
    draining::report(core);
}

/// Lets a listener accept, or a dialler dial. Returns whether more connections may wait.
fn act(core: &mut Core, key: Key) -> bool {
    let Some(origin) = core.sessions.origins.get_mut(key) else { return false };
    if origin.is_listener() && origin.tls.is_some() {
        core.sessions.costly.push_back(Costly::Accept(key));
        return false;
    }
    origin.is_due = false;
    if origin.is_listener() {
        return accepting::run(core, key);
    }
    dialling::dial(core, key);
    false
}

/// Sends a session its next ping, or closes it. Only watched time counts against it, and a ping only once the bytes
/// ahead of it could have arrived. Unread input is never silence.
fn beat(core: &mut Core, key: Key) {
    draining::end(core, key);
    output::flush(core, key);
    let (moment, is_asking) = (core.watch.moment(), core.sessions.replies.has_any(key.index()));
    let Some((link, _)) = core.sessions.open(key).filter(|(link, _)| !link.is_ending()) else { return };
    if is_asking {
        link.used_at = moment.watched;
    }
    let limits = &link.limits;
    let lasts = |since: Option<WatchTime>, time: Option<Duration>| {
        since.zip(time).is_some_and(|(since, time)| moment.watched.since(since) >= time)
    };
    let patience = limits.silence_time_max + limits.transit(link.output.ahead_of_ping());
    let is_silent = lasts(Some(link.heard_at), Some(patience))
        && limits.ping_interval * (link.pings + 1) >= limits.silence_time_max;
    let is_unfinished = lasts(link.unfinished_since, Some(limits.frame_time_max));
    let is_idle = lasts(Some(link.used_at), limits.idle_time_max) && link.unfinished_since.is_none();
    // Input can wait without a wake-up: a read stops short at TCP's urgent mark.
    if (is_silent || is_unfinished || is_idle) && link.stream.has_input() {
        core.rotation.mark(link.lane);
    }
    let is_read = core.rotation.look(link.account, None) == Some(Looked::Empty);
    // In a rush, a login can wait long for its first share.
    if !is_read && !link.has_spoken {
        link.anonymous_since = link.anonymous_since.map(|_| moment.watched);
    }
    let (end, text) = if lasts(link.stuck_since, Some(limits.write_time_max)) {
        (SessionEnd::NotReading, "")
    } else if is_read && is_unfinished {
        (SessionEnd::UnfinishedFrame, "a frame stayed unfinished")
    } else if is_read && is_silent {
        (SessionEnd::Silent, "")
    } else if lasts(link.anonymous_since, limits.login_time_max) {
        (SessionEnd::NotLoggedIn, "no login in time")
    } else if is_read && is_idle {
        (SessionEnd::Idle, "")
    } else {
        let next = moment.now.plus(limits.ping_interval);
        core.sessions.set_timer(next, Timer::Beat(key));
        return output::ping(core, key);
    };
    closing::close(core, key, end, text.into());
}

/// Returns when sessions need the next turn.
pub(crate) fn due_at(core: &Core) -> Option<ClockTime> {
    let (sessions, now) = (&core.sessions, core.watch.moment().now);
    if sessions.is_unused() {
        return None;
    }
    let watch = (!sessions.links.is_empty()).then(|| now.plus(WATCH_AGAIN));
    [sessions.timers.peek().map(|next| next.0.0.max(now)), sessions.requests.earliest(), watch]
        .into_iter()
        .chain(draining::ends(&core.sessions, &core.watch))
        .flatten()
        .min()
}
