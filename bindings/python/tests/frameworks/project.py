"""A user's project: the result of `django-admin startproject`, the modules in docs/sdks/python-frameworks.md, and Redis."""

import contextlib
import json
import os
import signal
import subprocess
import sys
import textwrap
from pathlib import Path

from django.core.management import call_command
from django.core.management.commands import startproject
from support import ROOT, Process, blocks, python, stdout_of

MODELS = """
from django.db import models

class Account(models.Model):
    balance = models.IntegerField(default=0)
"""


class Project(contextlib.ExitStack[None]):
    """Kills its processes on exit."""

    def __init__(self, directory: Path, servers: str) -> None:
        super().__init__()
        self.directory = directory
        self.redis = f"127.0.0.1:{self._start_database('redis')}"
        call_command(startproject.Command(), "mysite", str(directory))
        for text in blocks("docs/sdks/python-frameworks.md", "python"):
            path = directory / text.split()[1]
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(text.replace("127.0.0.1:5225", servers).replace("//127.0.0.1:6379", f"//{self.redis}"))
        self.write("mysite/settings.py", "INSTALLED_APPS += ['shop']")
        self.write("shop/__init__.py", "")
        self.write("shop/admin.py", (ROOT / "examples/frameworks/django_admin.py").read_text())
        self.write("shop/models.py", MODELS)
        self.env = {
            "PYTHONPATH": f"{directory}{os.pathsep}{Path(__file__).parent}",
            "PYTHONDONTWRITEBYTECODE": "",
            "PYTHONUNBUFFERED": "1",
            "DJANGO_SETTINGS_MODULE": "mysite.settings",
            "TICKETING_SERVERS": servers,
        }

    def write(self, name: str, text: str) -> None:
        """Appends to a file of the project."""
        with (self.directory / name).open("a") as file:
            print(textwrap.dedent(text), file=file)

    def lines(self, name: str) -> list[str]:
        """Returns the lines of a file, which need not exist yet."""
        path = self.directory / name
        return path.read_text().splitlines() if path.exists() else []

    def use_postgresql(self) -> None:
        """Switches to PostgreSQL with `ATOMIC_REQUESTS`, and creates the tables and account 1."""
        self.write("mysite/settings.py", f"""
            DATABASES["default"] = dict(
                ENGINE="django.db.backends.postgresql", NAME="postgres", USER="test", HOST="127.0.0.1",
                PORT={self._start_database("postgresql")}, ATOMIC_REQUESTS=True,
            )
        """)
        self.run("""
            import django, ticketing
            django.setup()
            from shop.models import Account
            django.core.management.call_command("migrate", run_syncdb=True)
            django.db.connection.cursor().execute(ticketing.fencing.schema("postgresql"))
            Account.objects.create(id=1)
        """)

    def balance(self) -> int:
        return int(self.run("import django; django.setup(); import shop.models as m; print(m.Account.objects.get().balance)"))

    def start(self, *args: str) -> Process:
        """Starts Python in its own process group."""
        process = Process(sys.executable, *args, cwd=self.directory, env=os.environ | self.env, start_new_session=True)
        self.callback(process.stop)
        self.callback(lambda: print(process.output()))
        self.callback(kill, process)
        return process

    def run(self, script: str) -> str:
        return stdout_of(python(script, timeout=120, **self.env))

    def _start_database(self, name: str) -> int:
        command = [sys.executable, str(ROOT / "tests/support/databases.py"), name]
        # It stops when its standard input is closed.
        database = self.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE))
        assert database.stdout
        return int(json.loads(database.stdout.readline())[name])


def kill(process: Process) -> None:
    """Kills a process of `Project.start` and its children."""
    if process.process.poll() is None:
        os.killpg(process.process.pid, signal.SIGKILL)
        process.process.wait()
