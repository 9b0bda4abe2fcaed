"""The waiting room: the full sale in a browser, each injected fault, visitors who leave, and the audit's rules."""

import asyncio
import os
import re
import runpy
import signal
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import aiohttp
import pytest
from conftest import ROOT
from support import BIN, TIMEOUT, Process, eventually

EXAMPLE = ROOT / "examples/waiting-room"
#: Timeout of a whole sale in seconds.
SALE_TIMEOUT = 5 * TIMEOUT


class Demo(Process):
    def __init__(self, *flags: str) -> None:
        env = {**os.environ, "PYTHONPATH": str(ROOT / "examples/seat-sale"), "DEMO_SERVER": str(BIN / "ticketing-server")}
        super().__init__(sys.executable, EXAMPLE / "demo.py", "--port", "0", *flags, env=env)

    def url(self) -> str:
        return self.find(r"Open (http\S+) ")[0]

    def finish(self, status: int) -> str:
        """Waits for the exit with this status, and returns the output."""
        assert self.process.wait(SALE_TIMEOUT) == status, self.output()
        assert "Traceback" not in self.output(), self.output()
        return self.output()


Start = Callable[..., Demo]


@pytest.fixture
def start() -> Iterator[Start]:
    demos: list[Demo] = []

    def start(*flags: str) -> Demo:
        demos.append(Demo(*flags))
        return demos[-1]

    yield start
    for demo in demos:
        demo.stop()


def test_full_sale_in_a_browser(start: Start) -> None:
    demo = start("--countdown", "600")
    script = Path(__file__).with_name("waiting_room_page.mjs")
    browser = subprocess.run(["node", script, demo.url()], capture_output=True, text=True, timeout=SALE_TIMEOUT)
    assert browser.returncode == 0, browser.stderr + demo.output()

    output = demo.finish(0)
    # On a loaded machine, some permits may be in transit at all times.
    for evidence in ("5,001 admitted, 0 overtaken", r"at most (50|4\d) inside", "701 sold, 0 in conflict", "0 lost"):
        assert re.search(f"^PASS .*  {evidence}$", output, re.MULTILINE), output
    # The crowd and three visitors, two of whom left the queue.
    assert "5,003 waiters saw" in output
    assert re.search(r"Killed the leader, node \w, with [12],\d{3} buyers waiting", output), output


@pytest.mark.parametrize(
    ("fault", "check"),
    [
        ("split-queue", "Admitted in arrival order"),
        ("double-limit", "Never more than 50 inside"),
        ("split-seat-locks", "No seat sold twice"),
        ("no-grace", "Positions survived the crash"),
    ],
)
def test_audit_detects_fault(start: Start, fault: str, check: str) -> None:
    output = start("--buyers", "300", "--countdown", "0", "--fault", fault).finish(1)
    assert re.findall(r"^FAIL  (.*?)  ", output, re.MULTILINE) == [check], output


def test_visitors_who_leave_release_their_permits(start: Start) -> None:
    demo = start("--buyers", "10", "--limit", "2", "--countdown", "600")
    demo.find("10 buyers are in the queue")

    async def next_state(visit: aiohttp.ClientWebSocketResponse) -> dict[str, Any]:
        while (message := await visit.receive_json())["state"] == "waiting":
            pass
        return dict(message)

    async def visit() -> None:
        async with aiohttp.ClientSession(demo.url()) as http:

            async def join(name: str) -> aiohttp.ClientWebSocketResponse:
                return await http.ws_connect("/visit", params={"name": name})

            for name in (" ", "x" * 41, "line\nbreak"):
                assert "Enter a name" in (await next_state(await join(name)))["reason"]
            assert (await http.post("/open", headers={"Origin": "http://example.com"})).status == 403

            visits = []
            for position in range(11, 15):
                visits.append(await join("Ada"))
                assert (await visits[-1].receive_json())["position"] == position
            first, second, third, fourth = visits
            await http.post("/open")
            for inside in (first, second):
                assert (await next_state(inside))["state"] == "admitted"

            # `first` keeps its permit throughout, so each admission needs the release of the other one.
            await second.close()
            assert (await next_state(third))["state"] == "admitted"
            await third.send_str("800")
            assert "a seat from 0 to 799" in (await next_state(third))["reason"]
            assert (await next_state(fourth))["state"] == "admitted"

            await fourth.send_str("799")
            assert await next_state(fourth) == {"state": "bought", "seat": 799}
            await first.send_str("799")
            assert await next_state(first) == {"state": "unavailable", "seat": 799}
            await first.send_str("best")
            assert (await next_state(first))["state"] == "bought"

    # Shorter than the maximum stay, after which a leaked permit would be released anyway.
    asyncio.run(asyncio.wait_for(visit(), TIMEOUT))
    assert "12 sold, 0 in conflict" in demo.finish(0)


