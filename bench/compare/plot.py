"""Plots one table as an SVG, with two equally large panels, usually for the rate and the wait."""

import html
from collections.abc import Iterator

import report

#: In pixels. The total is the width of a README on GitHub, so that the text is not scaled down.
WIDTH, MARGIN, ROW = 830, 16, 25
#: The room for the number after a bar, and the estimated width of a label's character.
VALUE, CHARACTER = 68, 6.9

FENCING = {"yes": "fenced", "no": "not fenced", "not needed": "needs no fence"}

# The chart has its own background, because the page's theme can differ from the browser's.
STYLE = """
text { font-family: Helvetica, Arial, sans-serif; font-size: 14px; fill: #1f2328 }
.head { font-weight: bold }
.small { font-size: 12px; fill: #59636e }
.grid { stroke: #d1d9e0 }
.range { stroke: #1f2328; stroke-width: 1.2; fill: none }
.other { fill: #afb8c1 }
.ours { fill: #4493f8 }
.paper { fill: #ffffff }
@media (prefers-color-scheme: dark) {
  text { fill: #f0f6fc }
  .small { fill: #9198a1 }
  .grid { stroke: #3d444d }
  .range { stroke: #f0f6fc }
  .other { fill: #656c76 }
  .ours { fill: #1f6feb }
  .paper { fill: #0d1117 }
}
"""


def draw(rows: list[report.Row]) -> str:
    table = rows[0].table
    labels = [(row.label.replace("`", ""), _detail(row)) for row in rows]
    left = 2 * MARGIN + CHARACTER * max(len(name + detail) for name, detail in labels)
    panel = (WIDTH - left) / 2
    parts = [_text(MARGIN, 26, table.title, "head")]
    baselines, y, group = list[int](), 70, ""
    for row, (name, detail) in zip(rows, labels):
        if row.group != group:
            parts += [f'<path class="grid" d="M{MARGIN} {y + 13}H{WIDTH - MARGIN}"/>', _text(MARGIN, y + 31, row.group, "small head")]
            y, group = y + 27, row.group
        y += ROW
        baselines.append(y)
        parts.append(f'<text x="{MARGIN}" y="{y}">{html.escape(name)}<tspan class="small" dx="8">{detail}</tspan></text>')
    for x, column in zip((left, left + panel), table.plotted):
        hint = "lower is better" if column.figure.endswith("_ms") else "higher is better"
        parts += [_text(x, 58, column.title, "head"), _text(x, 74, hint, "small"), *_bars(rows, column.figure, x, panel - VALUE, baselines)]
    rounds, height = min(len(row.samples) for row in rows), y + 48
    return "\n".join(
        [
            f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {height}" width="{WIDTH}" height="{height}">',
            f"<style>{STYLE}</style>",
            f'<rect class="paper" width="{WIDTH}" height="{height}" rx="6"/>',
            *parts,
            _text(MARGIN, y + 34, f"{report.caption(rounds)}. All servers and clients share one machine.", "small"),
            "</svg>\n",
        ]
    )


def _detail(row: report.Row) -> str:
    """Only a workload that writes to a database can be fenced."""
    if not row.waiters:
        return ""
    return f"{row.waiters:,} waiters" + (f", {FENCING[row.fencing]}" if row.table.fencing_title == "Fenced" else "")


def _bars(rows: list[report.Row], figure: str, left: float, width: float, baselines: list[int]) -> Iterator[str]:
    scale = width / (max(row.spread(figure).high for row in rows) or 1)
    for row, y in zip(rows, baselines):
        median, low, high = row.spread(figure)
        yield f'<rect class="{"ours" if row.is_ours else "other"}" x="{left:.1f}" y="{y - 14}" width="{max(scale * median, 1):.1f}" height="18"/>'
        yield f'<path class="range" d="M{left + scale * low:.1f} {y - 9}v8m0 -4H{left + scale * high:.1f}m0 -4v8"/>'
        yield _text(left + scale * high + 6, y, report.number(median), "head" if row.is_ours else "")


def _text(x: float, y: int, text: str, style: str) -> str:
    return f'<text class="{style}" x="{x:.1f}" y="{y}">{html.escape(text)}</text>'
