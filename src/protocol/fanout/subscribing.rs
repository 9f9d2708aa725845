//! Passes each frame of a publisher to the connection's feed (`fanout/feed.rs`), and does what follows for the connection: it becomes
//! ready, has shown a sign of life, or ends. `turn/published.rs` reads the frames, and delivers their records.

use std::sync::Arc;

use super::feeds::{count_gap, learn_format, with_feed};
use super::{draining, standby, undelivered};
use crate::fanout::{
    Batch, Fault, Feed, Frame, FrameKind, Place, PublisherInfo, Record, Settings, Step, sure,
};
use crate::io::{Inbound, Received, Records};
use crate::protocol::lifecycle;
use crate::protocol::transfer::pressure;
use crate::state::Core;
use crate::state::connection::Connection;
use crate::state::connection::ending::End;
use crate::state::connection::phase::Phase;
use crate::state::ids::{ConnectionIx, TopologyIx};
use crate::state::peer::{Failure, LostReason};
use crate::wire::agreement::Numbering;
use crate::wire::numbered::{self, Content, ENVELOPE_BYTES_MAX};
use crate::wire::{HostState, RejectReason};

/// Returns the largest frame that a subscriber's socket accepts, or 0 for no limit. At a larger frame, libzmq ends the
/// connection without a reason. So this is twice the host's limit on records: one that is slightly too large still
/// reaches [`handle_frame`], which reports the reason. A full envelope of small records must fit in any case.
pub(crate) fn frame_bytes_max(&Settings { bytes_max, numbering, .. }: &Settings) -> u32 {
    let envelope_bytes = if bytes_max > 0 && numbering != Numbering::Off { ENVELOPE_BYTES_MAX } else { 0 };
    u32::try_from(bytes_max.saturating_mul(2).max(envelope_bytes)).unwrap_or(u32::MAX)
}

/// Gives a connection that was just dialled its feed, if it is a subscriber's.
pub(crate) fn open(core: &mut Core, index: ConnectionIx, greets: bool) {
    let Some(connection) = sure(core.table.get_mut(index)) else { return };
    let Some(subscriber) = core.topologies.subscribing(connection.topology) else { return };
    connection.feed =
        Some(Box::new(Feed::new(subscriber.new_path(connection.id.key()), subscriber.settings())));
    let topology = connection.topology;
    let has_own_drain = draining::has_own_drain(core, topology);
    with_feed(core, index, |feed, cx| feed.open(cx, greets, has_own_drain));
    // The subscriber may be paused or draining already.
    pressure::follow(core, index);
    draining::follow(core, index);
}

/// What a frame has for the host.
#[derive(Clone, Copy)]
pub(crate) enum Published {
    /// The one record of a classic frame.
    Record,
    Envelope(Batch),
}

/// Handles one frame of a publisher. Returns its records for the host, which the caller must deliver or report.
pub(crate) fn handle_frame(
    core: &mut Core,
    index: ConnectionIx,
    received: &Received<'_>,
) -> Option<Published> {
    let moment = core.watch.moment();
    let connection = sure(core.table.get_mut(index))?;
    connection.note_record(moment.now);
    if connection.awaits_sweep() {
        undelivered::drop_late_frame(core, index, received);
        return None;
    }
    let (phase, check) = (connection.phase(), connection.check);
    if !connection.feed_is(Feed::was_heard) {
        learn_format(core, index);
    }
    let Received { head: topic, parts, bytes, is_truncated } = *received;
    let frame = Frame { topic, first_part: parts.get(0), parts: parts.len(), bytes, is_truncated };
    let kind = with_feed(core, index, |feed, cx| feed.on_frame(cx, frame))?
        .map_err(|fault| refuse(core, index, fault))
        .ok()?;
    // The first marker comes before the publisher has the filters, so it must not make the publisher ready.
    let is_marker = matches!(kind, FrameKind::Envelope(Content::Marker(_)));
    match (phase, check) {
        (Phase::Ready, Some(key)) => core.liveness.heard(key, &moment),
        // The transport has ended already. So the dial fails now, unless more frames are unread.
        (Phase::AwaitingRecord, _) if is_marker => lifecycle::transport_lost(core, index),
        (Phase::Dialling | Phase::HelloSent | Phase::AwaitingRecord, _) if !is_marker => {
            make_ready(core, index);
        }
        _ => {}
    }
    match kind {
        FrameKind::Envelope(content) => handle_envelope(core, index, topic, content).map(Published::Envelope),
        FrameKind::Beacon => None,
        FrameKind::Record => Some(Published::Record),
    }
}

