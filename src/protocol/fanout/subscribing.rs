//! What a subscriber does with each frame of a publisher: validation, readiness, filters, and the detection of gaps.
//! `turn/published.rs` reads the frames, and delivers their records.
//!
//! Fanout has no handshake beyond ZeroMQ's. A publisher is ready at its first valid frame, and each later one is a sign
//! of life. An invalid frame ends the connection.
//!
//! On a numbered channel, each frame but the beacon is an *envelope*. It names the publisher's *run*, a random id of
//! its registration. Most envelopes have records of one topic with their sequence numbers, or the *counts* of records
//! that the topics have had. If a topic's last record was number 7, then record 10 shows a gap of two, and so does a
//! count of 9. On the direct transport, a publisher also names each topic that it drops (`fanout/names.rs`).
//!
//! Each new record that matches a filter must be delivered or reported in an `Event::Gap`. The expected number advances
//! when an envelope is handled, which is before its delivery. So no later number reveals a record that is discarded
//! here, and each such path reports the gap itself:
//!
//! * [`take_latest`] for records that newer ones have replaced under `keep_latest`;
//! * [`report_dropped`] for records whose connection ends before their delivery.
//!
//! The fields of a `Connection` tell how far it has come: `source` is set once the publisher is ready, and `run` once
//! it has sent an envelope. `Subscribing::channel` is set if the subscriber is numbered.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{catching_up, draining, standby};
use crate::io::{Inbound, Reading, Received, Records, SocketId};
use crate::protocol::transfer::pressure;
use crate::protocol::{hints, lifecycle};
use crate::rotation::AccountKey;
use crate::state::Core;
use crate::state::connection::Connection;
use crate::state::connection::ending::End;
use crate::state::connection::latest::{Latest, Waiting};
use crate::state::connection::phase::Phase;
use crate::state::events::HostEvent;
use crate::state::ids::{ConnectionIx, TopologyIx};
use crate::state::outcome::WaitEnd;
use crate::state::peer::{Failure, LostReason, PublisherInfo};
use crate::state::table::Table;
use crate::state::topology::Topology;
use crate::state::topology::TopologyEnd;
use crate::state::topology::gaps::{Gap, Novelty};
use crate::wire::RejectReason;
use crate::wire::numbered::{self, Content, ENVELOPE_BYTES_MAX, EnvelopeError, STATUS_TOPIC};
use crate::wire::{FanoutRecord, HostState, RESERVED_TOPIC, classify};

/// The most reads from the socket of an ended connection, whose publisher may go on sending. With more, the step that
/// sweeps the connection could take longer. With fewer, its last gaps would leave out more of a long backlog.
const FINAL_READS_MAX: usize = 4_096;

/// Returns the largest frame that a subscriber's socket accepts, or 0 for no limit. At a larger frame, libzmq ends the
/// connection without a reason. So this is twice the host's limit on records: one that is slightly too large still
/// reaches [`handle_frame`], which reports the reason. A full envelope of small records must fit in any case.
pub(crate) fn frame_bytes_max(topology: &Topology) -> u32 {
    let has_envelopes = topology.bytes_max > 0
        && matches!(&topology.end, TopologyEnd::Subscriber(state) if state.channel.is_some());
    topology.bytes_max.saturating_mul(2).max(if has_envelopes { ENVELOPE_BYTES_MAX as u32 } else { 0 })
}

/// Subscribes a fresh socket to the application's filters, and then to the beacon's topic. Because of this
/// order, a beacon proves that the publisher knows every filter. An application record proves only that the
/// publisher knows one filter.
///
/// An XPUB that greets each subscription under its topic would answer the beacon's filter with a malformed beacon. Once that has
/// happened, a classic subscriber of all topics leaves the filter out. It does not do so from the start, because a wakeful publisher
/// would take it for a plain SUB, and not cap TCP's retransmissions.
pub(crate) fn open(core: &mut Core, index: ConnectionIx) {
    let greets =
        core.table.get(index).and_then(Connection::intent).is_some_and(|it| core.table.intent(it).greets);
    let Some(connection) = core.table.get_mut(index) else { return };
    let TopologyEnd::Subscriber(state) = &mut core.topologies.get_mut(connection.topology).end else {
        return;
    };
    connection.serial = state.next_serial();
    connection.latest = state.latest_frames.map(|frames| Box::new(Latest::new(frames)));
    let Connection { socket, topology, .. } = *connection;
    if state.channel.is_some() {
        catching_up::join(core, index);
    }
    let Some(socket) = core.table.socket(socket) else { return };
    let wants_records = !draining::has_own_drain(core, topology);
    let Some(state) = core.topologies.subscribing(topology) else { return };
    for filter in state.filters.iter().filter(|_| wants_records) {
        core.io.add_filter(socket.id, filter);
    }
    if !(greets && wants_records && state.channel.is_none() && state.filters.iter().any(<[u8]>::is_empty)) {
        core.io.add_filter(socket.id, &RESERVED_TOPIC);
    } else if let Some(connection) = core.table.get_mut(index) {
        connection.subscription.lacks_beacon_filter = true;
    }
    if !wants_records {
        draining::open_drained(core, index);
    }
    // The subscriber may be paused or draining already.
    pressure::follow(core, index);
    draining::follow(core, index);
}

