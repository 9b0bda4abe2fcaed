"""A cluster, Redis, a producer and workers, which run the programs of examples/jobs."""

import contextlib
import json
import os
import shutil
import signal
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from typing import Any

import ticketing
from support import KILL_WITH_PARENT, ROOT, TIMEOUT, Cluster

EXAMPLES = ROOT / "examples/jobs"
DRIVERS = {"celery": [sys.executable, "driver.py"], "bullmq": ["node", "driver.mjs"]}
#: Outlasts a mark whose producer received no response (250 s), and the next retry.
RECOVERY_SECS = 330


def example(name: str, language: str | None = None) -> str:
    """Returns a file of examples/jobs. A `language` adds its extension to `name`."""
    return (EXAMPLES / (name + {None: "", "python": ".py", "js": ".mjs"}[language])).read_text()


def environment(servers: str) -> dict[str, str]:
    """Omits the developer's own connection settings."""
    inherited = {name: value for name, value in os.environ.items() if not name.startswith(("TICKETING_", "CELERY_"))}
    return inherited | {"TICKETING_SERVERS": servers}


class Deployment:
    """`stack` stops its processes."""

    def __init__(self, stack: contextlib.ExitStack[bool | None], directory: Path, queue: str) -> None:
        self.directory, self.queue = directory, queue
        #: The number of changes to each shop.
        self.versions: Counter[str] = Counter()
        self._stack = stack
        self._commands = 0
        self.cluster = Cluster()
        stack.callback(self.cluster.stop)
        self.broker = stack.enter_context(ticketing.TicketBroker(self.cluster.addresses))
        self.broker.wait_ready_sync(TIMEOUT)
        self._write_project(self._start_redis())
        self._producer = self._start("producer")
        self.first_worker = self.start_worker()

    def start_worker(self, *flags: str) -> subprocess.Popen[bytes]:
        ready = len(self.events("ready"))
        worker = self._start("worker", *flags)
        self.wait(lambda: len(self.events("ready")) > ready or worker.poll() is not None, "a worker")
        assert worker.poll() is None, "the worker has exited"
        return worker

    def send(self, command: str, argument: str) -> None:
        """Sends a command to the producer, without waiting for it."""
        assert self._producer.stdin
        self._producer.stdin.write(f"{command} {argument}\n".encode())
        self._commands += 1

    def change(self, shop: str, command: str = "change") -> None:
        self.versions[shop] += 1
        (draft := self.directory / "draft").write_text(str(self.versions[shop]))
        draft.replace(self.directory / f"{shop}.version")
        self.send(command, shop)

    def events(self, *kinds: str) -> list[dict[str, Any]]:
        # The last line is empty or incomplete.
        lines = (self.directory / "events").read_text().split("\n")[:-1]
        return [event for event in map(json.loads, lines) if event["event"] in kinds]

    def values(self, kind: str, field: str) -> set[Any]:
        return {event[field] for event in self.events(kind)}

    def wait(self, condition: Callable[[], object], what: str) -> None:
        deadline = time.monotonic() + RECOVERY_SECS
        while not condition():
            assert self._producer.poll() is None, "the producer has exited"
            assert time.monotonic() < deadline, f"timed out waiting for {what}"
            time.sleep(0.1)

    def wait_for_producer(self) -> None:
        self.wait(lambda: len(self.events("produced")) == self._commands, "the producer")

    def drain(self) -> None:
        """Waits until the queue has reported the success of every message."""
        self.wait_for_producer()
        self.wait(lambda: self.values("sent", "id") <= self.values("completed", "id"), "every message to complete")

    def _start_redis(self) -> int:
        command = [sys.executable, str(ROOT / "tests/support/databases.py"), "redis"]
        # It stops when its standard input is closed.
        redis = self._stack.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE))
        assert redis.stdout
        return int(json.loads(redis.stdout.readline())["redis"])

    def _write_project(self, redis_port: int) -> None:
        shutil.copytree(Path(__file__).parent / f"{self.queue}-app", self.directory, dirs_exist_ok=True)
        (self.directory / "node_modules").symlink_to(ROOT / "tests/sdk/frameworks/node/node_modules")
        (self.directory / "events").touch()
        for file in *EXAMPLES.glob("*.py"), *EXAMPLES.glob("*.mjs"):
            (self.directory / file.name).write_text(file.read_text().replace("6379", str(redis_port)))

    def _start(self, *args: str) -> subprocess.Popen[bytes]:
        command = [*KILL_WITH_PARENT, *DRIVERS[self.queue], *args]
        # By default, Celery's SIGTERM waits for the tasks, and so would interrupt nothing.
        env = environment(",".join(self.cluster.addresses)) | {"REMAP_SIGTERM": "SIGQUIT"}
        process = subprocess.Popen(command, bufsize=0, stdin=subprocess.PIPE, cwd=self.directory, env=env, start_new_session=True)
        self._stack.enter_context(process)
        self._stack.callback(kill, process)
        return process


def kill(process: subprocess.Popen[bytes]) -> None:
    """Kills a process and its children."""
    if process.poll() is None:
        os.killpg(process.pid, signal.SIGKILL)
        process.wait()
