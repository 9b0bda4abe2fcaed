"""Input validation: invalid values are rejected before anything is sent, and never clamped."""

import asyncio
import contextlib
import copy
import datetime
import inspect
import pathlib
import socket
import struct
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import ticketing
from support import Server, python, stdout_of

BAD_KEYS = ["", " ", "two words", "line\nfeed", "\r", "k" * 129, "€" * 43, "\udcff", "\ud800"]
BAD_LEASES = [0, 0.0, 250.001, 251, 256, 2**32 + 1, 2**64, 10**40, -1, -0.001, float("nan"), float("inf"), 1e300]
BAD_WAITS = [86_400.001, 86_401, 2**32, 2**63, 10**400, -1, -(10**9999), -0.001, float("nan"), float("-inf"), 1e300]
BAD_DELTAS = [datetime.timedelta(seconds=-1), datetime.timedelta.max, datetime.timedelta.min]


class MockServer:
    """A mock server that accepts clients and records everything they send except keepalives."""

    def __init__(self) -> None:
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{self.listener.getsockname()[1]}"
        self.received = b""
        self.tokens: Iterator[int] = iter(())
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self) -> None:
        while True:
            try:
                client, _ = self.listener.accept()
            except OSError:
                return
            threading.Thread(target=self.serve, args=(client,), daemon=True).start()

    def serve(self, client: socket.socket) -> None:
        with client, client.makefile("rb") as reader, contextlib.suppress(OSError):
            client.sendall(b"TICKETING/1 nonce\n")
            reader.readline()
            client.sendall(b"L\n")
            while op := reader.read(1):
                if op == b"\n":
                    continue
                # An acquire carries a wait, a lease and an owner; a release carries a token. The key follows.
                frame = op + reader.read(10 if op == b"A" else 8) + reader.readline().rstrip(b"\n")
                self.received += frame
                self.respond(client, frame)

    def respond(self, client: socket.socket, frame: bytes) -> None:
        token = next(self.tokens, None)
        if frame[:1] == b"A" and token is not None:
            owner, key = frame[3:11], frame[11:]
            client.sendall(b"A" + struct.pack(">Q", token) + owner + key + b"\n")
        elif frame[:1] == b"R":
            client.sendall(frame + b"\n")

    def close(self) -> None:
        self.listener.close()


@pytest.fixture
def mock_server() -> Iterator[MockServer]:
    mock_server = MockServer()
    yield mock_server
    mock_server.close()


@pytest.fixture
def mock_broker(mock_server: MockServer) -> Iterator[ticketing.TicketBroker]:
    """A client that is connected to the mock server."""
    with ticketing.TicketBroker(mock_server.address) as broker:
        broker.wait_ready_sync(60)
        yield broker


async def test_invalid_input_is_rejected_before_sending(
    mock_server: MockServer, mock_broker: ticketing.TicketBroker
) -> None:
    bad: list[dict[str, Any]] = [{"key": key} for key in BAD_KEYS]
    bad += [{"lease": lease} for lease in BAD_LEASES + BAD_DELTAS]
    bad += [{"wait": wait} for wait in BAD_WAITS + BAD_DELTAS]
    bad += [{"min_remaining": seconds} for seconds in (30.001, -1, float("nan"), 2**70)]
    bad += [{"limit": limit} for limit in (0, -1, 65_536, 2**32 + 2, 2**64 + 2, -(10**9999))]
    bad += [{"shared": True, "limit": 2}]
    for arguments in bad:
        arguments = {"key": "k", "wait": 30, "lease": 30, **arguments}
        with pytest.raises(ticketing.TicketInvalidInput) as caught:
            await mock_broker.acquire(**arguments)
        assert isinstance(caught.value, ValueError), arguments
        with pytest.raises(ticketing.TicketInvalidInput):
            mock_broker.acquire_sync(**arguments)
    for key in BAD_KEYS:
        with pytest.raises(ticketing.TicketInvalidInput):
            await mock_broker.release(key, 7)
        with pytest.raises(ticketing.TicketInvalidInput):
            mock_broker.try_acquire_sync(key)
    for token in (-1, 2**64, 10**9999):
        with pytest.raises(ticketing.TicketInvalidInput):
            await mock_broker.release("k", token)
    for timeout in (-1, float("nan"), float("inf")):
        with pytest.raises(ticketing.TicketInvalidInput):
            mock_broker.wait_ready_sync(timeout)
    # Very long timeouts are valid, as in every SDK.
    long: list[ticketing.Seconds] = [1e300, 10**400, datetime.timedelta.max]
    for long_timeout in long:
        await mock_broker.wait_ready(long_timeout)
    assert mock_server.received == b""


