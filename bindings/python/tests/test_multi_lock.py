"""Multi-key locks: Python types, blocks, garbage collection and fork."""

import asyncio
import copy
import pickle
import threading
import time
import warnings
from typing import Any

import pytest
import ticketing
from support import TIMEOUT, Server, eventually, is_free, join, on_threads, python, stdout_of

#: A short lease makes a loss show quickly. This one tolerates a renewal that is almost a second late.
LEASE = 2
HOUR = 3600


def names(key: str, count: int) -> list[str]:
    """Keys that are unique to the test, in reverse order."""
    return [f"{key}:{number:02}" for number in reversed(range(count))]


def test_errors_of_a_set_can_be_pickled_and_copied(broker: ticketing.TicketBroker, key: str) -> None:
    keys = sorted(names(key, 3))
    held = broker.acquire_all_sync(keys)
    for name in keys[1:]:
        broker.release_sync(name, held.tokens[name])
    with pytest.raises(ticketing.TicketNotHeld) as caught:
        held.release_sync()
    errors = (caught.value, *caught.value.others)
    assert [(error.key, error.token) for error in errors] == list(held.tokens.items())[1:]
    assert all(isinstance(error, ticketing.TicketNotHeld) for error in errors)
    for other in (pickle.loads(pickle.dumps(caught.value)), copy.copy(caught.value)):
        assert [error.key for error in other.others] == keys[2:]
    assert is_free(broker, keys[0])


async def test_invalid_acquire_all_calls_are_rejected(
    broker: ticketing.TicketBroker, server: Server, key: str
) -> None:
    untyped: Any = broker
    for keys, message in [
        ([key, ""], "2"),
        ([key, "\ud800"], "surrogate"),
    ]:
        with pytest.raises(ticketing.TicketInvalidInput, match=message):
            await broker.acquire_all(keys)
        with pytest.raises(ticketing.TicketInvalidInput, match=message):
            broker.acquire_all_sync(keys)
    with pytest.raises(ticketing.TicketInvalidInput):
        broker.acquire_all_sync([key, "another"], lease=251)
    for wrong in (key, b"ab", [key, 1], None):
        with pytest.raises(TypeError):
            untyped.acquire_all_sync(wrong)
    assert is_free(broker, key)


async def test_tickets_expire_in_a_finished_task(broker: ticketing.TicketBroker, key: str) -> None:
    task = asyncio.create_task(broker.acquire_all(names(key, 2), lease=1))
    while not task.done():
        await asyncio.sleep(0.01)
    time.sleep(1.1)
    held = await task
    with pytest.raises(ticketing.TicketInsufficientLease):
        assert held.tokens
    with pytest.raises(ticketing.TicketInsufficientLease), held:
        pytest.fail("ran without the locks")


def test_discarded_tickets_expire(broker: ticketing.TicketBroker, key: str) -> None:
    keys, started = names(key, 2), time.monotonic()
    with pytest.warns(ticketing.TicketWarning, match="its ticket was discarded"):
        broker.acquire_all_sync(keys, lease=2)
    held = broker.acquire_all_sync(keys, lease=2)
    assert time.monotonic() - started >= 2
    with pytest.warns(ResourceWarning, match="never released"):
        del held
    eventually(lambda: all(is_free(broker, name) for name in keys))
    with warnings.catch_warnings():
        warnings.simplefilter("error")
        with pytest.raises(TypeError, match="cannot be pickled"), broker.acquire_all_sync(keys) as held:
            pickle.dumps(held)


