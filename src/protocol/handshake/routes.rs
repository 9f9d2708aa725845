//! Tells apart the peers of a libzmq listener, which all share one ROUTER socket. The direct transport needs none of
//! this. `state::connection::routes` has the data.
//!
//! Three properties of libzmq shape this file:
//!
//! * A record names its sender by a *route* (routing id), but the socket monitor reports a disconnect by file
//!   descriptor, which the kernel reuses. [`note_fd`] relates the two at a connection's first record.
//! * A client can choose its route, even that of a lost connection whose last records are still being read.
//!   [`is_taken_over`] detects that where it can.
//! * The engine cannot close one accepted connection. It can only [`fence`] it: ignore it until the peer closes.

use super::{monitor, unidentified};
use crate::endpoint::BindEndpoint;
use crate::io::Inbound;
use crate::protocol::lifecycle::{self, REJECT_INTERVAL};
use crate::state::Core;
use crate::state::connection::phase::Phase;
use crate::state::connection::routes::Route;
use crate::state::connection::{Connection, Side};
use crate::state::ids::{ConnectionIx, SocketIx};
use crate::state::peer::ConnectionId;
use crate::wire::RejectReason;

/// The longest ZeroMQ routing id of a client, in bytes. libzmq's own clients can choose up to this length, so less
/// would lock some out. The server's libzmq accepts any length, and copies the id into each record, so more would only
/// let a hostile client waste memory and time.
const ROUTE_BYTES_MAX: usize = 255;

/// Returns the connection of a record, and adds one for an unknown route. Returns `None` if the table is full, if the
/// route is too long, or if another client has taken over the route of a lost connection.
#[inline(never)]
pub(crate) fn sender(core: &mut Core, socket: SocketIx, inbound: &mut Inbound) -> Option<ConnectionIx> {
    let route = inbound.route().filter(|route| route.len() <= ROUTE_BYTES_MAX)?;
    if let Some(known) = core.table.routes_at(socket)?.find(route) {
        return (!is_taken_over(core, known, inbound)).then_some(known);
    }
    let index = add(core, socket, Route::from(route), inbound)?;
    note_fd(core, index, socket, inbound.fd());
    Some(index)
}

/// Adds the connection whose first record this is. Returns `None` if the table is full.
fn add(core: &mut Core, socket: SocketIx, route: Route, first: &mut Inbound) -> Option<ConnectionIx> {
    let (topology, lane) = unidentified::slot_at(core, socket)?;
    let id = core.table.next_id();
    let account = core.rotation.add_peer(core.table.socket(socket)?.key, id.index().number())?;
    let side = Side::Accepted { route: Some(route) };
    let mut connection = Connection::new(id, topology, socket, side, Phase::AwaitingHello, account);
    let registered = core.topologies.get(topology);
    connection.lane = lane;
    // Without keys, the peer could forge the key property of its record. On `ipc://`, it could forge the address.
    connection.key = if registered.keys.is_some() { first.key() } else { None };
    connection.is_ipc = registered.end.bound(lane).and_then(BindEndpoint::socket_addr).is_none();
    connection.remote = if connection.is_ipc { None } else { first.address() };
    Some(core.add_connection(connection))
}

/// Stores the file descriptor by which the monitor will report the end of a new connection, even if its first record is
/// invalid. If the monitor has reported that end already, the connection is lost at once.
fn note_fd(core: &mut Core, index: ConnectionIx, socket: SocketIx, fd: Option<i32>) {
    let Some(id) = core.table.socket(socket).map(|entry| entry.id) else { return };
    // An earlier connection may have had the same file descriptor, and its end must not be taken for that of the new
    // one.
    let is_drained = core.io.drain_monitor(id);
    // If the new connection is gone too, libzmq must notice that before the engine answers.
    core.io.refresh(id);
    monitor::drain_events(core);
    // While events are unread, some may still concern that earlier connection. The file descriptor is useless then.
    if !is_drained {
        return;
    }
    let Some(fd) = fd else { return };
    let Some(routes) = core.table.routes_at(socket) else { return };
    let is_closed = routes.note_fd(index, fd);
    if is_closed {
        lifecycle::transport_lost(core, index);
    }
}

/// Returns whether a frame on a known route comes from another client than before. A client can choose the route of a
/// connection whose transport is lost. Two things prove that: another key, or more frames than libzmq can have kept.
#[inline]
fn is_taken_over(core: &mut Core, index: ConnectionIx, inbound: &mut Inbound) -> bool {
    let Some(connection) = core.table.get(index).filter(|it| it.remains().transport_is_lost) else {
        return false;
    };
    let has_another_key = connection.key.is_some() && connection.key != inbound.key();
    if !connection.may_deliver() {
        return has_another_key;
    }
    // Without a limit, the new client could keep the half-closed connection from ever ending. libzmq keeps at most
    // `queue_frames_max` frames of a connection, and the factor is a margin against dropping real last records.
    let frames_max = 2 * u32::from(core.config.queue_frames_max);
    let late_frames = core.table.routes_of(index).map_or(0, |routes| routes.count_late_frame(index));
    has_another_key || late_frames > frames_max
}

/// Ignores an ended connection until its peer closes it, which libzmq does not let the engine do. Its entry stays, or
/// its next record would pass for the first of a new connection.
pub(crate) fn fence(core: &mut Core, index: ConnectionIx) {
    let Some(connection) = core.table.get_mut(index) else { return };
    // The peer decides how long this lasts, so keep little. Its admission may take 1 MiB, and its held records would
    // fill a paused socket.
    connection.admission = None;
    core.stats.counters.unadmitted += u64::from(core.rotation.drop_held(connection.account).unwrap_or(0));
    lifecycle::fence(connection);
    core.timers.remind(core.watch.moment().now.plus(REJECT_INTERVAL), connection.id);
}

/// Sends another reject to a fenced connection, because a failed send shows that the transport is gone. The monitor may
/// have reported the end before the engine knew the file descriptor.
///
/// If there is no file descriptor, as for peers older than ZMTP 3, no monitor event can ever match. The reject is then
/// repeated until it fails, or a port scan could leak table slots.
pub(crate) fn remind(core: &mut Core, id: ConnectionId) {
    let is_fenced = |core: &Core| core.table.find(id).is_some_and(Connection::is_fenced);
    if !is_fenced(core) {
        return;
    }
    lifecycle::reject(core, id.index(), RejectReason::NotAdmitted);
    if is_fenced(core) && core.table.routes_of(id.index()).is_some_and(|routes| !routes.has_fd(id.index())) {
        core.timers.remind(core.watch.moment().now.plus(REJECT_INTERVAL), id);
    }
}