/// Sets the beacon's filter if it was left out. Call this at a real beacon, and before the empty filter is removed.
pub(crate) fn restore_beacon_filter(core: &mut Core, index: ConnectionIx, socket: SocketId) {
    if core.table.get_mut(index).is_some_and(|it| std::mem::take(&mut it.subscription.lacks_beacon_filter)) {
        core.io.add_filter(socket, &RESERVED_TOPIC);
    }
}

/// Notes whether a connection's first record under the beacon's topic is a beacon, or else a greeting.
#[cold]
fn note_first_beacon(core: &mut Core, index: ConnectionIx, kind: FanoutRecord) {
    let Some(connection) = core.table.get_mut(index) else { return };
    let (greets, topology) = (kind == FanoutRecord::Malformed, connection.topology);
    connection.has_beacon = !greets;
    let socket = connection.socket;
    if let Some(intent) = connection.intent() {
        core.table.intent_mut(intent).greets = greets;
    }
    if greets {
        hints::note_greeting(core.topologies.get(topology));
    } else if let Some(socket) = core.table.socket(socket).map(|it| it.id) {
        restore_beacon_filter(core, index, socket);
    }
}

/// What a frame has for the host.
pub(crate) enum Published {
    /// The one record of a classic frame.
    Record,
    /// Records of a numbered channel. `last` is the sequence number of the last one. They are new, or a [copy](Novelty::Copy).
    Envelope { records: u32, last: u64, is_copy: bool },
}

/// Handles one frame of a publisher. Returns its records for the host, which the caller must deliver or report.
pub(crate) fn handle_frame(
    core: &mut Core,
    index: ConnectionIx,
    received: &Received<'_>,
) -> Option<Published> {
    let moment = core.watch.moment();
    let connection = core.table.get_mut(index)?;
    connection.note_record(moment.now);
    if connection.awaits_sweep() {
        let records = count_late(core, index, orphaned_run(&core.table, index), received);
        report_dropped(core, index, received.head, records);
        return None;
    }
    if let Some(drain) = &mut connection.subscription.drain {
        draining::note_frame(drain, received.head, moment.watched);
    }
    let bytes_max = core.topologies.get(connection.topology).bytes_max as usize;
    let Received { head, parts, .. } = *received;
    let kind = classify(head, parts.len() + 1, parts.get(0));
    let channel = core.topologies.subscribing(connection.topology)?.channel;
    let connection = if kind == FanoutRecord::Application || connection.has_beacon {
        connection
    } else {
        note_first_beacon(core, index, kind);
        core.table.get_mut(index)?
    };
    let envelope = match validate(received, kind, channel, &mut connection.run, bytes_max) {
        Ok(envelope) => envelope,
        Err(failure) => {
            // Before the publisher is ready, the wrong channel or kind of channel is a mistake of configuration.
            let is_protocol_error = failure == Failure::Protocol || connection.may_deliver();
            core.stats.counters.protocol_errors += u64::from(is_protocol_error);
            lifecycle::end_as(core, index, LostReason::Protocol, failure);
            return None;
        }
    };
    // The first marker comes before the publisher has the filters, so it must not make the publisher ready.
    let is_marker = matches!(envelope, Some(Content::Marker(_)));
    match (connection.phase(), connection.check) {
        (Phase::Ready, Some(key)) => core.liveness.heard(key, &moment),
        // The transport has ended already. So the dial fails now, unless more frames are unread.
        (Phase::AwaitingRecord, _) if is_marker => lifecycle::transport_lost(core, index),
        (Phase::Dialling | Phase::HelloSent | Phase::AwaitingRecord, _) if !is_marker => {
            lifecycle::publisher_ready(core, index);
            catching_up::begin(core, index);
        }
        _ => {}
    }
    if let Some(content) = envelope {
        return handle_envelope(core, index, head, content);
    }
    // Only a classic subscriber gets here with this topic, which suggests that its publisher is numbered.
    if head == STATUS_TOPIC {
        hints::note_numbered_publisher(core, core.table.get(index)?.topology);
    }
    (kind == FanoutRecord::Application).then_some(Published::Record)
}

