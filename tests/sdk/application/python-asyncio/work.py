"""Runs the work of the threaded service, to which steps.py links, with `asyncio.to_thread`."""

import asyncio
import contextlib
import logging
import os
import threading

import steps
import ticketing


async def work(ticket: ticketing.Ticket) -> None:
    task, ended = asyncio.current_task(), threading.Event()
    assert task is not None
    try:
        await asyncio.to_thread(steps.run_steps, ticket, ended, lambda: task.get_loop().call_soon_threadsafe(task.cancel))
    except asyncio.CancelledError:
        if ticket.loss_only.is_lost():
            # Swallows the cancellation, as `asyncio.wait_for` can. The client must repeat it.
            await asyncio.Event().wait()
        raise
    finally:
        ended.set()


async def report(error: Exception) -> None:
    await asyncio.to_thread(steps.report, error)


async def ask(request: str) -> str:
    host, port = os.environ["STORE_ADDRESS"].split(":")
    reader, writer = await asyncio.open_connection(host, int(port))
    with contextlib.closing(writer):
        writer.write(f"{request}\n".encode())
        if not (reply := await reader.readline()):
            raise ConnectionError("the store closed the connection")
        return reply.decode().strip()


async def block(call_id: str, ticket: ticketing.Ticket) -> None:
    # `hold` must fail after a loss even if its block returns normally.
    with contextlib.suppress(asyncio.CancelledError):
        await ask(f"work {call_id} {ticket.token}")


async def make_call(broker: ticketing.TicketBroker, verb: str, call_id: str, key: str) -> str:
    if verb == "hold":
        async with broker.hold(key) as ticket:
            await block(call_id, ticket)
        return "ok"
    async with broker.try_hold(key, hold_at_least=60) as attempt:
        if attempt.skipped:
            return "skipped"
        await block(call_id, attempt.ticket)
    return "ok"


async def make_calls(broker: ticketing.TicketBroker) -> None:
    while True:
        verb, call_id, key = (await ask(f"next {steps.NAME}")).split(" ")
        try:
            outcome = await make_call(broker, verb, call_id, key)
        except ticketing.TicketError as error:
            outcome = f"{error.kind} {error!r}"
        await ask(f"outcome {call_id} {outcome}")


async def run_test_calls(broker: ticketing.TicketBroker) -> None:
    """If HOLDER is set, makes the calls that the store assigns, and never returns."""
    if "HOLDER" in os.environ:
        logging.basicConfig(format="%(asctime)s %(message)s")
        await asyncio.gather(*(make_calls(broker) for _ in range(3)))
