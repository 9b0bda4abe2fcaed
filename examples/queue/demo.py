"""Kills the leader while 1,000 clients wait, and checks the grant order. Run it with `cargo xtask demo --queue`."""

from __future__ import annotations

import argparse
import asyncio
import signal
import sys
from pathlib import Path

from cluster import Failed, exit_with_parent, run_until_signal
from picture import draw
from run import Run, run

#: Panel titles and the `--place-grace` of each run.
RUNS = {"default": 3, "--place-grace 0": 0}


async def show(options: argparse.Namespace) -> bool:
    """Runs both scenarios. Returns whether the default one preserved the order and every queue position."""
    print(f"{options.waiters:,} waiters on {options.keys} keys, from {options.clients} processes in Python, Node.js and Rust; then the leader is killed.")
    runs = {}
    for name, grace in RUNS.items():
        runs[name] = await run(grace, options.keys, options.waiters, options.clients)
        print(f"{name}: all waiters were served", flush=True)
    print(table(runs))
    options.picture.write_text(draw(runs), encoding="utf-8")
    print(f"Plot: {options.picture}")
    default = runs["default"]
    return default.lost() == default.overtaken() == 0


def table(runs: dict[str, Run]) -> str:
    rows = {
        "": list(runs),
        "served": [f"{len(run.served()):,}" for run in runs.values()],
        "in FIFO order": [f"{len(run.served()) - run.overtaken():,}" for run in runs.values()],
        "overtaken": [f"{run.overtaken():,}" for run in runs.values()],
        "lost their position": [f"{run.lost():,}" for run in runs.values()],
        "first grant after the leader crash": [f"{run.first:.1f} s" for run in runs.values()],
    }
    return "\n".join(f"{name:38}" + "".join(f"{cell:>17}" for cell in cells) for name, cells in rows.items())


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--waiters", type=int, default=1_000)
    parser.add_argument("--keys", type=int, default=10)
    parser.add_argument("--clients", type=int, default=20)
    parser.add_argument("--picture", type=Path, required=True)
    options = parser.parse_args()
    exit_with_parent(signal.SIGTERM)
    try:
        return 0 if asyncio.run(run_until_signal(show(options))) else 1
    except Failed as failure:
        print(f"The demo could not run: {failure}")
    except asyncio.CancelledError:
        print("Interrupted; all processes were stopped.")
    return 2


if __name__ == "__main__":
    sys.exit(main())
