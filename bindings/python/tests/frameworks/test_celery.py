"""Task locks."""

import contextlib
import functools
import ipaddress
import os
import re
import signal
from collections import UserString, deque
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any, Literal, assert_type
from unittest import mock

import pytest
import ticketing
from celery import Celery, Task
from celery.app.trace import build_tracer
from celery.exceptions import SoftTimeLimitExceeded
from django.utils.functional import lazystr
from project import Project
from support import TIMEOUT, Proxy, Server, eventually, is_free
from ticketing import TicketBroker
from ticketing.celery import _delivery, locked
from ticketing.celery._delivery import CONTENDED_HEADER

Mode = Literal["wait", "retry", "skip"] | None


def test_manual_example_retries_beyond_max_retries(server: Server, broker: TicketBroker, tmp_path: Path) -> None:
    with Project(tmp_path, server.address) as project:
        worker = project.start("-m", "celery", "-A", "tasks", "worker", "--concurrency=1", "--loglevel=INFO")
        with broker.hold("exports:blocked", keep=600):
            project.run("import tasks; tasks.export.delay('blocked')")
            worker.find(r"(?s)(Retry in.*?){5}")
            with broker.hold("account:7", keep=600):
                project.run("import tasks; tasks.settle.delay(account_id=7)")
                worker.find(r"tasks.settle\S+ retry")
                # The only worker process stays available for other keys.
                project.run("import tasks; tasks.settle.delay(account_id=8)")
                worker.find(r"tasks.settle\S+ succeeded")
                assert server.waiting() == 0
            worker.find(r"(?s)(tasks.settle\S+ succeeded.*?){2}")
        worker.find(r"tasks.export\S+ succeeded")
        scheduler = project.start("-m", "celery", "-A", "periodic", "beat")
        worker.find("acme")
        scheduler.process.terminate()
        assert scheduler.process.wait(TIMEOUT) == 0
        assert is_free(broker, "shop:beat")


@pytest.mark.parametrize("mode", [None, "wait", "retry", "skip"])
@pytest.mark.parametrize("failure", ["timeout", "busy", "outage"])
def test_failed_acquire_is_requeued_unless_the_mode_gives_up(mode: Mode, failure: str, request: pytest.FixtureRequest) -> None:
    def job() -> None:
        pass

    server = Server("--max-held", "1")
    request.addfinalizer(server.stop)
    with ticketing.connect(server.address) as broker:
        broker.acquire_sync("key" if failure == "timeout" else "other").detach()
    if failure == "outage":
        server.stop()
    with ticketing.connect(server.address) as broker, Celery(broker="memory://") as app:
        task = app.task(shared=False)(locked(broker, "key", wait=0, on_contention=mode)(job))
        app.control.purge()
        state = build_tracer(task.name, task, app=app)("id", (), {}, {"id": "id"}).info
        expected: dict[Mode, str | None] = {"wait": "FAILURE", "skip": None} if failure == "timeout" else {"skip": "FAILURE"}
        assert (state and state.state) == expected.get(mode, "RETRY")
        assert app.control.purge() == (mode not in expected)


@pytest.mark.parametrize("wait", [None, 1])
def test_unresponsive_server_does_not_use_up_the_time_limit(server: Server, broker: TicketBroker, wait: int | None) -> None:
    def job() -> None:
        pass

    with Celery(broker="memory://") as app, mock.patch.object(TicketBroker, "hold", wraps=broker.hold) as hold:
        task = app.task(shared=False)(locked(broker, "key", wait=wait)(job))
        server.process.send_signal(signal.SIGSTOP)
        os.waitpid(server.process.pid, os.WUNTRACED)
        state = build_tracer(task.name, task, app=app)("id", (), {}, {"id": "id"}).info.state
        server.process.send_signal(signal.SIGCONT)
    assert (state, hold.call_args.kwargs["deadline"]) == ("RETRY", (wait or 0) + 3)


def hiding_errors(function: Any) -> Any:
    """A decorator of the application, between two locks."""

    @functools.wraps(function)
    def call(*args: Any) -> Any:
        with contextlib.suppress(Exception):
            return function(*args)

    return call


