"""Runs requests from an event loop, a thread or a greenlet.

Each function takes a callable that creates the request, and not the request, because a forked child must
subscribe to the log before its client starts.
"""

import concurrent.futures
import threading
from collections.abc import Callable
from typing import Any

from ._greenlets import running_hub
from ._loop import loop_mailbox, require_loop
from ._mailbox import Mailbox
from ._process import POLL_SECS, current_process
from ._telemetry import observed, subscribers
from ._ticketing import Call, Request


async def run(create: Callable[..., Request], *args: Any, on_submit: Callable[[Call], object] | None = None) -> Any:
    """Runs a request on the running loop, and returns its result."""
    loop = require_loop()
    mailbox = loop_mailbox(loop)
    future, call, tag = mailbox.start(loop, observed(create, args) if subscribers else create(*args))
    try:
        if on_submit is not None:
            on_submit(call)
        await future
        while (result := call.claim()) is ...:
            await mailbox.wait_again(loop, tag)
        return result
    except BaseException:
        mailbox.withdraw(call, tag)
        raise


def hub_mailbox(hub: object) -> Mailbox:
    """Returns the mailbox of a greenlet hub in this process."""
    mailboxes = current_process().mailboxes
    return mailboxes.get(hub) or mailboxes.setdefault(hub, Mailbox())


def submit_sync(create: Callable[..., Request], *args: Any) -> tuple[Call, concurrent.futures.Future[None] | None]:
    """Starts a request for `wait`. The future is `None` unless the caller is a greenlet."""
    current_process()
    hub = running_hub()
    request = observed(create, args)
    if hub is None:
        return request.submit(), None
    mailbox = hub_mailbox(hub)
    future: concurrent.futures.Future[None] = concurrent.futures.Future()
    call = mailbox.submit(request, future)
    mailbox.serve_greenlets()
    return call, future


def wait(call: Call, future: concurrent.futures.Future[None] | None, timeout_secs: float | None = None) -> Any:
    """Blocks the thread or greenlet until the call completes. Cancels it after `timeout_secs`."""
    if future is None:
        return call.wait(threading.get_ident() == current_process().main_thread_id, timeout_secs)
    try:
        concurrent.futures.wait([future], timeout_secs and min(timeout_secs, threading.TIMEOUT_MAX))
        if not call.is_complete():
            call.cancel()
        while (result := call.claim()) is ...:
            # Only after a stall of the hub, which is too rare to justify a second future.
            while not call.is_complete():
                threading.Event().wait(POLL_SECS)
        return result
    except BaseException:
        # For a gevent or eventlet timeout, or a killed greenlet. It has no effect on a claimed call.
        call.cancel()
        raise


def run_sync(create: Callable[..., Request], *args: Any) -> Any:
    """Runs a request, blocking the thread or greenlet, and returns its result."""
    if running_hub() is not None:
        return wait(*submit_sync(create, *args))
    is_main_thread = threading.get_ident() == current_process().main_thread_id
    return (observed(create, args) if subscribers else create(*args)).run(is_main_thread)


def on_completion(callback: Callable[[], object], create: Callable[..., Request], *args: Any) -> None:
    """Starts a request, and calls `callback` from a background thread or greenlet. It must not block."""
    if running_hub() is None:
        future = concurrent.futures.Future[None]()
        future.add_done_callback(lambda _: callback())
        current_process().callback_mailbox().submit(create(*args), future)
    elif (submitted := submit_sync(create, *args)[1]) is not None:
        submitted.add_done_callback(lambda _: callback())
