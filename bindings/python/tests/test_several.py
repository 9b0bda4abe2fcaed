"""Several locks at once: all or none, in whatever order they are named."""

from __future__ import annotations

import asyncio
import copy
import pickle
import random
import threading
import time
import warnings
from typing import Any

import pytest
import ticketing
from support import PATIENCE, Server, eventually, is_free, join, on_threads, python, said

#: The most that one call takes.
MOST = 32
#: For locks that are kept: a short lease is lost soon. With this one a renewal may be nearly a second late.
LEASE = 2
HOUR = 3600


def names(key: str, count: int) -> list[str]:
    """Keys of the test's own, and not in their order."""
    return [f"{key}:{number:02}" for number in reversed(range(count))]


async def test_each_has_a_token_and_all_end_together(
    broker: ticketing.TicketBroker, server: Server, key: str
) -> None:
    keys = names(key, MOST)
    async with await broker.acquire_all(keys, wait=5, lease=60) as held:
        assert list(held.tokens) == sorted(keys)
        assert sorted(held.tokens.values()) == list(held.tokens.values())
        assert 50 < held.remaining() < 60 and held.domain
        assert not any(is_free(broker, name) for name in keys[:3])
        await held.renew(120)
        assert held.remaining() > 110
    assert all(is_free(broker, name) for name in keys)
    with pytest.raises(ticketing.TicketNotHeld, match="released or detached before"):
        await held.release()


def test_a_keeper_and_plain_data(broker: ticketing.TicketBroker, key: str) -> None:
    one, two = sorted(names(key, 2))
    held = broker.acquire_all_sync((name for name in (two, one)), lease=LEASE)
    kept = held.keep(60)
    time.sleep(1.5 * LEASE)
    assert held.kept is kept and not kept.is_lost() and held.remaining() > 0
    grants = held.detach()
    assert [(grant.key, grant.token) for grant in grants] == list(held.tokens.items())
    assert kept.lost_sync() is False
    for grant in grants:
        broker.release_sync(grant.key, grant.token)


async def test_none_is_held_where_one_is_not_to_be_had(broker: ticketing.TicketBroker, key: str) -> None:
    keys = sorted(names(key, 3))
    async with broker.lock(keys[-1]):
        with pytest.raises(ticketing.TicketTimeout) as told:
            await broker.acquire_all(keys, wait=0)
        assert told.value.key == keys[-1]
        task = asyncio.create_task(broker.acquire_all(keys, wait=60))
        while is_free(broker, keys[1]):
            await asyncio.sleep(0.01)
        task.cancel()
        with pytest.raises(asyncio.CancelledError):
            await task
        await asyncio.to_thread(eventually, lambda: is_free(broker, keys[0]) and is_free(broker, keys[1]))


def test_those_who_name_them_in_another_order_do_not_block_each_other(
    broker: ticketing.TicketBroker, key: str
) -> None:
    keys = names(key, 4)
    inside = []

    def work(number: int) -> None:
        chance = random.Random(number)
        for _ in range(20):
            wanted = chance.sample(keys, 3)
            with broker.acquire_all_sync(wanted, wait=60):
                inside.append(wanted)
                # Any two of them have two keys in common.
                assert len(inside) == 1
                inside.pop()

    join(on_threads(8, work))


def test_a_release_tells_of_each_that_was_not_held(broker: ticketing.TicketBroker, key: str) -> None:
    keys = sorted(names(key, 3))
    held = broker.acquire_all_sync(keys)
    for name in keys[1:]:
        broker.release_sync(name, held.tokens[name])
    with pytest.raises(ticketing.TicketNotHeld) as told:
        held.release_sync()
    errors = (told.value, *told.value.others)
    assert [(error.key, error.token) for error in errors] == list(held.tokens.items())[1:]
    assert all(isinstance(error, ticketing.TicketNotHeld) for error in errors)
    for other in (pickle.loads(pickle.dumps(told.value)), copy.copy(told.value)):
        assert [error.key for error in other.others] == keys[2:]
    assert is_free(broker, keys[0])


