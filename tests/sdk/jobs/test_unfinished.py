"""No recipe in Python or JavaScript reports unfinished work as a success."""

import subprocess
import sys
from collections.abc import Iterator

import pytest
from deployment import environment, example
from support import ROOT, TIMEOUT, Server, block

#: `work` gets the fault in the program's last argument. It returns normally after a stop request or a loss.
PYTHON_WORK = """
import sys
import threading
import ticketing

fault, stop = sys.argv[-1], ticketing.StopEvent()

def work(ticket, item=None):
    if fault == "none" or item == 0:  # the batch job's first batch
        return print("finished")
    if fault == "loss":
        broker.release_sync(ticket.key, ticket.token)
    elif fault == "close":
        threading.Thread(target=broker.close_sync).start()
    elif fault == "stop":
        stop.set()
    assert fault == "error" or ticket.wait_for_stop_sync(60)
    print("interrupted")
    if fault == "error":
        raise RuntimeError("the work failed")
"""
JAVASCRIPT_WORK = """
import { once } from 'node:events';
import { fromEnv } from 'ticketing';

let broker;
let fault = process.argv.at(-1);

async function work(ticket) {
  if (fault === 'none') return console.log('finished');
  if (fault === 'error') {
    console.log('interrupted');
    throw new Error('the work failed');
  }
  const aborted = once(ticket.signal, 'abort');
  if (fault === 'loss') await broker.release(ticket.key, ticket.token);
  else if (fault === 'close') broker.close();
  else ticket.stepDown();
  // Auto-renewal does not keep the process alive.
  const timer = setTimeout(() => {}, 60_000);
  await aborted;
  clearTimeout(timer);
  console.log('interrupted');
}
"""

#: Both programs attempt a job with the fault, and then repeat it without one, as a queue would.
PYTHON_ATTEMPTS = """
for fault in fault, "none":
    stop = ticketing.StopEvent()
    with ticketing.from_env() as broker:
        broker.wait_ready_sync(60)
        try:
            CALL
            print("succeeded")
        except Exception:
            print("failed")
"""
JAVASCRIPT_ATTEMPTS = """
for (fault of [fault, 'none']) {
  broker = fromEnv();
  await broker.waitReady(60);
  await CALL.then(() => console.log('succeeded'), () => console.log('failed'));
  await broker.close();
}
"""
LANGUAGES = {
    "python": ([sys.executable, "-c"], PYTHON_WORK, PYTHON_ATTEMPTS),
    "js": (["node", "--input-type=module", "-e"], JAVASCRIPT_WORK, JAVASCRIPT_ATTEMPTS),
}

#: The recipes that are functions. A queued job's token is stale here, as it is in every retry.
CALLS = {
    "daily-python": ("python", "once_a_day(broker, 'invoices', 'monday', work, stop)"),
    "daily-js": ("js", "onceADay(broker, 'invoices', 'monday', work)"),
    "queued-python": ("python", "run_queued(broker, 'reindex', '1', work, stop)"),
    "queued-js": ("js", "runQueued(broker, 'reindex', '1', work)"),
    "queued-without-token-python": ("python", "run_queued(broker, 'reindex', None, work, stop)"),
    "queued-without-token-js": ("js", "runQueued(broker, 'reindex', null, work)"),
}

#: The recipes that are whole programs, by their keys, with their output if nothing interrupts them.
PROGRAMS = {"hourly-digest": "finished", "cart:7": "finished 200: updated", "backfill": "finished " * 10}
SOURCES = {
    "hourly-digest": block("docs/sdks/recipes.md", "python", '"hourly-digest"'),
    "cart:7": example("time_budget.py"),
    "backfill": example("resumable_batch.py"),
}


@pytest.fixture
def env() -> Iterator[dict[str, str]]:
    server = Server()
    yield environment(server.address)
    server.stop()


def run(env: dict[str, str], language: str, source: str, fault: str) -> subprocess.CompletedProcess[str]:
    interpreter, work, _ = LANGUAGES[language]
    command, directory = [*interpreter, work + source, fault], ROOT / "tests/sdk/frameworks/node"
    return subprocess.run(command, cwd=directory, env=env, capture_output=True, text=True, timeout=3 * TIMEOUT)


def attempt_twice(env: dict[str, str], language: str, call: str, fault: str) -> list[str]:
    recipe = example("daily" if call.startswith("once") else "queued", language)
    done = run(env, language, recipe + LANGUAGES[language][2].replace("CALL", call), fault)
    assert done.returncode == 0, done.stderr
    return done.stdout.split()


def program(key: str) -> str:
    """Returns a recipe that calls the test's `work` instead of its own."""
    source = SOURCES[key].replace("def work(", "def placeholder(")
    # On a loaded machine, connecting could exceed the time budget.
    return source.replace("deadline=0.2", "deadline=60")


@pytest.mark.parametrize("recipe", CALLS)
@pytest.mark.parametrize("fault", ["stop", "close", "loss", "error"])
def test_interrupted_job_fails_and_its_retry_finishes(env: dict[str, str], recipe: str, fault: str) -> None:
    assert attempt_twice(env, *CALLS[recipe], fault) == ["interrupted", "failed", "finished", "succeeded"]


@pytest.mark.parametrize("recipe", ["daily-python", "daily-js"])
def test_finished_daily_job_is_not_repeated(env: dict[str, str], recipe: str) -> None:
    assert attempt_twice(env, *CALLS[recipe], "none") == ["finished", "succeeded", "succeeded"]


@pytest.mark.parametrize(("language", "date"), [("python", "None"), ("python", "''"), ("js", "undefined"), ("js", "''")])
def test_daily_job_needs_a_date(env: dict[str, str], language: str, date: str) -> None:
    _, call = CALLS[f"daily-{language}"]
    assert attempt_twice(env, language, call.replace("'monday'", date), "none") == ["failed", "failed"]


@pytest.mark.parametrize("key", PROGRAMS)
def test_uninterrupted_program_succeeds(env: dict[str, str], key: str) -> None:
    done = run(env, "python", program(key), "none")
    assert (done.returncode, done.stdout.split()) == (0, PROGRAMS[key].split()), done.stderr


@pytest.mark.parametrize("key", ["hourly-digest", "cart:7"])
@pytest.mark.parametrize("fault", ["close", "loss", "error"])
def test_interrupted_program_fails(env: dict[str, str], key: str, fault: str) -> None:
    done = run(env, "python", program(key), fault)
    assert (done.returncode, done.stdout) == (1, "interrupted\n"), done.stderr


@pytest.mark.parametrize("fault", ["close", "loss", "error"])
def test_interrupted_batch_is_not_recorded(env: dict[str, str], fault: str) -> None:
    report = "import atexit\natexit.register(lambda: print(db.execute('SELECT batch FROM done').fetchall()))\n"
    done = run(env, "python", report + program("backfill"), fault)
    assert (done.returncode, done.stdout.split()) == (1, ["finished", "interrupted", "[(0,)]"]), done.stderr
