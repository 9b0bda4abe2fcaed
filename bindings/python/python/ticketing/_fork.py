"""Fork handling: resets the parent's state in the child.

Python runs at-fork hooks only for its own forks, not when an embedding program
such as uWSGI forks in C. Code must therefore call `check_fork` before it uses
state that a child would inherit.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from functools import partial

from ._ticketing import forks, python_forks, watch_forks

watch_forks()

_hooks: list[Callable[[], None]] = []
_fork_count = forks()


def register_child_hook(hook: Callable[[], None]) -> None:
    """Registers a hook to run in the child after each fork. Hooks run in registration order."""
    _hooks.append(hook)


def check_fork() -> None:
    """Runs the hooks if the process was forked without running them."""
    if forks() != _fork_count:
        _run_hooks()


def _run_hooks() -> None:
    global _fork_count
    _fork_count = forks()
    for hook in _hooks:
        hook()


os.register_at_fork(
    before=partial(python_forks, True), after_in_parent=partial(python_forks, False), after_in_child=_run_hooks
)