def descendants(pid: int) -> list[int]:
    children = [int(child) for file in Path(f"/proc/{pid}/task").glob("*/children") for child in file.read_text().split()]
    return children + [descendant for child in children for descendant in descendants(child)]


def is_running(pid: int) -> bool:
    try:
        return "State:\tZ" not in Path(f"/proc/{pid}/status").read_text()
    except OSError:
        return False


@pytest.mark.parametrize(("signum", "status"), [(signal.SIGINT, 2), (signal.SIGKILL, -signal.SIGKILL)])
def test_no_process_outlives_the_demo(start: Start, signum: signal.Signals, status: int) -> None:
    demo = start("--buyers", "250", "--countdown", "600")
    demo.find("250 buyers are in the queue")
    servers = descendants(demo.process.pid)
    assert len(servers) == 4, "a supervisor and three nodes"
    demo.process.send_signal(signum)
    demo.finish(status)
    eventually(lambda: not any(map(is_running, servers)), "the servers to exit")


@pytest.mark.parametrize(
    ("flags", "error"),
    [
        (["--limit", "0"], "--limit: expected a whole number from 2 to 200, not '0'"),
        (["--buyers", "many"], "--buyers: expected a whole number from 10 to 10000, not 'many'"),
        (["--buyers", "100"], "--buyers must be at least 5 times --limit"),
    ],
)
def test_bad_flag_is_rejected(start: Start, flags: list[str], error: str) -> None:
    assert error in start(*flags).finish(2)


def test_busy_port_is_reported(start: Start) -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port = listener.getsockname()[1]
        assert f"cannot listen on port {port}: Address already in use" in start("--port", str(port)).finish(2)


@pytest.mark.parametrize(
    ("limit", "times", "overtaken"),
    [
        # Each visit is (sent, confirmed, admitted, left).
        pytest.param(1, [(0, 1, 10, 11), (2, 3, 12, 13)], 0, id="in order"),
        pytest.param(1, [(0, 1, 12, 13), (2, 3, 10, 11)], 1, id="swapped"),
        pytest.param(1, [(0, 3, 12, 13), (2, 4, 10, 11)], 0, id="concurrent arrivals"),
        pytest.param(2, [(0, 1, 12, 13), (2, 3, 10, 14)], 0, id="permit in flight"),
        pytest.param(2, [(0, 1, 14, 15), (2, 3, 10, 13), (4, 5, 11, 12)], 1, id="no permit left to be in flight"),
    ],
)
def test_audit_counts_overtaken_buyers(limit: int, times: list[tuple[int, ...]], overtaken: int) -> None:
    audit = runpy.run_path(str(EXAMPLE / "audit.py"))
    visits = [audit["Visit"](buyer, *visit) for buyer, visit in enumerate(times)]
    order = audit["audit"](visits, owners={}, limit=limit, crash=0)[0]
    assert (order.passed, order.evidence) == (not overtaken, f"{len(times)} admitted, {overtaken} overtaken")
