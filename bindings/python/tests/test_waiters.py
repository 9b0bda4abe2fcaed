"""What a pending request yields must behave like a future, for any code that drives a coroutine."""

import asyncio
import contextvars
import gc
import types

import pytest
from support import TIMEOUT, is_free
from ticketing._waiter import Waiter


@types.coroutine
def forward(future):
    yield future


async def by_await(future):
    future._asyncio_future_blocking = False
    await future


async def by_callback(future):
    event = asyncio.Event()
    future.add_done_callback(lambda _: event.set(), context=contextvars.copy_context())
    await event.wait()


async def by_polling(future):
    while not future.done():
        await asyncio.sleep(0)


async def with_second_callback(future):
    event = asyncio.Event()
    future.get_loop().call_soon(future.add_done_callback, lambda _: event.set())
    await forward(future)
    await event.wait()


async def forward_late(future):
    await by_polling(future)
    await forward(future)


async def by_wait(future):
    await asyncio.wait([future])


@pytest.mark.parametrize(
    "wait", [forward, forward_late, by_await, by_callback, by_polling, by_wait, with_second_callback, asyncio.shield]
)
async def test_foreign_driver(broker, key, wait):
    tokens = []

    async def cycles():
        for _ in range(5):
            async with broker.lock(key) as ticket:
                tokens.append(ticket.token)

    async def drive():
        for future in cycles().__await__():
            assert asyncio.isfuture(future)
            await wait(future)
            assert (future.done(), future.cancel(), future.cancelled(), future.exception()) == (True, False, False, None)

    await asyncio.wait_for(asyncio.gather(drive(), drive(), cycles()), TIMEOUT)
    assert len(set(tokens)) == 15
    assert is_free(broker, key)


@pytest.mark.parametrize("task_type", [asyncio.Task, asyncio.tasks._PyTask])
@pytest.mark.parametrize("is_debug", [False, True])
async def test_task_keeps_its_context_and_cancellation_message(broker, key, task_type, is_debug):
    asyncio.get_running_loop().set_debug(is_debug)
    variable, is_waiting = contextvars.ContextVar("variable"), asyncio.Semaphore(0)

    async def wait(number):
        variable.set(number)
        async with broker.lock(f"{key}:{number}"):
            is_waiting.release()
            with pytest.raises(asyncio.CancelledError) as cancelled:
                await broker.acquire(key, wait=200)
        return variable.get(), cancelled.value.args

    async with broker.lock(key):
        tasks = [task_type(wait(number)) for number in range(5)]
        for _ in tasks:
            await is_waiting.acquire()
        for task in tasks:
            task.cancel("shutdown")
        assert await asyncio.gather(*tasks) == [(number, ("shutdown",)) for number in range(5)]


async def test_waiters_do_not_accumulate_without_garbage_collection(broker, key):
    def count():
        return sum(type(it) is Waiter for it in gc.get_objects())

    gc.disable()
    try:
        before = count()
        for _ in range(100):
            async with broker.lock(key, keep=60):
                pass
        assert count() < before + 20
    finally:
        gc.enable()
