//! The objects in a line: the name of each field, its type, and where its value comes from.
#![expect(clippy::struct_field_names, reason = "the names are those of the lines")]

use std::ops::Not;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize};

use super::words::{ended, lost, word};

/// Defines structs, each with a function `of` that makes it from its source. The fields in brackets are numbers that
/// have the same name there. A reader takes the default for a field that is missing or has another type.
macro_rules! objects {
    ($($name:ident($it:ident: $source:ty) [$($number:ident),*] { $($(#[$note:meta])* $field:ident: $kind:ty = $value:expr),* $(,)? })*) => {$(
        #[derive(Clone, Default, Serialize, Deserialize)]
        #[serde(default)]
        pub struct $name {
            $(#[serde(deserialize_with = "or_default")] pub $number: u64,)*
            $(#[serde(deserialize_with = "or_default")] $(#[$note])* pub $field: $kind,)*
        }

        impl $name {
            pub fn of($it: $source) -> Self {
                Self { $($number: whole($it.$number),)* $($field: $value,)* }
            }
        }
    )*};
}

objects! {
    Snapshot(it: &wakeful::Snapshot) [stalls, fenced_open, unadmitted, requests, replies, contexts] {
        host: String = word!(it.host, HostState: Preparing | Serving | Relocating | Draining | Stopped | Error),
        pressure: String = word!(it.pressure, Pressure: Running | Paused),
        leaves_within_ms: Option<u64> = it.leaves_within.map(ms), counters: Counters = Counters::of(&it.counters),
        unwatched_ms: u64 = ms(it.unwatched), longest_gap_ms: u64 = ms(it.longest_gap),
        last_stalls: Vec<Stall> = all(&it.last_stalls, Stall::of), losses: Vec<Loss> = all(&it.losses, Loss::of),
        topologies: Vec<Topology> = all(&it.topologies, Topology::of), meshes: Vec<Mesh> = all(&it.meshes, Mesh::of),
        servers: Vec<Listener> = all(&it.servers, Listener::of), publishers: Vec<Listener> = all(&it.publishers, Listener::of),
        intents: Vec<Intent> = all(&it.intents, Intent::of), sources: Vec<Source> = all(&it.sources, Source::of),
        connections: Vec<Connection> = all(&it.connections, Connection::of),
        subscribers: Vec<Subscriber> = all(&it.subscribers, Subscriber::of),
        session_groups: Vec<SessionGroup> = all(&it.session_groups, SessionGroup::of),
        left_out: u64 = whole(it.left_out.connections + it.left_out.sources),
        registry_unavailable_ms: Option<u64> = it.registries.iter().find_map(|each| each.unavailable_for).map(ms),
    }
    Counters(it: &wakeful::Counters) [
        late_replies, misdirected, unadmitted, unsubscribed, protocol_errors, refused, failed_handshakes, keys_refused,
        secrets_refused, tls_failures, lost_orderly, lost_transport, lost_silence, lost_otherwise, work_refused, unclaimed,
        published_dropped, evictions
    ] {}
    Connection(it: &wakeful::ConnectionStatus) [asks, held, queue_full] {
        topology: String = if matches!(it.peer.topology(), wakeful::TopologyName::RouteMesh(_)) { ROUTE_MESH } else { CLIENT_SERVER }.into(),
        name: String = it.peer.topology().as_str().into(), #[serde(flatten)] rid: Rid = Rid::of(Some(it.peer.rid())),
        key: Option<String> = it.peer.key().map(ToString::to_string), state: String = route(it.state),
        last_received_ms: Option<u64> = it.last_received.map(ms), ready_ms: Option<u64> = it.ready_for.map(ms),
        left_ms: Option<u64> = it.deadline_left.map(ms), asked_ms: Option<u64> = it.asked_ago.map(ms),
        round_trip: Option<RoundTrip> = it.round_trip.map(RoundTrip::of), served: u64 = it.received.records,
        received: Volume = Volume::of(it.received), sent: Volume = Volume::of(it.sent), flow: Flow = Flow::of(it.flow),
        capped: Vec<u64> = vec![it.capped.by_records, it.capped.by_bytes, it.capped.by_time], blocked_ms: u64 = ms(it.blocked),
        #[serde(skip_serializing_if = "Not::not")] shared_memory: bool = it.has_shared_memory,
    }
    Source(it: &wakeful::SourceStatus) [] {
        topology: String = FANOUT.into(), name: String = it.source.channel().as_str().into(), state: String = route(it.state),
        endpoint: String = it.source.endpoint().as_str().into(), #[serde(flatten)] rid: Rid = Rid::of(it.source.rid()),
        last_received_ms: Option<u64> = it.last_received.map(ms), ready_ms: Option<u64> = it.ready_for.map(ms),
        left_ms: Option<u64> = it.deadline_left.map(ms), received: Volume = Volume::of(it.received),
        capped: Vec<u64> = vec![it.capped.by_records, it.capped.by_bytes, it.capped.by_time],
        #[serde(skip_serializing_if = "Not::not")] shared_memory: bool = it.has_shared_memory,
    }
    Intent(it: &wakeful::IntentStatus) [attempts_failed] {
        name: String = it.topology.as_str().into(), endpoint: String = it.endpoint.as_str().into(), state: String = route(it.state),
        last_failure: Option<String> = it.last_failure.map(ended), failing_ms: Option<u64> = it.failing_for.map(ms),
    }
    Topology(it: &wakeful::TopologyStatus) [ready, late, not_connected, not_required] {
        registration: String = it.registration.to_string(), state: String = it.state.to_string(),
    }
    Mesh(it: &wakeful::MeshStatus) [] {
        name: String = it.mesh.as_str().into(), nodes: Vec<MeshNode> = all(&it.nodes, MeshNode::of),
        endpoint: Option<String> = it.bound.as_ref().map(|bound| bound.application.as_str().into()),
        completion: Option<String> = it.bound.as_ref().map(|bound| bound.completion.as_str().into()),
    }
    MeshNode(it: &wakeful::NodeStatus) [] {
        #[serde(flatten)] rid: Rid = Rid::of(Some(&it.rid)), ready: bool = it.is_ready,
        dialler: Option<String> = it.dialler.map(|dialler| word!(dialler, Dialler: Here | There | Nobody | NotRequired)),
    }
    SessionGroup(it: &wakeful::SessionGroupStatus) [open, opened, failed, queue_full] {
        name: String = it.channel.as_str().into(), address: String = it.address.to_string(),
        received: Volume = Volume::of(it.received), sent: Volume = Volume::of(it.sent),
    }
    Listener(it: &wakeful::ListenerStatus) [] { name: String = it.topology.as_str().into(), endpoint: String = it.bound.as_str().into() }
    Subscriber(it: &wakeful::SubscriberStatus) [filters, queued, dropped] {
        remote: Option<std::net::IpAddr> = it.remote,
        #[serde(skip_serializing_if = "Not::not")] shared_memory: bool = it.has_shared_memory,
    }
    Loss(it: &wakeful::LossStatus) [] { who: String = it.whom.to_string(), reason: String = lost(it.reason), ago_ms: u64 = ms(it.ago) }
    Stall(it: &wakeful::StallStatus) [] { ago_ms: u64 = ms(it.ago), unwatched_ms: u64 = ms(it.unwatched) }
    RoundTrip(it: wakeful::RoundTrip) [] { last_us: u64 = us(it.last), smoothed_us: u64 = us(it.smoothed), worst_us: u64 = us(it.worst) }
    Flow(it: wakeful::FlowStatus) [send_window, in_flight, queued, receive_window, unhandled] {}
    Volume(it: wakeful::Volume) [records, bytes] {}

    Certificate(it: &wakeful::PeerCertificate) [] { tls_names: Vec<String> = it.names().map(String::from).collect() }
    // A query often carries a token, so it stays out of the lines.
    Upgrade(it: &wakeful::Session) [] { path: Option<String> = it.path().map(String::from), origin: Option<String> = it.origin().map(String::from) }

    // Bytes are text. If they are not UTF-8, a second field has them exactly.
    Rid(it: Option<&wakeful::Rid>) [] {
        rid: Option<String> = it.map(|rid| text(rid.as_bytes())),
        #[serde(skip_serializing_if = "Option::is_none")] rid_base64: Option<String> = it.and_then(|rid| exact(rid.as_bytes())),
    }
    Topic(it: &[u8]) [] {
        topic: String = text(it), #[serde(skip_serializing_if = "Option::is_none")] topic_base64: Option<String> = exact(it),
    }
}

pub const CLIENT_SERVER: &str = "ClientServer";
pub const FANOUT: &str = "Fanout";
pub const STREAM: &str = "Stream";
pub const ROUTE_MESH: &str = "RouteMesh";

fn or_default<'a, D: Deserializer<'a>, T: DeserializeOwned + Default>(field: D) -> Result<T, D::Error> {
    Ok(T::deserialize(serde_json::Value::deserialize(field)?).unwrap_or_default())
}

fn all<S, T>(sources: &[S], of: impl Fn(&S) -> T) -> Vec<T> {
    sources.iter().map(of).collect()
}

fn route(state: wakeful::RouteState) -> String {
    word!(state, RouteState: Configured | Connecting | Admitted | Ready | Reconnecting | NotRequired)
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into()
}

fn exact(bytes: &[u8]) -> Option<String> {
    std::str::from_utf8(bytes).is_err().then(|| BASE64_STANDARD.encode(bytes))
}

fn whole(number: impl TryInto<u64>) -> u64 {
    number.try_into().unwrap_or(u64::MAX)
}

pub fn ms(span: Duration) -> u64 {
    whole(span.as_millis())
}

fn us(span: Duration) -> u64 {
    whole(span.as_micros())
}
