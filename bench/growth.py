#!/usr/bin/env python3
"""Plots the output of `ticketing-bench --only growth --json` as a theme-aware SVG.

    cargo run --release -p ticketing-bench -- --only growth --json > growth.json
    python3 bench/growth.py growth.json bench/growth.svg
"""

from __future__ import annotations

import json
import math
import sys
from pathlib import Path

#: In pixels: the panel and its margins.
WIDTH, HEIGHT, LEFT, TOP = 480, 200, 60, 20

STYLE = """
text { font: 13px sans-serif; fill: #1f2328 }
path.grid { stroke: #d1d9e0; stroke-width: 1 }
.paper { fill: #ffffff }
path { fill: none; stroke-width: 2.5 }
path.a, circle.a { stroke: #0969da }
path.b, circle.b { stroke: #bf8700 }
path.c, circle.c { stroke: #1a7f37 }
circle { stroke-width: 2.5; fill: #ffffff }
@media (prefers-color-scheme: dark) {
  text { fill: #f0f6fc }
  path.grid { stroke: #3d444d }
  .paper, circle { fill: #0d1117 }
}
"""


def curves(findings: list[dict[str, object]]) -> dict[str, dict[int, float]]:
    """Maps each dimension to its throughput at each size. The other findings are summaries."""
    found: dict[str, dict[int, float]] = {}
    for finding in findings:
        size, _, what = str(finding["what"]).partition(" ")
        if size.isdecimal():
            found.setdefault(what, {})[int(size)] = float(str(finding["value"]))
    return found


def draw(found: dict[str, dict[int, float]]) -> str:
    decades = math.ceil(math.log10(max(size for curve in found.values() for size in curve)))

    def point(size: float, share: float) -> tuple[float, float]:
        return round(LEFT + WIDTH * math.log10(size) / decades, 1), round(TOP + HEIGHT * (1 - share), 1)

    right, bottom = LEFT + WIDTH, TOP + HEIGHT
    lines = [
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {right + 130} {bottom + 30}">',
        f'<style>{STYLE}</style><rect class="paper" width="100%" height="100%"/>',
    ]
    for percent in range(0, 101, 25):
        _, y = point(1, percent / 100)
        lines.append(f'<path class="grid" d="M{LEFT},{y}H{right}"/>')
        lines.append(f'<text x="{LEFT - 8}" y="{y + 4}" text-anchor="end">{percent} %</text>')
    for power in range(decades + 1):
        x, _ = point(10**power, 0)
        lines.append(f'<text x="{x}" y="{bottom + 20}" text-anchor="middle">{10**power:,}</text>')
    for number, (what, curve) in enumerate(found.items()):
        best, kind = max(curve.values()), "abc"[number]
        points = [point(size, rate / best) for size, rate in curve.items()]
        lines.append(f'<path class="{kind}" d="M{" L".join(f"{x},{y}" for x, y in points)}"/>')
        lines += [f'<circle class="{kind}" cx="{x}" cy="{y}" r="4"/>' for x, y in points]
        key = bottom - 20 * (len(found) - number)
        lines.append(f'<circle class="{kind}" cx="{right + 20}" cy="{key}" r="4"/>')
        lines.append(f'<text x="{right + 30}" y="{key + 4}">{what}</text>')
    return "\n".join([*lines, "</svg>\n"])


def main() -> None:
    source, target = map(Path, sys.argv[1:])
    target.write_text(draw(curves(json.loads(source.read_text())["findings"])))


if __name__ == "__main__":
    main()