@pytest.mark.parametrize("outer", [{}, {"on_contention": "wait"}, {"on_contention": "skip", "hold_at_least": 3600}])
@pytest.mark.parametrize("held", ["middle", "inner"])
def test_task_with_several_locks_is_sent_again_without_them(broker: TicketBroker, outer: dict[str, Any], held: str) -> None:
    def job() -> list[int]:
        return [broker.status_sync(key).holders for key in ("outer", "middle", "inner")]

    with Celery(broker="memory://") as app:
        decorate: Any = locked(broker, "outer", **outer)
        task = app.task(shared=False)(decorate(hiding_errors(locked(broker, "middle")(locked(broker, "inner")(job)))))
        deliver = build_tracer(task.name, task, app=app)
        app.control.purge()
        with broker.hold(held):
            state = deliver("id", (), {}, {"id": "id"}).info
            assert (state and state.state, app.control.purge(), sum(job())) == ("RETRY", 1, 1)
        assert deliver("id", (), {}, {"id": "id", **state.retval.sig.options["headers"]}).retval == [1, 1, 1]


@pytest.mark.parametrize("first", ["outer", "inner"])
def test_redelivery_with_several_locks_outlasts_the_crashed_attempt(broker: TicketBroker, first: str) -> None:
    def job() -> None:
        pass

    with Celery(broker="memory://") as app:
        task = app.task(shared=False, acks_late=True)(locked(broker, "outer")(locked(broker, "inner", on_contention="skip")(job)))
        request: dict[str, Any] = {"delivery_info": {"redelivered": True, "exchange": "", "routing_key": "celery"}}
        for key in first, "inner", "inner":
            with broker.hold(key):
                state = build_tracer(task.name, task, app=app)("id", (), {}, {"id": "id", **request}).info
            assert state and state.state == "RETRY"
            request = state.retval.sig.options["headers"]


def test_retry_ends_the_minimum_of_each_lock(broker: TicketBroker) -> None:
    def job(task: Any) -> str:
        if not task.request.retries:
            raise task.retry(countdown=0)
        return "ran"

    with Celery(broker="memory://") as app:
        outer, inner = (locked(broker, key, on_contention="wait", wait=0, hold_at_least=3600) for key in "ab")
        task = app.task(bind=True, shared=False)(outer(inner(job)))
        deliver = build_tracer(task.name, task, app=app)
        headers = deliver("id", (), {}, {"id": "id"}).info.retval.sig.options["headers"]
        assert deliver("id", (), {}, {"id": "id", "retries": 1, **headers}).retval == "ran"


@pytest.mark.parametrize("recovery", ["queue", "lock", "lock after the soft time limit"])
def test_task_that_cannot_be_sent_stays_in_the_worker(broker: TicketBroker, recovery: str, monkeypatch: pytest.MonkeyPatch) -> None:
    def job() -> str:
        return "ran"

    def send(*_: object, **__: object) -> None:
        if send_mock.call_count == 2 and "lock" in recovery:
            held.release_sync()
            raise SoftTimeLimitExceeded() if "limit" in recovery else OSError()
        if send_mock.call_count < 4:
            raise OSError

    held = broker.acquire_sync("inner")
    monkeypatch.setattr(_delivery, "PAUSE_SECS", 0)
    with Celery(broker="memory://") as app, mock.patch.object(Task, "apply_async", side_effect=send) as send_mock:
        task = app.task(shared=False)(locked(broker, "outer")(locked(broker, "inner")(job)))
        result = build_tracer(task.name, task, app=app)("id", (), {}, {"id": "id"})
    assert (result.info.state if result.info else result.retval, send_mock.call_count) == (("ran", 2) if recovery == "lock" else ("RETRY", 4))
    if recovery == "queue":
        held.release_sync()


@pytest.mark.parametrize("mode", ["retry", "wait", "skip"])
def test_soft_time_limit_during_the_wait_sends_the_task_again(broker: TicketBroker, mode: Mode) -> None:
    def job() -> None:
        pass

    def interrupt() -> None:
        eventually(lambda: broker.status_sync("inner").waiters == 1)
        os.kill(os.getpid(), signal.SIGUSR1)

    def raise_limit(*_: object) -> None:
        raise SoftTimeLimitExceeded

    previous = signal.signal(signal.SIGUSR1, raise_limit)
    with broker.hold("inner"), Celery(broker="memory://") as app, ThreadPoolExecutor() as pool:
        outer = locked(broker, "outer", on_contention="retry", hold_at_least=3600)
        task = app.task(shared=False)(outer(locked(broker, "inner", on_contention=mode, wait=3600)(job)))
        app.control.purge()
        pool.submit(interrupt)
        state = build_tracer(task.name, task, app=app)("id", (), {}, {"id": "id"}).info
        signal.signal(signal.SIGUSR1, previous)
        assert (state.state, app.control.purge()) == ("RETRY", 1)
    assert is_free(broker, "outer")


