"""A small run of the queue demo: the queues survive a leader crash."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path

from conftest import ROOT
from support import BIN


def test_queue_positions_survive_failover(tmp_path: Path) -> None:
    picture = tmp_path / "queue.svg"
    size = ["--waiters", "60", "--keys", "3", "--clients", "3"]
    demo = subprocess.run(
        [sys.executable, ROOT / "examples/queue/demo.py", *size, "--picture", picture],
        env={
            **os.environ,
            "PYTHONPATH": str(ROOT / "examples/seat-sale"),
            "DEMO_SERVER": str(BIN / "ticketing-server"),
            "DEMO_QUEUE_WAITER": str(BIN / "queue-waiter"),
        },
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
    )
    assert demo.returncode == 0, demo.stdout + demo.stderr

    def row(name: str) -> tuple[str, str]:
        found: list[tuple[str, str]] = re.findall(rf"^{name} +(\d+) +(\d+)$", demo.stdout, re.MULTILINE)
        return found[0]

    assert row("served") == ("60", "60")
    assert row("in FIFO order")[0] == "60"
    # With `--place-grace 0`, every waiter loses its position.
    assert row("lost their position") == ("0", "60")
    assert picture.read_text().count('r="2"') == 2 * 60
