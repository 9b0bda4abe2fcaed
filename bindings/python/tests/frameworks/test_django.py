"""The locked command and the transaction recipe."""

from __future__ import annotations

import signal
from pathlib import Path

from project import Project
from support import TIMEOUT, Server, is_free
from ticketing import TicketBroker


def test_second_command_is_skipped(server: Server, tmp_path: Path) -> None:
    with Project(tmp_path, server.address) as project:
        for status, output in (0, r"with the token \d+"), (75, "skipped: lock 'digest' is held"):
            command = project.start("-m", "django", "digest")
            command.find(output)
            assert command.process.wait(TIMEOUT) == status


def test_sigterm_releases_the_lock_of_a_mixin(server: Server, broker: TicketBroker, tmp_path: Path) -> None:
    with Project(tmp_path, server.address) as project:
        (tmp_path / "shop/management/commands/console.py").write_text("""if True:
            from django.core.management.commands import shell
            from .digest import LockedCommand, broker
            class Command(LockedCommand, shell.Command):
                lock_broker, lock_key, lock_lease = broker, "console:{verbosity}", 250
        """)
        command = project.start("-m", "django", "console", "-c", "import time; print('running'); time.sleep(600)")
        command.find("running")
        assert not is_free(broker, "console:1")
        command.process.terminate()
        assert command.process.wait(TIMEOUT) == 128 + signal.SIGTERM
        assert is_free(broker, "console:1")


def test_misuse_names_the_remedy(server: Server, tmp_path: Path) -> None:
    with Project(tmp_path, server.address) as project:
        project.run("""
            import django, pytest
            from django.core.management import CommandError, call_command
            from django.db import transaction
            from django.test import TestCase
            from shop.management.commands.digest import Command
            from transactions import locked_transaction

            django.setup()
            with transaction.atomic():
                with pytest.raises(CommandError, match="outside atomic"):
                    call_command("digest")
                with pytest.raises(RuntimeError, match="durable"), locked_transaction("key"):
                    pass
            for name, value, message in [
                ("lock_key", "{tenant}", "lock_key.*use one of.*verbosity"),
                ("lock_key", "", "lock_key must be"),
                ("lock_lease", 300, "lease"),
                ("lock_broker", None, "lock_broker must be"),
            ]:
                with pytest.raises((CommandError, TypeError), match=message):
                    call_command(type("Invalid", (Command,), {name: value})())
            TestCase.setUpClass()
            call_command("digest")
        """)
