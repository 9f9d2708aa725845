//! The list of all metrics, and how each is read.

use super::MetricValue;
use super::family::{
    Family, accepts, asks, connects, count, counter, dials, engine, every, expiry, gauge, histogram, in_unit,
    kinds, number, requests, sends, sessions, spans, state_set, states, topology,
};
use crate::registration::Registration;
use crate::snapshot::{Degraded, TopologyState};
use crate::state::events::Pressure;
use crate::wire::HostState;

const HOST_STATE: &str = "wakeful_host_state";
const HOST_STATES: [(HostState, &str); 6] = [
    (HostState::Preparing, "preparing"),
    (HostState::Serving, "serving"),
    (HostState::Relocating, "relocating"),
    (HostState::Draining, "draining"),
    (HostState::Stopped, "stopped"),
    (HostState::Error, "error"),
];
const TOPOLOGY_STATE: &str = "wakeful_topology_state";
const TOPOLOGY_STATES: [(TopologyState, &str); 8] = [
    (TopologyState::Starting, "starting"),
    (TopologyState::Ready, "ready"),
    (TopologyState::Degraded(Degraded::NotConnected), "degradedNotConnected"),
    (TopologyState::Degraded(Degraded::RegistryUnavailable), "degradedRegistryUnavailable"),
    (TopologyState::Degraded(Degraded::DescriptorsExhausted), "degradedDescriptorsExhausted"),
    (TopologyState::Degraded(Degraded::HostError), "degradedHostError"),
    (TopologyState::Stopping, "stopping"),
    (TopologyState::Stopped, "stopped"),
];

// ---- The list ----