@pytest.mark.parametrize(("argument", "serializer"), [({1: (2, 3)}, "pickle"), ({"1": [2, 3]}, "json")])
def test_task_is_sent_again_with_the_same_arguments(broker: TicketBroker, argument: object, serializer: str) -> None:
    def job(value: object) -> None:
        pass

    with broker.hold("key"), Celery(broker="memory://") as app, mock.patch.object(Task, "apply_async") as send:
        app.conf.accept_content = ["pickle", "json"]
        task = app.task(shared=False)(locked(broker, "key")(job))
        build_tracer(task.name, task, app=app)("id", [argument], {}, {"id": "id", "args": [argument]})
    assert send.call_args.kwargs.get("serializer", "json") == serializer


@pytest.mark.parametrize("accepted", ["pickle", "application/x-python-serialize"])
def test_task_is_sent_again_with_a_serializer_that_fits_its_arguments(broker: TicketBroker, accepted: str) -> None:
    def job(ids: set[int]) -> None:
        pass

    with broker.hold("key"), Celery(broker="memory://") as app:
        app.conf.accept_content = ["json", accepted]
        task = app.task(shared=False)(locked(broker, "key")(job))
        app.control.purge()
        state = build_tracer(task.name, task, app=app)("id", [{1}], {}, {"id": "id", "args": [{1}]}).info
        assert (state.state, app.control.purge()) == ("RETRY", 1)


@pytest.mark.parametrize("locks", [1, 2])
def test_a_task_that_calls_itself_is_not_sent_again(broker: TicketBroker, locks: int) -> None:
    def settle(account: str) -> None:
        task("parent")

    with broker.hold("parent"), Celery(broker="memory://") as app:
        function = locked(broker, "{account}", wait=0)(settle)
        task = app.task(shared=False)(locked(broker, "tenant", limit=2)(function) if locks == 2 else function)
        outcome = build_tracer(task.name, task, app=app)("id", ("child",), {}, {"id": "id"}).info.retval
    assert isinstance(outcome, ticketing.TicketTimeout)


@pytest.mark.parametrize(
    ("options", "mean_secs"), [({}, 5), ({"on_contention": "retry", "countdown": 100}, 100), ({"countdown": 1.5}, 1.5)]
)
def test_countdown_is_random_and_does_not_grow(broker: TicketBroker, options: dict[str, Any], mean_secs: float) -> None:
    def job() -> None:
        pass

    with broker.hold("key"), Celery(broker="memory://") as app:
        decorate: Any = locked(broker, "key", **options)
        task = app.task(shared=False, max_retries=0)(decorate(job))
        deliver = build_tracer(task.name, task, app=app)
        sent: dict[str, Any] = {"headers": {}, "retries": 0}
        countdowns: list[float] = []
        for _ in range(60):
            request = {"id": "id", "retries": sent["retries"], "argsrepr": "masked", **sent["headers"]}
            sent = deliver("id", (), {}, request).info.retval.sig.options
            countdowns.append(sent["countdown"])
        assert max(0.5 * mean_secs, 1) <= min(countdowns) < mean_secs < max(countdowns) <= 1.5 * mean_secs
        assert (sent["retries"], sent["argsrepr"]) == (0, "masked")


