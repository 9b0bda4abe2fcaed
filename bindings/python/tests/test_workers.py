"""The lock of an async block is held exactly as long as its executor jobs run."""

import asyncio
import concurrent.futures
import contextlib
import gc
import multiprocessing
import socket
import sys
import weakref
from collections.abc import Iterator
from typing import Any

import anyio.from_thread
import anyio.to_thread
import pytest
import ticketing
from fastapi.concurrency import contextmanager_in_threadpool, run_in_threadpool
from holders import (
    FORMS,
    LEASE,
    abandonable_job,
    assert_held_until_finished,
    block_of,
    cancel_block,
    no_automatic_collection,
)
from support import TIMEOUT, Server, Worker, eventually, is_free, python, stdout_of
from test_asyncio import eventually_async
from ticketing import _workers


@pytest.mark.parametrize("form", FORMS)
async def test_lock_outlasts_the_worker(broker: ticketing.TicketBroker, worker: Worker, form: str) -> None:
    ticket = await cancel_block(block_of(broker, form), lambda: asyncio.to_thread(worker), worker.started.is_set)
    assert not is_free(broker, "k")
    assert ticket.is_lost() and ticket.wait_for_stop_sync() and not ticket.loss_only.is_lost()
    assert_held_until_finished(broker, worker)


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
            async with broker.hold("inner"):
                await asyncio.to_thread(worker)

    await cancel_block(block_of(broker, "fixed"), body, worker.started.is_set)
    assert_held_until_finished(broker, worker)


@pytest.mark.parametrize("is_abandoned", [True, False])
async def test_successful_block_outlasts_only_abandoned_workers(
    broker: ticketing.TicketBroker, worker: Worker, is_abandoned: bool
) -> None:
    async with block_of(broker, "fixed"):
        job = asyncio.get_running_loop().run_in_executor(None, worker)
        assert worker.started.wait(TIMEOUT)
        if is_abandoned:
            job.cancel()
    assert is_free(broker, "k") != is_abandoned


@pytest.mark.parametrize("is_ticket_block", [False, True], ids=["hold", "ticket"])
async def test_cost_of_nested_blocks_is_linear(broker: ticketing.TicketBroker, is_ticket_block: bool) -> None:
    async def count_calls(blocks: int) -> int:
        calls = 0

        def count(*_: object) -> None:
            nonlocal calls
            calls += 1

        async with contextlib.AsyncExitStack() as stack:
            tickets = [await broker.acquire(f"k{number}", lease=250) for number in range(blocks * is_ticket_block)]
            managers: list[Any] = tickets or [broker.hold(f"k{number}") for number in range(blocks)]
            sys.setprofile(count)
            try:
                for manager in managers:
                    await stack.enter_async_context(manager)
            finally:
                sys.setprofile(None)
        return calls

    await broker.wait_ready()
    assert await count_calls(1000) <= 15 * await count_calls(100)


async def test_nested_blocks_share_a_done_callback(broker: ticketing.TicketBroker) -> None:
    added: list[object] = []

    class Task(asyncio.Task[None]):
        def add_done_callback(self, fn: Any, /, **options: Any) -> None:
            added.append(fn)
            super().add_done_callback(fn, **options)

    async def nest() -> None:
        async with broker.hold("a"), broker.hold("b"), broker.hold("c"):
            pass

    await eventually_async(Task(nest()).done)
    assert len(added) == 1


async def test_blocks_that_exit_out_of_order_are_forgotten(broker: ticketing.TicketBroker, worker: Worker) -> None:
    async def overlap_blocks() -> None:
        previous = contextlib.AsyncExitStack()
        # The ended tickets stay alive, so that only pruning can remove them.
        tickets = []
        for number in range(100):
            current = contextlib.AsyncExitStack()
            tickets.append(await current.enter_async_context(broker.hold(f"inner{number}")))
            await previous.aclose()
            previous = current
        async with previous:
            assert len(_workers._references(_workers._owners.get())) < 10
            await asyncio.to_thread(worker)

    await cancel_block(block_of(broker, "fixed"), overlap_blocks, worker.started.is_set)
    assert_held_until_finished(broker, worker)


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
        loop.run_until_complete(cancel_block(block_of(broker, "fixed"), body, worker.started.is_set))
    assert is_free(broker, "k")


async def test_executors_return_and_raise_as_usual(broker: ticketing.TicketBroker) -> None:
    with concurrent.futures.ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as processes:
        async with broker.hold("k"):
            for executor in (None, processes):
                assert await asyncio.get_running_loop().run_in_executor(executor, int, "7") == 7
                with pytest.raises(ValueError, match="seven"):
                    await asyncio.get_running_loop().run_in_executor(executor, int, "seven")


