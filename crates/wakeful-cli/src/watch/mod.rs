//! A terminal dashboard for any number of nodes. It shows which peers are ready, which verdict comes next,
//! which peer floods, which peers were lost and why, and which node was itself too slow.
//!
//! It reads the lines that nodes print with `--report MS`. This command draws the picture in the README:
//!
//! ```text
//! wakeful watch --demo --for 23 --size 110x22 --picture docs/watch.svg
//! ```
#![allow(clippy::cast_precision_loss, reason = "the screen shows rounded values")]

mod demo;
mod feed;
mod model;
mod picture;
mod remarks;
mod shorten;
mod view;

use std::error::Error;
use std::fs;
use std::io::{self, IsTerminal};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use clap::Args;
use ratatui::backend::TestBackend;
use ratatui::crossterm::event::{self, Event, KeyCode, KeyEvent, KeyEventKind, KeyModifiers};
use ratatui::{DefaultTerminal, Terminal};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};

use crate::output;
use demo::Demo;
use feed::Feed;
use model::Model;
use view::{View, draw};

/// The longest time between two frames.
const FRAME: Duration = Duration::from_millis(100);
/// The time without a line after which the sources count as read.
const LULL: Duration = Duration::from_millis(10);

/// Shows a dashboard of the lines that nodes print with --report.
#[derive(Args)]
pub struct Arguments {
    /// The lines of a node: a file, a pipe, or - for standard input. NAME=PATH sets the name of the node.
    #[arg(value_name = "SOURCE", required_unless_present = "demo")]
    sources: Vec<String>,
    /// Start demonstration nodes, some of them in trouble.
    #[arg(long)]
    demo: bool,
    /// Stop after this number of seconds.
    #[arg(long = "for", value_name = "SECONDS", value_parser = crate::time::any_seconds)]
    seconds: Option<Duration>,
    /// Draw into an SVG file at the end, without a terminal.
    #[arg(long, value_name = "FILE", requires = "seconds")]
    picture: Option<String>,
    /// The size of the picture in columns and rows.
    #[arg(long, value_name = "COLUMNSxROWS", default_value = "110x30", value_parser = size)]
    size: (u16, u16),
}

fn size(text: &str) -> Result<(u16, u16), String> {
    let parts =
        text.split_once('x').and_then(|(columns, rows)| Some((columns.parse().ok()?, rows.parse().ok()?)));
    parts
        .filter(|(columns, rows)| (1..=500).contains(columns) && (1..=500).contains(rows))
        .ok_or_else(|| "it must be two numbers from 1 to 500, as in 80x24".to_owned())
}

/// Runs the dashboard.
pub fn run(arguments: &Arguments) -> Result<(), Box<dyn Error>> {
    if arguments.picture.is_none() && !io::stdout().is_terminal() {
        return Err("standard output is no terminal; to draw a file, use --picture and --for".into());
    }
    let stop = Arc::new(AtomicBool::new(false));
    for signal in [SIGINT, SIGTERM, SIGHUP] {
        signal_hook::flag::register(signal, stop.clone())?;
    }
    let feed = Feed::new();
    let mut names = Vec::new();
    for (number, source) in arguments.sources.iter().enumerate() {
        let (name, path) = named(source);
        feed.open(number, path).map_err(|error| format!("{path}: {error}"))?;
        let is_shared = arguments.sources.iter().filter(|other| named(other).0 == name).count() > 1;
        names.push(if is_shared { source.clone() } else { name.to_owned() });
    }
    let mut demo =
        arguments.demo.then(|| Demo::start(&std::env::current_exe()?, &feed, &mut names)).transpose()?;
    let mut watch = Watch {
        model: Model::new(names),
        feed,
        view: View::default(),
        end: arguments.seconds.and_then(|seconds| Instant::now().checked_add(seconds)),
        stop,
    };
    let mut play = || demo.as_mut().map_or(Ok(()), Demo::play);
    let Some(picture) = &arguments.picture else {
        let mut terminal = ratatui::try_init()?;
        let ended = watch.show(&mut terminal, &mut play);
        ratatui::restore();
        return ended;
    };
    while !watch.is_over() {
        play()?;
        if !watch.listen() {
            std::thread::sleep(FRAME);
        }
    }
    // The picture shows the end of a file, however long. A pipe may have no end.
    let is_file = |source: &String| fs::metadata(named(source).1).is_ok_and(|it| it.is_file());
    let has_end = !arguments.demo && arguments.sources.iter().all(is_file);
    while watch.listen() && has_end && !watch.stop.load(Ordering::Relaxed) {}
    let (columns, rows) = arguments.size;
    let mut terminal = Terminal::new(TestBackend::new(columns, rows))?;
    terminal.draw(|frame| draw(frame, &watch.model, &mut watch.view))?;
    fs::write(picture, picture::svg(terminal.backend().buffer()))
        .map_err(|error| format!("{picture}: {error}"))?;
    output::line(&format!("{picture} shows {} nodes", watch.model.nodes.len()))?;
    Ok(())
}

