"""The functions that create a client."""

import os

from ._broker import DEFAULT_DRAIN_TIMEOUT, TicketBroker
from ._ticketing import Client
from ._types import Seconds, TlsOptions


def from_env(
    *, max_pending: int | None = None, only_configured: bool = False, drain_timeout: Seconds = DEFAULT_DRAIN_TIMEOUT
) -> TicketBroker:
    """Creates a client from the `TICKETING_*` variables in `os.environ`. It connects in the background.

    `TICKETING_SERVERS` is required. The others set the secret, TLS, the fencing domain and the client name, as for
    the CLI. The arguments are the settings of `TicketBroker` that have no variable.

    Raises `TicketInvalidInput`, which names a missing, empty, invalid or misspelled variable, and the other
    errors of `TicketBroker`.
    """
    variables = [(name, value) for name, value in os.environ.items() if name.startswith("TICKETING_")]
    broker = TicketBroker.__new__(TicketBroker)
    broker._open(drain_timeout, lambda secs: Client.from_env(variables, max_pending, only_configured, secs))
    return broker


def connect(
    *addrs: str | list[str] | tuple[str, ...],
    secret: str | bytes | None = None,
    secret_file: str | os.PathLike[str] | None = None,
    tls: bool | TlsOptions = False,
    expect_domain: str | None = None,
    max_pending: int | None = None,
    only_configured: bool = False,
    client_name: str | None = None,
    drain_timeout: Seconds = DEFAULT_DRAIN_TIMEOUT,
) -> TicketBroker:
    """Creates a client for these servers, which connects in the background. See `TicketBroker`.

    Pass the addresses as separate arguments, a comma-separated string or a list.

    >>> broker = connect("127.0.0.1:5225")
    >>> broker.close_sync()
    """
    return TicketBroker(
        [address for addr in addrs for address in (addr if isinstance(addr, (list, tuple)) else [addr])],
        secret=secret,
        secret_file=secret_file,
        tls=tls,
        expect_domain=expect_domain,
        max_pending=max_pending,
        only_configured=only_configured,
        client_name=client_name,
        drain_timeout=drain_timeout,
    )
