//! Tests what the dashboard draws.

use ratatui::Terminal;
use ratatui::backend::TestBackend;
use serde_json::json;

use super::*;
use crate::watch::feed::News;

fn scene() -> Model {
    let mut model = Model::new(["gateway".to_owned(), "gone".to_owned()]);
    for at_ms in [1_000, 2_000] {
        let connection = |rid: &str, left_ms: u64, records: u64, capped: u64| {
            json!({
                "rid": rid, "name": "orders", "state": "Ready", "left_ms": left_ms, "asks": 2, "asked_ms": 7_100,
                "capped": [capped, 0, 0], "received": { "records": records * at_ms }, "sent": { "records": at_ms },
                "round_trip": { "last_us": at_ms, "smoothed_us": 1, "worst_us": 1 },
            })
        };
        let line = json!({
            "event": "snapshot", "at_ms": at_ms, "host": "Serving", "pressure": "Running", "stalls": 2,
            "last_stalls": [{ "ago_ms": 3_000, "unwatched_ms": 4_100 }],
            "connections": [connection("calm", 14_200, 1, 0), connection("frozen", 3_100, 0, 0), connection("flooder", 12_000, 99, at_ms)],
            "losses": [{ "who": "trader-7 of ClientServer orders", "reason": "NoAnswer", "ago_ms": 12_300 }],
        });
        model.take(0, News::Line(line.to_string()));
    }
    model.take(1, News::Line("half a li".to_owned()));
    model.take(1, News::Ended("source ended".to_owned()));
    model
}

fn drawn(width: u16, height: u16, view: &mut View) -> Vec<String> {
    let mut terminal = Terminal::new(TestBackend::new(width, height)).unwrap();
    terminal.draw(|frame| draw(frame, &scene(), view)).unwrap();
    let buffer = terminal.backend().buffer();
    (0..height).map(|y| (0..width).map(|x| buffer[(x, y)].symbol()).collect()).collect()
}

#[test]
fn at_80_by_24_all_important_facts_are_visible() {
    let lines = drawn(80, 24, &mut View::default());
    let at = |words: &str| {
        lines.iter().position(|line| line.contains(words)).unwrap_or_else(|| panic!("{words}: {lines:#?}"))
    };
    assert!(lines[0].contains("2 nodes  3 peers ready  1 late"));
    at("2, 4.1 s unwatched 3.0 s ago");
    at("source ended");
    at("12.3 s ago  gateway lost trader-7 of ClientServer orders: NoAnswer");
    let (frozen, flooder, calm) = (at("frozen of orders"), at("flooder of orders"), at("calm of orders"));
    assert!(frozen < flooder && flooder < calm, "the next verdict comes first");
    assert!(lines[frozen].contains("████···········  3.1"), "{}", lines[frozen]);
    assert!(lines[frozen].contains("▄█ 2.0 ms") || lines[frozen].contains("█ 2.0 ms"), "{}", lines[frozen]);
    assert!(lines[flooder].contains("99 %"), "{}", lines[flooder]);
}

#[test]
fn if_space_is_short_nodes_in_trouble_are_shown_and_the_others_are_counted() {
    let mut model = Model::new((1..=12).map(|number| format!("node-{number}")));
    model.take(11, News::Ended("it has ended".to_owned()));
    let mut terminal = Terminal::new(TestBackend::new(80, 24)).unwrap();
    terminal.draw(|frame| draw(frame, &model, &mut View::default())).unwrap();
    let text: String =
        terminal.backend().buffer().content().iter().map(ratatui::buffer::Cell::symbol).collect();
    assert!(text.contains("(4 more nodes)") && text.contains("node-12") && !text.contains("node-8"));
}

#[test]
fn a_wide_terminal_shows_more_and_a_small_one_shows_the_size_it_needs() {
    let wide = drawn(160, 50, &mut View::default()).join("\n");
    assert!(wide.contains("OUT/s") && wide.contains("broken lines: 1"), "{wide}");
    for (width, height) in [(1, 1), (20, 3), (59, 24), (80, 11)] {
        let small = drawn(width, height, &mut View::default()).join("");
        let words = format!("watch needs 60x12, this is {width}x{height}");
        assert!(words.starts_with(small.trim()) || small.contains(&words), "{small}");
    }
    for size in [(60, 12), (61, 13), (300, 100)] {
        drawn(size.0, size.1, &mut View::default());
    }
}

