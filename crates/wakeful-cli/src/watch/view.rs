//! Draws the dashboard from the model. This module knows no terminal.

use std::cmp::Reverse;
use std::time::Instant;

use ratatui::Frame;
use ratatui::layout::{Constraint, Layout, Rect};
use ratatui::style::{Color, Modifier, Style, Stylize};
use ratatui::text::{Line, Span};
use ratatui::widgets::{Cell, Paragraph, Row, Table};

use crate::watch::model::{Model, Node, Peer};
use crate::watch::shorten::Shortened;

/// The smallest size of a terminal in which the dashboard is readable.
const WIDTH_MIN: u16 = 60;
const HEIGHT_MIN: u16 = 12;
/// The deadline of a peer in seconds. The bar has one cell for each second.
const DEADLINE_S: u64 = 15;
const LOSSES_MAX: u16 = 6;
const NODES_MAX: u16 = 8;
const NODE_WIDTH: u16 = 14;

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
    let losses = losses(model, area.width);
    let node_rows = u16::try_from(model.nodes.len()).unwrap_or(NODES_MAX).min(NODES_MAX);
    let loss_rows =
        u16::try_from(losses.len()).unwrap_or(LOSSES_MAX).clamp(1, LOSSES_MAX.min(area.height / 5));
    let spare_rows = area.height.saturating_sub(node_rows + loss_rows + 7);
    let remarks = remarks(model, view, area.width, usize::from(spare_rows.min(area.height / 3)));
    let [title, nodes, remarked, peers, lost, keys] = Layout::vertical([
        Constraint::Length(1),
        Constraint::Length(node_rows + 1),
        Constraint::Length(remarks.len() as u16),
        Constraint::Min(3),
        Constraint::Length(loss_rows + 1),
        Constraint::Length(1),
    ])
    .areas(area);
    draw_title(frame, title, model, view);
    draw_nodes(frame, nodes, model);
    frame.render_widget(Paragraph::new(remarks), remarked);
    draw_peers(frame, peers, model, view);
    draw_losses(frame, lost, losses);
    draw_keys(frame, keys, view);
}

fn heading() -> Style {
    Style::new().fg(Color::DarkGray).add_modifier(Modifier::BOLD)
}

fn node_names(model: &Model, width: u16) -> Shortened<'_> {
    Shortened::new(model.nodes.iter().map(|node| node.name.as_str()), width)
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
    let current = model.nodes.iter().filter(|node| node.is_current(model.now));
    let troubles: usize = current.map(|node| node.remarks.troubles.len()).sum();
    if troubles > 0 {
        words.push(format!("  {troubles} unreached or blocked").red().bold());
    }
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
    let names = node_names(model, NODE_WIDTH);
    let rows = nodes.into_iter().take(usize::from(NODES_MAX)).map(|node| {
        let (ready, late) = node.counts(model.now);
        let host = match (&node.ended, &node.host) {
            _ if node.has_stopped => "stopped".yellow(),
            (Some(why), _) => why.clone().red(),
            (None, Some(_)) if node.silent_ms(model.now).is_some() => {
                format!("silent {}", seconds(node.silent_ms(model.now).unwrap_or_default())).red()
            }
            _ if node.lacks_report() => "no snapshot yet".yellow(),
            (None, None) => "no line yet".dark_gray(),
            (None, Some(host)) if node.report.pressure == "Paused" => format!("{host}, paused").yellow(),
            (None, Some(host)) if host == "serving" => host.clone().green(),
            (None, Some(host)) => host.clone().yellow(),
        };
        let stalls = match node.report.last_stalls.first() {
            None => "none".dark_gray(),
            Some(last) => {
                let (unwatched, ago) = (seconds(last.unwatched_ms), seconds(last.ago_ms));
                let words = format!("{}, {unwatched} unwatched {ago} ago", node.report.stalls);
                if last.ago_ms < 60_000 { words.red() } else { words.yellow() }
            }
        };
        let mut trouble = vec![stalls];
        if node.report.left_out > 0 {
            trouble.push(format!("  {} peers left out", node.report.left_out).red());
        }
        if node.broken_lines > 0 {
            trouble.push(format!("  broken lines: {}", node.broken_lines).red());
        }
        Row::new([
            Cell::from(names.of(&node.name).bold()),
            Cell::from(host),
            Cell::from(format!("{ready:>5}")),
            Cell::from(if late > 0 { format!("{late:>4}").yellow() } else { "   0".dark_gray() }),
            Cell::from(Line::from(trouble)),
        ])
    });
    let widths = [
        Constraint::Length(NODE_WIDTH),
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
    let has_stalled = node.report.last_stalls.first().is_some_and(|last| last.ago_ms < 60_000);
    !node.is_current(now)
        || node.has_stopped
        || !node.remarks.troubles.is_empty()
        || has_stalled
        || node.counts(now).1 > 0
}

