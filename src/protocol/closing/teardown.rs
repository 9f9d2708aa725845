//! The last step of every end: notifies the host once, ends the connection's requests, and frees its socket and
//! its place in the table.

use super::confirmed_close;
use crate::flow::Control;
use crate::io::{HANDSHAKE_TIMEOUT, KEEP_ALIVE_TIMEOUT, Linger};
use crate::liveness::Silence;
use crate::protocol::fanout::subscribing;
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
use crate::state::peer::{Failure, FinalAccount, LostReason, PeerFacts};
use crate::state::schedule::ITEMS_PER_STEP;
use crate::wire::{HostState, Lane, RejectReason};

/// The engine repeats its update to a peer that still prepares after this many time limits of a handshake,
/// which is every 5 minutes.
const TIME_OUTS_PER_UPDATE: u32 = 15;
// Keep-alive finds a dead peer only if no update is sent meanwhile. So updates must be rare: nine of ten dead
// peers are then found.
const _: () = assert!(
    HANDSHAKE_TIMEOUT.as_secs() * TIME_OUTS_PER_UPDATE as u64 >= 10 * KEEP_ALIVE_TIMEOUT.as_secs(),
    "the repeated update must leave keep-alive its time"
);

/// Frees the first ended connection, and notifies the host of its end. If it has many requests, this takes several calls.
/// The end of a connection can admit a held hello, whose connection may end at once.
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

fn sweep_one(core: &mut Core, index: ConnectionIx) {
    let Some(connection) = core.table.get_mut(index) else { return };
    let Some(end) = connection.outcome() else { return };
    let waiting_hello = connection.waiting_hello.take();
    let (peer, has_credit) = (connection.peer.clone(), connection.has_credit());
    let (topology, delivery, confirmed) =
        (connection.topology, connection.ledger.delivery(), connection.ledger.confirmed);
    if end == End::Lost(LostReason::Untrusted) {
        lifecycle::reject(core, index, RejectReason::NotAdmitted);
    }
    credit::release(core, index);
    // A host that waits for room must learn that its next call fails.
    for lane in core.table.pair(index) {
        egress::emit_writable(core, lane);
    }
    core.table.unbind_rid(index);
    mesh::departed(core, index);
    // The requests end before `Lost`, so a host that forgets a peer at that event hears nothing more of it.
    confirmed_close::end_requests(core, index, usize::MAX);
    if let (End::Lost(reason), Some(peer)) = (end, peer) {
        core.count_lost(index, reason);
        core.topologies.get_mut(topology).totals.unconfirmed += delivery.unconfirmed();
        let account = FinalAccount { delivery, confirmed, unhandled: core.unhandled(index) };
        core.stats.counters.unhandled += account.unhandled;
        // Without flow control, nothing tells how many records a verdict has left unread.
        let is_unread = matches!(reason, LostReason::Silence(silence) if silence != Silence::NoAnswer);
        if account.unhandled > 0 || is_unread && !has_credit {
            core.note_loss(topology);
        }
        if matches!(reason, LostReason::Silence(_)) || has_credit && delivery.pending > 0 {
            core.note_cut();
        }
        let peer = PeerFacts { account: Some(account), ..PeerFacts::clone(&peer.0) }.into_peer();
        core.emit_end(index, HostEvent::Lost { peer, reason });
    }
    subscribing::lost(core, index, end);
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

/// Closes the transport of an ended connection, as far as this side can.
fn close_transport(core: &mut Core, index: ConnectionIx, end: End) {
    let Some(connection) = core.table.get(index) else { return };
    let socket = connection.socket;
    let account = connection.account;
    let lane = connection.lane;
    let (linger, is_confirmed) = (core.linger_of(connection), connection.is_confirmed());
    let has_own_socket = matches!(connection.side, Side::Accepted { route: None });
    if has_own_socket {
        // The completion lane is freed next, and closes in the same way.
        let (ready_at, partner) = (connection.ready_at, connection.partner);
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

/// Frees an accepted connection that has a socket of its own, and closes that socket. The peer's reject gets time to leave.
pub(super) fn close_own_socket(core: &mut Core, index: ConnectionIx) {
    let Some(connection) = core.table.get(index) else { return };
    let (socket, account, is_confirmed) = (connection.socket, connection.account, connection.is_confirmed());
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

/// Ends a connection whose handshake took too long. A connection gets more time while this host or the peer
/// prepares its handlers. It also gets more time if the peer has just said that it is prepared, because the
/// peer's first probe follows later, on another lane. If a held hello shows that the connection is dead, it
/// gets no more time.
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
        // The peer is there, and the attempt has been a long wait itself. A subscriber misses all that a quiet publisher
        // sends between two attempts.
        let topology = connection.topology;
        core.table.intent_mut(intent).backoff.reset();
        plain::suspect(core, topology, Symptom::Silence);
    }
    if !is_waiting || replacement::is_superseded(&core.table, index) {
        lifecycle::reject(core, index, RejectReason::NotAdmitted);
        return lifecycle::end_as(core, index, LostReason::NeverReady, Failure::TimedOut);
    }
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
