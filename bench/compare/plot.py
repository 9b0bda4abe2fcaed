"""Plots the results as a theme-aware SVG: one row per client, with its throughput and wait times."""

from __future__ import annotations

import html
import math
from collections.abc import Iterable, Iterator

from results import BatchSale, Figures, Sale

#: In pixels: the name column, a panel, the gap between panels, and a row.
NAMES, PANEL, GAP, ROW = 290, 290, 40, 26
TOP = 64

STYLE = """
text { font: 13px sans-serif; fill: #1f2328 }
.head { font-weight: bold }
.small { font-size: 11px; fill: #59636e }
.grid { stroke: #d1d9e0 }
.wait { stroke: #8c959f; stroke-width: 3 }
.other { fill: #8c959f }
.ours { fill: #0969da }
.ours-wait { stroke: #0969da; stroke-width: 3 }
.paper { fill: #ffffff }
@media (prefers-color-scheme: dark) {
  text { fill: #f0f6fc }
  .small { fill: #9198a1 }
  .grid { stroke: #3d444d }
  .ours { fill: #4493f8 }
  .ours-wait { stroke: #4493f8 }
  .paper { fill: #0d1117 }
}
"""


def draw(rows: dict[str, Figures], ours: str, what: str) -> str:
    """Rows whose name contains `ours` are highlighted."""
    width, bottom = NAMES + 2 * (PANEL + GAP), TOP + ROW * len(rows)
    return _document(width, bottom, what, [*_names(rows), *_cycles(rows, ours), *_waits(rows, ours, bottom)])


def draw_sales(rows: dict[str, Sale], ours: str) -> str:
    """One row per run, with a bar for each second."""
    secs = max(len(row.timeline) for row in rows.values())
    step, bottom = 2 * PANEL / secs, TOP + ROW * len(rows)
    parts = [f'<text class="head" x="{NAMES}" y="24">sales over time</text>', *_names(rows)]
    for second in range(0, secs, 5):
        at = NAMES + step * second
        parts.append(f'<line class="grid" x1="{at:.1f}" y1="{TOP - 4}" x2="{at:.1f}" y2="{bottom}"/>')
        parts.append(f'<text class="small" x="{at:.1f}" y="{TOP - 10}" text-anchor="middle">{second} s</text>')
    for number, (name, row) in enumerate(rows.items()):
        peak, base = max(row.timeline), _middle(number) + 10
        outline = "".join(f"V{base - 20 * sales / (peak or 1):.1f}h{step:.2f}" for sales in row.timeline)
        parts.append(f'<path class="{"ours" if ours in name else "other"}" d="M{NAMES} {base}{outline}V{base}z"/>')
        parts.append(f'<text x="{NAMES + 2 * PANEL + 6}" y="{base - 6}">{peak:,}/s</text>')
    return _document(NAMES + 2 * (PANEL + GAP), bottom, "Each row is scaled to its peak, which is on the right.", parts)


def draw_batch_sales(sections: dict[str, dict[str, BatchSale]], ours: str) -> str:
    """One row per run, with its rate, its longest wait and its timeline. The rows of a section share their scales."""
    width, waits = NAMES + 2 * (PANEL + GAP), NAMES + PANEL + 110
    parts, y = list[str](), 0
    for title, rows in sections.items():
        y += ROW + 6
        heads = [(NAMES - 10, "end", title), (NAMES + 10, "start", "sales per second"), (waits, "end", "longest wait"), (waits + GAP, "start", "sales over time")]
        parts += [f'<text class="head" x="{x}" y="{y}" text-anchor="{anchor}">{html.escape(text)}</text>' for x, anchor, text in heads]
        fastest = max(row.per_sec for row in rows.values()) or 1
        peak = max(max(row.timeline) for row in rows.values()) or 1
        for name, row in rows.items():
            y += ROW
            style, length = "ours" if ours in name else "other", (PANEL - 50) * row.per_sec / fastest
            outline = "".join(f"V{y + 4 - 20 * sales / peak:.1f}h10" for sales in row.timeline)
            parts += [
                f'<text x="{NAMES - 10}" y="{y}" text-anchor="end">{html.escape(name)}</text>',
                f'<rect class="{style}" x="{NAMES + 10}" y="{y - 12}" width="{length:.1f}" height="16"/>',
                f'<text x="{NAMES + length + 16:.1f}" y="{y}">{row.per_sec:,.0f}</text>',
                f'<text x="{waits}" y="{y}" text-anchor="end">{row.longest_wait_secs:.2f} s</text>',
                f'<path class="{style}" d="M{waits + GAP} {y + 4}{outline}V{y + 4}z"/>',
            ]
    what = "100 buyers in five processes wait for one key. Only Ticketing replicates and persists the lock. Each section has its own scale."
    return _document(width, y, what, parts)


