//! The sweep, which is the last stage of each connection, and the time-out of a handshake.
//!
//! `lifecycle::end` only marks a connection, because its caller may be walking the table or running a handler. The
//! sweep runs where freeing is safe, and keeps this order:
//!
//! 1. It releases the connection's credit and RID, and removes the peer as a target of calls.
//! 2. It ends the pending requests, and then queues `Event::Lost`, once. So a host that forgets a peer at that event
//!    hears nothing more of it.
//! 3. It closes the socket and frees the table slot. For a dialled connection, `dialling` plans the next attempt.
//! 4. It releases a hello of the same peer that was held for this end, so `Lost` precedes the next `Admitted`.
//!
//! libzmq cannot close one accepted connection. Such a connection is *fenced* in stage 3: it keeps its slot, and its
//! records are ignored. It passes the sweep again, without an event, when the peer has closed.

use super::confirmed_close;
use crate::flow::Control;
use crate::io::{HANDSHAKE_TIMEOUT, KEEP_ALIVE_TIMEOUT, Linger};
use crate::protocol::fanout::undelivered;
use crate::protocol::handshake::{dialling, mesh, replacement, routes};
use crate::protocol::lifecycle;
use crate::protocol::plain::{self, Symptom};
use crate::protocol::transfer::{credit, egress};
use crate::state::Core;
use crate::state::connection::ending::End;
use crate::state::connection::phase::Phase;
use crate::state::connection::{Connection, PeerHandlers, Side};
use crate::state::events::HostEvent;
use crate::state::ids::ConnectionIx;
use crate::state::outcome::WaitEnd;
use crate::state::peer::{Failure, FinalAccount, LostReason, PeerFacts};
use crate::state::schedule::ITEMS_PER_STEP;
use crate::wire::{HostState, Lane, RejectReason};

/// While a connection waits for either end to prepare, the acceptor repeats its update after this number of handshake
/// time-outs: every 5 minutes. With more, a dead peer would keep its slot longer where TCP keep-alive does not work.
/// With fewer, updates would disturb keep-alive, which runs only while nothing is unacknowledged.
const TIME_OUTS_PER_UPDATE: u32 = 15;
// Keep-alive must have the time to find at least nine of ten dead peers between two updates.
const _: () = assert!(
    HANDSHAKE_TIMEOUT.as_secs() * TIME_OUTS_PER_UPDATE as u64 >= 10 * KEEP_ALIVE_TIMEOUT.as_secs(),
    "the repeated update must leave keep-alive its time"
);

/// Takes one step of `Task::Sweep`: frees the first ended connection. If that has more requests than fit a step, this
/// only ends some of them. Freeing a connection can end others, which join the queue.
pub(crate) fn sweep(core: &mut Core) {
    let Some(&index) = core.ends.closing.front() else { return };
    let is_closing = core.table.get(index).is_some_and(Connection::awaits_sweep);
    let has_many =
        core.requests.count(index.number()) as usize + core.replies.count(index.number()) > ITEMS_PER_STEP;
    if is_closing && has_many {
        confirmed_close::end_requests(core, index, ITEMS_PER_STEP);
    } else {
        core.ends.closing.pop_front();
        sweep_one(core, index);
    }
}

