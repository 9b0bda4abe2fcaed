"""Tracks the executor jobs that an async block starts, so that its lock outlasts them.

Cancelling `asyncio.to_thread` or `run_in_executor` abandons a running job, and asyncio offers no way to find
it afterwards. The `run_in_executor` of each loop that uses the client is therefore wrapped. Replacing the
default executor instead would override the program's choice, and miss its other executors.
AnyIO has its own thread pool, whose jobs a cancellation can abandon too, so its asyncio backend is also wrapped.

A sync block in a generator, such as a FastAPI dependency, spans several AnyIO jobs. Each runs in its own copy of
the task's context, so a job passes the blocks that it leaves open to its task, which gives them the jobs that it
abandons. The exit cannot rely on its context: a framework can leave the generator of a cancelled request to the
garbage collector, which closes it on any thread and in any context. The exit still looks there, for a block that
reached the task in another way, such as from a child task or `asyncio.to_thread`.
"""

import asyncio
import contextlib
import contextvars
import functools
import gc
import socket
import sys
import threading
import weakref
from collections.abc import Callable
from concurrent.futures import CancelledError, Executor, Future
from typing import Any

from ._anyio_threads import wrap_anyio_threads
from ._errors import TicketClientCapacity
from ._holder_threads import limiter_for_job, record_block
from ._ticketing import Handle

#: The pauses before each garbage collection for a block that a cancellation has left open.
COLLECTION_DELAYS_SECS = (1, 2, 4, 8, 16)

#: The pause between further collections for an async block, which its next task can abandon at any time.
COLLECTION_INTERVAL_SECS = 60

_Owners = tuple["weakref.ref[WorkerOwner]", ...]

#: A linked list of nested blocks, which share its tail: the ticket of the innermost block, the enclosing blocks, and the
#: number of blocks that can be added before the list is pruned. Weak, because copies of a context can outlive the blocks.
_Block = tuple["weakref.ref[WorkerOwner]", "_Blocks", int]
_Blocks = _Block | tuple[()]

#: The enclosing async blocks.
_owners: contextvars.ContextVar[_Blocks] = contextvars.ContextVar("ticketing.blocks", default=())

#: The same for sync blocks. Every tracked AnyIO job has a value.
_sync_owners: contextvars.ContextVar[_Blocks | None] = contextvars.ContextVar("ticketing.sync_blocks", default=None)

#: The AnyIO jobs that the current task stopped awaiting while they ran. Replaced, never modified.
_abandoned: contextvars.ContextVar[tuple[tuple[Future[Any], asyncio.Future[Any]], ...]]
_abandoned = contextvars.ContextVar("ticketing.abandoned", default=())

#: The sync blocks that each task's own jobs have left open.
_left_open: weakref.WeakKeyDictionary[asyncio.Task[Any], _Owners] = weakref.WeakKeyDictionary()

#: The sync blocks whose job started before the pool was wrapped. Any task may be using them, so they outlast
#: all abandoned jobs that start before their exit.
_owners_without_task: set[weakref.ref[WorkerOwner]] = set()

_tracked_loops: weakref.WeakSet[asyncio.AbstractEventLoop] = weakref.WeakSet()

#: The number of garbage collections that this module has run.
_collections = 0


