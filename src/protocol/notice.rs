//! The two steps of a drain. A host gives notice that it leaves, and each peer with credit answers with the
//! number of its last call. Messages up to that call were sent in good faith, so they are still delivered.

use std::time::Duration;

use super::egress;
use crate::flow::Control;
use crate::liveness::PEER_DEADLINE;
use crate::rotation::Looked;
use crate::state::Core;
use crate::state::connection::{Connection, Notice, Side};
use crate::state::ids::ConnectionIx;

/// The revision that stands for a `closing` record, which no later update takes back.
pub(super) const CLOSING: u64 = u64::MAX;
/// How long the earlier calls of a peer may take to begin or to go on, in watched time. In a drain, a peer with
/// credit has as long as for a probe, because its answer may wait behind a window of records, too.
const PATIENCE: Duration = Duration::from_secs(2);
/// The most records that count as sent before the notice, until the peer answers. The queues and the kernel's
/// buffers of a peer without credit hold fewer.
const UNANSWERED_RECORDS_MAX: u64 = 100_000;
/// The most records that an answer may announce. The largest send queue holds fewer.
const ANSWERED_RECORDS_MAX: u64 = 1 << 20;

/// Begins to wait for the earlier calls of a peer.
pub(super) fn give(core: &mut Core, index: ConnectionIx, revision: u64) {
    let Some(connection) = core.table.get_mut(index).filter(|each| each.notice.is_none()) else { return };
    let is_own = matches!(connection.side, Side::Loopback);
    let last =
        if is_own { connection.ledger.accepted } else { connection.ledger.taken + UNANSWERED_RECORDS_MAX };
    let until = core.watch.moment().watched.plus(patience(connection.has_credit(), revision));
    connection.notice = Some(Box::new(Notice {
        revision,
        last,
        is_answered: is_own,
        until,
        consumed: connection.window.consumed(),
    }));
    core.noticed.push(connection.id);
}

/// Ends the waits of a drain, because the host has entered another state.
pub(super) fn withdraw_all(core: &mut Core) {
    core.noticed.retain(|&id| {
        core.table.find_mut(id).is_some_and(|connection| {
            connection.notice.take_if(|_| connection.parting.is_none());
            connection.notice.is_some()
        })
    });
}

/// Answers the notice of a peer.
pub(super) fn answer(core: &mut Core, index: ConnectionIx, revision: u64) {
    let Some(connection) = core.table.get_mut(index).filter(|each| each.has_credit()) else { return };
    connection.control.noticed = connection.control.noticed.max(revision);
    connection.queue.controls.insert(Control::LastCall);
    egress::flush_soon(&mut core.sending, connection);
}

/// Handles the peer's answer. Only the first answer to the present notice counts.
pub(super) fn answered(connection: &mut Connection, revision: u64, records: u64) {
    if let Some(notice) = connection.notice.as_mut().filter(|it| !it.is_answered && revision >= it.revision) {
        (notice.last, notice.is_answered) =
            (records.min(connection.ledger.taken + ANSWERED_RECORDS_MAX), true);
    }
}

/// Returns whether the record that is being handled was sent before its sender knew of the notice.
pub(super) fn is_earlier_call(connection: &Connection) -> bool {
    matches!(connection.side, Side::Loopback)
        || connection.notice.as_ref().is_some_and(|notice| connection.ledger.taken <= notice.last)
}

/// Ends each wait whose calls have all arrived, or whose peer has used up its time or its records.
pub(crate) fn expire(core: &mut Core) {
    let Core { noticed, table, rotation, watch, .. } = core;
    let moment = watch.moment();
    noticed.retain(|&id| {
        let Some(connection) = table.find_mut(id) else { return false };
        let is_open = !connection.has_ended() || connection.may_deliver();
        let Some(notice) = &mut connection.notice else { return false };
        if (notice.is_answered || notice.revision == CLOSING)
            && notice.consumed != connection.window.consumed()
        {
            (notice.until, notice.consumed) =
                (moment.watched.plus(patience(true, notice.revision)), connection.window.consumed());
        }
        let is_read_lately = connection.last_received.is_some_and(|at| moment.now.since(at) < PATIENCE);
        let has_backlog = rotation.has_held(connection.account)
            || connection.listed.withheld
            || is_read_lately && rotation.look(connection.account, None) != Some(Looked::Empty);
        if !is_open
            || connection.ledger.taken >= notice.last
            || moment.watched >= notice.until && !has_backlog
        {
            connection.notice = None;
        }
        connection.notice.is_some()
    });
}

/// Returns whether earlier calls are known to be on their way, or a peer with credit has not answered yet.
pub(super) fn is_awaited(core: &Core, connection: &Connection) -> bool {
    connection.notice.as_ref().is_some_and(|notice| {
        notice.is_answered
            || is_caller(core, connection) && connection.is_ready()
            || core.rotation.has_held(connection.account)
            || core.rotation.look(connection.account, None) != Some(Looked::Empty)
    })
}

fn patience(has_credit: bool, revision: u64) -> Duration {
    if has_credit && revision != CLOSING { PEER_DEADLINE } else { PATIENCE }
}

/// Returns whether a peer answers a notice, and may have calls on their way. A server counts only if it has sent a
/// message before, so that a frozen one delays no ordinary client.
pub(super) fn is_caller(core: &Core, connection: &Connection) -> bool {
    connection.has_credit()
        && (connection.route().is_some()
            || connection.ledger.handled > 0
            || core.topologies.get(connection.topology).is_mesh())
}
