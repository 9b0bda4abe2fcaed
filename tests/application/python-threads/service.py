"""A threaded service that does elected, exclusive and limited work until SIGTERM."""

import os
import signal
from concurrent.futures import CancelledError, ThreadPoolExecutor

import ticketing
from work import report, work

shutdown = ticketing.StopEvent()


def serve(broker: ticketing.TicketBroker, key: str, limit: int) -> None:
    while True:
        try:
            with broker.lock(key, wait=60, lease=10, keep=3600, limit=limit, resolve=True, stop=shutdown) as ticket:
                work(ticket)
        except CancelledError:
            return
        except Exception as error:
            report(error)
            shutdown.wait(0.2)


def main() -> None:
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, lambda *_: shutdown.set())
    servers, secret_file = os.environ["TICKETING_SERVERS"], os.environ["TICKETING_CLIENT_SECRET_FILE"]
    # Exits in reverse order: the elector and the threads finish before the client closes.
    with (
        ticketing.TicketBroker(servers, secret_file=secret_file) as broker,
        ThreadPoolExecutor() as threads,
        broker.elector("scheduler", os.environ["SERVICE_NAME"], work),
    ):
        threads.submit(serve, broker, "stock", 1)
        threads.submit(serve, broker, "exports", 3)
        shutdown.wait()


if __name__ == "__main__":
    main()
