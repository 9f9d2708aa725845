//! Tells the host when it has a publisher's present state.
//!
//! After a connect or a new filter, the subscriber sends an empty change. Its marker follows the retained records of all filters that
//! were sent before. A connection awaits one marker at a time, and the next one covers all filters that were added meanwhile.
//!
//! A standby reports only after the connection whose records count.

use std::ops::Bound::{Excluded, Included};

use crate::state::Core;
use crate::state::connection::subscription::Awaited;
use crate::state::events::HostEvent;
use crate::state::ids::ConnectionIx;
use crate::wire::numbered::ChangeId;

/// Sends a change without any filter in it.
pub(super) fn send_empty_change(core: &mut Core, index: ConnectionIx, change: ChangeId) {
    let Some(socket) = core.table.get(index).and_then(|it| core.table.socket(it.socket)) else { return };
    core.io.filter(socket.id, &change.filter(), true);
    core.io.filter(socket.id, &change.filter(), false);
}

/// Begins to follow a publisher that has become ready, if the host has asked for that.
pub(super) fn begin(core: &mut Core, index: ConnectionIx) {
    let Some(connection) = core.table.get_mut(index) else { return };
    if core.topologies.subscribing(connection.topology).is_none_or(|it| it.added_filters.is_none()) {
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
    if !connection.is_live() || connection.subscription.is_cancelled() {
        return;
    }
    let subscription = &mut connection.subscription;
    let (Some(progress), Some(change), Some(added)) =
        (&mut subscription.progress, &mut subscription.last_change, &state.added_filters)
    else {
        return;
    };
    let has_news = progress.reported == 0 || added.range(progress.reported + 1..).next().is_some();
    if has_news && progress.next.is_none() {
        *change = change.next();
        progress.next = Some((state.serial, Awaited::Marker(*change)));
        let change = *change;
        send_empty_change(core, index, change);
    }
}

/// Replaces the marker that is under way, because records before it were cancelled or ignored.
pub(super) fn ask_again(core: &mut Core, index: ConnectionIx) {
    if let Some(progress) = core.table.get_mut(index).and_then(|it| it.subscription.progress.as_mut()) {
        progress.next = None;
        ask(core, index);
    }
}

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
    let (Some(source), Some(added)) = (&connection.source, added) else { return };
    let filters = added.range((Excluded(before), Included(serial))).map(|(_, filter)| Some(filter.clone()));
    for filter in filters.chain((before == 0).then_some(None)) {
        core.events.push(HostEvent::CaughtUp { source: source.clone(), filter });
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
        let active = core.topologies.subscribing(connection.topology)?.path_of(connection.run?)?;
        let active = core.table.find(active).filter(|it| it.is_live() && !it.subscription.is_cancelled())?;
        active.subscription.progress.as_ref()?.next.is_none()
    } else {
        connection.latest.as_ref().is_none_or(|it| it.has_reached(position))
    };
    (is_delivered && connection.may_deliver()).then_some(serial)
}
