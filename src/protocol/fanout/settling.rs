//! Follows a change of a publisher's subscribers.
//!
//! libzmq does not say when the filters of a new subscriber arrive, and all that is published before then is lost to
//! that subscriber. So the host hears of each change in the number of subscribers only after [`SETTLE_DELAY`].
//!
//! A subscriber reports its publisher as ready at the first message, and the next beacon may be 5 s away. So a numbered
//! publisher also announces itself after each change, with exponential backoff: at about 15, 30, 45, 68 and 101 ms, and
//! so on until [`SETTLE_TIME`] has passed.

use std::time::Duration;

use super::publishing;
use crate::clock::ClockTime;
use crate::fanout::sure;
use crate::io::Status;
use crate::name::TopologyName;
use crate::state::Core;
use crate::state::events::HostEvent;
use crate::state::ids::{SocketIx, TopologyIx};
use crate::state::topology::{Topologies, TopologyEnd};

/// The time that the filters of a new subscriber get to arrive over a local network. With less, a host that publishes
/// at `Event::Subscribers` could lose its first records. With more, that event and the subscriber's readiness would be
/// later.
const SETTLE_DELAY: Duration = Duration::from_millis(15);
/// How long a numbered publisher announces itself after a change. A subscriber whose filters take longer waits for the
/// next beacon. Each further announcement would cost a wake-up, and a message to every subscriber.
const SETTLE_TIME: Duration = Duration::from_secs(3);
/// A generous bound on the changes of subscribers that wait for their events. Further ones replace the last, so the
/// host misses intermediate numbers, but never the final one.
const REPORTS_MAX: usize = 1_024;

/// Notes that a publisher has `count` subscribers now, and begins or restarts its settling.
pub(crate) fn note_subscriber_count(core: &mut Core, socket: SocketIx, count: usize) {
    let found = core.topologies.iter().find(|(_, topology)| topology.end.listening()[0] == Some(socket));
    let Some((index, _)) = found else { return };
    let Some((_, state)) = sure(core.topologies.publishing(index)) else { return };
    let before = std::mem::replace(&mut state.subscribers, count);
    let needs_settling = state.reports.is_some() || state.is_numbered;
    if count == before || !needs_settling {
        return;
    }
    let now = core.watch.moment().now;
    let mut due_at = now.plus(SETTLE_DELAY);
    if let Some(reports) = &mut state.reports {
        reports.truncate(REPORTS_MAX - 1);
        reports.push_back((due_at, count));
    }
    match state.changed {
        // A steady stream of changes must not postpone the timer for ever.
        Some((_, scheduled_at)) => due_at = due_at.min(scheduled_at),
        None => core.sending.changed.push(index),
    }
    state.changed = Some((now, due_at));
}

/// Sends the announcements and raises the `Event::Subscribers` that are due, for all settling publishers.
pub(crate) fn settle(core: &mut Core) {
    let now = core.watch.moment().now;
    let mut changed = std::mem::take(&mut *core.sending.changed);
    changed.retain(|&index| settle_publisher(core, index, now));
    *core.sending.changed = changed;
}

/// Acts on the timer of one settling publisher, if that is due. Returns whether the publisher is still settling.
fn settle_publisher(core: &mut Core, index: TopologyIx, now: ClockTime) -> bool {
    let Some((_, state)) = sure(core.topologies.publishing(index)) else { return false };
    let Some((changed_at, _)) = state.changed.take_if(|(_, due_at)| *due_at <= now) else { return true };
    let age = now.since(changed_at);
    // Any other publisher announces itself to each subscriber alone, or not at all, and is done with the event for its
    // last change.
    let duration = if state.is_numbered { SETTLE_TIME } else { SETTLE_DELAY };
    let is_settling = age < duration;
    if is_settling {
        state.changed = Some((changed_at, now.plus(SETTLE_DELAY.max(age / 2))));
    }
    let _ = publishing::send_status(core, index, Status::Announcement);
    while let Some(count) = next_report(&mut core.topologies, index, now) {
        if let TopologyName::Fanout(channel) = &core.topologies.get(index).name {
            core.emit(HostEvent::Subscribers(channel.clone(), count));
        }
    }
    is_settling
}

/// Takes the next number of subscribers whose [`SETTLE_DELAY`] has passed.
fn next_report(topologies: &mut Topologies, index: TopologyIx, now: ClockTime) -> Option<usize> {
    let (_, state) = sure(topologies.publishing(index))?;
    let reports = state.reports.as_mut()?;
    let &(due_at, count) = reports.front()?;
    if due_at > now {
        return None;
    }
    reports.pop_front();
    Some(count)
}

/// Returns when [`settle`] is next due.
pub(crate) fn settles_at(Core { sending, topologies, .. }: &Core) -> Option<ClockTime> {
    let next = |&index| match &topologies.get(index).end {
        TopologyEnd::Publisher { state, .. } => state.changed.map(|(_, due_at)| due_at),
        _ => None,
    };
    sending.changed.iter().filter_map(next).min()
}
