//! Several connections to one numbered publisher. The records of only one count, and the others are *standbys*.
//!
//! A standby takes over when the active connection has ended or fallen silent. It then asks for all retained records again, because
//! the other may not have brought those that the standby has ignored.

use super::catching_up;
use crate::state::Core;
use crate::state::connection::Connection;
use crate::state::ids::ConnectionIx;
use crate::state::peer::ConnectionId;
use crate::wire::numbered::ChangeId;

/// Returns the index of a connection's run, or `None` for a standby.
#[inline]
pub(super) fn run_of(core: &mut Core, index: ConnectionIx) -> Option<usize> {
    let Core { table, topologies, watch, .. } = core;
    let connection = table.get(index).filter(|it| it.source.is_some())?;
    // A standby whose drain has ended must not take over: the drain neither waits for its records nor reads its counts.
    if connection.subscription.is_standby && connection.subscription.has_ended() {
        return None;
    }
    let (state, _) = topologies.get_mut(connection.topology).subscriber_accounts()?;
    let is_up = |id| table.find(id).is_some_and(Connection::may_deliver);
    let path = (connection.id, connection.serial);
    let Some((at, before)) = state.run_on(connection.run?, path, watch.moment().watched, is_up) else {
        table.get_mut(index)?.subscription.is_standby = true;
        return None;
    };
    if before != connection.id || connection.subscription.is_standby {
        take_over(core, index, before);
    }
    Some(at)
}

#[cold]
fn take_over(core: &mut Core, index: ConnectionIx, before: ConnectionId) {
    if core.table.find(before).is_some_and(Connection::may_deliver) {
        hand_over(core, before.index(), index);
    }
    let Some(connection) = core.table.get_mut(index) else { return };
    if std::mem::take(&mut connection.subscription.is_standby) {
        connection.subscription.lacks_counts = true;
        if connection.is_live() && connection.subscription.has_markers() {
            catching_up::send_empty_change(core, index, ChangeId::REPEAT);
        }
        catching_up::ask_again(core, index);
    }
}

/// Makes a connection a standby. The records that wait there under `keep_latest` move to its successor, or they could reach the host
/// after newer ones. A standby has none, so the two queues can change places.
fn hand_over(core: &mut Core, from: ConnectionIx, to: ConnectionIx) {
    let Some(old) = core.table.get_mut(from) else { return };
    old.subscription.is_standby = true;
    let Some(mut latest) = old.latest.take() else { return };
    if let Some(record) = core.rotation.take_held(old.account) {
        latest.put_back(record);
    }
    if let Some(empty) = core.table.get_mut(to).and_then(|it| it.latest.as_mut()) {
        std::mem::swap(empty, &mut latest);
    }
    if let Some(old) = core.table.get_mut(from) {
        old.latest = Some(latest);
    }
}
