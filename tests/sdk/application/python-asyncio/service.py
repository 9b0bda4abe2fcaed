"""A FastAPI service that does elected, exclusive and limited work until SIGTERM."""

import asyncio
import os
import signal
import sys
import threading
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

import ticketing
import uvicorn
from fastapi import FastAPI
from work import report, run_test_calls, work


async def run_job(broker: ticketing.TicketBroker, key: str, limit: int) -> None:
    try:
        async with broker.hold(key, lease=10, limit=limit) as ticket:
            await work(ticket)  # calls asyncio.to_thread
    except Exception as error:
        await report(error)
        await asyncio.sleep(0.2)


async def serve(broker: ticketing.TicketBroker, key: str, limit: int) -> None:
    while True:
        # Like a request, each job has its own task and can be cancelled alone.
        await asyncio.gather(run_job(broker, key, limit), return_exceptions=True)


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    # Closing signals the running work, and waits for it for up to 25 s.
    async with ticketing.from_env(drain_timeout=25) as broker:
        await run_test_calls(broker)  # test hook; omit it in your service
        app.state.broker = broker
        broker.elector("scheduler", os.environ["SERVICE_NAME"], work).start()
        tasks = [asyncio.create_task(serve(broker, *lock)) for lock in [("stock", 1), ("exports", 3)]]
        # After a second Ctrl-C, uvicorn cancels the lifespan.
        with suppress(asyncio.CancelledError):
            yield
        for task in tasks:
            task.cancel()


def exit_soon(*_: object) -> None:
    # Python would wait forever for a hung thread.
    timer = threading.Timer(2, os._exit, [1])
    timer.daemon = True
    timer.start()
    sys.exit(0)


app = FastAPI(lifespan=lifespan)

if __name__ == "__main__":
    # uvicorn raises the signal again after its graceful shutdown.
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, exit_soon)
    uvicorn.run(app, host="127.0.0.1", port=int(os.environ["PORT"]), timeout_graceful_shutdown=2)
