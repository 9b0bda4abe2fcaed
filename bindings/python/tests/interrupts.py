"""Raises an exception at each step of a call at which a signal handler could."""

import asyncio
import contextlib
import itertools
import sys
import threading
from collections.abc import Callable
from types import CodeType

import ticketing
from support import eventually

_EVENTS = sys.monitoring.events
#: The interpreter runs a handler when a function starts or resumes, after a native call, and at a backward jump.
_STEPS = _EVENTS.PY_START, _EVENTS.PY_RESUME, _EVENTS.C_RETURN, _EVENTS.JUMP
_TOOL = 4
_FILES = ticketing.__path__[0], contextlib.__file__


class Interrupt(Exception):
    """Like Celery's `SoftTimeLimitExceeded`."""


def _is_in_loop_callback() -> bool:
    """asyncio only logs an exception there, so it would not reach the block."""
    try:
        return asyncio.current_task() is None
    except RuntimeError:
        return False


def _run(call: Callable[[], object], steps: range) -> list[Interrupt]:
    """Interrupts `call` at these steps. The exceptions keep their frames alive, as an error report does."""
    raised: list[Interrupt] = []
    counter, thread = itertools.count(), threading.get_ident()

    def on_event(code: CodeType, offset: int, target: object = None, *_: object) -> None:
        # No handler runs at a forward jump, or between a native `__enter__` and its block.
        is_step = target <= offset if type(target) is int else getattr(target, "__name__", None) != "__enter__"
        is_ours = code.co_filename.startswith(_FILES) and threading.get_ident() == thread
        if is_step and is_ours and not _is_in_loop_callback() and next(counter) in steps:
            raised.append(Interrupt(f"{code.co_qualname}+{offset}"))
            raise raised[-1]

    # Python reports and ignores an exception in a finalizer, and a second one during the cleanup.
    hook, sys.unraisablehook = sys.unraisablehook, lambda _: None
    sys.monitoring.use_tool_id(_TOOL, "interrupts")
    try:
        for event in _STEPS:
            sys.monitoring.register_callback(_TOOL, event, on_event)
        sys.monitoring.set_events(_TOOL, sum(_STEPS) | _EVENTS.CALL | _EVENTS.C_RAISE)
        call()
    except Interrupt:
        pass
    finally:
        sys.monitoring.free_tool_id(_TOOL)
        sys.unraisablehook = hook
    return raised


def interrupt_each_step(call: Callable[[], object], has_ended: Callable[[], bool], signals: int = 1) -> None:
    """Repeats `call` with `signals` consecutive exceptions at each of its steps, and waits for `has_ended` after each."""
    call()
    for step in itertools.count():
        raised = _run(call, range(step, step + signals))
        eventually(has_ended, f"the end of a block after {raised}")
        if not raised:
            break
    assert step > 5
