//! The state of the nodes, from their `snapshot` lines.

use std::collections::{BTreeMap, VecDeque};
use std::time::Instant;

use crate::input::log_line;
use crate::lines::objects::{Connection, Snapshot, Source};
use crate::lines::{self, Heard};
use crate::text::printable;
use crate::watch::feed::News;
use crate::watch::remarks::Remarks;

/// The number of round trips that are kept for each peer.
const TRIPS: usize = 32;

/// All nodes, in the order of their sources.
#[derive(Clone, Default)]
pub struct Model {
    pub nodes: Vec<Node>,
    /// The time of this process, if it keeps one.
    pub now: Option<Instant>,
}

/// The state of a node.
#[derive(Clone, Default)]
pub struct Node {
    pub name: String,
    /// `None` before the first snapshot.
    pub host: Option<String>,
    /// The last snapshot, without its peers.
    pub report: Snapshot,
    pub peers: BTreeMap<String, Peer>,
    /// The number of lines that are no JSON object with an event.
    pub broken_lines: u64,
    /// The reason why no more lines will arrive.
    pub ended: Option<String>,
    /// Whether the node's last line says that it has stopped.
    pub has_stopped: bool,
    pub remarks: Remarks,
    was_heard: bool,
    /// The time of the last snapshot, by the node's own clock.
    at_ms: u64,
    /// When the last snapshot came, and the time between the last two snapshots.
    seen_at: Option<Instant>,
    report_ms: u64,
}

/// The state of a peer.
#[derive(Clone, Default)]
pub struct Peer {
    pub state: String,
    /// The watched time until the peer's deadline.
    pub left_ms: Option<u64>,
    pub asks: u64,
    /// The age of the oldest unanswered probe.
    pub asked_ms: Option<u64>,
    /// The round trips of the last probes in microseconds, the newest at the end.
    pub trips: VecDeque<u64>,
    /// Received records per second since the snapshot before.
    pub in_rate: u64,
    pub out_rate: u64,
    /// The peer's part of all records that the node receives, in percent.
    pub share: u64,
    /// Whether a cap ended the peer's share of a turn since the snapshot before.
    pub is_flooding: bool,
    received: u64,
    sent: u64,
    capped: u64,
    answered: Option<(u64, u64, u64)>,
}

impl Model {
    pub fn new(names: impl IntoIterator<Item = String>) -> Self {
        let nodes =
            names.into_iter().map(|name| Node { name: printable(&name), ..Node::default() }).collect();
        Self { nodes, now: None }
    }

    /// Handles a message from a source.
    pub fn take(&mut self, number: usize, news: News) {
        let Some(node) = self.nodes.get_mut(number) else { return };
        match news {
            News::Ended(why) => node.ended = Some(why),
            News::Line(line) => match log_line(line.as_bytes()) {
                Ok(Some(line)) => node.hear(lines::read(line), self.now),
                Ok(None) => {}
                Err(_) => node.broken_lines += 1,
            },
        }
    }
}

impl Node {
    fn hear(&mut self, (at_ms, heard): (Option<u64>, Heard), now: Option<Instant>) {
        let is_earlier = at_ms.is_some_and(|at_ms| at_ms < self.at_ms);
        let has_stopped = matches!(heard, Heard::Stopped);
        // What was known of a run holds neither after its end nor for the next run.
        if has_stopped || self.has_stopped || is_earlier {
            let name = std::mem::take(&mut self.name);
            *self = Self { name, has_stopped, broken_lines: self.broken_lines, ..Self::default() };
        }
        self.was_heard = true;
        if let Heard::Snapshot(snapshot) = heard {
            let at_ms = at_ms.unwrap_or_default();
            (self.at_ms, self.report_ms) = (at_ms, at_ms.saturating_sub(self.at_ms));
            self.remarks.take(&snapshot, self.report_ms);
            self.take(*snapshot);
            self.seen_at = now;
        }
    }

    /// Returns true if the node prints lines, but has printed no snapshot.
    pub fn lacks_report(&self) -> bool {
        self.was_heard && self.host.is_none() && !self.has_stopped
    }

