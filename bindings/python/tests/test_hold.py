"""What the Python layer adds to `hold`, `try_hold` and `from_env`. The conformance scenarios cover the rest."""

import asyncio
import contextlib
import logging
import os
import threading
import time
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any, assert_type

import pytest
import ticketing
from holders import no_automatic_collection
from support import TIMEOUT, Proxy, Server, eventually, is_free, join, on_threads, python, stdout_of
from test_asyncio import eventually_async
from ticketing import SKIPPED, Ticket, TicketBroker, TicketNotHeld, Tickets, _workers
from ticketing._loop import loop_mailbox

#: The ways in which a block can end. Only the first makes its exit release the lock.
ENDINGS = ["return", "early release", "inner block"]


def expect(is_lost: bool) -> contextlib.AbstractContextManager[Any]:
    return pytest.raises(TicketNotHeld, check=lambda it: it.loss_reason == "not_held") if is_lost else contextlib.nullcontext()


@pytest.mark.parametrize("is_lost", [False, True])
@pytest.mark.parametrize("ending", ENDINGS)
def test_block_fails_only_after_a_loss(broker: TicketBroker, key: str, ending: str, is_lost: bool) -> None:
    with contextlib.ExitStack() as later:
        with expect(is_lost), broker.hold(key) as ticket:
            if is_lost:
                broker.release_sync(key, ticket.token)
            if ending == "early release":
                with contextlib.suppress(TicketNotHeld):
                    ticket.release_sync()
            elif ending == "inner block":
                later.enter_context(contextlib.suppress(TicketNotHeld))
                later.enter_context(ticket)
    assert is_free(broker, key)


@pytest.mark.parametrize("is_lost", [False, True])
@pytest.mark.parametrize("ending", [*ENDINGS, "abandoned job"])
async def test_async_block_fails_only_after_a_loss(broker: TicketBroker, key: str, ending: str, is_lost: bool) -> None:
    async with contextlib.AsyncExitStack() as later:
        with expect(is_lost):
            async with broker.hold(key) as ticket:
                if is_lost:
                    await broker.release(key, ticket.token)
                if ending == "early release":
                    with contextlib.suppress(TicketNotHeld):
                        await ticket.release()
                elif ending == "inner block":
                    later.enter_context(contextlib.suppress(TicketNotHeld))
                    await later.enter_async_context(ticket)
                elif ending == "abandoned job":
                    barrier = threading.Barrier(2, timeout=TIMEOUT)
                    job = asyncio.get_running_loop().run_in_executor(None, lambda: (barrier.wait(), barrier.wait()))
                    barrier.wait()
                    job.cancel()
                    later.callback(barrier.wait)
    eventually(lambda: is_free(broker, key))


@pytest.mark.parametrize("is_lost", [False, True])
@pytest.mark.parametrize("is_async", [False, True])
async def test_block_waits_for_a_pending_release(broker: TicketBroker, key: str, is_async: bool, is_lost: bool) -> None:
    loop = asyncio.get_running_loop()

    async def start_release(ticket: Ticket) -> None:
        if is_lost:
            await broker.release(key, ticket.token)
        releases.append(asyncio.create_task(ticket.release()))
        await asyncio.sleep(0)

    def on_thread() -> None:
        with broker.hold(key) as ticket:
            asyncio.run_coroutine_threadsafe(start_release(ticket), loop).result()

    releases: list[asyncio.Task[None]] = []
    with expect(is_lost):
        if is_async:
            async with broker.hold(key) as ticket:
                await start_release(ticket)
        else:
            await asyncio.to_thread(on_thread)
    with expect(is_lost):
        await releases[0]


@pytest.mark.parametrize("keys", ["a", ["a", "b"]])
def test_detach_is_rejected(broker: TicketBroker, keys: Any) -> None:
    with broker.hold(keys) as ticket:
        with pytest.raises(ticketing.TicketInvalidInput, match="cannot detach"):
            ticket.detach()
        assert not is_free(broker, "a")
    assert is_free(broker, "a")


async def test_grant_that_waited_for_the_loop_is_renewed_first(broker: TicketBroker) -> None:
    async def hold(key: str, stop: ticketing.StopEvent | None) -> float:
        async with broker.hold(key, lease=10, stop=stop) as ticket:
            return ticket.remaining()

    await broker.wait_ready(TIMEOUT)
    holds = asyncio.gather(hold("a", None), hold("b", ticketing.StopEvent()))
    await asyncio.sleep(0)
    # The notice is 2 s, and less than twice that is left afterwards.
    time.sleep(6.1)
    assert min(await holds) > 4


