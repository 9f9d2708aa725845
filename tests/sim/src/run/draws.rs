//! The random choices of a run: its nodes, their hosts and configurations, its fuzzers and its faults.

use std::simulated;
use std::time::Duration;

use zmq::world::Habits;

use super::faults::Fault;
use wakeful::Transport;

use crate::budget::{Budget, Toll, draw_cost};
use crate::fuzz::{self, Fuzzer};
use crate::host::{Role, Style};
use crate::ledger::TOPICS;
use crate::node::{MILLI, Node, SECOND, Sizes};
use crate::payload::BYTES_MAX;
use crate::plain_server::PLAIN_SERVER;
use crate::setup::{Bound, Config, Ends};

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
    /// Some nodes have no credit.
    Mixed,
    /// Handlers are so slow that a backlog lasts longer than a deadline.
    SlowHandlers,
    /// Records are larger than the windows, and hosts often do not turn for seconds.
    LargeRecords,
    /// The only faults are pauses. They must cost no connection between nodes.
    Pauses,
    /// The only fault is that one node leaves with enough time. No message must stay unconfirmed.
    Rollout,
    /// Slow handlers work for a long time on one packed burst.
    Surge,
    /// Bursts of requests and their large replies fill the queues.
    Crowded,
    /// The only faults are changes of lists, filters and weights. They must cause no verdict, and leave no message
    /// unconfirmed.
    Changes,
    /// Thousands of requests end together, and each of these events takes its time.
    Storm,
}

impl Theme {
    pub(super) fn draw(is_fuzzing: bool) -> Self {
        match below(if is_fuzzing { 8 } else { 18 }) {
            0..=3 => Self::Plain,
            4..=7 => Self::Mixed,
            8 => Self::SlowHandlers,
            9 | 15 => Self::LargeRecords,
            10 => Self::Pauses,
            11 => Self::Rollout,
            12 => Self::Surge,
            13 | 14 => Self::Crowded,
            16 => Self::Changes,
            _ => Self::Storm,
        }
    }

    /// Returns whether peers without an engine take part. They have no credit, so overload can cost them their
    /// connections.
    pub(super) fn has_strangers(self) -> bool {
        !matches!(self, Self::SlowHandlers | Self::LargeRecords | Self::Surge | Self::Crowded | Self::Storm)
    }

    /// Returns whether a record may wait longer than a deadline for its handler.
    pub(super) fn has_backlogs(self) -> bool {
        matches!(self, Self::SlowHandlers | Self::Surge)
    }
}

fn draw_style(role: &Role) -> Style {
    let every = match below(4) {
        0 => 0,
        1 => between(MILLI, 20 * MILLI),
        _ => between(50 * MILLI, 2 * SECOND),
    };
    let odd_bytes = if one_in(32) { BYTES_MAX } else { [300, 300, 6 << 10, 36 << 10][below(4) as usize] };
    Style {
        reaction: if one_in(4) { between(MILLI, 20 * MILLI) } else { between(MICRO, 50 * MICRO) },
        interval: match below(8) {
            0 | 1 => 16 * MILLI,
            2 => between(30 * MILLI, 100 * MILLI),
            _ => 0,
        },
        cost: if one_in(4) { between(10 * MICRO, 200 * MICRO) } else { 0 },
        every: if role.speaks() { every } else { 0 },
        burst: if one_in(4) { between(1, 60) as u32 } else { between(1, 4) as u32 },
        bytes: if one_in(2) { between(8, 400) as usize } else { 8 },
        odd_one_in: 8,
        odd_bytes,
        odd_total: (4 * odd_bytes).clamp(100 << 10, BYTES_MAX),
        surge: 0,
        asks: if one_in(2) { between(1, 3) as u32 } else { 0 },
        short_patience: if one_in(4) { between(MILLI, 2 * SECOND) } else { 0 },
        cancels: one_in(4),
        echoes: if one_in(2) { below(60) } else { 0 },
        keys: if one_in(3) { between(1, 4) as u8 } else { 0 },
        keeps_key_order: one_in(2),
        requests_per_member_max: (one_in(5) && !role.is_gateway()).then(|| between(1, 4) as u32),
        closes_early: one_in(3),
        sent_max: between(10, 600),
        calm_burst_max: u32::MAX,
        answers_after: match below(6) {
            0 | 1 if *role == Role::Back => between(MILLI, 200 * MILLI),
            0 | 1 => between(MILLI, 25 * SECOND),
            2 => 1,
            _ => 0,
        },
        reply_bytes: 0,
        defers_for: if one_in(3) { 1 << between(10, 31) } else { 0 },
        discards: one_in(2),
        orders_max: between(2, 100) as usize,
    }
}

