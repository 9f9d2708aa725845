//! Single steps of timed work: probes, verdicts and dials.

use super::closing::teardown;
use super::fanout::publishing;
use super::handshake::{dialling, routes};
use super::lifecycle;
use super::receiving::acks;
use crate::liveness::{Due, FinalRead, SECOND_LOOK};
use crate::state::Core;
use crate::state::connection::Connection;
use crate::state::connection::phase::Phase;
use crate::state::events::HostEvent;
use crate::state::file_descriptors::Supply;
use crate::state::ids::{ConnectionIx, TopologyIx};
use crate::state::schedule::{DueReason, Need};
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

/// Sends the next probe or beacon that is due.
pub(super) fn probe(core: &mut Core) {
    let waited = core.schedule.waited(Task::Probes, core.watch.moment().now);
    let due = core.liveness.next_due(&core.watch.moment(), waited);
    act(core, due);
}

/// Does what `liveness` has decided, and warns the host of an unanswered probe.
fn act(core: &mut Core, due: Option<Due>) {
    let (index, id, missed) = match due {
        None => return,
        Some(Due::Probe { owner, id, missed, .. }) => (ConnectionIx::of_number(owner), id, missed),
        Some(Due::Beacon { owner }) => return publishing::beacon(core, TopologyIx::of_number(owner)),
        Some(Due::Verdict { owner, silence }) => {
            lifecycle::deadline_passed(core, ConnectionIx::of_number(owner), silence);
            // The sweep has no allowance, so each verdict pays for one of its steps.
            return teardown::sweep(core);
        }
    };
    if let (Some(asks), Some(connection)) = (missed, core.table.get_mut(index)) {
        core.topologies.get_mut(connection.topology).totals.missed += 1;
        connection.calls.has_missed = true;
        if let Some(peer) = connection.peer.clone() {
            core.emit(HostEvent::Missed { peer, asks });
        }
    }
    lifecycle::send_probe(core, index, id);
    lifecycle::repeat_update_on_completion(core, index);
}

pub(super) fn need_of_verdicts(core: &Core) -> Need {
    Need::deadlines(DueReason::Look, core.liveness.final_reads(), SECOND_LOOK, &core.watch.moment())
}

/// Looks at the next silent peer.
pub(super) fn judge(core: &mut Core) {
    let Core { liveness, table, rotation, watch, .. } = core;
    let mut late_ack = None;
    let due = liveness.judge(&watch.moment(), |owner, has_begun| {
        let Some(Connection { account, watermark, source, held_ack, .. }) =
            table.get_mut(ConnectionIx::of_number(owner))
        else {
            return FinalRead::Begun;
        };
        *watermark = watermark.filter(|_| has_begun);
        if rotation.hides_answers(*account) {
            FinalRead::Paused
        } else if let Some(id) = held_ack.take() {
            late_ack = Some((ConnectionIx::of_number(owner), id));
            FinalRead::Begun
        } else if source.is_some() && rotation.has_held(*account) {
            // The held records of a publisher will show that it lives.
            FinalRead::Begun
        } else if rotation.has_read(*account, watermark) {
            FinalRead::Empty
        } else if rotation.is_full(*account) {
            FinalRead::Unread
        } else {
            FinalRead::Begun
        }
    });
    act(core, due);
    if let Some((index, id)) = late_ack {
        acks::answered(core, index, id.get());
    }
}

/// Returns when the time of the oldest handshake is over, or that its entry can go.
pub(super) fn need_of_handshakes(core: &Core) -> Need {
    Need::deadlines(DueReason::Watch, &core.timers.handshakes, SECOND_LOOK, &core.watch.moment())
        .or_work(completed_handshake(core).is_some())
        .rechecked_if(core.timers.handshakes.first(core.watch.moment().watched).is_some())
}

fn completed_handshake(Core { table, timers, watch, .. }: &Core) -> Option<u32> {
    let (number, _) = timers.handshakes.first(watch.moment().watched)?;
    // A connection with a check has a deadline of its own.
    let connection = table.get(ConnectionIx::of_number(number));
    connection.is_none_or(|it| !it.is_opening() || it.check.is_some()).then_some(number)
}

/// Ends a handshake whose time is over, once its input is read up to a watermark: the last step may lie unread.
pub(super) fn end_handshake(core: &mut Core) {
    if let Some(number) = completed_handshake(core) {
        return core.timers.handshakes.remove(number);
    }
    let Core { table, rotation, timers, watch, .. } = core;
    let Some((number, has_watermark)) = timers.handshakes.next(watch.moment().watched) else { return };
    let index = ConnectionIx::of_number(number);
    let completion_lane =
        table.get(index).and_then(|it| it.partner.filter(|_| it.phase() == Phase::AwaitingCompletion));
    let Some(Connection { account, watermark, .. }) = table.get_mut(completion_lane.unwrap_or(index)) else {
        return;
    };
    *watermark = watermark.filter(|_| has_watermark);
    // No valid step follows a record for the host, so of the held records only a probe is an excuse.
    let first = rotation.first_held(*account).map(|held| Command::of_head(held.content().head));
    if first.is_some_and(|command| command != Some(Command::LivenessProbe)) {
        teardown::handshake_timed_out(core, index);
    } else if rotation.is_held_back(*account) {
        timers.handshake(&watch.moment(), index);
    } else if first.is_none() && rotation.has_read(*account, watermark) {
        teardown::handshake_timed_out(core, index);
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