/// Returns the remarks on all nodes under their heading, the troubles first.
fn remarks(model: &Model, view: &View, width: u16, rows_max: usize) -> Vec<Line<'static>> {
    let (mut all, mut calm) = (Vec::new(), Vec::new());
    for node in &model.nodes {
        let name = node.name.as_str();
        if node.lacks_report() {
            all.push((name, "has printed no snapshot: start it with --report MS", Color::Yellow));
        } else if node.is_current(model.now) {
            all.extend(node.remarks.troubles.iter().map(|words| (name, words.as_str(), Color::Red)));
            calm.extend(node.remarks.notes.iter().map(|words| (name, words.as_str(), Color::Reset)));
        }
    }
    all.append(&mut calm);
    all.retain(|(name, words, _)| format!("{name} {words}").contains(&view.filter));
    let names = node_names(model, NODE_WIDTH);
    let texts = Shortened::new(all.iter().map(|(_, words, _)| *words), width - NODE_WIDTH - 1);
    let line = |&(name, words, color): &(&str, &str, Color)| {
        let name = format!("{:<1$} ", names.of(name), usize::from(NODE_WIDTH));
        Line::from(vec![name.bold(), texts.of(words).fg(color)])
    };
    let mut lines: Vec<Line<'static>> = all.iter().map(line).collect();
    if !lines.is_empty() {
        let hidden = (lines.len() + 1).saturating_sub(rows_max);
        let words = if hidden > 0 { format!("REMARKS  ({hidden} more)") } else { "REMARKS".to_owned() };
        lines.insert(0, Line::styled(words, heading()));
    }
    lines.truncate(rows_max);
    lines
}

fn draw_peers(frame: &mut Frame<'_>, area: Rect, model: &Model, view: &mut View) {
    let mut peers: Vec<(&str, &str, &Peer)> = Vec::new();
    for node in model.nodes.iter().filter(|node| node.is_current(model.now)) {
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
    let columns = Layout::horizontal(&widths).spacing(1).split(area);
    let keys = Shortened::new(peers.iter().map(|(_, key, _)| *key), columns[0].width);
    let nodes = node_names(model, columns[1].width);
    let rows = peers.iter().skip(view.scroll).take(rows_shown).map(|(node, key, peer)| {
        let mut cells = vec![
            Cell::from(keys.of(key)),
            Cell::from(nodes.of(node).dark_gray()),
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
        (asks, since) => format!("{asks} {}", since.map_or_default(seconds)).yellow(),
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
fn losses(model: &Model, width: u16) -> Vec<(u64, Line<'static>)> {
    let (names, each) =
        (node_names(model, NODE_WIDTH), || model.nodes.iter().flat_map(|node| &node.report.losses));
    let name_width = model.nodes.iter().map(|node| node.name.len().min(NODE_WIDTH.into())).max();
    let taken = "  1.0 s ago   lost : ".len()
        + name_width.unwrap_or(0)
        + each().map(|loss| loss.reason.len()).max().unwrap_or(0);
    let left = usize::from(width).saturating_sub(taken).max(16) as u16;
    let peers = Shortened::new(each().map(|loss| loss.who.as_str()), left);
    let mut all: Vec<(u64, Line<'static>)> = model
        .nodes
        .iter()
        .flat_map(|node| node.report.losses.iter().map(move |loss| (node, loss)))
        .map(|(node, loss)| {
            let words = vec![
                format!("{:>7} ago  ", seconds(loss.ago_ms)).dark_gray(),
                names.of(&node.name).bold(),
                " lost ".into(),
                peers.of(&loss.who).into(),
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
mod tests;
