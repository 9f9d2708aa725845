//! Tests the metrics: their format, their labels and their values.

use std::time::Duration;

use wakeful::{
    ChannelName, Client, Metric, MetricKind, MetricValue, Metrics, Pressure, Publisher, Registration, Server,
    Subscriber, Transport,
};
use wakeful_testkit::mesh::{listening, mesh, named, weight};
use wakeful_testkit::openmetrics::Exposed;
use wakeful_testkit::raw::{self, Raw, channel_send};
use wakeful_testkit::tls::USUAL;
use wakeful_testkit::{
    CHANNEL, Config, Node, any, channel, ms, mute, pair, rid, s, settle, token_in, transport, until,
    until_ready,
};

const SERVER: [(&str, &str); 3] = [("topology", "ClientServer"), ("end", "server"), ("name", CHANNEL)];
const CLIENT: [(&str, &str); 3] = [("topology", "ClientServer"), ("end", "client"), ("name", CHANNEL)];

fn exposed(node: &Node) -> Exposed {
    Exposed::read(&node.engine.metrics().to_string())
}

/// Returns a value of one end of the channel: `SERVER` or `CLIENT`.
fn of(node: &Node, end: [(&'static str, &'static str); 3], name: &str, more: &[(&str, &str)]) -> f64 {
    exposed(node).value(name, &[&end[..], more].concat())
}

#[test]
fn every_metric_appears_in_the_open_metrics_text_and_is_found_by_its_name() {
    let (mut server, mut client) = pair();
    let ticks = ChannelName::new("ticks").unwrap();
    let bound =
        server.engine.bind_publisher(Publisher::new(ticks.clone(), "tcp://127.0.0.1:0".parse().unwrap()));
    let at = wakeful::Endpoint::try_from(&bound.unwrap()).unwrap();
    client.engine.subscribe(Subscriber::new(ticks).filters_later().publisher(at)).unwrap();
    settle(&mut [&mut server, &mut client]);
    server
        .engine
        .listen_sessions(wakeful::SessionListener::new(channel(), "tcp://127.0.0.1:0".parse().unwrap()))
        .unwrap();
    transport::pin(Transport::Direct);
    let mut direct = Node::new();
    direct.engine.bind_publisher(Publisher::new(channel(), any()).tls(USUAL.1.shown())).unwrap();
    let listener = wakeful::SessionListener::new(channel(), "tls://127.0.0.1:0".parse().unwrap());
    direct.engine.listen_sessions(listener.tls(USUAL.1.shown())).unwrap();
    let mut seen: Vec<String> = Vec::new();
    for node in [&server, &client, &direct] {
        let exposed = exposed(node);
        for family in &exposed.0 {
            let metric = Metric::named(&family.name).unwrap();
            let kind = match metric.kind {
                MetricKind::Counter => "counter",
                MetricKind::Gauge => "gauge",
                MetricKind::Histogram => "histogram",
                MetricKind::StateSet => "stateset",
                _ => "another",
            };
            assert_eq!(family.kind, kind);
            if !seen.contains(&family.name) {
                seen.push(family.name.clone());
            }
        }
    }
    let all: Vec<_> = Metric::all().map(|metric| metric.name).collect();
    seen.sort_by_key(|name| all.iter().position(|there| there == name));
    assert_eq!(seen, all, "each metric must have samples in one of the engines");
    let unknown = Metric::named("wakeful_unknown").unwrap_err();
    assert_eq!(unknown.to_string(), "no metric is called `wakeful_unknown`");
}

#[test]
fn for_each_yields_the_same_samples_as_the_text() {
    let (server, _client) = pair();
    let metrics = server.engine.metrics();
    let exposed = Exposed::read(&metrics.to_string());
    let mut samples = 0;
    metrics.for_each(|sample| {
        samples += 1;
        let name = sample.metric.name;
        let (name, value) = match sample.value {
            MetricValue::Count(count) => (name.to_owned(), f64::from(u32::try_from(count).unwrap())),
            MetricValue::Span(span) => (name.to_owned(), span.as_secs_f64()),
            MetricValue::Spans { buckets, count, sum, .. } => {
                assert!(buckets.iter().all(|(bound, there)| *there <= count && *bound > Duration::ZERO));
                (format!("{name}_sum"), sum.as_secs_f64())
            }
            other => panic!("{other:?}"),
        };
        let name = if sample.metric.kind == MetricKind::Counter { format!("{name}_total") } else { name };
        assert_eq!(exposed.value(&name, sample.labels), value, "{name}");
    });
    assert!(samples > 60, "{samples}");
}

