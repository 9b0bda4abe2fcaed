"""Plain data types."""

import datetime
import os
from dataclasses import dataclass, field
from typing import NamedTuple

#: A duration: whole or fractional seconds, or a `timedelta`.
Seconds = int | float | datetime.timedelta
#: The options of an acquire or a campaign, by the core's names. A missing one has the core's default.
type Options = dict[str, object]


class Place(NamedTuple):
    """The position of an acquire in its key's queue."""

    #: 1 is the head of the queue. 0 means that the acquire is not queued: not yet sent, or completed.
    place: int
    #: The number of waiters for the key.
    waiters: int


@dataclass(frozen=True)
class Leader:
    """The winner of an election. See `TicketBroker.campaign`."""

    #: The value that the leader published.
    value: str
    #: The leader's fencing token, which exceeds that of every earlier leader.
    token: int


@dataclass(frozen=True)
class KeyStatus:
    """The state of a key at one instant during a query. It can be outdated on arrival."""

    #: The winner of the key's election. `None` if the key is free, or its holder has published no value.
    leader: Leader | None
    #: The number of holders: 0 if the key is free, and more than 1 only for shares.
    holders: int
    #: The length of the queue.
    waiters: int


@dataclass(frozen=True)
class ConnectionStatus:
    """The status of one of a client's connections."""

    #: The configured address.
    address: str
    #: Whether a session is open.
    open: bool
    #: The server's fencing domain, if it reported one.
    domain: str | None
    #: The server's node ID, if it reported one.
    node: int | None
    #: Whether the node is the leader, or `None` if unknown.
    leads: bool | None
    #: Whether protocol extension 1 is in use.
    extension: bool
    #: Why the last connection attempt failed or the last session closed. `None` while open.
    last_error: str | None


@dataclass(frozen=True)
class TlsOptions:
    """Options for verifying server certificates, and the optional client certificate.

    By default, the operating system's verifier and trust store validate the chain, and
    the certificate must match the host of the address.

    >>> private_ca = TlsOptions(ca_file="/etc/ticketing/ca.pem")
    """

    #: A PEM file of certificates to trust instead of the system trust store.
    ca_file: str | os.PathLike[str] | None = None
    #: Like `ca_file`, but the PEM data itself. Both can be set.
    ca_pem: str | bytes | None = field(default=None, repr=False)
    #: The name that the certificate must match, instead of the host of each address.
    server_name: str | None = None
    #: Disables all verification. Anyone on the network path can then read and modify
    #: traffic, and forge grants. For experiments only.
    dangerously_accept_any_certificate: bool = False
    #: A PEM file with the client certificate chain. It is read again on each reconnect.
    cert_file: str | os.PathLike[str] | None = None
    #: A PEM file with the private key of `cert_file`.
    key_file: str | os.PathLike[str] | None = None