    /// Returns true if the last snapshot still describes the node.
    pub fn is_current(&self, now: Option<Instant>) -> bool {
        self.ended.is_none() && self.silent_ms(now).is_none()
    }

    fn take(&mut self, line: Snapshot) {
        (self.host, self.report) = (Some(line.host.to_lowercase()), line);
        let sources = self.report.sources.drain(..).map(|source| {
            let Source { mut rid, endpoint, name, state, left_ms, received, capped, .. } = source;
            rid.rid.get_or_insert(endpoint);
            Connection { name, rid, state, left_ms, received, capped, ..Connection::default() }
        });
        let (mut before, mut alike) = (std::mem::take(&mut self.peers), BTreeMap::new());
        for seen in self.report.connections.drain(..).chain(sources) {
            let key = format!("{} of {}", seen.rid.rid.as_deref().unwrap_or("?"), seen.name);
            // Names that differ only in what cannot be shown must not hide each other.
            let count = alike.entry(key.clone()).and_modify(|count| *count += 1).or_insert(1);
            let key = if *count > 1 { format!("{key} ({count})") } else { key };
            let peer = before.remove(&key).unwrap_or_default();
            self.peers.insert(key, peer.after(seen, self.report_ms));
        }
        let all: u64 = self.peers.values().map(|peer| peer.in_rate).sum();
        for peer in self.peers.values_mut() {
            peer.share = (peer.in_rate * 100).checked_div(all).unwrap_or_default();
        }
    }

    /// Returns for how many milliseconds no snapshot has come, if that is more than 3 s and more than three
    /// reports. Such a node hangs or has gone: a file does not end when its writer does.
    pub fn silent_ms(&self, now: Option<Instant>) -> Option<u64> {
        let silent = now?.saturating_duration_since(self.seen_at?).as_millis() as u64;
        (silent > 3_000.max(3 * self.report_ms)).then_some(silent)
    }

    /// Returns the number of ready peers, and how many of them are late. A node that ended or is silent has none.
    pub fn counts(&self, now: Option<Instant>) -> (usize, usize) {
        if !self.is_current(now) {
            return (0, 0);
        }
        let ready = self.peers.values().filter(|peer| peer.state == "Ready");
        ready.fold((0, 0), |(ready, late), peer| (ready + 1, late + usize::from(peer.is_late())))
    }
}

impl Peer {
    /// Updates the peer from the next snapshot, `passed_ms` milliseconds later.
    fn after(mut self, seen: Connection, passed_ms: u64) -> Self {
        let (received, sent, capped) = (seen.received.records, seen.sent.records, seen.capped.iter().sum());
        let is_same = received >= self.received && sent >= self.sent && !self.state.is_empty();
        let rate = |now: u64, before: u64| {
            if is_same { ((now - before) * 1_000).checked_div(passed_ms).unwrap_or_default() } else { 0 }
        };
        (self.in_rate, self.out_rate) = (rate(received, self.received), rate(sent, self.sent));
        self.is_flooding = is_same && capped > self.capped;
        (self.received, self.sent, self.capped) = (received, sent, capped);
        (self.state, self.left_ms, self.asks, self.asked_ms) =
            (seen.state, seen.left_ms, seen.asks, seen.asked_ms);
        let answered = seen.round_trip.map(|trip| (trip.last_us, trip.smoothed_us, trip.worst_us));
        // Snapshots repeat the last round trip until the next answer, usually for five seconds.
        if let Some((last, ..)) = answered.filter(|_| answered != self.answered) {
            if self.trips.len() == TRIPS {
                self.trips.pop_front();
            }
            self.trips.push_back(last);
            self.answered = answered;
        }
        self
    }