/// No label is an endpoint, a RID or a connection id (contract §9). So the number of series does not grow with the
/// number of peers.
/// Reported in tendermint/tendermint#2600, ZcashFoundation/zebra#10551, EmbarkStudios/quilkin#263.
#[test]
#[ignore = "takes long in real time"]
fn peers_that_come_and_go_add_no_series_and_appear_in_no_label() {
    let (mut node, at) = Node::server("server");
    let before = exposed(&node).series();
    for round in 0..40 {
        let raws: Vec<Raw> =
            (0..25).map(|number| Raw::join(&format!("peer-{round}-{number}"), &at, &mut node)).collect();
        assert_eq!(exposed(&node).series(), before);
        drop(raws);
        until(&mut [&mut node], "all gone", |nodes| nodes[0].ready_peers() == 0);
    }
    assert_eq!(of(&node, SERVER, "wakeful_connections_opened_total", &[]), 1_000.0);
    assert_eq!(exposed(&node).series(), before);
    let text = node.engine.metrics().to_string();
    for identity in ["peer-", "127.0.0.1", "tcp://", "server\"}\n0x"] {
        assert!(!text.contains(identity), "{identity}");
    }
}

#[test]
fn quotes_and_backslashes_in_a_channel_name_are_escaped_in_its_label() {
    let mut node = Node::new();
    let odd = ChannelName::new("a\"b\\c").unwrap();
    let client = Client::new(odd, rid("client")).server("tcp://127.0.0.1:1".parse().unwrap());
    node.engine.connect(client).unwrap();
    assert_eq!(exposed(&node).value("wakeful_not_connected", &[("name", "a\"b\\c")]), 1.0);
}

#[test]
fn ended_requests_are_counted_by_outcome() {
    let (mut server, mut client) = pair();
    let begin = |client: &mut Node, patience| client.engine.request(&channel(), &[b"?"], patience).unwrap();
    for decline in [false, true] {
        begin(&mut client, s(10));
        let mut token = None;
        until(&mut [&mut server, &mut client], "the request arrives", |nodes| {
            let mut events: Vec<_> = nodes[0].events().into_iter().map(|event| ((), event)).collect();
            token = token_in(&mut events);
            token.is_some()
        });
        let mut outbox = server.engine.outbox();
        let answered = if decline {
            outbox.decline(token.unwrap(), wakeful::DeclineReason::Rejected)
        } else {
            outbox.reply(token.unwrap(), &[b"!"])
        };
        answered.unwrap();
        drop(outbox);
        settle(&mut [&mut server, &mut client]);
    }
    let taken_back = begin(&mut client, s(10));
    assert!(client.engine.cancel(taken_back));
    begin(&mut client, ms(10));
    let _ = client.pass(s(3));
    begin(&mut client, s(10));
    settle(&mut [&mut server, &mut client]);
    drop(server);
    until(&mut [&mut client], "the loss", |nodes| nodes[0].ready_peers() == 0);
    settle(&mut [&mut client]);
    for outcome in ["replied", "declined", "cancelled", "timedOut", "routeLost"] {
        let ended = of(&client, CLIENT, "wakeful_requests_ended_total", &[("outcome", outcome)]);
        assert_eq!(ended, 1.0, "{outcome}");
    }

    let (_server, mut client) = pair();
    begin(&mut client, s(10));
    assert_eq!(exposed(&client).value("wakeful_requests_pending", &[]), 1.0);
    client.engine.stop(&mut client.inbox);
    assert_eq!(of(&client, CLIENT, "wakeful_requests_ended_total", &[("outcome", "shutdown")]), 1.0);
    assert_eq!(exposed(&client).value("wakeful_host_state", &[("wakeful_host_state", "stopped")]), 1.0);
}

