"""A sync block that spans several jobs, as in a FastAPI dependency, outlasts them and is then released."""

import asyncio
import contextlib
import gc
import signal
import threading
from collections.abc import Generator, Iterator
from typing import Any

import anyio.from_thread
import anyio.to_thread
import pytest
import ticketing
from fastapi.concurrency import contextmanager_in_threadpool, run_in_threadpool
from holders import (
    FORMS,
    LEASE,
    abandon,
    abandonable_job,
    assert_held_until_finished,
    block_of,
    cancel_and_run,
    cancel_block,
    no_automatic_collection,
)
from support import TIMEOUT, Server, Worker, is_free, join, on_threads, python, stdout_of
from test_asyncio import eventually_async
from test_fork import FORK_PRELUDE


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


@pytest.mark.parametrize("form", FORMS)
@pytest.mark.parametrize("closer", ["loop", "thread", "handler", "collector", "nothing"])
async def test_dropped_dependency_outlasts_its_handler(
    broker: ticketing.TicketBroker, worker: Worker, form: str, closer: str
) -> None:
    """A framework can drop the dependency of a cancelled request, so its generator is closed anywhere."""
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


def test_first_dependency_outlasts_its_handler_if_its_job_creates_the_client(server: Server) -> None:
    script = f"""
        import asyncio, threading, anyio.to_thread, pytest, ticketing

        def dependency():
            global broker
            broker = ticketing.connect("{server.address}")
            with broker.hold("k", lease={LEASE}, keep=0):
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
    def generator() -> Generator[None]:
        with block_of(broker, "fixed"):
            yield

    def start_and_close() -> None:
        next(started := generator())
        started.close()

    await run_in_threadpool(start_and_close)
    with anyio.move_on_after(0.2):
        await anyio.to_thread.run_sync(worker, abandon_on_cancel=True)
    await run_in_threadpool(start_and_close)
    assert is_free(broker, "k")


async def test_waiters_in_sync_dependencies_do_not_starve_the_holder(broker: ticketing.TicketBroker) -> None:
    @contextlib.contextmanager
    def dependency(key: str) -> Iterator[None]:
        with broker.hold(key, wait=10):
            yield

    async def request(*keys: str) -> None:
        async with contextlib.AsyncExitStack() as stack:
            for key in keys:
                await stack.enter_async_context(contextmanager_in_threadpool(dependency(key)))
            await run_in_threadpool(int)

    anyio.to_thread.current_default_thread_limiter().total_tokens = 2
    await asyncio.gather(*(request("k") for _ in range(6)))
    await asyncio.gather(*(request(f"own:{number}", "k") for number in range(6)))


def dependency_of(broker: ticketing.TicketBroker, form: str) -> Generator[Any]:
    with block_of(broker, form) as ticket:
        yield ticket


@pytest.mark.parametrize("abandon_on_cancel", [False, True])
async def test_dependency_of_a_request_that_timed_out_while_waiting_is_released(
    server: Server, broker: ticketing.TicketBroker, monkeypatch: pytest.MonkeyPatch, abandon_on_cancel: bool
) -> None:
    async def request() -> None:
        # A stored exception forms such a cycle, through its traceback.
        cycle: list[Any] = [dependency_of(broker, "keep")]
        cycle.append(cycle)
        with contextlib.suppress(asyncio.CancelledError):
            await anyio.to_thread.run_sync(next, cycle[0], abandon_on_cancel=abandon_on_cancel)

    monkeypatch.setattr("ticketing._workers.COLLECTION_DELAYS_SECS", (0.05, 0.2, 1, 4))
    with no_automatic_collection():
        async with broker.hold("k", lease=LEASE, keep=0):
            task = asyncio.create_task(request())
            await eventually_async(lambda: server.waiting() == 1)
            task.cancel()
        await (await broker.acquire("k", wait=TIMEOUT / 4)).release()
    await task


async def test_cancelled_requests_share_their_collections(
    broker: ticketing.TicketBroker, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def request(key: str) -> None:
        entered.append(await run_in_threadpool(stack.enter_context, broker.hold(key, lease=LEASE, keep=0)))
        await asyncio.Event().wait()

    entered: list[object] = []
    collections: list[None] = []
    monkeypatch.setattr("ticketing._workers.COLLECTION_DELAYS_SECS", (0, 0))
    monkeypatch.setattr(gc, "collect", lambda: collections.append(None))
    with contextlib.ExitStack() as stack:
        tasks = [asyncio.create_task(request(f"k{number}")) for number in range(20)]
        await eventually_async(lambda: len(entered) == len(tasks))
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)
        await eventually_async(lambda: len(collections) >= 2)
    assert len(collections) == 2


@pytest.mark.parametrize("form", FORMS)
async def test_dropped_dependency_does_not_block_the_loop(
    server: Server, broker: ticketing.TicketBroker, caplog: pytest.LogCaptureFixture, form: str
) -> None:
    generator = dependency_of(broker, form)
    await run_in_threadpool(next, generator)
    server.process.send_signal(signal.SIGSTOP)
    generator.close()
    server.process.send_signal(signal.SIGCONT)
    # A close that had waited for the paused server would have logged its timeout.
    assert "unconfirmed" not in caplog.text
    await eventually_async(lambda: is_free(broker, "k"))


@pytest.mark.parametrize("form", FORMS)
def test_block_that_fails_on_another_thread_signals(broker: ticketing.TicketBroker, form: str) -> None:
    generator, signalled = dependency_of(broker, form), threading.Event()
    ticket = next(generator)
    ticket.on_lost(signalled.set)
    with pytest.raises(ValueError):
        join(on_threads(1, lambda _: generator.throw(ValueError())))
    assert ticket.loss_reason == "closed" and signalled.wait(TIMEOUT) and is_free(broker, "k")


def test_forked_child_ignores_the_dependency_and_job_of_its_parent(server: Server) -> None:
    script = """
        import anyio.from_thread, anyio.to_thread
        broker = ticketing.connect(sys.argv[1])

        def dependency(key):
            with broker.hold(key, lease=250):
                yield

        def child():
            inherited.close()
            with broker.acquire_sync("child"):
                pass
            assert is_free(broker, "child") and not is_free(broker, "parent")

        async def main():
            await anyio.to_thread.run_sync(next, inherited)
            with anyio.CancelScope() as scope:
                job = lambda: anyio.from_thread.run_sync(scope.cancel) or finish.wait(60)
                await anyio.to_thread.run_sync(job, abandon_on_cancel=True)
            assert exit_code(in_child(child)) == 0
            inherited.close()
            assert not is_free(broker, "parent")
            finish.set()
            await (await broker.acquire("parent")).release()

        inherited, finish = dependency("parent"), threading.Event()
        asyncio.run(main())
        broker.close_sync()
    """
    stdout_of(python(script, server.address, prelude=FORK_PRELUDE))
