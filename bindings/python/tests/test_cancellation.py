"""A cancelled block signals its threads, and holds its lock exactly as long as its work runs."""

from __future__ import annotations

import asyncio
import concurrent.futures
import contextlib
import gc
import importlib.metadata
import multiprocessing
import socket
import sys
import threading
import weakref
from collections.abc import Awaitable, Callable, Generator, Iterator
from typing import Any

import anyio.from_thread
import anyio.to_thread
import pytest
import ticketing
from fastapi.concurrency import contextmanager_in_threadpool, run_in_threadpool
from support import TIMEOUT, Server, eventually, is_free, join, on_threads, python, stdout_of
from test_asyncio import eventually_async

#: Longer than `TIMEOUT`, so that only a release frees a lock.
LEASE = 250
FORMS = ["lock", "keep", "multiple", "campaign", "ticket"]

#: Whether a task's cancellation waits for its AnyIO job, unless the call has `abandon_on_cancel`.
ANYIO_DEFERS_CANCELLATION = tuple(map(int, importlib.metadata.version("anyio").split(".")[:2])) >= (4, 17)


def block_of(broker: ticketing.TicketBroker, form: str) -> Any:
    if form == "ticket":
        return broker.acquire_sync("k", lease=LEASE)
    if form == "campaign":
        return broker.campaign("k", "a", lease=LEASE)
    return broker.lock(["j", "k"] if form == "multiple" else "k", lease=LEASE, keep=3600 if form == "keep" else None)


class Worker:
    """Blocks its thread until the test lets it finish."""

    def __init__(self) -> None:
        self.started, self.finish = threading.Event(), threading.Event()

    def __call__(self) -> None:
        self.started.set()
        self.finish.wait(TIMEOUT)


@pytest.fixture
def worker() -> Iterator[Worker]:
    worker = Worker()
    yield worker
    worker.finish.set()


async def cancel_block(block: Any, body: Callable[[], Awaitable[object]], when: Callable[[], bool] = lambda: True) -> Any:
    """Runs `body` in the block, cancels it, and returns the ticket once the task has ended."""
    tickets: list[Any] = []

    async def hold() -> None:
        async with block as ticket:
            tickets.append(ticket)
            await body()

    task = asyncio.create_task(hold())
    await eventually_async(lambda: bool(tickets) and when())
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task
    return tickets.pop()


def abandonable_job(worker: Worker) -> Awaitable[None]:
    """Returns an AnyIO job that a cancelled task leaves running."""
    if ANYIO_DEFERS_CANCELLATION:
        return anyio.to_thread.run_sync(worker, abandon_on_cancel=True)
    return run_in_threadpool(worker)


def assert_held_until_finished(broker: ticketing.TicketBroker, worker: Worker) -> None:
    assert not is_free(broker, "k")
    worker.finish.set()
    eventually(lambda: is_free(broker, "k"))


@pytest.mark.parametrize("form", FORMS)
async def test_lock_outlasts_the_worker(broker: ticketing.TicketBroker, worker: Worker, form: str) -> None:
    ticket = await cancel_block(block_of(broker, form), lambda: asyncio.to_thread(worker), worker.started.is_set)
    assert not is_free(broker, "k")
    assert ticket.is_lost() and ticket.wait_for_stop_sync() and not ticket.loss_only.is_lost()
    assert_held_until_finished(broker, worker)


@pytest.mark.parametrize("form", FORMS)
async def test_block_without_a_worker_releases_and_signals(broker: ticketing.TicketBroker, form: str) -> None:
    ticket = await cancel_block(block_of(broker, form), asyncio.Event().wait)
    assert is_free(broker, "k") and ticket.loss_reason == "closed" and not ticket.loss_only.is_lost()


