//! A listener of sessions: whether it has a place for a connection, and when its port is open.

use super::{closing, handshake, opening};
use crate::collections::slots::Key;
use crate::io::REST;
use crate::io::tcp::Unaccepted;
use crate::logs::{About, Level, anonymous};
use crate::state::Core;
use crate::state::sessions::{Awaited, Group, Role, Stage};

/// Before a port closes, so many of the connections that wait there get their refusal.
const LAST_ACCEPTS: u8 = 64;
/// Connections that are no sessions yet may take the free places of sessions, and so many more.
const OPENINGS_BEYOND_MAX: u32 = 1_024;

/// Lets every listener follow the host's state.
pub(crate) fn wake_listeners(core: &mut Core) {
    let checked = core.sessions.registered().filter(|(_, it)| it.is_listener() && it.limits.has_tcp_checks);
    for key in checked.map(|(key, _)| key).collect::<Vec<_>>() {
        core.sessions.wake_group(key, core.watch.moment().now);
    }
}

/// Opens a listener's port, or begins to close it, if its health checks must see the state of the host.
pub(super) fn follow_state(core: &mut Core, key: Key) {
    let group = &core.sessions.groups[key.index()];
    let is_wanted = !group.limits.has_tcp_checks || group.state(core.host.state).takes_work();
    if is_wanted {
        reopen(core, key);
    }
    let Some(port) = core.sessions.groups[key.index()].port() else { return };
    port.last_accepts = port.socket.filter(|_| !is_wanted).map(|socket| {
        core.io.shared.acceptors.wake(socket);
        LAST_ACCEPTS
    });
}

/// Opens a closed port. Another program may have taken it meanwhile.
fn reopen(core: &mut Core, key: Key) {
    let Group { role: Role::Listener(port), address, channel, tls, .. } =
        &mut core.sessions.groups[key.index()]
    else {
        return;
    };
    if port.socket.is_some() {
        return;
    }
    let now = core.watch.moment().now;
    match core.io.tcp().listen(*address, key) {
        Ok((socket, _)) => {
            (port.socket, port.is_taken) = (Some(socket), false);
            if tls.is_some() {
                core.io.shared.acceptors.secure(socket);
            }
        }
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
            core.sessions.wake_group(key, now.plus(REST));
        }
    }
}

/// Takes a listener's step of accepting.
pub(crate) fn step(core: &mut Core, key: Key) {
    let has_more = accept(core, key);
    let Some(port) = core.sessions.groups[key.index()].port() else { return };
    port.last_accepts = port.last_accepts.map(|left| if has_more { left - 1 } else { 0 });
    if let Some(socket) = port.last_accepts.take_if(|left| *left == 0).and_then(|_| port.socket.take()) {
        core.io.tcp().close_listener(socket);
    }
}

/// Accepts one connection. Returns whether another may wait.
fn accept(core: &mut Core, key: Key) -> bool {
    let (now, group) = (core.watch.moment().now, &mut core.sessions.groups[key.index()]);
    // Each connection of a listener that refuses over TCP waits for its refusal. More wait in the kernel's backlog.
    let is_holding = group.refusal(core.host.state).is_some() && !group.scheme.is_websocket();
    let places = (group.limits.sessions_max + OPENINGS_BEYOND_MAX).saturating_sub(group.open);
    let Some(port) = group.port() else { return false };
    let Some(socket) = port.socket else { return false };
    // An honest client needs little time, so those that only hold places are the oldest.
    let is_full = port.openings.len() >= places as usize;
    let oldest = port.openings.first().map(|(oldest, _)| oldest).filter(|_| is_full);
    if is_holding && is_full || oldest.is_some_and(|oldest| is_unread(core, oldest)) {
        core.io.shared.acceptors.rest(socket, now.plus(REST));
        return false;
    }
    let (stream, remote) = match core.io.tcp().accept(socket, core.sessions.links.next_key().index(), now) {
        Ok(accepted) => accepted,
        Err(why) => {
            if why == Unaccepted::Exhausted {
                core.file_descriptors.note_missed();
            }
            return why == Unaccepted::Gone;
        }
    };
    let link = opening::add(core, key, stream, remote);
    if let Some(oldest) = oldest {
        core.sessions.groups[key.index()].totals.failed += 1;
        core.stats.counters.evictions += 1;
        closing::remove(core, oldest);
    }
    handshake::begin(core, link);
    true
}

/// Returns whether the turns have not got to the input of an opening link. Then the wait is not its fault. A trickle of bytes
/// does not extend its time.
fn is_unread(core: &mut Core, key: Key) -> bool {
    let Some(link) = core.sessions.links.get(key) else { return false };
    let is_untouched =
        link.input.is_empty() && !link.stream.is_secured() && link.stage != Stage::Opening(Awaited::Refusal);
    if !is_untouched && core.watch.moment().watched >= link.heard_at.plus(link.limits.handshake_time_max) {
        return false;
    }
    // The link may be younger than the last poll.
    if handshake::has_arrived(link) {
        core.rotation.note_readable(link.socket);
    }
    link.is_queued || !handshake::is_read(&mut core.rotation, link)
}
