"""The opening of a sale: five application processes queue their buyers for one lock."""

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
from report import Column, Row, Table

PROCESSES = 5


@dataclass(frozen=True)
class Size:
    buyers: int = 50_000
    waiters: int = 50_000
    lease_secs: int = 30
    #: The duration of a run. A failure occurs after a third of it, and one of a process adds a lease.
    secs: float = 15
    warm_up_secs: float = 0


#: The waiters arrive during the warm-up. These runs never sell out, so the queue keeps its length.
SHORT_QUEUE = Size(buyers=sys.maxsize, secs=2, warm_up_secs=0.5)
LONG_QUEUE = Size(buyers=sys.maxsize, secs=3, warm_up_secs=6)
QUICK = Size(buyers=5_000, waiters=250, lease_secs=2, secs=1.5)

#: For each system: its server, its client in `seller.py`, and the waiters that it sustains. PostgreSQL has 100
#: connections. The runs with 5,000 waiters show why Redis and etcd get no more.
SYSTEMS = {
    "Ticketing standalone": ("Ticketing", "ticketing", Size.waiters),
    "Redis": ("Redis", "redis_py", 1_000),
    "PostgreSQL": ("PostgreSQL", "psycopg", 95),
    "Ticketing": ("Ticketing cluster", "ticketing", Size.waiters),
    "etcd": ("etcd cluster", "etcd", 1_000),
}

#: The signal that causes each failure in the first process.
SIGNALS = {
    "killed holder": signal.SIGUSR2,
    "killed process": signal.SIGKILL,
    "frozen process": signal.SIGSTOP,
    "blocked event loop": signal.SIGUSR1,
}

#: The number of waiters in each scenario that has no failure, or `None` for as many as the system sustains.
QUEUES = {"one buyer at a time": 1, "100 waiters": 100, "1,000 waiters": 1_000, "5,000 waiters": 5_000, "healthy": None}

RATE, STALL = Column("per_sec", "Grants per second", has_ratio=True), Column("longest_stall_ms", "Longest gap between grants, ms")


@dataclass(frozen=True)
class Run:
    system: str
    scenario: str
    is_published: bool = False

    def __str__(self) -> str:
        return f"{self.system}: {self.scenario}"

    @property
    def waiters(self) -> int:
        waiters = QUEUES.get(self.scenario) or SYSTEMS[self.system][2]
        return min(waiters, 2_000) if self.scenario == "overloaded" else waiters

    def row(self) -> Row:
        server, client, _ = SYSTEMS[self.system]
        title = "Sale opening" if self.scenario in QUEUES else f"Sale opening, {self.scenario}"
        table = Table(title, "Fencing token", (RATE, STALL, Column("most_overtaken", "Overtaken by")), (RATE, STALL))
        return Row(table, servers.SYSTEMS[server].durability, self.system.split()[0], self.waiters, "yes" if client in ("ticketing", "etcd") else "no")


RUNS = [
    *(Run(system, "100 waiters", is_published=True) for system in ("Ticketing standalone", "Redis", "Ticketing", "etcd")),
    Run("Ticketing", "1,000 waiters", is_published=True),
    *(Run(system, "healthy", is_published=True) for system in ("etcd", "Ticketing", "PostgreSQL")),
    Run("Redis", "healthy"),
    *(Run(system, "5,000 waiters") for system in ("Redis", "etcd")),
    Run("Ticketing", "one buyer at a time"),
    *(Run("Ticketing", name) for name in ("overloaded", *SIGNALS, "partition", "leader crash")),
    *(Run(system, name) for name in ("overloaded", "killed holder") for system in ("etcd", "Redis", "PostgreSQL")),
]


def measure(selected: Run, is_quick: bool) -> results.Sample | None:
    """Runs one scenario on new servers. Returns `None` if they are not installed."""
    server, client, _ = SYSTEMS[selected.system]
    scenario = selected.scenario
    healthy = SHORT_QUEUE if selected.waiters <= 100 else LONG_QUEUE
    size = QUICK if is_quick else healthy if scenario in QUEUES else Size()
    waiters = min(selected.waiters, size.waiters)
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
            plan = dataclasses.replace(plan, interval_secs=count / 1000, work_secs=0.01, budget_secs=1)
        start, end = run(seller.__file__, plan, count, scenario, size, nodes)
        text = trace.read()
    sale = results.read_sale(text, start, end)
    if sale.violations:
        with tempfile.NamedTemporaryFile("w", prefix="ticketing-sale-", suffix=".trace", delete=False) as kept:
            kept.write(text)
        print(f"{selected}: {sale.violations[0]}; see {kept.name}", file=sys.stderr)
    return sale


def run(script: str, plan: seller.Plan, count: int, scenario: str, size: Size, nodes: dict[str, subprocess.Popen[bytes]]) -> tuple[float, float]:
    """Returns the times at which the measurement started and ended."""
    with contextlib.ExitStack() as stack:
        is_cut, first = threading.Event(), plan
        if scenario == "partition":
            first = dataclasses.replace(plan, address=",".join(stack.enter_context(relay(it, is_cut)) for it in nodes))
        processes = [stack.enter_context(start_seller(script, it)) for it in [first, *[plan] * (count - 1)]]
        if not all(process.stdout and process.stdout.readline() for process in processes):
            raise SystemExit(f"{plan.client}: a process did not start")
        start = time.monotonic() + size.warm_up_secs
        for process in processes:
            print(file=process.stdin, flush=True)
        time.sleep(size.warm_up_secs + size.secs / 3)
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