@pytest.mark.parametrize("stops_first", [False, True])
async def test_loss_in_a_generator_that_outlives_its_task_is_logged(
    broker: TicketBroker, key: str, caplog: pytest.LogCaptureFixture, stops_first: bool
) -> None:
    async def rows() -> AsyncIterator[Ticket]:
        async with broker.hold(key) as ticket:
            yield ticket

    generator = rows()
    ticket = await asyncio.ensure_future(anext(generator))
    if stops_first:
        ticket._handle.request_stop()
        await broker.status(key)
    assert "cannot be cancelled" not in caplog.text
    await broker.release(key, ticket.token)
    with pytest.raises(TicketNotHeld):
        await ticket.renew(30)
    await eventually_async(lambda: "cannot be cancelled" in caplog.text)
    with pytest.raises(TicketNotHeld):
        await anext(generator)
    assert not loop_mailbox(asyncio.get_running_loop()).pending


async def test_decorated_functions_fail_after_a_loss(broker: TicketBroker, key: str) -> None:
    def lose(ticket: Ticket) -> None:
        broker.release_sync(key, ticket.token)

    async def lose_async(ticket: Ticket) -> None:
        lose(ticket)

    decorators: list[Any] = [broker.hold(key), broker.try_hold(key)]
    for decorator in decorators:
        with pytest.raises(TicketNotHeld):
            await asyncio.to_thread(decorator(lose))
        with pytest.raises(TicketNotHeld):
            await decorator(lose_async)()


@pytest.mark.parametrize("keep", [None, 60])
async def test_loss_cancels_the_block(server: Server, broker: TicketBroker, keep: int | None) -> None:
    with pytest.raises(TicketNotHeld, match="cancelled") as caught:
        async with broker.hold(["a", "b"], keep=keep) as both:
            assert_type(both, Tickets)
            server.force_release("b", both.tokens["b"])
            await asyncio.sleep(TIMEOUT)
    assert caught.value.loss_reason == "revoked"


async def test_close_cancels_the_block(broker: TicketBroker, key: str) -> None:
    with pytest.raises(TicketNotHeld) as caught:
        async with broker.hold(key):
            closing = asyncio.create_task(broker.close())
            await asyncio.sleep(TIMEOUT)
    await closing
    assert caught.value.loss_reason == "closed"


async def test_exception_of_the_block_takes_precedence(broker: TicketBroker, key: str) -> None:
    with pytest.raises(KeyError):
        async with broker.hold(key) as ticket:
            await broker.release(key, ticket.token)
            raise KeyError


async def test_short_block_leaves_nothing_pending(broker: TicketBroker, key: str) -> None:
    async with broker.hold(key) as ticket:
        assert_type(ticket, Ticket)
    assert not loop_mailbox(asyncio.get_running_loop()).pending


async def test_blocked_loop_does_not_cost_a_lease_for_each_waiter(server: Server, broker: TicketBroker, key: str) -> None:
    async def buy(lease: int) -> None:
        async with broker.hold(key, wait=250, lease=lease):
            pass

    first = await broker.acquire(key)
    expired, *others = [asyncio.create_task(buy(lease)) for lease in (6, 250, 250)]
    await eventually_async(lambda: server.waiting() == 3)
    first.release_sync()
    broker.acquire_sync(key, wait=TIMEOUT).release_sync()
    await asyncio.gather(*others)
    with pytest.raises(ticketing.TicketInsufficientLease):
        await expired


@pytest.mark.parametrize("collections_in_use", [1, 3])
@pytest.mark.parametrize("is_cancelled", [False, True])
async def test_generator_that_outlives_its_task_holds_the_lock_until_it_is_unreachable(
    broker: TicketBroker, key: str, monkeypatch: pytest.MonkeyPatch, is_cancelled: bool, collections_in_use: int
) -> None:
    async def stream() -> AsyncIterator[None]:
        async with broker.hold(key) as ticket:
            try:
                yield
            finally:
                remaining_at_cleanup.append(ticket.remaining())

    async def respond() -> None:
        cycle: list[Any] = [stream()]
        cycle.append(cycle)
        reachable.append(cycle)
        await anext(cycle[0])
        if is_cancelled:
            raise asyncio.CancelledError

    reachable: list[object] = []
    remaining_at_cleanup: list[float] = []
    monkeypatch.setattr(_workers, "COLLECTION_DELAYS_SECS", (0, 0.2))
    monkeypatch.setattr(_workers, "COLLECTION_INTERVAL_SECS", 0.1)
    with no_automatic_collection():
        before = _workers._collections
        await asyncio.wait([asyncio.create_task(respond())])
        deadline = time.monotonic() + TIMEOUT
        while _workers._collections < before + collections_in_use:
            assert time.monotonic() < deadline
            await asyncio.sleep(0)
        assert not is_free(broker, key)
        reachable.clear()
        await (await broker.acquire(key, wait=TIMEOUT)).release()
    assert remaining_at_cleanup[0] > 0


