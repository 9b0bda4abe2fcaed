"""What the framework adapters share: defaults, startup checks and key templates."""

import importlib.util
import re
import string
import threading
from collections.abc import Collection, Mapping, Sequence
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


class _KeyFormatter(string.Formatter):
    """Rejects a default `repr`, with which each process would silently lock another key."""

    def get_field(self, field_name: str, args: Sequence[Any], kwargs: Mapping[str, Any]) -> Any:
        value, name = super().get_field(field_name, args, kwargs)
        if not isinstance(value, str) and re.search(r" at 0x[0-9a-f]+>", str(value)):
            raise ValueError(f"{{{field_name}}} contains a memory address, which differs between processes; use an ID")
        return value, name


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
        except (AttributeError, LookupError, TypeError, ValueError) as error:
            raise self._error(f"it does not match the arguments of this call: {error!r}") from error

    def _error(self, problem: str) -> TicketInvalidInput:
        return TicketInvalidInput(f"{self._option} is invalid: {self._template!r}: {problem}")