/// Checks a frame, and returns its content if it is an envelope. `channel` is `None` for a classic subscriber. The
/// first envelope of a connection sets its `run`, and all later ones must name the same.
#[inline]
fn validate<'a>(
    received: &Received<'a>,
    kind: FanoutRecord,
    channel: Option<u32>,
    run: &mut Option<u64>,
    bytes_max: usize,
) -> Result<Option<Content<'a>>, Failure> {
    if kind == FanoutRecord::Malformed || received.is_truncated {
        return Err(Failure::Protocol);
    }
    let Some(channel) = channel else {
        return if received.exceeds(bytes_max) { Err(Failure::Protocol) } else { Ok(None) };
    };
    if kind == FanoutRecord::Beacon {
        // A numbered publisher sends its counts before each beacon, so its run is known by now.
        return if run.is_none() { Err(Failure::NotNumbered) } else { Ok(None) };
    }
    let envelope = match received.parts.get(0) {
        Some(part) if received.parts.len() == 1 => part,
        _ => return Err(Failure::NotNumbered),
    };
    let (source, content) = match numbered::parse(received.head, envelope, bytes_max) {
        Ok(parsed) => parsed,
        Err(EnvelopeError::NotNumbered) => return Err(Failure::NotNumbered),
        Err(EnvelopeError::Malformed) => return Err(Failure::Protocol),
    };
    if source.channel != channel {
        return Err(Failure::Unexpected(RejectReason::ChannelMismatch));
    }
    if *run.get_or_insert(source.run) != source.run {
        return Err(Failure::Protocol);
    }
    Ok(Some(content))
}

/// Handles a frame that was read ahead, and opens its envelope so that the records can be walked. Returns whether the
/// frame has records for the host.
pub(crate) fn open_frame(core: &mut Core, index: ConnectionIx, frame: &mut Inbound) -> bool {
    let published = handle_frame(core, index, &frame.content());
    if let Some(Published::Envelope { records, last, is_copy }) = published {
        frame.open_envelope(numbered::RECORDS_AT, records, last, is_copy);
    }
    published.is_some()
}

/// Acts on a valid envelope of the topic `name`. Compares records and counts with the expected sequence numbers, and
/// reports each gap. Returns the records unless they are duplicates.
fn handle_envelope(
    core: &mut Core,
    index: ConnectionIx,
    name: &[u8],
    content: Content<'_>,
) -> Option<Published> {
    if let Content::Marker(marker) = content {
        draining::handle_marker(core, index, marker);
        catching_up::handle_marker(core, index, marker);
        return None;
    }
    if content == Content::Stopped {
        // Records that wait under `keep_latest` must reach the host before `PublisherLost`.
        if core.table.get(index).is_some_and(|it| it.has_latest() && it.may_deliver()) {
            lifecycle::half_close(core, index, LostReason::Orderly);
        } else {
            lifecycle::end(core, index, End::Lost(LostReason::Orderly));
        }
        return None;
    }
    let Some(run_index) = standby::run_of(core, index) else {
        // A standby ignores the envelope, but checks whether the active connection has caught up meanwhile.
        catching_up::report_if_delivered(core, index);
        return None;
    };
    let Core { table, topologies, events, rotation, .. } = core;
    let connection = table.get(index)?;
    let source = connection.source.as_ref()?;
    let (state, totals) = topologies.get_mut(connection.topology).subscriber_accounts()?;
    let mut report = |(topic, missed): Gap| {
        totals.missed_records = totals.missed_records.saturating_add(missed);
        core.stats.counters.published_missed = core.stats.counters.published_missed.saturating_add(missed);
        events.push(HostEvent::Gap { source: source.clone(), topic, missed });
        // The host must get the gap before the record that follows it.
        rotation.await_event(connection.account, events.last());
    };
    match content {
        Content::Records { topic, first, count } => {
            let last = first + u64::from(count);
            let (novelty, gap) = state.note_records(run_index, topic, name, first..last);
            if let Some(gap) = gap {
                report(gap);
            }
            let envelope = Published::Envelope { records: count, last, is_copy: novelty == Novelty::Copy };
            return (novelty != Novelty::Duplicate).then_some(envelope);
        }
        // After a drain has found the end of the stream, counts include records that the host no longer wants.
        Content::Counts { topic, counts } if !connection.subscription.has_ended() => {
            let counts = counts.chunks_exact(8).map(|bytes| bytes.try_into().map_or(0, u64::from_be_bytes));
            state.runs[run_index].topics.note_counts(topic as usize, counts, report);
            table.get_mut(index)?.subscription.lacks_counts = false;
        }
        Content::Dropped(list) => {
            list.filter_map(|dropped| state.note_dropped_envelope(run_index, dropped)).for_each(report);
        }
        Content::Counts { .. } | Content::Stopped | Content::Marker(_) => {}
    }
    None
}

