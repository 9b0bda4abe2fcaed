"""The locked command and the transaction recipe."""

import os
import signal
import sys
from pathlib import Path
from textwrap import dedent, indent
from urllib.request import urlopen

import pytest
from project import Project
from support import TIMEOUT, Process, Server, eventually, is_free, join, on_threads
from ticketing import TicketBroker


def start_command(project: Project, body: str, drain_secs: int = 1, setup: str = "") -> Process:
    """Starts a command that runs `body` with the lock `job`. `setup` runs at import."""
    project.write("shop/management/commands/job.py", f"""
        import os, signal, sqlite3, subprocess, threading, time, ticketing
        from concurrent.futures import ThreadPoolExecutor
        from ticketing.django import LockedCommand

        # A shell starts its background jobs with SIGINT ignored.
        signal.signal(signal.SIGINT, signal.default_int_handler)

        def block_in_c():
            holder = sqlite3.connect("blocked", isolation_level=None)
            holder.execute("BEGIN EXCLUSIVE")
            sqlite3.connect("blocked", timeout=600).execute("BEGIN EXCLUSIVE")

        class Command(LockedCommand):
            lock_broker = ticketing.connect(os.environ["TICKETING_SERVERS"], drain_timeout={drain_secs})
            lock_key, lock_lease = "job", 250
    """)
    project.write("shop/management/commands/job.py", "def handle(self, **options):\n" + indent(dedent(body), "    "))
    project.write("shop/management/commands/job.py", "Command.handle = handle\n" + dedent(setup))
    return project.start("manage.py", "job")


def test_second_command_is_skipped(server: Server, tmp_path: Path) -> None:
    with Project(tmp_path, server.address) as project:
        for status, output in (0, r"with the token \d+"), (75, r'skipped: lock "digest": held for \d+ s by .*, which finished'):
            command = project.start("-m", "django", "digest")
            command.find(output)
            assert command.process.wait(TIMEOUT) == status


def test_sigterm_stops_a_waiting_and_a_running_mixin(server: Server, broker: TicketBroker, tmp_path: Path) -> None:
    with Project(tmp_path, server.address) as project:
        project.write("shop/management/commands/console.py", """
            import multiprocessing, os, time, ticketing
            from django.core.management.commands import shell
            from ticketing.django import LockedCommand

            class Console(shell.Command):
                def handle(self, **options):
                    # The exit of the pool sends SIGTERM to its worker.
                    with multiprocessing.get_context("fork").Pool(1) as pool:
                        pool.apply_async(time.sleep, [600])
                        print("running")
                        self.ticket.wait_for_stop_sync()
                    print("lost:", self.ticket.loss_only.is_lost())

            class Command(LockedCommand, Console):
                lock_broker = ticketing.connect(os.environ["TICKETING_SERVERS"], drain_timeout=600)
                lock_key, lock_lease, lock_wait = "console:{verbosity}", 250, 600
        """)
        running = project.start("manage.py", "console")
        running.find("running")
        waiting = project.start("manage.py", "console")
        eventually(lambda: server.waiting() == 1)
        for command in waiting, running:
            assert not is_free(broker, "console:1")
            command.process.terminate()
            assert command.process.wait(TIMEOUT) == 128 + signal.SIGTERM
        assert waiting.output() == "" and "lost: False" in running.output()
        assert is_free(broker, "console:1")


@pytest.mark.parametrize(("ending", "drain_secs"), [(signal.SIGTERM, 1), (signal.SIGINT, 600)])
def test_interrupted_pool_does_not_outlive_the_lock(
    server: Server, broker: TicketBroker, tmp_path: Path, ending: signal.Signals, drain_secs: int
) -> None:
    with Project(tmp_path, server.address) as project:
        project.write("shop/management/commands/mail.py", f"""
            import os, signal, time, ticketing
            from concurrent.futures import ThreadPoolExecutor
            from ticketing.django import LockedCommand

            # A shell starts its background jobs with SIGINT ignored.
            signal.signal(signal.SIGINT, signal.default_int_handler)

            def send():
                time.sleep(0.2)
                print("sent")

            class Command(LockedCommand):
                lock_broker = ticketing.connect(os.environ["TICKETING_SERVERS"], drain_timeout={drain_secs})
                lock_key, lock_lease = "mail", 5

                def handle(self, **options):
                    with ThreadPoolExecutor(4) as pool:
                        for _ in range(100):
                            pool.submit(send)
        """)
        command = project.start("manage.py", "mail")
        command.find("sent")
        command.process.send_signal(ending)
        with broker.hold("mail", wait=TIMEOUT):
            sent = command.output().count("sent")
            assert command.process.wait(TIMEOUT) in (128 + ending, -ending)
            assert command.output().count("sent") == sent


