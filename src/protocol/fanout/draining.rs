//! The drain of a subscriber: it stops each publisher's stream, and then reads that stream to its end.
//!
//! A draining host must get all that was queued for it, yet a live feed never ends by itself. So each connection passes
//! the stages of [`DrainStage`]:
//!
//! ```text
//!                ┌─> AwaitingMarker ──> Delivering ─┐
//! ReadingAhead ──┤                                  ├─> Done
//!                └─> AwaitingQuiet ─────────────────┘
//! ```
//!
//! 1. The engine reads the backlog into memory, until the stream is quiet or up to 700 ms have passed. This comes first
//!    because cancelling the filters can destroy unread records in two ways, which the subscriber cannot foresee. A
//!    closed publisher's kernel answers with a reset. And an older one ends its replay of retained records. The stage
//!    also lasts while the host has unfinished calls, which may depend on the feed. But the feed may in turn cause calls,
//!    so they hold it only until 700 ms before the deadline.
//! 2. The engine cancels the host's filters on the wire. They stay in force locally, or the backlog would be discarded.
//!    The filter for the publisher's heartbeat, the *beacon*, stays at both ends, or the publisher would be declared
//!    dead.
//! 3. A numbered publisher on the direct transport acknowledges the cancel with a *marker*, behind all that it had
//!    queued. That end is exact at any pace and round trip. For any other stream, 200 ms without a record count as the
//!    end. The cancel does not restart that time, so an idle stream is done after 200 ms in all.
//! 4. A marker can overtake records that wait under `keep_latest`. `Delivering` lasts until the host has got them.
//!
//! A subscriber with backpressure reads nothing ahead from a publisher with markers. Reading would release a producer
//! that waits in `try_publish`, which could then multiply the backlog at its own speed.
//!
//! When the connection ends, [`note_end`] reports how far the stream has come, and `state/outcome.rs` judges that.
//!
//! # The drain of one subscriber
//!
//! A host can also drain one subscriber by itself (`protocol/closing/drain.rs`), and go on publishing what it gets. That drain has its
//! own deadline, and does not wait for the host's calls. The engine keeps running afterwards, and no record may follow its end. So
//! a connection whose publisher has sent nothing by the first review is closed. A later dial sets no filters, and begins as `Done`.
//!
//! # Taking a drain back
//!
//! The host wants a stream back if it resumes, or if new calls keep its engine running beyond `Done`. After the cancel,
//! it has then missed records, and must be told. A numbered subscriber sets its filters again, and the sequence numbers
//! show the gaps. A classic one has only the sign of a reconnect. So it finishes the drain, and dials anew.
//!
//! A *numbered* publisher sends sequence numbers, the id of its *run*, and regular *counts* of each topic's records,
//! from which a subscriber detects gaps. A *classic* one sends only records and beacons, and a plain ZeroMQ PUB socket
//! only records.

use std::time::Duration;

use super::catching_up;
use crate::clock::WatchTime;
use crate::io::SocketId;
use crate::protocol::closing::last_call::{self, QUIET, REVIEW_INTERVAL};
use crate::protocol::lifecycle;
use crate::state::Core;
use crate::state::connection::Connection;
use crate::state::connection::phase::Phase;
use crate::state::connection::subscription::{DrainStage, StreamDrain};
use crate::state::ids::{ConnectionIx, TopologyIx};
use crate::state::outcome::{StreamPosition, WaitEnd};
use crate::state::peer::LostReason;
use crate::state::schedule::{DueReason, Need};
use crate::state::topology::{Drain, TopologyEnd};
use crate::wire::RESERVED_TOPIC;
use crate::wire::numbered::{ChangeId, Marker, STATUS_TOPIC};

/// How long the filters of a busy stream stay in force. With much less, the cancel could destroy what a closed
/// publisher's kernel still holds: up to 4 MiB, which takes half of this time at 100 Mbit/s. With more, a drain beside
/// a live feed would take over a second.
const READ_AHEAD_TIME_MAX: Duration = Duration::from_millis(700);