/// Changes a style to suit a theme.
fn adapt(style: Style, role: &Role, theme: Theme) -> Style {
    match theme {
        Theme::Surge => Style {
            cost: if *role == Role::Publisher { 0 } else { between(5 * MILLI, 15 * MILLI) },
            every: if style.every > 0 || *role == Role::Publisher { between(SECOND, 8 * SECOND) } else { 0 },
            burst: style.burst.min(4),
            surge: between(500, if role.is_fanout() { 5_000 } else { 2_000 }) as u32,
            bytes: 8,
            odd_bytes: 300,
            ..style
        },
        Theme::LargeRecords => {
            let odd_bytes = if one_in(3) { 150 << 10 } else { BYTES_MAX };
            let (burst, sent_max) = (style.burst.clamp(2, 8), style.sent_max / 6);
            Style { odd_one_in: between(1, 3), odd_bytes, odd_total: 3 * odd_bytes, burst, sent_max, ..style }
        }
        _ if role.is_fanout() => style,
        Theme::SlowHandlers => {
            let style = Style { cost: between(15 * MILLI, 40 * MILLI), burst: style.burst.min(15), ..style };
            // The backlog of this sender alone outlasts a deadline.
            let flood =
                Style { every: 20 * MILLI, burst: 15, bytes: 8, odd_bytes: 300, sent_max: 1_000, ..style };
            if style.every > 0 && one_in(2) { flood } else { style }
        }
        // Each record takes a frame, so the transport's queue is full before the credit is spent.
        Theme::Crowded if role.speaks() && one_in(4) => {
            Style { every: between(100 * MILLI, 200 * MILLI), burst: 1, bytes: 400, sent_max: 500, ..style }
        }
        Theme::Crowded => {
            let burst = between(10, 60) as u32;
            Style {
                every: if role.speaks() { between(500 * MILLI, 4 * SECOND) } else { 0 },
                burst,
                asks: if one_in(3) { style.asks } else { burst },
                bytes: if one_in(4) { style.bytes } else { between(4_000, 12_000) as usize },
                reply_bytes: if one_in(8) { 70_000 } else { between(3_000, 12_000) as usize },
                cancels: one_in(2),
                keys: if one_in(3) { 0 } else { between(1, 4) as u8 },
                sent_max: style.sent_max / 2,
                calm_burst_max: 24,
                ..style
            }
        }
        // No answer comes before a short time-out.
        Theme::Storm => Style {
            every: if role.speaks() { between(SECOND, 8 * SECOND) } else { 0 },
            burst: style.burst.min(4),
            surge: if one_in(3) { 0 } else { between(500, 3_000) as u32 },
            asks: u32::MAX,
            short_patience: between(MILLI, 500 * MILLI),
            answers_after: between(SECOND, 5 * SECOND),
            bytes: 8,
            odd_bytes: 300,
            interval: style.interval.min(MILLI),
            ..style
        },
        Theme::Pauses | Theme::Rollout | Theme::Changes => Style { discards: false, ..style },
        Theme::Mixed | Theme::Plain => style,
    }
}