async def test_wrong_types_raise_type_error(
    mock_server: MockServer, mock_broker: ticketing.TicketBroker
) -> None:
    untyped: Any = mock_broker
    for value in (None, "1", b"1", [], True, 1j, object()):
        with pytest.raises(TypeError, match="lease must be seconds"):
            await untyped.acquire("k", lease=value)
        with pytest.raises(TypeError):
            untyped.acquire_sync("k", wait=value)
    for limit in ("2", 2.0, True):
        with pytest.raises(TypeError, match="limit must be an int"):
            await untyped.acquire("k", limit=limit)
    for shared in (None, "no", 1):
        with pytest.raises(TypeError, match="shared must be a bool"):
            await untyped.acquire("k", shared=shared)
    for key in (None, b"k", 7, ["k"]):
        with pytest.raises(TypeError):
            await untyped.acquire(key)
        with pytest.raises(TypeError):
            untyped.release_sync(key, 7)
    for token in (None, "7", 7.0, True):
        with pytest.raises(TypeError):
            await untyped.release("k", token)
    assert mock_server.received == b""


def failing_subclass(kind: type[Any]) -> type[Any]:
    """Returns a subclass of `kind` whose conversion and comparison methods fail when called."""

    def fail(*_: Any) -> Any:
        raise AssertionError("an overridden method was called")

    names = ("__repr__", "__str__", "__format__", "__eq__", "__lt__", "__gt__", "__index__", "__int__", "__float__")
    return type("Subclass", (kind,), {"__hash__": None, **dict.fromkeys(names, fail)})


def test_subclass_methods_are_not_called(mock_broker: ticketing.TicketBroker) -> None:
    for kind, value in ((int, -1), (int, 2**70), (float, -1), (float, "nan"), (datetime.timedelta, -1)):
        number = failing_subclass(kind)(value)
        with pytest.raises(ticketing.TicketInvalidInput):
            mock_broker.acquire_sync("k", number)
    with pytest.raises(ticketing.TicketInvalidInput):
        mock_broker.release_sync("k", failing_subclass(int)(-1))
    with pytest.raises(ticketing.TicketInvalidInput):
        mock_broker.acquire_sync(failing_subclass(str)("two words"))
    mock_broker.wait_ready_sync(failing_subclass(int)(60))


def test_invalid_settings_are_rejected() -> None:
    broker: Any = ticketing.TicketBroker
    for addresses in ([], [""], ["127.0.0.1:65536"], "127.0.0.1:port", ":5225", "[::1", "two words:5225", ["\udcff:1"]):
        with pytest.raises(ticketing.TicketInvalidInput):
            broker(addresses)
    for max_pending in (0, -1, 10**9999):
        with pytest.raises(ticketing.TicketInvalidInput):
            broker("127.0.0.1:1", max_pending=max_pending)
    for domain in ("", "xyz", "0" * 31, "\ud800"):
        with pytest.raises(ticketing.TicketInvalidInput):
            broker("127.0.0.1:1", expect_domain=domain)
    for ca_file in ("/nowhere/ca.pem", b"/nowhere/ca.pem", pathlib.Path("/nowhere/ca.pem")):
        with pytest.raises(ticketing.TicketTlsError, match="cannot read CA file"):
            broker("127.0.0.1:1", tls=ticketing.TlsOptions(ca_file=ca_file))  # type: ignore[arg-type]
    for secret in ({"secret": "secret \ud800"}, {"tls": ticketing.TlsOptions(ca_pem="secret \ud800")}):
        with pytest.raises(ticketing.TicketInvalidInput, match="lone surrogate") as caught:
            broker("127.0.0.1:1", **secret)
        assert caught.value.__suppress_context__
    wrong: list[Any] = [None, 7, [7], [b"127.0.0.1:1"]]
    for addresses in wrong:
        with pytest.raises(TypeError):
            broker(addresses)
    for arguments in (
        {"secret": 7},
        {"secret": [7]},
        {"max_pending": "1"},
        {"max_pending": 1.0},
        {"max_pending": True},
        {"only_configured": "no"},
        {"client_name": b"payroll"},
        {"expect_domain": 7},
        {"tls": "yes"},
        {"tls": ticketing.TlsOptions(ca_file=7)},  # type: ignore[arg-type]
        {"tls": ticketing.TlsOptions(ca_pem=7)},  # type: ignore[arg-type]
        {"tls": ticketing.TlsOptions(server_name=7)},  # type: ignore[arg-type]
    ):
        with pytest.raises(TypeError, match=" not "):
            broker("127.0.0.1:1", **arguments)