def test_signals_reach_a_command_that_is_blocked_in_c(server: Server, tmp_path: Path) -> None:
    with Project(tmp_path, server.address) as project:
        command = start_command(project, """
            def report():
                time.sleep(0.5)
                print("blocked")
                self.ticket.wait_for_stop_sync()
                print("stopping")
                while True:
                    print("woken by", *os.read(reader, 1))
            threading.Thread(target=report, daemon=True).start()
            block_in_c()
        """, setup="""
            reader, writer = os.pipe()
            os.set_blocking(writer, False)
            signal.set_wakeup_fd(writer)
        """)
        command.find("blocked")
        command.process.send_signal(signal.SIGINT)
        command.find(f"stopping\nwoken by {signal.SIGINT:d}")
        command.process.terminate()
        assert command.process.wait(TIMEOUT) == 128 + signal.SIGTERM
        command.find(f"woken by {signal.SIGTERM:d}")
        command.find("forcing exit after SIGTERM: drain_timeout of 1 s elapsed command=shop.management.commands.job")


def test_signals_for_a_child_or_another_handler_do_not_stop_the_command(server: Server, tmp_path: Path) -> None:
    with Project(tmp_path, server.address) as project:
        command = start_command(project, """
            for _ in range(20):
                if not (child := os.fork()):
                    time.sleep(600)
                os.kill(child, signal.SIGTERM)
                assert os.waitpid(child, 0)[1] == signal.SIGTERM
            signal.signal(signal.SIGTERM, lambda *_: None)
            signal.raise_signal(signal.SIGTERM)
            assert not self.ticket.wait_for_stop_sync(0.5)
        """, setup="""
            import atexit
            reader, writer = os.pipe()
            os.set_blocking(writer, False)
            signal.set_wakeup_fd(writer)
            atexit.register(lambda: print("restored:", signal.set_wakeup_fd(-1) == writer))
        """)
        assert command.process.wait(TIMEOUT) == 0
        command.find("restored: True")


def test_forced_exit_kills_the_child_and_does_not_release(server: Server, broker: TicketBroker, tmp_path: Path) -> None:
    with Project(tmp_path, server.address) as project:
        command = start_command(project, """
            try:
                subprocess.run(["sh", "-c", "sleep 0.2; echo child $$; exec sleep 60"])
            finally:
                print("lost:", self.ticket.loss_only.is_lost())
        """)
        child = int(command.find(r"child (\d+)")[0])
        command.process.terminate()
        assert command.process.wait(TIMEOUT) == 128 + signal.SIGTERM
        command.find("(?s)forcing exit.*lost: True")
        with pytest.raises(ProcessLookupError):
            os.kill(child, 0)
        assert not is_free(broker, "job")


def is_running(process: int) -> bool:
    try:
        return ") Z " not in Path(f"/proc/{process}/stat").read_text()
    except OSError:
        return False


@pytest.mark.skipif(sys.platform != "linux", reason="requires /proc")
@pytest.mark.parametrize("wait", ["step.wait()", "block_in_c()", "ThreadPoolExecutor().submit(step.wait).result()"])
def test_forced_exit_kills_the_descendants_of_its_session(server: Server, tmp_path: Path, wait: str) -> None:
    with Project(tmp_path, server.address) as project:
        command = start_command(project, f"""
            daemon = subprocess.Popen(["sleep", "600"], start_new_session=True, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
            step = subprocess.Popen(["sh", "-c", "timeout 600 sh -c 'echo $$; exec sleep 600'; true"], stdout=subprocess.PIPE)
            print("started", daemon.pid, int(step.stdout.readline()))
            {wait}
        """)
        daemon, grandchild = map(int, command.find(r"started (\d+ \d+)")[0].split())
        try:
            command.process.terminate()
            assert command.process.wait(TIMEOUT) == 128 + signal.SIGTERM
            eventually(lambda: not is_running(grandchild))
            assert is_running(daemon)
        finally:
            for process in filter(is_running, (daemon, grandchild)):
                os.kill(process, signal.SIGKILL)