/// Returns the publisher of a record if the host should get that record, and otherwise counts the record as discarded.
///
/// The publisher has filtered already, but that is not enough. A filter may have been removed since, and the beacon's
/// filter also matches longer topics that begin with the same bytes.
pub(crate) fn source_if_wanted(
    core: &mut Core,
    index: ConnectionIx,
    topic: &[u8],
) -> Option<Arc<PublisherInfo>> {
    let Some(connection) = core.table.get(index).filter(|connection| connection.may_deliver()) else {
        report_dropped(core, index, topic, 1);
        return None;
    };
    let TopologyEnd::Subscriber(state) = &core.topologies.get(connection.topology).end else { return None };
    if state.filters.fit(topic) {
        return connection.source.clone();
    }
    core.stats.counters.unsubscribed += 1;
    None
}

/// Counts the delivery of held records as a sign of life. The socket is not read meanwhile, so a slow handler could
/// otherwise get a healthy publisher declared dead.
pub(crate) fn note_held_records(core: &mut Core, index: ConnectionIx) {
    let moment = core.watch.moment();
    let Some(connection) = core.table.get_mut(index) else { return };
    connection.note_record(moment.now);
    if let Some(key) = connection.check {
        core.liveness.heard(key, &moment);
    }
}

/// Accounts for records that were read, but that the host does not get because their connection has ended. A numbered
/// channel reports them as a gap, and a classic one only counts them.
#[cold]
pub(crate) fn report_dropped(core: &mut Core, index: ConnectionIx, topic: &[u8], records: u32) {
    if records == 0 {
        return;
    }
    want_copy(core, index, topic);
    let Some(Connection { source: Some(source), topology, .. }) = core.table.get(index) else { return };
    let Some((state, _)) = core.topologies.get_mut(*topology).subscriber_accounts() else { return };
    let missed = u64::from(records);
    if !state.filters.fit(topic) {
        core.stats.counters.unsubscribed += missed;
    } else if let Some(gap) = count_gap(core, *topology, source.clone(), (topic.into(), missed)) {
        core.emit(gap);
    } else {
        core.stats.counters.unadmitted += missed;
    }
}

/// Does the same as [`report_dropped`] for the last `records` of an opened or a classic frame.
#[cold]
pub(crate) fn report_dropped_rest(core: &mut Core, index: ConnectionIx, frame: &Inbound, records: u32) {
    let topic = frame.content().head;
    if frame.is_retained_copy() {
        want_copy(core, index, topic);
    } else {
        report_dropped(core, index, topic, records);
    }
}

/// Notes that the host has not got the last record of a topic. After a reconnect, its retained copy is then no duplicate.
fn want_copy(core: &mut Core, index: ConnectionIx, topic: &[u8]) {
    let Some(&Connection { topology, run, .. }) = core.table.get(index) else { return };
    if let Some((state, _)) = core.topologies.get_mut(topology).subscriber_accounts() {
        state.note_dropped(run, topic);
    }
}

/// Prepares a connection's share under `keep_latest`. If the socket has filled while the host was away, its records are
/// stale, and newer ones wait at the publisher. Delivery then waits briefly for those (`state/connection/latest.rs`).
/// libzmq needs no such rule, because its thread has read on meanwhile.
pub(crate) fn begin_latest(core: &mut Core, index: ConnectionIx, socket: SocketId) {
    let is_full = || {
        let Some(stream) = core.io.stream(socket.0) else { return false };
        let unread = stream.watermark() - stream.position();
        unread >= stream.full_bytes() as u64
    };
    if let Some(Connection { latest: Some(latest), subscription, .. }) = core.table.get_mut(index) {
        // A drain does not wait for the end of a backlog, because its deadline could come first.
        let unread = || if subscription.drain.is_some() { None } else { core.io.unread(socket) };
        latest.follow(core.receiving.catch_up, core.rotation.now(), is_full, unread);
        latest.shrink(core.watch.moment().now);
    }
}

