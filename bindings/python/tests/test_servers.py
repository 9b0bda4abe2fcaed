"""Application servers and task queues, each with its own idea of processes, threads and forks."""

from __future__ import annotations

import concurrent.futures
import os
import re
import sys
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import pytest
from support import Process, Server, block, eventually

#: A page that only one request at a time is inside of. The broker is made when the module is
#: loaded, which may be in the parent of the process that serves.
PAGE = """
import os, time, ticketing

def connect():
    return ticketing.connect(os.environ["SERVER"])

broker = connect()

def application(environ, start_response):
    global broker
    try:
        broker.connections()
        said = "own"
    except ticketing.TicketForked:
        broker = connect()
        said = "forked"
    with broker.lock("page", wait=60) as ticket:
        time.sleep(0.01)
        said += f" {ticket.token}"
    start_response("200 OK", [("Content-Type", "text/plain"), ("Content-Length", str(len(said)))])
    return [said.encode()]

class Page:
    '''The same for a server that speaks ASGI.'''
    async def __call__(self, scope, receive, send):
        if scope["type"] == "lifespan":
            while (await receive())["type"] != "lifespan.shutdown":
                await send({"type": "lifespan.startup.complete"})
            await send({"type": "lifespan.shutdown.complete"})
            return
        async with broker.lock("page", wait=60) as ticket:
            said = f"own {ticket.token}".encode()
        await send({"type": "http.response.start", "status": 200, "headers": [(b"content-length", b"%d" % len(said))]})
        await send({"type": "http.response.body", "body": said})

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
    "--master --py-call-osafterfork",
]


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    (tmp_path / "page.py").write_text(PAGE)
    return tmp_path


def serve(server: Server, folder: Path, command: list[str], announced: str) -> Iterator[str]:
    """Its address, for as long as it runs."""
    tool = str(Path(sys.executable).with_name(command[0]))
    process = Process(tool, *command[1:], cwd=folder, env={**os.environ, "SERVER": server.address})
    try:
        yield process.find(announced)[0]
    finally:
        process.stop()


def check(address: str, is_forked: bool) -> None:
    """Many requests at once, each inside by itself."""

    def visit(_: int) -> list[str]:
        with urllib.request.urlopen(f"http://{address}/", timeout=60) as page:
            return str(page.read().decode()).split()

    with concurrent.futures.ThreadPoolExecutor(16) as pool:
        seen = list(pool.map(visit, range(64)))
    assert len({token for _, token in seen}) == 64
    assert ("forked" in {how for how, _ in seen}) == is_forked


@pytest.mark.parametrize("flags", GUNICORN)
def test_gunicorn(server: Server, folder: Path, flags: str) -> None:
    application = "page:asgi" if "asgi" in flags else "page:application"
    command = ["gunicorn", "--bind", "127.0.0.1:0", "--workers", "2", *flags.split(), application]
    for address in serve(server, folder, command, r"Listening at: http://(\S+)"):
        check(address, "--preload" in flags)


def test_the_hook_of_the_manual_gives_each_worker_its_broker(server: Server, tmp_path: Path) -> None:
    settings = block("docs/python.md", "python", "post_fork")
    (tmp_path / "gunicorn.conf.py").write_text(re.sub(r"[\w.-]+:5225", server.address, settings))
    (tmp_path / "shop.py").write_text(PAGE)
    command = ["gunicorn", "--bind", "127.0.0.1:0", "--workers", "2", "shop:application"]
    for address in serve(server, tmp_path, command, r"Listening at: http://(\S+)"):
        check(address, is_forked=False)


@pytest.mark.parametrize("flags", UWSGI)
def test_uwsgi(server: Server, folder: Path, flags: str) -> None:
    """It loads the application before it forks, in C, where Python hears nothing of it."""
    command = ["uwsgi", "--http-socket", "127.0.0.1:0", "--processes", "2", "--die-on-term", "--wsgi-file", "page.py"]
    for address in serve(server, folder, [*command, *flags.split()], r"bound to TCP address (\S+)"):
        check(address, "--lazy-apps" not in flags)


#: Tasks take turns; the result is in a file, since a worker has nowhere else to put it.
TASKS = """
import os, pathlib, time, celery, ticketing
from celery.signals import worker_process_init

app = celery.Celery("tasks", broker="filesystem://")
folders = {"data_folder_in": "queue", "data_folder_out": "queue", "control_folder": "control"}
app.conf.update(broker_transport_options=folders, broker_connection_retry_on_startup=True)
broker = ticketing.connect(os.environ["SERVER"])

@worker_process_init.connect
def connect(**_):
    global broker
    broker = ticketing.connect(os.environ["SERVER"])

@app.task
def work(number):
    with broker.lock("work", wait=60) as ticket:
        time.sleep(0.01)
        pathlib.Path("done", str(ticket.token)).touch()
"""


@pytest.mark.parametrize("pool", ["prefork", "threads", "gevent"])
def test_celery(server: Server, tmp_path: Path, pool: str) -> None:
    (tmp_path / "tasks.py").write_text(TASKS)
    for folder in ("queue", "control", "done"):
        (tmp_path / folder).mkdir()
    options = ["--pool", pool, "--concurrency", "8", "--loglevel", "INFO", "--without-gossip", "--without-mingle", "--without-heartbeat"]
    command = ["celery", "--app", "tasks", "worker", *options]
    send = "import tasks; [tasks.work.delay(number) for number in range(40)]"
    # Before there is a worker, which would take the file of a task that is not written yet.
    sender = Process(sys.executable, "-c", send, cwd=tmp_path, env={**os.environ, "SERVER": server.address})
    try:
        assert sender.process.wait(60) == 0, sender.said()
    finally:
        sender.stop()
    for _ in serve(server, tmp_path, command, r"(ready)\."):
        eventually(lambda: len(list((tmp_path / "done").iterdir())) == 40, "the end of the tasks")
