//! Raises `Event::CaughtUp` when the host has got all retained records that a publisher has for its filters.
//!
//! Retained records look like new ones, so the subscriber needs a barrier to find their end. After a connect or a new
//! filter, it sends an empty *change* of filters. The publisher acknowledges that with a *marker*, behind the retained
//! records of all filters that were sent before (WIRE.md). Each connection repeats this cycle:
//!
//! 1. [`ask`] sends the change, and notes the subscriber's present *serial*, which rises with each added filter.
//! 2. [`handle_marker`] sees the marker. Under `keep_latest`, earlier records may still wait for the host.
//! 3. [`report_if_delivered`] reports the filters up to that serial, once those records are delivered.
//!
//! A connection awaits one marker at a time, and the next one covers all filters that were added meanwhile. So adding
//! 1,000 filters at once takes two round trips.

use std::ops::Bound::{Excluded, Included};

use crate::io::{Io, SocketId};
use crate::state::Core;
use crate::state::connection::subscription::Awaited;
use crate::state::events::HostEvent;
use crate::state::ids::ConnectionIx;
use crate::wire::numbered::ChangeId;

/// Tells a publisher that a change of filters begins, by subscribing to the reserved prefix of that change.
pub(super) fn begin_change(io: &mut Io, socket: SocketId, change: ChangeId) {
    io.add_filter(socket, &change.filter());
}

/// Tells a publisher that a change of filters is complete, by cancelling the reserved prefix of that change.
pub(super) fn end_change(io: &mut Io, socket: SocketId, change: ChangeId) {
    io.remove_filter(socket, &change.filter());
}

/// Sends a change without any filter in it.
pub(super) fn send_empty_change(core: &mut Core, index: ConnectionIx, change: ChangeId) {
    let Some(socket) = core.table.get(index).and_then(|it| core.table.socket(it.socket)) else { return };
    begin_change(&mut core.io, socket.id, change);
    end_change(&mut core.io, socket.id, change);
}

/// Begins the first cycle at a publisher that has become ready, if the host has asked for `CaughtUp`.
pub(super) fn begin(core: &mut Core, index: ConnectionIx) {
    let Some(connection) = core.table.get_mut(index) else { return };
    let reports_caught_up =
        core.topologies.subscribing(connection.topology).is_some_and(|it| it.added_filters.is_some());
    if !reports_caught_up {
        return;
    }
    if connection.subscription.has_markers() {
        connection.subscription.progress = Some(Box::default());
        ask(core, index);
    } else if let Some(source) = connection.source.clone() {
        core.explain(index, HostEvent::CatchUpUnsupported(source));
    }
}

/// Asks for a marker, if none is under way and something is left to report.
pub(crate) fn ask(core: &mut Core, index: ConnectionIx) {
    let Some(connection) = core.table.get_mut(index) else { return };
    let Some(state) = core.topologies.subscribing(connection.topology) else { return };
    // After a drain has cancelled the filters, a marker would prove nothing, and would displace the one for the drain.
    if !connection.is_live() || connection.subscription.is_cancelled() {
        return;
    }
    let subscription = &mut connection.subscription;
    let Some(progress) = &mut subscription.progress else { return };
    let Some(change) = &mut subscription.last_change else { return };
    let Some(added) = &state.added_filters else { return };
    let is_first_report = progress.reported == 0;
    let has_unreported = is_first_report || added.range(progress.reported + 1..).next().is_some();
    if has_unreported && progress.next.is_none() {
        *change = change.next();
        progress.next = Some((state.serial, Awaited::Marker(*change)));
        let change = *change;
        send_empty_change(core, index, change);
    }
}

/// Abandons the marker that is under way and asks for a new one, because records before it were cancelled or ignored.
pub(super) fn ask_again(core: &mut Core, index: ConnectionIx) {
    if let Some(progress) = core.table.get_mut(index).and_then(|it| it.subscription.progress.as_mut()) {
        progress.next = None;
        ask(core, index);
    }
}

/// Handles the awaited marker. Ignores any other, such as an abandoned one or a drain's.
pub(super) fn handle_marker(core: &mut Core, index: ConnectionIx, change: ChangeId) {
    let Some(connection) = core.table.get_mut(index) else { return };
    let next = connection.subscription.progress.as_mut().and_then(|it| it.next.as_mut());
    if let Some((_, awaited)) = next.filter(|(_, awaited)| *awaited == Awaited::Marker(change)) {
        *awaited = Awaited::Delivery(connection.latest.as_ref().map_or(0, |it| it.end()));
        report_if_delivered(core, index);
    }
}

/// Queues the events for a marker, once the host has got all records before it.
pub(crate) fn report_if_delivered(core: &mut Core, index: ConnectionIx) {
    let Some(serial) = delivered_serial(core, index) else { return };
    let Some(connection) = core.table.get_mut(index) else { return };
    let Some(progress) = &mut connection.subscription.progress else { return };
    progress.next = None;
    let before = std::mem::replace(&mut progress.reported, serial);
    let added = core.topologies.subscribing(connection.topology).and_then(|it| it.added_filters.as_ref());
    let Some(added) = added else { return };
    let Some(source) = &connection.source else { return };
    for (_, filter) in added.range((Excluded(before), Included(serial))) {
        core.events.push(HostEvent::CaughtUp { source: source.clone(), filter: Some(filter.clone()) });
    }
    // The first report also has an event for the connect, which stands for all filters.
    if before == 0 {
        core.events.push(HostEvent::CaughtUp { source: source.clone(), filter: None });
    }
    core.rotation.await_event(connection.account, core.events.last());
    ask(core, index);
}

/// Returns the serial that the last marker stands for, if the host has got all records before that marker.
#[inline]
fn delivered_serial(core: &mut Core, index: ConnectionIx) -> Option<u64> {
    let connection = core.table.get(index)?;
    let (serial, Awaited::Delivery(position)) = connection.subscription.progress.as_ref()?.next? else {
        return None;
    };
    let is_delivered = if connection.subscription.is_standby {
        // A standby's records are ignored, so its marker proves nothing. The active connection to the same publisher
        // must have caught up too, and must still have its filters.
        let active = core.topologies.subscribing(connection.topology)?.path_of(connection.run?)?;
        let active = core.table.find(active).filter(|it| it.is_live() && !it.subscription.is_cancelled())?;
        active.subscription.progress.as_ref()?.next.is_none()
    } else {
        connection.latest.as_ref().is_none_or(|it| it.has_reached(position))
    };
    // An ended connection discards its records, which must not pass for their delivery.
    (is_delivered && connection.may_deliver()).then_some(serial)
}
