//! Peers come before the budget: what keeps connections alive, or ends dead ones, is done whatever the time once it has
//! waited too long.

use std::time::Duration;

use super::events;
use crate::clock::{ClockTime, RealTime};
use crate::host::Host;
use crate::protocol::closing::host_state;
use crate::protocol::receiving::intake;
use crate::protocol::{session, timers};
use crate::state::Core;

/// Such work waits at most 500 ms. It is overdue a little sooner, because catching up takes time, too.
const WAIT_MAX: Duration = Duration::from_millis(450);
/// An overdue socket is read until it is empty. A peer with credit could keep it from that with control records. So it gets
/// at most the first time, which a whole window needs, and the second for each peer behind it.
const SOCKET_TIME_MAX: (Duration, Duration) = (Duration::from_millis(5), Duration::from_micros(50));
/// However slow the processor is, each of them gets so many reads.
const READS_PER_PEER: u32 = 4;

/// Does the overdue work. Returns whether there was any.
#[cold]
pub(super) fn run<H: Host + ?Sized>(core: &mut Core, host: &mut H) -> bool {
    let mut has_run = run_overdue(core, |core| core.schedule.polls_since, intake::poll_on);
    has_run |= read_ahead(core);
    has_run |= run_overdue(core, |core| core.liveness.probes_at(), timers::probe);
    has_run |= run_overdue(core, session::timers::pings_at, session::timers::beat);
    has_run |= run_overdue(
        core,
        |core| core.liveness.is_looking().then_some(core.schedule.looks_since),
        timers::judge,
    );
    has_run |= run_overdue(core, beacon_since, |core| core.io.flush_old(core.io.shared.quota()));
    has_run |= stop(core, host);
    core.schedule.note_events(core.events.len());
    has_run
}

/// Completes the stop of a host whose deadline has passed, up to its last event: its process may be ended soon. Only a strict
/// budget may put that off. Returns whether it has done so.
fn stop<H: Host + ?Sized>(core: &mut Core, host: &mut H) -> bool {
    let left_by = core.host.left_by.filter(|_| !core.events.is_empty());
    let is_late = |until: &ClockTime| {
        if core.tuning.strict_budget { is_overdue(core, *until) } else { *until <= core.watch.moment().now }
    };
    let Some(until) = core.host.leaving.map(|leaving| leaving.until).or(left_by).filter(is_late) else {
        return false;
    };
    core.unbudgeted(|core| {
        host_state::stop(core, until);
        host_state::finish_stops(core, core.watch.moment().now);
    });
    intake::take_input(core);
    events::deliver_to_the_last(core, host);
    true
}

/// Takes steps for as long as the work that has waited longest, `since` some time, is overdue. Returns whether it took any.
fn run_overdue(core: &mut Core, since: fn(&Core) -> Option<ClockTime>, step: fn(&mut Core)) -> bool {
    std::iter::from_fn(|| since(core).is_some_and(|since| is_overdue(core, since)).then(|| step(core)))
        .count()
        > 0
}

/// Reads the overdue sockets. Returns whether there were any.
fn read_ahead(core: &mut Core) -> bool {
    // A socket that still has input after its time waits anew.
    core.rotation.begin_poll(core.watch.moment().now);
    let pass = core.rotation.begin_ahead(RealTime::START, RealTime::START);
    let mut has_run = false;
    while let Some((_, peers)) =
        core.rotation.next_unread(&pass).filter(|(since, _)| is_overdue(core, *since))
    {
        if !core.rotation.skip_ending(&pass) {
            let now = core.clock.now();
            core.rotation.extend_ahead(
                &pass,
                now,
                now.plus(SOCKET_TIME_MAX.0 + SOCKET_TIME_MAX.1 * peers),
                READS_PER_PEER * peers,
            );
            intake::read_next_ahead(core, &pass);
            core.rotation.pass_over_ahead(&pass);
            has_run = true;
        }
    }
    has_run
}

/// Returns whether work that fell due then would wait too long if it were left to the next turn.
fn is_overdue(core: &Core, due: ClockTime) -> bool {
    due <= core.watch.moment().now && core.watch.waited(due) + core.schedule.pace() >= WAIT_MAX
}

/// Forgets a beacon that has been written.
#[inline]
pub(super) fn note_beacon(core: &mut Core) {
    if core.schedule.beacon.is_some() && beacon_since(core).is_none() {
        (core.schedule.beacon, core.io.shared.has_beacon) = (None, false);
    }
}

/// Returns since when a beacon has waited for its writes.
fn beacon_since(core: &Core) -> Option<ClockTime> {
    let (since, complete) = core.schedule.beacon?;
    (core.io.has_output() && core.io.progress().0 < complete).then_some(since)
}