async def test_what_is_refused(broker: ticketing.TicketBroker, server: Server, key: str) -> None:
    anything: Any = broker
    for keys, message in [
        ([], "0"),
        ([key], "1"),
        (names(key, MOST + 1), "33"),
        ([key, "another", key], "twice"),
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
            anything.acquire_all_sync(wrong)
    assert is_free(broker, key)


async def test_a_task_that_kept_them_for_too_long(broker: ticketing.TicketBroker, key: str) -> None:
    task = asyncio.create_task(broker.acquire_all(names(key, 2), lease=1))
    while not task.done():
        await asyncio.sleep(0.01)
    time.sleep(1.1)
    held = await task
    with pytest.raises(ticketing.TicketInsufficientLease):
        assert held.tokens
    with pytest.raises(ticketing.TicketInsufficientLease), held:
        pytest.fail("it runs without the locks")


def test_what_nobody_keeps_is_given_back(broker: ticketing.TicketBroker, key: str) -> None:
    keys = names(key, 2)
    with pytest.warns(ticketing.TicketWarning, match="nothing keeps its ticket"):
        broker.acquire_all_sync(keys)
    held = broker.acquire_all_sync(keys, wait=5)
    with pytest.warns(ResourceWarning, match="never released"):
        del held
    eventually(lambda: all(is_free(broker, name) for name in keys))
    with warnings.catch_warnings():
        warnings.simplefilter("error")
        with pytest.raises(TypeError, match="cannot be pickled"), broker.acquire_all_sync(keys) as held:
            pickle.dumps(held)


async def test_a_block_ends_with_the_first_that_is_lost(broker: ticketing.TicketBroker, key: str) -> None:
    keys = names(key, 3)
    told: list[str] = []

    async def work(held: ticketing.Tickets) -> None:
        await asyncio.sleep(1.5 * LEASE)
        assert held.remaining() > 0 and not held.kept.is_lost()
        await broker.release(keys[1], held.tokens[keys[1]])
        try:
            await asyncio.sleep(PATIENCE)
        except asyncio.CancelledError:
            told.append("cancelled")
            raise

    async def block() -> None:
        async with broker.lock(keys, lease=LEASE, keep=HOUR) as held:
            await work(held)

    for attempt in (block, broker.lock(keys, lease=LEASE, keep=HOUR)(work)):
        with pytest.raises(ticketing.TicketNotHeld, match="its block was cancelled") as error:
            await attempt()
        assert all(repr(name) in str(error.value) for name in keys)
        await asyncio.to_thread(eventually, lambda: all(is_free(broker, name) for name in keys))
    assert told == ["cancelled"] * 2


def test_a_thread_can_ask_for_the_first_that_is_lost(broker: ticketing.TicketBroker, key: str) -> None:
    keys = names(key, 2)

    @broker.lock(keys, lease=LEASE, keep=HOUR)
    def work(held: ticketing.Tickets) -> bool:
        return held.kept.lost_sync(1.5 * LEASE) or held.remaining() == 0

    assert not work()
    with broker.lock(keys, lease=LEASE, keep=HOUR) as held:
        broker.release_sync(keys[0], held.tokens[keys[0]])
        eventually(held.kept.is_lost)
    assert all(is_free(broker, name) for name in keys)


def test_blocks_of_loops_and_threads_exclude_each_other(broker: ticketing.TicketBroker, key: str) -> None:
    keys = names(key, 2)
    inside = threading.Lock()

    def use() -> None:
        assert inside.acquire(blocking=False)
        time.sleep(0.001)
        inside.release()

    async def in_loop(wanted: list[str]) -> None:
        for _ in range(20):
            async with broker.lock(wanted, wait=60, keep=HOUR):
                use()

    def work(number: int) -> None:
        wanted = keys if number % 2 else keys[::-1]
        if number < 2:
            asyncio.run(in_loop(wanted))
            return
        for _ in range(20):
            with broker.lock(wanted, wait=60, keep=HOUR):
                use()

    join(on_threads(4, work))


async def test_a_block_that_raises_gives_all_back(broker: ticketing.TicketBroker, key: str) -> None:
    keys = names(key, 3)
    with pytest.raises(KeyError):
        async with broker.lock(keys, keep=HOUR):
            raise KeyError("mine")
    assert all(is_free(broker, name) for name in keys)

    def block() -> None:
        with broker.lock(keys):
            raise KeyError("mine")

    with pytest.raises(KeyError):
        await asyncio.to_thread(block)
    assert all(is_free(broker, name) for name in keys)
    with pytest.raises(ticketing.TicketNotHeld) as told:
        async with broker.lock(keys, raise_on_release_error=True) as held:
            await broker.release(keys[0], held.tokens[keys[0]])
    assert told.value.key == keys[0]


async def test_what_a_block_of_several_refuses(broker: ticketing.TicketBroker, key: str) -> None:
    anything: Any = broker
    for keys in ([], [key], names(key, MOST + 1), [key, "another", key], [key, ""]):
        with pytest.raises(ticketing.TicketInvalidInput):
            async with broker.lock(keys):
                pytest.fail("it runs without the locks")
    for wrong in ([key, 1], b"ab", None, 7):
        with pytest.raises(TypeError, match="not an instance of 'str'"):
            async with anything.lock(wrong):
                pytest.fail("it runs without the locks")
    with pytest.raises(ticketing.TicketInvalidInput, match="keep is"):
        broker.lock([key, "another"], keep=-1)
    one = broker.lock([key, "another"])
    async with one:
        with pytest.raises(RuntimeError, match="in use"):
            async with one:
                pytest.fail("it is shared")


def test_one_text_is_one_key_and_any_iterable_several(broker: ticketing.TicketBroker, key: str) -> None:
    with broker.lock(key) as ticket:
        assert ticket.key == key
    keys = names(key, 2)

    @broker.lock(name for name in keys)
    def tokens(held: ticketing.Tickets) -> dict[str, int]:
        return held.tokens

    for _ in range(2):
        assert list(tokens()) == sorted(keys)
    with pytest.warns(ticketing.TicketWarning, match=r"was never taken: write `with broker.lock\(\['a', 'b'\]\):`"):
        broker.lock(("a", "b"))


def test_in_a_fork_they_are_the_parents(server: Server, key: str) -> None:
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
    assert said(python(script)) == "7\n"