@pytest.mark.skipif(sys.platform != "linux", reason="requires /proc")
def test_forced_exit_keeps_a_pool_from_starting_its_next_process(server: Server, tmp_path: Path) -> None:
    steps = tmp_path / "steps"
    with Project(tmp_path, server.address) as project:
        command = start_command(project, f"""
            from multiprocessing.pool import ThreadPool
            step = lambda _: subprocess.run("echo $$ >> {steps}; exec sleep 600 >/dev/null 2>&1", shell=True)
            try:
                ThreadPool(1).map(step, range(2), 1)
            finally:
                time.sleep(0.3)
        """)
        try:
            eventually(lambda: steps.exists() and steps.read_text() != "")
            command.process.terminate()
            assert command.process.wait(TIMEOUT) == 128 + signal.SIGTERM
            assert len(steps.read_text().split()) == 1
        finally:
            for process in filter(is_running, map(int, steps.read_text().split())):
                os.kill(process, signal.SIGKILL)


def test_forced_exit_does_not_release_another_lock_of_a_pool(server: Server, broker: TicketBroker, tmp_path: Path) -> None:
    with Project(tmp_path, server.address) as project:
        command = start_command(project, """
            with self.lock_broker.hold("inner", lease=250), ThreadPoolExecutor() as pool:
                pool.submit(lambda: (print("running"), time.sleep(600)))
        """)
        command.find("running")
        command.process.terminate()
        assert command.process.wait(TIMEOUT) == 128 + signal.SIGTERM
        assert not is_free(broker, "inner")


def test_stop_request_precedes_keyboard_interrupt(server: Server, broker: TicketBroker, tmp_path: Path) -> None:
    with Project(tmp_path, server.address) as project:
        command = start_command(project, """
            with ThreadPoolExecutor() as pool:
                pool.submit(self.ticket.wait_for_stop_sync)
                try:
                    signal.raise_signal(signal.SIGINT)
                finally:
                    print("should stop:", self.ticket.should_stop())
        """, drain_secs=600)
        assert command.find(r"should stop: (\w+)") == ["True"]
        assert command.process.wait(TIMEOUT) == -signal.SIGINT
        assert is_free(broker, "job")


def test_recipe_times_out_before_gunicorn_kills_the_worker(server: Server, tmp_path: Path) -> None:
    with Project(tmp_path, server.address) as project:
        project.run("""
            import django, pytest, transactions
            from gunicorn.config import Config
            from unittest.mock import Mock

            transactions.broker = Mock(hold=Mock(side_effect=TimeoutError))
            with pytest.raises(TimeoutError), transactions.locked_transaction("key"):
                pass
            assert transactions.broker.hold.call_args.kwargs["wait"] <= Config().timeout / 2
        """)


def test_exit_does_not_renew_for_a_hung_thread(server: Server, broker: TicketBroker, tmp_path: Path) -> None:
    with Project(tmp_path, server.address) as project:
        project.write("shop/management/commands/digest.py", """
            import sys, threading, time
            def handle(self, **options):
                threading.Thread(target=lambda: (print("lost:", self.ticket.loss_only.lost_sync()), time.sleep(600))).start()
                sys.exit(3)
            Command.handle, Command.lock_lease, Command.lock_hold_at_least = handle, 5, None
        """)
        project.start("manage.py", "digest").find("lost: True")
        eventually(lambda: is_free(broker, "digest"))


