//! Draws the dashboard as an SVG file, cell by cell as a terminal would show it.

use std::fmt::Write;

use ratatui::buffer::{Buffer, Cell};
use ratatui::style::{Color, Modifier};

/// The size of one cell in pixels.
const WIDTH: f64 = 8.4;
const HEIGHT: f64 = 18.0;
const MARGIN: f64 = 12.0;
/// The characters of bars and sparklines, by their height in eighths.
const BLOCKS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];

/// Returns the SVG text of the buffer.
pub fn svg(buffer: &Buffer) -> String {
    let (columns, rows) = (buffer.area.width, buffer.area.height);
    let (width, height) =
        (f64::from(columns) * WIDTH + 2.0 * MARGIN, f64::from(rows) * HEIGHT + 2.0 * MARGIN);
    let mut svg = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"{width:.0}\" height=\"{height:.0}\" \
         viewBox=\"0 0 {width:.0} {height:.0}\">\n\
         <rect width=\"100%\" height=\"100%\" rx=\"8\" fill=\"#16181d\"/>\n\
         <g font-family=\"ui-monospace, Menlo, Consolas, monospace\" font-size=\"14\">\n"
    );
    for y in 0..rows {
        let mut x = 0;
        while x < columns {
            let first = &buffer[(x, y)];
            let mut end = x + 1;
            while end < columns && looks_like(first, &buffer[(end, y)]) {
                end += 1;
            }
            let text: String = (x..end).map(|x| buffer[(x, y)].symbol()).collect();
            run(&mut svg, first, &text, x, y, end - x);
            x = end;
        }
    }
    svg.push_str("</g>\n</svg>\n");
    svg
}

fn looks_like(one: &Cell, other: &Cell) -> bool {
    (one.fg, one.bg, one.modifier) == (other.fg, other.bg, other.modifier)
}

/// Draws adjacent cells that have the same style.
fn run(svg: &mut String, look: &Cell, text: &str, x: u16, y: u16, cells: u16) {
    let (left, top) = (MARGIN + f64::from(x) * WIDTH, MARGIN + f64::from(y) * HEIGHT);
    let width = f64::from(cells) * WIDTH;
    if let Some(color) = hex(look.bg) {
        let _ = writeln!(
            svg,
            "<rect x=\"{left:.1}\" y=\"{top:.1}\" width=\"{width:.1}\" height=\"{HEIGHT}\" fill=\"{color}\"/>"
        );
    }
    let color = hex(look.fg).unwrap_or("#d7dae0");
    let weight = if look.modifier.contains(Modifier::BOLD) { " font-weight=\"bold\"" } else { "" };
    let mut word = String::new();
    // An extra space at the end completes the last word.
    for (cell, symbol) in text.chars().chain([' ']).enumerate() {
        let at = left + cell as f64 * WIDTH;
        match BLOCKS.iter().position(|block| *block == symbol) {
            None if symbol != ' ' => {
                word.push(symbol);
                continue;
            }
            None => {}
            // Draws a rectangle instead of a character, because fonts may leave gaps between blocks.
            Some(eighths) => {
                let height = HEIGHT * (eighths + 1) as f64 / 8.0 - 1.0;
                let top = top + HEIGHT - height;
                let _ = writeln!(
                    svg,
                    "<rect x=\"{at:.1}\" y=\"{top:.1}\" width=\"{:.1}\" height=\"{height:.1}\" fill=\"{color}\"/>",
                    WIDTH - 0.6
                );
            }
        }
        if !word.is_empty() {
            let width = word.chars().count() as f64 * WIDTH;
            let text = word.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
            let _ = writeln!(
                svg,
                "<text x=\"{:.1}\" y=\"{:.1}\" textLength=\"{width:.1}\" fill=\"{color}\"{weight}>{text}</text>",
                at - width,
                top + 13.5
            );
            word.clear();
        }
    }
}

fn hex(color: Color) -> Option<&'static str> {
    Some(match color {
        Color::Black => "#16181d",
        Color::Red => "#ff6b6b",
        Color::Green => "#6bd58a",
        Color::Yellow => "#f2c94c",
        Color::Cyan => "#56c7d9",
        Color::Magenta => "#c792ea",
        Color::DarkGray => "#7a818e",
        _ => return None,
    })
}
