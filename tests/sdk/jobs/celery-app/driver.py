"""Runs examples/jobs/tasks.py as a worker, or as a producer that reads the commands of README.md."""

import contextlib
import sys
from typing import Any
from unittest import mock

import tasks
import ticketing
from celery import beat, signals
from work import record, stop_events


def work() -> None:
    def report(task_id: str, state: str, **_: object) -> None:
        if state in ("SUCCESS", "RETRY"):
            record("completed" if state == "SUCCESS" else "retried", id=task_id)

    def stoppable_hold(broker: ticketing.TicketBroker, key: str, **options: Any) -> Any:
        options["stop"] = stop_events[key] = ticketing.StopEvent()
        return hold(broker, key, **options)

    hold = ticketing.TicketBroker.hold
    mock.patch.object(ticketing.TicketBroker, "hold", stoppable_hold).start()
    signals.task_postrun.connect(report, weak=False)
    signals.worker_ready.connect(lambda **_: record("ready"), weak=False)
    if "--recover" in sys.argv:
        tasks.app.conf.broker_transport_options = {"visibility_timeout": 1}
    if "--time-limit" in sys.argv:
        tasks.app.conf.task_time_limit = 5
    tasks.app.worker_main(["worker", "--concurrency=6", "--loglevel=INFO", "--without-mingle", "--without-gossip"])


def produce() -> None:
    signals.after_task_publish.connect(lambda headers, **_: record("sent", id=headers["id"]), weak=False)
    withheld = mock.Mock()
    faults: dict[str, Any] = {
        "change": contextlib.nullcontext(),
        "withhold": mock.patch.object(tasks, "reindex", withheld),
        "failed-send": mock.patch.object(tasks, "reindex", mock.Mock(delay=mock.Mock(side_effect=BrokenPipeError))),
        "unanswered": mock.patch.object(ticketing.TicketBroker, "try_hold", side_effect=ticketing.TicketBusy("no leader")),
    }
    tasks.broker.wait_ready_sync(60)
    for command, argument in map(str.split, sys.stdin):
        if command == "fire":
            tasks.send_invoices.delay(argument)
        elif command == "beat":
            with contextlib.closing(beat.PersistentScheduler(tasks.app, schedule_filename="schedule")) as scheduler:
                scheduler.apply_async(scheduler.schedule[argument])
        elif command == "deliver":
            tasks.reindex.delay(*withheld.delay.call_args.args)
        else:
            with faults[command], contextlib.suppress(BrokenPipeError):
                tasks.shop_changed(argument)
        record("produced")


{"worker": work, "producer": produce}[sys.argv[1]]()