    /// Returns true if no answer or record has arrived for six seconds of watched time.
    pub fn is_late(&self) -> bool {
        self.left_ms.is_some_and(|left| left <= 9_000)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use serde_json::json;

    use super::*;

    fn snapshot(at_ms: u64, records: u64, left_ms: u64, last_us: u64) -> News {
        News::Line(
            json!({
                "event": "snapshot", "at_ms": at_ms, "host": "Serving", "pressure": "Running", "stalls": 1,
                "connections": [{
                    "rid": "trader", "name": "orders", "state": "Ready", "left_ms": left_ms, "asks": 1,
                    "capped": [records / 100, 0, 0], "received": { "records": records }, "sent": { "records": 0 },
                    "round_trip": { "last_us": last_us, "smoothed_us": 1, "worst_us": last_us },
                }],
            })
            .to_string(),
        )
    }

    fn peer(model: &Model) -> &Peer {
        &model.nodes[0].peers["trader of orders"]
    }

    #[test]
    fn rates_cover_the_time_between_two_snapshots_and_each_round_trip_counts_once() {
        let mut model = Model::new(["gateway".to_owned()]);
        model.take(0, snapshot(1_000, 100, 12_000, 300));
        assert_eq!((peer(&model).in_rate, peer(&model).is_late()), (0, false));
        model.take(0, snapshot(1_500, 350, 9_000, 300));
        assert_eq!((peer(&model).in_rate, peer(&model).share, peer(&model).is_late()), (500, 100, true));
        assert!(peer(&model).is_flooding);
        model.take(0, snapshot(2_000, 350, 9_000, 400));
        assert_eq!((peer(&model).in_rate, peer(&model).is_flooding), (0, false));
        assert_eq!(peer(&model).trips, [300, 400]);
        assert_eq!(model.nodes[0].counts(None), (1, 1));
    }

    /// A restarted process counts from zero.
    #[test]
    fn a_counter_that_goes_back_gives_a_rate_of_zero() {
        let mut model = Model::new(["gateway".to_owned()]);
        model.take(0, snapshot(9_000, 1_000, 12_000, 300));
        model.take(0, snapshot(500, 10, 15_000, 300));
        assert_eq!(peer(&model).in_rate, 0);
    }

    #[test]
    fn broken_lines_are_counted_and_change_nothing_else() {
        let mut model = Model::new(["gateway".to_owned()]);
        model.take(0, snapshot(1_000, 100, 12_000, 300));
        for line in ["", "{", "[1]", "nonsense", "{\"event\":7}", "\u{1b}[2J", "null"] {
            model.take(0, News::Line(line.to_owned()));
        }
        // The first line has wrong types. The second comes from an unknown source.
        model.take(0, News::Line(r#"{"event":"snapshot","connections":7,"stalls":"many"}"#.to_owned()));
        model.take(7, News::Line("{}".to_owned()));
        assert_eq!(model.nodes[0].broken_lines, 6);
        model.take(0, News::Ended("source ended".to_owned()));
        assert_eq!(model.nodes[0].ended.as_deref(), Some("source ended"));
    }

    #[test]
    fn no_name_holds_a_control_character() {
        let mut model = Model::new(["gateway".to_owned()]);
        let line = json!({ "event": "snapshot", "connections": [{ "rid": "\u{1b}[2J", "name": "a\t\nb" }] });
        model.take(0, News::Line(line.to_string()));
        assert_eq!(model.nodes[0].peers.keys().collect::<Vec<_>>(), ["·[2J of a··b"]);
    }

    #[test]
    fn a_node_whose_lines_stop_is_silent_and_its_peers_no_longer_count() {
        let mut model = Model::new(["gateway".to_owned()]);
        let begin = Instant::now();
        let after = |ms| Some(begin + Duration::from_millis(ms));
        for at_ms in [1_000, 3_000] {
            model.now = after(at_ms);
            model.take(0, snapshot(at_ms, 1, 9_000, 300));
        }
        let node = &model.nodes[0];
        assert_eq!((node.silent_ms(after(9_000)), node.counts(after(9_000))), (None, (1, 1)));
        assert_eq!((node.silent_ms(after(9_001)), node.counts(after(9_001))), (Some(6_001), (0, 0)));
    }
}
