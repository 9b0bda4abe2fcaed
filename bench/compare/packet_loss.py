"""Three durable nodes and their clients on separate hosts, while the leader's host loses packets."""

import contextlib
import dataclasses
import os
import subprocess
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path

import clients
import network
import results
import servers
from report import Column, Row, Table

#: The waiters for the hot key, as in `go/packet_loss.go`.
WAITERS = 6

#: For each system: its client in the Go worker, and the minimum retransmission timeout that the sysctl sets, in ms.
#: Ticketing leaves any value but the default alone, so 190 ms emulates a kernel without `TCP_RTO_MIN_US`.
SYSTEMS = {
    "Ticketing": ("ticketing", None),
    "Ticketing, 190 ms timeout": ("ticketing", 190),
    "etcd": ("etcd", None),
    "etcd, 40 ms timeout": ("etcd", 40),
}

#: The duration of a run at each percentage of loss. Only the long runs can show that a lease survives.
SECS = {0: 8, 1: 8, 5: 8, 10: 60, 30: 60}

RATE, STALL = Column("per_sec", "Hand-offs per second", has_ratio=True), Column("longest_stall_ms", "Longest stall, ms")
LOSSES = Column("lost_5s", "Lost 5 s leases"), Column("lost_electors", "Lost electors"), Column("lost_30s", "Lost 30 s leases")


@dataclass(frozen=True)
class Run:
    system: str
    percent: int
    is_published: bool = True

    def __str__(self) -> str:
        return f"{self.system}: {self.percent}% loss"

    @property
    def is_long(self) -> bool:
        return SECS[self.percent] > 30

    def row(self) -> Row:
        columns = (RATE, STALL, *LOSSES) if self.is_long else (RATE, STALL)
        table = Table(f"Packet loss on the leader's host, for {SECS[self.percent]} s", "Fencing token", columns, (RATE, STALL))
        return Row(table, f"{self.percent}% loss", self.system, WAITERS, "yes")

    def missing(self) -> str | None:
        """The first prerequisite that this machine lacks."""
        client, rto_min_ms = SYSTEMS[self.system]
        needs = {
            "root": os.geteuid() == 0,
            "ip (Debian: apt install iproute2)": servers.has("ip"),
            "Linux 6.11 or newer": not rto_min_ms or network.RTO_MIN.exists(),
            "Go, and a start through cargo xtask compare": "Go" in clients.WORKERS and servers.has("etcd" if client == "etcd" else "ticketing-server"),
        }
        return next((need for need, is_met in needs.items() if not is_met), None)

    def measure(self, is_quick: bool) -> results.Sample:
        """Runs on new hosts."""
        client, rto_min_ms = SYSTEMS[self.system]
        with contextlib.ExitStack() as stack:
            root = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="ticketing-compare-")))
            application, *hosts = stack.enter_context(network.start(4, rto_min_ms))
            if client == "etcd":
                nodes = servers.etcd(root, hosts)
            else:
                nodes = servers.ticketing_cluster(root, "--insecure-no-auth", on_disk=True, hosts=hosts)
            addresses: dict[str, network.Host] = {}
            for number, (server, port) in enumerate(nodes):
                stack.callback(server.stop)
                addresses[f"{hosts[number].ip}:{port}"] = hosts[number]

            command = [*clients.WORKERS["Go"], client, ",".join(addresses), f"--trace={root / 'trace'}"]
            # Requests through a follower take longer, but a client that is pinned cannot follow a new leader.
            command += [] if self.is_long else ["--pin"]
            with application.entered():
                worker = stack.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True))
            stack.callback(worker.kill)
            leader = worker.stdout.readline().strip() if worker.stdout else ""
            if leader not in addresses:
                raise SystemExit(f"{self}: the clients did not start")
            addresses[leader].loss = self.percent / 100
            start = time.time()
            with contextlib.suppress(subprocess.TimeoutExpired):
                raise SystemExit(f"{self}: the clients exited with status {worker.wait(1 if is_quick else SECS[self.percent])}")
            end = time.time()
            return read((root / "trace").read_text(), start, end)


def read(trace: str, start: float, end: float) -> results.Sample:
    """The worker reports a lost lease as an error that has the name of its column."""
    sample = results.read_sale(trace, start, end)
    errors = dict(sample.errors)
    losses = {column.figure: errors.pop(column.figure, 0) for column in LOSSES}
    return dataclasses.replace(sample, figures=sample.figures | losses, errors=errors, versions=[f"Linux {os.uname().release}"])


RUNS = [Run(system, percent) for percent in SECS for system in SYSTEMS]
