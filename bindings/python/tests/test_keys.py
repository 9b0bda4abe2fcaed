"""Which objects are one key, and which are lists of keys."""

import asyncio
import collections
import itertools
from collections.abc import Callable, Iterator
from typing import Any

import pytest
import ticketing
from django.utils.functional import SimpleLazyObject, lazy, lazystr
from support import is_free


class Text:
    """Iterates like a string, without the methods of one."""

    def __init__(self, text: str) -> None:
        self.text = text

    def __str__(self) -> str:
        return self.text

    def __iter__(self) -> Iterator[str]:
        return iter(self.text)


@pytest.mark.parametrize("wrap", [lazystr, collections.UserString, lambda key: SimpleLazyObject(lambda: key), Text])
def test_string_like_object_is_one_key(broker: ticketing.TicketBroker, wrap: Callable[[str], Any]) -> None:
    with broker.hold(wrap("report")) as ticket:
        assert ticket.key == "report" and not is_free(broker, "report")
    with broker.hold([wrap("report"), "other"]) as both:
        assert list(both.tokens) == ["other", "report"]
    broker.release_sync(wrap("report"), broker.acquire_sync(wrap("report")).detach().token)
    assert ticketing.key_for(wrap("two words")) == ticketing.key_for("two words")
    with pytest.raises(TypeError, match="iterable of keys"):
        broker.acquire_all_sync(wrap("report"))


def test_lazy_key_of_a_decorator_is_evaluated_for_each_call(broker: ticketing.TicketBroker) -> None:
    keys = iter(["first", "second"])
    key: Any = lazy(keys.__next__, str)()
    locked = broker.hold(key)(lambda ticket: ticket.key)
    assert [locked(), locked()] == ["first", "second"]


@pytest.mark.parametrize("collect", [list, tuple, set, iter, collections.deque, dict.fromkeys])
@pytest.mark.parametrize("keys", [["a"], ["a", "a"], ["b", "a", "b"]])
def test_collections_and_iterators_are_lists(
    broker: ticketing.TicketBroker, collect: Callable[[list[str]], list[str]], keys: list[str]
) -> None:
    with broker.hold(collect(keys)) as held:
        assert list(held.tokens) == sorted(set(keys))


def test_key_for_accepts_any_name(broker: ticketing.TicketBroker) -> None:
    names: list[str | bytes] = ["", "two words", "é" * 100, "\udcfe", b"\xff"]
    with broker.hold(map(ticketing.key_for, names)) as held:
        assert len(held.tokens) == len(names)
    assert ticketing.key_for("caf\udce9") == ticketing.key_for(b"caf\xe9")
    with pytest.raises(ticketing.TicketInvalidInput, match="name is not valid Unicode"):
        ticketing.key_for("\ud800")
    with pytest.raises(TypeError, match="name must be a string"):
        ticketing.key_for(7)  # type: ignore[arg-type]


async def test_the_cancellation_of_a_large_set_names_only_its_first_keys(broker: ticketing.TicketBroker) -> None:
    stop = ticketing.StopEvent()
    with pytest.raises(ticketing.TicketNotHeld, match="'e' and 2 more"):
        async with broker.hold(list("abcdefg"), stop=stop):
            stop.set()
            await asyncio.sleep(60)


@pytest.mark.parametrize("call", ["hold", "try_hold", "acquire_all_sync"])
def test_an_endless_iterator_of_keys_is_rejected(broker: ticketing.TicketBroker, call: str) -> None:
    numbers = itertools.count()
    with pytest.raises(ticketing.TicketInvalidInput, match="invalid keys"):
        with getattr(broker, call)(f"k{number}" for number in numbers):
            pass
    assert next(numbers) == 4097