@pytest.mark.parametrize("form", FORMS)
async def test_raw_thread_and_shielded_task_are_signalled_first(broker: ticketing.TicketBroker, form: str) -> None:
    in_thread: concurrent.futures.Future[bool] = concurrent.futures.Future()
    watchers: list[Awaitable[bool]] = []

    async def hold() -> None:
        async with block_of(broker, form) as ticket:
            threading.Thread(target=lambda: in_thread.set_result(ticket.lost_sync(TIMEOUT))).start()
            watchers.extend([asyncio.create_task(ticket.lost()), asyncio.wrap_future(in_thread)])
            await asyncio.shield(watchers[0])

    task = asyncio.create_task(hold())
    await eventually_async(lambda: bool(watchers))
    task.cancel()
    await asyncio.wait([task])
    # A release that came first would make them return `False`.
    assert await asyncio.gather(*watchers) == [True, True]
    assert is_free(broker, "k")


@pytest.mark.parametrize("how", ["gather", "shield", "own executor", "inner lock"])
async def test_indirect_worker_is_tracked(broker: ticketing.TicketBroker, worker: Worker, how: str) -> None:
    async def body() -> None:
        if how == "gather":
            await asyncio.gather(asyncio.to_thread(worker), asyncio.to_thread(int))
        elif how == "shield":
            await asyncio.shield(asyncio.get_running_loop().run_in_executor(None, worker))
        elif how == "own executor":
            await asyncio.get_running_loop().run_in_executor(concurrent.futures.ThreadPoolExecutor(), worker)
        else:
            async with broker.lock("inner"):
                await asyncio.to_thread(worker)

    await cancel_block(block_of(broker, "lock"), body, worker.started.is_set)
    assert_held_until_finished(broker, worker)


@pytest.mark.parametrize("is_abandoned", [True, False])
async def test_successful_block_outlasts_only_abandoned_workers(
    broker: ticketing.TicketBroker, worker: Worker, is_abandoned: bool
) -> None:
    async with block_of(broker, "lock"):
        job = asyncio.get_running_loop().run_in_executor(None, worker)
        assert worker.started.wait(TIMEOUT)
        if is_abandoned:
            job.cancel()
    assert is_free(broker, "k") != is_abandoned


async def test_unrelated_and_unstarted_jobs_do_not_hold_the_lock(broker: ticketing.TicketBroker, worker: Worker) -> None:
    loop = asyncio.get_running_loop()
    loop.set_default_executor(concurrent.futures.ThreadPoolExecutor(1))
    await broker.wait_ready()
    loop.run_in_executor(None, worker)
    await cancel_block(block_of(broker, "keep"), lambda: asyncio.to_thread(int))
    assert is_free(broker, "k")


