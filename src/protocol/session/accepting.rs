//! A listener of sessions: when its port is open, and the connections that it accepts.

use super::{handshake, opening, securing};
use crate::collections::slots::Key;
use crate::io::tcp::Unaccepted;
use crate::io::{PendingConnection, REST};
use crate::logs::{About, Level, anonymous};
use crate::state::Core;
use crate::state::sessions::{Awaited, Group, READ_BYTES, Role};

/// Before a port closes, so many of the connections that wait there get their refusal.
const LAST_ACCEPTS: u8 = 64;

/// Lets every listener follow the host's state.
pub(crate) fn wake_listeners(core: &mut Core) {
    let checked = core.sessions.registered().filter(|(_, it)| it.is_listener() && it.limits.has_tcp_checks);
    for key in checked.map(|(key, _)| key).collect::<Vec<_>>() {
        core.sessions.wake_group(key, core.watch.moment().now);
    }
}

/// Opens a listener's port, or begins to close it, if its health checks must see the state of the host.
pub(super) fn update_port(core: &mut Core, key: Key) {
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
            (port.socket, port.has_logged_bind_error) = (Some(socket), false);
            if tls.is_some() {
                core.io.shared.acceptors.secure(socket);
            }
        }
        Err(error) => {
            if !std::mem::replace(&mut port.has_logged_bind_error, true) {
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

/// Accepts one connection, if the listener `has_slot` for it. Returns whether it has.
pub(crate) fn step(core: &mut Core, key: Key, has_slot: bool) -> bool {
    let accepted = if has_slot { accept(core, key) } else { Err(Unaccepted::Empty) };
    if accepted == Err(Unaccepted::Exhausted) {
        core.file_descriptors.note_missed();
    }
    let has_more = matches!(accepted, Ok(()) | Err(Unaccepted::Gone));
    let Some(port) = core.sessions.groups[key.index()].port() else { return false };
    port.last_accepts = port.last_accepts.map(|left| if has_more { left - 1 } else { 0 });
    if let Some(socket) = port.last_accepts.take_if(|left| *left == 0).and_then(|_| port.socket.take()) {
        core.io.tcp().close_listener(socket);
    }
    accepted.is_ok()
}

fn accept(core: &mut Core, key: Key) -> Result<(), Unaccepted> {
    let (moment, group) = (core.watch.moment(), &mut core.sessions.groups[key.index()]);
    let until = moment.watched.plus(group.limits.handshake_time_max);
    let socket = group.port().and_then(|port| port.socket).ok_or(Unaccepted::Empty)?;
    let (stream, remote) =
        core.io.tcp().accept(socket, core.sessions.links.next_key().index(), moment.now)?;
    let link = opening::add(core, key, stream, remote);
    core.io.shared.acceptors.set_time(PendingConnection::Session(link), Some(socket), until);
    handshake::begin(core, link);
    Ok(())
}

/// Takes a step with what has arrived of a link that is no session yet.
pub(crate) fn step_pending(core: &mut Core, key: Key) {
    core.rotation.note_readable(core.sessions.links[key.index()].socket);
    securing::step(core, key);
    if core.sessions.links.get(key).is_some_and(|link| !matches!(link.awaited(), Some(Awaited::Tls { .. }))) {
        handshake::advance(core, key, &mut [0; READ_BYTES]);
    }
}