/// Reports the end of one connection, and frees or fences it.
fn sweep_one(core: &mut Core, index: ConnectionIx) {
    let Some(connection) = core.table.get_mut(index) else { return };
    let Some(end) = connection.outcome() else { return };
    let waiting_hello = connection.waiting_hello.take();
    let peer = connection.peer.clone();
    let has_credit = connection.has_credit();
    let topology = connection.topology;
    let delivery = connection.ledger.delivery();
    let confirmed = connection.ledger.confirmed;
    // `close_untrusted` can end many connections in one call, so it leaves their rejects to these budgeted steps.
    if end == End::Lost(LostReason::Untrusted) {
        lifecycle::reject(core, index, RejectReason::NotAdmitted);
    }
    release_resources(core, index);
    if let (End::Lost(reason), Some(peer)) = (end, peer) {
        core.count_lost(index, reason);
        core.topologies.get_mut(topology).totals.unconfirmed += delivery.unconfirmed();
        let account = FinalAccount { delivery, confirmed, unhandled: core.unhandled(index) };
        core.stats.counters.unhandled += account.unhandled;
        let (unhandled, unconfirmed) = (account.unhandled, delivery.pending);
        core.end_wait_in(topology, WaitEnd::Peer { reason, has_credit, unhandled, unconfirmed });
        let peer = PeerFacts { account: Some(account), ..PeerFacts::clone(&peer.0) }.into_peer();
        core.emit_end(index, HostEvent::Lost { peer, reason });
    }
    undelivered::lost(core, index, end);
    let intent = core.table.get(index).and_then(Connection::intent);
    // A dialled socket reports its physical close by an event. The held hello waits for that event.
    if let (Some(intent), Some(waiting_hello)) = (intent, waiting_hello) {
        replacement::wait_for_close(core, intent, waiting_hello);
    }
    close_transport(core, index, end);
    if intent.is_none() {
        replacement::accept_waiting_hello(core, waiting_hello);
    }
}

/// Releases the credit, the RID and the mesh membership of an ended connection, and ends its remaining requests.
fn release_resources(core: &mut Core, index: ConnectionIx) {
    // A host that waits for room or a place must learn that its next call fails. The release forgets the places.
    for lane in core.table.pair(index) {
        egress::emit_writable(core, lane);
    }
    credit::release(core, index);
    core.table.unbind_rid(index);
    mesh::departed(core, index);
    confirmed_close::end_requests(core, index, usize::MAX);
}

/// Closes the transport of an ended connection, as far as this side can.
fn close_transport(core: &mut Core, index: ConnectionIx, end: End) {
    let Some(connection) = core.table.get(index) else { return };
    let socket = connection.socket;
    let account = connection.account;
    let lane = connection.lane;
    let linger = core.linger_of(connection);
    let is_confirmed = connection.is_confirmed();
    let has_own_socket = matches!(connection.side, Side::Accepted { route: None });
    if has_own_socket {
        // The completion lane is freed next. It has no `ready_at` of its own, and would be closed like a refused peer.
        let ready_at = connection.ready_at;
        let partner = connection.partner;
        if let Some(completion) = partner.and_then(|partner| core.table.get_mut(partner)) {
            completion.ready_at = completion.ready_at.or(ready_at);
        }
        return close_own_socket(core, index);
    }
    core.table.unlink_pair(index);
    let Some(connection) = core.table.get_mut(index) else { return };
    match connection.side {
        Side::Loopback => {
            add_traffic_to_totals(core, index);
            core.table.remove(index);
        }
        Side::Accepted { .. } if connection.remains().transport_is_lost => {
            add_traffic_to_totals(core, index);
            core.rotation.remove_peer(account);
            core.table.remove(index);
        }
        Side::Accepted { .. } => routes::fence(core, index),
        Side::Dialled { intent } => {
            // A peer that has stopped gracefully is probably being restarted, so retry at short intervals for a while.
            if lane == Lane::Application && connection.has_closed_gracefully() {
                core.table.intent_mut(intent).backoff.expect_successor(core.watch.moment().now);
            }
            add_traffic_to_totals(core, index);
            core.rotation.remove_peer(account);
            core.table.remove(index);
            if let Some((id, _)) = core.table.close_socket(socket, Some(intent)) {
                core.io.close_as(id, linger, is_confirmed);
            }
            if lane == Lane::Application {
                dialling::ended(core, intent, end);
            }
        }
    }
}

