"""The manual's daily and batch recipes never report an unfinished job as done."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterator

import pytest
from deployment import PAGE, environment
from support import ROOT, TIMEOUT, Server, block

#: Both programs call the recipe twice. The first call gets the fault in their argument, and its work returns normally.
PYTHON = """
import sys
import ticketing

def interrupted(ticket, date):
    if fault == "loss":
        broker.release_sync(ticket.key, ticket.token)
    elif fault == "stop":
        stop.set()
    else:
        return print("ran")
    assert ticket.wait_for_stop_sync(60)
    print("interrupted")

fault, stop = sys.argv[1], ticketing.StopEvent()
with ticketing.from_env() as broker:
    broker.wait_ready_sync(60)
    date = {"no-date": None, "empty-date": ""}.get(fault, "monday")
    try:
        once_a_day(broker, "invoices", date, interrupted, stop)
    except Exception:
        print("failed")
    once_a_day(broker, "invoices", "monday", lambda ticket, date: print("finished"))
"""
JAVASCRIPT = """
import { once } from 'node:events';
import { fromEnv } from 'ticketing';

async function interrupted(ticket) {
  const aborted = once(ticket.signal, 'abort');
  if (fault === 'loss') await broker.release(ticket.key, ticket.token);
  else if (fault === 'stop') ticket.stepDown();
  else return console.log('ran');
  // Auto-renewal does not keep the process alive.
  const timer = setTimeout(() => {}, 60_000);
  await aborted;
  clearTimeout(timer);
  console.log('interrupted');
}

const fault = process.argv[1];
const broker = fromEnv();
await broker.waitReady(60);
const date = fault === 'no-date' ? undefined : fault === 'empty-date' ? '' : 'monday';
await onceADay(broker, 'invoices', date, interrupted).catch(() => console.log('failed'));
await onceADay(broker, 'invoices', 'monday', () => console.log('finished'));
await broker.close();
"""
PROGRAMS = {"python": ([sys.executable, "-c"], PYTHON), "js": (["node", "--input-type=module", "-e"], JAVASCRIPT)}

#: Interrupts the batch recipe in its second batch.
BATCH_FAULT = """
import sys
import threading
from ticketing import fencing

def interrupting_guard(db, ticket, guard=fencing.guard):
    guard(db, ticket)
    if batch == 1:
        if sys.argv[1] == "loss":
            broker.release_sync(ticket.key, ticket.token)
        else:
            threading.Thread(target=broker.close_sync).start()
        assert ticket.wait_for_stop_sync(60)

fencing.guard = interrupting_guard
"""


@pytest.fixture
def env() -> Iterator[dict[str, str]]:
    server = Server()
    yield environment(server.address)
    server.stop()


@pytest.mark.parametrize("language", PROGRAMS)
@pytest.mark.parametrize(
    ("fault", "expected"),
    [
        ("none", "ran"),
        ("no-date", "failed finished"),
        ("empty-date", "failed finished"),
        ("stop", "interrupted failed finished"),
        ("loss", "interrupted failed finished"),
    ],
)
def test_only_an_uninterrupted_run_with_a_date_is_marked(env: dict[str, str], language: str, fault: str, expected: str) -> None:
    interpreter, calls = PROGRAMS[language]
    command = [*interpreter, block(PAGE, language, "(broker, job, date, work") + calls, fault]
    output = subprocess.check_output(command, cwd=ROOT / "tests/sdk/frameworks/node", env=env, text=True, timeout=2 * TIMEOUT)
    assert output.split() == expected.split()


@pytest.mark.parametrize("fault", ["stop", "loss"])
def test_interrupted_batch_job_fails(env: dict[str, str], fault: str) -> None:
    command = [sys.executable, "-c", BATCH_FAULT + block(PAGE, "python", '"backfill"'), fault]
    done = subprocess.run(command, env=env, capture_output=True, text=True, timeout=2 * TIMEOUT)
    assert done.stdout.splitlines() == ["write batch 0", "write batch 1"]
    assert done.returncode == 1 and "stopped before batch 2" in done.stderr, done.stderr