/// Ends a connection for an invalid frame.
#[cold]
fn refuse(core: &mut Core, index: ConnectionIx, fault: Fault) {
    let failure = match fault {
        Fault::Malformed => Failure::Protocol,
        Fault::NotNumbered => Failure::NotNumbered,
        Fault::Numbered => Failure::Numbered,
        Fault::OtherChannel => Failure::Unexpected(RejectReason::ChannelMismatch),
    };
    // Before the publisher is ready, the wrong channel or kind of channel is a mistake of configuration.
    let was_ready = sure(core.table.get(index)).is_some_and(Connection::may_deliver);
    core.stats.counters.protocol_errors += u64::from(fault == Fault::Malformed || was_ready);
    lifecycle::end_as(core, index, LostReason::Protocol, failure);
}

#[cold]
fn make_ready(core: &mut Core, index: ConnectionIx) {
    lifecycle::publisher_ready(core, index);
    let Some((_, socket)) = sure(core.table.with_socket(index)) else { return };
    let is_proxy = core.io.has_xpub_peer(socket);
    with_feed(core, index, |feed, cx| feed.begin_catch_up(cx, is_proxy));
}

/// Passes a valid envelope of the topic `name` to the feed. Returns its records, unless they are duplicates or a standby's.
#[inline(never)]
pub(super) fn handle_envelope(
    core: &mut Core,
    index: ConnectionIx,
    name: &[u8],
    content: Content<'_>,
) -> Option<Batch> {
    loop {
        match with_feed(core, index, |feed, cx| feed.on_envelope(cx, name, content))? {
            Step::Deliver(batch) => return Some(batch),
            Step::Nothing => {}
            Step::Elect if standby::elect(core, index)? => continue,
            Step::Elect if standby::wait_if_ahead(core, index, content).is_some() => {}
            // A standby ignores the envelope, but the active connection may have caught up meanwhile.
            Step::Elect => {
                with_feed(core, index, |feed, cx| feed.note_ignored(cx, content));
                standby::report_caught_up(core, index);
            }
            Step::ReportCaughtUp => standby::report_caught_up(core, index),
            // Records that wait under `keep_latest` must reach the host before `PublisherLost`.
            Step::Stop
                if sure(core.table.get(index)).is_some_and(|it| it.has_latest() && it.may_deliver()) =>
            {
                lifecycle::half_close(core, index, LostReason::Orderly);
            }
            Step::Stop => lifecycle::end(core, index, End::Lost(LostReason::Orderly)),
        }
        return None;
    }
}

/// Handles a frame, and opens its envelope so that the records can be walked. Returns how many records it has for the host.
pub(crate) fn open_frame(core: &mut Core, index: ConnectionIx, frame: &mut Inbound) -> u32 {
    match handle_frame(core, index, &frame.content()) {
        Some(Published::Envelope(batch)) => {
            frame.open_envelope(numbered::RECORDS_AT, batch);
            batch.records
        }
        Some(Published::Record) => 1,
        None => 0,
    }
}

