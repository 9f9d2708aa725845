//! Tells a peer what has become of its one-way messages. The host may defer that for a message that it has only queued.

use std::time::Duration;

use super::credit;
use crate::clock::ClockTime;
use crate::state::Core;
use crate::state::connection::sending::Sending;
use crate::state::connection::{Connection, Side};
use crate::state::ids::TopologyIx;
use crate::state::peer::{Confirmation, ConnectionId};
use crate::state::schedule::{DueReason, ITEMS_PER_STEP, Need};

/// How long a handled message may stay unconfirmed. One grant then confirms all messages of this time.
const DELAY: Duration = Duration::from_millis(50);

/// Counts a one-way message of the peer, and sees to its confirmation.
#[inline]
pub(crate) fn count_message(
    sending: &mut Sending,
    connection: &mut Connection,
    is_handled: bool,
    now: ClockTime,
) {
    connection.ledger.dispositions.add(is_handled);
    if connection.has_credit() {
        connection.ledger.owes_confirmation = true;
        start_timer(sending, connection, now);
    } else if let Side::Loopback = connection.side {
        connection.ledger.confirm_own();
    }
}

#[inline]
fn start_timer(sending: &mut Sending, connection: &mut Connection, now: ClockTime) {
    if !std::mem::replace(&mut connection.listed.confirmations, true) {
        sending.confirmations.push_back((now.plus(DELAY), connection.id));
    }
}

/// Leaves the disposition of a connection's last message to the host.
#[inline]
pub(crate) fn defer(core: &mut Core, id: ConnectionId) -> Option<Confirmation> {
    let connection = core.table.find_mut(id).filter(|it| it.stands() && it.confirms())?;
    let was_awaiting = connection.awaits_confirmation();
    let number = connection.ledger.dispositions.defer()?;
    core.topologies.get_mut(connection.topology).deferring += usize::from(!was_awaiting);
    if !connection.has_credit() {
        connection.ledger.confirm_own();
    }
    Some(Confirmation { connection: id, number })
}

/// Notes the disposition of a deferred message. Returns whether that may need a turn of which the host does not know.
#[inline]
pub(crate) fn settle(core: &mut Core, message: &Confirmation, is_handled: bool) -> bool {
    let Some(connection) = core.table.find_mut(message.connection) else { return false };
    if !connection.ledger.dispositions.settle(message.number, is_handled) || !connection.stands() {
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

/// Returns whether a peer of a topology waits for a confirmation that the host has deferred. A drain asks after each call.
pub(crate) fn is_deferred_in(core: &Core, topology: TopologyIx) -> bool {
    core.topologies.get(topology).deferring > 0
}

/// Queues some of the confirmations that are due.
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
