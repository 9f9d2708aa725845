//! Caps TCP's retransmission time-out on the engine's own sockets, but only while TCP gets no answer.
//!
//! TCP doubles that time-out after each loss, so a connection can stay silent for twice as long as an outage, and a
//! healthy peer would be declared dead. A cap of 2 s prevents that. But under a cap, Linux discards the output of a
//! closed socket whose peer does not read for 4 s, and a process that exits has no chance to lift the cap.
//!
//! So a periodic scan asks TCP about each connection with unacknowledged output. That is early enough: on a local
//! network TCP retransmits after 0.2, 0.6, 1.4 and 3 s, and only the wait after that exceeds the cap.

use std::time::Duration;

use crate::clock::WATCH_AGAIN;
use crate::collections::worklist::SCANNED_MAX;
use crate::config::Transport;
use crate::state::Core;
use crate::state::schedule::Need;
use crate::state::sessions::{Limits, Stage};

/// The time between two scans. An engine with peers turns at this interval anyway, so a scan needs no wake-up. Beyond
/// 1 s, the cap could come too late at a round trip of 100 ms. A shorter interval costs more system calls.
const INTERVAL: Duration = WATCH_AGAIN;
/// A step ends after this number of reviews, each of which costs a system call. More would overrun the turn budget
/// further, and fewer would add scheduler overhead.
const REVIEWS_PER_STEP: usize = 8;

/// Returns when the scan has a step to take.
pub(super) fn need(core: &Core) -> Need {
    // The engine cannot reach libzmq's sockets. Sessions use the engine's own sockets on either transport.
    let is_wanted = core.config.network.caps_retransmission
        && (core.config.transport == Transport::Direct || core.cap_scan.has_sessions);
    Need::without_wakeup(is_wanted.then_some(core.cap_scan.at))
}

/// Reviews the next links. One cursor runs over two tables, that of the direct transport and that of sessions.
pub(super) fn step(core: &mut Core) {
    let sessions_end = if core.cap_scan.has_sessions { core.sessions.links.end() } else { 0 };
    let end = core.io.links_end().max(sessions_end);
    let mut reviews = 0;
    for index in (core.cap_scan.next..end).take(SCANNED_MAX) {
        reviews += usize::from(core.io.review_cap(index));
        reviews += usize::from(review_session(core, index));
        core.cap_scan.next = index + 1;
        if reviews >= REVIEWS_PER_STEP {
            break;
        }
    }
    if core.cap_scan.next >= end {
        core.cap_scan.next = 0;
        core.cap_scan.at = core.watch.moment().now.plus(INTERVAL);
    }
}

/// Returns whether the cap helps sessions with these limits. With the default heartbeat, a session is closed as silent
/// before TCP's time-out reaches the cap.
pub(crate) fn helps_sessions(limits: &Limits) -> bool {
    limits.silence_time_max > Limits::SILENCE_DEFAULT
}

/// Reviews the cap of the session with this index. Returns whether that took a system call.
fn review_session(core: &mut Core, index: u32) -> bool {
    let Some(link) = core.sessions.links.at_mut(index) else { return false };
    let is_due = matches!(link.stage, Stage::Open(_) | Stage::Closing(_))
        && link.stream.may_await_answer()
        && helps_sessions(&link.limits);
    if is_due {
        let silence = link.limits.longest_silence();
        // The cap also makes TCP give up sooner, so tell TCP to outlast the session's own time limits.
        link.stream.review_cap(silence, Some(silence.max(link.limits.write_time())));
    }
    is_due
}
