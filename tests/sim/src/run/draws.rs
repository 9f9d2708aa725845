//! The random choices of a run: its nodes, their hosts and configurations, its fuzzers and its faults.

use std::simulated;
use std::time::Duration;

use wakeful::Config;

use super::faults::Fault;
use crate::fuzz::{self, Fuzzer};
use crate::node::{MILLI, Node, Role, SECOND, Style};
use crate::plain_server::PLAIN_SERVER;

pub const MICRO: u64 = 1_000;
/// The longest time for which an I/O thread stands still.
pub(super) const LAG_MAX: u64 = 4 * SECOND;

pub fn below(bound: u64) -> u64 {
    simulated::draw() % bound.max(1)
}

pub fn one_in(many: u64) -> bool {
    below(many) == 0
}

pub fn between(least: u64, most: u64) -> u64 {
    least + below(most - least + 1)
}

/// What a run is mainly about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Theme {
    /// Any faults.
    Plain,
    /// Some nodes have no credit, and some of these take no packs.
    Mixed,
    /// Handlers are so slow that a backlog lasts longer than a deadline.
    SlowHandlers,
    /// Records are larger than the first window.
    LargeRecords,
    /// The only faults are pauses. They must cost no connection between nodes.
    Pauses,
    /// The only fault is that one node leaves with enough time. No message must stay unconfirmed.
    Rollout,
}

impl Theme {
    pub(super) fn draw(is_fuzzing: bool) -> Self {
        match below(if is_fuzzing { 8 } else { 12 }) {
            0..=3 => Self::Plain,
            4..=7 => Self::Mixed,
            8 => Self::SlowHandlers,
            9 => Self::LargeRecords,
            10 => Self::Pauses,
            _ => Self::Rollout,
        }
    }

    /// Returns whether peers without an engine take part. They have no credit, so overload can cost them their
    /// connections.
    pub(super) fn has_strangers(self) -> bool {
        !matches!(self, Self::SlowHandlers | Self::LargeRecords)
    }
}

fn draw_style(role: &Role) -> Style {
    let says = matches!(role, Role::Client { .. } | Role::Mesh { .. } | Role::Publisher);
    let every = match below(4) {
        0 => 0,
        1 => between(MILLI, 20 * MILLI),
        _ => between(50 * MILLI, 2 * SECOND),
    };
    Style {
        reaction: if one_in(4) { between(MILLI, 20 * MILLI) } else { between(MICRO, 50 * MICRO) },
        interval: match below(8) {
            0 | 1 => 16 * MILLI,
            2 => between(30 * MILLI, 100 * MILLI),
            _ => 0,
        },
        cost: if one_in(4) { between(10 * MICRO, 200 * MICRO) } else { 0 },
        every: if says { every } else { 0 },
        burst: if one_in(4) { between(1, 60) as u32 } else { between(1, 4) as u32 },
        bytes: if one_in(2) { between(8, 400) as usize } else { 8 },
        large_bytes: if one_in(4) && *role != Role::Publisher { 6 << 10 } else { 0 },
        asks: one_in(2),
        sent_max: between(10, 600),
        answers_after: if one_in(3) { between(MILLI, 25 * SECOND) } else { 0 },
    }
}

fn draw_config() -> Config {
    let mut config = Config { seed: Some(simulated::draw()), ..Config::default() };
    if one_in(3) {
        config.queue_frames_max = between(2, 20) as u16;
    }
    if one_in(4) {
        config.receiving_time_max = Duration::from_micros(100);
    }
    if one_in(4) {
        config.share_bytes_max = 4 << 10;
    }
    if one_in(4) {
        config.retry_wait_max = Duration::from_millis(if one_in(2) { 100 } else { 1000 });
    }
    config
}

pub(super) fn draw_nodes(theme: Theme) -> Vec<Node> {
    let is_described = one_in(3);
    let mut roles = Vec::new();
    match below(4) {
        0 => {
            let servers: Vec<usize> = (0..between(1, 2) as usize).collect();
            roles.extend(servers.iter().map(|_| Role::Server));
            let clients = between(1, 3);
            let plain = (theme.has_strangers() && one_in(2)).then_some(PLAIN_SERVER);
            let all: Vec<usize> = servers.into_iter().chain(plain).collect();
            roles.extend((0..clients).map(|_| Role::Client { servers: all.clone() }));
        }
        1 => {
            let publishers: Vec<usize> = (0..between(1, 3) as usize).collect();
            roles.extend(publishers.iter().map(|_| Role::Publisher));
            let subscribers = between(1, 2);
            roles.extend((0..subscribers).map(|_| Role::Subscriber { publishers: publishers.clone() }));
        }
        _ => {
            let count = between(2, 4) as usize;
            let is_mutual = is_described || one_in(2);
            for node in 0..count {
                let wanted = |other: &usize| *other != node && (is_mutual || *other < node);
                roles.push(Role::Mesh { peers: (0..count).filter(wanted).collect() });
            }
        }
    }
    // In a quarter of the fanout runs, the publishers send more than a subscriber can read (contract §4).
    let is_flooded = matches!(roles[0], Role::Publisher) && one_in(4);
    let is_numbered = matches!(roles[0], Role::Publisher) && one_in(2);
    let number = |(number, role): (usize, Role)| {
        let mut style = draw_style(&role);
        if is_flooded {
            style = match role {
                Role::Publisher => Style { every: 100 * MILLI, burst: 6, sent_max: u64::MAX, ..style },
                _ => Style { cost: between(15 * MILLI, 40 * MILLI), interval: 0, ..style },
            };
        }
        if !matches!(role, Role::Publisher | Role::Subscriber { .. }) {
            match theme {
                Theme::SlowHandlers => {
                    (style.cost, style.burst) = (between(15 * MILLI, 40 * MILLI), style.burst.min(15));
                    // The backlog of this sender alone outlasts a deadline.
                    if style.every > 0 && one_in(2) {
                        style = Style {
                            every: 20 * MILLI,
                            burst: 15,
                            bytes: 8,
                            large_bytes: 0,
                            sent_max: 1_000,
                            ..style
                        };
                    }
                }
                Theme::LargeRecords => {
                    (style.large_bytes, style.burst, style.sent_max) =
                        (150 << 10, style.burst.min(8), style.sent_max / 6)
                }
                Theme::Mixed | Theme::Plain | Theme::Pauses | Theme::Rollout => {}
            }
        }
        let config = draw_config();
        // With longer intervals, such a host would be too slow for its peers.
        if style.cost > 0 || config.queue_frames_max < 20 {
            style.interval = style.interval.min(16 * MILLI);
        }
        // Such a host would handle at most three records in each turn. Clients can send more than it could
        // handle within the deadline.
        if config.receiving_time_max < Duration::from_nanos(3 * style.cost) {
            style.interval = 0;
        }
        let mut node = Node::new(number, role, style, config);
        node.keeps_generation = one_in(8);
        // Short queues lose records without any fault.
        node.numbered_queue = is_numbered.then(|| if one_in(2) { between(4, 16) as u32 } else { 1_000 });
        node.is_described = is_described;
        node
    };
    roles.into_iter().enumerate().map(number).collect()
}

