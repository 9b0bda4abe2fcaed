"""A task that is delivered more than once pays the carrier once."""

from pathlib import Path

import psycopg
import pytest
import ticketing
from celery import Celery
from conftest import BLOCKED, Example, Machine
from fences import port
from idle_timeout import REQUIRE_IDLE_TIMEOUT
from support import Server, eventually
from ticketing import fencing

EXAMPLE = ("parcels", "postgresql")


class Queue:
    """A Celery queue that is private to one test."""

    def __init__(self, example: Example) -> None:
        self._example = example
        self._url = f"redis://127.0.0.1:{port('redis')}/0"
        self._name = example.database.location
        self._app = Celery(broker=self._url)

    def deliver(self, order: int) -> None:
        self._app.send_task("tasks.buy_label", [order], queue=self._name)

    def worker(self, directory: Path | None = None) -> Machine:
        """Starts a worker for this queue."""
        command = ["celery", "--app", "tasks", "worker", "--concurrency", "1", "--loglevel", "INFO", "--queues", self._name]
        machine = self._example.start(*command, directory=directory, REDIS_URL=self._url)
        machine.find("ready")
        return machine


@pytest.fixture
def queue(example: Example) -> Queue:
    return Queue(example)


def labels(example: Example) -> int:
    return int(example.query("SELECT count(*) FROM labels")[0])


def test_each_order_is_paid_once(example: Example, queue: Queue) -> None:
    example.database.run(REQUIRE_IDLE_TIMEOUT)
    workers = [queue.worker(), queue.worker()]
    for order in (1, 1, 2, 2, 2, 3):
        queue.deliver(order)

    def count(what: str) -> int:
        return sum(worker.output().count(what) for worker in workers)

    eventually(lambda: count("succeeded") == 6)
    assert (count("paid the carrier"), labels(example)) == (3, 3)


@pytest.mark.parametrize("fault", ["dies", "sleeps"])
def test_worker_that_fails_under_the_lock_is_replaced(example: Example, queue: Queue, fault: str) -> None:
    directory = example.with_short_lease("tasks.py", "lease=30", "lease=5")
    tasks = directory / "tasks.py"
    tasks.write_text(tasks.read_text().replace("time.sleep(0.5)", "while not os.path.exists('paid'): time.sleep(0.05)"))
    failing = queue.worker(directory)
    queue.deliver(7)
    failing.find("paid the carrier")
    healthy = queue.worker()
    queue.deliver(7)
    healthy.find("received")
    failing.die() if fault == "dies" else failing.sleep()
    (directory / "paid").touch()
    healthy.find("succeeded")
    if fault == "sleeps":
        # The paused worker has also paid, which no lock can prevent. Its label is rejected.
        failing.wake()
        failing.find("StaleToken")
        eventually(lambda: (failing.output() + healthy.output()).count("succeeded") == 2)
    assert (healthy.output().count("paid the carrier"), labels(example)) == (1, 1)


def test_read_waits_for_the_commit_of_an_earlier_holder(example: Example, queue: Queue) -> None:
    worker = queue.worker()
    with psycopg.connect(example.database.url) as late, ticketing.TicketBroker(example.server.address) as broker:
        with broker.hold("order:7") as ticket:
            fencing.guard(late, ticket)
        late.execute("INSERT INTO labels VALUES (7, 'late')")
        queue.deliver(7)
        eventually(lambda: example.query(BLOCKED) != ([],))
    worker.find("succeeded")
    assert "paid the carrier" not in worker.output()


def test_task_is_retried_after_the_database_has_ended_its_transaction(example: Example, queue: Queue) -> None:
    directory = example.with_short_lease("tasks.py", "timeout=5s", "timeout=1s")
    tasks, guard = directory / "tasks.py", "fencing.guard(connection, ticket)\n"
    pause_once = "            if not os.path.exists('paused'): os.mkdir('paused'); time.sleep(4)\n"
    tasks.write_text(tasks.read_text().replace(guard, guard + pause_once, 1))
    worker = queue.worker(directory)
    queue.deliver(7)
    assert worker.find("(Retry in|raised unexpected|succeeded)")[0] == "Retry in"
    worker.find("succeeded")
    assert labels(example) == 1


def test_transient_error_is_retried(example: Example, queue: Queue) -> None:
    example.server.stop()
    worker = queue.worker(example.with_short_lease("tasks.py", "wait=60", "wait=1"))
    queue.deliver(7)
    worker.find("Retry in .*LockUnavailable")


def test_permanent_error_is_not_retried(example: Example, queue: Queue, server_with_secret: Server) -> None:
    example.env["TICKETING_SERVERS"] = server_with_secret.address
    worker = queue.worker()
    queue.deliver(7)
    assert worker.find("(Retry in|raised unexpected).*TicketAuthError") == ["raised unexpected"]