def test_dns_lookup_does_not_hold_the_lock(
    broker: ticketing.TicketBroker, worker: Worker, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def body() -> None:
        await asyncio.get_running_loop().getaddrinfo("localhost", None)

    monkeypatch.setattr(socket, "getaddrinfo", lambda *_: worker())
    with contextlib.closing(asyncio.new_event_loop()) as loop:
        loop.run_until_complete(cancel_block(block_of(broker, "lock"), body, worker.started.is_set))
    assert is_free(broker, "k")


async def test_executors_return_and_raise_as_usual(broker: ticketing.TicketBroker) -> None:
    with concurrent.futures.ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as processes:
        async with broker.lock("k"):
            for executor in (None, processes):
                assert await asyncio.get_running_loop().run_in_executor(executor, int, "7") == 7
                with pytest.raises(ValueError, match="seven"):
                    await asyncio.get_running_loop().run_in_executor(executor, int, "seven")


def test_worker_is_renewed_after_its_loop_has_closed(broker: ticketing.TicketBroker, worker: Worker) -> None:
    with contextlib.closing(asyncio.new_event_loop()) as loop:
        block = broker.lock("k", lease=3, keep=3600)
        loop.run_until_complete(cancel_block(block, lambda: asyncio.to_thread(worker), worker.started.is_set))
    gc.collect()
    with pytest.raises(ticketing.TicketTimeout):
        broker.acquire_sync("k", wait=4).release_sync()
    assert_held_until_finished(broker, worker)


@pytest.mark.parametrize("form", ["keep", "ticket"])
async def test_cancelled_inner_block_does_not_stop_the_outer_one(broker: ticketing.TicketBroker, form: str) -> None:
    async with block_of(broker, form) as ticket:
        await cancel_block(ticket, asyncio.Event().wait)
        assert not ticket.is_lost() and not is_free(broker, "k")


@pytest.mark.parametrize("form", FORMS)
def test_interrupted_block_signals_a_thread_that_shares_its_ticket(
    broker: ticketing.TicketBroker, worker: Worker, form: str
) -> None:
    def share(_: int) -> None:
        with ticket:
            worker()

    with pytest.raises(KeyboardInterrupt), block_of(broker, form) as ticket:
        on_threads(1, share)
        assert worker.started.wait(TIMEOUT)
        raise KeyboardInterrupt
    assert ticket.is_lost()
    assert_held_until_finished(broker, worker)


@pytest.mark.parametrize("form", ["keep", "campaign"])
async def test_close_releases_a_block_that_ends(server: Server, broker: ticketing.TicketBroker, form: str) -> None:
    closing = ticketing.connect(server.address)
    with pytest.raises(ticketing.TicketNotHeld):
        async with block_of(closing, form):
            close = asyncio.create_task(closing.close())
            await asyncio.sleep(TIMEOUT)
    await close
    assert is_free(broker, "k")


@pytest.mark.parametrize("swallows_all", [False, True])
async def test_loss_cannot_be_swallowed(server: Server, broker: ticketing.TicketBroker, swallows_all: bool) -> None:
    with pytest.raises(ticketing.TicketNotHeld) as caught:
        async with broker.lock("k", lease=LEASE, keep=3600, raise_on_release_error=True) as ticket:
            server.force_release("k", ticket.token)
            with contextlib.suppress(asyncio.CancelledError):
                await asyncio.sleep(TIMEOUT)
            if not swallows_all:
                await asyncio.sleep(TIMEOUT)
                pytest.fail("the block was not cancelled again")
    assert caught.value.loss_reason == "revoked"
    task = asyncio.current_task()
    assert task is not None and (sys.version_info < (3, 11) or task.cancelling() == 0)


async def test_stopped_block_is_cancelled_again_only_by_a_loss(server: Server, broker: ticketing.TicketBroker) -> None:
    stop = ticketing.StopEvent()
    with pytest.raises(ticketing.TicketNotHeld) as caught:
        async with broker.lock("k", lease=LEASE, keep=3600, stop=stop) as ticket:
            stop.set()
            with pytest.raises(asyncio.CancelledError):
                await asyncio.sleep(TIMEOUT)
            await asyncio.sleep(1.8)
            server.force_release("k", ticket.token)
            await asyncio.sleep(TIMEOUT)
    assert caught.value.loss_reason == "revoked"


def test_unobserved_loss_is_visible_after_the_block(server: Server, broker: ticketing.TicketBroker) -> None:
    with broker.lock("k") as ticket:
        server.force_release("k", ticket.token)
    assert ticket.is_lost() and ticket.loss_only.is_lost() and ticket.should_stop()


@pytest.mark.parametrize("form", ["lock", "campaign"])
def test_thread_is_withdrawn_or_signalled(server: Server, broker: ticketing.TicketBroker, form: str) -> None:
    stop = ticketing.StopEvent()
    block: Any = broker.lock("k", wait=LEASE, stop=stop) if form == "lock" else broker.campaign("k", "a")
    enter = block(lambda _: pytest.fail("entered the block"))
    with block as ticket:
        waiters = on_threads(2, lambda _: enter())
        eventually(lambda: server.waiting() == 2)
        assert not ticket.wait_for_stop_sync(0)
        (stop.set if form == "lock" else block.cancel)()
        for waiter in waiters + on_threads(1, lambda _: enter()):
            assert isinstance(waiter.exception(TIMEOUT), concurrent.futures.CancelledError)
        eventually(lambda: server.waiting() == 0)
        assert ticket.should_stop() and not is_free(broker, "k")
    assert is_free(broker, "k")


async def test_stop_event_withdraws_a_task(server: Server, broker: ticketing.TicketBroker) -> None:
    stop = ticketing.StopEvent()
    async with broker.lock("k"):
        waiter = asyncio.create_task(broker.lock("k", stop=stop).__aenter__())
        await eventually_async(lambda: server.waiting() == 1)
        join(on_threads(1, lambda _: stop.set()))
        await eventually_async(lambda: waiter.cancelled() and server.waiting() == 0)


@pytest.mark.parametrize("form", FORMS)
async def test_inner_block_that_outlives_the_outer_one_waits_for_its_worker(
    broker: ticketing.TicketBroker, worker: Worker, form: str
) -> None:
    has_exited = False
    async with block_of(broker, form) as ticket:
        inner = asyncio.create_task(cancel_block(ticket, lambda: asyncio.to_thread(worker), lambda: has_exited))
        await eventually_async(worker.started.is_set)
    has_exited = True
    await inner
    assert ticket.should_stop()
    assert_held_until_finished(broker, worker)


@pytest.mark.parametrize("how", ["anyio", "fastapi", "wait_for", "scope"])
async def test_lock_outlasts_an_anyio_worker(broker: ticketing.TicketBroker, worker: Worker, how: str) -> None:
    async def body() -> None:
        if how == "anyio":
            call: Awaitable[None] = anyio.to_thread.run_sync(worker, abandon_on_cancel=ANYIO_DEFERS_CANCELLATION)
        else:
            call = abandonable_job(worker)
        await (asyncio.wait_for(call, TIMEOUT) if how == "wait_for" else call)

    if how == "scope":
        async with block_of(broker, "keep"), anyio.create_task_group() as group:
            group.start_soon(lambda: anyio.to_thread.run_sync(worker, abandon_on_cancel=True))
            await eventually_async(worker.started.is_set)
            group.cancel_scope.cancel()
    else:
        await cancel_block(block_of(broker, "keep"), body, worker.started.is_set)
    assert_held_until_finished(broker, worker)


@pytest.mark.parametrize("form", FORMS)
async def test_sync_dependency_outlasts_its_handler(broker: ticketing.TicketBroker, worker: Worker, form: str) -> None:
    @contextlib.contextmanager
    def dependency() -> Iterator[Any]:
        with block_of(broker, form) as ticket:
            yield ticket

    block = contextmanager_in_threadpool(dependency())
    ticket = await cancel_block(block, lambda: abandonable_job(worker), worker.started.is_set)
    assert ticket.should_stop() and not ticket.loss_only.is_lost()
    assert_held_until_finished(broker, worker)


@pytest.mark.parametrize("is_dependency", [False, True], ids=["block", "dependency"])
async def test_lock_outlasts_a_job_whether_or_not_anyio_defers_the_cancellation(
    broker: ticketing.TicketBroker, worker: Worker, is_dependency: bool
) -> None:
    @contextlib.contextmanager
    def dependency() -> Iterator[None]:
        with block_of(broker, "keep"):
            yield

    async def hold() -> None:
        async with contextmanager_in_threadpool(dependency()) if is_dependency else block_of(broker, "keep"):
            await run_in_threadpool(worker)

    task = asyncio.create_task(hold())
    await eventually_async(worker.started.is_set)
    task.cancel()
    await asyncio.wait([task], timeout=0.2 if ANYIO_DEFERS_CANCELLATION else TIMEOUT)
    assert task.done() != ANYIO_DEFERS_CANCELLATION and not is_free(broker, "k")
    worker.finish.set()
    await eventually_async(task.cancelled)
    # The task's traceback would keep an unfinished dependency alive.
    del task
    await eventually_async(lambda: is_free(broker, "k"))


@contextlib.contextmanager
def no_automatic_collection() -> Iterator[None]:
    gc.disable()
    try:
        yield
    finally:
        gc.enable()


@pytest.mark.parametrize("form", FORMS)
@pytest.mark.parametrize("closer", ["loop", "thread", "handler", "collector", "nothing"])
async def test_dropped_dependency_outlasts_its_handler(
    broker: ticketing.TicketBroker, worker: Worker, form: str, closer: str
) -> None:
    """FastAPI 0.141 never ends the dependency of a cancelled request, so its generator is closed anywhere."""
    generators: list[Any] = []
    may_close, has_closed = threading.Event(), threading.Event()

    def dependency() -> Iterator[None]:
        try:
            with block_of(broker, form):
                yield
        finally:
            has_closed.set()

    def handler() -> None:
        worker.started.set()
        if closer == "handler" and may_close.wait(TIMEOUT):
            generators.clear()
        worker()

    async def request() -> None:
        generators.append(dependency())
        await run_in_threadpool(lambda: next(generators[0]))
        await anyio.to_thread.run_sync(handler, abandon_on_cancel=True)

    with no_automatic_collection():
        await cancel_block(contextlib.AsyncExitStack(), request, worker.started.is_set)
        if closer == "handler":
            may_close.set()
        elif closer == "thread":
            join(on_threads(1, lambda _: generators.clear()))
        elif closer == "loop":
            generators.clear()
        else:
            cycle = [generators.pop()]
            cycle.append(cycle)
            del cycle
            if closer == "collector":
                gc.collect()
        await eventually_async(has_closed.is_set)
    assert_held_until_finished(broker, worker)


@pytest.mark.parametrize("is_cancelled", [False, True])
async def test_block_survives_the_task_that_entered_it(
    broker: ticketing.TicketBroker, monkeypatch: pytest.MonkeyPatch, is_cancelled: bool
) -> None:
    async def enter() -> None:
        tickets.append(await run_in_threadpool(stack.enter_context, block_of(broker, "keep")))
        if is_cancelled:
            raise asyncio.CancelledError

    monkeypatch.setattr("ticketing._workers.COLLECTION_DELAYS_SECS", (0,))
    tickets: list[Any] = []
    stack = contextlib.ExitStack()
    await asyncio.wait([asyncio.create_task(enter())])
    await asyncio.sleep(0.1)
    assert not tickets[0].should_stop() and not is_free(broker, "k")
    await run_in_threadpool(stack.close)
    assert is_free(broker, "k")


async def test_block_that_a_child_task_entered_outlasts_a_job(broker: ticketing.TicketBroker, worker: Worker) -> None:
    stack = contextlib.ExitStack()
    await asyncio.gather(run_in_threadpool(stack.enter_context, block_of(broker, "keep")))
    with anyio.CancelScope() as scope:
        await anyio.to_thread.run_sync(cancel_and_run, scope, worker, abandon_on_cancel=True)
    await run_in_threadpool(stack.close)
    assert_held_until_finished(broker, worker)


def cancel_and_run(scope: anyio.CancelScope, function: Callable[[], None]) -> None:
    anyio.from_thread.run_sync(scope.cancel)
    function()


async def test_dependency_ignores_the_job_of_another_request(broker: ticketing.TicketBroker, worker: Worker) -> None:
    await run_in_threadpool(int)
    entered, may_exit = asyncio.Event(), asyncio.Event()

    async def request() -> None:
        async with contextmanager_in_threadpool(block_of(broker, "keep")):
            entered.set()
            await may_exit.wait()

    task = asyncio.create_task(request())
    await entered.wait()
    await cancel_block(contextlib.AsyncExitStack(), lambda: abandonable_job(worker), worker.started.is_set)
    may_exit.set()
    await task
    assert is_free(broker, "k")


@pytest.mark.parametrize("is_same_task", [False, True])
async def test_ended_dependency_ignores_a_later_job(
    broker: ticketing.TicketBroker, worker: Worker, is_same_task: bool
) -> None:
    handler = Worker()

    async def request() -> None:
        async with contextmanager_in_threadpool(block_of(broker, "keep")):
            await abandon(handler)
        if is_same_task:
            await abandon(worker)

    await asyncio.create_task(request())
    if not is_same_task:
        await asyncio.create_task(abandon(worker))
    assert not is_free(broker, "k")
    handler.finish.set()
    # Shorter than `TIMEOUT`, after which the later job returns.
    await (await broker.acquire("k", wait=TIMEOUT / 2)).release()


async def abandon(worker: Worker) -> None:
    """Leaves an AnyIO job running, as a timeout does."""
    with anyio.CancelScope() as scope:
        await anyio.to_thread.run_sync(cancel_and_run, scope, worker, abandon_on_cancel=True)


async def test_block_that_a_child_task_entered_ignores_the_job_of_another_task(
    broker: ticketing.TicketBroker, worker: Worker
) -> None:
    stack = contextlib.ExitStack()
    await asyncio.gather(run_in_threadpool(stack.enter_context, block_of(broker, "keep")))
    await asyncio.create_task(abandon(worker))
    await run_in_threadpool(stack.close)
    assert is_free(broker, "k")


@pytest.mark.parametrize("form", FORMS)
async def test_block_that_an_asyncio_job_entered_outlasts_a_job(
    broker: ticketing.TicketBroker, worker: Worker, form: str
) -> None:
    stack = contextlib.ExitStack()
    await asyncio.to_thread(lambda: stack.enter_context(block_of(broker, form)))
    await abandon(worker)
    await run_in_threadpool(stack.close)
    assert_held_until_finished(broker, worker)


async def test_outer_block_outlasts_a_job_after_an_inner_one_changed_threads(
    broker: ticketing.TicketBroker, worker: Worker
) -> None:
    inner = contextlib.ExitStack()
    with await broker.acquire("k", lease=LEASE) as ticket:
        inner.enter_context(ticket)
        await run_in_threadpool(inner.close)
        await abandon(worker)
    assert_held_until_finished(broker, worker)


async def test_finished_job_is_freed_without_the_collector(broker: ticketing.TicketBroker, worker: Worker) -> None:
    def job() -> set[int]:
        worker()
        return set()

    with no_automatic_collection():
        with concurrent.futures.ThreadPoolExecutor() as executor:
            async with block_of(broker, "lock"):
                awaited = asyncio.get_running_loop().run_in_executor(executor, job)
                worker.finish.set()
                result = weakref.ref(await awaited)
        del awaited
        await eventually_async(lambda: result() is None)


def test_first_dependency_outlasts_its_handler_if_anyio_is_imported_late(server: Server) -> None:
    script = f"""
        import asyncio, sys, threading, pytest, ticketing
        assert "anyio" not in sys.modules
        broker = ticketing.connect("{server.address}")
        import anyio.to_thread

        def dependency():
            with broker.lock("k", lease={LEASE}):
                yield

        async def request():
            await anyio.to_thread.run_sync(lambda: next(generator))
            await anyio.to_thread.run_sync(lambda: started.set() or finish.wait({TIMEOUT}), abandon_on_cancel=True)

        async def main():
            task = asyncio.create_task(request())
            await asyncio.to_thread(started.wait)
            task.cancel()
            await asyncio.wait([task])
            await asyncio.to_thread(generator.close)
            with pytest.raises(ticketing.TicketTimeout):
                await broker.acquire("k", wait=0)
            finish.set()
            await (await broker.acquire("k")).release()

        generator, started, finish = dependency(), threading.Event(), threading.Event()
        asyncio.run(main())
        broker.close_sync()
    """
    stdout_of(python(script))


async def test_closed_generator_ignores_an_earlier_job(broker: ticketing.TicketBroker, worker: Worker) -> None:
    def generator() -> Generator[None, None, None]:
        with block_of(broker, "lock"):
            yield

    def start_and_close() -> None:
        next(started := generator())
        started.close()

    await run_in_threadpool(start_and_close)
    with anyio.move_on_after(0.2):
        await anyio.to_thread.run_sync(worker, abandon_on_cancel=True)
    await run_in_threadpool(start_and_close)
    assert is_free(broker, "k")


async def test_finished_and_unstarted_anyio_jobs_do_not_hold_the_lock(broker: ticketing.TicketBroker) -> None:
    async def body() -> None:
        assert await run_in_threadpool(int, "7") == 7
        with pytest.raises(ValueError, match="seven"):
            await run_in_threadpool(int, "seven")
        await anyio.to_thread.run_sync(int, limiter=limiter)

    async with (limiter := anyio.CapacityLimiter(1)):
        await cancel_block(block_of(broker, "lock"), body, lambda: limiter.statistics().tasks_waiting == 1)
        assert is_free(broker, "k")


async def test_job_started_after_the_cancellation_holds_the_lock(broker: ticketing.TicketBroker, worker: Worker) -> None:
    first, cancelled = Worker(), asyncio.Event()

    async def child() -> None:
        await cancelled.wait()
        await asyncio.to_thread(worker)

    async def body() -> None:
        await asyncio.gather(asyncio.shield(child()), asyncio.get_running_loop().run_in_executor(executor, first))

    with concurrent.futures.ThreadPoolExecutor() as executor:
        await cancel_block(block_of(broker, "lock"), body, first.started.is_set)
        cancelled.set()
        await eventually_async(worker.started.is_set)
        first.finish.set()
    assert_held_until_finished(broker, worker)
    await eventually_async(lambda: len(asyncio.all_tasks()) == 1)


async def test_delayed_release_logs_a_warning(
    broker: ticketing.TicketBroker, worker: Worker, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("ticketing._holding.DELAY_WARNING_SECS", 0)
    with pytest.raises(ValueError):
        async with block_of(broker, "keep"):
            asyncio.get_running_loop().run_in_executor(None, worker)
            raise ValueError
    await eventually_async(lambda: any(r.levelname == "WARNING" and "still held" in r.message for r in caplog.records))
    assert_held_until_finished(broker, worker)


async def test_swallowed_advance_notice_is_repeated(broker: ticketing.TicketBroker) -> None:
    with pytest.raises(ticketing.TicketNotHeld):
        async with broker.lock("k", lease=3, keep=0):
            for _ in range(3):
                with pytest.raises(asyncio.CancelledError):
                    await asyncio.sleep(TIMEOUT)
            await asyncio.sleep(TIMEOUT)
    task = asyncio.current_task()
    assert task is not None and (sys.version_info < (3, 11) or task.cancelling() == 0)


def test_a_task_that_exits_does_not_strand_its_batch(broker: ticketing.TicketBroker) -> None:
    async def hold(key: str) -> None:
        await (await broker.acquire(key)).release()
        raise SystemExit

    with contextlib.closing(asyncio.new_event_loop()) as loop:
        tasks = [loop.create_task(hold(f"k{number}")) for number in range(20)]
        loop.call_later(TIMEOUT, loop.stop)
        for _ in tasks:
            with pytest.raises(SystemExit):
                loop.run_forever()
        assert all(isinstance(task.exception(), SystemExit) for task in tasks)


def test_grants_to_tasks_that_their_batch_cancels_are_released(broker: ticketing.TicketBroker) -> None:
    keys = [f"k{number}" for number in range(20)]

    async def main() -> None:
        async def hold(key: str) -> None:
            async with broker.lock(key, lease=LEASE):
                for task in tasks:
                    task.cancel()

        tasks = [asyncio.create_task(hold(key)) for key in keys]
        await asyncio.sleep(0)
        # Blocks the loop, so that the grants arrive as one batch.
        eventually(lambda: all(broker.status_sync(key).holders for key in keys))
        await asyncio.wait(tasks)
        eventually(lambda: all(is_free(broker, key) for key in keys))

    asyncio.run(main())


async def test_waiters_in_sync_dependencies_do_not_starve_the_holder(broker: ticketing.TicketBroker) -> None:
    @contextlib.contextmanager
    def dependency(key: str) -> Iterator[None]:
        with broker.lock(key, wait=10):
            yield

    async def request(*keys: str) -> None:
        async with contextlib.AsyncExitStack() as stack:
            for key in keys:
                await stack.enter_async_context(contextmanager_in_threadpool(dependency(key)))
            await run_in_threadpool(int)

    anyio.to_thread.current_default_thread_limiter().total_tokens = 2
    await asyncio.gather(*(request("k") for _ in range(6)))
    await asyncio.gather(*(request(f"own:{number}", "k") for number in range(6)))


async def test_sync_waiters_do_not_starve_an_async_holder(server: Server, broker: ticketing.TicketBroker) -> None:
    def wait_for_lock() -> None:
        with broker.lock("k", wait=TIMEOUT):
            pass

    async def wait_in_threads() -> None:
        await is_held.wait()
        await asyncio.gather(*(run_in_threadpool(wait_for_lock) for _ in range(2)))

    anyio.to_thread.current_default_thread_limiter().total_tokens = 2
    is_held = asyncio.Event()
    # Created outside the block, as other requests are.
    waiters = asyncio.create_task(wait_in_threads())
    async with broker.hold("k"):
        is_held.set()
        await asyncio.to_thread(eventually, lambda: server.waiting() == 2)
        await run_in_threadpool(int)
    await waiters
