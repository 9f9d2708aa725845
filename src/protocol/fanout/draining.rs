//! Begins, takes back and reviews the drains of a subscriber's feeds. `fanout/feed/draining.rs` has the stages of one such drain.
//!
//! The drain of the host concerns all subscribers. A host can also drain one by itself (`protocol/closing/drain.rs`), and go on publishing what it gets. That drain has its
//! own deadline, and does not wait for the host's calls. The engine keeps running afterwards, and no record may follow its end. So
//! a connection whose publisher has sent nothing by the first review is closed. A later dial sets no filters, and begins as `Done`.

use std::time::Duration;

use super::feeds::{feed_of, learn_format, with_feed};
use super::standby;
use crate::fanout::{Feed, Path, Review, STREAM_QUIET, TakeBack, sure};
use crate::protocol::closing::last_call::{self, REVIEW_INTERVAL};
use crate::protocol::lifecycle;
use crate::state::Core;
use crate::state::connection::Connection;
use crate::state::connection::phase::Phase;
use crate::state::ids::{ConnectionIx, TopologyIx};
use crate::state::outcome::WaitEnd;
use crate::state::peer::LostReason;
use crate::state::schedule::{DueReason, Need};
use crate::state::topology::TopologyEnd;
use crate::wire::agreement::Format;

/// How long the filters of a busy stream stay in force. With much less, the cancel could destroy what a closed
/// publisher's kernel still holds: up to 4 MiB, which takes half of this time at 100 Mbit/s. With more, a drain beside
/// a live feed would take over a second.
const READ_AHEAD_TIME_MAX: Duration = Duration::from_millis(700);

/// Returns the subscribers whose drain has not begun.
pub(crate) fn undrained(core: &Core) -> impl Iterator<Item = TopologyIx> {
    core.topologies.iter().filter_map(|(index, topology)| {
        matches!(&topology.end, TopologyEnd::Subscriber(state) if state.drain().is_none()).then_some(index)
    })
}

/// Begins the drain of all subscribers. A scan then calls [`follow`] for each connection, in steps.
pub(crate) fn begin(core: &mut Core) {
    for index in undrained(core).collect::<Vec<_>>() {
        begin_in(core, index);
    }
}

/// Begins the drain of a topology, if it is a subscriber that does not drain yet.
pub(crate) fn begin_in(core: &mut Core, index: TopologyIx) {
    if let Some(subscriber) = core.topologies.subscribing(index).filter(|it| it.drain().is_none()) {
        subscriber.set_drain(Some(core.ends.scan.begin(core.table.end())));
    }
}

/// Returns whether the host has asked for the drain of this very subscriber.
pub(super) fn has_own_drain(core: &Core, index: TopologyIx) -> bool {
    core.topologies.get(index).drain.is_some()
}

/// Aborts the drain of a topology, if it is a subscriber without a drain of its own. A scan then restores the filters of its
/// connections.
pub(crate) fn take_back(core: &mut Core, index: TopologyIx) {
    let is_own = has_own_drain(core, index);
    if let Some(subscriber) = core.topologies.subscribing(index).filter(|it| it.drain().is_some() && !is_own)
    {
        subscriber.set_drain(None);
        core.ends.scan.begin(core.table.end());
    }
}

/// Returns whether a topology is a subscriber that may still get records from before its drain.
pub(crate) fn awaits_any(core: &Core, index: TopologyIx) -> bool {
    let TopologyEnd::Subscriber(state) = &core.topologies.get(index).end else { return false };
    // Until the scan has visited every connection, the list of streams is incomplete.
    let has_begun = state.drain().is_some_and(|scanned| core.ends.scan.has_reached(scanned));
    let mut streams = core.ends.streams.of(index).filter_map(|id| core.table.find(id));
    // A publisher that has sent nothing may not exist at all, so the engine's drain does not wait for it. The subscriber's
    // own drain waits only until the first review, which closes such a connection.
    let is_awaited = |connection: &Connection| has_sent(core, connection) || has_own_drain(core, index);
    // A feed that must reconnect reports at its end whether the host has missed records.
    let is_over = |it: &Connection| it.feed_is(Feed::is_delivered) && !it.feed_is(Feed::must_reconnect);
    !has_begun || streams.any(|it| is_awaited(it) && !is_over(it))
}

fn has_sent(core: &Core, connection: &Connection) -> bool {
    connection.feed_is(Feed::was_heard)
        || !core.rotation.is_empty(connection.account)
        || sure(core.table.socket(connection.socket)).is_some_and(|it| core.io.is_within_record(it.id))
}

/// Begins or aborts the drain of a connection to match its subscriber, if it has one. Returns whether that has changed anything.
pub(crate) fn follow(core: &mut Core, index: ConnectionIx) -> bool {
    let Some(connection) = core.table.get(index).filter(|it| !it.awaits_sweep()) else { return false };
    let Some(subscriber) = core.topologies.subscribing(connection.topology) else { return false };
    match (subscriber.drain().is_some(), connection.feed_is(Feed::is_draining)) {
        (true, false) => {
            let topology = connection.topology;
            // If the active connection has just ended, only the counts that a takeover asks for can show what a standby has ignored.
            let is_up =
                |path: Path| core.table.find_key(path.connection).is_some_and(Connection::may_deliver);
            let active = connection.feed.as_ref().and_then(|feed| feed.stands_by_for(subscriber));
            if connection.is_live() && active.is_some_and(|path| !is_up(path)) {
                standby::elect(core, index);
            }
            let (now, time) = (core.watched_now(), read_ahead_time(core, topology));
            with_feed(core, index, |feed, cx| feed.begin_drain(cx, now, time)).is_some()
        }
        (false, true) => {
            with_feed(core, index, |feed, cx| feed.take_drain_back(cx, TakeBack::Resume)) == Some(true)
        }
        _ => false,
    }
}

