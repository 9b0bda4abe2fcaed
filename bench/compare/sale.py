"""The opening of a sale: five application processes queue their buyers for one lock."""

from __future__ import annotations

import contextlib
import dataclasses
import json
import resource
import select
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from dataclasses import dataclass

import results
import seller
import servers

PROCESSES = 5


@dataclass(frozen=True)
class Size:
    buyers: int = 50_000
    waiters: int = 50_000
    lease_secs: int = 30
    #: The duration of a run. A failure occurs after a third of it, and one of a process adds a lease.
    secs: float = 15


QUICK = Size(buyers=5_000, waiters=250, lease_secs=2, secs=1.5)

#: For each system: its server, its client in `seller.py`, and the waiters that it sustains. PostgreSQL has 100
#: connections. The runs with 5,000 waiters show why Redis and etcd get no more.
SYSTEMS = {
    "Ticketing": ("Ticketing cluster", "ticketing", Size.waiters),
    "Redis": ("Redis", "redis_py", 1_000),
    "PostgreSQL": ("PostgreSQL", "psycopg", 95),
    "etcd": ("etcd cluster", "etcd", 1_000),
}

#: The signal that causes each failure in the first process.
SIGNALS = {
    "killed holder": signal.SIGUSR2,
    "killed process": signal.SIGKILL,
    "frozen process": signal.SIGSTOP,
    "blocked event loop": signal.SIGUSR1,
}

#: The number of waiters in the runs that show the cost of a long queue.
QUEUES = {"one buyer at a time": 1, "100 waiters": 100, "5,000 waiters": 5_000}

COMPARED = ("healthy", "overloaded", "killed holder")

#: Each system with each of its scenarios.
RUNS = [
    ("Ticketing", "one buyer at a time"),
    *(("Ticketing", name) for name in ("100 waiters", "healthy", "overloaded", *SIGNALS, "partition", "leader crash")),
    *((system, name) for system in ("Redis", "etcd") for name in ("100 waiters", "5,000 waiters", *COMPARED)),
    *(("PostgreSQL", name) for name in COMPARED),
]


def measure(system: str, scenario: str, size: Size) -> results.Sale | None:
    """Runs one scenario on new servers. Returns `None` if they are not installed."""
    server, client, max_waiters = SYSTEMS[system]
    waiters = min(QUEUES.get(scenario, max_waiters), size.waiters)
    count = min(PROCESSES, waiters)
    # The other systems need a connection for each waiter.
    _, max_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max_files, max_files))
    nodes: dict[str, subprocess.Popen[bytes]] = {}
    with servers.start([server], nodes) as addresses, tempfile.NamedTemporaryFile("r") as trace:
        if server not in addresses:
            return None
        plan = seller.Plan(client, addresses[server], trace.name, size.lease_secs, size.buyers // count, waiters // count, 0, 0, None)
        if scenario == "overloaded":
            # A thousand buyers a second, each of whom needs the lock for 10 ms.
            plan = dataclasses.replace(plan, interval_secs=count / 1000, work_secs=0.01, budget_secs=1, waiters=min(plan.waiters, 400))
        start, end = run(seller.__file__, plan, count, scenario, size, nodes)
        text = trace.read()
    sale = results.read_sale(text, start, end)
    if sale.violations:
        with tempfile.NamedTemporaryFile("w", prefix="ticketing-sale-", suffix=".trace", delete=False) as kept:
            kept.write(text)
        print(f"{system}, {scenario}: mutual exclusion violations: {sale.violations}; see {kept.name}", file=sys.stderr)
    return sale


def run(script: str, plan: seller.Plan, count: int, scenario: str, size: Size, nodes: dict[str, subprocess.Popen[bytes]]) -> tuple[float, float]:
    """Returns the times at which the sale opened and ended."""
    with contextlib.ExitStack() as stack:
        is_cut, first = threading.Event(), plan
        if scenario == "partition":
            first = dataclasses.replace(plan, address=",".join(stack.enter_context(relay(it, is_cut)) for it in nodes))
        processes = [stack.enter_context(start_seller(script, it)) for it in [first, *[plan] * (count - 1)]]
        start = time.monotonic()
        for process in processes:
            print(file=process.stdin, flush=True)
        time.sleep(size.secs / 3)
        is_cut.set()
        if scenario in SIGNALS:
            processes[0].send_signal(SIGNALS[scenario])
        elif scenario == "leader crash":
            nodes[leader(plan.address)].kill()
        has_failed = scenario in SIGNALS or scenario == "partition"
        with contextlib.suppress(subprocess.TimeoutExpired):
            for process in processes[has_failed:]:
                process.wait(start + size.secs + has_failed * size.lease_secs - time.monotonic())
        for process in processes[has_failed:]:
            if status := process.poll():
                raise SystemExit(f"{plan.client}, {scenario}: a process exited with status {status}")
        return start, time.monotonic()


@contextlib.contextmanager
def start_seller(script: str, plan: seller.Plan) -> Iterator[subprocess.Popen[str]]:
    command = [sys.executable, script, json.dumps(dataclasses.asdict(plan))]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        try:
            if not (process.stdout and process.stdout.readline()):
                raise SystemExit(f"{plan.client}: a process did not start")
            yield process
        finally:
            process.kill()


def leader(addresses: str) -> str:
    import ticketing

    with ticketing.TicketBroker(addresses) as broker:
        broker.status_sync(seller.KEY)
        return next(connection.address for connection in broker.connections() if connection.leads)


@contextlib.contextmanager
def relay(target: str, is_cut: threading.Event) -> Iterator[str]:
    """Yields an address that leads to `target`. After the cut, its connections stay open and carry nothing."""
    host, port = target.split(":")
    peers: dict[socket.socket, socket.socket] = {}

    def serve() -> None:
        while not is_cut.is_set():
            for source in select.select([listener, *peers], [], [], 0.1)[0]:
                if source is listener:
                    near, far = listener.accept()[0], socket.create_connection((host, int(port)))
                    for end, other in (near, far), (far, near):
                        end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                        peers[stack.enter_context(end)] = other
                elif data := source.recv(65536):
                    peers[source].sendall(data)
                else:
                    peers.pop(source).shutdown(socket.SHUT_WR)

    with socket.create_server(("127.0.0.1", 0)) as listener, contextlib.ExitStack() as stack:
        threading.Thread(target=serve, daemon=True).start()
        yield f"127.0.0.1:{listener.getsockname()[1]}"


def table(rows: dict[str, results.Sale]) -> str:
    lines = ["| run | sales | sales/s | longest stall | errors | overtaken by |", "|---|--:|--:|--:|---|--:|"]
    for name, row in rows.items():
        errors = ", ".join(f"{count:,} `{kind}`" for kind, count in row.errors.items()) or "0"
        cells = [f"{sum(row.timeline):,}", f"{row.per_sec:,.0f}", f"{row.longest_stall_secs:.1f} s", errors, f"{row.most_overtaken:,}"]
        lines.append(f"| {name} | {' | '.join(cells)} |")
    return "\n".join(lines)
