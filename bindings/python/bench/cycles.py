"""Measures lock cycles per second with the Python client, like `ticketing bench`.

    python cycles.py --server 127.0.0.1:5225 --form asyncio --workload contended

A cycle is a block that increments a counter. Prints one line of
JSON with the fields of `ticketing bench --json`. The block is a `hold` with a fixed lease, or what
`BENCH_CALL` selects: `hold` for the default options, or `keep` for a time limit of an hour.
"""

import argparse
import asyncio
import json
import os
import sys
import threading
import time
from typing import Any

import ticketing

WAIT, LEASE = 30, 60
IS_HOLD = os.environ.get("BENCH_CALL") == "hold"
KEEP = 3600 if os.environ.get("BENCH_CALL") == "keep" else 0

#: Every Nth cycle on a key yields between the read and the write, to expose exclusion violations.
YIELD_INTERVAL = 16


class Workload:
    """State shared by all tasks."""

    def __init__(self, keys: int, cycles: int) -> None:
        self.names = [f"bench:{os.getpid()}:{number}" for number in range(keys)]
        self.counters = [0] * keys
        self.numbers = iter(range(cycles))
        # `next` on a range iterator is atomic under the GIL, so threads can share it.
        self.take = self.numbers.__next__
        self.times_ns: list[int] = []

    def cycle_params(self, number: int) -> tuple[int, str, bool]:
        keys = len(self.names)
        key = number % keys
        return key, self.names[key], (number // keys) % YIELD_INTERVAL == 0


async def run_tasks(broker: ticketing.TicketBroker, workload: Workload, tasks: int) -> None:
    async def cycles() -> None:
        for number in workload.numbers:
            start = time.perf_counter_ns()
            key, name, pause = workload.cycle_params(number)
            async with broker.hold(name) if IS_HOLD else broker.hold(name, wait=WAIT, lease=LEASE, keep=KEEP):
                seen = workload.counters[key]
                if pause:
                    await asyncio.sleep(0)
                workload.counters[key] = seen + 1
            workload.times_ns.append(time.perf_counter_ns() - start)

    await asyncio.gather(*(cycles() for _ in range(tasks)))


def run_threads(broker: ticketing.TicketBroker, workload: Workload, threads: int) -> None:
    errors: list[BaseException] = []

    def cycles() -> None:
        try:
            for number in iter(workload.take, None):
                start = time.perf_counter_ns()
                key, name, pause = workload.cycle_params(number)
                with broker.hold(name) if IS_HOLD else broker.hold(name, wait=WAIT, lease=LEASE, keep=KEEP):
                    seen = workload.counters[key]
                    if pause:
                        time.sleep(0)
                    workload.counters[key] = seen + 1
                workload.times_ns.append(time.perf_counter_ns() - start)
        except StopIteration:
            pass
        except BaseException as error:
            errors.append(error)

    started = [threading.Thread(target=cycles) for _ in range(threads)]
    for thread in started:
        thread.start()
    for thread in started:
        thread.join()
    if errors:
        raise errors[0]


def measure(arguments: argparse.Namespace) -> dict[str, Any]:
    tasks = arguments.tasks
    keys = 32 if arguments.workload == "contended" else tasks
    workload = Workload(keys, arguments.cycles)
    broker = ticketing.TicketBroker(arguments.server.split(","), secret=os.environ.get("TICKETING_CLIENT_SECRET"))
    broker.wait_ready_sync()
    start = time.perf_counter()
    if arguments.form == "threads":
        run_threads(broker, workload, tasks)
    elif arguments.form == "uvloop":
        import uvloop

        uvloop.run(run_tasks(broker, workload, tasks))
    else:
        asyncio.run(run_tasks(broker, workload, tasks))
    secs = time.perf_counter() - start
    broker.close_sync()

    times = sorted(workload.times_ns)
    done = len(times)

    def micros(quantile: float) -> float:
        return round(times[min(int(done * quantile), done - 1)] / 1000, 1)

    return {
        "client": f"python-{arguments.form}",
        "workload": arguments.workload,
        "tasks": tasks,
        "keys": keys,
        "cycles": done,
        "secs": secs,
        "cycles_per_sec": done / secs,
        "p50_us": micros(0.5),
        "p99_us": micros(0.99),
        "max_us": micros(1.0),
        "errors": 0,
        "error": None,
        "violations": done - sum(workload.counters),
    }


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--server", default="127.0.0.1:5225", help="addresses, separated by commas")
    parser.add_argument("--form", choices=["asyncio", "uvloop", "threads"], default="asyncio")
    parser.add_argument("--workload", choices=["contended", "own-key"], default="contended")
    parser.add_argument("--tasks", type=int, default=64)
    parser.add_argument("--cycles", type=int, default=40_000)
    report = measure(parser.parse_args())
    print(json.dumps(report))
    return 0 if report["violations"] == 0 else 1


if __name__ == "__main__":
    sys.exit(main())