/// Every metric: first those of the engine, then those of topologies.
pub(super) static FAMILIES: &[Family] = &[
    engine(state_set(HOST_STATE, "The state of the host"), |all, emit| {
        states(emit, HOST_STATE, &HOST_STATES, &all.snapshot.host);
    }),
    engine(
        gauge("wakeful_paused", "1 while the host takes no application records, otherwise 0"),
        |all, emit| {
            count(emit, u64::from(all.snapshot.pressure == Pressure::Paused));
        },
    ),
    engine(
        gauge("wakeful_calls_waiting", "Calls of tokio or Python that wait for a peer, room or a place"),
        |all, emit| {
            count(emit, all.snapshot.calls_waiting as u64);
        },
    ),
    engine(
        spans("wakeful_turn_duration_seconds", "Duration of a turn, including the handlers that it calls"),
        |all, emit| histogram(emit, &all.turns),
    ),
    engine(
        counter(
            "wakeful_turns_overdue",
            "Turns that exceeded their budget, because work for peers had waited too long",
        ),
        |all, emit| count(emit, all.snapshot.counters.turns_overdue),
    ),
    engine(
        counter(
            "wakeful_stalls",
            "Turns that came later than the engine wanted, and more than 1 s after the turn before",
        ),
        |all, emit| count(emit, all.snapshot.stalls),
    ),
    engine(
        in_unit(
            counter(
                "wakeful_unwatched_seconds",
                "Clock time that late turns left unwatched, and that counts against no peer",
            ),
            "seconds",
        ),
        |all, emit| emit(None, MetricValue::Span(all.snapshot.unwatched)),
    ),
    engine(
        in_unit(gauge("wakeful_longest_gap_seconds", "The longest gap between two turns"), "seconds"),
        |all, emit| emit(None, MetricValue::Span(all.snapshot.longest_gap)),
    ),
    engine(
        gauge("wakeful_requests_pending", "Requests of this host that wait for their replies"),
        |all, emit| {
            number(emit, all.snapshot.requests);
        },
    ),
    engine(
        gauge("wakeful_replies_owed", "Requests of peers that wait for this host's replies"),
        |all, emit| {
            number(emit, all.snapshot.replies);
        },
    ),
    engine(
        counter("wakeful_requests_unclaimed", "Requests of peers that the host neither answered nor claimed"),
        |all, emit| count(emit, all.snapshot.counters.unclaimed),
    ),
    engine(
        counter("wakeful_work_refused", "Requests and messages that arrived while the host took no new work"),
        |all, emit| count(emit, all.snapshot.counters.work_refused),
    ),
    engine(counter("wakeful_records_dropped", "Records that reached no handler, by reason"), |all, emit| {
        let counters = &all.snapshot.counters;
        let dropped = [
            ("lateReply", counters.late_replies),
            ("misdirected", counters.misdirected),
            ("unadmitted", counters.unadmitted),
            ("unsubscribed", counters.unsubscribed),
        ];
        kinds(emit, "reason", dropped);
    }),
    engine(counter("wakeful_protocol_errors", "Records that broke the protocol"), |all, emit| {
        count(emit, all.snapshot.counters.protocol_errors);
    }),
    engine(
        counter(
            "wakeful_failed_handshakes",
            "Accepted connections that did not complete ZeroMQ's own handshake",
        ),
        |all, emit| count(emit, all.snapshot.counters.failed_handshakes),
    ),
    engine(
        counter("wakeful_evictions", "Accepted connections that gave way to a newer one in their handshake"),
        |all, emit| count(emit, all.snapshot.counters.evictions),
    ),
    engine(counter("wakeful_keys_refused", "Connection attempts whose key is not allowed"), |all, emit| {
        count(emit, all.snapshot.counters.keys_refused);
    }),
    engine(
        gauge("wakeful_connections_unadmitted", "Accepted connections that are not admitted yet"),
        |all, emit| number(emit, all.snapshot.unadmitted),
    ),
    engine(
        gauge("wakeful_connections_silent", "Accepted connections that have sent no record yet"),
        |all, emit| number(emit, all.snapshot.silent),
    ),
    engine(
        gauge(
            "wakeful_connections_fenced",
            "Accepted connections that the engine has ended, but whose transport is still up",
        ),
        |all, emit| number(emit, all.snapshot.fenced_open),
    ),
    engine(
        gauge(
            "wakeful_file_descriptors_exhausted",
            "1 while the process has no file descriptor left, otherwise 0",
        ),
        |all, emit| count(emit, u64::from(all.snapshot.descriptors_exhausted_for.is_some())),
    ),
    engine(
        counter("wakeful_file_descriptor_shortages", "How often the process ran out of file descriptors"),
        |all, emit| count(emit, all.snapshot.counters.exhaustions),
    ),
    engine(
        gauge("wakeful_contexts", "ZeroMQ contexts of this engine, each with two threads"),
        |all, emit| number(emit, all.snapshot.contexts),
    ),
    topology(state_set(TOPOLOGY_STATE, "The state of the topology"), every, |row, emit| {
        states(emit, TOPOLOGY_STATE, &TOPOLOGY_STATES, &row.status.state);
    }),
    topology(
        gauge("wakeful_connections_ready", "Ready connections, and for a subscriber its ready publishers"),
        connects,
        |row, emit| number(emit, row.status.ready),
    ),
    topology(
        gauge(
            "wakeful_connections_late",
            "Ready connections without an answer or a publisher's record for 6 s of watched time",
        ),
        connects,
        |row, emit| number(emit, row.status.late),
    ),
    topology(
        gauge("wakeful_not_connected", "Endpoints that are wanted and not connected"),
        dials,
        |row, emit| {
            number(emit, row.status.not_connected);
        },
    ),
    topology(gauge("wakeful_not_required", "Endpoints that need no connection"), dials, |row, emit| {
        number(emit, row.status.not_required);
    }),
    topology(
        counter("wakeful_connections_opened", "Connections and publishers that became ready"),
        connects,
        |row, emit| count(emit, row.totals.opened),
    ),
    topology(
        counter(
            "wakeful_connections_lost",
            "Admitted connections and ready publishers that were lost, by reason",
        ),
        connects,
        |row, emit| kinds(emit, "reason", row.totals.lost.iter()),
    ),
    topology(
        counter("wakeful_connect_failures", "Failed attempts to connect, by reason"),
        dials,
        |row, emit| kinds(emit, "reason", row.totals.failed.iter().chain(row.totals.tls_failed.iter())),
    ),
    topology(
        counter("wakeful_connections_refused", "Connections that this host refused, by reason"),
        |end| accepts(end) || matches!(end, Registration::Publisher(_)),
        |row, emit| kinds(emit, "reason", row.totals.refused.iter()),
    ),
    topology(
        counter(
            "wakeful_probes_missed",
            "Warnings that a probe had no answer for 5 s, at most two until the next answer",
        ),
        asks,
        |row, emit| count(emit, row.totals.missed),
    ),
    topology(
        spans("wakeful_probe_round_trip_seconds", "Time from the first sending of a probe to its answer"),
        asks,
        |row, emit| histogram(emit, &row.totals.round_trips),
    ),
    topology(
        counter("wakeful_received_records", "Records that were handled, including control records"),
        connects,
        |row, emit| count(emit, row.totals.received.served),
    ),
    topology(
        in_unit(
            counter("wakeful_received_bytes", "Bytes of handled records, including their headers"),
            "bytes",
        ),
        connects,
        |row, emit| count(emit, row.totals.received.bytes),
    ),
    topology(
        counter(
            "wakeful_received_held",
            "Records that were held for a later turn, because of a used-up share or a pause",
        ),
        connects,
        |row, emit| count(emit, row.totals.received.held),
    ),
    topology(
        counter(
            "wakeful_shares_ended",
            "How often a peer had its full share in a turn, by the cap that it reached",
        ),
        connects,
        |row, emit| {
            let received = &row.totals.received;
            let caps = [
                ("records", received.capped_by_records),
                ("bytes", received.capped_by_bytes),
                ("time", received.capped_by_time),
            ];
            kinds(emit, "cap", caps);
        },
    ),
    topology(
        counter("wakeful_sent_records", "Application records that were accepted for sending"),
        sends,
        |row, emit| count(emit, row.totals.sent.records),
    ),
    topology(
        in_unit(counter("wakeful_sent_bytes", "Bytes of accepted records, including their headers"), "bytes"),
        sends,
        |row, emit| count(emit, row.totals.sent.bytes),
    ),
    topology(
        counter("wakeful_queue_full", "Records that were refused because the peer's queue was full"),
        asks,
        |row, emit| count(emit, row.totals.sent.queue_full),
    ),
    topology(
        counter("wakeful_requests_ended", "Requests of this host that ended, by outcome"),
        requests,
        |row, emit| kinds(emit, "outcome", row.totals.completed.iter()),
    ),
    topology(
        spans(
            "wakeful_request_duration_seconds",
            "Time from a request of this host to its end, whatever the outcome",
        ),
        requests,
        |row, emit| histogram(emit, &row.totals.request_times),
    ),
    topology(
        in_unit(gauge("wakeful_send_window_bytes", "What the peers have promised to hold"), "bytes"),
        asks,
        |row, emit| count(emit, row.flow.send_window),
    ),
    topology(
        in_unit(gauge("wakeful_in_flight_bytes", "What was sent and is not confirmed"), "bytes"),
        asks,
        |row, emit| count(emit, row.flow.in_flight),
    ),
    topology(
        in_unit(gauge("wakeful_queued_bytes", "What waits for credit or for the transport"), "bytes"),
        asks,
        |row, emit| count(emit, row.flow.queued),
    ),
    topology(
        in_unit(
            gauge(
                "wakeful_receive_window_bytes",
                "Present size of the receive windows; after they shrink, more than this can be unhandled",
            ),
            "bytes",
        ),
        asks,
        |row, emit| count(emit, row.flow.receive_window),
    ),
    topology(
        in_unit(
            gauge("wakeful_unhandled_bytes", "What was received under credit and is not handled"),
            "bytes",
        ),
        asks,
        |row, emit| count(emit, row.flow.unhandled),
    ),
    topology(
        in_unit(
            counter(
                "wakeful_blocked_seconds",
                "Time for which accepted records waited, over all connections",
            ),
            "seconds",
        ),
        asks,
        |row, emit| emit(None, MetricValue::Span(row.totals.sent.blocked)),
    ),
    topology(
        counter(
            "wakeful_unconfirmed_messages",
            "Messages not confirmed as handled when their connection ended",
        ),
        asks,
        |row, emit| count(emit, row.totals.unconfirmed),
    ),
    engine(
        in_unit(
            gauge("wakeful_shared_memory_bytes", "Shared memory that is mapped for connections"),
            "bytes",
        ),
        |all, emit| count(emit, all.snapshot.shared_memory_bytes),
    ),
    engine(
        gauge("wakeful_shared_memory_connections", "Connections that use shared memory; a mesh peer has two"),
        |all, emit| count(emit, all.ring_connections),
    ),
    engine(
        counter(
            "wakeful_unhandled_records",
            "Records that had arrived, and that the end of their connection cut off",
        ),
        |all, emit| count(emit, all.snapshot.counters.unhandled),
    ),
    engine(
        counter("wakeful_requests_skipped", "Requests of peers that reached no handler, by reason"),
        |all, emit| {
            let counters = &all.snapshot.counters;
            kinds(
                emit,
                "reason",
                [("expired", counters.requests_expired), ("waitedTooLong", counters.requests_shed)],
            );
        },
    ),
    topology(
        gauge("wakeful_subscribers", "Connected subscribers of a publisher"),
        |end| !connects(end),
        |row, emit| number(emit, row.status.ready),
    ),
    topology(
        counter("wakeful_published_missed", "Published records that never arrived, as gaps report them"),
        |end| !sends(end),
        |row, emit| count(emit, row.totals.missed_records),
    ),
    topology(
        counter(
            "wakeful_published_skipped",
            "Records that a newer one of their topic replaced at the subscriber",
        ),
        |end| !sends(end),
        |row, emit| count(emit, row.totals.skipped_records),
    ),
    topology(
        counter(
            "wakeful_published_dropped",
            "Records dropped for slow or ending subscribers; only the direct transport counts them",
        ),
        |end| matches!(end, Registration::Publisher(_)),
        |row, emit| row.status.dropped.into_iter().for_each(|dropped| count(emit, dropped)),
    ),
    engine(
        counter("wakeful_secrets_refused", "Connection attempts with a wrong secret, or without one"),
        |all, emit| count(emit, all.snapshot.counters.secrets_refused),
    ),
    topology(
        counter("wakeful_tls_failures", "Accepted connections whose TLS handshake failed, by reason"),
        |end| !matches!(end, Registration::Client(_) | Registration::Subscriber(_)),
        |row, emit| kinds(emit, "reason", row.totals.tls_refused.iter()),
    ),
    topology(expiry("wakeful_tls_expiry_timestamp_seconds"), every, |row, emit| {
        row.totals.tls_expiry.into_iter().for_each(|at| count(emit, at));
    }),
    sessions(expiry("wakeful_session_tls_expiry_timestamp_seconds"), |group, emit| {
        group.tls_expiry.into_iter().for_each(|at| count(emit, at));
    }),
    sessions(gauge("wakeful_sessions_open", "Open sessions"), |group, emit| number(emit, group.open)),
    sessions(counter("wakeful_sessions_opened", "Sessions that were opened"), |group, emit| {
        count(emit, group.opened);
    }),
    sessions(
        counter("wakeful_sessions_failed", "Connections that were refused, or attempts that failed"),
        |group, emit| count(emit, group.failed),
    ),
    sessions(
        counter(
            "wakeful_session_tls_failures",
            "Connections or attempts whose TLS handshake failed, by reason",
        ),
        |group, emit| kinds(emit, "reason", group.tls_failed.iter()),
    ),
    sessions(counter("wakeful_sessions_closed", "Sessions that ended, by reason"), |group, emit| {
        kinds(emit, "reason", group.closed.iter());
    }),
    sessions(
        counter("wakeful_session_received_packets", "Packets of sessions that were handled"),
        |group, emit| count(emit, group.received.records),
    ),
    sessions(
        in_unit(counter("wakeful_session_received_bytes", "Payload bytes of handled packets"), "bytes"),
        |group, emit| count(emit, group.received.bytes),
    ),
    sessions(
        counter("wakeful_session_sent_packets", "Packets that were accepted for sending"),
        |group, emit| count(emit, group.sent.records),
    ),
    sessions(
        in_unit(counter("wakeful_session_sent_bytes", "Payload bytes of accepted packets"), "bytes"),
        |group, emit| count(emit, group.sent.bytes),
    ),
    sessions(counter("wakeful_session_queue_full", "Packets that met a full queue"), |group, emit| {
        count(emit, group.queue_full);
    }),
    sessions(
        counter("wakeful_session_replaced", "Waiting pushes that a newer one replaced"),
        |group, emit| {
            count(emit, group.replaced);
        },
    ),
    sessions(
        in_unit(gauge("wakeful_session_queue_bytes", "Memory of the queues whose sockets are full"), "bytes"),
        |group, emit| count(emit, group.queue_memory),
    ),
];
