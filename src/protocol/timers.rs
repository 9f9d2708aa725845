//! Single steps of timed work: probes, verdicts and dials.

use super::closing::teardown;
use super::fanout::publishing;
use super::handshake::{dialling, routes};
use super::lifecycle;
use super::receiving::intake::peek;
use crate::liveness::{Due, Look};
use crate::rotation::{LookMark, Looked};
use crate::state::Core;
use crate::state::connection::Connection;
use crate::state::connection::phase::Phase;
use crate::state::events::HostEvent;
use crate::state::file_descriptors::Supply;
use crate::state::ids::{ConnectionIx, TopologyIx};
use crate::state::peer::ConnectionId;
use crate::state::schedule::ITEMS_PER_STEP;
use crate::wire::Command;

/// Checks whether the process has free file descriptors, and notifies the host of a change.
pub(super) fn check_file_descriptors(core: &mut Core) {
    match core.file_descriptors.look(core.watch.moment().now, |wanted| core.io.has_descriptors(wanted)) {
        None => {}
        Some(Supply::Exhausted) => {
            core.stats.counters.exhaustions += 1;
            core.emit(HostEvent::DescriptorsExhausted);
        }
        Some(Supply::Free { lasted }) => core.emit(HostEvent::DescriptorsFree { lasted }),
    }
}

/// Sends the next probe or beacon that is due, and warns the host of an unanswered probe.
pub(crate) fn probe(core: &mut Core) {
    let waited = core.liveness.probes_at().map(|at| core.watch.waited(at)).unwrap_or_default();
    let (index, id, missed) = match core.liveness.next_due(&core.watch.moment(), waited) {
        None => return,
        Some(Due::Probe { owner, id, missed, .. }) => (ConnectionIx::of_number(owner), id, missed),
        Some(Due::Beacon { owner }) => return publishing::beacon(core, TopologyIx::of_number(owner)),
    };
    if let (Some(asks), Some(connection)) = (missed, core.table.get_mut(index)) {
        core.topologies.get_mut(connection.topology).totals.missed += 1;
        connection.calls.has_missed = true;
        if let Some(peer) = connection.peer.clone() {
            core.emit(HostEvent::Missed { peer, asks });
        }
    }
    lifecycle::send_probe(core, index, id);
}

/// Begins the turn's looks at silent peers, unless those of an earlier turn are under way.
#[inline]
pub(super) fn begin_looks(core: &mut Core) {
    let (moment, was_looking) = (core.watch.moment(), core.liveness.is_looking());
    core.liveness.begin_looks(&moment);
    if !was_looking {
        core.schedule.looks_since = moment.now;
    }
}

/// Looks at some silent peers, up to the first verdict, and ends that connection.
pub(crate) fn judge(core: &mut Core) {
    let Core { liveness, table, rotation, watch, io, .. } = core;
    let mut look = |owner, begun| {
        let Some(connection) = table.get(ConnectionIx::of_number(owner)) else { return Look::None };
        if rotation.hides_answers(connection.account) {
            return Look::Paused;
        }
        match rotation.look(connection.account, begun, || peek(io, table, connection.socket)) {
            None => Look::None,
            Some(Looked::Begun(mark)) => Look::Begun(mark),
            Some(Looked::Empty) => Look::Empty,
            Some(Looked::Unread) => Look::Unread,
        }
    };
    if let Some(verdict) = (0..ITEMS_PER_STEP).find_map(|_| liveness.judge(&watch.moment(), &mut look)) {
        lifecycle::deadline_passed(core, ConnectionIx::of_number(verdict.owner), verdict.silence);
    }
}

/// Handles a handshake whose time is over. That can end a connection that is not ready yet.
pub(super) fn end_handshake(core: &mut Core) {
    if let Some(id) = core.timers.next_handshake(&core.watch.moment()) {
        look_at_handshake(core, id, None);
    }
}

/// Goes on with the next look at an overdue handshake.
pub(super) fn look_on(core: &mut Core) {
    if let Some((id, begun)) = core.timers.overdue.pop() {
        look_at_handshake(core, id, Some(begun));
    }
}

/// Like a verdict, the time-out of a handshake waits for one complete look: the last step may lie unread.
fn look_at_handshake(core: &mut Core, id: ConnectionId, begun: Option<LookMark>) {
    let Core { table, rotation, timers, io, watch, .. } = core;
    let Some(connection) = table.find(id).filter(|it| it.is_opening()) else { return };
    let completion_lane = connection.partner.filter(|_| connection.phase() == Phase::AwaitingCompletion);
    let Connection { account, socket, .. } =
        *completion_lane.and_then(|it| table.get(it)).unwrap_or(connection);
    if rotation.hides_answers(account) {
        // No valid step follows a record for the host, so only a held probe is an excuse.
        let first = rotation.first_held(account).map(|held| Command::of_head(held.look().head));
        if first.is_none_or(|command| command == Some(Command::LivenessProbe)) {
            return timers.handshake(&watch.moment(), id);
        }
    } else if let Some(Looked::Begun(mark)) = rotation.look(account, begun, || peek(io, table, socket)) {
        return timers.overdue.push((id, mark));
    }
    teardown::handshake_over(core, id);
}

/// Repeats the reject to a connection that the engine has ended, but the peer has not closed.
pub(super) fn remind(core: &mut Core) {
    if let Some(id) = core.timers.next_reminder(core.watch.moment().now) {
        routes::remind(core, id);
    }
}

pub(super) fn dial(core: &mut Core) {
    if let Some(intent) = core.timers.next_retry(core.watch.moment().now) {
        dialling::retry(core, intent);
    }
}
