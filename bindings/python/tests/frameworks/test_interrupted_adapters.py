"""An exception from a signal handler, such as a soft time limit, never leaves the lock of an adapter held."""

import io
from typing import Any

import pytest
from celery import Celery
from celery.app.trace import build_tracer
from interrupts import interrupt_each_step
from support import Server, is_free
from test_tooz import start
from ticketing import TicketBroker
from ticketing.celery import locked
from ticketing.django import LockedCommand

# The package warns of a lock that an exception has left unused.
pytestmark = pytest.mark.filterwarnings("ignore")


@pytest.mark.parametrize("hold_at_least", [None, 0.01])
def test_celery_task(broker: TicketBroker, hold_at_least: float | None) -> None:
    def job() -> None:
        pass

    with Celery(broker="memory://") as app:
        outer, inner = (locked(broker, key, on_contention="wait", lease=250, hold_at_least=hold_at_least) for key in "ab")
        task = app.task(shared=False)(outer(inner(job)))
        deliver = build_tracer(task.name, task, app=app, propagate=True)
        interrupt_each_step(lambda: deliver("id", (), {}, {"id": "id"}), lambda: is_free(broker, "a") and is_free(broker, "b"))


def test_django_command(broker: TicketBroker) -> None:
    class Command(LockedCommand):
        lock_broker, lock_key, lock_lease = broker, "k", 250

        def handle(self, *args: Any, **options: Any) -> None:
            pass

    options = {"force_color": False, "no_color": True, "skip_checks": True, "stdout": io.StringIO()}
    interrupt_each_step(lambda: Command().execute(**options), lambda: is_free(broker, "k"))


@pytest.mark.parametrize("form", ["plain", "with arguments", "inner share"])
def test_tooz_block(server: Server, broker: TicketBroker, form: str) -> None:
    def block() -> None:
        with lock if form == "plain" else lock(shared=True):
            pass

    coordinator = start(f"{server.address}?lock_timeout=250")
    lock = coordinator.get_lock(b"k")
    if form == "inner share":
        with lock(shared=True):
            interrupt_each_step(block, lock.is_still_owner)
    else:
        interrupt_each_step(block, lambda: is_free(broker, "k"))
    assert lock.ticket is None and is_free(broker, "k")
    coordinator.stop()
