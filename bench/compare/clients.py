"""The comparison of client libraries: tasks acquire and release locks as fast as they can."""

import contextlib
import json
import os
import select
import shutil
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Self

import results
import servers
from report import Column, Row, Table

HERE = Path(__file__).resolve().parent

#: The timeout of one workload.
TIMEOUT_SECS = 300

#: The duration of each workload's unmeasured run. JIT compilers need longer.
WARM_UP_SECS = {"Python": 0.2, "asyncio": 0.2, "Node": 0.5, "Go": 0.2, "Java": 3.0}

#: The command of each language's worker. `cargo xtask compare` sets the variables if it has built those workers.
WORKERS = {"Python": [sys.executable, f"{HERE}/worker.py"], "asyncio": [sys.executable, f"{HERE}/worker_asyncio.py"]}
if (node := shutil.which("node")) and (HERE / "node_modules").exists():
    WORKERS["Node"] = [node, f"{HERE}/worker.mjs"]
if go_worker := os.environ.get("COMPARE_GO_WORKER"):
    WORKERS["Go"] = [go_worker]
if java_worker := os.environ.get("COMPARE_JAVA_WORKER"):
    WORKERS["Java"] = ["java", "-jar", java_worker]

TOOLCHAINS = {"Node": "Node 26 or newer with npm", "Go": "Go 1.27 or newer", "Java": "JDK 25 or newer with Maven"}


class Worker:
    """A process with one client, which runs workloads on request."""

    def __init__(self, language: str, client: str, address: str, max_tasks: int) -> None:
        self._language = language
        command = [*WORKERS[language], client, address, f"--tasks={max_tasks}"]
        self._process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        # The worker closes its client and exits at the end of its input.
        with contextlib.suppress(subprocess.TimeoutExpired):
            self._process.communicate(timeout=10)
        self._process.kill()
        self._process.wait()

    def warm_up(self, tasks: int, keys: int, is_quick: bool) -> None:
        self.measure(tasks, keys, WARM_UP_SECS[self._language] / (10 if is_quick else 1))

    def measure(self, tasks: int, keys: int, secs: float) -> dict[str, Any]:
        assert self._process.stdin and self._process.stdout
        os.write(self._process.stdin.fileno(), f"{tasks} {keys} {secs}\n".encode())
        if not select.select([self._process.stdout], [], [], TIMEOUT_SECS)[0]:
            self._process.kill()
            raise TimeoutError(f"worker timed out after {TIMEOUT_SECS} s")
        if not (line := self._process.stdout.readline()):
            raise RuntimeError(f"worker exited with status {self._process.wait(TIMEOUT_SECS)}")
        return dict(json.loads(line))


@dataclass(frozen=True)
class Contender:
    name: str
    language: str
    system: str
    #: The client's name in that language's worker.
    client: str

    is_published: bool = True
    #: Empty for an exclusive lock.
    primitive: str = ""

    def __str__(self) -> str:
        return f"{self.language}: {self.name}"

    def row(self, tasks: int, keys: int) -> Row:
        rate, longest = Column("contended_per_sec", f"Cycles/s, {keys} locks", True), Column("longest_wait_ms", "Longest wait, ms")
        columns = Column("alone_per_sec", f"Cycles/s, {tasks} locks", True), rate, Column("median_wait_ms", "Median wait, ms"), longest
        table = Table(f"{tasks} tasks in one process acquire and release locks", "Fencing token", columns, (rate, longest))
        group = ", ".join(filter(None, [self.language, self.primitive, servers.SYSTEMS[self.system].durability.lower()]))
        label = "Ticketing" if self.client.startswith("ticketing") else self.name
        return Row(table, group, label, tasks, "yes" if self.client.startswith(("ticketing", "etcd")) else "no")

    def measure(self, address: str, tasks: int, keys: int, secs: float, is_quick: bool) -> results.Sample:
        with Worker(self.language, self.client, address, tasks) as worker:
            worker.warm_up(tasks, tasks, is_quick)
            worker.warm_up(tasks, keys, is_quick)
            return results.read(worker.measure(tasks, tasks, secs), worker.measure(tasks, keys, secs))


#: Each group has one language and one level of durability, and starts with Ticketing.
CONTENDERS = [
    Contender("Ticketing", "Python", "Ticketing", "ticketing"),
    Contender("redis-py, `Lock`", "Python", "Redis", "redis_py"),
    Contender("redis-py, `Lock(sleep=0.001)`", "Python", "Redis", "redis_py_eager", is_published=False),
    Contender("python-redis-lock", "Python", "Redis", "python_redis_lock"),
    Contender("PostgreSQL, advisory lock", "Python", "PostgreSQL", "psycopg", is_published=False),
    Contender("Ticketing, on disk", "Python", "Ticketing on disk", "ticketing", is_published=False),
    Contender("redis-py, `appendfsync always`", "Python", "Redis on disk", "redis_py", is_published=False),
    Contender("ZooKeeper, kazoo's `Lock`", "Python", "ZooKeeper", "kazoo", is_published=False),
    Contender("etcd lock service", "Python", "etcd", "etcd", is_published=False),
    Contender("Ticketing", "Node", "Ticketing", "ticketing"),
    Contender("redlock, one Redis", "Node", "Redis", "redlock"),
    Contender("redlock, `retryDelay: 1`", "Node", "Redis", "redlock_eager", is_published=False),
    Contender("redis-semaphore, auto-pipelining", "Node", "Redis", "redis_semaphore"),
    Contender("Ticketing, three nodes in memory", "Node", "Ticketing cluster in memory", "ticketing"),
    Contender("redis-semaphore, Redlock", "Node", "Redlock", "redis_semaphore"),
    Contender("Ticketing", "Go", "Ticketing", "ticketing"),
    Contender("redsync on rueidis", "Go", "Redis", "redsync_rueidis"),
    Contender("redsync, one Redis", "Go", "Redis", "redsync"),
    Contender("redsync, 1 ms retry delay", "Go", "Redis", "redsync_eager"),
    Contender("Ticketing, three nodes in memory", "Go", "Ticketing cluster in memory", "ticketing"),
    Contender("redsync on rueidis, Redlock", "Go", "Redlock", "redsync_rueidis"),
    Contender("redsync, Redlock", "Go", "Redlock", "redsync"),
    Contender("Ticketing, on disk", "Go", "Ticketing on disk", "ticketing", is_published=False),
    Contender("redsync, `appendfsync always`", "Go", "Redis on disk", "redsync", is_published=False),
    Contender("etcd, `Mutex`", "Go", "etcd", "etcd", is_published=False),
    Contender("Ticketing, three nodes on disk", "Go", "Ticketing cluster", "ticketing"),
    Contender("etcd, three nodes", "Go", "etcd cluster", "etcd"),
    Contender("Ticketing", "Java", "Ticketing", "ticketing"),
    Contender("Redisson, plain lock", "Java", "Redis", "redisson"),
    Contender("Redisson, fair lock", "Java", "Redis", "redisson_fair"),
    Contender("Ticketing, semaphore", "Java", "Ticketing", "ticketing_semaphore", is_published=False, primitive="semaphore"),
    Contender("Redisson, expirable semaphore", "Java", "Redis", "redisson_semaphore", is_published=False, primitive="semaphore"),
    Contender("Ticketing, read/write lock", "Java", "Ticketing", "ticketing_read_write", is_published=False, primitive="read/write lock"),
    Contender("Redisson, read/write lock", "Java", "Redis", "redisson_read_write", is_published=False, primitive="read/write lock"),
]
