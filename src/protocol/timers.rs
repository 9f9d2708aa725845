//! The scheduler steps of timed work: probes (heartbeats), verdicts (a silent peer is declared dead), handshake
//! time-outs, dials, and a few periodic checks. `liveness` and `state::timers` know what is due, and this file acts.
//!
//! A deadline must not blame a peer for an answer that has arrived, but that this engine has not read. So a verdict and
//! a handshake time-out each need a *final read*: they set a watermark at the end of the input that has arrived, and
//! take effect only when the rotation has read that far. Later input does not move the watermark, so a flood cannot
//! postpone the deadline. Until then the deadline stays in its queue, and later turns check it again.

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
    // If the turn budget has delayed a probe, `liveness` gives the peer that much longer to answer.
    let waited = core.schedule.waited(Task::Probes, core.watch.moment().now);
    let due = core.liveness.next_due(&core.watch.moment(), waited);
    act(core, due);
}

/// Does what `liveness` has decided.
fn act(core: &mut Core, due: Option<Due>) {
    match due {
        None => {}
        Some(Due::Probe { owner, id, missed, .. }) => {
            let index = ConnectionIx::of_number(owner);
            if let Some(asks) = missed {
                report_missed(core, index, asks);
            }
            lifecycle::send_probe(core, index, id);
            lifecycle::repeat_update_on_completion(core, index);
        }
        Some(Due::Beacon { .. }) if core.host.is_absent => core.host.owes_beacons = true,
        Some(Due::Beacon { owner }) => publishing::beacon(core, TopologyIx::of_number(owner)),
        Some(Due::Verdict { owner, silence }) => {
            lifecycle::deadline_passed(core, ConnectionIx::of_number(owner), silence);
            // Verdicts may overrun a strict turn budget, but the sweep may not. Each verdict takes one sweep step
            // along, or `Event::Lost` would fall behind when many peers die at once.
            teardown::sweep(core);
        }
    }
}

/// Warns the host that a peer has left `asks` probes unanswered. Load balancing avoids that peer until it answers.
fn report_missed(core: &mut Core, index: ConnectionIx, asks: u8) {
    let Some(connection) = core.table.get_mut(index) else { return };
    core.topologies.get_mut(connection.topology).totals.missed += 1;
    connection.calls.has_missed = true;
    if let Some(peer) = connection.peer.clone() {
        core.emit(HostEvent::Missed { peer, asks });
    }
}

/// Returns when [`judge`] has work. An unfinished final read is checked again after `SECOND_LOOK` (50 ms) at the
/// latest.
pub(super) fn need_of_verdicts(core: &Core) -> Need {
    Need::deadlines(DueReason::Look, core.liveness.final_reads(), SECOND_LOOK, &core.watch.moment())
}

/// Begins or continues the final read of the next silent peer, and acts on what `liveness` makes of the result.
/// `FinalRead::Begun` puts a verdict off. Each other result allows one, and selects its reason.
pub(super) fn judge(core: &mut Core) {
    let Core { liveness, table, rotation, watch, .. } = core;
    let mut late_ack = None;
    let due = liveness.judge(&watch.moment(), |owner, has_begun| {
        let Some(Connection { account, watermark, held_ack, feed, .. }) =
            table.get_mut(ConnectionIx::of_number(owner))
        else {
            return FinalRead::Begun;
        };
        if !has_begun {
            // A new final read must cover all that has arrived by now.
            *watermark = None;
        }
        let source = feed.as_ref().and_then(|feed| feed.source());
        if feed
            .as_ref()
            .and_then(|feed| feed.pause())
            .is_some_and(|pause| pause.is_unwatched(watch.moment().watched))
        {
            FinalRead::Unwatched
        } else if source.is_none() && rotation.may_hide_acks(*account) {
            // The host's pause can last for ever, so the verdict cannot wait for its end.
            FinalRead::Paused
        } else if let Some(id) = held_ack.take() {
            // A pause has left this ACK behind a backlog. Count it now: ignoring it would end a healthy peer, and
            // waiting for the backlog would delay the verdict on a dead one.
            late_ack = Some((ConnectionIx::of_number(owner), id));
            FinalRead::Begun
        } else if source.is_some() && rotation.has_held(*account) {
            // Any valid record shows that a publisher is alive, so wait until the held ones are handled.
            FinalRead::Begun
        } else if rotation.has_read(*account, watermark) {
            FinalRead::Empty
        } else if rotation.is_full(*account) {
            // The peer's own backlog has stopped the reading. Waiting would let a flood postpone the verdict.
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

/// Returns when [`end_handshake`] has work: the oldest handshake times out, or its timer is obsolete. A handshake that
/// completes does not cancel its timer, so each turn checks again while timers are left.
pub(super) fn need_of_handshakes(core: &Core) -> Need {
    Need::deadlines(DueReason::Watch, &core.timers.handshakes, SECOND_LOOK, &core.watch.moment())
        .or_work(completed_handshake(core).is_some())
        .rechecked_if(core.timers.handshakes.first(core.watch.moment().watched).is_some())
}

/// Returns the connection number of the oldest handshake timer, if that timer is obsolete.
fn completed_handshake(Core { table, timers, watch, .. }: &Core) -> Option<u32> {
    let (number, _) = timers.handshakes.first(watch.moment().watched)?;
    // A connection with a liveness check has a deadline of its own.
    let connection = table.get(ConnectionIx::of_number(number));
    connection.is_none_or(|it| !it.is_opening() || it.check.is_some()).then_some(number)
}

/// Removes an obsolete handshake timer, or handles one that has expired. The time-out takes effect only after a final
/// read, because the record that completes the handshake may have arrived.
pub(super) fn end_handshake(core: &mut Core) {
    if let Some(number) = completed_handshake(core) {
        return core.timers.handshakes.remove(number);
    }
    let Core { table, rotation, timers, watch, .. } = core;
    let Some((number, has_begun)) = timers.handshakes.next(watch.moment().watched) else { return };
    let index = ConnectionIx::of_number(number);
    let Some(connection) = table.get(index) else { return };
    let awaited_lane = match connection.partner {
        Some(completion) if connection.phase() == Phase::AwaitingCompletion => completion,
        _ => index,
    };
    let Some(Connection { account, watermark, .. }) = table.get_mut(awaited_lane) else { return };
    if !has_begun {
        *watermark = None;
    }
    let first_held = rotation.first_held(*account).map(|held| Command::of_head(held.content().head));
    if first_held.is_some_and(|command| command != Some(Command::LivenessProbe)) {
        // Among held records, only the opening probe is worth waiting for. A record for the host is invalid before it.
        teardown::handshake_timed_out(core, index);
    } else if rotation.is_held_back(*account) {
        // The host's pause may hide the probe. That is not the peer's fault, so restart the timer.
        timers.handshake(&watch.moment(), index);
    } else if first_held.is_none() && rotation.has_read(*account, watermark) {
        teardown::handshake_timed_out(core, index);
    }
    // Otherwise a held probe or the final read is outstanding, and the timer stays expired for a later turn.
}

/// Repeats the reject to a connection that the engine has ended, but the peer has not closed.
pub(super) fn remind(core: &mut Core) {
    if let Some(id) = core.timers.next_reminder(core.watch.moment().now) {
        routes::remind(core, id);
    }
}

/// Handles the next intent whose retry timer is due.
pub(super) fn dial(core: &mut Core) {
    if let Some(intent) = core.timers.next_retry(core.watch.moment().now) {
        dialling::retry(core, intent);
    }
}
