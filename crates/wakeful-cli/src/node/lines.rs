//! Writes events and snapshots as JSON lines. The form of a line is a contract.

use std::time::{Duration, Instant};

use serde_json::{Value, json};
use wakeful::{
    Failure, FlowStatus, LastFailure, ListenerStatus, LostReason, MeshStatus, NodeStatus, Peer,
    PublisherInfo, Rid, RoundTrip, SessionGroupStatus, Snapshot, Volume,
};

use crate::json::{self, with_bytes};
use crate::output;

/// The events that `--quiet` leaves out.
const RECORDS: [&str; 6] =
    ["message", "request", "completed", "published", "session_message", "session_request"];

/// Writes to standard output: one JSON object per line, at once.
pub struct Lines {
    /// The kind of topology that the node belongs to.
    pub topology: &'static str,
    pub began: Instant,
    /// Whether records get no lines.
    pub is_quiet: bool,
    /// Why standard output takes no more lines.
    pub failure: Option<output::Failed>,
}

impl Lines {
    pub fn print(&mut self, event: &str, mut line: Value) {
        if self.failure.is_some() || self.is_quiet && RECORDS.contains(&event) {
            return;
        }
        line["at_ms"] = whole_ms(self.began.elapsed());
        line["event"] = event.into();
        self.failure = output::print(json::line(&line).as_bytes()).err();
    }

    pub fn peer(&mut self, event: &str, peer: &Peer, mut line: Value) {
        line["topology"] = self.topology.into();
        line["name"] = peer.topology().as_str().into();
        self.print(event, with_rid(line, Some(peer.rid())));
    }

    /// Writes a line about a publisher. It always has an endpoint. It has a RID only if a descriptor named
    /// it.
    pub fn publisher(&mut self, event: &str, source: &PublisherInfo, mut line: Value) {
        line["topology"] = self.topology.into();
        line["name"] = source.channel().as_str().into();
        line["endpoint"] = source.endpoint().as_str().into();
        self.print(event, with_rid(line, source.rid()));
    }

    pub fn snapshot(&mut self, seen: &Snapshot) {
        let intents = seen.intents.iter().map(|intent| {
            json!({
                "name": intent.topology.as_str(), "endpoint": intent.endpoint.as_str(),
                "state": format!("{:?}", intent.state), "last_failure": intent.last_failure.map(ended),
                "attempts_failed": intent.attempts_failed, "failing_ms": intent.failing_for.map(whole_ms),
            })
        });
        let listeners = |all: &[ListenerStatus]| -> Vec<Value> {
            let line = |each: &ListenerStatus| json!({ "name": each.topology.as_str(), "endpoint": each.bound.as_str() });
            all.iter().map(line).collect()
        };
        let connections = seen.connections.iter().map(|each| {
            let line = json!({
                "topology": self.topology, "name": each.peer.topology().as_str(),
                "key": each.peer.key().map(ToString::to_string),
                "state": format!("{:?}", each.state), "last_received_ms": each.last_received.map(whole_ms),
                "served": each.received.records, "held": each.held, "capped": [each.capped.by_records, each.capped.by_bytes, each.capped.by_time],
                "ready_ms": each.ready_for.map(whole_ms), "left_ms": each.deadline_left.map(whole_ms),
                "asks": each.asks, "asked_ms": each.asked_ago.map(whole_ms), "round_trip": each.round_trip.map(round_trip),
                "received": volume(each.received), "sent": volume(each.sent), "queue_full": each.queue_full,
                "flow": flow(each.flow), "blocked_ms": whole_ms(each.blocked),
            });
            with_rid(line, Some(each.peer.rid()))
        });
        let sources = seen.sources.iter().map(|each| {
            let line = json!({
                "topology": self.topology, "name": each.source.channel().as_str(),
                "endpoint": each.source.endpoint().as_str(),
                "state": format!("{:?}", each.state), "last_received_ms": each.last_received.map(whole_ms),
                "capped": [each.capped.by_records, each.capped.by_bytes, each.capped.by_time],
                "ready_ms": each.ready_for.map(whole_ms), "left_ms": each.deadline_left.map(whole_ms),
                "received": volume(each.received),
            });
            with_rid(line, each.source.rid())
        });
        let topologies = seen.topologies.iter().map(|each| {
            json!({
                "registration": each.registration.to_string(), "state": each.state.to_string(), "ready": each.ready,
                "late": each.late, "not_connected": each.not_connected, "not_required": each.not_required,
            })
        });
        let ledger = seen.last_stalls.iter();
        let ledger = ledger
            .map(|each| json!({ "ago_ms": whole_ms(each.ago), "unwatched_ms": whole_ms(each.unwatched) }));
        let losses = seen.losses.iter().map(|each| {
            json!({ "who": each.whom.to_string(), "reason": lost(each.reason), "ago_ms": whole_ms(each.ago) })
        });
        let subscribers = seen.subscribers.iter().map(|each| {
            json!({ "remote": each.remote, "filters": each.filters, "queued": each.queued, "dropped": each.dropped })
        });
        let counted = &seen.counters;
        let line = json!({
            "host": format!("{:?}", seen.host), "leaves_within_ms": seen.leaves_within.map(whole_ms), "pressure": format!("{:?}", seen.pressure), "stalls": seen.stalls, "unwatched_ms": whole_ms(seen.unwatched),
            "longest_gap_ms": whole_ms(seen.longest_gap), "intents": intents.collect::<Vec<_>>(),
            "servers": listeners(&seen.servers), "publishers": listeners(&seen.publishers),
            "meshes": seen.meshes.iter().map(mesh).collect::<Vec<_>>(),
            "connections": connections.collect::<Vec<_>>(), "sources": sources.collect::<Vec<_>>(),
            "topologies": topologies.collect::<Vec<_>>(), "last_stalls": ledger.collect::<Vec<_>>(),
            "losses": losses.collect::<Vec<_>>(), "left_out": seen.left_out.connections + seen.left_out.sources,
            "fenced_open": seen.fenced_open, "unadmitted": seen.unadmitted, "requests": seen.requests,
            "replies": seen.replies, "contexts": seen.contexts, "subscribers": subscribers.collect::<Vec<_>>(),
            "session_groups": seen.session_groups.iter().map(session_group).collect::<Vec<_>>(),
            "registry_unavailable_ms": seen.registries.iter().find_map(|each| each.unavailable_for).map(whole_ms),
            "counters": {
                "late_replies": counted.late_replies, "misdirected": counted.misdirected,
                "unadmitted": counted.unadmitted, "unsubscribed": counted.unsubscribed, "protocol_errors": counted.protocol_errors,
                "refused": counted.refused, "failed_handshakes": counted.failed_handshakes, "keys_refused": counted.keys_refused, "lost_orderly": counted.lost_orderly,
                "lost_transport": counted.lost_transport, "lost_silence": counted.lost_silence,
                "lost_otherwise": counted.lost_otherwise, "work_refused": counted.work_refused, "unclaimed": counted.unclaimed,
                "secrets_refused": counted.secrets_refused, "tls_failures": counted.tls_failures,
            },
        });
        self.print("snapshot", line);
    }
}

