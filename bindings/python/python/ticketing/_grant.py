"""A detached lock, and its JSON form."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, cast

from ._ticketing import format_grant, parse_grant


@dataclass(frozen=True)
class Grant:
    """A held lock as plain data. It is not released automatically.

    Send it to another process, in any language. That process continues with
    `broker.adopt(grant)`, or calls `broker.release(grant.key, grant.token)`.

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

    def to_json(self) -> str:
        """Returns the JSON form that all SDKs share. `token` and `owner` are decimal strings."""
        return format_grant(json.dumps(vars(self)))

    def to_dict(self) -> dict[str, Any]:
        """Returns the JSON form as a `dict`, for example to pass it to a Celery task."""
        return dict(json.loads(self.to_json()))

    @classmethod
    def from_json(cls, text: str | bytes) -> Grant:
        """Parses the JSON form. Raises `TicketInvalidInput`, which names the invalid field."""
        return cls(*parse_grant(grant_json(text)))

    @classmethod
    def from_dict(cls, fields: Mapping[str, Any]) -> Grant:
        """The inverse of `to_dict`. Raises `TicketInvalidInput`, which names the invalid field."""
        return cls(*parse_grant(grant_json(fields)))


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
        case list() | tuple():
            return "[" + ",".join(map(grant_json, cast("list[Any]", grant))) + "]"
        case _:
            raise TypeError(f"grant must be a Grant, its JSON text or dict, or a list, not {type(grant).__name__}")
