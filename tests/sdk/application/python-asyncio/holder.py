"""Runs the `hold` calls that the test's store assigns, in three tasks."""

import asyncio
import contextlib
import logging
import os

import ticketing


async def ask(request: str) -> str:
    host, port = os.environ["STORE_ADDRESS"].split(":")
    reader, writer = await asyncio.open_connection(host, int(port))
    with contextlib.closing(writer):
        writer.write(f"{request}\n".encode())
        if not (reply := await reader.readline()):
            raise ConnectionError("the store closed the connection")
        return reply.decode().strip()


async def work(call_id: str, ticket: ticketing.Ticket) -> None:
    # `hold` must fail after a loss even if its block returns normally.
    with contextlib.suppress(asyncio.CancelledError):
        await ask(f"work {call_id} {ticket.token}")


async def run(broker: ticketing.TicketBroker, verb: str, call_id: str, key: str) -> str:
    if verb == "hold":
        async with broker.hold(key) as ticket:
            await work(call_id, ticket)
        return "ok"
    async with broker.try_hold(key, hold_at_least=60) as attempt:
        if attempt.skipped:
            return "skipped"
        await work(call_id, attempt.ticket)
    return "ok"


async def serve(broker: ticketing.TicketBroker) -> None:
    while True:
        verb, call_id, key = (await ask(f"next {os.environ['SERVICE_NAME']}")).split(" ")
        try:
            outcome = await run(broker, verb, call_id, key)
        except ticketing.TicketError as error:
            outcome = f"{error.kind} {error!r}"
        await ask(f"outcome {call_id} {outcome}")


async def main() -> None:
    async with ticketing.from_env() as broker:
        await asyncio.gather(*(serve(broker) for _ in range(3)))


if __name__ == "__main__":
    logging.basicConfig(format="%(asctime)s %(message)s")
    asyncio.run(main())
