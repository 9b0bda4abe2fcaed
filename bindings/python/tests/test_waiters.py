"""A waiting task under foreign drivers, signal handlers, garbage collection and forks."""

import asyncio
import contextvars
import gc
import itertools
import sys
import types
import weakref

import pytest
import ticketing
from support import TIMEOUT, is_free, python, stdout_of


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
            async with broker.hold(key) as ticket:
                tokens.append(ticket.token)

    async def drive():
        for future in cycles().__await__():
            assert asyncio.isfuture(future)
            await wait(future)
            assert (future.done(), future.cancel(), future.cancelled(), future.exception()) == (True, False, False, None)

    await asyncio.wait_for(asyncio.gather(drive(), drive(), cycles()), TIMEOUT)
    assert len(set(tokens)) == 15
    assert is_free(broker, key)


@pytest.mark.parametrize("is_debug", [False, True])
async def test_task_keeps_its_context_and_cancellation_message(broker, key, is_debug):
    asyncio.get_running_loop().set_debug(is_debug)
    variable, is_waiting = contextvars.ContextVar("variable"), asyncio.Semaphore(0)

    async def wait(number):
        variable.set(number)
        async with broker.hold(f"{key}:{number}"):
            is_waiting.release()
            with pytest.raises(asyncio.CancelledError) as cancelled:
                await broker.acquire(key, wait=200)
        return variable.get(), cancelled.value.args

    async with broker.hold(key):
        tasks = [asyncio.create_task(wait(number)) for number in range(5)]
        for _ in tasks:
            await is_waiting.acquire()
        for task in tasks:
            task.cancel("shutdown")
        assert await asyncio.gather(*tasks) == [(number, ("shutdown",)) for number in range(5)]


async def test_waiters_do_not_accumulate_without_garbage_collection(broker, key):
    def count():
        return sum(type(it) is asyncio.Future for it in gc.get_objects())

    gc.disable()
    try:
        before = count()
        for _ in range(100):
            async with broker.hold(key, keep=60):
                pass
        assert count() < before + 20
    finally:
        gc.enable()


@pytest.mark.filterwarnings("ignore")
@pytest.mark.parametrize("action", ["exit", "cancel"])
def test_signal_handler_strands_no_task(server, key, action):
    """Acts as a handler at each point of the hand-over where one can run: on entry and after a native call."""
    modules = "ticketing._calls", "ticketing._loop", "ticketing._mailbox"

    async def cycle():
        async with broker.hold(f"{key}:{point}"):
            pass

    def handler(frame, event, _):
        nonlocal countdown
        if event in ("call", "c_return") and frame.f_globals["__name__"] in modules:
            countdown -= 1
            if countdown == 0:
                sys.exit() if action == "exit" else task.cancel()

    with ticketing.TicketBroker(server.address) as broker:
        for point in itertools.count(1):
            loop, countdown = asyncio.new_event_loop(), point
            loop.run_until_complete(broker.wait_ready())
            task = loop.create_task(cycle())
            timer = loop.call_later(TIMEOUT, loop.stop)
            task.add_done_callback(lambda task: task.get_loop().stop())
            sys.setprofile(handler)
            try:
                loop.run_forever()
            except SystemExit:
                if task.cancel():
                    loop.run_forever()
            finally:
                sys.setprofile(None)
                timer.cancel()
                loop.close()
            assert task.done(), point
            assert task.cancelled() or not isinstance(task.exception(), Exception)
            if countdown > 0:
                break
    assert point > 10
    # An interrupted exit leaves a ticket, whose warning must not reach another test.
    gc.collect()


@pytest.mark.filterwarnings("ignore::ResourceWarning")
@pytest.mark.parametrize("is_cancelled", [False, True])
def test_idle_loop_is_collected_without_a_close(broker, is_cancelled):
    async def request():
        await broker.wait_ready()
        if is_cancelled:
            # The loop stops before it reads this completion.
            broker.wait_ready().send(None).cancel()
        asyncio.get_running_loop().stop()

    loop = asyncio.new_event_loop()
    loop.run_until_complete(request())
    reference = weakref.ref(loop)
    del loop
    gc.collect()
    assert reference() is None


@pytest.mark.parametrize("state", ["holding", "waiting"])
def test_child_does_not_collect_the_tasks_of_its_parent(server, key, state):
    script = """
        import asyncio, gc, os, sys, weakref, ticketing
        address, key, state = sys.argv[1:]
        broker, is_ready = ticketing.connect(address), asyncio.Event()

        async def hold(is_ready):
            async with broker.hold(key, keep=100 if state == "holding" else None):
                is_ready.set()
                await (asyncio.sleep(100) if state == "holding" else broker.acquire(key))

        loop = asyncio.new_event_loop()
        task = weakref.ref(loop.create_task(hold(is_ready)))
        loop.run_until_complete(is_ready.wait())
        if child := os.fork():
            os.waitpid(child, 0)
        else:
            del loop, is_ready
            gc.collect()
            print(task() is not None, flush=True)
        os._exit(0)
    """
    assert stdout_of(python(script, server.address, key, state)).strip() == "True"


@pytest.mark.parametrize("place", ["in_thread", "nested", "in_child"])
def test_another_loop_receives_its_own_completions(server, key, place):
    script = """
        import asyncio, os, sys, threading, ticketing
        address, key, place = sys.argv[1:]
        broker = ticketing.connect(address)

        async def cycle(name):
            async with broker.hold(key + name):
                print(name, flush=True)

        def in_thread():
            thread = threading.Thread(target=asyncio.run, args=[cycle("other")])
            thread.start()
            thread.join()

        def nested():
            outer = asyncio.get_running_loop()
            asyncio._set_running_loop(None)
            asyncio.run(cycle("other"))
            asyncio._set_running_loop(outer)

        def in_child():
            if not os.fork():
                asyncio.run(cycle("other"))
                os._exit(0)
            os.wait()

        async def main():
            cycles = asyncio.gather(cycle("own"), cycle("own"))
            asyncio.get_running_loop().call_soon(globals()[place])
            await asyncio.gather(cycles, cycle("own"))

        asyncio.run(main())
    """
    assert stdout_of(python(script, server.address, key, place)).split() == ["other", "own", "own", "own"]


@pytest.mark.filterwarnings("ignore::ResourceWarning")
@pytest.mark.parametrize("is_closed", [False, True])
def test_loop_that_stops_with_cancelled_requests_is_collected(broker, is_closed):
    loop = asyncio.new_event_loop()
    for _ in range(2):
        loop.call_soon(lambda: broker.wait_ready().send(None).cancel())
    loop.stop()
    loop.run_forever()
    if is_closed:
        loop.close()
    reference = weakref.ref(loop)
    del loop
    gc.collect()
    assert reference() is None
