"""Runs each adapter in three replicas, through a rolling deployment, a killed holder and a leader crash."""

import json
import os
import signal
import time
from collections import Counter
from pathlib import Path
from typing import NamedTuple

import pytest
import ticketing
from project import Project, kill
from replica import ADAPTERS, SLOW_EVERY, record
from support import TIMEOUT, Cluster, Process, eventually

FIRINGS = 30


class Run(NamedTuple):
    replica: int
    job: str
    firing: int
    copy: int


class History:
    """Replays the events so far, and asserts that no firing ran twice and no limit was exceeded."""

    def __init__(self, directory: Path, limits: dict[str, int]) -> None:
        self.active: set[Run] = set()
        self.peaks = Counter[str]()
        self.firings: dict[str, set[int]] = {job: set() for job in limits}
        started, killed = set(), set()
        for line in (directory / "events").read_text().split("\n")[:-1]:
            event, *fields = json.loads(line)
            run = Run(*fields)
            if event == "start":
                assert run[1:] not in started, f"ran twice: {run}"
                started.add(run[1:])
                self.firings[run.job].add(run.firing)
                self.active.add(run)
            elif event == "kill":
                killed.add(run.replica)
            else:
                self.active.discard(run)
            self.active = {run for run in self.active if run.replica not in killed}
            self.peaks |= Counter(run.job for run in self.active)
            assert self.peaks <= Counter(limits), f"overlap: {self.active}"


@pytest.mark.parametrize("adapter", ADAPTERS)
def test_no_firing_repeats_and_no_work_overlaps(adapter: str, tmp_path: Path, request: pytest.FixtureRequest) -> None:
    limits = {"wait": 1, "retry": 1, "skip": 1, "limit": 2} if adapter == "celery" else {"job": 1}
    cluster = Cluster()
    request.addfinalizer(cluster.stop)
    (tmp_path / "events").touch()
    replicas: dict[int, Process] = {}

    def history() -> History:
        time.sleep(0.2)  # Replaying is too costly for a tight loop.
        return History(tmp_path, limits)

    def start() -> None:
        replica = project.start("-m", "replica", adapter)
        replica.find(r"ready\.")
        replicas[replica.process.pid] = replica

    def await_firing() -> None:
        last = max(max(firings, default=0) for firings in history().firings.values())
        eventually(lambda: all(max(f, default=0) > last for f in history().firings.values()), "a firing of each job")

    def await_slow_holder() -> int:
        deadline = time.monotonic() + 3 * TIMEOUT
        while not (runs := [run for run in history().active if run.firing % SLOW_EVERY == run.copy == 0]):
            assert time.monotonic() < deadline, "no slow firing ran"
        return runs[0].replica

    def crash(pid: int) -> None:
        record(tmp_path, "kill", pid)
        kill(replicas.pop(pid))
        start()
        await_firing()

    with Project(tmp_path, ",".join(cluster.addresses)) as project, ticketing.connect(cluster.addresses) as broker:
        broker.wait_ready_sync(TIMEOUT)
        for _ in range(3):
            start()
        for pid in list(replicas):
            await_firing()
            old = replicas.pop(pid).process
            old.terminate()
            assert old.wait(TIMEOUT) == 0
            start()

        crash(await_slow_holder())
        if adapter == "celery":
            beat = broker.leader_sync("shop:beat")
            assert beat
            crash(os.getpgid(int(beat.value.partition("@")[0])))

        await_slow_holder()
        eventually(lambda: any(node.leads for node in broker.connections()), "a leader")
        os.kill(next(cluster.pids[node.address] for node in broker.connections() if node.leads), signal.SIGKILL)
        for _ in range(3):
            await_firing()
        while min(map(len, history().firings.values())) < FIRINGS:
            await_firing()

        assert dict(history().peaks) == limits
        assert [replica.process.poll() for replica in replicas.values()] == [None] * 3