@pytest.mark.parametrize("mode", [None, "wait", "retry", "skip"])
@pytest.mark.parametrize("wait", [None, 0, 7])
def test_only_a_call_that_cannot_be_sent_again_waits_by_default(broker: TicketBroker, mode: Mode, wait: int | None) -> None:
    def job() -> None:
        pass

    with Celery(broker="memory://") as app:
        task = app.task(shared=False)(locked(broker, "key", on_contention=mode, wait=wait)(job))
        with mock.patch.object(TicketBroker, "hold", wraps=broker.hold) as hold:
            build_tracer(task.name, task, app=app)("id", (), {}, {"id": "id"})
            task.apply()
            task()
            task.run()
    defaults: dict[Mode, list[int]] = {"wait": [60, 60, 60, 60], "skip": [0, 0, 0, 0]}
    expected = defaults.get(mode, [0, 60, 60, 60]) if wait is None else [wait] * 4
    assert [(call.kwargs["wait"], call.kwargs["lease"]) for call in hold.call_args_list] == [(secs, 30) for secs in expected]


@pytest.mark.parametrize("is_graceful", [False, True])
def test_base_class_cannot_discard_a_task_that_is_sent_again(broker: TicketBroker, is_graceful: bool) -> None:
    """Like celery-once's `QueueOnce`, this class considers a task queued until it has finished."""

    def apply_async(*_: object, **__: object) -> None:
        if not is_graceful:
            raise RuntimeError("already queued")

    def job(account: int, *, amount: int) -> None:
        pass

    base = type("Deduplicating", (Task,), {"apply_async": apply_async})
    with broker.hold("key"), Celery(broker="memory://") as app:
        task = app.task(base=base, shared=False)(locked(broker, "key", wait=0)(job))
        app.control.purge()
        request = {"id": "id", "args": [7], "kwargs": {"amount": 1}, "retries": 2, "tenant": "acme"}
        assert build_tracer(task.name, task, app=app)("id", [7], {"amount": 1}, request).info.state == "RETRY"
        with app.connection() as connection, connection.SimpleQueue(app.amqp.queues["celery"], no_ack=True) as queue:
            message = queue.get_nowait()
    assert message.payload[:2] == [[7], {"amount": 1}]
    assert [message.headers[name] for name in ("id", "retries", "tenant")] == ["id", 2, "acme"] and message.headers["eta"]


@pytest.mark.parametrize("hold_at_least", [None, 60])
def test_finished_task_succeeds_if_its_release_is_unconfirmed(proxy: Proxy, hold_at_least: int | None) -> None:
    def job() -> str:
        proxy.drops_responses = True
        return "done"

    with ticketing.connect(proxy.address) as broker, Celery(broker="memory://") as app:
        broker.wait_ready_sync(TIMEOUT)
        task = app.task(shared=False)(locked(broker, "key", on_contention="retry", hold_at_least=hold_at_least)(job))
        app.control.purge()
        assert build_tracer(task.name, task, app=app)("id", (), {}, {"id": "id"}).retval == "done"
        assert app.control.purge() == 0


def test_task_fails_after_a_loss(broker: TicketBroker) -> None:
    def job(task: Any) -> None:
        broker.release_sync("key", task.request.ticket.token)

    with Celery(broker="memory://") as app:
        task = app.task(bind=True, shared=False)(locked(broker, "key")(job))
        app.control.purge()
        assert build_tracer(task.name, task, app=app)("id", (), {}, {"id": "id"}).info.state == "FAILURE"
        assert app.control.purge() == 0 and isinstance(task.apply().result, ticketing.TicketNotHeld)


@pytest.mark.parametrize("mode", ["wait", "retry", "skip"])
@pytest.mark.parametrize("kind", ["auth", "wrong_domain", "closed"])
def test_misconfigured_worker_drops_no_task(
    mode: Mode, kind: str, tmp_path: Path, request: pytest.FixtureRequest, caplog: pytest.LogCaptureFixture
) -> None:
    def job() -> None:
        pass

    secret = "a secret that only this test knows"
    (tmp_path / "secret").write_text(secret)
    server = Server("--client-secret-file", str(tmp_path / "secret"))
    request.addfinalizer(server.stop)
    faults: dict[str, Any] = {"auth": {"secret": secret.upper()}, "wrong_domain": {"expect_domain": "1" * 32}}
    options: dict[str, Any] = {"secret": secret, **faults.get(kind, {})}
    with ticketing.connect(server.address, **options) as broker, Celery(broker="memory://") as app:
        task = app.task(shared=False)(locked(broker, "key", on_contention=mode)(job))
        if kind == "closed":
            broker.close_sync()
        app.control.purge()
        assert build_tracer(task.name, task, app=app)("id", (), {}, {"id": "id"}).info.state == "RETRY"
        assert app.control.purge() == 1
        assert re.search(f"ERROR.*task not started.*kind={kind}", caplog.text)
        assert task.apply().result.kind == kind


