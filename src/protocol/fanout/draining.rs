//! The drain of a subscriber: it stops each publisher's stream, and then reads that stream to its end.
//!
//! Each connection passes the stages of [`DrainStage`]:
//!
//! 1. The engine reads the backlog into memory, until the stream is quiet or 700 ms have passed. A cancel could destroy what is
//!    not read yet. The kernel of a publisher that has closed answers it with a reset, and a publisher without markers ends its
//!    replay of retained records. Neither can tell the subscriber beforehand.
//! 2. The engine cancels the host's filters on the wire. They stay in force here, or the backlog would be discarded. The beacon's
//!    filter stays at both ends, or the publisher would be declared dead.
//! 3. A numbered publisher on the direct transport acknowledges the cancel with a marker, behind all that it had queued. That end
//!    is exact at any pace and round trip. Any other stream has ended after 200 ms without a record.
//!
//! If the drain's deadline or the end of the connection cuts this short, the drain is incomplete.

use std::time::Duration;

use super::catching_up;
use crate::clock::WatchTime;
use crate::io::SocketId;
use crate::protocol::last_call::{QUIET, REVIEW_INTERVAL};
use crate::state::Core;
use crate::state::connection::Connection;
use crate::state::connection::ending::End;
use crate::state::connection::subscription::{DrainStage, StreamDrain};
use crate::state::ids::{ConnectionIx, TopologyIx};
use crate::state::peer::LostReason;
use crate::state::schedule::{DueReason, Need};
use crate::state::topology::TopologyEnd;
use crate::wire::RESERVED_TOPIC;
use crate::wire::numbered::{ChangeId, Marker, STATUS_TOPIC};

/// How long the filters of a busy stream stay in force. A kernel holds up to 4 MiB for a closed socket, which takes half of this
/// time at 100 Mbit/s. With more, a drain beside a live feed would take over a second.
const READ_AHEAD_TIME_MAX: Duration = Duration::from_millis(700);

/// Returns the subscribers whose drain has not begun.
pub(crate) fn undrained(core: &Core) -> impl Iterator<Item = TopologyIx> {
    core.topologies.iter().filter_map(|(index, topology)| {
        matches!(&topology.end, TopologyEnd::Subscriber(state) if state.drain.is_none()).then_some(index)
    })
}

/// Begins the drain of all subscribers. The scan brings it to their connections.
pub(crate) fn begin(core: &mut Core) {
    for index in undrained(core).collect::<Vec<_>>() {
        if let Some(state) = core.topologies.subscribing(index) {
            state.drain = Some(core.ends.scan.begin(core.table.end()));
        }
    }
}

/// Takes back the drain of a topology, if it is a subscriber.
pub(crate) fn take_back(core: &mut Core, index: TopologyIx) {
    if core.topologies.subscribing(index).and_then(|state| state.drain.take()).is_some() {
        core.ends.scan.begin(core.table.end());
    }
}

/// Returns whether a topology is a subscriber that may still get records from before its drain.
pub(crate) fn awaits_any(core: &Core, index: TopologyIx) -> bool {
    let TopologyEnd::Subscriber(state) = &core.topologies.get(index).end else { return false };
    let has_begun = state.drain.is_some_and(|scanned| core.ends.scan.has_reached(scanned));
    let mut streams = core.ends.streams.of(index).filter_map(|id| core.table.find(id));
    // A publisher that has sent nothing yet may not exist at all.
    let has_sent = |it: &Connection| {
        it.source.is_some() || it.subscription.has_markers() || !core.rotation.is_empty(it.account)
    };
    !has_begun || streams.any(has_sent)
}

/// Begins or takes back the drain of a connection, as its subscriber demands. Returns whether that has changed anything.
pub(crate) fn follow(core: &mut Core, index: ConnectionIx) -> bool {
    let Some(connection) = core.table.get(index).filter(|it| !it.awaits_sweep()) else { return false };
    let Some(state) = core.topologies.subscribing(connection.topology) else { return false };
    match (state.drain.is_some(), connection.subscription.drain.is_some()) {
        (true, false) => begin_stream(core, index),
        (false, true) => resume_stream(core, index),
        _ => return false,
    }
    true
}