@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize("step", [(Ticket, "__init__"), (ticketing.StopEvent, "_add_block")], ids=["first", "last"])
def test_interrupted_start_undoes_the_acquire(
    broker: TicketBroker, key: str, monkeypatch: pytest.MonkeyPatch, step: tuple[type, str], is_async: bool
) -> None:
    def interrupt(*_: object) -> None:
        raise InterruptedError

    async def block() -> None:
        async with hold:
            pass

    def run() -> None:
        if is_async:
            asyncio.run(block())
        else:
            with hold:
                pass

    hold = broker.hold(key, hold_at_least=200, stop=ticketing.StopEvent())
    # The traceback keeps the handle alive.
    with monkeypatch.context() as patch, pytest.raises(InterruptedError) as _retained:
        patch.setattr(*step, interrupt)
        run()
    eventually(lambda: is_free(broker, key))
    run()


def test_block_does_not_succeed_in_a_forked_child(server: Server) -> None:
    script = """
        import os, ticketing
        with ticketing.from_env() as broker:
            try:
                with broker.hold("key"):
                    if os.fork():
                        os.wait()
            except ticketing.TicketForked:
                print("child failed", flush=True)
                os._exit(0)
            print("succeeded")
    """
    done = python(script, TICKETING_SERVERS=server.address)
    assert stdout_of(done) == "child failed\nsucceeded\n"


def test_unconfirmed_release_is_shown_without_a_log_handler(
    server: Server, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(logging.getLogger("ticketing"), "propagate", False)
    monkeypatch.setattr(logging, "lastResort", caplog.handler)

    def cut_after_the_release(_: int) -> None:
        eventually(lambda: not server.held())
        proxy.cut()

    with contextlib.closing(Proxy(server)) as proxy, TicketBroker(proxy.address) as broker:
        with broker.hold("key", lease=250):
            proxy.drops_responses = True
            cut = on_threads(1, cut_after_the_release)
        join(cut)
        eventually(lambda: "end of a hold is unconfirmed" in caplog.text)


@pytest.fixture
def environ(monkeypatch: pytest.MonkeyPatch) -> dict[str, str]:
    """Replaces `os.environ` only, so that the variables never reach the C environment."""
    variables: dict[str, str] = {}
    monkeypatch.setattr(os, "environ", variables)
    return variables


def test_from_env_reads_the_variables_and_takes_the_other_settings(
    tmp_path: Path, request: pytest.FixtureRequest, environ: dict[str, str]
) -> None:
    secret = tmp_path / "secret"
    secret.write_text("a secret that only this test knows")
    server = Server("--client-secret-file", str(secret))
    request.addfinalizer(server.stop)
    environ.update(TICKETING_SERVERS=server.address, TICKETING_CLIENT_SECRET_FILE=str(secret))
    with ticketing.from_env(drain_timeout=0) as broker:
        assert server.address in repr(broker)
        with pytest.raises(TicketNotHeld), broker.hold("key"):
            broker.close_sync()
    with pytest.raises(ticketing.TicketInvalidInput, match="max_pending"):
        ticketing.from_env(max_pending=-1)


@pytest.mark.parametrize("variables", [{}, {"TICKETING_SERVERS": "\udcff"}])
def test_from_env_names_an_invalid_variable(environ: dict[str, str], variables: dict[str, str]) -> None:
    environ.update(variables)
    with pytest.raises(ticketing.TicketInvalidInput, match="TICKETING_SERVERS"):
        ticketing.from_env()


async def test_try_hold_takes_all_keys_or_none(broker: TicketBroker) -> None:
    @broker.try_hold(key for key in ("b", "a"))
    def job(tickets: Tickets) -> list[str]:
        return list(tickets.tokens)

    async with broker.hold("b"), broker.try_hold(["a", "b"]) as attempt:
        assert attempt.skipped and await asyncio.to_thread(job) is SKIPPED
        with pytest.raises(TicketNotHeld, match="locks 'a', 'b' was not acquired"):
            _ = attempt.ticket
        eventually(lambda: is_free(broker, "a"))
    async with broker.try_hold(["a", "b"]) as attempt:
        assert list(assert_type(attempt.ticket, Tickets).tokens) == ["a", "b"]
    assert await asyncio.to_thread(job) == ["a", "b"]
    with pytest.raises(ticketing.TicketInvalidInput, match="key_for"):
        broker.try_hold(["a", "b c"])