def test_retries_and_redeliveries_make_each_deposit_once(server: Server, tmp_path: Path) -> None:
    with Project(tmp_path, server.address) as project:
        project.use_postgresql()
        project.write("tasks.py", """
            import os, signal, time
            from django.db import transaction

            app.conf.update(result_backend=app.conf.broker_url, task_acks_late=True, task_reject_on_worker_lost=True)

            @app.task(bind=True, autoretry_for=[ConnectionError], default_retry_delay=0)
            @locked(broker, "account:1", lease=5)
            @transaction.atomic
            def deposit(self, amount):
                from shop.models import Account
                account = Account.objects.get()
                time.sleep(0.02)
                account.balance += amount
                account.save()
                if not self.request.retries:
                    raise ConnectionError

            @app.task(bind=True, autoretry_for=[ConnectionError], default_retry_delay=0, max_retries=1)
            @locked(broker, "retried", on_contention="skip", lease=5, hold_at_least=5, countdown=1)
            def retried(self):
                if not self.request.retries:
                    raise ConnectionError
                deposit.delay(100)
                return "ran"

            @app.task
            @locked(broker, "redelivered", on_contention="skip", lease=15, countdown=1)
            def redelivered():
                if not os.path.exists("crashed"):
                    open("crashed", "w").close()
                    os.kill(os.getpid(), signal.SIGKILL)
                deposit.delay(1000)
                return "ran"
        """)
        worker = project.start("-m", "celery", "-A", "tasks", "worker", "--concurrency=3", "--loglevel=INFO")
        project.run("""
            from tasks import *
            results = [retried.delay(), redelivered.delay(), *(deposit.delay(1) for _ in range(20))]
            assert [result.get(100) for result in results] == ["ran", "ran", *[None] * 20]
        """)
        eventually(lambda: len(re.findall(r"tasks.deposit\S+ succeeded", worker.output())) == 22)
        assert project.balance() == 1120


@pytest.mark.parametrize(("acks_late", "retries"), [(False, 0), (True, 0), (True, 1)])
def test_redelivery_is_skipped_if_it_never_started_or_the_holder_is_alive(
    broker: TicketBroker, acks_late: bool, retries: int
) -> None:
    """Redis redelivers a task that outlasts its visibility timeout, so each further run would cause another."""

    def job() -> None:
        pass

    with broker.hold("key"), Celery(broker="memory://") as app:
        task = app.task(shared=False, acks_late=acks_late)(locked(broker, "key", on_contention="skip", lease=10)(job))
        app.control.purge()
        delivery = {"redelivered": True, "exchange": "", "routing_key": "celery"}
        request = {"id": "id", "retries": retries, "delivery_info": delivery}
        countdowns: list[float] = []
        for _ in range(10):
            if not (state := build_tracer(task.name, task, app=app)("id", (), {}, request).info):
                break
            countdowns.append(state.retval.when)
            request = {"id": "id", "retries": retries, **state.retval.sig.options["headers"]}
        assert app.control.purge() == len(countdowns)
        # The task is skipped as soon as its countdowns add up to two leases.
        assert sum(countdowns[:-1]) < 20 <= sum(countdowns) if acks_late else not countdowns


def test_skip_logs_the_holder(broker: TicketBroker, caplog: pytest.LogCaptureFixture) -> None:
    def job() -> None:
        pytest.fail("the task ran")

    with broker.hold("key"), Celery(broker="memory://") as app, caplog.at_level("INFO", "ticketing"):
        app.task(shared=False)(locked(broker, "key", on_contention="skip")(job)).apply().get()
    assert re.search(r'task skipped: lock "key": held for \d+ s by \S+ task=', caplog.text)


def test_retry_after_a_redelivery_is_not_skipped(broker: TicketBroker) -> None:
    def job(task: Any) -> None:
        raise task.retry()

    def deliver(retries: int, headers: dict[str, float]) -> Any:
        return build_tracer(task.name, task, app=app)("id", (), {}, {"id": "id", "retries": retries, **headers}).info

    with Celery(broker="memory://") as app:
        task = app.task(bind=True, shared=False, acks_late=True)(locked(broker, "key", on_contention="skip")(job))
        headers = deliver(0, {CONTENDED_HEADER: 1000}).retval.sig.options.get("headers") or {}
        with broker.hold("key"):
            assert deliver(1, headers).state == "RETRY"