/// Returns the publisher of a record in `frame` if the host should get that record, and otherwise counts the record as
/// discarded.
///
/// The publisher has filtered already, but that is not enough. A filter may have been removed since, and the beacon's
/// filter also matches longer topics that begin with the same bytes.
///
/// A handler can end the connection, so the publisher is lent from a clone in `kept`. Counting references takes atomic
/// operations, so further records of the same connection reuse it. A connection never changes its publisher.
#[inline]
pub(crate) fn source_if_wanted<'a>(
    core: &mut Core,
    index: ConnectionIx,
    frame: &Received<'_>,
    kept: &'a mut Option<Arc<PublisherInfo>>,
) -> Option<&'a PublisherInfo> {
    let connection = sure(core.table.get(index))?;
    if !connection.may_deliver() {
        with_feed(core, index, |feed, cx| feed.on_dropped(cx, (frame.head, frame.topic_index()), 1));
    } else if sure(core.topologies.subscribing(connection.topology))?.filters().fit(frame.head) {
        let source = connection.source()?;
        debug_assert!(kept.as_ref().is_none_or(|kept| Arc::ptr_eq(kept, source)));
        return Some(kept.get_or_insert_with(|| source.clone()));
    } else {
        core.stats.counters.unsubscribed += 1;
    }
    None
}

/// Counts the delivery of held records as a sign of life. The socket is not read meanwhile, so a slow handler could
/// otherwise get a healthy publisher declared dead.
pub(crate) fn note_held_records(core: &mut Core, index: ConnectionIx) {
    let moment = core.watch.moment();
    let Some(connection) = sure(core.table.get_mut(index)) else { return };
    connection.note_record(moment.now);
    if let Some(key) = connection.check {
        core.liveness.heard(key, &moment);
    }
}

/// Keeps the last of the `records` in the frame that was just `read` as the newest of its topic. The earlier ones count as skipped.
pub(crate) fn keep_latest(core: &mut Core, index: ConnectionIx, read: &mut Records, records: u32) {
    let Some(&mut Connection { topology, ref mut feed, .. }) = sure(core.table.get_mut(index)) else {
        return;
    };
    if records > 1 {
        let mut walk = read.inbound.walk();
        while walk.go_on() {}
        read.inbound.keep(walk.rest());
    }
    let Received { head: topic, bytes, .. } = read.inbound.content();
    if !sure(core.topologies.subscribing(topology)).is_some_and(|it| it.filters().fit(topic)) {
        core.stats.counters.unsubscribed += u64::from(records);
        return;
    }
    let Some(conflation) = sure(feed.as_mut().and_then(|feed| feed.conflation())) else { return };
    let is_copy_of = |older: &Inbound| read.inbound.has_number_of(older);
    let (place, skipped) = conflation.add(topic, (records, bytes), is_copy_of, core.watch.moment().now);
    match place {
        Place::Older(older) => read.exchange(older, core.io.pool()),
        Place::Vacant(slot) => *slot = read.take(core.io.pool()),
        Place::None => {}
    }
    count_skipped(core, topology, skipped);
}

/// Counts records that the host has replaced in a queue of its own, and reports them as a gap if their connection is numbered.
pub(crate) fn note_skipped(core: &mut Core, publisher: &PublisherInfo, topic: &[u8], records: u64) {
    let Some(topology) = core.topologies.subscriber(&publisher.channel).filter(|_| records > 0) else {
        return;
    };
    count_skipped(core, topology, records);
    let is_gap = publisher.reports_gaps()
        && sure(core.topologies.subscribing(topology)).is_some_and(|it| it.filters().fit(topic));
    if is_gap && core.host.state != HostState::Stopped {
        let event = count_gap(core, topology, Arc::new(publisher.clone()), (topic.into(), records));
        core.emit(event);
    }
}

pub(crate) fn count_skipped(core: &mut Core, topology: TopologyIx, records: u64) {
    let totals = &mut core.topologies.get_mut(topology).totals;
    totals.skipped_records = totals.skipped_records.saturating_add(records);
    core.stats.counters.published_skipped = core.stats.counters.published_skipped.saturating_add(records);
}