def test_worker_is_renewed_after_its_loop_has_closed(broker: ticketing.TicketBroker, worker: Worker) -> None:
    with contextlib.closing(asyncio.new_event_loop()) as loop:
        block = broker.hold("k", lease=3, keep=3600)
        loop.run_until_complete(cancel_block(block, lambda: asyncio.to_thread(worker), worker.started.is_set))
    gc.collect()
    with pytest.raises(ticketing.TicketTimeout):
        broker.acquire_sync("k", wait=4).release_sync()
    assert_held_until_finished(broker, worker)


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


@pytest.mark.parametrize("how", ["anyio", "wait_for", "scope"])
async def test_lock_outlasts_an_anyio_worker(broker: ticketing.TicketBroker, worker: Worker, how: str) -> None:
    async def body() -> None:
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


@pytest.mark.parametrize(
    ("statement", "run_sync"),
    [
        ("lazy import anyio", "anyio.to_thread.run_sync"),
        ("lazy import fastapi", "fastapi.concurrency.run_in_threadpool"),
    ],
    ids=["anyio", "fastapi"],
)
def test_lock_outlasts_an_anyio_worker_after_a_lazy_import(server: Server, statement: str, run_sync: str) -> None:
    script = f"""
        import asyncio, sys, threading, ticketing
        {statement}

        async def hold():
            async with broker.hold("k", lease={LEASE}, keep=0):
                # The shield abandons the job, where AnyIO would defer the cancellation.
                await asyncio.shield({run_sync}(lambda: started.set() or finish.wait({TIMEOUT})))

        async def main():
            task = asyncio.create_task(hold())
            await asyncio.to_thread(started.wait)
            task.cancel()
            await asyncio.wait([task])
            print("holders", (await broker.status("k")).holders)
            finish.set()
            await (await broker.acquire("k")).release()

        started, finish = threading.Event(), threading.Event()
        assert "anyio" not in sys.modules
        with ticketing.connect(sys.argv[1]) as broker:
            asyncio.run(main())
    """
    assert stdout_of(python(script, server.address)) == "holders 1\n"


@pytest.mark.parametrize("is_dependency", [False, True], ids=["block", "dependency"])
async def test_lock_outlasts_a_job_whose_cancellation_anyio_defers(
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
    await asyncio.wait([task], timeout=0.2)
    assert not task.done() and not is_free(broker, "k")
    worker.finish.set()
    await eventually_async(task.cancelled)
    # The task's traceback would keep an unfinished dependency alive.
    del task
    await eventually_async(lambda: is_free(broker, "k"))


async def test_finished_job_is_freed_without_the_collector(broker: ticketing.TicketBroker, worker: Worker) -> None:
    def job() -> set[int]:
        worker()
        return set()

    with no_automatic_collection():
        with concurrent.futures.ThreadPoolExecutor() as executor:
            async with block_of(broker, "fixed"):
                awaited = asyncio.get_running_loop().run_in_executor(executor, job)
                worker.finish.set()
                result = weakref.ref(await awaited)
        del awaited
        await eventually_async(lambda: result() is None)


async def test_finished_and_unstarted_anyio_jobs_do_not_hold_the_lock(broker: ticketing.TicketBroker) -> None:
    async def body() -> None:
        assert await run_in_threadpool(int, "7") == 7
        with pytest.raises(ValueError, match="seven"):
            await run_in_threadpool(int, "seven")
        await anyio.to_thread.run_sync(int, limiter=limiter)

    async with (limiter := anyio.CapacityLimiter(1)):
        await cancel_block(block_of(broker, "fixed"), body, lambda: limiter.statistics().tasks_waiting == 1)
        assert is_free(broker, "k")


async def test_job_started_after_the_cancellation_holds_the_lock(broker: ticketing.TicketBroker, worker: Worker) -> None:
    first, cancelled = Worker(), asyncio.Event()

    async def child() -> None:
        await cancelled.wait()
        await asyncio.to_thread(worker)

    async def body() -> None:
        await asyncio.gather(asyncio.shield(child()), asyncio.get_running_loop().run_in_executor(executor, first))

    with concurrent.futures.ThreadPoolExecutor() as executor:
        await cancel_block(block_of(broker, "fixed"), body, first.started.is_set)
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


async def test_sync_waiters_do_not_starve_an_async_holder(server: Server, broker: ticketing.TicketBroker) -> None:
    def wait_for_lock() -> None:
        with broker.hold("k", wait=TIMEOUT):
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
