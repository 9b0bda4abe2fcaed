"""A user's project, made of the modules in docs/python-frameworks.md, and the Redis that Celery needs."""

from __future__ import annotations

import contextlib
import json
import os
import signal
import subprocess
import sys
from pathlib import Path

from support import ROOT, Process, blocks, python, stdout_of

SETTINGS = """
INSTALLED_APPS = ["shop"]
DATABASES = {{"default": {{"ENGINE": "django.db.backends.sqlite3", "NAME": {database!r}}}}}
"""


class Project(contextlib.ExitStack[None]):
    """Kills its processes on exit."""

    def __init__(self, directory: Path, servers: str) -> None:
        super().__init__()
        self.directory = directory
        command = [sys.executable, str(ROOT / "tests/fencing/databases.py"), "redis"]
        # It stops when its standard input is closed.
        redis = self.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE))
        assert redis.stdout
        port = json.loads(redis.stdout.readline())["redis"]
        for text in blocks("docs/python-frameworks.md", "python"):
            path = directory / text.split()[1]
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(text.replace("127.0.0.1:5225", servers).replace("//127.0.0.1:6379", f"//127.0.0.1:{port}"))
        (directory / "settings.py").write_text(SETTINGS.format(database=str(directory / "db")))
        self.env = {
            "PYTHONPATH": f"{directory}{os.pathsep}{Path(__file__).parent}",
            "PYTHONDONTWRITEBYTECODE": "",
            "PYTHONUNBUFFERED": "1",
            "DJANGO_SETTINGS_MODULE": "settings",
            "TICKETING_SERVERS": servers,
        }

    def start(self, *args: str) -> Process:
        """Starts Python in its own process group."""
        process = Process(sys.executable, *args, cwd=self.directory, env=os.environ | self.env, start_new_session=True)
        self.callback(process.stop)
        self.callback(lambda: print(process.output()))
        self.callback(kill, process)
        return process

    def run(self, script: str) -> str:
        return stdout_of(python(script, timeout=120, **self.env))


def kill(process: Process) -> None:
    """Kills a process of `Project.start` and its children."""
    if process.process.poll() is None:
        os.killpg(process.process.pid, signal.SIGKILL)
        process.process.wait()
