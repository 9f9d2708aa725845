//! The fast path for envelopes of many topics and for classic records, on the direct transport.
//!
//! Only consecutive records of one topic share an envelope, so each quote of a market feed has its own. Such envelopes
//! are delivered straight from the link's read buffer, behind one that has taken the general path. That one has
//! done what is the same for all of them, such as noting the publisher's sign of life.
//!
//! This path takes only the record that its topic expects next, or a wanted one without a number, and decides nothing else.
//! It stops in front of a gap, a duplicate, an unwanted topic, and any other frame, which are all left to `published.rs`.
//!
//! The records of a classic feed take the same way, if they have one part and are wanted.
//!
//! Under `keep_latest`, the same envelopes are copied to their places in the feed instead.
//!
//! A handler can pause, drain or close the subscriber, remove a filter, or panic. So each record is checked against the
//! present state, and is out of the link's input before its handler runs.

use super::events::ToHost;
use crate::fanout::{Action, Batch, Feed, Place as Slot, RunIx, Settings, Subscription, sure};
use crate::io::{Received, Records, SocketId};
use crate::protocol::fanout::feeds::feed_of;
use crate::protocol::fanout::subscribing;
use crate::protocol::receiving::intake::step_done;
use crate::rotation::Load;
use crate::state::Core;
use crate::state::connection::Connection;
use crate::state::ids::{ConnectionIx, TopologyIx};
use crate::wire::agreement::Format;
use crate::wire::numbered::{Place, STATUS_TOPIC, Single, Source, TOPIC_BYTES_MAX};
use crate::wire::{RESERVED_TOPIC, zmtp};

/// The most envelopes, and the largest record, of one step under `keep_latest`. With less, the clock would be read more often. With more, a
/// step would overrun a small budget.
const CONFLATED_MAX: (usize, u64) = (32, 1 << 10);

/// What stays the same for all envelopes of a connection.
struct FastPath {
    index: ConnectionIx,
    socket: SocketId,
    topology: TopologyIx,
    source: Source,
    run: RunIx,
    is_awaited: bool,
    is_agreed: bool,
    /// The largest record with its topic.
    bytes_max: usize,
}

/// A record that was taken from the input: its topic, its sequence number and its content.
type Next<'a> = (&'a [u8], u64, Received<'a>);

/// Delivers the envelopes at the beginning of `input`, for as long as they qualify and the share lasts. `input` is from
/// `Io::peek`.
#[inline(never)]
pub(super) fn deliver(
    core: &mut Core,
    socket: SocketId,
    index: ConnectionIx,
    mut input: &[u8],
    host: &mut ToHost<'_>,
) {
    let Some(connection) = sure(core.table.get(index)) else { return };
    let Some(path) = FastPath::of(connection, core.topologies.subscribing(connection.topology), socket)
    else {
        return;
    };
    deliver_runs(
        core,
        index,
        host,
        #[inline(always)]
        |core, run_bytes| {
            let (topic, Single { place, record }) = path.take_next(core, &mut input, run_bytes)?;
            Some((topic, place.map_or(Batch::UNNUMBERED, |place| place.first + 1), Received::batched(record)))
        },
    );
}

/// Does what [`deliver`] does, behind a record of a classic feed.
#[inline(never)]
pub(super) fn deliver_classic(
    core: &mut Core,
    socket: SocketId,
    index: ConnectionIx,
    mut input: &[u8],
    host: &mut ToHost<'_>,
) {
    deliver_runs(
        core,
        index,
        host,
        #[inline(always)]
        |core, run_bytes| {
            let (record, rest) = Received::of_pair(input)?;
            let connection = sure(core.table.get(index)).filter(|it| takes_fast_path(it))?;
            let subscription = sure(core.topologies.subscribing(connection.topology))?;
            let qualifies = ![&RESERVED_TOPIC[..], &STATUS_TOPIC].contains(&record.head)
                && !record.exceeds(subscription.settings().bytes_max)
                && (record.bytes as u64) < run_bytes
                && subscription.filters().fit(record.head);
            let message = &input[..input.len() - rest.len()];
            (qualifies && core.io.consume(socket, message)).then(|| {
                input = rest;
                (record.head, Batch::UNNUMBERED, record)
            })
        },
    );
}

/// A drain must see each frame, to know when the stream is quiet.
#[inline(always)]
fn takes_fast_path(connection: &Connection) -> bool {
    connection.may_deliver() && !connection.feed_is(Feed::is_draining)
}