@pytest.mark.parametrize("mode", ["wait", "retry", "skip"])
@pytest.mark.parametrize("is_automatic", [False, True])
def test_only_its_own_retry_ends_the_minimum_of_a_failed_attempt(broker: TicketBroker, mode: Mode, is_automatic: bool) -> None:
    runs: list[int] = []

    def job(task: Any) -> None:
        runs.append(task.request.retries)
        if task.request.retries < 2:
            raise OSError() if is_automatic else task.retry(countdown=0)

    def deliver(retries: int, headers: dict[str, str]) -> Any:
        return build_tracer(task.name, task, app=app)("id", (), {}, {"id": "id", "retries": retries, **headers}).info

    with Celery(broker="memory://") as app:
        decorate = locked(broker, "key", on_contention=mode, wait=0, hold_at_least=3600)
        task = app.task(bind=True, shared=False, autoretry_for=[OSError])(decorate(job))
        headers: dict[str, str] = {}
        for retries in range(3):
            state = deliver(retries, headers)
            # A duplicate of the first message, and one of this message.
            deliver(0, {})
            deliver(retries, headers)
            assert runs == list(range(retries + 1))
            headers = state and state.retval.sig.options.get("headers") or {}
        assert not is_free(broker, "key")


@pytest.mark.parametrize("state", ["held", "released", "in_use", "lost"])
@pytest.mark.parametrize("limit", [None, 2])
@pytest.mark.parametrize("is_automatic", [False, True])
def test_retry_ends_only_the_minimum_of_a_released_lock(
    broker: TicketBroker, state: str, limit: int | None, is_automatic: bool
) -> None:
    tickets: list[ticketing.Ticket] = []

    def job(task: Any) -> None:
        tickets.append(ticket := task.request.ticket)
        if task.request.retries:
            return
        if state == "released":
            ticket.release_sync()
        elif state == "in_use":
            thread = stack.enter_context(ThreadPoolExecutor(1))
            thread.submit(ticket.__enter__).result()
            stack.callback(thread.submit, ticket.__exit__, None, None, None)
        elif state == "lost":
            ticket._handle.let_expire()
        raise OSError() if is_automatic else task.retry(countdown=0)

    with Celery(broker="memory://") as app, contextlib.ExitStack() as stack:
        if limit:
            stack.enter_context(broker.hold("key", limit=limit))
        decorate = locked(broker, "key", on_contention="retry", limit=limit, hold_at_least=3600)
        task = app.task(bind=True, shared=False, autoretry_for=[OSError])(decorate(job))
        deliver = build_tracer(task.name, task, app=app)
        headers = deliver("id", (), {}, {"id": "id"}).info.retval.sig.options["headers"]
        retry = deliver("id", (), {}, {"id": "id", "retries": 1, **headers}).info
        if state in ("held", "released"):
            assert len(tickets) == 2
        else:
            assert len(tickets) == 1 and retry.state == "RETRY"
            assert broker.status_sync("key").holders == (limit or 1)


@pytest.mark.parametrize("mode", ["wait", "skip"])
def test_immediate_retry_waits_for_the_end_of_its_failed_attempt(server: Server, tmp_path: Path, mode: Mode) -> None:
    with Project(tmp_path, server.address) as project:
        project.write("tasks.py", f"""
            import os, time

            @app.task(bind=True)
            @locked(broker, "daily", on_contention={mode!r}, wait=5, hold_at_least=3600, countdown=1)
            def daily(self):
                if self.request.retries:
                    return "after" if os.path.exists("finish") else "during"
                try:
                    raise self.retry(countdown=0)
                finally:
                    while not os.path.exists("finish"):
                        time.sleep(0.05)
        """)
        worker = project.start("-m", "celery", "-A", "tasks", "worker", "--concurrency=2", "--loglevel=INFO")
        project.start("-c", "import tasks; tasks.daily.delay()")
        eventually(lambda: server.waiting() == 1 or "succeeded" in worker.output())
        project.write("finish", "")
        assert worker.find(r"succeeded in \S+ '(\w+)'") == ["after"]