/// Creates one fuzzer for each listening lane of the first node, and one that listens itself, in a quarter of
/// the runs and in all runs under `--fuzz`. The listening lane of a publisher reads only filters.
pub(super) fn draw_fuzzers(role: &Role, is_fuzzing: bool) -> Vec<Fuzzer> {
    let ports: &[u16] = match role {
        Role::Server => &[5000],
        Role::Mesh { .. } => &[5000, 5001],
        _ => &[],
    };
    if !is_fuzzing && !one_in(4) {
        return Vec::new();
    }
    let every = if is_fuzzing { fuzz::OFTEN } else { fuzz::RARELY };
    let dialling = ports.iter().map(|port| Fuzzer::new(format!("tcp://10.0.0.0:{port}"), 2 * SECOND, every));
    dialling.chain([Fuzzer::listening(role, 2 * SECOND, every)]).collect()
}

fn draw_span() -> u64 {
    match below(5) {
        0 => between(MILLI, 900 * MILLI),
        1 => between(SECOND, 5 * SECOND),
        2 => between(5 * SECOND, 16 * SECOND),
        3 => between(16 * SECOND, 40 * SECOND),
        _ => between(14 * SECOND, 17 * SECOND),
    }
}

fn draw_fault(count: usize) -> Fault {
    let node = below(count as u64) as usize;
    let other = (node + 1 + below(count as u64 - 1) as usize) % count;
    let lasts = draw_span();
    match below(18) {
        0 | 1 => Fault::Stop { node, lasts },
        2 => Fault::Suspend { node, lasts },
        3 => Fault::Kill { node, lasts },
        4 => Fault::Wall { from: node, to: other, lasts },
        5 => Fault::Split { one: node, other, lasts },
        6 => Fault::Reset { one: node, other },
        7 => Fault::Pause { node, lasts },
        8 => Fault::Drain { node, lasts },
        9 => Fault::Unregister { node, lasts },
        10 => Fault::Scarce { node, lasts },
        11 => Fault::Store { lasts },
        12 => Fault::Freeze { node, lasts },
        13 => Fault::Jump { node, by: if one_in(2) { lasts as i64 } else { -(lasts as i64) } },
        14 => Fault::Leave { node, lasts },
        15 => Fault::Lag { node, lasts: between(100 * MILLI, LAG_MAX) },
        16 => Fault::Late { peer: other, node, lasts: between(MILLI, 2 * SECOND) },
        _ => Fault::Close { node },
    }
}

/// Draws when a fault begins, and the fault. Half of the suspended machines and stopped processes are not
/// alone: one other node or all others fall asleep at the same time. They wake together or one after the
/// other.
pub(super) fn draw_faults(theme: Theme, count: usize, span: u64) -> Vec<(u64, Fault)> {
    let node = below(count as u64) as usize;
    match theme {
        Theme::Pauses => return vec![(below(span), Fault::Pause { node, lasts: draw_span() })],
        Theme::Rollout => return vec![(below(span), Fault::Leave { node, lasts: 40 * SECOND })],
        _ => {}
    }
    let (at, first) = (below(span), draw_fault(count));
    let (node, lasts) = match first {
        Fault::Stop { node, lasts } | Fault::Suspend { node, lasts } if one_in(2) => (node, lasts),
        _ => return vec![(at, first)],
    };
    let others = if one_in(2) { 1 } else { count - 1 };
    let apart = if one_in(2) { 0 } else { between(MILLI, 5 * SECOND) };
    let asleep = |place: usize| {
        let (node, lasts) = ((node + place) % count, lasts + place as u64 * apart);
        match first {
            Fault::Stop { .. } => (at, Fault::Stop { node, lasts }),
            _ => (at, Fault::Suspend { node, lasts }),
        }
    };
    (0..=others).map(asleep).collect()
}