/// Splits a source into its name and its path.
fn named(source: &str) -> (&str, &str) {
    match source.split_once('=') {
        Some((name, path)) if !name.is_empty() && !name.contains('/') => (name, path),
        _ if source == "-" => ("input", source),
        _ => (source.rsplit('/').next().unwrap_or(source), source),
    }
}

struct Watch {
    model: Model,
    feed: Feed,
    view: View,
    end: Option<Instant>,
    stop: Arc<AtomicBool>,
}

impl Watch {
    fn is_over(&self) -> bool {
        self.stop.load(Ordering::Relaxed) || self.end.is_some_and(|end| Instant::now() >= end)
    }

    /// Reads new lines for at most a frame, also while the display is paused. Otherwise a node could block on a full
    /// pipe. Returns whether more may wait.
    fn listen(&mut self) -> bool {
        let began = Instant::now();
        self.model.now = Some(began);
        while let Ok((number, news)) = self.feed.news.recv_timeout(LULL) {
            self.model.take(number, news);
            if began.elapsed() >= FRAME {
                return true;
            }
        }
        false
    }

    fn show(
        &mut self,
        terminal: &mut DefaultTerminal,
        play: &mut impl FnMut() -> Result<(), Box<dyn Error>>,
    ) -> Result<(), Box<dyn Error>> {
        let mut shown = Model::default();
        while !self.is_over() {
            play()?;
            let is_behind = self.listen();
            if !self.view.is_paused {
                shown.clone_from(&self.model);
            }
            terminal.draw(|frame| draw(frame, &shown, &mut self.view))?;
            if event::poll(if is_behind { Duration::ZERO } else { FRAME })? {
                // A new size takes effect in the next frame.
                if let Event::Key(key) = event::read()?
                    && key.kind != KeyEventKind::Release
                    && self.view.press(key)
                {
                    return Ok(());
                }
            }
        }
        Ok(())
    }
}

impl View {
    /// Handles a key. Returns true if it quits.
    fn press(&mut self, key: KeyEvent) -> bool {
        let is_control = key.modifiers.contains(KeyModifiers::CONTROL);
        match key.code {
            KeyCode::Char('c') if is_control => return true,
            KeyCode::Enter if self.is_typing => self.is_typing = false,
            KeyCode::Esc if self.is_typing => {
                self.is_typing = false;
                self.filter.clear();
            }
            KeyCode::Backspace if self.is_typing => drop(self.filter.pop()),
            KeyCode::Char(char) if self.is_typing && !is_control && !crate::text::is_unsafe(char) => {
                self.filter.push(char);
            }
            _ if self.is_typing => {}
            KeyCode::Char('q') | KeyCode::Esc => return true,
            KeyCode::Char('s') => self.order = self.order.next(),
            KeyCode::Char('/') => self.is_typing = true,
            KeyCode::Char('p') => self.is_paused = !self.is_paused,
            KeyCode::Up => self.scroll = self.scroll.saturating_sub(1),
            KeyCode::Down => self.scroll += 1,
            KeyCode::PageUp => self.scroll = self.scroll.saturating_sub(10),
            KeyCode::PageDown => self.scroll += 10,
            _ => {}
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_gets_its_name_from_before_the_equals_sign_or_from_its_file() {
        assert_eq!(named("gateway=/var/log/x.log"), ("gateway", "/var/log/x.log"));
        assert_eq!(named("/var/log/x.log"), ("x.log", "/var/log/x.log"));
        assert_eq!(named("/var/a=b/x.log"), ("x.log", "/var/a=b/x.log"));
        assert_eq!((named("-"), named("=x")), (("input", "-"), ("=x", "=x")));
    }

    #[test]
    fn a_picture_has_1_to_500_columns_and_rows() {
        assert_eq!(size("80x24"), Ok((80, 24)));
        for wrong in ["", "80", "x", "0x24", "80x501", "-1x5", "80x24x3", "99999999x1"] {
            assert!(size(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn keys_sort_filter_pause_and_quit_and_a_filter_may_contain_a_q() {
        let mut view = View::default();
        let mut press = |code| view.press(KeyEvent::from(code));
        assert!(!press(KeyCode::Char('s')) && !press(KeyCode::Char('p')) && !press(KeyCode::Char('/')));
        assert!(!press(KeyCode::Char('q')) && !press(KeyCode::Char('p')) && !press(KeyCode::Enter));
        assert!(!press(KeyCode::F(5)) && !press(KeyCode::Up) && !press(KeyCode::PageDown));
        assert!(press(KeyCode::Char('q')));
        assert_eq!((view.filter.as_str(), view.is_paused, view.scroll), ("qp", true, 10));
    }
}