/// Notes that a connection under `keep_latest` has read all its input.
pub(crate) fn note_empty_socket(core: &mut Core, index: ConnectionIx) {
    if let Some(latest) = core.table.get_mut(index).and_then(|it| it.latest.as_mut()) {
        latest.forget_backlog();
    }
}

/// Returns whether delivery under `keep_latest` should wait although the socket is empty, because the publisher is
/// still sending the backlog from the host's absence.
pub(crate) fn expects_more(core: &mut Core, index: ConnectionIx, socket: SocketId) -> bool {
    let latest = core.table.get_mut(index).and_then(|it| it.latest.as_mut());
    latest.is_some_and(|it| it.expects_more(core.io.has_input_left(socket), core.rotation.now()))
}

/// Keeps the record that was just `read` as the newest of its topic. Its frame had `records` records, of which the
/// earlier ones count as skipped.
pub(crate) fn keep_latest(core: &mut Core, index: ConnectionIx, read: &mut Records, records: u32) {
    let Some(connection) = core.table.get_mut(index) else { return };
    let Some((state, totals)) = core.topologies.get_mut(connection.topology).subscriber_accounts() else {
        return;
    };
    let topic = read.inbound.content().head;
    if !state.filters.fit(topic) {
        core.stats.counters.unsubscribed += u64::from(records);
        return;
    }
    let Some(latest) = &mut connection.latest else { return };
    let skipped = latest.add(read, records, core.watch.moment().now, core.io.pool());
    totals.skipped_records += skipped;
    core.stats.counters.published_skipped += skipped;
}

/// Takes the next record that waits under `keep_latest`, and reports those that it has replaced as a gap.
pub(crate) fn take_latest(core: &mut Core, index: ConnectionIx) -> Option<Inbound> {
    let Waiting { record, skipped, .. } = core.table.get_mut(index)?.latest.as_mut()?.next()?;
    if skipped > 0 {
        if let Some(gap) = gap_of_skipped(core, index, record.content().head, skipped) {
            core.explain(index, gap);
        }
    }
    Some(record)
}

/// Counts skipped records as a gap and returns its event, if the channel is numbered.
fn gap_of_skipped(core: &mut Core, index: ConnectionIx, topic: &[u8], skipped: u64) -> Option<HostEvent> {
    let Connection { topology, run, source, .. } = core.table.get(index)?;
    let (state, _) = core.topologies.get_mut(*topology).subscriber_accounts()?;
    let topic = state.shared_name((*run)?, topic);
    count_gap(core, *topology, source.clone()?, (topic, skipped))
}

/// Counts records that the host has replaced in a queue of its own, and reports them as a gap on a numbered channel.
pub(crate) fn note_skipped(core: &mut Core, publisher: &PublisherInfo, topic: &[u8], records: u64) {
    if records == 0 {
        return;
    }
    let Some(index) = core.topologies.subscriber(&publisher.channel) else { return };
    let Some((state, totals)) = core.topologies.get_mut(index).subscriber_accounts() else { return };
    totals.skipped_records = totals.skipped_records.saturating_add(records);
    core.stats.counters.published_skipped = core.stats.counters.published_skipped.saturating_add(records);
    if state.channel.is_some() && core.host.state != HostState::Stopped {
        if let Some(gap) = count_gap(core, index, Arc::new(publisher.clone()), (topic.into(), records)) {
            core.emit(gap);
        }
    }
}

/// Counts records as a gap and returns its event, if the channel is numbered and the host still wants their topic.
fn count_gap(
    core: &mut Core,
    topology: TopologyIx,
    source: Arc<PublisherInfo>,
    (topic, missed): Gap,
) -> Option<HostEvent> {
    let (state, totals) = core.topologies.get_mut(topology).subscriber_accounts()?;
    if state.channel.is_none() || !state.filters.fit(&topic) {
        return None;
    }
    totals.missed_records = totals.missed_records.saturating_add(missed);
    core.stats.counters.published_missed = core.stats.counters.published_missed.saturating_add(missed);
    Some(HostEvent::Gap { source, topic, missed })
}