def _document(width: int, bottom: int, what: str, parts: list[str]) -> str:
    return "\n".join(
        [
            f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {width} {bottom + 36}" width="{width}" height="{bottom + 36}">',
            f"<style>{STYLE}</style>",
            f'<rect class="paper" width="{width}" height="{bottom + 36}"/>',
            f'<text class="small" x="10" y="{bottom + 24}">{html.escape(what)}</text>',
            *parts,
            "</svg>\n",
        ]
    )


def _names(rows: Iterable[str]) -> Iterator[str]:
    for number, name in enumerate(rows):
        yield f'<text x="{NAMES - 10}" y="{_middle(number) + 4}" text-anchor="end">{html.escape(name)}</text>'


def _middle(number: int) -> int:
    return TOP + ROW * number + ROW // 2


def _cycles(rows: dict[str, Figures], ours: str) -> Iterator[str]:
    yield f'<text class="head" x="{NAMES}" y="24">acquire/release cycles per second</text>'
    most = max(row.contended_per_sec for row in rows.values()) or 1
    for number, (name, row) in enumerate(rows.items()):
        # Leave room for the label after the bar.
        length = (PANEL - 50) * row.contended_per_sec / most
        yield f'<rect class="{"ours" if ours in name else "other"}" x="{NAMES}" y="{_middle(number) - 8}" width="{length:.1f}" height="16"/>'
        yield f'<text x="{NAMES + length + 6:.1f}" y="{_middle(number) + 4}">{row.contended_per_sec:,.0f}</text>'


def _waits(rows: dict[str, Figures], ours: str, bottom: int) -> Iterator[str]:
    left = NAMES + PANEL + GAP
    shortest = math.floor(math.log10(min(max(row.median_wait_ms, 0.01) for row in rows.values())))
    longest = math.ceil(math.log10(max(row.longest_wait_ms for row in rows.values())))

    def x(wait_ms: float) -> float:
        return left + PANEL * (math.log10(max(wait_ms, 0.01)) - shortest) / max(longest - shortest, 1)

    yield f'<text class="head" x="{left}" y="24">lock wait time: median, p99, max</text>'
    for power in range(shortest, longest + 1):
        at = x(10.0**power)
        yield f'<line class="grid" x1="{at:.1f}" y1="{TOP - 4}" x2="{at:.1f}" y2="{bottom}"/>'
        unit = f"{10**power // 1000} s" if power >= 3 else f"{10.0**power:g} ms"
        yield f'<text class="small" x="{at:.1f}" y="{TOP - 10}" text-anchor="middle">{unit}</text>'
    for number, (name, row) in enumerate(rows.items()):
        own, y = ours in name, _middle(number)
        yield f'<line class="{"ours-wait" if own else "wait"}" x1="{x(row.median_wait_ms):.1f}" y1="{y}" x2="{x(row.longest_wait_ms):.1f}" y2="{y}"/>'
        for wait_ms, radius in ((row.median_wait_ms, 6), (row.p99_wait_ms, 4), (row.longest_wait_ms, 4)):
            yield f'<circle class="{"ours" if own else "other"}" cx="{x(wait_ms):.1f}" cy="{y}" r="{radius}"/>'