/// Delivers the records that `take_next` returns, while the share lasts. That must return none of the size that it is given, or above.
#[inline(always)]
fn deliver_runs<'a>(
    core: &mut Core,
    index: ConnectionIx,
    host: &mut ToHost<'_>,
    mut take_next: impl FnMut(&mut Core, u64) -> Option<Next<'a>>,
) {
    let Some(connection) = sure(core.table.get(index)) else { return };
    let (account, Some(publisher)) = (connection.account, &connection.source().cloned()) else { return };
    let mut qualifies = true;
    while qualifies {
        // As in `batch.rs`, the share is charged once for a run of records, which the rotation limits.
        let (limit, mut run) = (core.rotation.run_max(account), Load::default());
        while run.records < limit.records
            && run.bytes < limit.bytes
            && core.rotation.may_read()
            && !core.is_in_the_way()
        {
            let Some((topic, number, Received { parts, bytes, .. })) = take_next(core, limit.bytes) else {
                qualifies = false;
                break;
            };
            run.records += 1;
            run.bytes += bytes as u64;
            host.pass_published(core, (index, publisher), number, topic, parts);
        }
        if run.records == 0 {
            return;
        }
        core.rotation.charge_run(account, run);
        step_done(core);
    }
}

/// Keeps the envelopes at the beginning of `input` as the newest of their topics, for one step, or until the feed must deliver. `input` is
/// from `Io::share_input`. Returns whether another step may follow.
#[inline(never)]
pub(super) fn conflate(
    core: &mut Core,
    socket: SocketId,
    index: ConnectionIx,
    input: &mut &[u8],
    spares: &mut Records,
) -> bool {
    let Some(connection) = sure(core.table.get(index)) else { return false };
    let path = FastPath::of(connection, core.topologies.subscribing(connection.topology), socket);
    let Some(path) = path.filter(|_| !core.is_in_the_way()) else { return false };
    let (now, mut skipped) = (core.watch.moment().now, 0);
    let keep_next = |_| {
        let before = *input;
        let (topic, Single { place, .. }) = path.take_next(core, input, CONFLATED_MAX.1)?;
        let (frames @ [_, envelope], rest) = zmtp::split_pair(before)?;
        let conflation = sure(feed_of(&mut core.table, index)?.conflation())?;
        // The record is the one that its topic has expected, so it is no copy.
        let (slot, replaced) = conflation.add(topic, (1, topic.len() + envelope.len()), |_| false, now);
        let slot = match slot {
            Slot::Older(older) => older,
            Slot::Vacant(vacant) => {
                *vacant = spares.take_spare();
                vacant
            }
            Slot::None => return None,
        };
        let number = place.map_or(Batch::UNNUMBERED, |place| place.first + 1);
        slot.copy_single(&before[..before.len() - rest.len()], frames, number, core.io.pool());
        skipped += replaced;
        (conflation.advance(now) == Action::Read).then_some(())
    };
    let may_go_on = (0..CONFLATED_MAX.0).try_for_each(keep_next).is_some();
    subscribing::count_skipped(core, path.topology, skipped);
    may_go_on
}

impl FastPath {
    fn of(connection: &Connection, subscriber: Option<&mut Subscription>, socket: SocketId) -> Option<Self> {
        let subscriber = sure(subscriber)?;
        let Settings { channel, bytes_max, .. } = *subscriber.settings();
        Some(Self {
            index: connection.id.index(),
            socket,
            topology: connection.topology,
            source: Source { channel, run: connection.run()? },
            run: sure(connection.feed.as_ref())?.active_run(subscriber)?,
            is_awaited: connection.feed_is(Feed::is_awaited),
            is_agreed: connection.feed_is(|feed| feed.format() == Format::Agreed),
            bytes_max: if bytes_max == 0 { usize::MAX } else { bytes_max },
        })
    }

    /// Takes the next envelope out of the link and out of `input`, and returns it with the name of its topic. Takes
    /// nothing if the envelope needs the general path. A record of `run_bytes` or more does, because the clock must be
    /// read after a large one.
    #[inline(always)]
    fn take_next<'a>(
        &self,
        core: &mut Core,
        input: &mut &'a [u8],
        run_bytes: u64,
    ) -> Option<(&'a [u8], Single<'a>)> {
        let ([name, envelope], rest) = zmtp::split_pair(input)?;
        let single = self.source.parse_single(envelope, self.is_awaited)?;
        let connection = sure(core.table.get(self.index))?;
        let qualifies = takes_fast_path(connection)
            && name.len() + single.record.parts.len() <= self.bytes_max
            && (single.record.parts.len() as u64) < run_bytes;
        let subscription = sure(core.topologies.subscribing(self.topology)).filter(|_| qualifies)?;
        let topic = match single.place {
            Some(Place { topic, first }) if name.len() <= TOPIC_BYTES_MAX && name != STATUS_TOPIC => {
                Some(subscription.topics_with(self.run, topic, name, first).expecting(topic, name, first)?)
            }
            None if self.is_agreed && subscription.filters().fit(name) => None,
            _ => return None,
        };
        if !core.io.consume(self.socket, &input[..input.len() - rest.len()]) {
            return None;
        }
        *input = rest;
        if let Some(topic) = topic {
            topic.note_record();
        }
        Some((name, single))
    }
}
