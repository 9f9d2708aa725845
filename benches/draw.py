"""Reads the Markdown tables of the benches, and draws them as bars in SVG. `benches/run` calls it."""

import html
import math
import re

# The cells by the label of their row, and then by the head of their column.
Cells = dict[str, dict[str, str]]
# A name, and a figure as its table has it.
Bar = tuple[str, str]

OURS, THEIRS = "#d55e00", "#7a93a8"
# In pixels. No viewer reports the width of a text, so CHARACTER is a generous guess at that of one character.
WIDTH, MARGIN, PANEL, LINE, CHARACTER = 900, 10, 296, 21, 7.0
# A bar is cut if it is this many times as long as the next one.
OUTLIER = 4


def read(table: str) -> Cells:
    head, _, *rows = ([cell.strip() for cell in line.split("|")[1:-1]] for line in table.splitlines())
    return {label: dict(zip(head[1:], cells, strict=True)) for label, *cells in rows}


def number(cell: str) -> float:
    return float(cell.replace(",", ""))


def bars_of(row: dict[str, str]) -> list[Bar]:
    """Leaves out ratios and empty cells."""
    return [(name, cell) for name, cell in row.items() if re.fullmatch(r"[\d,.]+", cell)]


def text(x: float, y: float, words: str, style: str = "") -> str:
    return f'<text x="{x:.0f}" y="{y:.0f}"{style}>{html.escape(words.replace("`", ""))}</text>'


def panel(left: float, top: float, titles: list[str], bars: list[Bar]) -> list[str]:
    """Draws some lines of title, and bars on a linear scale of their own. Names and figures stand beside the bars."""
    parts = [text(left, top, titles[0], ' font-weight="bold"')]
    parts += [text(left, top + 16 * at, title, ' fill="#555555"') for at, title in enumerate(titles[1:], 1)]
    x = left + CHARACTER * max(len(name) for name, _ in bars)
    room = left + PANEL - 24 - CHARACTER * max(len(cell) for _, cell in bars) - x
    *_, second, first = sorted([0.0, *(number(cell) for _, cell in bars)])
    full = 1.3 * second if first > OUTLIER * second > 0 else first
    for at, (name, cell) in enumerate(bars, 1):
        y, width = top + 16 * (len(titles) - 1) + LINE * at, room * min(number(cell) / (full or 1), 1)
        colour = OURS if name.startswith("wakeful") else THEIRS
        parts.append(text(x - 6, y, name, ' text-anchor="end"'))
        parts.append(f'<rect x="{x:.0f}" y="{y - 11:.0f}" width="{width:.1f}" height="14" fill="{colour}"/>')
        if number(cell) > full:
            cut = f"M{x + width - 17:.0f} {y + 5:.0f}l5 -18m1 18l5 -18"
            parts.append(f'<path d="{cut}" stroke="white" stroke-width="3"/>')
        parts.append(text(x + width + 4, y, cell))
    return parts


def picture(height: int, parts: list[str]) -> str:
    size = f'width="{WIDTH}" height="{height}"'
    font = 'font-family="Helvetica, Arial, sans-serif" font-size="12"'
    start = f'<svg xmlns="http://www.w3.org/2000/svg" {size} viewBox="0 0 {WIDTH} {height}" {font}>'
    return "\n".join([start, f'<rect {size} fill="white"/>', *parts, "</svg>\n"])


def rows(table: str, title: str) -> str:
    """Draws a panel for each row of a table."""
    panels = [(label, bars_of(row)) for label, row in read(table).items() if bars_of(row)]
    height = LINE * max(len(bars) for _, bars in panels) + 40
    parts = [text(MARGIN, 22, f"{title} Each panel has its own scale; a broken bar is cut short.", ' font-size="14"')]
    for at, (label, bars) in enumerate(panels):
        parts += panel(MARGIN + at % 3 * PANEL, 54 + at // 3 * height, [label], bars)
    return picture(30 + math.ceil(len(panels) / 3) * height, parts)


def headline(trip: dict[str, str], rate: dict[str, str], delay: dict[str, str]) -> str:
    """Draws the README's picture from three rows."""
    panels = [
        (["Round trip of 64 B", "µs, median, on loopback", "less is better"], bars_of(trip)),
        (["Million messages of 64 B a second", "wakeful with deferred_flush", "more is better"], bars_of(rate)),
        (["A quiet peer's delay beside a flood", "µs, p99, one flooder on the same listener", "less is better"], bars_of(delay)),
    ]
    return picture(220, [part for at, it in enumerate(panels) for part in panel(MARGIN + at * PANEL, 26, *it)])
