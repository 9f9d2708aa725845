//! Finds the point in a publisher's stream from which it has the subscriber's filters, and has sent their retained
//! records. Gap detection needs that point, and the host gets it as `Event::CaughtUp` if it has asked for that.
//!
//! Retained records look like new ones, so the subscriber needs a barrier to find their end. After a connect or a new
//! filter, it sends an empty *change* of filters. The publisher acknowledges that with a *marker*, behind the retained
//! records of all filters that were sent before (WIRE.md). Each connection repeats this cycle:
//!
//! 1. [`ask`] sends the change, and notes the subscriber's present *serial*, which rises with each added filter.
//! 2. [`handle_marker`] sees the marker. Under `keep_latest`, earlier records may still wait for the host.
//! 3. [`report_if_delivered`] reports the filters up to that serial, once those records are delivered.
//!
//! For `CaughtUp`, a connection awaits one marker at a time, and the next one covers all filters that were added meanwhile.
//! So adding 1,000 filters at once takes two round trips.
//!
//! Without that event, the subscriber sends a change only together with a filter. If it wrote on its own account, the
//! kernel of a publisher that has just closed would answer with a reset, and discard its last records. The exception is a
//! removed filter that came back during the dial. Its change follows when the publisher is ready, or a real gap could pass
//! for the effect of that removal.
//!
//! Behind a ZeroMQ proxy, a marker does not end a replay. The publisher takes the proxy for one subscriber, and so
//! replays nothing for a filter that another subscriber has set before.

use std::ops::Bound::{Excluded, Included};

use crate::io::{Io, SocketId};
use crate::state::Core;
use crate::state::connection::subscription::{Awaited, Progress};
use crate::state::events::HostEvent;
use crate::state::ids::ConnectionIx;
use crate::wire::numbered::{ChangeId, JOINING_FILTER, Marker};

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

/// Opens the connection of a numbered subscriber, before its filters.
///
/// The reserved filter offers to [`confirm`] that the publisher was heard. The first change then finds out whether the
/// publisher has markers. If so, one comes before all records. A publisher that knows neither takes them for filters,
/// which cannot exceed its `filters_max` while no other is set.
pub(super) fn join(core: &mut Core, index: ConnectionIx) {
    let Some(socket) = core.table.get(index).and_then(|it| core.table.socket(it.socket)) else { return };
    core.io.add_filter(socket.id, &JOINING_FILTER);
    core.io.remove_filter(socket.id, &JOINING_FILTER);
    send_empty_change(core, index, ChangeId::FIRST);
}

/// Tells a publisher that a drain would now wait for its stream, so that it may count this subscriber as a required one.
fn confirm(core: &mut Core, index: ConnectionIx) {
    send_empty_change(core, index, ChangeId::FIRST);
}

/// Begins to follow the markers of a publisher that has become ready.
pub(super) fn begin(core: &mut Core, index: ConnectionIx) {
    let Some(connection) = core.table.get(index) else { return };
    let Some(state) = core.topologies.subscribing(connection.topology).filter(|it| it.channel.is_some())
    else {
        return;
    };
    let (serial, reports_caught_up) = (connection.serial, state.added_filters.is_some());
    let is_proxy = core.table.socket(connection.socket).is_some_and(|it| core.io.has_xpub_peer(it.id));
    let has_markers = connection.subscription.has_markers();
    // A proxy may have withheld a first marker that asked for the confirmation.
    if is_proxy && !has_markers {
        confirm(core, index);
    }
    let Some(connection) = core.table.get_mut(index) else { return };
    if has_markers && !is_proxy {
        let reported = if reports_caught_up { 0 } else { serial };
        connection.subscription.progress = Some(Box::new(Progress { reported, ..Progress::default() }));
        ask(core, index);
    } else if let Some(source) = connection.source.clone().filter(|_| reports_caught_up) {
        core.explain(index, HostEvent::CatchUpUnsupported(source));
    }
}

/// Asks for a marker, if the last one does not cover all filters that need one.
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
    let is_due = match progress.next {
        None => progress.reported == 0 || state.newest_to_confirm > progress.reported || progress.is_resuming,
        Some((serial, _)) => state.added_filters.is_none() && state.newest_to_confirm > serial,
    };
    if is_due {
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
pub(super) fn handle_marker(core: &mut Core, index: ConnectionIx, Marker { change, has_loss }: Marker) {
    let Some(connection) = core.table.get_mut(index) else { return };
    // Nothing can be lost before the first marker. There, the flag asks for the confirmation.
    if connection.source.is_none() && has_loss {
        return confirm(core, index);
    }
    let Some(progress) = &mut connection.subscription.progress else { return };
    let Some((serial, awaited)) = &mut progress.next else { return };
    if *awaited != Awaited::Marker(change) {
        return;
    }
    *awaited = Awaited::Delivery(connection.latest.as_ref().map_or(0, |it| it.end()));
    let was_resuming = std::mem::take(&mut progress.is_resuming);
    let state = core.topologies.subscribing(connection.topology);
    if let Some(topics) =
        state.zip(connection.run).and_then(|(state, run)| state.topics_on(run, connection.id))
    {
        topics.note_confirmed(*serial);
        if was_resuming {
            topics.note_resumed();
        }
    }
    report_if_delivered(core, index);
}

/// Queues the events for a marker, once the host has got all records before it.
pub(crate) fn report_if_delivered(core: &mut Core, index: ConnectionIx) {
    let Some(serial) = delivered_serial(core, index) else { return };
    let Some(connection) = core.table.get_mut(index) else { return };
    let Some(progress) = &mut connection.subscription.progress else { return };
    progress.next = None;
    let before = std::mem::replace(&mut progress.reported, serial);
    let added = core.topologies.subscribing(connection.topology).and_then(|it| it.added_filters.as_ref());
    if let (Some(added), Some(source), Some(run)) = (added, &connection.source, connection.run) {
        let filters =
            added.range((Excluded(before), Included(serial))).map(|(_, filter)| Some(filter.clone()));
        // The first report also has an event for the connect, which stands for all filters.
        for filter in filters.chain((before == 0).then_some(None)) {
            core.events.push(HostEvent::CaughtUp { source: source.clone(), filter, run });
        }
        core.rotation.await_event(connection.account, core.events.last());
    }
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
