//! What a subscriber does with the records of a publisher: readiness, filters, and on a numbered channel the gaps.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{catching_up, draining, standby};
use crate::io::{Inbound, Reading, Received, Records, SocketId};
use crate::protocol::{hints, lifecycle};
use crate::state::Core;
use crate::state::connection::Connection;
use crate::state::connection::ending::End;
use crate::state::connection::latest::{Latest, Waiting};
use crate::state::connection::phase::Phase;
use crate::state::events::HostEvent;
use crate::state::ids::{ConnectionIx, TopologyIx};
use crate::state::peer::{Failure, LostReason, PublisherInfo};
use crate::state::table::Table;
use crate::state::topology::Topology;
use crate::state::topology::TopologyEnd;
use crate::state::topology::subscribing::Gap;
use crate::wire::RejectReason;
use crate::wire::numbered::{self, ChangeId, Content, ENVELOPE_BYTES_MAX, EnvelopeError, STATUS_TOPIC};
use crate::wire::{FanoutRecord, HostState, RESERVED_TOPIC, classify};

/// The most frames that are read from an ended connection. Its publisher may go on sending.
const FINAL_READS_MAX: usize = 4_096;

/// Returns the size of the largest frame that libzmq accepts for a subscriber with this limit: twice the
/// limit. If a frame is larger, libzmq ends the connection and reports no reason. A record between the limit
/// and this size still reaches [`take`], which reports the reason.
pub(crate) fn frame_bytes_max(topology: &Topology) -> u32 {
    let has_envelopes = topology.bytes_max > 0
        && matches!(&topology.end, TopologyEnd::Subscriber(state) if state.channel.is_some());
    topology.bytes_max.saturating_mul(2).max(if has_envelopes { ENVELOPE_BYTES_MAX as u32 } else { 0 })
}

/// Subscribes a fresh socket to the application's filters, and then to the beacon's topic. Because of this
/// order, a beacon proves that the publisher knows every filter. An application record proves only that the
/// publisher knows one filter.
pub(crate) fn open(core: &mut Core, index: ConnectionIx) {
    let Some(connection) = core.table.get_mut(index) else { return };
    let TopologyEnd::Subscriber(state) = &mut core.topologies.get_mut(connection.topology).end else {
        return;
    };
    connection.serial = state.next_serial();
    connection.latest = state.latest_frames.map(|frames| Box::new(Latest::new(frames)));
    let Connection { socket, topology, .. } = *connection;
    if state.channel.is_some() {
        // This empty change asks for a marker, which comes before all records. While no other filter is set, it cannot exceed
        // the `filters_max` of a publisher that takes it for a filter.
        catching_up::send_empty_change(core, index, ChangeId::FIRST);
    }
    let (Some(socket), Some(state)) = (core.table.socket(socket), core.topologies.subscribing(topology))
    else {
        return;
    };
    for filter in state.filters.iter() {
        core.io.filter(socket.id, filter, true);
    }
    core.io.filter(socket.id, &RESERVED_TOPIC, true);
    draining::follow(core, index);
}

/// What a frame has for the host.
pub(crate) enum Published {
    Record,
    /// With the sequence number of its last record.
    Envelope {
        records: u32,
        last: u64,
    },
}

/// Handles one record or envelope of a publisher.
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
    let (record, channel) = (
        classify(head, parts.len() + 1, parts.get(0)),
        core.topologies.subscribing(connection.topology)?.channel,
    );
    connection.has_beacon |= record == FanoutRecord::Beacon;
    let checked = match (record, channel) {
        (FanoutRecord::Malformed, _) => Err(Failure::Protocol),
        _ if received.is_truncated => Err(Failure::Protocol),
        (_, None) if received.exceeds(bytes_max) => Err(Failure::Protocol),
        // A numbered publisher sends its counts before each beacon.
        (FanoutRecord::Beacon, Some(_)) if connection.run.is_none() => Err(Failure::NotNumbered),
        (_, None) | (FanoutRecord::Beacon, _) => Ok(None),
        (FanoutRecord::Application, Some(channel)) => match numbered::parse(
            head,
            parts.get(0).filter(|_| parts.len() == 1).unwrap_or_default(),
            bytes_max,
        ) {
            Err(EnvelopeError::NotNumbered) => Err(Failure::NotNumbered),
            Ok((source, _)) if source.channel != channel => {
                Err(Failure::Unexpected(RejectReason::ChannelMismatch))
            }
            Ok((source, content)) if *connection.run.get_or_insert(source.run) == source.run => {
                Ok(Some(content))
            }
            _ => Err(Failure::Protocol),
        },
    };
    match (checked, connection.phase(), connection.check) {
        (Err(failure), ..) => {
            core.stats.counters.protocol_errors +=
                u64::from(failure == Failure::Protocol || connection.may_deliver());
            lifecycle::end_as(core, index, LostReason::Protocol, failure);
        }
        (_, Phase::Ready, Some(key)) => core.liveness.heard(key, &moment),
        // The first marker comes before the publisher has the filters, so it makes nothing ready.
        (Ok(Some(Content::Marker(_))), Phase::AwaitingRecord, _) => lifecycle::transport_lost(core, index),
        (Ok(Some(Content::Marker(_))), ..) => {}
        (_, Phase::Dialling | Phase::HelloSent | Phase::AwaitingRecord, _) => {
            lifecycle::publisher_ready(core, index);
            catching_up::begin(core, index);
        }
        _ => {}
    }
    if let Some(content) = checked.ok()? {
        return handle_envelope(core, index, head, content);
    }
    if head == STATUS_TOPIC {
        hints::note_numbered_publisher(core, core.table.get(index)?.topology);
    }
    (record == FanoutRecord::Application).then_some(Published::Record)
}