/// Returns how long a busy stream keeps its filters. Most of a short deadline is left for the backlog and the close.
fn read_ahead_time(core: &Core, topology: TopologyIx) -> Duration {
    let time_left = match core.topologies.get(topology).drain {
        Some(drain) => drain.until.map_or(Duration::MAX, |until| until.since(core.watch.moment().now)),
        None => host_time_left(core),
    };
    (time_left / 4).clamp(STREAM_QUIET, READ_AHEAD_TIME_MAX)
}

/// Returns whether the drain of the host has unfinished calls, and there is time left to keep a subscriber's feeds for them.
fn calls_need_feeds(core: &Core, topology: TopologyIx) -> bool {
    !has_own_drain(core, topology)
        && !last_call::has_finished_calls(core)
        && host_time_left(core) > READ_AHEAD_TIME_MAX
}

fn host_time_left(core: &Core) -> Duration {
    core.host.leaving.map_or(Duration::ZERO, |it| it.until.since(core.watch.moment().now))
}

/// Returns when the next stream needs a review. Watched time can fall behind the clock, so each turn asks again.
pub(crate) fn need(core: &Core) -> Need {
    let at = core.ends.streams.earliest().map(|at| core.watch.moment().watches(at));
    Need::timer(DueReason::Watch, at).rechecked_if(at.is_some())
}

/// Reviews one stream that is due: advances it by as many stages as possible, and schedules its next review.
pub(crate) fn step(core: &mut Core) {
    let now = core.watch.moment().watched;
    let Some(id) = core.ends.streams.due(now) else { return };
    let Some(connection) = sure(core.table.find(id)) else { return };
    let (index, topology) = (id.index(), connection.topology);
    let is_own_drain = has_own_drain(core, topology);
    if is_own_drain && !has_sent(core, connection) {
        return close_unheard(core, index);
    }
    // Only a ready publisher has shown whether it has markers. One that has disconnected stays in its stage, even in
    // `Delivering`: it is read until its connection ends, and `undelivered::lost` then reports how far it has come.
    if connection.is_live() {
        // The scan is about to end the connections of an unregistered subscriber, so their filters stay as they are.
        let (is_registered, is_needed) = (
            matches!(core.topologies.get(topology).end, TopologyEnd::Subscriber(_)),
            calls_need_feeds(core, topology),
        );
        let may_cancel = is_registered && !is_needed;
        // This stream was done a quiet period ago, and the host has begun calls since its cancel. They may need the feed.
        if is_registered && is_needed && connection.feed_is(Feed::is_delivered) {
            with_feed(core, index, |feed, cx| feed.take_drain_back(cx, TakeBack::Calls));
            follow(core, index);
        }
        while is_stage_over(core, index, may_cancel) == Some(true) {
            with_feed(core, index, |feed, cx| feed.end_stage(cx, is_own_drain));
        }
    }
    let next = match feed_of(&mut core.table, index) {
        Some(feed) if feed.must_reconnect() => {
            return lifecycle::end_locally(core, index, LostReason::Closed);
        }
        // After its own drain, no call can bring this stream back, and the engine may run for long.
        Some(feed) if feed.is_delivered() => (!is_own_drain).then(|| now.plus(STREAM_QUIET)),
        _ => Some(now.plus(REVIEW_INTERVAL)),
    };
    with_feed(core, index, |feed, cx| feed.schedule_review(cx, next));
}

/// Asks a feed whether the stage of its drain may end. That can begin a final read of its socket.
fn is_stage_over(core: &mut Core, index: ConnectionIx, may_cancel: bool) -> Option<bool> {
    let Core { table, topologies, rotation, io, watch, .. } = core;
    let (Connection { feed, account, topology, .. }, socket) = sure(table.with_socket(index))?;
    let review = Review {
        now: watch.moment().watched,
        may_cancel,
        has_held: rotation.has_held(*account),
        is_within_record: io.is_within_record(socket),
    };
    let has_read = |watermark: &mut _| rotation.has_read(*account, watermark);
    Some(sure(feed.as_mut())?.is_stage_over(
        sure(topologies.get_mut(*topology).last_subscriber())?,
        review,
        has_read,
    ))
}

fn close_unheard(core: &mut Core, index: ConnectionIx) {
    let Some(connection) = sure(core.table.get(index)) else { return };
    // A classic publisher counts a subscriber as soon as it has the filters, so accepted records may be on their way.
    let may_have_filters = connection.phase() != Phase::Dialling && !connection.feed_is(Feed::is_cancelled);
    let topology = connection.topology;
    if may_have_filters
        && core.topologies.subscribing(topology).is_some()
        && learn_format(core, index) == Format::Classic
    {
        core.end_wait_in(topology, WaitEnd::Interrupted);
    }
    lifecycle::end_locally(core, index, LostReason::Closed);
}