@pytest.mark.parametrize("option", ["countdown", "eta"])
@pytest.mark.parametrize("delay_secs", [0, 1000, 7200])
def test_mark_of_a_retry_expires_soon_after_its_delay(server: Server, broker: TicketBroker, option: str, delay_secs: int) -> None:
    marks: list[str] = []

    def job(task: Any) -> None:
        marks.append(f"key:failed:{task.request.ticket.token}")
        eta = datetime.now(UTC) + timedelta(seconds=delay_secs)
        raise task.retry(**{option: eta if option == "eta" else delay_secs})

    with Celery(broker="memory://") as app:
        task = app.task(bind=True, shared=False)(locked(broker, "key", on_contention="retry", hold_at_least=3600)(job))
        build_tracer(task.name, task, app=app)("id", (), {}, {"id": "id"})
        assert min(delay_secs, 3400) < server.lock(marks[0])["lease_left_seconds"] < min(delay_secs, 3600) + 300


@pytest.mark.parametrize("mode", ["retry", "skip"])
def test_retry_without_a_mark_is_requeued_after_one_read(broker: TicketBroker, mode: Mode) -> None:
    headers: dict[str, str] = {}

    def job(task: Any) -> None:
        headers.update(task.retry(throw=False).sig.options["headers"])

    with Celery(broker="memory://") as app, mock.patch.object(TicketBroker, "status_sync", wraps=broker.status_sync) as status:
        task = app.task(bind=True, shared=False)(locked(broker, "key", on_contention=mode, hold_at_least=3600)(job))
        deliver = build_tracer(task.name, task, app=app)
        deliver("id", (), {}, {"id": "id"})
        assert deliver("id", (), {}, {"id": "id", "retries": 1, **headers}).info.state == "RETRY"
        assert status.call_count == 1


def test_threads_of_a_terminated_task_do_not_outlive_the_lock(server: Server, broker: TicketBroker, tmp_path: Path) -> None:
    with Project(tmp_path, server.address) as project:
        project.write("tasks.py", """
            import threading, time
            from celery.signals import worker_process_shutdown

            worker_process_shutdown.connect(lambda **_: time.sleep(1), weak=False)

            def send():
                while True:
                    time.sleep(0.05)
                    with open("sent", "a") as file:
                        print("sent", file=file)

            @app.task
            @locked(broker, "mail", lease=10)
            def mail():
                threading.Thread(target=send).start()
                time.sleep(600)
        """)
        worker = project.start("-m", "celery", "-A", "tasks", "worker", "--concurrency=1")
        project.run("import tasks; tasks.mail.apply_async(task_id='mail')")
        eventually(lambda: bool(project.lines("sent")))
        project.start("-m", "celery", "-A", "tasks", "control", "terminate", "TERM", "mail")
        with broker.hold("mail", wait=TIMEOUT):
            sent = project.lines("sent")
            project.run("import tasks; tasks.export.delay('acme')")
            worker.find("acme")
            assert project.lines("sent") == sent


def test_only_skip_makes_the_result_optional(broker: TicketBroker) -> None:
    """The type checker verifies this."""

    def count() -> int:
        return 1

    assert_type(locked(broker, "key")(count)(), int)
    assert_type(locked(broker, "key", on_contention="retry")(count)(), int)
    assert_type(locked(broker, "key", on_contention="skip")(count)(), int | None)


@pytest.mark.parametrize("key", ["{order}", "{order!r}", "{name.lower}", "{orders}"])
def test_key_with_a_memory_address_is_rejected(broker: TicketBroker, key: str) -> None:
    name, order = "<text at 0x1>", object()
    assert locked(broker, "{name}")(lambda name: name)(name) == name
    with pytest.raises(ticketing.TicketInvalidInput, match="differs between processes"):
        locked(broker, key)(lambda name, order, orders: None)(name, order, [order])


