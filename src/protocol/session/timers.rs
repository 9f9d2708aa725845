//! What a turn does for sessions besides reading: wake-ups, accepts, dials, the heartbeat and time limits.

use std::cmp::Reverse;

use smallvec::SmallVec;

use super::{closing, opening, output};
use crate::clock::{ClockTime, WATCH_AGAIN, WatchTime};
use crate::collections::slots::Key;
use crate::io::tcp::Wakeup;
use crate::rotation::Looked;
use crate::state::Core;
use crate::state::events::{HostEvent, SessionNews, Unanswered};
use crate::state::session_view::SessionEnd;
use crate::state::sessions::{InputEnd, Role, Stage, Timer};
use crate::wire::session::PING;

/// The most timers, and the most time-outs of requests, that one turn handles.
const PER_TURN_MAX: usize = 256;

/// Handles what the poller has reported. A report may be meant for an earlier socket with the same number, so
/// none is taken as proof.
pub(crate) fn take_wakeups(core: &mut Core) {
    while let Some(wakeup) = core.io.next_tcp_wakeup() {
        match wakeup {
            Wakeup::Listener(number) => {
                let origins = &core.sessions.origins;
                let key =
                    origins.key_at(number).filter(|_| matches!(origins[number].role, Role::Listener(_)));
                core.sessions.wake_origin(key.unwrap_or(Key::NOTHING), ClockTime::START);
            }
            Wakeup::Stream { number, is_readable, has_ended } => {
                let Some(key) = core.sessions.links.key_at(number) else { continue };
                if core.sessions.links[number].stage == Stage::Connecting {
                    opening::check_dial(core, key, false);
                }
                let Some(link) =
                    core.sessions.links.get_mut(key).filter(|link| link.stage != Stage::Connecting)
                else {
                    continue;
                };
                if has_ended {
                    link.input_end = link.input_end.max(InputEnd::Reported);
                }
                if is_readable {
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
                opening::check_dial(core, key, true);
            }
            Timer::Dial(_) => {}
            Timer::Close(key) => closing::remove(core, key),
            Timer::Origin(key) => busy.extend(opening::act(core, key).then_some(key)),
        }
    }
    for key in busy {
        core.sessions.wake_origin(key, ClockTime::START);
    }
    for _ in 0..PER_TURN_MAX {
        let Some((request, _)) = core.sessions.requests.next_expired(now) else { break };
        core.tell(HostEvent::Session(SessionNews::Ended(request, Unanswered::TimedOut)));
    }
    closing::drain_listed(core);
    closing::report_drains(core);
}

/// Sends a session its next ping, or closes it. Only watched time and pings that were sent count against it, and
/// unread input is never silence.
fn beat(core: &mut Core, key: Key) {
    closing::drain(core, key);
    output::flush(core, key);
    let moment = core.watch.moment();
    let Some((link, origin)) = core.sessions.open(key) else { return };
    let limits = origin.limits;
    let lasts =
        |since: Option<WatchTime>, time| since.is_some_and(|since| moment.watched.since(since) >= time);
    let is_silent = lasts(Some(link.heard_at), limits.silence_time_max)
        && limits.ping_interval * (link.pings + 1) >= limits.silence_time_max;
    let is_unfinished = lasts(link.unfinished_since, limits.frame_time_max);
    // Input can wait without a wake-up: a read stops short at TCP's urgent mark.
    if (is_silent || is_unfinished) && link.stream.has_input() {
        core.rotation.mark(link.lane);
    }
    let is_read = core.rotation.look(link.account, None) == Some(Looked::Empty);
    let (end, text) = if lasts(link.stuck_since, limits.write_time_max) {
        (SessionEnd::NotReading, "")
    } else if is_read && is_unfinished {
        (SessionEnd::UnfinishedFrame, "a frame stayed unfinished")
    } else if is_read && is_silent {
        (SessionEnd::Silent, "")
    } else {
        link.pings += 1;
        core.sessions.set_timer(moment.now.plus(limits.ping_interval), Timer::Beat(key));
        return output::control(core, key, PING);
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
        .chain(closing::drain_ends(core))
        .flatten()
        .min()
}