fn draw_config(theme: Theme) -> Config {
    let mut config = Config::draw_seed();
    if one_in(3) || theme == Theme::Crowded && !one_in(4) {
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

fn draw_sizes() -> Sizes {
    Sizes {
        window_budget: if one_in(3) { below(1 << 20) } else { 256 << 20 },
        window_max: if one_in(4) { between(64 << 10, 256 << 10) as u32 } else { 896 << 10 },
        queue_max: one_in(3).then(|| 1 << between(0, 17)),
    }
}

fn draw_roles(theme: Theme, is_described: bool) -> Vec<Role> {
    let mut roles = Vec::new();
    let topology = match (theme, below(5)) {
        (Theme::Surge | Theme::LargeRecords, _) if one_in(2) => 1,
        // A publisher has no queue that fills, and a gateway needs credit for its pauses.
        (Theme::Crowded, 1) | (Theme::Mixed, 2) | (Theme::Storm, 1 | 2) => 0,
        (_, topology) => topology,
    };
    match topology {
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
        2 => {
            let backs: Vec<usize> = (1..=between(1, 2) as usize).collect();
            roles.push(Role::Gateway { backs: backs.clone() });
            roles.extend(backs.iter().map(|_| Role::Back));
            roles.extend((0..between(1, 2)).map(|_| Role::Client { servers: vec![0] }));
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
    roles
}

/// Gives a publisher queues that overflow. The least bound in bytes holds many small records, so its records grow.
fn shorten_queues(publisher: &mut Node, transport: Transport, theme: Theme) {
    if transport != Transport::Direct {
        publisher.bound = Bound::Records(publisher.fanout_queue);
        return;
    }
    publisher.bound = Bound::draw_short();
    if theme != Theme::Surge {
        publisher.style.bytes = between(500, 6_000) as usize;
    }
}

pub(super) fn draw_nodes(theme: Theme, transport: Transport) -> Vec<Node> {
    let is_described = one_in(3);
    let roles = draw_roles(theme, is_described);
    // In a third of the fanout runs, the publishers send more than a subscriber can read (contract §4).
    let is_flooded = matches!(roles[0], Role::Publisher) && theme != Theme::Surge && one_in(3);
    let is_numbered = matches!(roles[0], Role::Publisher) && (theme == Theme::Surge || one_in(2));
    let ends = Ends::draw(transport, is_numbered);
    let number = |(number, role): (usize, Role)| {
        let mut style = adapt(draw_style(&role), &role, theme);
        if is_flooded {
            style = match role {
                Role::Publisher => Style { every: 100 * MILLI, burst: 6, sent_max: u64::MAX, ..style },
                _ => Style { cost: between(15 * MILLI, 40 * MILLI), interval: 0, ..style },
            };
        }
        let config = draw_config(theme);
        // With longer intervals, such a host would be too slow for its peers.
        let has_one_record_a_share = theme == Theme::Crowded && config.share_bytes_max <= 4 << 10;
        if style.cost > 0 || config.queue_frames_max < 20 || has_one_record_a_share {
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
        if one_in(2) {
            node.fanout_queue = between(4, 16) as u32;
            if node.role == Role::Publisher {
                shorten_queues(&mut node, transport, theme);
            }
        }
        node.may_retain = node.role == Role::Publisher && one_in(3);
        (node.is_described, node.is_numbered, node.ends) = (is_described, is_numbered, ends);
        (node.sizes, node.defers_flush) = (draw_sizes(), !one_in(3));
        node.budget = Budget::draw();
        node.budget.toll.fit(node.style.interval);
        if theme == Theme::Storm {
            node.budget.toll = Toll::steady(draw_cost());
            // Its events take at most about 20 s, which is more than the deadline of a peer.
            node.style.surge = node.style.surge.min((20 * SECOND / node.budget.toll.event) as u32);
        }
        // One step in 16 ms is too little for a host's records. Only peers with credit survive that.
        if node.budget.is_zero() {
            let may_starve = !theme.has_strangers() && !node.role.is_fanout();
            node.style.interval = if may_starve { node.style.interval.min(16 * MILLI) } else { 0 };
        }
        node
    };
    roles.into_iter().enumerate().map(number).collect()
}

/// Draws the habits of libzmq's network, and the size of each buffer of TCP.
pub(super) fn draw_network(theme: Theme, nodes: &[Node]) -> (Habits, usize) {
    let latency = if one_in(3) { (MILLI, 40 * MILLI) } else { (20 * MICRO, 200 * MICRO) };
    let io_lag = if one_in(4) { 5 * MILLI } else { 30 * MICRO };
    let monitor_lag = if one_in(4) { 20 * MILLI } else { 20 * MICRO };
    let buffer = if one_in(3) || theme == Theme::Crowded && one_in(2) { 1 << 10 } else { 32 << 10 };
    // TCP carries one buffer in each latency, and in each turn of its hosts. A probe must get past the largest record,
    // and large replies must get through although one end turns rarely.
    let has_large_replies = nodes.iter().any(|node| node.style.reply_bytes > 0);
    let needs_room = |Node { style, .. }: &Node| {
        style.odd_bytes > 64 << 10 || has_large_replies && style.interval > 16 * MILLI
    };
    let tcp_buffer = match nodes.iter().any(needs_room) {
        true => 1 << between(18, 22),
        false if latency.0 >= MILLI => 64 << 10,
        false => (2 * buffer).max(16 << 10),
    };
    (Habits { latency, io_lag, monitor_lag, buffer }, tcp_buffer)
}

/// Draws a time in which one host turns only now and then, in a quarter of the runs and in most with large records.
pub(super) fn draw_naps(theme: Theme, nodes: &[Node], span: u64) -> Vec<(u64, Fault)> {
    let has_naps = match theme {
        Theme::LargeRecords => !one_in(4),
        _ => one_in(4),
    };
    // Subscribers and clients come last.
    let node = nodes.len() - 1 - below(if one_in(2) { 1 } else { nodes.len() as u64 }) as usize;
    let mut at = below(span.min(20 * SECOND));
    let most = if one_in(2) { 400 * MILLI } else { 3 * SECOND };
    let nap = |_| {
        let (begins, lasts) = (at, between(150 * MILLI, most));
        at += lasts + nodes[node].style.reaction + between(1, MILLI);
        (begins, Fault::Nap { node, lasts })
    };
    (0..if has_naps { between(1, 8 * SECOND / most * 2) } else { 0 }).map(nap).collect()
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

/// Draws a change of a list, a filter or a weight.
fn draw_change(nodes: &[Node]) -> Fault {
    let lasts = draw_span();
    loop {
        let Node { number: node, ref role, .. } = nodes[below(nodes.len() as u64) as usize];
        let peer = role.wanted().get(below(role.wanted().len() as u64) as usize);
        return match (role, peer) {
            (_, Some(&peer)) if !one_in(3) => Fault::Unlist { node, peer, lasts },
            (Role::Subscriber { .. }, _) => {
                Fault::Unfilter { node, topic: below(TOPICS.into()) as u8, lasts }
            }
            (Role::Client { .. } | Role::Publisher, _) => continue,
            _ => Fault::Weigh { node, weight: if one_in(4) { between(1, 1_000) as u16 } else { 0 }, lasts },
        };
    }
}

fn draw_fault(nodes: &[Node]) -> Fault {
    let count = nodes.len();
    let node = below(count as u64) as usize;
    let other = (node + 1 + below(count as u64 - 1) as usize) % count;
    let lasts = draw_span();
    match below(23) {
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
        18 => Fault::Prepare { node, lasts },
        15 | 19 => Fault::Lag { node, lasts: between(100 * MILLI, LAG_MAX) },
        16 => Fault::Late { peer: other, node, lasts: between(MILLI, 2 * SECOND) },
        17 => Fault::Close { node },
        _ => draw_change(nodes),
    }
}

/// Draws a fault that fills the queues to a node that is called, and mostly another that meets them.
fn draw_congestion(nodes: &[Node], at: u64) -> Vec<(u64, Fault)> {
    let callers: Vec<_> = nodes.iter().filter(|node| !node.role.wanted().is_empty()).collect();
    let Node { number: from, ref role, style, .. } = *callers[below(callers.len() as u64) as usize];
    let node = role.wanted()[below(role.wanted().len() as u64) as usize];
    let lasts = between(3 * SECOND, 20 * SECOND);
    // Behind single records, payload and an ACK wait for the same slot.
    if style.burst == 1 {
        return vec![(at, Fault::Wall { from, to: node, lasts: between(6 * SECOND, 10 * SECOND) })];
    }
    // The replies to a paused caller fill their queue.
    if one_in(6) {
        return vec![(at, Fault::Pause { node: from, lasts })];
    }
    let next = match below(11) {
        0..=3 => Fault::Weigh { node, weight: 0, lasts },
        4..=6 => Fault::Drain { node, lasts },
        7 => Fault::Leave { node, lasts: lasts / 2 },
        8 => Fault::Kill { node: from, lasts },
        9 => draw_change(nodes),
        _ => draw_fault(nodes),
    };
    vec![(at, Fault::Pause { node, lasts }), (at + between(lasts / 4, lasts), next)]
}

/// Draws when a fault begins, and the fault. Half of the suspended machines and stopped processes are not
/// alone: one other node or all others fall asleep at the same time. They wake together or one after the
/// other.
pub(super) fn draw_faults(theme: Theme, nodes: &[Node], span: u64) -> Vec<(u64, Fault)> {
    let count = nodes.len();
    // A surge comes early, and a fault should meet its backlog.
    let span = if matches!(theme, Theme::Surge | Theme::Storm) { span.min(25 * SECOND) } else { span };
    let node = below(count as u64) as usize;
    match theme {
        Theme::Pauses => return vec![(below(span), Fault::Pause { node, lasts: draw_span() })],
        Theme::Rollout => return vec![(below(span), Fault::Leave { node, lasts: 40 * SECOND })],
        Theme::Changes => return vec![(below(span), draw_change(nodes))],
        Theme::Surge if one_in(2) => return vec![(below(span), draw_change(nodes))],
        Theme::Crowded if !one_in(5) => return draw_congestion(nodes, below(span)),
        _ => {}
    }
    let (at, first) = (below(span), draw_fault(nodes));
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