@pytest.mark.parametrize("ids", [[1, 2], [1], [], (1, 2), {1}, frozenset({1}), {"a": 1}, {"a": 1}.keys(), range(2), deque([1])])
@pytest.mark.parametrize("field", ["ids", "order[ids]"])
def test_key_with_a_collection_is_rejected_unless_it_is_converted(broker: TicketBroker, field: str, ids: object) -> None:
    def is_locked(ids: object, order: object) -> bool:
        return not is_free(broker, ticketing.key_for(f"account:{ids}"))

    with pytest.raises(ticketing.TicketInvalidInput, match=rf"hold with several keys.*{re.escape(field)}!s"):
        locked(broker, f"account:{{{field}}}")(is_locked)(ids, {"ids": ids})
    assert locked(broker, f"account:{{{field}!s}}")(is_locked)(ids, {"ids": ids})


@pytest.mark.parametrize(
    "value", ["ab", b"ab", lazystr("ab"), UserString("ab"), re.IGNORECASE, ipaddress.ip_network("::/0")]
)
def test_key_accepts_an_iterable_scalar(broker: TicketBroker, value: object) -> None:
    assert not locked(broker, "{value}")(lambda value: is_free(broker, f"{value}"))(value)


@pytest.mark.parametrize("mode", [None, "wait", "retry", "skip"])
def test_direct_and_eager_calls(broker: TicketBroker, mode: Mode) -> None:
    def ship(task: Any, order: dict[str, str], nested: str = "other") -> str:
        with broker.hold(nested, wait=0):
            return str(task.request.ticket.key)

    app, order, key = Celery(broker="memory://"), {"id": "a b"}, ticketing.key_for("order:a b")
    task = app.task(bind=True, shared=False)(locked(broker, "order:{order[id]}", wait=0, on_contention=mode)(ship))
    assert task(order) == task.apply(kwargs={"order": order}).get() == key
    with broker.hold(key):
        result = task.apply([order]).result
        assert result is None if mode == "skip" else isinstance(result, ticketing.TicketTimeout)
    with pytest.raises(ticketing.TicketTimeout):
        task(order, nested=key)
    with pytest.raises(ticketing.TicketInvalidInput, match="ship.*KeyError"):
        task({})
    with pytest.raises(TypeError, match="order"):
        task.delay()
    with pytest.raises(TypeError, match="below @app.task"):
        locked(broker, "key")(task)
    assert is_free(broker, key)


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"key": "{customer}"}, "use one of: tenant"),
        ({"key": "{}"}, "use one of: tenant"),
        ({"key": "{tenant.}"}, "use one of: tenant"),
        ({"key": "{tenant"}, "double a literal brace"),
        ({"key": "{tenant!x}"}, "use !s"),
        ({"key": ""}, "must be a template"),
        ({"on_contention": "drop"}, "'wait', 'retry' or 'skip'"),
        ({"broker": "redis"}, "ticketing.connect"),
        *(({name: -1}, name) for name in ("limit", "wait", "lease", "keep", "hold_at_least", "countdown")),
        ({"hold_at_least": float("inf"), "on_contention": "skip"}, "hold_at_least"),
        ({"hold_at_least": 5}, "requires on_contention.*'skip'.*'retry'"),
        ({"hold_at_least": timedelta(hours=1), "wait": 5}, "requires on_contention"),
    ],
)
def test_invalid_option_fails_at_import(broker: TicketBroker, options: dict[str, Any], message: str) -> None:
    options = {"broker": broker, "key": "key", **options}
    with pytest.raises((ticketing.TicketInvalidInput, TypeError), match=message):
        decorate: Any = locked(**options)
        decorate(lambda tenant: None)


@pytest.mark.parametrize(
    ("schedule", "hold_secs"),
    [("120", 120), ("crontab(minute='1,59')", 120), ("crontab(0, 3)", 86400), ("crontab('0,59', '0,23')", 120)],
)
def test_beat_rejects_a_minimum_hold_of_a_whole_interval(
    server: Server, tmp_path: Path, schedule: str, hold_secs: int
) -> None:
    script = f"""if True:
        from celery.schedules import crontab
        from tasks import *
        @app.task(name="digest", autoretry_for=[OSError])
        @locked(broker, "digest", on_contention="skip", hold_at_least={hold_secs})
        def digest(): pass
        app.conf.beat_schedule = dict(often=dict(task="digest", schedule={schedule}))
        app.start(["beat"])
    """
    with Project(tmp_path, server.address) as project:
        process = project.start("-c", script)
        process.find("'often'.*hold_at_least.*must be below")
        assert process.process.wait(TIMEOUT) == 1
