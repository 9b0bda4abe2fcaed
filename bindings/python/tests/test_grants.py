"""Grants as JSON, and their adoption."""

from __future__ import annotations

import dataclasses
import json
from collections.abc import Callable
from typing import Any

import pytest
import ticketing
from support import is_free
from ticketing import Grant

FORMS: dict[str, Callable[[Grant], Any]] = {
    "object": lambda grant: grant,
    "text": Grant.to_json,
    "bytes": lambda grant: grant.to_json().encode(),
    "dict": lambda grant: json.loads(json.dumps(grant.to_dict())),
}


def test_json_round_trips_extreme_values() -> None:
    grant = Grant('"é😀', 2**64 - 1, 2**53 + 1, "ab" * 16, 29.5)
    assert Grant.from_json(grant.to_json()) == Grant.from_dict(grant.to_dict()) == grant
    assert grant.to_dict() == {**dataclasses.asdict(grant), "token": str(grant.token), "owner": str(grant.owner)}


@pytest.mark.parametrize("form", FORMS.values(), ids=FORMS)
async def test_every_form_can_be_adopted(broker: ticketing.TicketBroker, key: str, form: Callable[[Grant], Any]) -> None:
    grant = broker.acquire_sync(key, lease=30).detach()
    async with await broker.adopt(form(grant), lease=200) as ticket:
        assert isinstance(ticket, ticketing.Ticket) and ticket.token == grant.token and ticket.remaining() > 100
    assert is_free(broker, key)
    grants = broker.acquire_all_sync([key], lease=30).detach()
    with broker.adopt_sync([form(grant) for grant in grants]) as tickets:
        assert tickets.tokens == {key: grants[0].token}


def test_invalid_grants_are_rejected(broker: ticketing.TicketBroker, key: str) -> None:
    untyped: Any = broker
    with broker.lock(key, raise_on_release_error=True) as ticket:
        with pytest.raises(ticketing.TicketNotHeld):
            broker.adopt_sync({"key": key, "token": ticket.token + 1})
        malformed: list[Any] = ["", "{", b"\xff", "\ud800", {}, [], "[]", {"key": key, "token": -1}, [[]]]
        for grant in malformed:
            with pytest.raises(ticketing.TicketInvalidInput, match="grant"):
                broker.adopt_sync(grant)
        for grant in (None, 7, ticket, [7]):
            with pytest.raises(TypeError, match="grant must be"):
                untyped.adopt_sync(grant)
