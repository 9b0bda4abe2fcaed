"""Application servers and task queues, with their various process, thread and fork models."""

import concurrent.futures
import os
import sys
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import pytest
from support import Process, Server, eventually

#: An application that serves one request at a time under a lock. The client is created at import,
#: which may happen in the parent of the worker process.
PAGE = """
import os, time, ticketing

broker = ticketing.connect(os.environ["SERVER"])
loader = os.getpid()

@broker.hold("page", wait=60)
def application(ticket, environ, start_response):
    time.sleep(0.01)
    body = f"{'own' if os.getpid() == loader else 'forked'} {ticket.token}"
    start_response("200 OK", [("Content-Type", "text/plain"), ("Content-Length", str(len(body)))])
    return [body.encode()]

class Page:
    '''The ASGI equivalent.'''
    async def __call__(self, scope, receive, send):
        if scope["type"] == "lifespan":
            while (await receive())["type"] != "lifespan.shutdown":
                await send({"type": "lifespan.startup.complete"})
            await send({"type": "lifespan.shutdown.complete"})
            return
        async with broker.hold("page", wait=60) as ticket:
            body = f"own {ticket.token}".encode()
        await send({"type": "http.response.start", "status": 200, "headers": [(b"content-length", b"%d" % len(body))]})
        await send({"type": "http.response.body", "body": body})

asgi = Page()
"""

GUNICORN = [
    "--worker-class sync",
    "--worker-class sync --preload",
    "--worker-class gthread --threads 8",
    "--worker-class gthread --threads 8 --preload",
    "--worker-class gevent",
    "--worker-class gevent --preload",
    "--worker-class asgi",
]
UWSGI = [
    "--master",
    "--master --lazy-apps",
    "--master --lazy-apps --enable-threads",
    "--master --threads 4",
    "--master --py-call-uwsgi-fork-hooks",
]


@pytest.fixture
def app_dir(tmp_path: Path) -> Path:
    (tmp_path / "page.py").write_text(PAGE)
    return tmp_path


def serve(server: Server, app_dir: Path, command: list[str], ready_pattern: str) -> Iterator[str]:
    """Starts the application server, yields its address, and then stops it."""
    tool = str(Path(sys.executable).with_name(command[0]))
    process = Process(tool, *command[1:], cwd=app_dir, env={**os.environ, "SERVER": server.address})
    try:
        yield process.find(ready_pattern)[0]
    finally:
        process.stop()


def check(address: str, is_forked: bool) -> None:
    """Sends concurrent requests and checks that each got its own grant."""

    def request(_: int) -> list[str]:
        with urllib.request.urlopen(f"http://{address}/", timeout=60) as page:
            return str(page.read().decode()).split()

    with concurrent.futures.ThreadPoolExecutor(16) as pool:
        responses = list(pool.map(request, range(64)))
    assert len({token for _, token in responses}) == 64
    assert ("forked" in {how for how, _ in responses}) == is_forked


@pytest.mark.parametrize("flags", GUNICORN)
def test_gunicorn(server: Server, app_dir: Path, flags: str) -> None:
    application = "page:asgi" if "asgi" in flags else "page:application"
    command = ["gunicorn", "--bind", "127.0.0.1:0", "--workers", "2", *flags.split(), application]
    for address in serve(server, app_dir, command, r"Listening at: http://(\S+)"):
        check(address, "--preload" in flags)


@pytest.mark.parametrize("flags", UWSGI)
def test_uwsgi(server: Server, app_dir: Path, flags: str) -> None:
    """uWSGI loads the application and then forks in C, bypassing Python's fork hooks."""
    command = ["uwsgi", "--http-socket", "127.0.0.1:0", "--processes", "2", "--die-on-term", "--wsgi-file", "page.py"]
    for address in serve(server, app_dir, [*command, *flags.split()], r"bound to TCP address (\S+)"):
        check(address, "--lazy-apps" not in flags)


#: The tasks share one lock. They write their results to files because there is no result backend.
TASKS = """
import os, pathlib, time, celery, ticketing

app = celery.Celery("tasks", broker="filesystem://")
directories = {"data_folder_in": "queue", "data_folder_out": "queue", "control_folder": "control"}
app.conf.update(broker_transport_options=directories, broker_connection_retry_on_startup=True)
broker = ticketing.connect(os.environ["SERVER"])

@app.task
@broker.hold("work", wait=60)
def work(ticket, number):
    time.sleep(0.01)
    pathlib.Path("done", str(ticket.token)).touch()
"""


@pytest.mark.parametrize("pool", ["prefork", "threads", "gevent"])
def test_celery(server: Server, tmp_path: Path, pool: str) -> None:
    (tmp_path / "tasks.py").write_text(TASKS)
    for name in ("queue", "control", "done"):
        (tmp_path / name).mkdir()
    options = ["--pool", pool, "--concurrency", "8", "--loglevel", "INFO", "--without-gossip", "--without-mingle", "--without-heartbeat"]
    command = ["celery", "--app", "tasks", "worker", *options]
    send = "import tasks; [tasks.work.delay(number) for number in range(40)]"
    # Enqueue before starting the worker, which could otherwise read a partially written task file.
    sender = Process(sys.executable, "-c", send, cwd=tmp_path, env={**os.environ, "SERVER": server.address})
    try:
        assert sender.process.wait(60) == 0, sender.output()
    finally:
        sender.stop()
    for _ in serve(server, tmp_path, command, r"(ready)\."):
        eventually(lambda: len(list((tmp_path / "done").iterdir())) == 40, "the tasks to finish")
