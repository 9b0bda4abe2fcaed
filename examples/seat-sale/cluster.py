"""Child processes that never outlive this one, including a cluster of lock servers."""

import asyncio
import ctypes
import json
import os
import signal
import urllib.request
from asyncio.subprocess import PIPE, Process
from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import IO, Any, NamedTuple

#: Timeout for any expected event. Generous, because the machine may be busy.
TIMEOUT = 300.0

PR_SET_PDEATHSIG = 1


class Failed(Exception):
    """The demo could not run."""


async def until[Found](poll: Callable[[], Found | None], what: str) -> Found:
    """Polls until `poll` returns a true value, and returns that value."""
    end = asyncio.get_running_loop().time() + TIMEOUT
    while not (found := poll()):
        if asyncio.get_running_loop().time() > end:
            raise Failed(f"timed out after {TIMEOUT:.0f} s waiting until {what}")
        await asyncio.sleep(0.05)
    return found


def exit_with_parent(signum: signal.Signals) -> None:
    """Asks the kernel to send this process a signal when its parent exits for any reason."""
    ctypes.CDLL(None).prctl(PR_SET_PDEATHSIG, signum)


@asynccontextmanager
async def process(
    *command: str | Path, environment: dict[str, str] | None = None, log: IO[bytes] | None = None, end: signal.Signals = signal.SIGKILL
) -> AsyncIterator[Process]:
    """Runs a program until the block exits or this process dies."""
    running = await asyncio.create_subprocess_exec(
        *command,
        stdin=PIPE,
        stdout=PIPE,
        stderr=log,
        env=os.environ | (environment or {}),
        # Only this process receives Ctrl-C from the terminal, and then stops its children gracefully.
        start_new_session=True,
        preexec_fn=lambda: exit_with_parent(end),
    )
    try:
        yield running
    finally:
        send_signal(running, end)
        await running.wait()


def send_signal(running: Process, signum: signal.Signals) -> None:
    """Signals the process if it is running. `Process.send_signal` may reap it and steal the exit status from waiters."""
    if running.returncode is None:
        with suppress(ProcessLookupError):
            os.kill(running.pid, signum)


async def run_until_signal(work: Coroutine[Any, Any, bool]) -> bool:
    """Runs `work`, cancelling it on SIGINT, SIGTERM or SIGHUP."""
    task = asyncio.create_task(work)
    for signum in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        asyncio.get_running_loop().add_signal_handler(signum, task.cancel)
    return await task


class Node(NamedTuple):
    client: str
    admin: str
    pid: int


class Cluster:
    """A three-node cluster of lock servers."""

    def __init__(self, nodes: list[dict[str, Any]]) -> None:
        self._nodes: dict[str, Node] = {node["name"]: Node(node["client"], node["admin"], node["pid"]) for node in nodes}
        self.clients = [node.client for node in self._nodes.values()]

    @staticmethod
    @asynccontextmanager
    async def start(**settings: str) -> AsyncIterator[Cluster]:
        """Starts the cluster. `settings` are environment variables from docs/reference/settings.md."""
        async with process(os.environ["DEMO_SERVER"], "dev", "--json", environment=settings, end=signal.SIGTERM) as dev:
            assert dev.stdout is not None
            if not (line := await dev.stdout.readline()):
                raise Failed("the lock servers did not start")
            yield Cluster(json.loads(line)["nodes"])

    def leader(self, but: str = "") -> str | None:
        """The name of the serving leader, ignoring the node `but`."""
        for name in sorted(self._nodes.keys() - {but}):
            if (status := self._status(name)) and status["cluster"]["serving"]:
                return name
        return None

    def roles(self) -> dict[str, str]:
        """Whether each node is the serving "leader", a "follower", "joining" or "unreachable"."""
        return {name: self._role(name) for name in self._nodes}

    def _role(self, name: str) -> str:
        if not (status := self._status(name)):
            return "unreachable"
        if status["cluster"]["serving"]:
            return "leader"
        return "follower" if status["cluster"]["role"] in ("follower", "candidate", "leader") else "joining"

    def _status(self, name: str) -> Any:
        """A node's `/status`, or None if it is unreachable."""
        with suppress(OSError), urllib.request.urlopen(f"http://{self._nodes[name].admin}/status", timeout=1) as page:
            return json.load(page)
        return None

    def kill(self, name: str) -> None:
        os.kill(self._nodes[name].pid, signal.SIGKILL)