fn round_trip(trip: RoundTrip) -> Value {
    let micros = |span: Duration| u64::try_from(span.as_micros()).unwrap_or(u64::MAX);
    json!({ "last_us": micros(trip.last), "smoothed_us": micros(trip.smoothed), "worst_us": micros(trip.worst) })
}

fn flow(flow: FlowStatus) -> Value {
    json!({
        "send_window": flow.send_window, "in_flight": flow.in_flight, "queued": flow.queued,
        "receive_window": flow.receive_window, "unhandled": flow.unhandled,
    })
}

fn session_group(group: &SessionGroupStatus) -> Value {
    json!({
        "name": group.channel.as_str(), "address": group.address.to_string(), "open": group.open,
        "opened": group.opened, "failed": group.failed, "received": volume(group.received),
        "sent": volume(group.sent), "queue_full": group.queue_full,
    })
}

fn volume(volume: Volume) -> Value {
    json!({ "records": volume.records, "bytes": volume.bytes })
}

/// Describes a mesh and its known nodes.
fn mesh(seen: &MeshStatus) -> Value {
    let node = |each: &NodeStatus| {
        let dialler = each.dialler.map(|dialler| format!("{dialler:?}"));
        with_rid(json!({ "ready": each.is_ready, "dialler": dialler }), Some(&each.rid))
    };
    let bound = seen.bound.as_ref();
    json!({
        "name": seen.mesh.as_str(), "endpoint": bound.map(|bound| bound.application.as_str()),
        "completion": bound.map(|bound| bound.completion.as_str()),
        "nodes": seen.nodes.iter().map(node).collect::<Vec<_>>(),
    })
}

/// Returns the reason for the end of a connection, by its name in the API.
pub fn lost(reason: LostReason) -> String {
    match reason {
        LostReason::Silence(silence) => format!("{silence:?}"),
        LostReason::Rejected(reason) => reason.to_string(),
        other => format!("{other:?}"),
    }
}

/// Returns the reason for a failed attempt. If the other side refused, or was not the expected one, the name
/// comes from WIRE.md. Otherwise it comes from the API.
pub fn failed(failure: Failure) -> String {
    match failure {
        Failure::Refused(reason) | Failure::Unexpected(reason) => reason.to_string(),
        Failure::Tls(failure) => failure.name().to_owned(),
        other => format!("{other:?}"),
    }
}

/// Returns how the last attempt or connection ended. The last arm is for kinds that a later version may add.
fn ended(end: LastFailure) -> String {
    match end {
        LastFailure::Failed(failure) => failed(failure),
        LastFailure::Lost(reason) => lost(reason),
        other => format!("{other:?}"),
    }
}

pub fn rid_text(rid: &Rid) -> Value {
    String::from_utf8_lossy(rid.as_bytes()).into()
}

fn with_rid(mut line: Value, rid: Option<&Rid>) -> Value {
    line["rid"] = Value::Null;
    rid.into_iter().fold(line, |line, rid| with_bytes(line, "rid", rid.as_bytes()))
}

pub fn whole_ms(span: Duration) -> Value {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX).into()
}