/// Does the same for a frame that has waited, and opens its batch. Returns whether it has records for the host.
pub(crate) fn open_frame(core: &mut Core, index: ConnectionIx, frame: &mut Inbound) -> bool {
    let published = handle_frame(core, index, &frame.content());
    if let Some(Published::Envelope { records, last }) = published {
        frame.open_envelope(numbered::RECORDS_AT, records, last);
    }
    published.is_some()
}

/// Compares an envelope with the numbers that are expected, and reports each gap.
fn handle_envelope(
    core: &mut Core,
    index: ConnectionIx,
    name: &[u8],
    content: Content<'_>,
) -> Option<Published> {
    if let Content::Marker(marker) = content {
        draining::handle_marker(core, index, marker);
        catching_up::handle_marker(core, index, marker.change);
        return None;
    }
    if content == Content::Stopped {
        if core.table.get(index).is_some_and(|it| it.has_latest() && it.may_deliver()) {
            lifecycle::half_close(core, index, LostReason::Orderly);
        } else {
            lifecycle::end(core, index, End::Lost(LostReason::Orderly));
        }
        return None;
    }
    let Some(at) = standby::run_of(core, index) else {
        catching_up::report_if_delivered(core, index);
        return None;
    };
    let Core { table, topologies, events, rotation, .. } = core;
    let connection = table.get(index)?;
    let (source, (state, totals)) =
        (connection.source.as_ref()?, topologies.get_mut(connection.topology).subscriber_accounts()?);
    let report = |(topic, missed): Gap| {
        totals.missed_records = totals.missed_records.saturating_add(missed);
        core.stats.counters.published_missed = core.stats.counters.published_missed.saturating_add(missed);
        events.push(HostEvent::Gap { source: source.clone(), topic, missed });
        rotation.await_event(connection.account, events.last());
    };
    match content {
        Content::Records { topic, first, count } => {
            let last = first + u64::from(count);
            let (is_new, gap) = state.records(at, topic, name, first..last);
            gap.map(report);
            return is_new.then_some(Published::Envelope { records: count, last });
        }
        Content::Counts { topic, counts } if !connection.subscription.has_ended() => {
            let counts =
                counts.chunks_exact(8).filter_map(|bytes| bytes.try_into().ok().map(u64::from_be_bytes));
            state.runs[at].note_starts(topic as usize, counts.clone());
            (topic as usize..)
                .zip(counts)
                .filter_map(|(topic, count)| state.runs[at].count(topic, count, &state.filters))
                .for_each(report);
            table.get_mut(index)?.subscription.lacks_counts = false;
        }
        Content::Counts { .. } | Content::Stopped | Content::Marker(_) => {}
    }
    None
}

/// Returns the publisher of a record, if the host should get the record. A filter of the application must
/// match the topic, and the connection must still be able to deliver records. Filters match prefixes. So the
/// filter for the beacon also brings longer topics that begin with the same bytes.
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

/// Notes that the host goes on with a held batch. Its records are as good a sign of life as those that are read now.
pub(crate) fn note_held_records(core: &mut Core, index: ConnectionIx) {
    let (moment, Some(connection)) = (core.watch.moment(), core.table.get_mut(index)) else { return };
    connection.note_record(moment.now);
    if let Some(key) = connection.check {
        core.liveness.heard(key, &moment);
    }
}

