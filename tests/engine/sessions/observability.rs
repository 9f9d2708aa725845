//! Sessions in snapshots and metrics.

use wakeful_testkit::openmetrics::Exposed;
use wakeful_testkit::{CHANNEL, Config, Node, s, seeded};

use super::kit::*;

#[test]
fn a_snapshot_lists_sessions_up_to_its_limit() {
    let mut rig = Rig::on(Node::with(Config { snapshot_entries_max: 2, ..seeded() }), listener());
    let clients = [rig.open(), rig.open(), rig.open()];
    rig.pass(s(1));
    rig.write(&clients[0].0, &message(b"abc"));
    rig.payload();
    rig.pass(s(2));
    let snapshot = rig.node.engine.snapshot();
    assert_eq!((snapshot.sessions.len(), snapshot.left_out.sessions), (2, 1));
    let first = &snapshot.sessions[0];
    assert_eq!((first.session.id(), first.open_for, first.silent_for), (clients[0].1, s(3), s(2)));
    assert_eq!((first.queued_bytes, first.received.records, first.received.bytes), (0, 1, 15));
    let line = format!("sessions {CHANNEL} at {}: 3 open, 0 refused", rig.address);
    assert!(snapshot.to_string().contains(&line), "{snapshot}");
}

#[test]
fn metrics_count_sessions_and_packets_without_a_series_for_a_client() {
    let mut rig = Rig::with(listener().sessions_max(2));
    let read = |rig: &Rig| Exposed::read(&rig.node.engine.metrics().to_string());
    let before = read(&rig);
    let ((_slow, id), (bad, _)) = (rig.open(), rig.open());
    rig.read(&rig.connect(), usize::MAX);
    rig.write(&bad, &[PING, &message(b"abc"), b"nonsense"].concat());
    rig.payload();
    rig.closed();
    let pushed = rig.fill(id);
    let after = read(&rig);
    assert_eq!(before.series(), after.series());
    for (name, label, value) in [
        ("wakeful_sessions_open", ("topology", "Stream"), 1),
        ("wakeful_sessions_opened_total", ("name", CHANNEL), 2),
        ("wakeful_sessions_failed_total", ("name", CHANNEL), 1),
        ("wakeful_sessions_closed_total", ("reason", "protocol"), 1),
        ("wakeful_sessions_closed_total", ("reason", "silent"), 0),
        ("wakeful_session_received_packets_total", ("name", CHANNEL), 1),
        ("wakeful_session_received_bytes_total", ("name", CHANNEL), 3),
        ("wakeful_session_sent_packets_total", ("name", CHANNEL), pushed),
        ("wakeful_session_sent_bytes_total", ("name", CHANNEL), pushed * LARGEST.len()),
        ("wakeful_session_queue_full_total", ("name", CHANNEL), 1),
    ] {
        assert_eq!(after.value(name, &[label]).to_string(), value.to_string(), "{name}");
    }
}
