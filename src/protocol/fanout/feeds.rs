//! Runs the state machine of a subscriber's connection, its [`Feed`], and applies the effects that it asks for.
//!
//! A handler can end a connection, but only the sweep frees it, and a subscriber's state stays until its last connection is swept. So
//! the look-ups here cannot fail.

use std::sync::Arc;

use crate::fanout::{Context, Effect, Feed, Gap, PublisherInfo, sure};
use crate::io::Inbound;
use crate::protocol::hints;
use crate::state::Core;
use crate::state::events::HostEvent;
use crate::state::ids::{ConnectionIx, TopologyIx};
use crate::state::outcome::WaitEnd;
use crate::state::table::Table;
use crate::wire::agreement::Format;

/// Returns the feed of a subscriber's connection, for a call without effects.
#[inline]
#[track_caller]
pub(crate) fn feed_of(table: &mut Table, index: ConnectionIx) -> Option<&mut Feed<Inbound>> {
    sure(table.get_mut(index).and_then(|connection| connection.feed.as_deref_mut()))
}

/// Tells a feed what its publisher has said in the handshake, if that is complete. Returns the format that the feed
/// expects then.
pub(crate) fn learn_format(core: &mut Core, index: ConnectionIx) -> Format {
    let Some((connection, socket)) = core.table.with_socket(index) else { return Format::Classic };
    let feed = connection.feed.as_deref_mut();
    feed.map_or(Format::Classic, |feed| feed.meet(core.io.peer_terms(socket)))
}

/// Calls `act` with the feed of a subscriber's connection, and then applies the effects.
#[inline]
#[track_caller]
pub(crate) fn with_feed<T>(
    core: &mut Core,
    index: ConnectionIx,
    act: impl FnOnce(&mut Feed<Inbound>, &mut Context<'_>) -> T,
) -> Option<T> {
    let connection = sure(core.table.get_mut(index))?;
    let mut cx = Context {
        subscriber: sure(core.topologies.get_mut(connection.topology).last_subscriber())?,
        effects: &mut core.receiving.effects,
        is_live: connection.is_live(),
        now: core.watch.moment().watched,
    };
    let result = act(sure(connection.feed.as_deref_mut())?, &mut cx);
    if !core.receiving.effects.is_empty() {
        apply_all(core, index);
    }
    Some(result)
}

#[cold]
fn apply_all(core: &mut Core, index: ConnectionIx) {
    let mut effects = std::mem::take(&mut core.receiving.effects);
    for effect in effects.drain() {
        sure(apply(core, index, effect));
    }
    effects.shrink();
    core.receiving.effects = effects;
}

fn apply(core: &mut Core, index: ConnectionIx, effect: Effect) -> Option<()> {
    let (connection, socket) = core.table.with_socket(index)?;
    let (topology, source) = (connection.topology, connection.source().cloned());
    match effect {
        Effect::Subscribe(prefix) => core.io.add_filter(socket, &prefix),
        Effect::Cancel(prefix) => core.io.remove_filter(socket, &prefix),
        Effect::SubscribeAll => {
            let filters = core.topologies.get_mut(topology).last_subscriber()?.filters();
            filters.iter().for_each(|prefix| core.io.add_filter(socket, prefix));
        }
        Effect::CancelAll => {
            let filters = core.topologies.get_mut(topology).last_subscriber()?.filters();
            filters.iter().for_each(|prefix| core.io.remove_filter(socket, prefix));
        }
        Effect::Gap(gap) => {
            let event = count_gap(core, topology, source?, gap);
            core.explain(index, event);
        }
        Effect::Unsubscribed(records) => core.stats.counters.unsubscribed += u64::from(records),
        Effect::Unadmitted(records) => core.stats.counters.unadmitted += u64::from(records),
        Effect::CaughtUp { filter, run } => {
            core.explain(index, HostEvent::CaughtUp { source: source?, filter, run });
        }
        Effect::CatchUpUnsupported => core.explain(index, HostEvent::CatchUpUnsupported(source?)),
        Effect::Greets(greets) => {
            let intent = connection.intent()?;
            core.table.intent_mut(intent).greets = greets;
            if greets {
                hints::note_greeting(core.topologies.get(topology));
            }
        }
        Effect::ReadAhead(is_wanted) => core.rotation.set_read_ahead(connection.account, is_wanted),
        Effect::Review { from, to } => {
            if let Some(from) = from {
                core.ends.streams.remove(connection, from);
            }
            if let Some(to) = to.filter(|_| !connection.awaits_sweep()) {
                core.ends.streams.insert(connection, to);
            }
        }
        Effect::EndedQuietly => core.end_wait_in(topology, WaitEnd::Quiet),
        Effect::EndedAtMarker { has_loss } => core.end_wait_in(topology, WaitEnd::Marker { has_loss }),
    }
    Some(())
}

/// Counts a gap, and returns its event. Every gap passes here.
pub(super) fn count_gap(
    core: &mut Core,
    topology: TopologyIx,
    source: Arc<PublisherInfo>,
    (topic, missed): Gap,
) -> HostEvent {
    let totals = &mut core.topologies.get_mut(topology).totals;
    totals.missed_records = totals.missed_records.saturating_add(missed);
    core.stats.counters.published_missed = core.stats.counters.published_missed.saturating_add(missed);
    HostEvent::Gap { source, topic, missed }
}