def test_bad_constructor_arguments_raise_only_type_error() -> None:
    body = """
    import ticketing
    constructors = [lambda: ticketing.TicketBroker(["127.0.0.1:1"], tokn="x")]
    constructors += [ticketing.TicketBroker, ticketing.Ticket, ticketing.Lock, ticketing.Acquire]
    for construct in constructors:
        try:
            construct()
        except TypeError:
            pass
        else:
            raise AssertionError(construct)
    """
    assert stdout_of(python(body)) == ""


def test_secrets_are_redacted(mock_server: MockServer) -> None:
    with ticketing.TicketBroker(mock_server.address, secret="a very secret secret") as broker:
        assert "secret" not in repr(broker) + repr(vars(broker)) + str(broker.connections())


async def test_tokens_are_exact(mock_server: MockServer, mock_broker: ticketing.TicketBroker) -> None:
    numbers = [1, 2**31, 2**32 - 1, 2**53 - 1, 2**53, 2**53 + 1, 2**63 - 1, 2**63, 2**64 - 1]
    for token in numbers:
        mock_server.tokens = iter([token])
        ticket = await mock_broker.acquire("k")
        assert ticket.token == token
        mock_server.received = b""
        await ticket.release()
        assert mock_server.received == b"R" + struct.pack(">Q", token) + b"k"
    for token in [0, *numbers]:
        mock_server.received = b""
        await asyncio.to_thread(mock_broker.release_sync, "k", token)
        assert mock_server.received == b"R" + struct.pack(">Q", token) + b"k"


def test_every_acquire_validates_deadline_and_resolve(broker: ticketing.TicketBroker) -> None:
    untyped: Any = broker
    calls: list[Any] = [
        lambda **options: untyped.acquire("k", **options).wait_sync(),
        lambda **options: untyped.try_acquire("k", **options).wait_sync(),
        lambda **options: untyped.acquire_all(["k"], **options).wait_sync(),
        lambda **options: untyped.acquire_sync("k", **options),
        lambda **options: untyped.try_acquire_sync("k", **options),
        lambda **options: untyped.acquire_all_sync(["k"], **options),
        lambda **options: untyped.hold("k", **options).__enter__(),
        lambda **options: untyped.campaign("k", "a", **options).__enter__(),
    ]
    for call in calls:
        for deadline in (-1, float("nan")):
            with pytest.raises(ticketing.TicketInvalidInput, match="invalid deadline"):
                call(deadline=deadline)
        for name in ("deadline", "resolve", "stop"):
            with pytest.raises(TypeError, match=name):
                call(**{name: "1"})


@pytest.mark.parametrize(
    "name",
    ["acquire", "acquire_sync", "try_acquire", "try_acquire_sync", "acquire_all", "acquire_all_sync", "hold", "try_hold", "campaign"],
)
def test_every_option_reaches_the_core(broker: ticketing.TicketBroker, name: str) -> None:
    """Options are passed by name, so the core would ignore a parameter that it does not know."""
    method = getattr(broker, name)
    args = ["k", "a"] if name == "campaign" else [["k"] if "_all" in name else "k"]
    for option in list(inspect.signature(method).parameters)[len(args) :]:
        with pytest.raises(TypeError, match=f"^{option} must be"):
            result = method(*args, **{option: object()})
            result.wait_sync() if "acquire" in name else result.__enter__()


@pytest.mark.parametrize("kind", [ticketing.Ticket, ticketing.Tickets, ticketing.Leadership, ticketing.Lock])
def test_ticket_or_lock_cannot_be_created_directly(kind: Any) -> None:
    with pytest.raises(TypeError, match="use a method of TicketBroker"):
        kind("k", 7)


def test_addrs_of_the_wrong_type_are_named() -> None:
    with pytest.raises(TypeError, match="addrs must be .*, not NoneType"):
        ticketing.TicketBroker(None)  # type: ignore[arg-type]


def test_copy_of_a_lock_is_independent(broker: ticketing.TicketBroker) -> None:
    lock = broker.hold("k", shared=True)
    with copy.copy(lock) as first, lock as second:
        assert first.token != second.token


def test_secret_file(tmp_path: Path) -> None:
    path = tmp_path / "secret"
    path.write_text("a secret that only this test knows\n")
    server = Server("--client-secret-file", str(path))
    with ticketing.connect(server.address, secret_file=path) as broker:
        broker.wait_ready_sync()
    with pytest.raises(ticketing.TicketInvalidInput, match="absent"):
        ticketing.connect(server.address, secret_file=tmp_path / "absent")
    with pytest.raises(TypeError, match="secret_file must be a path"):
        ticketing.connect(server.address, secret_file=7)  # type: ignore[arg-type]
    server.stop()