/// Returns the subscribers whose drain has not begun.
pub(crate) fn undrained(core: &Core) -> impl Iterator<Item = TopologyIx> {
    core.topologies.iter().filter_map(|(index, topology)| {
        matches!(&topology.end, TopologyEnd::Subscriber(state) if state.drain.is_none()).then_some(index)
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
    if let Some(state) = core.topologies.subscribing(index) {
        state.drain.get_or_insert_with(|| core.ends.scan.begin(core.table.end()));
    }
}

/// Returns whether the host has asked for the drain of this very subscriber.
pub(super) fn has_own_drain(core: &Core, index: TopologyIx) -> bool {
    core.topologies.get(index).drain.is_some()
}

/// Aborts the drain of a topology, if it is a subscriber without a drain of its own. A scan then restores the filters of its
/// connections.
pub(crate) fn take_back(core: &mut Core, index: TopologyIx) {
    if !has_own_drain(core, index)
        && core.topologies.subscribing(index).and_then(|state| state.drain.take()).is_some()
    {
        core.ends.scan.begin(core.table.end());
    }
}

/// Returns whether a topology is a subscriber that may still get records from before its drain.
pub(crate) fn awaits_any(core: &Core, index: TopologyIx) -> bool {
    let TopologyEnd::Subscriber(state) = &core.topologies.get(index).end else { return false };
    // Until the scan has visited every connection, the list of streams is incomplete.
    let has_begun = state.drain.is_some_and(|scanned| core.ends.scan.has_reached(scanned));
    let mut streams = core.ends.streams.of(index).filter_map(|id| core.table.find(id));
    // A publisher that has sent nothing may not exist at all, so the engine's drain does not wait for it. The subscriber's
    // own drain waits only until the first review, which closes such a connection.
    let is_awaited = |connection: &Connection| has_sent(core, connection) || has_own_drain(core, index);
    !has_begun || streams.any(|it| is_awaited(it) && !it.subscription.is_delivered())
}

fn has_sent(core: &Core, connection: &Connection) -> bool {
    let is_ready = connection.source.is_some();
    let is_within_record =
        || core.table.socket(connection.socket).is_some_and(|it| core.io.is_within_record(it.id));
    is_ready
        || connection.subscription.has_markers()
        || !core.rotation.is_empty(connection.account)
        || is_within_record()
}

/// Begins or aborts the drain of a connection, to match its subscriber. Returns whether that has changed anything.
pub(crate) fn follow(core: &mut Core, index: ConnectionIx) -> bool {
    let Some(connection) = core.table.get(index).filter(|it| !it.awaits_sweep()) else { return false };
    let Some(state) = core.topologies.subscribing(connection.topology) else { return false };
    match (state.drain.is_some(), &connection.subscription.drain) {
        (true, None) => begin_stream(core, index),
        (false, Some(drain)) if !drain.must_reconnect => resume_stream(core, index),
        _ => return false,
    }
    true
}

/// Marks a connection that opens without the host's filters, because its subscriber has a drain of its own.
pub(super) fn open_drained(core: &mut Core, index: ConnectionIx) {
    let now = core.watch.moment().watched;
    if let Some(connection) = core.table.get_mut(index) {
        connection.subscription.drain = Some(Box::new(StreamDrain::new(DrainStage::Done, now, now)));
    }
}

fn begin_stream(core: &mut Core, index: ConnectionIx) {
    let now = core.watched_now();
    let until = now.plus(read_ahead_time(core, index));
    let review_at = now.plus(QUIET);
    let holds_back = holds_publisher_back(core, index);
    let Some(connection) = core.table.get_mut(index) else { return };
    connection.subscription.drain =
        Some(Box::new(StreamDrain::new(DrainStage::ReadingAhead { until }, now, review_at)));
    core.ends.streams.insert(connection, review_at);
    // Reading ahead goes on after the cancel, so that a slow handler here does not make a closing publisher miss its
    // deadline. Under `keep_latest` it would skip this socket, whose input is all read before any delivery anyway.
    core.rotation.set_read_ahead(connection.account, connection.latest.is_none() && !holds_back);
}

/// Returns whether a stream is read only at the host's pace, and is cancelled without waiting for its backlog.
fn holds_publisher_back(core: &mut Core, index: ConnectionIx) -> bool {
    let Some(connection) = core.table.get(index) else { return false };
    connection.subscription.has_markers()
        && core.topologies.subscribing(connection.topology).is_some_and(|it| it.has_backpressure)
}

/// Returns how long a busy stream keeps its filters. Most of a short deadline is left for the backlog and the close.
fn read_ahead_time(core: &Core, index: ConnectionIx) -> Duration {
    let time_left = match own_drain_of(core, index) {
        Some(drain) => drain.until.map_or(Duration::MAX, |until| until.since(core.watch.moment().now)),
        None => host_time_left(core),
    };
    (time_left / 4).clamp(QUIET, READ_AHEAD_TIME_MAX)
}

/// Returns whether the drain of the host has unfinished calls, and there is time left to keep this feed for them.
fn calls_need_feed(core: &Core, index: ConnectionIx) -> bool {
    own_drain_of(core, index).is_none()
        && !last_call::has_finished_calls(core)
        && host_time_left(core) > READ_AHEAD_TIME_MAX
}

fn own_drain_of(core: &Core, index: ConnectionIx) -> Option<Drain> {
    core.topologies.get(core.table.get(index)?.topology).drain
}

fn host_time_left(core: &Core) -> Duration {
    core.host.leaving.map_or(Duration::ZERO, |it| it.until.since(core.watch.moment().now))
}

/// Takes the drain of a connection back, or makes a classic stream reconnect at its end.
fn resume_stream(core: &mut Core, index: ConnectionIx) {
    let socket = socket_of(core, index);
    let Some(connection) = core.table.get_mut(index) else { return };
    let Some(state) = core.topologies.subscribing(connection.topology) else { return };
    let was_cancelled = connection.subscription.is_cancelled();
    if let Some(drain) =
        connection.subscription.drain.as_mut().filter(|_| was_cancelled && state.channel.is_none())
    {
        drain.must_reconnect = true;
        return schedule_review(core, index, core.watch.moment().watched);
    }
    let Some(drain) = connection.subscription.drain.take() else { return };
    core.ends.streams.remove(connection, drain.review_at);
    core.rotation.set_read_ahead(connection.account, false);
    let Some(socket) = socket.filter(|_| was_cancelled) else { return };
    for filter in state.filters.iter() {
        core.io.add_filter(socket, filter);
    }
    if let Some(progress) = &mut connection.subscription.progress {
        progress.is_resuming = true;
    }
    catching_up::ask_again(core, index);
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
    let index = id.index();
    let is_own_drain = own_drain_of(core, index).is_some();
    if is_own_drain && core.table.get(index).is_some_and(|it| !has_sent(core, it)) {
        return close_unheard(core, index);
    }
    let was_delivered =
        core.table.get(index).is_some_and(|it| it.is_live() && it.subscription.is_delivered());
    // This stream was done a quiet period ago, and the host has begun calls since its cancel. They may need the feed.
    if was_delivered && calls_need_feed(core, index) {
        resume_stream(core, index);
        follow(core, index);
    }
    while let Some(stage) = advance(core, index, now) {
        if let Some(drain) = core.table.get_mut(index).and_then(|it| it.subscription.drain.as_mut()) {
            drain.stage = stage;
            drain.watermark = None;
        }
    }
    let drain = core.table.get(index).and_then(|it| it.subscription.drain.as_ref());
    match drain.map(|it| (it.stage, it.must_reconnect)) {
        Some((DrainStage::Done, true)) => lifecycle::end_locally(core, index, LostReason::Closed),
        // No call can bring this stream back, and the engine may run for long.
        Some((DrainStage::Done, false)) if is_own_drain => end_reviews(core, index),
        Some((DrainStage::Done, false)) => schedule_review(core, index, now.plus(QUIET)),
        _ => schedule_review(core, index, now.plus(REVIEW_INTERVAL)),
    }
}

fn close_unheard(core: &mut Core, index: ConnectionIx) {
    let Some(connection) = core.table.get(index) else { return };
    // A classic publisher counts a subscriber as soon as it has the filters, so accepted records may be on their way.
    let may_have_filters = connection.phase() != Phase::Dialling && !connection.subscription.is_cancelled();
    let topology = connection.topology;
    if may_have_filters && core.topologies.subscribing(topology).is_some_and(|it| it.channel.is_none()) {
        core.end_wait_in(topology, WaitEnd::Interrupted);
    }
    lifecycle::end_locally(core, index, LostReason::Closed);
}

fn end_reviews(core: &mut Core, index: ConnectionIx) {
    let Some(connection) = core.table.get(index) else { return };
    if let Some(drain) = &connection.subscription.drain {
        core.ends.streams.remove(connection, drain.review_at);
    }
}

fn schedule_review(core: &mut Core, index: ConnectionIx, at: WatchTime) {
    let Some(connection) = core.table.get_mut(index).filter(|it| !it.awaits_sweep()) else { return };
    let Some(drain) = &mut connection.subscription.drain else { return };
    let before = std::mem::replace(&mut drain.review_at, at);
    core.ends.streams.remove(connection, before);
    core.ends.streams.insert(connection, at);
}

/// Ends the present stage of a stream if that is possible, and returns the next one.
fn advance(core: &mut Core, index: ConnectionIx, now: WatchTime) -> Option<DrainStage> {
    let socket = socket_of(core, index)?;
    let may_cancel = !calls_need_feed(core, index);
    let holds_back = holds_publisher_back(core, index);
    // Only a ready publisher has shown whether it has markers. One that has disconnected stays in its stage, even in
    // `Delivering`: it is read until its connection ends, and `note_end` then judges the stream.
    let connection = core.table.get_mut(index).filter(|it| it.is_live())?;
    let Connection { account, topology, .. } = *connection;
    let has_backlog = core.rotation.has_held(account) || connection.has_latest();
    let drain = connection.subscription.drain.as_mut()?;
    // Silence proves nothing while records wait for the host, because they can have stopped the reading. Nor does it
    // while a large record is still arriving.
    let seems_quiet =
        now >= drain.quiet_since.plus(QUIET) && !has_backlog && !core.io.is_within_record(socket);
    let is_due = match drain.stage {
        DrainStage::ReadingAhead { .. } if holds_back && may_cancel => {
            return cancel(core, index, socket);
        }
        DrainStage::ReadingAhead { until } => may_cancel && (seems_quiet || now >= until),
        DrainStage::AwaitingQuiet => seems_quiet,
        DrainStage::Delivering => return (!has_backlog).then_some(DrainStage::Done),
        // Only `handle_marker` ends the wait for a marker.
        DrainStage::AwaitingMarker | DrainStage::Done => return None,
    };
    if !is_due {
        drain.watermark = None;
        return None;
    }
    // Records may lie unread in the socket. So a timed stage ends only after a final read of all that had arrived when
    // its end became due. The watermark keeps later input from prolonging that read.
    if !core.rotation.has_read(account, &mut drain.watermark) {
        return None;
    }
    if drain.stage == DrainStage::AwaitingQuiet {
        core.end_wait_in(topology, WaitEnd::Quiet);
        Some(DrainStage::Done)
    } else {
        cancel(core, index, socket)
    }
}

/// Cancels the host's filters at one publisher. Returns the stage that waits for the end of its stream.
fn cancel(core: &mut Core, index: ConnectionIx, socket: SocketId) -> Option<DrainStage> {
    let is_own_drain = own_drain_of(core, index).is_some();
    let connection = core.table.get_mut(index)?;
    let state = core.topologies.subscribing(connection.topology)?;
    let subscription = &mut connection.subscription;
    // `last_change` is set only if the publisher has markers.
    subscription.last_change = subscription.last_change.map(ChangeId::next);
    // Within a change, a cancel leaves the retained records that are still due. A classic publisher cannot show whether
    // it knows changes, and an older one takes the change for one more filter. So the beacon's filter makes room for it
    // under `filters_max`, until the first of the host's filters has gone.
    let is_classic = state.channel.is_none() && !state.filters.is_empty();
    let change = subscription.last_change.or(is_classic.then_some(ChangeId::FIRST));
    let makes_room = is_classic && !subscription.lacks_beacon_filter;
    if makes_room {
        core.io.remove_filter(socket, &RESERVED_TOPIC);
    }
    if let Some(change) = change {
        catching_up::begin_change(&mut core.io, socket, change);
    }
    for (position, filter) in state.filters.iter().enumerate() {
        core.io.remove_filter(socket, filter);
        if makes_room && position == 0 {
            core.io.add_filter(socket, &RESERVED_TOPIC);
        }
    }
    if let Some(change) = change {
        catching_up::end_change(&mut core.io, socket, change);
    }
    if subscription.has_markers() {
        return Some(DrainStage::AwaitingMarker);
    }
    // `Event::Drained` must follow the records that cross the cancel.
    if let Some(drain) = subscription.drain.as_mut().filter(|_| is_own_drain) {
        drain.quiet_since = core.watch.moment().watched;
    }
    Some(DrainStage::AwaitingQuiet)
}

/// Restarts the quiet time of a stream at a frame with records. Beacons and counts do not restart it, because they keep
/// coming after the cancel.
#[cold]
pub(super) fn note_frame(drain: &mut StreamDrain, topic: &[u8], now: WatchTime) {
    if topic != RESERVED_TOPIC && topic != STATUS_TOPIC {
        drain.quiet_since = now;
        // `ReadingAhead` keeps its watermark, or a live feed would postpone the cancel for ever.
        if drain.stage == DrainStage::AwaitingQuiet {
            drain.watermark = None;
        }
    }
}

/// Ends a stream at the marker for its cancel. A connection's first marker only shows that its publisher has markers.
#[cold]
pub(super) fn handle_marker(core: &mut Core, index: ConnectionIx, marker: Marker) {
    let Some(Connection { subscription, source, topology, run, id, .. }) = core.table.get_mut(index) else {
        return;
    };
    // The first marker must come before the publisher is ready. A later one may be another subscriber's, which a proxy
    // has passed on, and the drain would then wait for a marker that never comes.
    if source.is_none() {
        subscription.last_change = Some(ChangeId::FIRST);
    }
    let Some(drain) = &mut subscription.drain else { return };
    let is_awaited =
        drain.stage == DrainStage::AwaitingMarker && subscription.last_change == Some(marker.change);
    if !is_awaited {
        return;
    }
    drain.stage = DrainStage::Delivering;
    // Later counts include records from after the cancel, so they are ignored. No `Gap` will thus report the
    // publisher's latest drops. Nor will one report what this connection has skipped while another led to the same
    // publisher (`lacks_counts`), or what an earlier drain has skipped, unless counts or records have shown that since.
    let topics =
        core.topologies.subscribing(*topology).zip(*run).and_then(|(it, run)| it.topics_on(run, *id));
    let is_resuming = subscription.progress.as_ref().is_some_and(|it| it.is_resuming);
    let has_unchecked = topics.is_some_and(|it| is_resuming || it.has_unchecked());
    let has_loss = marker.has_loss || subscription.lacks_counts || has_unchecked;
    let topology = *topology;
    schedule_review(core, index, core.watch.moment().watched);
    core.end_wait_in(topology, WaitEnd::Marker { has_loss });
}

/// Reports how far the stream of a ready publisher had come at the end of its connection.
pub(super) fn note_end(core: &mut Core, index: ConnectionIx, reason: LostReason) {
    let Some(connection) = core.table.get(index) else { return };
    let subscription = &connection.subscription;
    // A connection that is half-closed stays in `Delivering` while its last records reach the host.
    let has_backlog = core.rotation.has_held(connection.account) || connection.has_latest();
    let stream = if subscription.is_delivered() || subscription.has_ended() && !has_backlog {
        StreamPosition::Delivered
    } else if subscription.is_cancelled() {
        StreamPosition::Cancelled
    } else if connection.run.is_some() {
        StreamPosition::LiveNumbered
    } else {
        StreamPosition::LiveClassic
    };
    core.end_wait_in(connection.topology, WaitEnd::Publisher { reason, stream });
}

fn socket_of(core: &Core, index: ConnectionIx) -> Option<SocketId> {
    core.table.socket(core.table.get(index)?.socket).map(|entry| entry.id)
}