class WorkerOwner:
    """The part of a ticket that records executor jobs."""

    __slots__ = (
        "__weakref__", "_abandoned_before", "_entry_task", "_entry_thread", "_handle", "_has_outer_exited", "_workers",
    )  # fmt: skip

    #: The value of `_abandoned` when the outermost sync block started.
    _abandoned_before: tuple[object, ...] | None
    #: The task that started the outermost async block, and its done callback.
    _entry_task: tuple[weakref.ref[asyncio.Task[Any]], Callable[[asyncio.Task[Any]], None]] | None
    #: The thread on which the outermost sync block started.
    _entry_thread: int | None
    _handle: Handle
    _has_outer_exited: bool
    #: Each unfinished job, with the future that the program awaits.
    _workers: dict[Future[Any], asyncio.Future[Any]]

    def _own_workers(self) -> None:
        """Records the jobs of the current task, and of the tasks that it creates, until the lock is released."""
        track_anyio_workers()
        _owners.set(self._added_to(_owners.get()))

    def _watch_entry_task(self) -> None:
        """Called when an outermost async block starts without a `Canceller`, which watches the task itself."""
        if self._entry_task is None and (task := asyncio.current_task()):
            callback = functools.partial(collect_orphaned_block, weakref.ref(self))
            task.add_done_callback(callback)
            self._entry_task = weakref.ref(task), callback

    def _added_to(self, outer: _Blocks) -> _Blocks:
        # Ended blocks are removed here, because a block can exit in another context.
        while outer and not ((owner := outer[0]()) and owner._handle.is_owned()):
            outer = outer[1]
        if outer and not outer[2]:
            # A block can also exit out of order. Searching only when the list has doubled keeps the total cost linear.
            owners = _open(_references(outer))
            outer = ()
            for owner in reversed(owners):
                outer = weakref.ref(owner), outer, len(owners)
        return weakref.ref(self), outer, outer[2] - 1 if outer else 1

    def _watch_abandoned_workers(self) -> None:
        """Called when a sync block starts."""
        self._abandoned_before = _abandoned.get()
        self._entry_thread = threading.get_ident()
        try_track_anyio_workers()
        if "anyio" not in sys.modules:
            return
        record_block(self._handle)
        if (owners := _sync_owners.get()) is None and _is_anyio_thread():
            _owners_without_task.add(weakref.ref(self, _owners_without_task.discard))
        else:
            _sync_owners.set(self._added_to(owners or ()))

    def _own_abandoned_workers(self) -> None:
        """Records the jobs that the calling task has abandoned since the sync block started."""
        if self._abandoned_before is not None:
            for job, awaited in _abandoned.get():
                if (job, awaited) not in self._abandoned_before and job not in self._workers and not job.done():
                    self._add_worker(job, awaited)

    def _add_worker(self, job: Future[Any], awaited: asyncio.Future[Any]) -> None:
        self._workers[job] = awaited
        # The job keeps the ticket alive. The collector could otherwise finalize it before its block's generator.
        job.add_done_callback(lambda done: self._workers.pop(done, None))

    def _running_workers(self, *, only_abandoned: bool = False) -> list[Future[Any]]:
        # A copy, because jobs remove themselves on other threads.
        workers = self._workers.copy().items()
        return [job for job, awaited in workers if not job.done() and (awaited.cancelled() or not only_abandoned)]

    async def _join_workers(self) -> None:
        """Waits for the jobs, including those that the tasks which await them start next."""
        while workers := self._workers.copy():
            await asyncio.gather(*map(asyncio.wrap_future, workers), *workers.values(), return_exceptions=True)


def after_all(list_running: Callable[[], list[Future[Any]]], callback: Callable[[], object]) -> None:
    """Calls `callback` on the thread that completes the last job, so it works after the loop has closed."""
    # Listed again each time, because tasks that outlive the block can start further jobs.
    if running := list_running():
        running[-1].add_done_callback(lambda _: after_all(list_running, callback))
    else:
        callback()


def track_workers(loop: asyncio.AbstractEventLoop) -> None:
    """Wraps `run_in_executor`, once for each loop. Calls outside a block pass through unchanged."""
    if loop in _tracked_loops:
        return
    _tracked_loops.add(loop)
    original = loop.run_in_executor

    def run_in_executor(executor: Executor | None, func: Callable[..., Any], *args: Any) -> asyncio.Future[Any]:
        owners = _open(_references(_owners.get()))
        # The loop's own DNS lookups are not protected work, and can hang for a long time.
        if not owners or func in (socket.getaddrinfo, socket.getnameinfo):
            return original(executor, func, *args)
        if executor is None:
            # The default executor is private, so the function reports its own progress.
            job: Future[Any] = Future()
            awaited = original(None, _run_job, job, func, args)
            awaited.add_done_callback(lambda _: job.cancel())
        else:
            recorder = _RecordingExecutor(executor)
            awaited = original(recorder, func, *args)
            job = recorder.job
        for owner in owners:
            owner._add_worker(job, awaited)
        return awaited

    vars(loop)["run_in_executor"] = run_in_executor


def track_anyio_workers() -> None:
    """Wraps AnyIO's thread pool if a usable AnyIO is installed.

    It does not wait for the program to import AnyIO: a lazy import does so only inside the block.
    Raises `RuntimeError` for an unknown version, and `TicketClientCapacity`.
    """
    try:  # noqa: SIM105 (`suppress` would slow down every block)
        _wrap_anyio_once()
    except ImportError:
        pass


def try_track_anyio_workers() -> None:
    """For sync code. Most of it never uses AnyIO, so an unknown version must not fail it."""
    try:  # noqa: SIM105
        track_anyio_workers()
    except (RuntimeError, TicketClientCapacity):
        pass


@functools.cache
def _wrap_anyio_once() -> None:
    wrap_anyio_threads(_tracking)


