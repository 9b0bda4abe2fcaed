"""Ends the blocks that a forked child inherits under gevent.

A fork copies one thread, but every greenlet. A copy that was suspended between its check of the lock and its write
would repeat that write in the child, without the lock.
"""

import os
import sys
import weakref
from typing import Any

from ._greenlets import patched_gevent
from ._loop import running_loop

#: The greenlets that are inside a sync block, by its ticket.
blocks: weakref.WeakKeyDictionary[object, list[weakref.ref[Any]]] = weakref.WeakKeyDictionary()


def enter_block(ticket: object) -> None:
    if (gevent := patched_gevent()) is not None and running_loop() is None:
        blocks.setdefault(ticket, []).append(weakref.ref(gevent.getcurrent()))


def leave_block(ticket: object) -> None:
    if (gevent := patched_gevent()) is not None and (greenlets := blocks.get(ticket)):
        current = weakref.ref(gevent.getcurrent())
        # A generator can exit on another greenlet.
        greenlets.remove(current if current in greenlets else greenlets[-1])


def _kill_inherited() -> None:
    """Kills each of them at the moment when it would resume.

    A kill runs cleanup code, such as a rollback on a shared connection, which a child that never resumes the greenlet
    must not run. A scheduled kill would be too late for a greenlet that was ready to run at the fork.
    """
    if not blocks:
        return
    greenlet, hub = sys.modules["greenlet"], sys.modules["gevent"].get_hub()
    holders: set[Any] = {reference() for greenlets in blocks.values() for reference in greenlets}
    blocks.clear()
    # This spares other threads, and the main greenlet, whose end would end the child.
    inherited = {it for it in holders - {None, greenlet.getcurrent()} if it.parent is hub}
    resumed: list[Any] = []

    def on_switch(event: str, args: tuple[object, object]) -> None:
        if previous is not None:
            previous(event, args)
        if (target := args[1]) in inherited:
            inherited.remove(target)
            resumed.append(target)
            # The hub kills it, because an exception in this function removes it as the tracer.
            hub.switch()
        elif target is hub and resumed:
            tracer = greenlet.gettrace()
            resumed.pop().throw()
            greenlet.settrace(previous if tracer is on_switch and not inherited else tracer)

    if inherited:
        previous = greenlet.settrace(on_switch)


if sys.platform != "win32":
    os.register_at_fork(after_in_child=_kill_inherited)
