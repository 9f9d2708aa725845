//! Draws the dashboard from the model. This module knows no terminal.

use std::cmp::Reverse;
use std::time::Instant;

use ratatui::Frame;
use ratatui::layout::{Constraint, Layout, Rect};
use ratatui::style::{Color, Modifier, Style, Stylize};
use ratatui::text::{Line, Span};
use ratatui::widgets::{Cell, Paragraph, Row, Table};

use crate::watch::model::{Model, Node, Peer};

/// The smallest size of a terminal in which the dashboard is readable.
const WIDTH_MIN: u16 = 60;
const HEIGHT_MIN: u16 = 12;
/// The deadline of a peer in seconds. The bar has one cell for each second.
const DEADLINE_S: u64 = 15;
const LOSSES_MAX: u16 = 6;
const NODES_MAX: u16 = 8;

/// The order of the peers.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum Order {
    /// The next verdict first.
    #[default]
    TimeLeft,
    Name,
    /// The most records per second first.
    Traffic,
}

impl Order {
    pub const fn next(self) -> Self {
        match self {
            Self::TimeLeft => Self::Name,
            Self::Name => Self::Traffic,
            Self::Traffic => Self::TimeLeft,
        }
    }

    const fn name(self) -> &'static str {
        match self {
            Self::TimeLeft => "time left",
            Self::Name => "name",
            Self::Traffic => "traffic",
        }
    }
}

/// The choices of the user.
#[derive(Default)]
pub struct View {
    pub order: Order,
    pub filter: String,
    /// Whether the user is typing the filter.
    pub is_typing: bool,
    pub is_paused: bool,
    /// The number of peers above the first visible one.
    pub scroll: usize,
}

pub fn draw(frame: &mut Frame<'_>, model: &Model, view: &mut View) {
    let area = frame.area();
    if area.width < WIDTH_MIN || area.height < HEIGHT_MIN {
        let words = format!("watch needs {WIDTH_MIN}x{HEIGHT_MIN}, this is {}x{}", area.width, area.height);
        return frame.render_widget(Paragraph::new(words), area);
    }
    let losses = losses(model);
    let node_rows = u16::try_from(model.nodes.len()).unwrap_or(NODES_MAX).min(NODES_MAX);
    let loss_rows =
        u16::try_from(losses.len()).unwrap_or(LOSSES_MAX).clamp(1, LOSSES_MAX.min(area.height / 5));
    let [title, nodes, peers, lost, keys] = Layout::vertical([
        Constraint::Length(1),
        Constraint::Length(node_rows + 1),
        Constraint::Min(3),
        Constraint::Length(loss_rows + 1),
        Constraint::Length(1),
    ])
    .areas(area);
    draw_title(frame, title, model, view);
    draw_nodes(frame, nodes, model);
    draw_peers(frame, peers, model, view);
    draw_losses(frame, lost, losses);
    draw_keys(frame, keys, view);
}

fn heading() -> Style {
    Style::new().fg(Color::DarkGray).add_modifier(Modifier::BOLD)
}

fn draw_title(frame: &mut Frame<'_>, area: Rect, model: &Model, view: &View) {
    let (ready, late) = model
        .nodes
        .iter()
        .map(|node| node.counts(model.now))
        .fold((0, 0), |(ready, late), node| (ready + node.0, late + node.1));
    let mut words = vec![
        " wakeful ".black().on_cyan().bold(),
        format!("  {} nodes  {ready} peers ready  ", model.nodes.len()).into(),
        if late > 0 { format!("{late} late").yellow().bold() } else { "none late".green() },
    ];
    if view.is_paused {
        words.push("   PAUSED".magenta().bold());
    }
    frame.render_widget(Line::from(words), area);
}

