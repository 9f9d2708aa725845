//! Single steps of timed work: probes, verdicts and dials.

use super::closing::teardown;
use super::fanout::publishing;
use super::handshake::{dialling, routes};
use super::lifecycle;
use crate::collections::worklist::SCANNED_MAX;
use crate::liveness::{Due, Look, SECOND_LOOK, Why};
use crate::state::Core;
use crate::state::connection::Connection;
use crate::state::connection::phase::Phase;
use crate::state::events::HostEvent;
use crate::state::file_descriptors::Supply;
use crate::state::ids::{ConnectionIx, TopologyIx};
use crate::state::peer::ConnectionId;
use crate::state::schedule::{DueReason, ITEMS_PER_STEP, Need};
use crate::task::Task;
use crate::wire::Command;

/// Checks whether the process has free file descriptors, and notifies the host of a change.
pub(super) fn check_file_descriptors(core: &mut Core) {
    match core.file_descriptors.check(core.watch.moment().now, |wanted| core.io.has_descriptors(wanted)) {
        None => {}
        Some(Supply::Exhausted) => {
            core.stats.counters.exhaustions += 1;
            core.emit(HostEvent::DescriptorsExhausted);
        }
        Some(Supply::Free { lasted }) => core.emit(HostEvent::DescriptorsFree { lasted }),
    }
}

pub(super) fn need_of_probes(core: &Core) -> Need {
    Need::timer(DueReason::Probe, core.liveness.probes_at()).or_work(core.liveness.lacks_probes())
}

/// Sends the next probe or beacon that is due, and warns the host of an unanswered probe.
pub(super) fn probe(core: &mut Core) {
    let waited = core.schedule.waited(Task::Probes, core.watch.moment().now);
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

pub(super) fn need_of_verdicts(Core { liveness, watch, .. }: &Core) -> Need {
    let due = liveness.looks_at(&watch.moment());
    let due = due.map(|(at, why)| (at, if why == Why::Look { DueReason::Look } else { DueReason::Watch }));
    Need::due(due).passing(liveness.may_look(&watch.moment()), liveness.is_looking())
}

/// Looks at some silent peers of a pass, up to the first verdict, and ends that connection.
pub(super) fn judge(core: &mut Core) {
    core.liveness.begin_looks(&core.watch.moment());
    let Core { liveness, table, rotation, watch, .. } = core;
    let mut look = |owner, has_begun: bool| {
        let Some(Connection { account, mark, source, .. }) = table.get_mut(ConnectionIx::of_number(owner))
        else {
            return Look::Begun;
        };
        *mark = mark.filter(|_| has_begun);
        if rotation.hides_answers(*account) {
            Look::Paused
        } else if source.is_some() && rotation.has_held(*account) {
            // The held records of a publisher will show that it lives.
            Look::Begun
        } else if rotation.has_read(*account, mark) {
            Look::Empty
        } else if rotation.is_full(*account) {
            Look::Unread
        } else {
            Look::Begun
        }
    };
    if let Some(verdict) = (0..ITEMS_PER_STEP).find_map(|_| liveness.judge(&watch.moment(), &mut look)) {
        lifecycle::deadline_passed(core, ConnectionIx::of_number(verdict.owner), verdict.silence);
    }
}

/// Returns when the time of the oldest handshake is over, or that its entry can go.
pub(super) fn need_of_handshakes(core: &Core) -> Need {
    let Some(&(until, id)) = core.timers.handshakes.front() else { return Need::NONE };
    let at = core.watch.moment().watches(until);
    Need::timer(DueReason::Watch, Some(at)).or_work(!is_opening(core, id)).watching(true)
}

fn is_opening(core: &Core, id: ConnectionId) -> bool {
    core.table.find(id).is_some_and(Connection::is_opening)
}

/// Removes the entries of some handshakes that have ended, or handles one whose time is over.
pub(super) fn end_handshake(core: &mut Core) {
    for _ in 0..SCANNED_MAX {
        let Some(&(until, id)) = core.timers.handshakes.front() else { return };
        let is_opening = is_opening(core, id);
        if is_opening && until > core.watch.moment().watched {
            return;
        }
        core.timers.handshakes.pop_front();
        if is_opening {
            return time_out_handshake(core, id, false);
        }
    }
}

/// The input before a mark makes turns due by itself.
pub(super) fn need_of_late_handshakes(Core { timers, watch, .. }: &Core) -> Need {
    let again = (!timers.overdue.is_empty()).then(|| watch.moment().now.plus(SECOND_LOOK));
    Need::timer(DueReason::Look, again).passing(again.is_some(), timers.overdue.is_in_pass())
}

/// Goes on with the next overdue handshake.
pub(super) fn end_late_handshake(core: &mut Core) {
    if let Some(id) = core.timers.overdue.next_of_pass() {
        time_out_handshake(core, id, true);
    }
}

/// Ends a handshake once its input is read up to a mark: the last step may lie unread.
fn time_out_handshake(core: &mut Core, id: ConnectionId, is_marked: bool) {
    let Core { table, rotation, timers, watch, .. } = core;
    // A connection with a check has a deadline of its own.
    let Some(connection) = table.find(id).filter(|it| it.is_opening() && it.check.is_none()) else { return };
    let completion_lane = connection.partner.filter(|_| connection.phase() == Phase::AwaitingCompletion);
    let Some(Connection { account, mark, .. }) = table.get_mut(completion_lane.unwrap_or(id.index())) else {
        return;
    };
    *mark = mark.filter(|_| is_marked);
    // No valid step follows a record for the host, so of the held records only a probe is an excuse.
    let first = rotation.first_held(*account).map(|held| Command::of_head(held.content().head));
    if first.is_some_and(|command| command != Some(Command::LivenessProbe)) {
        teardown::handshake_over(core, id);
    } else if rotation.is_held_back(*account) {
        timers.handshake(&watch.moment(), id);
    } else if first.is_none() && rotation.has_read(*account, mark) {
        teardown::handshake_over(core, id);
    } else {
        timers.overdue.push(id);
    }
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
