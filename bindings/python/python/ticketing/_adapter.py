"""What the framework adapters share: defaults, startup checks and key templates."""

import enum
import importlib.util
import re
import string
import threading
from collections.abc import Collection, Iterable, Mapping, Sequence, Sized
from typing import Any

from ._broker import TicketBroker
from ._errors import TicketInvalidInput
from ._keys import key_for

#: Outlasts a failover, and frees the lock of a killed process before the next firing of a per-minute job.
LEASE_SECS = 30
#: The server's default `--max-hold`.
KEEP_SECS = 24 * 3600


def require(package: str, distribution: str | None = None) -> None:
    """Raises `ModuleNotFoundError` unless `package`, which is also the name of an adapter, is installed.

    `distribution` is its name on PyPI, if that differs.
    """
    if importlib.util.find_spec(package) is None:
        message = f"ticketing.{package} requires {package}: install the package `{distribution or package}`"
        raise ModuleNotFoundError(message, name=package)


def check_broker(option: str, broker: object) -> TicketBroker:
    if not isinstance(broker, TicketBroker):
        raise TypeError(f"{option} must be the result of ticketing.connect(…), not {type(broker).__name__}")
    return broker


def has_other_threads() -> bool:
    """Whether threads, such as those of a pool, would go on working after `SystemExit` or `KeyboardInterrupt`."""
    return any(not thread.daemon and thread is not threading.current_thread() for thread in threading.enumerate())


def _is_collection(value: object) -> bool:
    # Strings, including lazy ones, and flags also have a length and elements, but each is a single value.
    is_scalar = isinstance(value, (bytes, bytearray, enum.Enum)) or hasattr(value, "casefold")
    return not is_scalar and isinstance(value, Sized) and isinstance(value, Iterable)


class _KeyFormatter(string.Formatter):
    """Rejects a value whose text would silently give two callers different keys for the same resource."""

    #: The field that is being formatted.
    _field = ""

    def get_field(self, field_name: str, args: Sequence[Any], kwargs: Mapping[str, Any]) -> Any:
        self._field = field_name
        return super().get_field(field_name, args, kwargs)

    def convert_field(self, value: Any, conversion: str | None) -> Any:
        field = self._field
        if not isinstance(value, str) and re.search(r" at 0x[0-9a-f]+>", str(value)):
            raise TicketInvalidInput(f"{{{field}}} contains a memory address, which differs between processes; use an ID")
        if conversion is None and _is_collection(value):
            raise TicketInvalidInput(
                f"{{{field}}} is a collection ({type(value).__name__}), and its text as one key would not lock its elements; "
                f"call broker.hold with several keys, one for each element, or write {{{field}!s}} to lock the text"
            )
        return super().convert_field(value, conversion)


class KeyTemplate:
    """A `str.format` template over the arguments `names`. `option` identifies it in errors."""

    def __init__(self, option: str, template: object, names: Collection[str]) -> None:
        if not isinstance(template, str) or not template:
            raise TicketInvalidInput(f"{option} must be a template such as 'account:{{account_id}}', not {template!r}")
        self._option = option
        self._template = template
        try:
            parts = list(string.Formatter().parse(template))
        except ValueError as error:
            raise self._error(f"{error}; write a field as {{name}}, and double a literal brace") from None
        for _, field, _, conversion in parts:
            if field is None:
                continue
            match = re.fullmatch(r"(\w+)(\.\w+|\[[^]]+])*", field)
            if not match or match[1] not in names:
                remedy = f"use one of: {', '.join(sorted(names))}" if names else "use a constant key"
                raise self._error(f"{{{field}}} is not an argument; {remedy}")
            if conversion not in (None, "s", "r", "a"):
                raise self._error(f"unknown conversion !{conversion}; use !s, !r or !a")

    def render(self, arguments: Mapping[str, object]) -> str:
        try:
            return key_for(_KeyFormatter().vformat(self._template, (), arguments))
        except TicketInvalidInput as error:
            raise self._error(str(error)) from None
        except (AttributeError, LookupError, TypeError, ValueError) as error:
            raise self._error(f"it does not match the arguments of this call: {error!r}") from error

    def _error(self, problem: str) -> TicketInvalidInput:
        return TicketInvalidInput(f"{self._option} is invalid: {self._template!r}: {problem}")
