"""Warnings about code that runs without its lock or blocks an event loop."""

import asyncio
import concurrent.futures
import contextlib
import inspect
import re
import types
import warnings
from collections.abc import Callable, Container
from typing import Any, cast

from ._errors import TicketWarning
from ._keys import describe_keys
from ._loop import running_loop

#: The call that a warning recommends, as a format string for the keys.
HOLD_USAGE = "hold({!r})"

_GENERATORS = types.GeneratorType, types.AsyncGeneratorType
#: The public base classes of what `contextmanager` and `asynccontextmanager` create.
_GENERATOR_CONTEXTS = contextlib.ContextDecorator, contextlib.AsyncContextDecorator
_LAZY = *_GENERATORS, types.CoroutineType
_FUTURES = asyncio.Future, concurrent.futures.Future


def is_generator_function(function: object) -> bool:
    return inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function)


def result_checker(function: Callable[..., object]) -> Callable[[Any], None]:
    """Returns a check for a result of `function` whose code would run after the release.

    It raises `TypeError` if that code is the function's own. Any other generator, coroutine or future may not need
    the lock, so it only causes a warning.
    """
    is_async = inspect.iscoroutinefunction(function)
    wraps_generator = is_generator_function(inspect.unwrap(function))

    def check(result: Any) -> None:
        # `isinstance` would evaluate a lazy object.
        kind = type(cast("object", result))
        if kind is types.CoroutineType and not is_async:
            result.close()
            remedy = "await it in an `async def`"
            raise TypeError(f"{function!r} returned a coroutine, which would run after the release: {remedy}")
        if wraps_generator and (kind in _GENERATORS or issubclass(kind, _GENERATOR_CONTEXTS)):
            raise TypeError(f"{function!r} wraps a generator, which would run after the release: use `with` inside it")
        if kind in _LAZY or issubclass(kind, _FUTURES) and not result.done():
            remedy = "finish it before returning, or use `with`"
            message = f"{function!r} returned a {kind.__name__}, which runs after the release: {remedy}"
            warnings.warn(message, TicketWarning, stacklevel=3)

    return check


def warn_of_template(keys: object, parameters: Container[str]) -> None:
    """Warns if a decorator's key names a parameter, as a Celery task's would. Other braces are ordinary text."""
    # `isinstance` would evaluate a lazy string.
    for key in cast("list[object]", keys) if type(keys) is list else [keys]:
        if type(key) is str and any(name in parameters for name in re.findall(r"\{(\w+)[^{}]*\}", key)):
            remedy = "use `with` and an f-string inside the function"
            message = f"key {key!r} is not a template, so all calls lock that same text: {remedy}"
            warnings.warn(message, TicketWarning, stacklevel=3)


def warn_discarded(keys: object, consequence: str, usage: str = HOLD_USAGE) -> None:
    """Called from a finalizer."""
    remedy = f"use `with broker.{usage.format(keys)}:` (`async with` in a coroutine) around the critical section"
    warnings.warn(f"{describe_keys(keys)} {consequence}: {remedy}", TicketWarning, stacklevel=3)


def warn_in_loop(subject: str, remedy: str, until: str = "the lock is acquired") -> None:
    """Warns the caller's caller if an event loop is running on this thread."""
    if running_loop() is not None:
        message = f"{subject} blocks the event loop until {until}: {remedy}"
        warnings.warn(message, TicketWarning, stacklevel=3)
