//! Accounts for the records that an ended connection to a publisher leaves behind: those that were read, and unless it
//! is classic also those in its socket. Their gaps come before `PublisherLost`.

use std::collections::BTreeMap;

use super::feeds::{feed_of, with_feed};
use super::standby::orphaned_run;
use super::subscribing::handle_envelope;
use crate::fanout::{Batch, Feed, Record, sure};
use crate::io::{Inbound, Reading, Received, SocketId};
use crate::protocol::transfer::pressure;
use crate::rotation::AccountKey;
use crate::state::Core;
use crate::state::connection::ending::End;
use crate::state::events::HostEvent;
use crate::state::ids::ConnectionIx;
use crate::state::outcome::WaitEnd;
use crate::wire::numbered;

/// The most reads from the socket of an ended connection, whose publisher may go on sending. With more, the step that
/// sweeps the connection could take longer. With fewer, its last gaps would leave out more of a long backlog.
const FINAL_READS_MAX: usize = 4_096;

/// Accounts for the last `records` of an opened or a classic frame.
#[cold]
pub(crate) fn drop_rest(core: &mut Core, index: ConnectionIx, frame: &Inbound, records: u32) {
    let records = if frame.is_retained_copy() { 0 } else { records };
    with_feed(core, index, |feed, cx| feed.on_dropped(cx, (frame.topic(), frame.topic_index()), records));
}

/// Accounts for a frame that was read after the end of its connection.
#[cold]
pub(super) fn drop_late_frame(core: &mut Core, index: ConnectionIx, received: &Received<'_>) {
    if let Some(records) = count_late(core, index, orphaned_run(&core.table, index), received) {
        with_feed(core, index, |feed, cx| {
            feed.on_dropped(cx, (received.head, received.topic_index()), records);
        });
    }
}

/// Handles a frame after the end of its connection. If the host would have got it, returns how many new records it has. `run` is the
/// result of [`orphaned_run`]. Without one, the frame only counts as unadmitted.
fn count_late(
    core: &mut Core,
    index: ConnectionIx,
    run: Option<u64>,
    &Received { head, parts, .. }: &Received<'_>,
) -> Option<u32> {
    core.stats.counters.unadmitted += u64::from(run.is_none());
    let envelope = numbered::parse(head, parts.get(0).unwrap_or_default(), 0).ok();
    let (_, content) = envelope.filter(|(source, _)| Some(source.run) == run)?;
    let Batch { records, is_copy, .. } = handle_envelope(core, index, head, content)?;
    Some(if is_copy { 0 } else { records })
}

/// Notifies the host that a publisher is lost, if this is a connection to one that was ready.
pub(crate) fn lost(core: &mut Core, index: ConnectionIx, how: End) {
    pressure::resume_standbys(core, index);
    let Some(connection) = core.table.get(index) else { return };
    let Some(feed) = connection.feed.as_ref().filter(|feed| feed.source().is_some()) else { return };
    let (account, topology) = (connection.account, connection.topology);
    // A publisher that was ready can only be lost.
    let End::Lost(reason) = how else { return core.end_wait_in(topology, WaitEnd::Interrupted) };
    // A classic connection reports no gaps, so its socket is not worth reading.
    let socket = feed.run().and(core.table.socket(connection.socket)).map(|entry| entry.id);
    let stream = feed.position(core.rotation.has_held(account));
    core.end_wait_in(topology, WaitEnd::Publisher { reason, stream });
    for ((topic, topic_index), records) in count_by_topic(core, index, account, socket) {
        with_feed(core, index, |feed, cx| feed.on_dropped(cx, (&topic, topic_index), records));
    }
    while let Some(record) = with_feed(core, index, Feed::take_latest).flatten() {
        drop_rest(core, index, &record, 1);
    }
    if let Some(source) = sure(feed_of(&mut core.table, index).and_then(Feed::take_source)) {
        core.count_lost(index, reason);
        core.emit_end(index, HostEvent::PublisherLost { source, reason });
    }
}

/// Discards the held frames, and then those in the `socket`. Sums their lost records by topic, because a gap for each frame would flood
/// the host with events.
fn count_by_topic(
    core: &mut Core,
    index: ConnectionIx,
    account: AccountKey,
    socket: Option<SocketId>,
) -> BTreeMap<(Vec<u8>, Option<u32>), u32> {
    let (mut dropped, mut frame, mut reads) = (BTreeMap::new(), Inbound::default(), 0..FINAL_READS_MAX);
    let mut next_frame = |core: &mut Core, frame: &mut Inbound, socket: Option<SocketId>| {
        if let Some(held) = core.rotation.take_held(account) {
            *frame = held;
            return true;
        }
        // A large frame takes several reads, and must not hide those behind it.
        let mut readings = reads.by_ref().map_while(|_| Some(core.io.receive(socket?, frame)));
        readings.find(|it| matches!(it, Reading::Record | Reading::Nothing)) == Some(Reading::Record)
    };
    // This comes before `orphaned_run`, or the loss of many silent publishers would take quadratic time.
    if !next_frame(core, &mut frame, socket) {
        return dropped;
    }
    let run = orphaned_run(&core.table, index);
    loop {
        // An opened envelope has advanced the sequence numbers already, and would now pass for a duplicate.
        let records = if frame.is_opened() {
            Some(if frame.is_retained_copy() { 0 } else { frame.left().records })
        } else {
            count_late(core, index, run, &frame.content())
        };
        if let Some(records) = records {
            *dropped.entry((frame.topic().to_vec(), frame.topic_index())).or_default() += records;
        }
        // Without an orphaned run, another connection brings what is still in the socket.
        if !next_frame(core, &mut frame, run.and(socket)) {
            return dropped;
        }
    }
}
