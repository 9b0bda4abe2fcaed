"""A detached lock, and its JSON form."""

import json
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, cast

from ._ticketing import format_grant, parse_grant


@dataclass(frozen=True)
class Grant:
    """A held lock as plain data. It is not released automatically.

    Send it to another process, in any language. That process continues with
    `broker.adopt(grant)`, which succeeds once, or passes the key and token to `broker.renew` or `broker.release`.

    >>> grant = Grant.from_json('{"key": "seat:12", "token": "9"}')
    >>> grant.to_json()
    '{"key":"seat:12","token":"9","owner":"0","domain":null,"remaining":0}'
    >>> Grant.from_dict(grant.to_dict()) == grant
    True
    """

    #: The key of the lock.
    key: str
    #: The fencing token.
    token: int
    #: The owner ID of the acquire.
    owner: int
    #: The fencing domain (32 hexadecimal digits), if the server reported one.
    domain: str | None
    #: A lower bound on the remaining lease when the ticket was detached, in seconds.
    remaining: float

    @property
    def generation(self) -> int:
        """See `Ticket.generation`."""
        return self.token

    @property
    def slot(self) -> int:
        """See `Ticket.slot`."""
        return 0

    @property
    def limit(self) -> int:
        """See `Ticket.limit`."""
        return 1

    def to_json(self) -> str:
        """Returns the JSON form that all SDKs share. `token` and `owner` are decimal strings.

        A share adds `generation`, also a decimal string, and the numbers `slot` and `limit`.
        """
        return format_grant(json.dumps(vars(self)))

    def to_dict(self) -> dict[str, Any]:
        """Returns the JSON form as a `dict`, for example to pass it to a Celery task."""
        return dict(json.loads(self.to_json()))

    @classmethod
    def from_json(cls, text: str | bytes) -> Grant:
        """Parses the JSON form. Raises `TicketInvalidInput`, which names the invalid field."""
        return cls._from_native(*parse_grant(grant_json(text)))

    @classmethod
    def from_dict(cls, fields: Mapping[str, Any]) -> Grant:
        """The inverse of `to_dict`. Raises `TicketInvalidInput`, which names the invalid field."""
        return cls._from_native(*parse_grant(grant_json(fields)))

    @classmethod
    def _from_native(cls, fields: tuple[str, int, int, str | None, float], share: tuple[int, int, int] | None) -> Grant:
        if share is not None:
            return SharedGrant(*fields, *share)
        return Grant(*fields) if cls is SharedGrant else cls(*fields)


@dataclass(frozen=True)
class SharedGrant(Grant):
    """The grant of a share. A subclass, because `asdict`, `astuple` and pickles expose the fields of `Grant`."""

    # A field needs a default to hide a property of the base class.
    generation: int = 0  # pyright: ignore[reportIncompatibleMethodOverride]
    slot: int = 0  # pyright: ignore[reportIncompatibleMethodOverride]
    limit: int = 1  # pyright: ignore[reportIncompatibleMethodOverride]

    def __reduce__(self) -> tuple[Any, ...]:
        # Pickles outlive releases, so they must not name this private class.
        return Grant.from_json, (self.to_json(),)


def grant_json(grant: Any) -> str:
    """Converts any form of a grant, or a list of them, to JSON for the core to validate."""
    match grant:
        case str():
            return grant
        case bytes():
            return grant.decode(errors="surrogateescape")
        case Grant():
            return json.dumps(vars(grant))
        case Mapping():
            return json.dumps({**grant})
        case list() | tuple() if all(type(it) is Grant for it in cast("list[Any]", grant)):
            return json.dumps([vars(it) for it in cast("list[Grant]", grant)])
        case list() | tuple():
            return "[" + ",".join(map(grant_json, cast("list[Any]", grant))) + "]"
        case _:
            raise TypeError(f"grant must be a Grant, its JSON text or dict, or a list, not {type(grant).__name__}")
