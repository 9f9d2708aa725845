//! Classic fanout: sends and receives beacons and published records (contract §4).
//!
//! A subscriber has one SUB lane, one connection and one deadline for each publisher. So one publisher's
//! silence never counts against another publisher. The engine sends nothing to a publisher.

use std::sync::Arc;

use super::{egress, lifecycle};
use crate::error::{NoRoute, SendError};
use crate::io::Received;
use crate::logs::{About, Level};
use crate::name::ChannelName;
use crate::state::Core;
use crate::state::connection::phase::{End, Phase};
use crate::state::events::HostEvent;
use crate::state::ids::{ConnectionIx, TopologyIx};
use crate::state::peer::{Failure, LostReason, PublisherInfo};
use crate::state::topology::TopologyEnd;
use crate::wire::{BEACON_PAYLOAD, FanoutRecord, HostState, PARTS_MAX, RESERVED_TOPIC, classify};

/// The most parts of a published record, without its topic.
pub(crate) const PUBLISHED_PARTS_MAX: usize = PARTS_MAX - 1;
/// After how many published records at most the engine makes libzmq process the credit that subscribers have
/// returned. With a short queue it does so after a quarter of the queue. `send` alone does this too seldom. A
/// subscriber's queue can then count as full although it has room, and libzmq drops the record for that
/// subscriber.
const RECORDS_PER_REFRESH: u32 = 32;

/// Returns the size of the largest frame that libzmq accepts for a subscriber with this limit: twice the
/// limit. If a frame is larger, libzmq ends the connection and reports no reason. A record between the limit
/// and this size still reaches [`take`], which reports the reason.
pub(crate) fn frame_bytes_max(bytes_max: u32) -> u32 {
    bytes_max.saturating_mul(2)
}

/// Subscribes a fresh lane to the application's filters, and then to the beacon's topic. Because of this
/// order, a beacon proves that the publisher knows every filter. An application record proves only that the
/// publisher knows one filter.
pub(crate) fn open(core: &mut Core, index: ConnectionIx) {
    let Some(connection) = core.table.get(index) else { return };
    let TopologyEnd::Subscriber(filters) = &core.topologies.get(connection.topology).end else { return };
    let Some(lane) = core.table.lane(connection.lane) else { return };
    for filter in filters.iter() {
        core.io.filter(lane.id, filter, true);
    }
    core.io.filter(lane.id, &RESERVED_TOPIC, true);
}

/// Handles one record of a publisher. Returns whether it is an application record.
pub(crate) fn take(core: &mut Core, index: ConnectionIx, received: &Received<'_>) -> bool {
    let moment = core.watch.moment();
    let Some(connection) = core.table.get_mut(index) else { return false };
    connection.note_record(moment.now);
    if let Phase::Closing(_) = connection.phase() {
        core.counters.unadmitted += 1;
        return false;
    }
    let bytes_max = core.topologies.get(connection.topology).bytes_max as usize;
    let Received { head, parts, .. } = *received;
    let record = classify(head, parts.len() + 1, parts.get(0));
    if received.exceeds(bytes_max) || record == FanoutRecord::Malformed {
        core.counters.protocol_errors += 1;
        lifecycle::end_as(core, index, LostReason::Protocol, Failure::Protocol);
        return false;
    }
    match (connection.phase(), connection.check) {
        (Phase::Ready, Some(key)) => core.liveness.heard(key, &moment),
        (Phase::Dialling | Phase::HelloSent, _) => lifecycle::publisher_ready(core, index),
        _ => {}
    }
    record == FanoutRecord::Application
}

/// Returns the publisher of a record, if the host should get the record. A filter of the application must
/// match the topic, and the connection must still be able to deliver records. Filters match prefixes. So the
/// filter for the beacon also brings longer topics that begin with the same bytes.
pub(crate) fn wanted(core: &mut Core, index: ConnectionIx, topic: &[u8]) -> Option<Arc<PublisherInfo>> {
    let connection = core.table.get(index).filter(|connection| connection.may_deliver())?;
    let TopologyEnd::Subscriber(filters) = &core.topologies.get(connection.topology).end else { return None };
    if filters.fit(topic) {
        return connection.source.clone();
    }
    core.counters.unsubscribed += 1;
    None
}

/// Sends the beacon of a publisher.
pub(crate) fn beacon(core: &mut Core, topology: TopologyIx) {
    let TopologyEnd::Publisher { lane, .. } = core.topologies.get(topology).end else { return };
    if let Err(error) = egress::send_published(core, lane, &RESERVED_TOPIC, &[&BEACON_PAYLOAD], true) {
        core.log(About::Host, Level::Error, format_args!("a beacon could not be sent: {error}"));
    }
}

/// Publishes one record. A full or absent subscriber never blocks the call: libzmq drops the record for that
/// subscriber alone.
pub(crate) fn publish(
    core: &mut Core,
    channel: &ChannelName,
    topic: &[u8],
    parts: &[&[u8]],
) -> Result<(), SendError> {
    if topic == RESERVED_TOPIC {
        return Err(SendError::ReservedTopic);
    }
    if parts.len() > PUBLISHED_PARTS_MAX {
        return Err(SendError::TooManyParts { parts: parts.len() });
    }
    if core.host_state == HostState::Stopped {
        return Err(SendError::ShuttingDown);
    }
    let index = core.topologies.publisher(channel).ok_or(SendError::UnknownChannel)?;
    let every = (u32::from(core.config.published_records_max) / 4).clamp(1, RECORDS_PER_REFRESH);
    let TopologyEnd::Publisher { lane, published, .. } = &mut core.topologies.get_mut(index).end else {
        return Err(SendError::UnknownChannel);
    };
    *published = published.wrapping_add(1);
    let refresh = *published % every == 0;
    let lane = *lane;
    egress::send_published(core, lane, topic, parts, refresh)
        .map_err(|_| SendError::RouteNotConnected(NoRoute::Lost))?;
    let bytes = topic.len() + parts.iter().map(|part| part.len()).sum::<usize>();
    core.topologies.get_mut(index).totals.sent.count(bytes);
    Ok(())
}

/// Notifies the host that a publisher is lost, if it was ready.
pub(crate) fn lost(core: &mut Core, index: ConnectionIx, source: Option<Arc<PublisherInfo>>, how: End) {
    if let (Some(source), End::Lost(reason)) = (source, how) {
        core.count_lost(index, reason);
        core.tell_end(index, HostEvent::PublisherLost { source, reason });
    }
}