/// Collectors read a counter that decreases as a restart of the process.
#[test]
fn traffic_counters_never_decrease_when_a_connection_ends() {
    let (mut server, mut client) = pair();
    for _ in 0..100 {
        client.engine.send(&channel(), &[b"twelve bytes"]).unwrap();
    }
    settle(&mut [&mut server, &mut client]);
    let figures = |node: &Node, end, names: [&str; 2]| names.map(|name| of(node, end, name, &[]));
    let received = ["wakeful_received_records_total", "wakeful_received_bytes_total"];
    let sent = ["wakeful_sent_records_total", "wakeful_sent_bytes_total"];
    let of_server = figures(&server, SERVER, received);
    let of_client = figures(&client, CLIENT, sent);
    assert!(of_server[0] >= 100.0 && of_client[0] == 100.0, "{of_server:?} {of_client:?}");
    assert!(of_client[1] >= 1_200.0 && of_server[1] >= of_client[1], "{of_server:?} {of_client:?}");
    // The server closes the connection to its client. Then the server stops.
    let peer = server.engine.snapshot().connections[0].peer.connection();
    server.engine.close(peer);
    until_ready(&mut [&mut server, &mut client], 0);
    settle(&mut [&mut server, &mut client]);
    assert!(figures(&server, SERVER, received)[0] >= of_server[0]);
    assert_eq!(figures(&client, CLIENT, sent), of_client);
    server.engine.stop(&mut server.inbox);
    assert!(figures(&server, SERVER, received)[0] >= of_server[0]);
}

#[test]
fn the_traffic_of_a_node_with_itself_stays_counted_after_a_stop() {
    let (mut node, _) = Node::join(listening("node").serve(named("work"), weight(100)));
    for _ in 0..100 {
        node.engine.send((&mesh(), &named("work")), &[b"to itself"]).unwrap();
    }
    settle(&mut [&mut node]);
    let sent = |node: &Node| exposed(node).value("wakeful_sent_records_total", &[("end", "node")]);
    assert_eq!(sent(&node), 100.0);
    node.engine.stop(&mut node.inbox);
    assert_eq!(sent(&node), 100.0);
}

#[test]
fn published_records_are_counted_at_the_publisher_and_at_the_subscriber() {
    let ticks = ChannelName::new("ticks").unwrap();
    let (mut publisher, mut subscriber) = (Node::new(), Node::new());
    let bound =
        publisher.engine.bind_publisher(Publisher::new(ticks.clone(), "tcp://127.0.0.1:0".parse().unwrap()));
    let at = wakeful::Endpoint::try_from(&bound.unwrap()).unwrap();
    subscriber.engine.subscribe(Subscriber::new(ticks.clone()).publisher(at).filter(b"")).unwrap();
    until(&mut [&mut publisher, &mut subscriber], "a record", |nodes| {
        nodes[0].engine.publish(&ticks, b"topic", &[b"part"]).unwrap();
        !nodes[1].engine.snapshot().sources.is_empty()
    });
    let sent = exposed(&publisher).value("wakeful_sent_records_total", &[("end", "publisher")]);
    let bytes = exposed(&publisher).value("wakeful_sent_bytes_total", &[("end", "publisher")]);
    assert!(sent >= 1.0 && (bytes - sent * 9.0).abs() < 0.5, "{sent} records, {bytes} bytes");
    let end = [("end", "subscriber")];
    assert!(exposed(&subscriber).value("wakeful_received_records_total", &end) >= 1.0);
    assert_eq!(exposed(&subscriber).value("wakeful_connections_opened_total", &end), 1.0);
}

#[test]
fn missed_probes_round_trips_and_late_connections_are_counted() {
    let (mut raw, mut node) = Raw::ready_client("raw");
    settle(&mut [&mut node]);
    let _ = node.pass(ms(900));
    raw.sync(&mut node);
    let id = raw.probes()[0];
    raw.send(&raw::ack(id), &[]);
    raw.sync(&mut node);
    let trips = "wakeful_probe_round_trip_seconds";
    assert_eq!(of(&node, SERVER, &format!("{trips}_count"), &[]), 1.0);
    assert_eq!(of(&node, SERVER, &format!("{trips}_bucket"), &[("le", "0.3")]), 0.0);
    assert_eq!(of(&node, SERVER, &format!("{trips}_bucket"), &[("le", "1.0")]), 1.0);
    assert_eq!(of(&node, SERVER, &format!("{trips}_sum"), &[]), 0.9);
    for (second, late) in [(5, 0.0), (6, 1.0), (14, 1.0)] {
        while node.engine.snapshot().connections[0].deadline_left.unwrap() > s(15 - second) {
            let _ = node.pass(ms(500));
            settle(&mut [&mut node]);
        }
        assert_eq!(of(&node, SERVER, "wakeful_connections_late", &[]), late, "after {second} s");
    }
    assert!(of(&node, SERVER, "wakeful_probes_missed_total", &[]) >= 1.0);
    raw.sync(&mut node);
    let id = *raw.probes().last().unwrap();
    raw.send(&raw::ack(id), &[]);
    raw.sync(&mut node);
    assert_eq!(of(&node, SERVER, "wakeful_connections_late", &[]), 0.0);
}