fn begin_stream(core: &mut Core, index: ConnectionIx) {
    let now = core.watched_now();
    let until = now.plus(read_ahead_time(core));
    let review_at = now.plus(QUIET);
    let Some(connection) = core.table.get_mut(index) else { return };
    connection.subscription.drain = Some(Box::new(StreamDrain {
        stage: DrainStage::ReadingAhead { until },
        review_at,
        watermark: None,
        quiet_since: now,
    }));
    core.ends.streams.insert(connection, review_at);
    // A subscriber that keeps the latest reads all its input before it delivers anyway.
    core.rotation.set_read_ahead(connection.account, connection.latest.is_none());
}

/// Returns how long a busy stream keeps its filters. Most of a short deadline is left for the backlog and the close.
fn read_ahead_time(core: &Core) -> Duration {
    let time_left = core.host.leaving.map_or(Duration::ZERO, |it| it.until.since(core.watch.moment().now));
    (time_left / 4).clamp(QUIET, READ_AHEAD_TIME_MAX)
}

fn resume_stream(core: &mut Core, index: ConnectionIx) {
    let socket = socket_of(core, index);
    let Some(connection) = core.table.get_mut(index) else { return };
    let was_cancelled = connection.subscription.is_cancelled();
    if let Some(key) = connection.check.filter(|_| connection.is_silenced()) {
        core.liveness.heard(key, &core.watch.moment());
    }
    let Some(drain) = connection.subscription.drain.take() else { return };
    core.ends.streams.remove(connection, drain.review_at);
    core.rotation.set_read_ahead(connection.account, false);
    if let (true, Some(socket), Some(state)) =
        (was_cancelled, socket, core.topologies.subscribing(connection.topology))
    {
        for filter in state.filters.iter() {
            core.io.filter(socket, filter, true);
        }
        catching_up::ask_again(core, index);
    }
}

/// Returns when the next stream needs a review.
pub(crate) fn need(core: &Core) -> Need {
    let at = core.ends.streams.earliest().map(|at| core.watch.moment().watches(at));
    Need::timer(DueReason::Watch, at).rechecked_if(at.is_some())
}

/// Reviews one stream whose time has come.
pub(crate) fn step(core: &mut Core) {
    let now = core.watch.moment().watched;
    let Some(id) = core.ends.streams.due(now) else { return };
    let index = id.index();
    while let Some(stage) = advance(core, index, now) {
        if let Some(drain) = core.table.get_mut(index).and_then(|it| it.subscription.drain.as_mut()) {
            drain.stage = stage;
            drain.watermark = None;
        }
    }
    schedule_review(core, index, now.plus(REVIEW_INTERVAL));
}

/// Sets the next review of a stream, unless it is done.
fn schedule_review(core: &mut Core, index: ConnectionIx, at: WatchTime) {
    let Some(connection) = core.table.get_mut(index).filter(|it| !it.awaits_sweep()) else { return };
    let Some(drain) = &mut connection.subscription.drain else { return };
    let is_done = drain.stage == DrainStage::Done;
    let before = std::mem::replace(&mut drain.review_at, at);
    core.ends.streams.remove(connection, before);
    if !is_done {
        core.ends.streams.insert(connection, at);
    }
}