def test_concurrent_requests_and_commands_lose_no_deposit(server: Server, tmp_path: Path) -> None:
    with Project(tmp_path, server.address) as project:
        project.use_postgresql()
        project.write("mysite/urls.py", """
            from django.http import HttpResponse
            from locks import broker
            from shop.views import deposit

            def unsafe(request):
                with broker.acquire_sync("other"):
                    return HttpResponse()

            urlpatterns += [path("deposit/<int:account_id>", deposit), path("unsafe", unsafe)]
        """)
        project.write("shop/management/commands/deposit.py", """
            import time
            from django.db import transaction
            from shop.models import Account
            from .digest import LockedCommand, broker

            class Command(LockedCommand):
                lock_broker, lock_key, lock_wait = broker, "account:1", 60

                @transaction.atomic
                def handle(self, **options):
                    account = Account.objects.get()
                    time.sleep(0.5)
                    account.balance += 100
                    account.save()
        """)
        site = project.start("-m", "gunicorn", "mysite.wsgi", "--bind=127.0.0.1:0", "--workers=2", "--threads=3")
        url = site.find(r"http://127\.0\.0\.1:\d+")[0]
        commands = [project.start("manage.py", "deposit") for _ in range(3)]
        join(on_threads(6, lambda _: [urlopen(f"{url}/deposit/1").close() for _ in range(10)]))
        assert [command.process.wait(TIMEOUT) for command in commands] == [0] * 3
        assert project.balance() == 360
        assert "TicketWarning" not in site.output()
        urlopen(f"{url}/unsafe").close()
        site.find(r"urls.py:\d+: TicketWarning: .*non_atomic_requests")


def test_every_release_inside_a_transaction_warns(server: Server, tmp_path: Path) -> None:
    with Project(tmp_path, server.address) as project:
        project.run(f"""
            import django, pytest, sys, ticketing, warnings
            from django.db import transaction
            from django.test import TestCase
            from locks import broker
            from tasks import export

            django.setup()
            sections = [
                lambda: broker.acquire_sync("key").release_sync(),
                lambda: broker.hold("key").acquire_sync().release_sync(),
                lambda: broker.hold(["a", "b"]).acquire_sync().release_sync(),
            ]
            with warnings.catch_warnings(record=True):
                from tooz import coordination
            coordinator = coordination.get_coordinator("ticketing://{server.address}", b"member")
            coordinator.start()
            tooz_lock = coordinator.get_lock(b"key")
            sections.append(lambda: tooz_lock.acquire() and tooz_lock.release())
            warnings.simplefilter("error", ticketing.TicketWarning)
            for section in sections:
                with transaction.atomic(), pytest.warns(ticketing.TicketWarning, match="outside atomic"):
                    section()
            with transaction.atomic(), pytest.raises(ticketing.TicketInvalidInput, match="outside atomic"):
                export("acme")
            with broker.acquire_sync("key") as ticket, transaction.atomic(), ticket:
                pass
            with transaction.atomic():
                transaction.on_commit(broker.acquire_sync("key").release_sync)
                transaction.on_commit(broker.hold("a").acquire_sync().release_sync)
                unscoped = broker.hold("b").acquire_sync()
            unscoped.release_sync()
            TestCase.setUpClass()
            for section in sections:
                section()
            coordinator.stop()
            broker.close_sync()
        """)


def test_atomic_requests_lose_no_deposit_with_a_hold(server: Server, tmp_path: Path) -> None:
    with Project(tmp_path, server.address) as project:
        project.use_postgresql()
        project.write("mysite/urls.py", """
            from django.db import transaction
            from django.http import HttpResponse
            from locks import broker
            from shop.models import Account

            def add(ticket):
                account = Account.objects.get()
                account.balance += 1
                account.save()

            calls = {"hold": broker.hold("a"), "holds": broker.hold(["a", "b"]), "try": broker.try_hold("a", wait=60)}

            def view(request, call):
                calls[call](add)()
                return HttpResponse()

            exempt = transaction.non_atomic_requests(lambda request, call: view(request, call))
            urlpatterns += [path("atomic/<call>", view), path("exempt/<call>", exempt)]
        """)
        project.run("""
            import django, logging, pytest, ticketing, warnings
            from django.db import transaction
            from django.test import Client, TestCase
            from locks import broker

            django.setup()
            logging.getLogger("django.request").disabled = True
            client = Client(SERVER_NAME="localhost")
            warnings.simplefilter("error", ticketing.TicketWarning)
            for call in "hold", "holds", "try":
                with pytest.raises(ticketing.TicketInvalidInput, match="non_atomic_requests"):
                    client.get(f"/atomic/{call}")
                assert client.get(f"/exempt/{call}").status_code == 200
            hold = broker.hold("a")
            with pytest.raises(ticketing.TicketInvalidInput, match="outside atomic"), transaction.atomic(), hold:
                pytest.fail("the block ran")
            with hold, transaction.atomic():
                pass
            TestCase.setUpClass()
            with hold:
                pass
            broker.close_sync()
        """)
        assert project.balance() == 3


