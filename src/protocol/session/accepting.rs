//! A listener of sessions: how fast it accepts, and when its port is open.

use std::time::Duration;

use super::{closing, handshake, opening};
use crate::collections::slots::Key;
use crate::io::tcp::Accept;
use crate::logs::{About, Level, anonymous};
use crate::rotation::Looked;
use crate::state::Core;
use crate::state::sessions::{Awaited, Origin, Role, Stage};

/// The most connections that a listener accepts in one turn.
const ACCEPTS_PER_TURN_MAX: usize = 64;
const ACCEPTS_UNDER_TLS_MAX: usize = 16;
/// How long a listener rests before it tries again.
const REST: Duration = Duration::from_millis(100);
/// Connections that are no sessions yet may take the free places of sessions, and so many more.
const OPENINGS_BEYOND_MAX: u32 = 1_024;

/// Lets every listener look at the host's state.
pub(crate) fn wake_listeners(core: &mut Core) {
    let checked = core.sessions.origins.iter().filter(|(_, it)| it.is_listener() && it.limits.has_tcp_checks);
    for key in checked.map(|(key, _)| key).collect::<Vec<_>>() {
        core.sessions.wake_origin(key, core.watch.moment().now);
    }
}

/// Does a listener's work of one turn. Returns whether more connections may wait.
pub(super) fn run(core: &mut Core, key: Key) -> bool {
    let origin = &core.sessions.origins[key.index()];
    let is_wanted = !origin.limits.has_tcp_checks || origin.state(core.host.state).takes_work();
    let most = if origin.tls.is_some() && is_wanted { ACCEPTS_UNDER_TLS_MAX } else { ACCEPTS_PER_TURN_MAX };
    if is_wanted {
        reopen(core, key);
    }
    let has_more = (0..most).all(|_| accept(core, key));
    let port = core.sessions.origins[key.index()].port();
    if let Some(socket) = port.filter(|_| !is_wanted).and_then(|port| port.socket.take()) {
        core.io.tcp().close_listener(socket);
    }
    has_more && is_wanted
}

/// Opens a closed port. Another program may have taken it meanwhile.
fn reopen(core: &mut Core, key: Key) {
    let Origin { role: Role::Listener(port), address, channel, .. } = &mut core.sessions.origins[key.index()]
    else {
        return;
    };
    if port.socket.is_some() {
        return;
    }
    let now = core.watch.moment().now;
    match core.io.tcp().listen(*address, key.index()) {
        Ok((socket, _)) => (port.socket, port.is_taken) = (Some(socket), false),
        Err(error) => {
            if !std::mem::replace(&mut port.is_taken, true) {
                core.logs.change(
                    now,
                    About::Session,
                    Level::Error,
                    anonymous!("sessions {}: cannot listen again yet: {}", channel, error),
                    address,
                );
            }
            core.sessions.wake_origin(key, now.plus(REST));
        }
    }
}

/// Accepts one connection. Returns whether another may wait.
fn accept(core: &mut Core, key: Key) -> bool {
    let (now, origin) = (core.watch.moment().now, &mut core.sessions.origins[key.index()]);
    // Each connection of a listener that refuses over TCP waits for its refusal. More wait in the kernel's backlog.
    let is_holding = origin.refusal(core.host.state).is_some() && !origin.scheme.is_websocket();
    let places = (origin.limits.sessions_max + OPENINGS_BEYOND_MAX).saturating_sub(origin.open);
    let Some(port) = origin.port() else { return false };
    let Some(socket) = &port.socket else { return false };
    // An honest client needs little time, so those that only hold places are the oldest.
    let oldest = port.opening.front().copied().filter(|_| port.openings >= places);
    // If the turns have not got to its input, the wait is not its fault. A trickle of bytes does not extend its time.
    let is_unread = oldest.and_then(|oldest| core.sessions.links.get(oldest)).is_some_and(|link| {
        let is_untouched = link.input.is_empty()
            && !link.stream.is_secured()
            && link.stage != Stage::Opening(Awaited::Refusal);
        let has_time = core.watch.moment().watched < link.heard_at.plus(link.limits.handshake_time_max);
        let has_input = link.is_queued || core.rotation.look(link.account, None) != Some(Looked::Empty);
        (is_untouched || has_time) && has_input
    });
    if is_unread || is_holding && port.openings >= places {
        core.sessions.wake_origin(key, now.plus(REST));
        return false;
    }
    let accepted = core.io.tcp().accept(socket, core.sessions.links.next_key().index());
    let Accept::Stream(stream, remote) = accepted else {
        if let Accept::Gone = accepted {
            return true;
        }
        if let Accept::Exhausted = accepted {
            core.file_descriptors.note_missed();
        }
        if !matches!(accepted, Accept::Empty) {
            core.sessions.wake_origin(key, now.plus(REST));
        }
        return false;
    };
    let link = opening::add(core, key, stream, remote);
    if let Some(oldest) = oldest {
        core.sessions.origins[key.index()].totals.failed += 1;
        core.stats.counters.evictions += 1;
        closing::remove(core, oldest);
    }
    handshake::begin(core, link);
    true
}