def _tracking(original: Callable[..., Any]) -> Callable[..., Any]:
    async def run_sync_in_worker_thread(func: Callable[..., Any], *args: Any, **options: Any) -> Any:
        job: Future[Any] = Future()
        loop = asyncio.get_running_loop()
        awaited = loop.create_future()
        owners = _open(_references(_owners.get()))
        for owner in owners:
            owner._add_worker(job, awaited)
        if (limiter := limiter_for_job(len(owners))) is not None and options.get("limiter") is None:
            options["limiter"] = limiter

        entry_blocks = exit_blocks = _sync_owners.get() or ()
        before = _references(entry_blocks)
        # A block that has exited can still hold its lock, but only for earlier jobs.
        candidates = (*before, *_owners_without_task.copy()) if _owners_without_task else before
        sync_blocks = candidates and tuple(map(weakref.ref, _running(candidates)))

        def run_job(*arguments: object) -> object:
            nonlocal exit_blocks
            _sync_owners.set(entry_blocks)
            try:
                return func(*arguments)
            finally:
                exit_blocks = _sync_owners.get() or ()

        def run_tracked(*arguments: object) -> object:
            return _run_job(job, run_job, arguments)

        try:
            return await original(run_tracked, *args, **options)
        except asyncio.CancelledError:
            # The task never receives a block that the job opens, such as a dependency that was waiting for its lock.
            job.add_done_callback(lambda _: _collect_from_thread(loop, _references(exit_blocks, excluded=before)))
            raise
        finally:
            # A job that is still running now has been abandoned.
            awaited.cancel()
            if not job.cancel() and not job.done():
                _abandoned.set((*(worker for worker in _abandoned.get() if not worker[0].done()), (job, awaited)))
                for owner in set(_open(sync_blocks)).difference(owners):
                    owner._add_worker(job, awaited)
            elif exit_blocks is not entry_blocks:
                _sync_owners.set(exit_blocks)
                _watch_task(before, _references(exit_blocks))

    return run_sync_in_worker_thread


def _watch_task(before: _Owners, after: _Owners) -> None:
    """Arranges for the blocks that a job has opened to be handled if the current task ends before them."""
    if _open(after) and (task := asyncio.current_task()):
        if (watched := _left_open.get(task)) is None:
            task.add_done_callback(_on_task_done)
        _left_open[task] = tuple([it for it in after if it not in before or it in (watched or ())])


def _on_task_done(task: asyncio.Task[Any]) -> None:
    references = _left_open.pop(task)
    if task.cancelled():
        _collect_later(references, COLLECTION_DELAYS_SECS)


def collect_orphaned_block(owner: weakref.ref[Any], task: asyncio.Task[Any]) -> None:
    """Handles an async block that outlives its task, as in the generator of a stream whose client has left."""
    # A task that ends normally has more likely passed the block on, so the collections start later.
    delays = COLLECTION_DELAYS_SECS if task.cancelled() else COLLECTION_DELAYS_SECS[-2:]
    _collect_later((owner,), delays, then=(COLLECTION_INTERVAL_SECS,))


def _collect_from_thread(loop: asyncio.AbstractEventLoop, references: _Owners) -> None:
    if references:
        # The loop may have closed.
        with contextlib.suppress(RuntimeError):
            loop.call_soon_threadsafe(_collect_later, references, COLLECTION_DELAYS_SECS)


def _collect_later(references: _Owners, delays: tuple[int, ...], then: tuple[int, ...] = ()) -> None:
    """Closes the generators of these blocks, if only a reference cycle of the cancellation keeps them alive.

    An idle process might never collect them, and would renew their locks. Releasing the locks here instead would be
    wrong for a generator that another task continues. After `delays`, those in `then` repeat until the blocks exit.
    """
    collections_before = _collections

    def collect() -> None:
        global _collections
        # The list keeps the tickets alive, whose finalizers would warn before the generators have released them.
        if running := _running(references):
            # A collection stalls the process, so one serves all the blocks that are waiting.
            if _collections == collections_before:
                _collections += 1
                gc.collect()
            running.clear()
            _collect_later(references, delays[1:] or then, then)

    if delays and _running(references):
        asyncio.get_running_loop().call_later(delays[0], collect)


def _references(blocks: _Blocks, excluded: _Owners = ()) -> _Owners:
    """Lists each ticket once, although it can have several blocks."""
    references: dict[weakref.ref[WorkerOwner], None] = {}
    while blocks:
        reference, blocks, _ = blocks
        # A reference can be hashed only while its ticket exists.
        if (_ticket := reference()) and reference not in excluded:
            references[reference] = None
    return tuple(references)


def _open(references: _Owners) -> list[WorkerOwner]:
    return [owner for reference in references if (owner := reference()) and owner._handle.is_owned()]


def _running(references: _Owners) -> list[WorkerOwner]:
    return [owner for owner in _open(references) if not owner._has_outer_exited]


def _is_anyio_thread() -> bool:
    if not (anyio := sys.modules.get("anyio")) or threading.current_thread() is threading.main_thread():
        return False
    try:
        anyio.from_thread.check_cancelled()
    except BaseException as error:
        # A worker thread raises only its backend's cancellation, which is not an `Exception`.
        return not isinstance(error, Exception)
    return True


def _run_job(job: Future[None], function: Callable[..., object], args: tuple[object, ...]) -> object:
    if not job.set_running_or_notify_cancel():
        raise CancelledError
    try:
        return function(*args)
    finally:
        job.set_result(None)


class _RecordingExecutor(Executor):
    """Exposes the future of one job. The function is not wrapped, because a process pool has to pickle it."""

    job: Future[Any]

    def __init__(self, executor: Executor) -> None:
        self._executor = executor

    def submit(self, fn: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Future[Any]:
        self.job = self._executor.submit(fn, *args, **kwargs)
        return self.job
