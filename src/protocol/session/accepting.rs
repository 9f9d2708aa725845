//! Accepts the connections of a session listener, and opens and closes its port.
//!
//! A TCP health check only connects, so the one way to fail it is a closed port. With `tcp_health_checks`, the port is
//! therefore open only while the listener takes work. Closing a port resets the connections in the kernel's accept
//! queue, so some of them are accepted first, to be refused with a reason.

use super::displacing::{self, Supply};
use super::{handshake, opening, securing};
use crate::collections::slots::Key;
use crate::io::tcp::Unaccepted;
use crate::io::{PendingConnection, REST};
use crate::logs::{About, Level, anonymous};
use crate::state::Core;
use crate::state::sessions::{Arrival, Awaited, Group, READ_BYTES, Role};

/// The most connections that a listener still accepts before it closes its port. With fewer, more waiting clients get a
/// reset instead of a reason. With more, a stream of new clients keeps the port open for longer.
const LAST_ACCEPTS: u8 = 64;

/// Schedules [`update_port`] for each listener with TCP health checks, after the state of the host or a listener has
/// changed.
pub(crate) fn wake_listeners(core: &mut Core) {
    let checked = core.sessions.registered().filter(|(_, it)| it.is_listener() && it.limits.has_tcp_checks);
    for key in checked.map(|(key, _)| key).collect::<Vec<_>>() {
        core.sessions.wake_group(key, core.watch.moment().now);
    }
}

/// Opens a listener's port, or begins to close it if its health checks must fail. [`step`] completes the close.
pub(super) fn update_port(core: &mut Core, key: Key) {
    let group = &core.sessions.groups[key.index()];
    let is_wanted = !group.limits.has_tcp_checks || group.state(core.host.state).takes_work();
    if is_wanted {
        reopen(core, key);
    }
    let Some(port) = core.sessions.groups[key.index()].port() else { return };
    match port.socket {
        Some(socket) if !is_wanted => {
            // `step` must run even if no connection waits.
            core.io.shared.acceptors.wake(socket);
            port.last_accepts = Some(LAST_ACCEPTS);
        }
        _ => port.last_accepts = None,
    }
}

/// Opens a closed port. Another program may have taken it meanwhile, so a failure is logged once and retried.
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
            port.socket = Some(socket);
            port.has_logged_bind_error = false;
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

/// Accepts one connection if the listener `has_slot` for another pending connection, and closes a port that has had its
/// last accept. Returns whether a connection was accepted.
pub(crate) fn step(core: &mut Core, key: Key, has_slot: bool) -> bool {
    let accepted = if has_slot { accept(core, key) } else { Err(Unaccepted::Empty) };
    if accepted == Err(Unaccepted::Exhausted) {
        core.file_descriptors.note_missed();
    }
    let has_more = matches!(accepted, Ok(()) | Err(Unaccepted::Gone));
    let Some(port) = core.sessions.groups[key.index()].port() else { return false };
    port.last_accepts = port.last_accepts.map(|left| if has_more { left - 1 } else { 0 });
    if port.last_accepts == Some(0) {
        port.last_accepts = None;
        if let Some(socket) = port.socket.take() {
            core.io.tcp().close_listener(socket);
        }
    }
    accepted.is_ok()
}

fn accept(core: &mut Core, key: Key) -> Result<(), Unaccepted> {
    let moment = core.watch.moment();
    let group = &mut core.sessions.groups[key.index()];
    let until = moment.watched.plus(group.limits.handshake_time_max);
    let socket = group.port().and_then(|port| port.socket).ok_or(Unaccepted::Empty)?;
    let supply = displacing::supply(core, key);
    let number = core.sessions.links.next_key().index();
    let accepted = core.io.tcp().accept(socket, supply != Supply::Nothing, number, moment.now);
    if supply == Supply::Reserve {
        core.file_descriptors.note_missed();
    }
    let (stream, remote) = accepted?;
    core.sessions.accepted += 1;
    let arrival = if supply == Supply::Reserve { Arrival::Borrowing } else { Arrival::Accepted };
    let link = opening::add(core, key, stream, remote, arrival(core.sessions.accepted));
    core.io.shared.acceptors.set_deadline(PendingConnection::Session(link), Some(socket), until);
    handshake::begin(core, link);
    Ok(())
}

/// Advances the handshake of a pending connection outside the rotation. This runs before a time-out or an eviction, so
/// that input which has arrived in time still counts.
pub(crate) fn step_pending(core: &mut Core, key: Key) {
    core.rotation.note_readable(core.sessions.links[key.index()].socket);
    securing::step(core, key);
    if core.sessions.links.get(key).is_some_and(|link| !matches!(link.awaited(), Some(Awaited::Tls { .. }))) {
        handshake::advance(core, key, &mut [0; READ_BYTES]);
    }
}
