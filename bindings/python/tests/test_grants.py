"""Grants as JSON, and their adoption."""

import dataclasses
import json
import pickle
from collections.abc import Callable
from typing import Any

import pytest
import ticketing
from support import Server, is_free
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
        assert isinstance(ticket, ticketing.Ticket) and ticket.token > grant.token and ticket.remaining() > 100
        with pytest.raises(ticketing.TicketNotHeld):
            await broker.adopt(form(grant))
    assert is_free(broker, key)
    grants = broker.acquire_all_sync([key], lease=30).detach()
    with broker.adopt_sync([form(grant) for grant in grants]) as tickets:
        assert tickets.tokens[key] > grants[0].token


@pytest.mark.parametrize("form", [*FORMS.values(), dataclasses.asdict], ids=[*FORMS, "asdict"])
def test_share_survives_every_form(broker: ticketing.TicketBroker, key: str, form: Callable[[Grant], Any]) -> None:
    with broker.hold(key, limit=3) as first:
        grant = broker.acquire_sync(key, limit=3).detach()
        with broker.adopt_sync(form(grant)) as ticket:
            assert isinstance(ticket, ticketing.Ticket) and ticket.token > grant.token > first.token
            for held in (grant, ticket):
                assert (held.generation, held.slot, held.limit) == (first.token, 1, 3)


async def test_renewal_leaves_a_grant_valid(server: Server, broker: ticketing.TicketBroker, key: str) -> None:
    grant = (await broker.acquire(key, lease=30)).detach()
    await broker.renew(key, grant.token, 200)
    assert server.lock(key)["lease_left_seconds"] > 100
    await broker.release(key, grant.token)
    with pytest.raises(ticketing.TicketNotHeld):
        broker.renew_sync(key, grant.token, 200)


def test_share_survives_json_and_pickling() -> None:
    exclusive = Grant("k", 2**64 - 1, 7, "ab" * 16, 29.123456789)
    fields = exclusive.to_dict() | {"generation": str(2**64 - 2), "slot": 2, "limit": 65_535}
    share = Grant.from_dict(fields)
    assert share.to_dict() == fields and share != exclusive
    assert Grant.from_json(share.to_json()) == pickle.loads(pickle.dumps(share)) == share
    assert b"ticketing._" not in pickle.dumps(share)
    assert share.from_json(exclusive.to_json()) == exclusive


def test_exclusive_grant_has_only_five_fields() -> None:
    """Applications store grants, so their shape cannot change."""
    grant = Grant("k", 9, 7, None, 1.5)
    assert (grant.generation, grant.slot, grant.limit) == (9, 0, 1)
    assert dataclasses.astuple(grant) == tuple(vars(grant).values()) == ("k", 9, 7, None, 1.5)
    assert pickle.loads(pickle.dumps(grant)) == grant


def test_invalid_grants_are_rejected(broker: ticketing.TicketBroker, key: str) -> None:
    untyped: Any = broker
    with broker.hold(key) as ticket:
        with pytest.raises(ticketing.TicketNotHeld):
            broker.adopt_sync({"key": key, "token": ticket.token + 1})
        malformed: list[Any] = ["", "{", b"\xff", "\ud800", {}, [], "[]", {"key": key, "token": -1}, [[]]]
        for grant in malformed:
            with pytest.raises(ticketing.TicketInvalidInput, match="grant"):
                broker.adopt_sync(grant)
        for grant in (None, 7, ticket, [7]):
            with pytest.raises(TypeError, match="grant must be"):
                untyped.adopt_sync(grant)