#[test]
fn a_flood_is_counted_as_ended_shares_and_a_refused_send_as_a_full_queue() {
    let (mut node, at) = Node::server("server");
    let raw = Raw::join("flooder", &at, &mut node);
    until(&mut [&mut node], "more than a share in one turn", |nodes| {
        for _ in 0..500 {
            raw.try_send(&channel_send(CHANNEL), &[b"x"]);
        }
        of(nodes[0], SERVER, "wakeful_shares_ended_total", &[("cap", "records")]) >= 1.0
    });
    let (_server, mut client) = pair();
    let record = vec![0; 1 << 16];
    while client.engine.send(&channel(), &[&record]).is_ok() {}
    assert_eq!(of(&client, CLIENT, "wakeful_queue_full_total", &[]), 1.0);
}

#[test]
fn refused_connections_and_failed_attempts_are_counted_by_reason() {
    let (mut node, at) = Node::server("server");
    let mut stranger = Raw::client("stranger", &at);
    stranger.admission.name = "another".to_owned();
    stranger.send(&raw::head(raw::HELLO, &stranger.admission.bytes()), &[]);
    stranger.wait(&mut node, raw::REJECT);
    let refused = |reason| of(&node, SERVER, "wakeful_connections_refused_total", &[("reason", reason)]);
    assert_eq!((refused("channelMismatch"), refused("duplicateConnection")), (1.0, 0.0));
    let mut client = Node::client("client", &"tcp://127.0.0.1:1".parse().unwrap());
    let failed =
        |node: &Node| of(node, CLIENT, "wakeful_connect_failures_total", &[("reason", "unreachable")]);
    until(&mut [&mut client], "three attempts", |nodes| {
        let _ = nodes[0].pass(s(1));
        failed(nodes[0]) >= 3.0
    });
}

#[test]
fn metrics_show_turns_stalls_and_a_pause() {
    // While a handshake runs, the engine wants a turn within 1 s.
    let (_mute, at) = mute();
    let mut node = Node::at_present(transport::engine(wakeful_testkit::seeded())).dialling("client", &at);
    for _ in 0..10 {
        let _ = node.turn();
    }
    let _ = node.pass(s(4));
    node.engine.outbox().set_pressure(Pressure::Paused);
    let exposed = exposed(&node);
    assert_eq!(exposed.value("wakeful_turn_duration_seconds_count", &[]), 11.0);
    assert!(exposed.value("wakeful_turn_duration_seconds_sum", &[]) > 0.0);
    assert_eq!(exposed.value("wakeful_stalls_total", &[]), 1.0);
    assert_eq!(exposed.value("wakeful_unwatched_seconds_total", &[]), 3.0);
    assert_eq!(exposed.value("wakeful_longest_gap_seconds", &[]), 4.0);
    assert_eq!(exposed.value("wakeful_paused", &[]), 1.0);
}

#[test]
fn an_unregistered_topology_has_no_metrics_and_counts_from_zero_once_registered_again() {
    let (mut server, client) = pair();
    drop(client);
    until(&mut [&mut server], "the loss", |nodes| nodes[0].ready_peers() == 0);
    assert_eq!(of(&server, SERVER, "wakeful_connections_opened_total", &[]), 1.0);
    server.engine.unregister(&Registration::Server(channel())).unwrap();
    assert!(!server.engine.metrics().to_string().contains("end=\"server\""));
    settle(&mut [&mut server]);
    let anew = Server::new(channel(), rid("server"), "tcp://127.0.0.1:0".parse().unwrap());
    server.engine.serve(anew).unwrap();
    assert_eq!(of(&server, SERVER, "wakeful_connections_opened_total", &[]), 0.0);
}

#[test]
fn reused_metrics_keep_no_old_values() {
    let (server, _client) = pair();
    let mut metrics = Metrics::default();
    server.engine.metrics_into(&mut metrics);
    let other = Node::with(Config::default());
    other.engine.metrics_into(&mut metrics);
    assert_eq!(metrics.to_string(), other.engine.metrics().to_string());
}