@pytest.mark.parametrize("atomic_requests", [False, True])
def test_admin_recipe_saves_under_the_lock(server: Server, tmp_path: Path, atomic_requests: bool) -> None:
    with Project(tmp_path, server.address) as project:
        project.write("mysite/settings.py", f"DATABASES['default']['ATOMIC_REQUESTS'] = {atomic_requests}")
        project.run("""
            import django, logging, pytest, ticketing, warnings
            django.setup()
            from django.contrib.auth.models import User
            from django.db import transaction
            from django.db.models.signals import post_save
            from django.test import Client
            from locks import broker
            from shop.models import Account

            django.core.management.call_command("migrate", run_syncdb=True)
            logging.getLogger("django.request").disabled = True
            warnings.simplefilter("error", ticketing.TicketWarning)
            Account.objects.create(id=1)
            client = Client(SERVER_NAME="localhost")
            client.force_login(User.objects.create_superuser("admin"))
            holders = []

            def count_holders(**_):
                transaction.on_commit(lambda: holders.append(broker.status_sync("account:1").holders))

            post_save.connect(count_holders, Account)
            assert client.post("/admin/shop/account/1/change/", {"balance": 5}).status_code == 302
            assert holders == [1]

            def hold_inside(**_):
                with broker.hold("other"):
                    pass

            post_save.connect(hold_inside, Account)
            with pytest.raises(ticketing.TicketInvalidInput, match="change_view.*non_atomic_requests"):
                client.post("/admin/shop/account/1/change/", {"balance": 6})
        """)
        assert project.balance() == 5


def test_command_fails_after_a_loss(server: Server, tmp_path: Path) -> None:
    with Project(tmp_path, server.address) as project:
        project.write("shop/management/commands/digest.py", """
            Command.handle = lambda self, **options: broker.release_sync("digest", self.ticket.token)
        """)
        command = project.start("manage.py", "digest")
        command.find("CommandError: .*may be incomplete.*digest")
        assert command.process.wait(TIMEOUT) == 1


def test_misuse_names_the_remedy(server: Server, tmp_path: Path) -> None:
    with Project(tmp_path, server.address) as project:
        project.run("""
            import django, pytest, ticketing
            from django.core.management import CommandError, call_command
            from django.db import transaction
            from django.test import TestCase
            from shop.management.commands.digest import Command
            from transactions import locked_transaction

            django.setup()
            with transaction.atomic():
                with pytest.raises(CommandError, match="outside atomic"):
                    call_command(type("Nested", (Command,), {"lock_key": "nested"})())
                with pytest.raises(ValueError, match="outside atomic"), locked_transaction("key"):
                    pass
            for name, value, message in [
                ("lock_key", "{tenant}", "lock_key.*use one of.*verbosity"),
                ("lock_key", "", "lock_key must be"),
                ("lock_lease", 300, "lease"),
                ("lock_broker", None, "lock_broker must be"),
            ]:
                with pytest.raises((CommandError, TypeError), match=message):
                    call_command(type("Invalid", (Command,), {name: value})())
            command = type("Tenants", (Command,), {"lock_key": "{tenants}"})
            command.add_arguments = lambda self, parser: parser.add_argument("tenants", nargs="+")
            with pytest.raises(CommandError, match="hold with several keys"):
                call_command(command(), "a", "b")
            TestCase.setUpClass()
            call_command("digest")
        """)
