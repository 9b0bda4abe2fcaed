"""Plots arrival order against grant order as an SVG, with one panel per run."""

from __future__ import annotations

from run import Run

COLOURS = {"Python": "#2f6fb3", "Node.js": "#3c9d4e", "Rust": "#c8502d"}

#: Panel size in pixels.
SIDE = 440
#: Margin around each panel.
GAP = 70


def draw(runs: dict[str, Run]) -> str:
    width, height = len(runs) * (SIDE + GAP) + GAP, SIDE + 2 * GAP + 30
    panels = [_panel(name, run, GAP + index * (SIDE + GAP)) for index, (name, run) in enumerate(runs.items())]
    legend = [
        f'<circle cx="{GAP + 5 + index * 90}" cy="{height - 24}" r="4" fill="{colour}"/>'
        f'<text x="{GAP + 14 + index * 90}" y="{height - 20}">{language}</text>'
        for index, (language, colour) in enumerate(COLOURS.items())
    ]
    return "\n".join(
        [
            f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {width} {height}" width="{width}" height="{height}" font-family="sans-serif" font-size="13">',
            f'<rect width="{width}" height="{height}" fill="white"/>',
            *panels,
            *legend,
            f'<text x="{GAP + 290}" y="{height - 20}">Each dot is one waiter. On the diagonal: served in FIFO order.</text>',
            "</svg>\n",
        ]
    )


def _panel(name: str, run: Run, left: int) -> str:
    longest = max(len(queue) for queue in run.queues.values())
    keys = len(run.queues)
    dots = []
    for number, queue in enumerate(run.queues.values()):
        # Offset each key slightly so that the dots do not overlap.
        offset = (number + 0.5) / keys - 1
        for grant, rank, _ in queue:
            x, y = (SIDE * (value + offset) / longest for value in (grant.place, rank))
            dots.append(f'<circle cx="{left + x:.1f}" cy="{GAP + SIDE - y:.1f}" r="2" fill="{COLOURS[grant.language]}"/>')
    middle, bottom = left + SIDE / 2, GAP + SIDE
    return "\n".join(
        [
            f'<text x="{middle}" y="{GAP - 34}" text-anchor="middle" font-size="17" font-weight="bold">{name}</text>',
            f'<text x="{middle}" y="{GAP - 14}" text-anchor="middle">{run.lost():,} lost their position, {run.overtaken():,} were overtaken</text>',
            f'<rect x="{left}" y="{GAP}" width="{SIDE}" height="{SIDE}" fill="none" stroke="#999"/>',
            f'<line x1="{left}" y1="{bottom}" x2="{left + SIDE}" y2="{GAP}" stroke="#ccc"/>',
            *dots,
            f'<text x="{left}" y="{bottom + 18}">1</text>',
            f'<text x="{left + SIDE}" y="{bottom + 18}" text-anchor="end">{longest}</text>',
            f'<text x="{middle}" y="{bottom + 18}" text-anchor="middle">queue position on arrival</text>',
            f'<text transform="translate({left - 10} {GAP + SIDE / 2}) rotate(-90)" text-anchor="middle">grant order</text>',
        ]
    )
