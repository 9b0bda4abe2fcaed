"""The manual's once-a-day script."""

from __future__ import annotations

import contextlib
import os
import signal
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from deployment import PAGE, environment
from support import BIN, TIMEOUT, Process, Server, block, eventually

Start = Callable[[str, str], Process]


@pytest.fixture
def server() -> Iterator[Server]:
    server = Server()
    yield server
    server.stop()


@pytest.fixture
def start(server: Server, tmp_path: Path) -> Iterator[Start]:
    script = block(PAGE, "sh", "once-a-day")
    env = environment(server.address) | {"PATH": f"{tmp_path}:{BIN}:{os.environ['PATH']}"}

    def start(date: str, command: str) -> Process:
        process = Process("sh", "-c", script, "once-a-day", "invoices", date, "sh", "-c", command, env=env, cwd=tmp_path)
        stack.callback(process.stop)
        return process

    with contextlib.ExitStack() as stack:
        yield start


@pytest.mark.parametrize("end", ["error", "SIGTERM", "SIGKILL"])
def test_each_date_finishes_once(start: Start, server: Server, tmp_path: Path, end: str) -> None:
    # A command that exits with 0 when it is stopped has not finished either.
    first = start("monday", "trap 'exit 0' TERM; echo started; until [ -e fail ]; do sleep 0.1; done; exit 1")
    first.find("started")
    others = [start(date, f"echo {date} >>finished") for date in ("monday", "tuesday") * 2]
    eventually(lambda: server.waiting() == len(others))
    if end == "error":
        (tmp_path / "fail").touch()
    else:
        first.process.send_signal(signal.Signals[end])
    assert first.process.wait(TIMEOUT) != 0
    for other in others:
        assert other.process.wait(TIMEOUT) == 0, other.output()
    assert sorted((tmp_path / "finished").read_text().split()) == ["monday", "tuesday"]
    assert server.lock("invoices:monday")["lease_left_seconds"] > 23 * 3600


def test_failed_check_fails_the_attempt(start: Start, tmp_path: Path) -> None:
    wrapper = tmp_path / "ticketing"
    wrapper.write_text(f'#!/bin/sh\n[ "$1" != leader ] || exit 104\nexec "{BIN}/ticketing" "$@"\n')
    wrapper.chmod(0o755)
    assert start("monday", "touch finished").process.wait(TIMEOUT) != 0
    assert not (tmp_path / "finished").exists()
