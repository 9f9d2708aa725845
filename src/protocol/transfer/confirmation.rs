//! Decides when a peer learns whether its one-way messages were handled or discarded. `flow/dispositions.rs` keeps the
//! counts, and every grant of credit carries them.
//!
//! Light traffic causes few grants, so confirmations work like TCP's delayed ACK: the first unconfirmed message starts
//! a timer, which sends a grant unless another grant has reported everything by then. Messages handled at 0, 10 and 40
//! ms thus share one grant at 50 ms. A connection has at most one timer. All timers have the same length, so a FIFO
//! queue keeps them sorted.
//!
//! A host that has only queued a message can [`defer`] its confirmation, and [`settle`] it later. A drain waits for
//! that. So that the drain need not visit each connection, `Topology::deferring` must always equal the number of
//! connections for which [`Connection::awaits_confirmation`] is true.

use std::time::Duration;

use super::credit;
use crate::clock::ClockTime;
use crate::state::Core;
use crate::state::connection::sending::Sending;
use crate::state::connection::{Connection, Side};
use crate::state::ids::TopologyIx;
use crate::state::peer::{Confirmation, ConnectionId};
use crate::state::schedule::{DueReason, ITEMS_PER_STEP, Need};

/// How long a handled message may stay unconfirmed. A shorter delay sends more grants. A longer one breaks the promise
/// of WIRE.md, and leaves more messages in doubt when a connection is lost.
const DELAY: Duration = Duration::from_millis(50);

/// Arranges the confirmation of a message that was just added to the connection's dispositions. A remote peer without
/// credit gets none.
#[inline]
pub(crate) fn schedule(sending: &mut Sending, connection: &mut Connection, now: ClockTime) {
    if connection.has_credit() {
        connection.ledger.owes_confirmation = true;
        start_timer(sending, connection, now);
    } else if let Side::Loopback = connection.side {
        connection.ledger.confirm_own();
    }
}

/// Starts the connection's timer, unless it is running.
#[inline]
fn start_timer(sending: &mut Sending, connection: &mut Connection, now: ClockTime) {
    if !std::mem::replace(&mut connection.listed.confirmations, true) {
        sending.confirmations.push_back((now.plus(DELAY), connection.id));
    }
}

/// Leaves the disposition of a connection's last message to the host. Returns `None` if it is too late for that, or if
/// no confirmation could reach the peer.
#[inline]
pub(crate) fn defer(core: &mut Core, id: ConnectionId) -> Option<Confirmation> {
    let connection = core.table.find_mut(id).filter(|it| it.stands() && it.confirms())?;
    let was_awaiting = connection.awaits_confirmation();
    let number = connection.ledger.dispositions.defer()?;
    core.topologies.get_mut(connection.topology).deferring += usize::from(!was_awaiting);
    // Without credit, this is a node's message to itself. It was confirmed before its handler ran, which must be
    // undone.
    if !connection.has_credit() {
        connection.ledger.confirm_own();
    }
    Some(Confirmation { connection: id, number })
}

/// Sets the disposition of a deferred message. Returns whether this has created work or a timer, so that a turn may be
/// due earlier than the host expects.
#[inline]
pub(crate) fn settle(core: &mut Core, message: &Confirmation, is_handled: bool) -> bool {
    let Some(connection) = core.table.find_mut(message.connection) else { return false };
    let can_confirm_more = connection.ledger.dispositions.settle(message.number, is_handled);
    // A connection that has ended is no longer counted in `deferring`, and sends no grant.
    if !can_confirm_more || !connection.stands() {
        return false;
    }
    if !connection.awaits_confirmation() {
        core.topologies.get_mut(connection.topology).deferring -= 1;
    }
    if connection.has_credit() {
        connection.ledger.owes_confirmation = true;
    } else {
        connection.ledger.confirm_own();
    }
    // A closing peer waits for this last confirmation, so it is not delayed.
    if connection.window.is_closing && !connection.ledger.dispositions.has_deferred() {
        credit::grant_soon(&mut core.sending, connection);
        return true;
    }
    if connection.listed.confirmations {
        return false;
    }
    // A node's messages to itself need no grant, but a drain may wait for this turn.
    let now = core.watch.moment().now;
    if let Some(connection) = core.table.find_mut(message.connection) {
        start_timer(&mut core.sending, connection, now);
    }
    true
}

/// Returns whether any peer of a topology waits for a deferred confirmation. A drain asks after each call of the host,
/// so this must be cheap.
pub(crate) fn is_deferred_in(core: &Core, topology: TopologyIx) -> bool {
    core.topologies.get(topology).deferring > 0
}

/// Queues a grant for each expired timer whose connection still owes one, up to the limit of a step.
pub(crate) fn send_due(core: &mut Core) {
    let now = core.watch.moment().now;
    for _ in 0..ITEMS_PER_STEP {
        let Some(&(_, id)) = core.sending.confirmations.front().filter(|(at, _)| *at <= now) else { return };
        core.sending.confirmations.pop_front();
        let Some(connection) = core.table.find_mut(id) else { continue };
        connection.listed.confirmations = false;
        if connection.ledger.owes_confirmation {
            credit::grant_soon(&mut core.sending, connection);
        }
    }
}

/// Returns when the next confirmation is due.
pub(crate) fn need(core: &Core) -> Need {
    Need::timer(DueReason::Confirmation, core.sending.confirmations.front().map(|&(at, _)| at))
}
