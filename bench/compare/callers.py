"""Each SDK with 1, 16 and 64 callers on their own keys, compared with Redis and with a bare wire client."""

import contextlib
from dataclasses import dataclass

import clients
import results
from report import Column, Row, Table

COLUMNS = {count: Column(f"per_sec_{count}", f"Cycles/s, {count} caller{'s' * (count > 1)}", has_ratio=True) for count in (1, 16, 64)}
TABLE = Table("Callers in one process acquire and release their own keys", "Fencing token", tuple(COLUMNS.values()), (COLUMNS[1], COLUMNS[64]))


@dataclass(frozen=True)
class Run:
    language: str
    label: str
    #: The client's name in that language's worker.
    client: str
    system: str = "Ticketing"
    is_published: bool = True

    def __str__(self) -> str:
        return f"{self.language} callers: {self.label}"

    def row(self) -> Row:
        return Row(TABLE, self.language, self.label, 0, "yes" if self.system == "Ticketing" else "no")


class Rounds:
    """Measures all rounds of a run in one worker, because its start and warm-up take longer than a round."""

    def __init__(self, run: Run, address: str, secs: float, is_quick: bool, workers: contextlib.ExitStack) -> None:
        self._run, self._address, self._secs, self._is_quick, self._workers = run, address, secs, is_quick, workers
        self._worker: clients.Worker | None = None

    def __call__(self) -> results.Sample:
        if not self._worker:
            self._worker = self._workers.enter_context(clients.Worker(self._run.language, self._run.client, self._address, max(COLUMNS)))
            for count in COLUMNS:
                self._worker.warm_up(count, count, self._is_quick)
        reports = {column.figure: self._worker.measure(count, count, self._secs) for count, column in COLUMNS.items()}
        return results.sample({figure: report["cycles_per_sec"] for figure, report in reports.items()}, *reports.values())


#: The fastest Redis locks of each language: the label, and the name in the worker.
RIVALS = {
    "Python": {"redis-py, `Lock`": "redis_py"},
    "asyncio": {"redis-py, `Lock`": "redis_py"},
    "Node": {"redis-semaphore, auto-pipelining": "redis_semaphore", "redlock": "redlock"},
    "Go": {"redsync on rueidis": "redsync_rueidis", "redsync on go-redis": "redsync"},
    "Java": {"Redisson, plain lock": "redisson"},
}

RUNS = [
    run
    for language, rivals in RIVALS.items()
    for run in (
        Run(language, "Bare wire client", "bare"),
        Run(language, "Ticketing", "ticketing"),
        *(Run(language, label, client, "Redis") for label, client in rivals.items()),
    )
]