#[test]
fn peers_can_be_filtered_sorted_and_scrolled_to_the_last_one() {
    let mut view = View { filter: "fl".to_owned(), ..View::default() };
    let lines = drawn(80, 24, &mut view).join("\n");
    assert!(lines.contains("flooder of") && !lines.contains("calm of"));
    let mut view = View { order: Order::Traffic, scroll: 1_000, ..View::default() };
    let lines = drawn(80, 24, &mut view);
    let at = |words: &str| lines.iter().position(|line| line.contains(words)).unwrap();
    assert!(at("flooder of") < at("calm of"));
    assert_eq!(view.scroll, 0, "all peers fit on the screen");
}

fn screen(lines: &[&str]) -> String {
    let mut model = Model::new(["gateway".to_owned()]);
    for line in lines {
        model.take(0, News::Line((*line).to_owned()));
    }
    let mut terminal = Terminal::new(TestBackend::new(80, 24)).unwrap();
    terminal.draw(|frame| draw(frame, &model, &mut View::default())).unwrap();
    terminal.backend().to_string()
}

fn report(at_ms: u64, total: u64) -> String {
    let line = json!({
        "event": "snapshot", "at_ms": at_ms, "host": "Serving", "registry_unavailable_ms": 4_000,
        "intents": [{ "name": "c", "endpoint": "ipc://a", "state": "Connecting", "last_failure": "Unreachable" }],
        "connections": [{ "rid": "slow", "name": "c", "state": "Ready", "blocked_ms": total, "flow": { "queued": 2_048 } }],
        "session_groups": [{ "name": "players", "open": 3, "received": { "records": total } }],
    });
    format!("Jan  5 10:00:00 host wakeful[7]: {line}")
}

#[test]
fn unreachable_endpoints_blocked_senders_and_sessions_are_shown_from_a_syslog() {
    let shown = screen(&[&report(1_000, 0), "", &report(2_000, 900)]);
    for words in [
        "cannot reach ipc://a of c: Unreachable",
        "is blocked by slow of c: 2 KiB",
        "sessions of players: 3 open, 0 refused, 900 in/s",
        "cannot read its registry for 4 s",
    ] {
        assert!(shown.contains(words) && !shown.contains("broken"), "{words}: {shown}");
    }
    assert!(!screen(&[&report(2_000, 900), &report(3_000, 900)]).contains("is blocked"));
}

#[test]
fn a_stopped_node_has_no_peers_and_its_next_run_is_asked_for_reports() {
    let lines = [&report(1_000, 0), r#"{"event":"stopped"}"#, r#"{"event":"listening"}"#];
    let shown = screen(&lines[..2]);
    assert!(
        shown.contains("stopped") && shown.contains("0 peers ready") && !shown.contains("slow"),
        "{shown}"
    );
    let shown = screen(&lines);
    assert!(shown.contains("--report") && !shown.contains("stopped"), "{shown}");
}

#[test]
fn long_names_differ_at_80_columns_wherever_they_are_shown() {
    let rids = ["1", "2"].map(|end| format!("{}#{end}", "gateway-europe-west-".repeat(4)));
    let line = |at_ms: u64| {
        let peer = |rid| json!({ "rid": rid, "name": "orders", "state": "Ready", "queue_full": at_ms });
        let loss = |rid| json!({ "who": format!("{rid} of ClientServer orders"), "reason": "NoAnswer" });
        let (peers, losses) = (rids.each_ref().map(peer), rids.each_ref().map(loss));
        json!({ "event": "snapshot", "at_ms": at_ms, "connections": peers, "losses": losses }).to_string()
    };
    let shown = screen(&[&line(1_000), &line(2_000)]);
    for end in ["#1", "#2"] {
        for place in ["ready", "is blocked", ": NoAnswer"] {
            assert!(
                shown.lines().any(|line| line.contains(end) && line.contains(place)),
                "{end} {place}: {shown}"
            );
        }
    }
}

#[test]
fn characters_that_steer_a_terminal_are_not_shown_and_hide_no_peer() {
    let peers = ["a\u{9b}b", "a\u{202e}b"].map(|rid| json!({ "rid": rid, "name": "c", "state": "Ready" }));
    let shown = screen(&[&json!({ "event": "snapshot", "connections": peers }).to_string()]);
    assert!(shown.contains("2 peers ready") && shown.contains("a·b of c (2)"), "{shown}");
    assert!(!shown.contains(['\u{9b}', '\u{202e}']));
}

#[test]
fn a_node_with_shared_memory_names_the_peers_that_lack_it() {
    let peers = json!([{ "rid": "near", "shared_memory": true }, { "rid": "far" }]);
    let line = json!({ "event": "snapshot", "at_ms": 1_000, "host": "Serving", "connections": peers });
    let shown = screen(&[&line.to_string()]);
    assert!(shown.contains("shared memory with 1 of 2 peers, not with far"), "{shown}");
    assert!(!screen(&[&report(1_000, 0)]).contains("shared memory"));
}