/// Ends the present stage of a stream if that is possible, and returns the next one.
fn advance(core: &mut Core, index: ConnectionIx, now: WatchTime) -> Option<DrainStage> {
    let socket = socket_of(core, index)?;
    // Only a ready publisher has shown whether it has markers. One that has disconnected is read until its connection ends.
    let connection = core.table.get_mut(index).filter(|it| it.is_live())?;
    let account = connection.account;
    let has_backlog = core.rotation.has_held(account) || connection.has_latest();
    let drain = connection.subscription.drain.as_mut()?;
    let seems_quiet =
        now >= drain.quiet_since.plus(QUIET) && !has_backlog && !core.io.is_within_record(socket);
    // A stage ends only when the engine has read what had arrived at the moment at which that end became due.
    let mut has_ended = |is_due: bool| {
        if !is_due {
            drain.watermark = None;
        }
        is_due && core.rotation.has_read(account, &mut drain.watermark)
    };
    match drain.stage {
        DrainStage::ReadingAhead { until } if has_ended(seems_quiet || now >= until) => {
            cancel(core, index, socket)
        }
        DrainStage::AwaitingQuiet => has_ended(seems_quiet).then_some(DrainStage::Done),
        DrainStage::Delivering if !has_backlog => Some(DrainStage::Done),
        _ => None,
    }
}

/// Cancels the host's filters at one publisher. Returns the stage that waits for the end of its stream.
fn cancel(core: &mut Core, index: ConnectionIx, socket: SocketId) -> Option<DrainStage> {
    let connection = core.table.get_mut(index)?;
    let subscription = &mut connection.subscription;
    subscription.last_change = subscription.last_change.map(ChangeId::next);
    if let Some(change) = subscription.last_change {
        core.io.filter(socket, &change.filter(), true);
    }
    for filter in core.topologies.subscribing(connection.topology)?.filters.iter() {
        core.io.filter(socket, filter, false);
    }
    if let Some(change) = subscription.last_change {
        core.io.filter(socket, &change.filter(), false);
        return Some(DrainStage::AwaitingMarker);
    }
    Some(DrainStage::AwaitingQuiet)
}

/// Notes a frame of a stream that is being drained.
#[cold]
pub(super) fn note_frame(drain: &mut StreamDrain, topic: &[u8], now: WatchTime) {
    if topic != RESERVED_TOPIC && topic != STATUS_TOPIC {
        drain.quiet_since = now;
        if drain.stage == DrainStage::AwaitingQuiet {
            drain.watermark = None;
        }
    }
}

/// Handles a marker. The first one of a connection only shows that its publisher has markers.
#[cold]
pub(super) fn handle_marker(core: &mut Core, index: ConnectionIx, marker: Marker) {
    let Some(Connection { subscription, source, .. }) = core.table.get_mut(index) else { return };
    // A marker that comes only after records is another subscriber's, which a proxy has passed on.
    if source.is_none() {
        subscription.last_change = Some(ChangeId::FIRST);
    }
    let is_awaited = subscription.last_change == Some(marker.change);
    let Some(drain) =
        subscription.drain.as_mut().filter(|it| is_awaited && it.stage == DrainStage::AwaitingMarker)
    else {
        return;
    };
    drain.stage = DrainStage::Delivering;
    let has_loss = marker.has_loss || subscription.lacks_counts;
    schedule_review(core, index, core.watch.moment().watched);
    if has_loss {
        core.note_cut();
    }
}

/// Notes the end of a ready publisher's connection. The drain is incomplete if that has cut the stream short.
pub(super) fn note_end(core: &mut Core, index: ConnectionIx, end: End) {
    let Some(connection) = core.table.get(index) else { return };
    let subscription = &connection.subscription;
    let is_complete = match end {
        _ if subscription.drain.as_ref().is_some_and(|it| it.stage == DrainStage::Done) => true,
        End::Lost(LostReason::Orderly) => true,
        // A classic publisher has no other way to close. But after the cancel, this may be a reset that the cancel has caused.
        End::Lost(LostReason::Transport) => connection.run.is_none() && !subscription.is_cancelled(),
        _ => false,
    };
    if !is_complete {
        core.note_cut();
    }
}

fn socket_of(core: &Core, index: ConnectionIx) -> Option<SocketId> {
    core.table.socket(core.table.get(index)?.socket).map(|entry| entry.id)
}