/// Frees an accepted connection that has a socket of its own, and closes that socket. The peer's reject gets time to
/// leave.
pub(super) fn close_own_socket(core: &mut Core, index: ConnectionIx) {
    let Some(connection) = core.table.get(index) else { return };
    let socket = connection.socket;
    let account = connection.account;
    let is_confirmed = connection.is_confirmed();
    let has_stopped = core.state_in(connection.topology) == HostState::Stopped;
    let is_refused = !has_stopped && connection.ready_at.is_none();
    let linger = match core.linger_of(connection) {
        _ if is_refused => Linger::Refusal,
        // Even after a verdict the socket gets some time: its last record is the reject that tells the peer why.
        Linger::None => Linger::Orderly,
        linger => linger,
    };
    let Some(id) = core.table.remove_own_socket(socket) else { return };
    add_traffic_to_totals(core, index);
    core.stats.counters.unadmitted += u64::from(core.rotation.remove_peer(account).unwrap_or(0));
    core.table.remove(index);
    core.io.close_as(id, linger, is_confirmed);
}

/// Removes an accepted connection whose listener closes.
pub(super) fn remove_accepted(core: &mut Core, index: ConnectionIx) {
    close_own_socket(core, index);
    // A connection that shares a listening socket of libzmq is still in the table. For any other, the rest does
    // nothing.
    add_traffic_to_totals(core, index);
    if let Some(connection) = core.table.remove(index) {
        core.rotation.remove_peer(connection.account);
    }
}

/// Adds the traffic of a connection to its topology's totals, before the connection is freed.
pub(crate) fn add_traffic_to_totals(core: &mut Core, index: ConnectionIx) {
    let Some(connection) = core.table.get(index) else { return };
    let totals = &mut core.topologies.get_mut(connection.topology).totals;
    totals.received.add(&core.rotation.counters(connection.account).unwrap_or_default());
    totals.sent.add(&connection.sent, core.watch.moment().now);
}

/// Ends a connection whose handshake has timed out, or restarts its timer.
///
/// A host may prepare its handlers for any length of time, so the timer restarts while either end does. It restarts
/// once more if the peer has just said that it is prepared, because the peer's first probe follows later, on another
/// lane. It never restarts if a held hello shows that the connection is dead.
pub(crate) fn handshake_timed_out(core: &mut Core, index: ConnectionIx) {
    let Some(connection) = core.table.get_mut(index) else { return };
    let is_accepted = connection.is_accepted();
    let has_just_prepared = connection.handlers == PeerHandlers::JustPrepared;
    if has_just_prepared {
        connection.handlers = PeerHandlers::Prepared;
    }
    let is_waiting = has_just_prepared || connection.waits_for_host() || connection.waits_for_peer();
    if let (Phase::HelloSent | Phase::AwaitingRecord, Some(intent)) =
        (connection.phase(), connection.intent())
    {
        // The transport is up but silent. Reset the back-off: the attempt was a long wait itself, and a subscriber
        // misses all that a quiet publisher sends between two attempts.
        let topology = connection.topology;
        core.table.intent_mut(intent).backoff.reset();
        plain::suspect(core, topology, Symptom::Silence);
    }
    if !is_waiting || replacement::is_superseded(&core.table, index) {
        lifecycle::reject(core, index, RejectReason::NotAdmitted);
        return lifecycle::end_as(core, index, LostReason::NeverReady, Failure::TimedOut);
    }
    // This connection stays, so a hello that is held for its end must not wait any longer.
    replacement::refuse_waiting(core, index);
    let Some(connection) = core.table.get_mut(index) else { return };
    connection.extended = connection.extended.wrapping_add(1);
    if is_accepted && connection.extended % TIME_OUTS_PER_UPDATE == 0 {
        // Repeat our update. The send shows whether the peer is still there, even without keep-alive.
        let lane = connection.partner.unwrap_or(index);
        lifecycle::send_control(core, lane, Control::Update);
    }
    core.timers.handshake(&core.watch.moment(), index);
}
