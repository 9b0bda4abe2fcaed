"""The tooz driver: tooz's own lock tests, and the behaviour that they do not cover."""

import gc
import warnings
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
import trustme
from project import Project
from support import TIMEOUT, Server, eventually, is_free
from ticketing import TicketBroker

with warnings.catch_warnings():
    # tooz imports eventlet, which emits deprecation warnings.
    warnings.simplefilter("ignore")
    import tooz
    from tooz import coordination


def start(url: str) -> Any:
    coordinator = coordination.get_coordinator(f"ticketing://{url}", b"member")
    coordinator.start()
    return coordinator


def test_upstream_lock_tests_and_manual_example(server: Server, tmp_path: Path) -> None:
    with Project(tmp_path, server.address) as project:
        example = project.start("-m", "volumes")
        example.find("with the token")
        assert example.process.wait(TIMEOUT) == 0
        project.env["TOOZ_TEST_URL"] = f"ticketing://{server.address}"
        # Some tests leave a coordinator open. Without --buffer, the warning can separate a name from its result.
        options = ["--verbose", "--buffer", "-k", "lock", "-k", "acquire"]
        suite = project.start("-m", "unittest", *options, "tooz.tests.test_coordination")
        assert suite.process.wait(3 * TIMEOUT) == 0
        suite.find(r"Ran 28 tests.*\s+OK \(skipped=1\)")
        suite.find("test_get_lock_release_broken.* skipped")


def test_unreferenced_lock_is_held_until_stop(server: Server, broker: TicketBroker) -> None:
    coordinator = start(server.address)
    assert coordinator.get_lock(b"key").acquire()
    gc.collect()
    assert not coordinator.get_lock(b"key").acquire(0.1)
    coordinator.stop()
    assert is_free(broker, "key")


def test_second_share_does_not_queue_behind_a_writer(server: Server) -> None:
    coordinator = start(server.address)
    reader, writer = coordinator.get_lock(b"key"), coordinator.get_lock(b"key")
    with ThreadPoolExecutor() as threads, reader(shared=True):
        written = threads.submit(writer.acquire)
        eventually(lambda: server.waiting() == 1)
        assert reader.acquire(False, shared=True) and reader.release()
        assert reader.is_still_owner() and server.waiting() == 1
    assert written.result() and writer.release()
    coordinator.stop()


def test_reader_on_another_thread_queues_behind_a_writer(server: Server) -> None:
    coordinator = start(server.address)
    lock = coordinator.get_lock(b"key")
    with ThreadPoolExecutor(1) as writer, ThreadPoolExecutor(1) as reader:
        with lock(shared=True):
            assert reader.submit(lambda: lock.acquire(False, shared=True) and lock.release()).result()
            written = writer.submit(lock.acquire, TIMEOUT)
            eventually(lambda: server.waiting() == 1)
            assert not reader.submit(lock.acquire, False, shared=True).result()
        assert written.result() and writer.submit(lock.release).result()
    coordinator.stop()


def test_failure_signals_the_ticket_unless_an_outer_share_continues(server: Server) -> None:
    coordinator = start(server.address)
    lock = coordinator.get_lock(b"key")
    with pytest.raises(KeyError), lock(shared=True):
        ticket = lock.ticket
        with pytest.raises(OSError), lock(shared=True):
            raise OSError
        assert not ticket.should_stop()
        raise KeyError
    assert ticket.loss_reason == "closed"
    coordinator.stop()


def test_thread_that_lost_the_lock_does_not_release_its_successor(server: Server) -> None:
    coordinator = start(server.address)
    lock = coordinator.get_lock(b"key")
    assert lock.acquire()
    server.force_release("key", lock.ticket.token)
    with ThreadPoolExecutor(1) as successor:
        assert successor.submit(lock.acquire).result()
        eventually(lambda: not lock.is_still_owner())
        assert not lock.release()
        assert successor.submit(lock.release).result()
    coordinator.stop()


def test_block_raises_after_a_loss(server: Server) -> None:
    coordinator = start(server.address)
    with pytest.raises(tooz.ToozError, match="may be incomplete.*key"), coordinator.get_lock(b"key") as lock:
        server.force_release("key", lock.ticket.token)
    with pytest.raises(KeyError), lock:
        server.force_release("key", lock.ticket.token)
        raise KeyError
    with lock:
        assert lock.release()
    coordinator.stop()


def test_secret_and_tls(tmp_path: Path, request: pytest.FixtureRequest) -> None:
    ca, ca_file, pem, secret = trustme.CA(), tmp_path / "ca", tmp_path / "pem", tmp_path / "secret"
    ca.cert_pem.write_to_path(ca_file)
    ca.issue_cert("127.0.0.1").private_key_and_cert_chain_pem.write_to_path(pem)
    secret.write_text("0123456789abcdef" * 2)
    server = Server(f"--tls-cert={pem}", f"--tls-key={pem}", f"--client-secret-file={secret}")
    request.addfinalizer(server.stop)
    start(f"{server.address}?ca_file={ca_file}&secret_file={secret}").stop()
    with pytest.raises(tooz.ToozError, match="secret"):
        start(f"{server.address}?ca_file={ca_file}")


@pytest.mark.parametrize(
    ("url", "message"),
    [
        ("{}?ssl=true", "use one of.*tls"),
        ("{}?tls=maybe", "true or false"),
        ("{}?lock_timeout=300", "lock_timeout.*250"),
        ("{}?timeout=soon", "must be seconds"),
        ("{}?drain_timeout=-1", "start failed.*drain_timeout"),
        (":hunter2@{}", "secret_file"),
    ],
)
def test_invalid_url_fails_at_startup(server: Server, url: str, message: str) -> None:
    with pytest.raises(tooz.ToozError, match=message) as raised:
        start(url.format(server.address))
    assert "hunter2" not in str(raised.value)