/// Reports records of a numbered channel that were read, and that the host does not get because their connection
/// has ended. The numbers of their topic have passed them, so no later record would show the gap.
#[cold]
pub(crate) fn report_dropped(core: &mut Core, index: ConnectionIx, topic: &[u8], records: u32) {
    let connection = core.table.get(index).filter(|_| records > 0);
    let Some(Connection { source: Some(source), topology, run, .. }) = connection else { return };
    let Some((state, _)) = core.topologies.get_mut(*topology).subscriber_accounts() else { return };
    state.note_dropped(*run, topic);
    let missed = u64::from(records);
    if !state.filters.fit(topic) {
        core.stats.counters.unsubscribed += missed;
    } else if let Some(gap) = count_gap(core, *topology, source.clone(), (topic.into(), missed)) {
        core.emit(gap);
    } else {
        core.stats.counters.unadmitted += missed;
    }
}

/// Begins a share under `keep_latest`. A publisher that the host's absence has held up may catch up first, which needs no rule on
/// libzmq: its thread has read on meanwhile.
pub(crate) fn begin_latest(core: &mut Core, index: ConnectionIx, socket: SocketId) {
    let is_full = || {
        core.io.stream(socket.0).is_some_and(|it| it.watermark() - it.position() >= it.full_bytes() as u64)
    };
    let latest = core.table.get_mut(index).and_then(|it| it.latest.as_mut());
    if let Some(latest) = latest {
        latest.follow(core.receiving.catch_up, core.rotation.now(), is_full);
        latest.shrink(core.watch.moment().now);
    }
}

/// Returns whether it has not caught up yet, although its socket is empty.
pub(crate) fn expects_more(core: &mut Core, index: ConnectionIx, socket: SocketId) -> bool {
    let latest = core.table.get_mut(index).and_then(|it| it.latest.as_mut());
    latest.is_some_and(|it| it.expects_more(core.io.has_input_left(socket), core.rotation.now()))
}

/// Makes the record that was just read the newest of its topic. It is the last of so many `records`.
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

/// Takes the next of the newest records, and reports the gap before it.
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

/// Counts the records that a queue of the host has replaced.
pub(crate) fn note_skipped(core: &mut Core, publisher: &PublisherInfo, topic: &[u8], records: u64) {
    let Some(index) = core.topologies.subscriber(&publisher.channel).filter(|_| records > 0) else { return };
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
    state.channel.filter(|_| state.filters.fit(&topic))?;
    totals.missed_records = totals.missed_records.saturating_add(missed);
    core.stats.counters.published_missed = core.stats.counters.published_missed.saturating_add(missed);
    Some(HostEvent::Gap { source, topic, missed })
}

/// Returns the run of an ended connection, if it is numbered and no other connection may bring its records.
fn orphaned_run(table: &Table, index: ConnectionIx) -> Option<u64> {
    let &Connection { run, source: Some(_), topology, .. } = table.get(index)? else { return None };
    let is_other_path =
        |other: &Connection| other.topology == topology && other.run == run && other.may_deliver();
    run.filter(|_| !table.iter().any(|(_, other)| is_other_path(other)))
}

/// Returns how many new records a frame has that was read after the end of its connection, if that leaves a `run` behind.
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
        Some(Published::Envelope { records, .. }) => records,
        _ => 0,
    }
}

/// Notifies the host that a publisher is lost, if it was ready. The records that are held or still in its socket make one gap
/// for each topic.
pub(crate) fn lost(core: &mut Core, index: ConnectionIx, how: End) {
    let Some(&Connection { account, socket, run, source: Some(_), .. }) = core.table.get(index) else {
        return;
    };
    draining::note_end(core, index, how);
    let mut reads =
        run.and(core.table.socket(socket)).map(|it| it.id).into_iter().cycle().take(FINAL_READS_MAX);
    let (mut dropped, mut frame, mut orphan) = (BTreeMap::<Vec<u8>, u32>::new(), Inbound::default(), None);
    loop {
        match core.rotation.take_held(account) {
            Some(held) => frame = held,
            // A twin brings what is still in the socket.
            None if orphan == Some(None) => break,
            None => match reads.next().map(|socket| core.io.receive(socket, &mut frame)) {
                Some(Reading::Record) => {}
                Some(Reading::Unfinished | Reading::PassedOver) => continue,
                Some(Reading::Nothing) | None => break,
            },
        }
        // This visits all connections, so a silent publisher must not cost it.
        let (run, received) =
            (*orphan.get_or_insert_with(|| orphaned_run(&core.table, index)), frame.content());
        let records =
            if frame.is_opened() { frame.left().records } else { count_late(core, index, run, &received) };
        *dropped.entry(received.head.to_vec()).or_default() += records;
    }
    for (topic, records) in dropped {
        report_dropped(core, index, &topic, records);
    }
    while let Some(record) = take_latest(core, index) {
        report_dropped(core, index, record.content().head, 1);
    }
    let source = core.table.get_mut(index).and_then(|connection| connection.source.take());
    if let (Some(source), End::Lost(reason)) = (source, how) {
        core.count_lost(index, reason);
        core.emit_end(index, HostEvent::PublisherLost { source, reason });
    }
}