fn draw_nodes(frame: &mut Frame<'_>, area: Rect, model: &Model) {
    // Nodes in trouble first, if not all fit.
    let mut nodes: Vec<&Node> = model.nodes.iter().collect();
    let hidden = nodes.len().saturating_sub(usize::from(NODES_MAX));
    if hidden > 0 {
        nodes.sort_by_key(|node| !is_in_trouble(node, model.now));
    }
    let rows = nodes.into_iter().take(usize::from(NODES_MAX)).map(|node| {
        let (ready, late) = node.counts(model.now);
        let host = match (&node.ended, &node.host) {
            (Some(why), _) => why.clone().red(),
            (None, Some(_)) if node.silent_ms(model.now).is_some() => {
                format!("silent {}", seconds(node.silent_ms(model.now).unwrap_or_default())).red()
            }
            (None, None) => "no line yet".dark_gray(),
            (None, Some(host)) if node.is_paused => format!("{host}, paused").yellow(),
            (None, Some(host)) if host == "serving" => host.clone().green(),
            (None, Some(host)) => host.clone().yellow(),
        };
        let stalls = match node.ledger.first() {
            None => "none".dark_gray(),
            Some((ago, unwatched)) => {
                let words =
                    format!("{}, {} unwatched {} ago", node.stalls, seconds(*unwatched), seconds(*ago));
                if *ago < 60_000 { words.red() } else { words.yellow() }
            }
        };
        let mut trouble = vec![stalls];
        if node.left_out > 0 {
            trouble.push(format!("  {} peers left out", node.left_out).red());
        }
        if node.broken_lines > 0 {
            trouble.push(format!("  {} broken lines", node.broken_lines).red());
        }
        Row::new([
            Cell::from(node.name.clone().bold()),
            Cell::from(host),
            Cell::from(format!("{ready:>5}")),
            Cell::from(if late > 0 { format!("{late:>4}").yellow() } else { "   0".dark_gray() }),
            Cell::from(Line::from(trouble)),
        ])
    });
    let widths = [
        Constraint::Length(14),
        Constraint::Length(16),
        Constraint::Length(5),
        Constraint::Length(4),
        Constraint::Min(26),
    ];
    let more =
        if hidden > 0 { format!("OWN STALLS  ({hidden} more nodes)") } else { "OWN STALLS".to_owned() };
    let head = Row::new(["NODE", "HOST", "READY", "LATE", &more]).style(heading());
    frame.render_widget(Table::new(rows, widths).header(head), area);
}

fn is_in_trouble(node: &Node, now: Option<Instant>) -> bool {
    let has_stalled = node.ledger.first().is_some_and(|(ago, _)| *ago < 60_000);
    node.ended.is_some() || node.silent_ms(now).is_some() || has_stalled || node.counts(now).1 > 0
}

fn draw_peers(frame: &mut Frame<'_>, area: Rect, model: &Model, view: &mut View) {
    let mut peers: Vec<(&str, &str, &Peer)> = Vec::new();
    for node in &model.nodes {
        let all = node.peers.iter().map(|(key, peer)| (node.name.as_str(), key.as_str(), peer));
        peers.extend(all.filter(|(node, key, _)| node.contains(&view.filter) || key.contains(&view.filter)));
    }
    match view.order {
        Order::TimeLeft => {
            peers.sort_by_key(|(.., peer)| (peer.left_ms.is_none(), peer.left_ms.map(|left| left / 1_000)));
        }
        Order::Name => peers.sort_by_key(|(node, key, _)| (*key, *node)),
        Order::Traffic => peers.sort_by_key(|(.., peer)| Reverse(peer.in_rate + peer.out_rate)),
    }
    let rows_shown = usize::from(area.height.saturating_sub(1));
    view.scroll = view.scroll.min(peers.len().saturating_sub(rows_shown));
    let is_wide = area.width >= 100;
    let trips_shown = match area.width {
        0..=99 => 6,
        100..=139 => 12,
        _ => 24,
    };
    let rows = peers.iter().skip(view.scroll).take(rows_shown).map(|(node, key, peer)| {
        let mut cells = vec![
            Cell::from((*key).to_owned()),
            Cell::from(node.dark_gray()),
            Cell::from(bar(peer)),
            Cell::from(asks(peer)),
            Cell::from(trips(peer, trips_shown)),
            Cell::from(share(peer)),
        ];
        if is_wide {
            cells.push(Cell::from(format!("{:>8}", peer.in_rate)));
            cells.push(Cell::from(format!("{:>8}", peer.out_rate)));
        }
        Row::new(cells)
    });
    let mut widths = vec![
        Constraint::Min(16),
        Constraint::Length(if is_wide { 12 } else { 8 }),
        Constraint::Length(20),
        Constraint::Length(if is_wide { 11 } else { 7 }),
        Constraint::Length(trips_shown as u16 + 8),
        Constraint::Length(5),
    ];
    let mut names = vec!["PEER", "OF", "LEFT TO ITS VERDICT", "UNANSWERED", "PROBES", "SHARE"];
    if !is_wide {
        names[3] = "ASKS";
    }
    if is_wide {
        widths.extend([Constraint::Length(8), Constraint::Length(8)]);
        names.extend(["    IN/s", "   OUT/s"]);
    }
    frame.render_widget(Table::new(rows, widths).header(Row::new(names).style(heading())), area);
}

/// Draws one cell for each second of watched time before the deadline.
fn bar(peer: &Peer) -> Line<'static> {
    let Some(left) = peer.left_ms else { return Line::from(peer.state.to_lowercase().dark_gray()) };
    let cells = left.div_ceil(1_000).min(DEADLINE_S) as usize;
    let color = match left {
        0..=4_000 => Color::Red,
        4_001..=9_000 => Color::Yellow,
        _ => Color::Green,
    };
    let gone = DEADLINE_S as usize - cells;
    Line::from(vec![
        Span::styled("█".repeat(cells), Style::new().fg(color)),
        Span::styled("·".repeat(gone), Style::new().fg(Color::DarkGray)),
        Span::styled(format!("{:>5.1}", left as f64 / 1e3), Style::new().fg(color)),
    ])
}

