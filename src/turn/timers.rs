//! The timed work of a turn. The engine sends probes before it gives verdicts. It handles this host's own
//! time-outs last.

use crate::clock::Moment;
use crate::liveness::{Due, Look, Verdict};

use crate::protocol::closing::teardown;
use crate::protocol::fanout::publishing;
use crate::protocol::handshake::dialling;
use crate::protocol::{deadlines, lifecycle};
use crate::rotation::Looked;
use crate::state::Core;
use crate::state::events::{HostEvent, Unanswered};
use crate::state::file_descriptors::Supply;
use crate::state::ids::{ConnectionIx, TopologyIx};
use crate::wire::HostState;

/// The most requests that one turn lets time out. The same limit applies to handshakes, and to reminders. A
/// reminder is a repeated reject to a connection that the engine has ended but the peer has not closed.
const TIME_OUTS_PER_TURN_MAX: usize = 256;
/// The most dials that one turn begins. Each dial opens three sockets.
const DIALS_PER_TURN_MAX: usize = 4;

/// Checks whether the process has free file descriptors, and notifies the host of a change.
pub(super) fn check_file_descriptors(core: &mut Core, moment: &Moment) {
    if core.host.state == HostState::Stopped {
        return;
    }
    match core.file_descriptors.look(moment.now, |wanted| core.io.has_descriptors(wanted)) {
        None => {}
        Some(Supply::Exhausted) => {
            core.stats.counters.exhaustions += 1;
            core.emit(HostEvent::DescriptorsExhausted);
        }
        Some(Supply::Free { lasted }) => core.emit(HostEvent::DescriptorsFree { lasted }),
    }
}

/// Sends the probes and beacons that are due, and warns the host of unanswered probes.
pub(super) fn probes(core: &mut Core, moment: &Moment) {
    let mut round = core.liveness.begin_due(moment);
    while let Some(due) = core.liveness.next_due(&mut round) {
        let (owner, id, missed) = match due {
            Due::Probe { owner, id, missed, .. } => (owner, id, missed),
            Due::Beacon { owner } => {
                publishing::beacon(core, TopologyIx::of_number(owner));
                continue;
            }
        };
        let index = ConnectionIx::of_number(owner);
        let asked = core.table.get(index).map(|connection| (connection.topology, connection.peer.clone()));
        if let (Some(asks), Some((topology, Some(peer)))) = (missed, asked) {
            core.topologies.get_mut(topology).totals.missed += 1;
            if let Some(connection) = core.table.get_mut(index) {
                connection.calls.has_missed = true;
            }
            core.emit(HostEvent::Missed { peer, asks });
        }
        lifecycle::send_probe(core, index, id);
    }
}

/// Ends the connections whose verdict is due.
pub(super) fn verdicts(core: &mut Core, moment: &Moment, verdicts: &mut Vec<Verdict>) {
    let Core { liveness, table, rotation, .. } = core;
    let look = |owner, begun| {
        let Some(account) = table.get(ConnectionIx::of_number(owner)).map(|connection| connection.account)
        else {
            return Look::None;
        };
        if rotation.hides_answers(account) {
            return Look::Paused;
        }
        match rotation.look(account, begun) {
            None => Look::None,
            Some(Looked::Begun(mark)) => Look::Begun(mark),
            Some(Looked::Empty) => Look::Empty,
            Some(Looked::Unread) => Look::Unread,
        }
    };
    core.schedule.verdicts_left = liveness.judge(moment, look, verdicts);
    for verdict in verdicts.drain(..) {
        lifecycle::deadline_passed(core, ConnectionIx::of_number(verdict.owner), verdict.silence);
    }
}

/// Handles requests, handshakes, reminders and retries whose time has come. None of them ends a ready
/// connection. A handshake that times out can end a connection that is not ready yet. Work beyond the limits
/// stays due, so the next turn is due at once. Reminders are the exception: they never make a turn due.
pub(super) fn time_outs(core: &mut Core, moment: &Moment) {
    for _ in 0..TIME_OUTS_PER_TURN_MAX {
        let Some(request) = core.requests.expired(moment.now) else { break };
        deadlines::give_up(core, request, Unanswered::TimedOut);
    }
    deadlines::send_cancels(core);
    publishing::settle(core, moment.now);
    for _ in 0..TIME_OUTS_PER_TURN_MAX {
        let Some(id) = core.timers.next_handshake(moment) else { break };
        teardown::handshake_over(core, id);
    }
    for _ in 0..TIME_OUTS_PER_TURN_MAX {
        let Some(id) = core.timers.next_reminder(moment.now) else { break };
        teardown::remind(core, id);
    }
    for _ in 0..DIALS_PER_TURN_MAX {
        let Some(intent) = core.timers.next_retry(moment.now) else { break };
        dialling::retry(core, intent);
    }
}