async def test_block_is_cancelled_when_any_lock_is_lost(broker: ticketing.TicketBroker, key: str) -> None:
    keys = names(key, 3)
    events: list[str] = []

    async def work(held: ticketing.Tickets) -> None:
        await asyncio.sleep(1.5 * LEASE)
        assert held.remaining() > 0 and not held.kept.is_lost()
        await broker.release(keys[1], held.tokens[keys[1]])
        try:
            await asyncio.sleep(TIMEOUT)
        except asyncio.CancelledError:
            events.append("cancelled")
            raise

    async def block() -> None:
        async with broker.hold(keys, lease=LEASE, keep=HOUR) as held:
            await work(held)

    for attempt in (block, broker.hold(keys, lease=LEASE, keep=HOUR)(work)):
        with pytest.raises(ticketing.TicketNotHeld, match="its block was cancelled") as error:
            await attempt()
        assert [name for name in keys if name in str(error.value)] == [keys[1]] == [error.value.key]
        await asyncio.to_thread(eventually, lambda: all(is_free(broker, name) for name in keys))
    assert events == ["cancelled"] * 2


def test_async_and_blocking_blocks_exclude_each_other(broker: ticketing.TicketBroker, key: str) -> None:
    keys = names(key, 2)
    inside = threading.Lock()

    def use() -> None:
        assert inside.acquire(blocking=False)
        time.sleep(0.001)
        inside.release()

    async def in_loop(requested: list[str]) -> None:
        for _ in range(20):
            async with broker.hold(requested, wait=60, keep=HOUR):
                use()

    def work(number: int) -> None:
        requested = keys if number % 2 else keys[::-1]
        if number < 2:
            asyncio.run(in_loop(requested))
            return
        for _ in range(20):
            with broker.hold(requested, wait=60, keep=HOUR):
                use()

    join(on_threads(4, work))


async def test_exception_in_a_block_releases_all_locks(broker: ticketing.TicketBroker, key: str) -> None:
    keys = names(key, 3)
    with pytest.raises(KeyError):
        async with broker.hold(keys, keep=HOUR):
            raise KeyError("mine")
    assert all(is_free(broker, name) for name in keys)

    def block() -> None:
        with broker.hold(keys):
            raise KeyError("mine")

    with pytest.raises(KeyError):
        await asyncio.to_thread(block)
    assert all(is_free(broker, name) for name in keys)
    with pytest.raises(ticketing.TicketNotHeld) as caught:
        async with broker.hold(keys) as held:
            await broker.release(keys[0], held.tokens[keys[0]])
    assert caught.value.key == keys[0]


async def test_invalid_multi_key_locks_are_rejected(broker: ticketing.TicketBroker, key: str) -> None:
    untyped: Any = broker
    for keys in ([], [key, ""]):
        with pytest.raises(ticketing.TicketInvalidInput):
            async with broker.hold(keys):
                pytest.fail("ran without the locks")
    for wrong in ([key, 1], b"ab", None, 7):
        with pytest.raises(TypeError, match="key must be a string, not"):
            async with untyped.hold(wrong):
                pytest.fail("ran without the locks")
    with pytest.raises(ticketing.TicketInvalidInput, match="invalid keep"):
        broker.hold([key, "another"], keep=-1)
    one = broker.hold([key, "another"])
    async with one:
        with pytest.raises(RuntimeError, match="in use"):
            async with one:
                pytest.fail("entered a lock object that is in use")


def test_string_is_one_key_and_other_iterables_are_several(broker: ticketing.TicketBroker, key: str) -> None:
    with broker.hold(key) as ticket:
        assert ticket.key == key
    keys = names(key, 2)

    @broker.hold(name for name in keys)
    def tokens(held: ticketing.Tickets) -> dict[str, int]:
        return held.tokens

    for _ in range(2):
        assert list(tokens()) == sorted(keys)
    with pytest.warns(ticketing.TicketWarning, match="'a', 'b'"):
        broker.hold(("a", "b"))


def test_forked_child_cannot_release_the_locks(server: Server, key: str) -> None:
    script = f"""
        import os, ticketing
        broker = ticketing.connect("{server.address}")
        with broker.acquire_all_sync(["{key}:1", "{key}:2"]) as held:
            if os.fork() == 0:
                try:
                    held.release_sync()
                except ticketing.TicketForked:
                    os._exit(7)
                os._exit(1)
            print(os.waitstatus_to_exitcode(os.wait()[1]))
        broker.close_sync()
    """
    assert stdout_of(python(script)) == "7\n"