fn asks(peer: &Peer) -> Span<'static> {
    match (peer.asks, peer.asked_ms) {
        (0, _) => "-".dark_gray(),
        (asks @ 1, Some(since)) => format!("{asks} {}", seconds(since)).into(),
        (asks, since) => format!("{asks} {}", since.map(seconds).unwrap_or_default()).yellow(),
    }
}

/// Draws the last round trips as a row of blocks, and the newest as a number.
fn trips(peer: &Peer, shown: usize) -> Line<'static> {
    const BLOCKS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];
    let Some(newest) = peer.trips.back() else { return Line::from("-".dark_gray()) };
    let skipped = peer.trips.len().saturating_sub(shown);
    let most = peer.trips.iter().skip(skipped).max().copied().unwrap_or_default().max(1);
    let blocks: String =
        peer.trips.iter().skip(skipped).map(|trip| BLOCKS[(trip * 7 / most) as usize]).collect();
    Line::from(vec![blocks.cyan(), format!(" {}", millis(*newest)).into()])
}

fn share(peer: &Peer) -> Span<'static> {
    let words = format!("{:>3} %", peer.share);
    if peer.is_flooding { words.red().bold() } else { words.into() }
}

/// Returns the losses, the newest first: when, at which node, which peer, and why.
fn losses(model: &Model) -> Vec<(u64, Line<'static>)> {
    let mut all: Vec<(u64, Line<'static>)> = model
        .nodes
        .iter()
        .flat_map(|node| node.losses.iter().map(move |loss| (node, loss)))
        .map(|(node, loss)| {
            let words = vec![
                format!("{:>7} ago  ", seconds(loss.ago_ms)).dark_gray(),
                node.name.clone().bold(),
                " lost ".into(),
                loss.who.clone().into(),
                ": ".into(),
                loss.reason.clone().red(),
            ];
            (loss.ago_ms, Line::from(words))
        })
        .collect();
    all.sort_by_key(|(ago, _)| *ago);
    all
}

fn draw_losses(frame: &mut Frame<'_>, area: Rect, losses: Vec<(u64, Line<'static>)>) {
    let mut lines = vec![Line::styled("LAST LOSSES", heading())];
    if losses.is_empty() {
        lines.push("none".dark_gray().into());
    }
    lines.extend(losses.into_iter().map(|(_, line)| line));
    frame.render_widget(Paragraph::new(lines), area);
}

fn draw_keys(frame: &mut Frame<'_>, area: Rect, view: &View) {
    let line = if view.is_typing {
        Line::from(vec![
            "filter: ".bold(),
            view.filter.clone().into(),
            "▏".cyan(),
            "  Enter keeps, Esc clears".dark_gray(),
        ])
    } else {
        let filter = if view.filter.is_empty() { "none" } else { &view.filter };
        Line::from(vec![
            "q".bold(),
            " quit  ".dark_gray(),
            "s".bold(),
            format!(" sort: {}  ", view.order.name()).dark_gray(),
            "/".bold(),
            format!(" filter: {filter}  ").dark_gray(),
            "p".bold(),
            " pause  ".dark_gray(),
            "↑↓".bold(),
            " scroll".dark_gray(),
        ])
    };
    frame.render_widget(line, area);
}

fn seconds(millis: u64) -> String {
    match millis {
        0..=99_999 => format!("{}.{} s", millis / 1_000, millis % 1_000 / 100),
        100_000..=5_999_999 => format!("{} min", millis / 60_000),
        _ => format!("{} h", millis / 3_600_000),
    }
}

fn millis(micros: u64) -> String {
    match micros {
        0..=9_999 => format!("{}.{} ms", micros / 1_000, micros % 1_000 / 100),
        10_000..=9_999_999 => format!("{} ms", micros / 1_000),
        _ => format!("{} s", micros / 1_000_000),
    }
}

#[cfg(test)]
mod tests {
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
            lines
                .iter()
                .position(|line| line.contains(words))
                .unwrap_or_else(|| panic!("{words}: {lines:#?}"))
        };
        assert!(lines[0].contains("2 nodes  3 peers ready  1 late"));
        at("2, 4.1 s unwatched 3.0 s ago");
        at("source ended");
        at("12.3 s ago  gateway lost trader-7 of ClientServer orders: NoAnswer");
        let (frozen, flooder, calm) = (at("frozen of orders"), at("flooder of orders"), at("calm of orders"));
        assert!(frozen < flooder && flooder < calm, "the next verdict comes first");
        assert!(lines[frozen].contains("████···········  3.1"), "{}", lines[frozen]);
        assert!(
            lines[frozen].contains("▄█ 2.0 ms") || lines[frozen].contains("█ 2.0 ms"),
            "{}",
            lines[frozen]
        );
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
        assert!(wide.contains("OUT/s") && wide.contains("1 broken lines"), "{wide}");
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
}