/// Returns the run of an ended connection, if it is numbered and no other connection can bring its records. Only then
/// are its unread records lost. This visits all connections.
fn orphaned_run(table: &Table, index: ConnectionIx) -> Option<u64> {
    let &Connection { run: Some(run), source: Some(_), topology, .. } = table.get(index)? else {
        return None;
    };
    let has_other_path = table
        .iter()
        .any(|(_, other)| other.topology == topology && other.run == Some(run) && other.may_deliver());
    (!has_other_path).then_some(run)
}

/// Handles a frame after the end of its connection, and returns how many new records are lost with it. `run` is the
/// result of [`orphaned_run`]. Without one, the frame only counts as unadmitted.
#[cold]
fn count_late(
    core: &mut Core,
    index: ConnectionIx,
    run: Option<u64>,
    &Received { head, parts, .. }: &Received<'_>,
) -> u32 {
    core.stats.counters.unadmitted += u64::from(run.is_none());
    let envelope = numbered::parse(head, parts.get(0).unwrap_or_default(), 0).ok();
    let content = envelope.filter(|(source, _)| Some(source.run) == run).map(|(_, content)| content);
    match content.and_then(|content| handle_envelope(core, index, head, content)) {
        Some(Published::Envelope { is_copy: true, .. }) => {
            want_copy(core, index, head);
            0
        }
        Some(Published::Envelope { records, .. }) => records,
        _ => 0,
    }
}

/// Notifies the host that a publisher is lost, if it was ready. The gaps for its undelivered records come first.
pub(crate) fn lost(core: &mut Core, index: ConnectionIx, how: End) {
    let Some(&Connection { account, socket, run, topology, source: Some(_), .. }) = core.table.get(index)
    else {
        return;
    };
    // A publisher that was ready can only be lost.
    let End::Lost(reason) = how else { return core.end_wait_in(topology, WaitEnd::Interrupted) };
    draining::note_end(core, index, reason);
    // A classic channel reports no gaps, so its socket is not worth reading.
    let socket = if run.is_some() { core.table.socket(socket).map(|entry| entry.id) } else { None };
    let undelivered = Undelivered { account, socket, reads_left: FINAL_READS_MAX };
    for (topic, records) in undelivered.count_by_topic(core, index) {
        report_dropped(core, index, &topic, records);
    }
    while let Some(record) = take_latest(core, index) {
        report_dropped_rest(core, index, &record, 1);
    }
    let source = core.table.get_mut(index).and_then(|connection| connection.source.take());
    if let Some(source) = source {
        core.count_lost(index, reason);
        core.emit_end(index, HostEvent::PublisherLost { source, reason });
    }
}

/// The frames that an ended connection leaves behind: first the held ones, and then those in its socket.
struct Undelivered {
    account: AccountKey,
    /// `None` if the socket is not to be read.
    socket: Option<SocketId>,
    reads_left: usize,
}

impl Undelivered {
    /// Discards the frames, and sums their lost records by topic. A gap for each frame would flood the host with
    /// events.
    fn count_by_topic(mut self, core: &mut Core, index: ConnectionIx) -> BTreeMap<Vec<u8>, u32> {
        let mut dropped = BTreeMap::new();
        let mut frame = Inbound::default();
        // This comes before `orphaned_run`, or the loss of many silent publishers would take quadratic time.
        if !self.next_frame(core, &mut frame) {
            return dropped;
        }
        let run = orphaned_run(&core.table, index);
        if run.is_none() {
            // Another connection brings what is still in the socket.
            self.socket = None;
        }
        loop {
            let received = frame.content();
            // An opened envelope has advanced the sequence numbers already, and would now pass for a duplicate.
            let records = if frame.is_retained_copy() {
                want_copy(core, index, received.head);
                0
            } else if frame.is_opened() {
                frame.left().records
            } else {
                count_late(core, index, run, &received)
            };
            *dropped.entry(received.head.to_vec()).or_default() += records;
            if !self.next_frame(core, &mut frame) {
                return dropped;
            }
        }
    }

    /// Puts the next frame into `frame`. Returns whether there was one.
    fn next_frame(&mut self, core: &mut Core, frame: &mut Inbound) -> bool {
        if let Some(held) = core.rotation.take_held(self.account) {
            *frame = held;
            return true;
        }
        let Some(socket) = self.socket else { return false };
        while self.reads_left > 0 {
            self.reads_left -= 1;
            match core.io.receive(socket, frame) {
                Reading::Record => return true,
                Reading::Nothing => return false,
                // A large frame takes several reads, and must not hide those behind it.
                Reading::Unfinished | Reading::PassedOver => {}
            }
        }
        false
    }
}
