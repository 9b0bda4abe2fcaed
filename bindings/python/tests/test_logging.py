"""Integration with Python's `logging`."""

import logging

import pytest
import ticketing
from support import Server, eventually, python, stdout_of


class RecordingHandler(logging.Handler):
    def __init__(self) -> None:
        super().__init__()
        self.records: list[logging.LogRecord] = []

    def emit(self, record: logging.LogRecord) -> None:
        self.records.append(record)


def test_connection_failures_are_logged_and_levels_respected(server: Server) -> None:
    logger, handler = logging.getLogger("ticketing"), RecordingHandler()
    logger.addHandler(handler)
    try:
        with ticketing.connect("127.0.0.1:1", server.address):
            eventually(lambda: any("127.0.0.1:1" in record.getMessage() for record in handler.records))
        assert {record.levelno for record in handler.records} == {logging.WARNING}
        assert {record.name for record in handler.records} == {"ticketing"}
        logger.setLevel(logging.DEBUG)
        with ticketing.connect(server.address):
            eventually(lambda: any("session open" in record.getMessage() for record in handler.records))
    finally:
        logger.removeHandler(handler)
        logger.setLevel(logging.NOTSET)


def test_nothing_is_printed_without_logging_config() -> None:
    script = """
        import ticketing, time
        with ticketing.connect("127.0.0.1:1") as broker:
            try:
                broker.acquire_sync("k", wait=0)
            except ticketing.TicketNotConnected:
                print("done")
    """
    assert stdout_of(python(script)) == "done\n"


def test_a_hold_without_a_server_warns_without_logging_config() -> None:
    script = """
        import socket, sys, ticketing
        sys.stderr = sys.stdout
        with socket.socket() as unused:
            unused.bind(("127.0.0.1", 0))
            with ticketing.connect("%s:%d" % unused.getsockname()) as broker:
                try:
                    broker.hold("k", wait=8).acquire_sync()
                except ticketing.TicketNotConnected:
                    pass
    """
    assert stdout_of(python(script)).count("no server is available") == 1


def test_an_unconfirmed_deferred_release_warns_without_logging_config(server: Server) -> None:
    script = f"""
        import os, signal, sys, ticketing
        sys.stderr = sys.stdout
        with ticketing.connect("{server.address}") as broker:
            with broker.acquire_sync("k", hold_at_least=60):
                os.kill({server.process.pid}, signal.SIGKILL)
    """
    output = stdout_of(python(script))
    assert output.count("is unconfirmed") == 1 and "minimum hold" in output and "connection failed" not in output


def test_failing_or_hanging_handler_does_not_block_the_client(
    broker: ticketing.TicketBroker, server: Server
) -> None:
    script = """
        import logging, sys, threading, ticketing
        raised, hung = threading.Event(), threading.Event()
        class Bad(logging.Handler):
            def handle(self, record):
                if raised.is_set():
                    hung.set()
                    threading.Event().wait()
                raised.set()
                raise RuntimeError("handler failed")
        logging.getLogger("ticketing").addHandler(Bad())
        for _ in range(2):
            broken = ticketing.connect("127.0.0.1:1", "127.0.0.1:2")
        assert raised.wait(60) and hung.wait(60)
        # The handler is blocked permanently. Produce more records than the log queue can buffer.
        brokers = [ticketing.connect(*(f"127.0.0.1:{port}" for port in range(1, 100))) for _ in range(10)]
        with ticketing.connect(sys.argv[1]) as broker:
            for _ in range(100):
                broker.acquire_sync("hung-log", wait=60).release_sync()
        print("done", flush=True)
    """
    assert stdout_of(python(script, server.address)) == "done\n"


@pytest.mark.parametrize("level", [logging.WARNING, logging.DEBUG])
def test_handler_may_use_the_broker(broker: ticketing.TicketBroker, key: str, level: int) -> None:
    logger, used = logging.getLogger("ticketing"), []

    class LockingHandler(logging.Handler):
        def emit(self, record: logging.LogRecord) -> None:
            broker.acquire_sync(key, wait=60).release_sync()
            used.append(record)

    handler = LockingHandler()
    logger.addHandler(handler)
    logger.setLevel(level)
    try:
        with ticketing.connect("127.0.0.1:1"):
            eventually(lambda: bool(used))
    finally:
        logger.removeHandler(handler)
        logger.setLevel(logging.NOTSET)
