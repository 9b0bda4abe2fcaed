"""Keys and lists of keys."""

from collections.abc import Iterable
from itertools import islice
from typing import Any, Protocol, cast

from ._errors import TicketInvalidInput
from ._ticketing import MAX_KEY_LIST
from ._ticketing import key_for as key_for_bytes


class StringLike(Protocol):
    """An object that stands for a string, such as a Django lazy string or a `UserString`."""

    def casefold(self) -> object: ...


def key_for(name: str | bytes | StringLike) -> str:
    """Maps any name to a valid key. The result is the same in every language and every version.

    A valid key (1 to 128 bytes of UTF-8 without a space, CR or LF) is returned unchanged.
    Any other name becomes a readable prefix followed by a hash.

    >>> key_for("seat:12"), key_for("Main Hall")
    ('seat:12', 'Main_Hall#9a944fd26a72d6044726d73b90a44b8a')
    """
    try:
        # A file name from `os.listdir` maps to the same key as its bytes do in other languages.
        return key_for_bytes(name if isinstance(name, bytes) else to_key(name, "name").encode(errors="surrogateescape"))
    except UnicodeEncodeError:
        raise TicketInvalidInput("name is not valid Unicode: it contains a lone surrogate") from None


def to_key(key: Any, argument: str = "key") -> str:
    """Converts a string-like object to `str`."""
    # `isinstance` would also accept a proxy that reports `str` as its `__class__`.
    if issubclass(type(key), str):
        return key  # type: ignore[no-any-return]
    if not is_string_like(key):
        raise TypeError(f"{argument} must be a string, not {type(key).__name__}")
    return str(key)


def to_keys(keys: Any) -> list[str]:
    """Converts a collection or an iterator. Rejects a string, which would yield one key per character."""
    if not is_key_list(keys):
        raise TypeError(f"keys must be an iterable of keys, such as ['a', 'b'], not {keys!r}")
    return [to_key(key, "each key") for key in read_keys(keys)]


def read_keys[K](keys: Iterable[K]) -> list[K]:
    """Reads just enough for the core to reject a list that is too long, because an iterator can be endless."""
    return list(islice(keys, MAX_KEY_LIST + 1))


def is_key_list(value: object) -> bool:
    return not isinstance(value, (str, bytes)) and isinstance(value, Iterable) and not is_string_like(value)


def is_string_like(value: Any) -> bool:
    """Whether the value has the methods of a string, or iterates over the characters of its `str`."""
    if hasattr(value, "casefold"):
        return True
    has_own_str = any("__str__" in vars(cls) for cls in type(value).__mro__[:-1])
    if not has_own_str or not hasattr(value, "__iter__") or hasattr(value, "__next__"):
        return False
    text = str(value)
    return list(islice(cast("Iterable[object]", value), len(text) + 1)) == list(text)


def describe_keys(keys: object) -> str:
    """Describes one or more locks in a message. Like the core, it names at most five keys."""
    if not isinstance(keys, list):
        return f"lock {keys!r}"
    names = [repr(key) for key in cast("list[object]", keys)]
    more = f" and {len(names) - 5} more" if len(names) > 5 else ""
    return f"the set of locks {', '.join(names[:5])}{more}"
