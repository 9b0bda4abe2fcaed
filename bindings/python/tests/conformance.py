"""Runs the conformance scenarios that all SDKs share.

The driver is generic: a scripted server specifies the calls and checks both the wire
traffic and the results. The async and blocking APIs each run every scenario.
`CONFORMANCE_ONLY=text` runs only the cases whose name contains `text`.
"""

import asyncio
import concurrent.futures
import contextlib
import json
import logging
import os
import subprocess
import threading
import time
import warnings
from collections.abc import Callable, Coroutine
from pathlib import Path
from typing import Any

import ticketing

#: The async API and the blocking API. The latter uses one thread per call.
FORMS = ["python", "python-blocking"]

#: Number of concurrent cases. Cases spend most of their time waiting.
CONCURRENCY = 16

#: Maximum number of in-flight calls per case.
MAX_CALLS = 1000

#: A backstop: each case has its own timeout, but a stuck client can keep it from firing.
CASE_TIMEOUT_SECS = 120

#: The calls that return a ticket.
ACQUIRES = ("acquire", "try_acquire", "acquire_all")

type Line = dict[str, Any]
type Held = ticketing.Ticket | ticketing.Tickets


class BlockError(Exception):
    """The error of a block that a scenario makes fail."""


class Log(logging.Handler):
    """Collects the messages of the client's logger."""

    def __init__(self) -> None:
        super().__init__()
        self.messages: list[str] = []
        logging.getLogger("ticketing").addHandler(self)

    def emit(self, record: logging.LogRecord) -> None:
        self.messages.append(record.getMessage())

    async def wait_for(self, text: str) -> None:
        while not any(text in message for message in self.messages):
            await asyncio.sleep(0.01)


class Reply:
    """Reports the outcome of one call to the scripted server."""

    def __init__(self, number: int, write: Callable[[bytes], None]) -> None:
        self.number = number
        self.start = time.monotonic()
        self.write = write

    def send(self, kind: str, **fields: Any) -> None:
        elapsed_ms = (time.monotonic() - self.start) * 1000
        line = {"id": self.number, "kind": kind, "elapsed_ms": elapsed_ms, **fields}
        self.write(json.dumps(line).encode() + b"\n")

    def error(self, error: ticketing.TicketError) -> None:
        def text(number: int | None) -> str | None:
            return None if number is None else str(number)

        others = {"others": [text(other.token) for other in error.others]} if error.others else {}
        fields = {"owner": text(error.owner), "token": text(error.token), "reason": error.loss_reason}
        self.send(error.kind, message=str(error), transient=error.transient, **fields, **others)

    def ticket(self, ticket: Held) -> None:
        if isinstance(ticket, ticketing.Tickets):
            tokens = [[key, str(token)] for key, token in ticket.tokens.items()]
            self.send("tickets", tokens=tokens, domain=ticket.domain, remaining_ms=ticket.remaining() * 1000)
            return
        self.send(
            "ticket",
            token=str(ticket.token),
            owner=str(ticket.owner),
            generation=str(ticket.generation),
            slot=ticket.slot,
            domain=ticket.domain,
            remaining_ms=ticket.remaining() * 1000,
        )


class Session:
    """The state of one case: a task per call, and the objects that the calls returned."""

    def __init__(self, form: str) -> None:
        self.threads = concurrent.futures.ThreadPoolExecutor(MAX_CALLS) if form == "python-blocking" else None
        self.tasks: dict[int, asyncio.Task[None]] = {}
        self.brokers: dict[str, ticketing.TicketBroker] = {}
        self.acquires: dict[int, ticketing.Acquire | ticketing.AcquireAll] = {}
        self.tickets: dict[int, Held] = {}
        #: For each running block: the function that ends it, and its completion.
        self.blocks: dict[int, tuple[Callable[[], None], asyncio.Future[None]]] = {}
        #: The blocks that raise when they end.
        self.failing: set[int] = set()
        self.log = Log()
        #: For each unscoped hold that has not exited: the event that cancels its blocking acquire.
        self.unscoped: dict[int, ticketing.StopEvent] = {}
        self.kept: dict[int, ticketing.Kept] = {}
        self.errors: dict[int, ticketing.TicketIndeterminate] = {}
        self.watches: dict[int, ticketing.Watch] = {}
        self.campaigns: dict[int, ticketing.Campaign] = {}
        #: Each elector, with the runs of its function that no `term` has reported.
        self.electors: dict[int, tuple[ticketing.Elector, asyncio.Queue[ticketing.Leadership]]] = {}
        #: For each run of an elector's function: the event that lets it return.
        self.terms: dict[Held, asyncio.Event | threading.Event] = {}

    def build(self, call: Line) -> None:
        tls: bool | ticketing.TlsOptions = False
        if (settings := call.get("tls")) is not None:
            tls = ticketing.TlsOptions(
                ca_file=settings.get("ca_file"),
                ca_pem=settings.get("ca_pem"),
                cert_file=settings.get("cert_file"),
                key_file=settings.get("key_file"),
                server_name=settings.get("server_name"),
                dangerously_accept_any_certificate=settings.get("verify") is False,
            )
        self.brokers[call["broker"]] = ticketing.TicketBroker(
            call["addresses"],
            secret=call.get("secret"),
            tls=tls,
            expect_domain=call.get("expect_domain"),
            max_pending=call.get("max_pending"),
            only_configured=call.get("only_configured") is True,
            client_name=call.get("client_name"),
            **options(call, "drain_timeout"),
        )

    def create_acquire(self, call: Line) -> ticketing.Acquire | ticketing.AcquireAll:
        broker = self.brokers[call["broker"]]
        if call["call"] == "try_acquire":
            optional = options(call, "hold_at_least") | share_options(call)
            return broker.try_acquire(key(call), seconds(call, "lease"), **optional)
        if call["call"] == "acquire_all":
            return broker.acquire_all(call["keys"], **acquire_options(call))
        return broker.acquire(key(call), **acquire_options(call))

    def create_block(self, call: Line) -> ticketing.Lock | ticketing.Locks | ticketing.Campaign | ticketing.TryLock[Any]:
        broker = self.brokers[call["broker"]]
        if call["call"] == "campaign":
            return broker.campaign(key(call), call["value"], **options(call, "wait", "lease", "deadline"))
        keys: str | list[str] = call["keys"] if call["call"] == "acquire_all" else key(call)
        given = options(call, "wait", "lease", "min_remaining", "hold_at_least", "deadline", "keep") | share_options(call)
        if self.threads is not None:
            given["stop"] = self.unscoped.get(call["id"])
        return broker.try_hold(keys, **given) if call.get("try") else broker.hold(keys, **given)

    async def acquire(self, call: Line, reply: Reply) -> Held:
        acquire = self.acquires[reply.number] = self.create_acquire(call)
        ticket: Held = await (acquire if self.threads is None else self.invoke(acquire, "wait"))
        return ticket

    async def start_block(self, call: Line, reply: Reply) -> None:
        """Returns once the block has been entered. It runs until `exit`."""
        lock = await self.acquire(call, reply) if is_plain_acquire(call) else self.create_block(call)
        if isinstance(lock, ticketing.Campaign):
            self.campaigns[reply.number] = lock
        loop = asyncio.get_running_loop()
        entered: asyncio.Future[Held | None] = loop.create_future()
        task_exit, thread_exit = asyncio.Event(), threading.Event()

        def finish() -> None:
            if reply.number in self.failing:
                raise BlockError

        async def in_task() -> None:
            async with lock as result:
                entered.set_result(ticket_of(result))
                await wait_through_cancellation(task_exit)
                finish()

        def in_thread() -> None:
            with lock as result:
                loop.call_soon_threadsafe(entered.set_result, ticket_of(result))
                thread_exit.wait()
                finish()

        if self.threads is None:
            self.blocks[reply.number] = task_exit.set, asyncio.create_task(in_task())
        else:
            self.blocks[reply.number] = thread_exit.set, loop.run_in_executor(self.threads, in_thread)
        _, block = self.blocks[reply.number]
        either: list[asyncio.Future[Any]] = [entered, block]
        try:
            await asyncio.wait(either, return_when=asyncio.FIRST_COMPLETED)
        except asyncio.CancelledError:
            block.cancel()
            raise
        if not entered.done():
            await block
        if (ticket := entered.result()) is None:
            reply.send("skipped")
        else:
            self.store_ticket(ticket, reply)

    def start_elector(self, call: Line, reply: Reply) -> None:
        loop = asyncio.get_running_loop()
        started: asyncio.Queue[ticketing.Leadership] = asyncio.Queue()

        async def in_task(leadership: ticketing.Leadership) -> None:
            self.terms[leadership] = end = asyncio.Event()
            started.put_nowait(leadership)
            await wait_through_cancellation(end)

        def in_thread(leadership: ticketing.Leadership) -> None:
            self.terms[leadership] = end = threading.Event()
            loop.call_soon_threadsafe(started.put_nowait, leadership)
            end.wait()

        function = in_task if self.threads is None else in_thread
        elector = self.brokers[call["broker"]].elector(key(call), call["value"], function, **options(call, "lease"))
        elector.start()
        self.electors[reply.number] = elector, started
        reply.send("done")

    def store_ticket(self, ticket: Held, reply: Reply) -> None:
        self.tickets[reply.number] = ticket
        reply.ticket(ticket)

    def connections(self, call: Line, reply: Reply) -> None:
        statuses = [
            {
                "address": status.address,
                "open": status.open,
                "extension": status.extension,
                "leads": status.leads,
                "node": None if status.node is None else str(status.node),
                "last_error": status.last_error,
            }
            for status in self.brokers[call["broker"]].connections()
        ]
        reply.send("connections", connections=statuses)

    async def call(self, call: Line, reply: Reply) -> None:
        task = self.tasks[reply.number] = asyncio.create_task(self.execute(call, reply))
        if self.threads is not None and is_plain_acquire(call):
            # Acquires must start in the order in which they were received.
            while not task.done() and getattr(self.acquires.get(reply.number), "_call", None) is None:
                await asyncio.sleep(0)

    async def execute(self, call: Line, reply: Reply) -> None:
        try:
            await self.dispatch(call, reply)
        except ticketing.TicketError as error:
            if isinstance(error, ticketing.TicketIndeterminate):
                self.errors[reply.number] = error
            reply.error(error)
        except asyncio.CancelledError:
            reply.send("cancelled")
        except BlockError:
            reply.send("block_error")

    async def invoke(self, target: object, method: str, *arguments: object) -> Any:
        """Awaits the async method, or runs its blocking variant on a thread."""
        if self.threads is None:
            return await getattr(target, method)(*arguments)
        blocking = getattr(target, f"{method}_sync")
        return await asyncio.get_running_loop().run_in_executor(self.threads, blocking, *arguments)

    async def next_leader(self, watch: ticketing.Watch) -> ticketing.Leader | None:
        if self.threads is None:
            return await anext(watch)
        return await asyncio.get_running_loop().run_in_executor(self.threads, watch.__next__)

    async def dispatch(self, call: Line, reply: Reply) -> None:
        kind = call["call"]
        if kind == "broker":
            self.build(call)
            reply.send("done")
        elif call.get("unscoped"):
            self.unscoped[reply.number] = ticketing.StopEvent()
            self.store_ticket(await self.invoke(self.create_block(call), "acquire"), reply)
        elif kind == "exit" and self.unscoped.pop(call["of"], None):
            await self.invoke(self.tickets[call["of"]], "release")
            reply.send("released")
        elif kind == "cancel" and self.threads is not None and call["of"] in self.unscoped:
            self.unscoped[call["of"]].set()
            reply.send("done")
        elif is_block(call) and kind != "term":
            await self.start_block(call, reply)
        elif kind == "elector":
            self.start_elector(call, reply)
        elif kind == "term":
            self.store_ticket(await self.electors[call["of"]][1].get(), reply)
        elif kind == "stop":
            await self.invoke(self.electors[call["of"]][0], "stop")
            reply.send("done")
        elif kind == "exit" and call["of"] not in self.blocks:
            self.terms[self.tickets[call["of"]]].set()
            reply.send("done")
        elif kind == "logged":
            await self.log.wait_for(call["text"])
            reply.send("done")
        elif kind in ("exit", "fail"):
            if kind == "fail":
                self.failing.add(call["of"])
            end, block = self.blocks.pop(call["of"])
            end()
            await block
            reply.send("released")
        elif kind == "adopt":
            lease = options(call, "lease").values()
            self.store_ticket(await self.invoke(self.brokers[call["broker"]], "adopt", call["grant"], *lease), reply)
        elif kind == "key_for":
            reply.send("key", key=ticketing.key_for(call["name"]))
        elif kind in ACQUIRES:
            self.store_ticket(await self.acquire(call, reply), reply)
        elif kind == "cancel":
            target = self.tasks[call["of"]] if self.threads is None else (self.acquires | self.campaigns).get(call["of"])
            if target is not None:
                target.cancel()
            reply.send("inexpressible" if target is None else "done")
        elif kind in ("place", "set_limit"):
            limit = [call["limit"]] if kind == "set_limit" else []
            place, waiters = await self.invoke(self.acquires[call["of"]], kind, *limit)
            reply.send("place", place=place, waiters=waiters)
        elif kind == "status":
            status = await self.invoke(self.brokers[call["broker"]], "status", key(call))
            reply.send("status", holders=status.holders, waiters=status.waiters, **leader_fields(status.leader))
        elif kind == "leader":
            reply.send("leader", **leader_fields(await self.invoke(self.brokers[call["broker"]], "leader", key(call))))
        elif kind == "watch":
            self.watches[reply.number] = self.brokers[call["broker"]].watch(key(call))
            reply.send("done")
        elif kind == "next":
            reply.send("leader", **leader_fields(await self.next_leader(self.watches[call["of"]])))
        elif kind == "remaining":
            reply.send("remaining", remaining_ms=self.tickets[call["of"]].remaining() * 1000)
        elif kind == "renew":
            await self.invoke(self.tickets[call["of"]], "renew", seconds(call, "lease"))
            reply.send("renewed")
        elif kind == "keep":
            self.kept[call["of"]] = self.tickets[call["of"]].keep(seconds(call, "up_to"))
            reply.send("done")
        elif kind == "lost":
            holder = self.kept.get(call["of"]) or self.tickets[call["of"]]
            source = holder.loss_only if call.get("loss_only") else holder
            reply.send("lost" if await self.invoke(source, "lost") else "ended", reason=source.loss_reason)
        elif kind == "connections":
            self.connections(call, reply)
        elif kind == "drop":
            if (ticket := self.tickets.pop(call["of"], None)) is not None:
                with contextlib.suppress(ticketing.TicketError):
                    async with ticket:
                        # The scenario does not wait for the release.
                        reply.send("done")
                        return
            reply.send("done")
        elif kind == "detach":
            grant = self.tickets.pop(call["of"]).detach()
            text = f"[{','.join(it.to_json() for it in grant)}]" if isinstance(grant, list) else grant.to_json()
            reply.send("done", json=text)
        elif kind == "release":
            await self.invoke(self.tickets.pop(call["of"]), "release")
            reply.send("released")
        elif kind == "release_token":
            await self.invoke(self.brokers[call["broker"]], "release", key(call), int(call["token"]))
            reply.send("released")
        elif kind == "verify":
            ticket = await self.invoke(self.errors[call["of"]], "verify", seconds(call, "timeout"))
            if ticket is None:
                reply.send("not_acquired")
            else:
                self.store_ticket(ticket, reply)
        elif kind == "wait_ready":
            await self.invoke(self.brokers[call["broker"]], "wait_ready", seconds(call, "timeout"))
            reply.send("ready")
        else:
            assert kind == "close", call
            await self.invoke(self.brokers[call["broker"]], "close")
            reply.send("done")

    async def close(self) -> None:
        logging.getLogger("ticketing").removeHandler(self.log)
        if self.threads is None:
            for task in self.tasks.values():
                task.cancel()
        for end, _ in self.blocks.values():
            end()
        for term in self.terms.values():
            term.set()
        leftovers = [ticket for number, ticket in self.tickets.items() if number in self.unscoped]
        releases = [asyncio.create_task(self.invoke(ticket, "release")) for ticket in leftovers]
        for broker in self.brokers.values():
            await self.invoke(broker, "close")
        await asyncio.gather(*releases, *(block for _, block in self.blocks.values()), return_exceptions=True)


async def wait_through_cancellation(event: asyncio.Event) -> None:
    """A stop request or a loss cancels a leader's task, but the scenario decides when the block ends."""
    while not event.is_set():
        with contextlib.suppress(asyncio.CancelledError):
            await event.wait()


def ticket_of(result: Held | ticketing.Attempt[Held]) -> Held | None:
    """Returns `None` for a skipped attempt."""
    if isinstance(result, ticketing.Attempt):
        return None if result.skipped else result.ticket
    return result


def is_block(call: Line) -> bool:
    return bool(call.get("block") or is_shared_set(call))


def is_plain_acquire(call: Line) -> bool:
    return call["call"] in ACQUIRES and not (call.get("hold") or is_shared_set(call))


def is_shared_set(call: Line) -> bool:
    """Of the multi-key methods, only `hold` has `shared` and `limit`, which it rejects."""
    return call["call"] == "acquire_all" and bool(share_options(call))


def leader_fields(leader: ticketing.Leader | None) -> Line:
    return {} if leader is None else {"token": str(leader.token), "value": leader.value}


def key(call: Line) -> str:
    """The call's key. Invalid UTF-8 is decoded to lone surrogates, as Python does for file names."""
    if "key_hex" in call:
        return bytes.fromhex(call["key_hex"]).decode("utf-8", "surrogateescape")
    return str(call["key"])


def seconds(call: Line, name: str) -> float:
    text = call.get(name, "0")
    return int(text) if text.isdigit() else float(text)


def options(call: Line, *names: str) -> dict[str, Any]:
    """The optional durations that the call sets."""
    return {name: seconds(call, name) for name in names if name in call}


def share_options(call: Line) -> dict[str, Any]:
    return {name: call[name] for name in ("shared", "limit") if name in call}


def acquire_options(call: Line) -> dict[str, Any]:
    required = {"wait": seconds(call, "wait"), "lease": seconds(call, "lease"), "resolve": bool(call.get("resolve"))}
    return required | options(call, "min_remaining", "hold_at_least", "deadline") | share_options(call)


async def run_case(server: str, table: str, case: str, form: str) -> Line:
    """Runs one case and returns its verdict."""
    process = await asyncio.create_subprocess_exec(
        server, "play", table, case, stdin=subprocess.PIPE, stdout=subprocess.PIPE, limit=1 << 20
    )
    assert process.stdin is not None and process.stdout is not None
    loop, to_server = asyncio.get_running_loop(), process.stdin

    def write(line: bytes) -> None:
        # Callable from any thread. The server stops reading after it has sent the verdict.
        loop.call_soon_threadsafe(to_server.write, line)

    session = Session(form)
    try:
        while line := await process.stdout.readline():
            call: Line = json.loads(line)
            if "end" in call:
                return call
            await session.call(call, Reply(call["id"], write))
        return {"end": "failed", "why": "the scripted server exited without a verdict"}
    finally:
        await session.close()
        session.tickets.clear()
        if process.returncode is None:
            process.stdin.close()
            await process.wait()


async def run_cases(server: str, table: str, language: str) -> list[Line]:
    """Runs all cases with one API."""
    listed = subprocess.run([server, "list", table], check=True, capture_output=True, text=True).stdout
    only = os.environ.get("CONFORMANCE_ONLY", "")
    slots = asyncio.Semaphore(CONCURRENCY)

    async def run_one(case: str) -> Line:
        async with slots:
            try:
                verdict = await asyncio.wait_for(run_case(server, table, case, language), CASE_TIMEOUT_SECS)
            except TimeoutError:
                verdict = {"end": "failed", "why": f"timed out after {CASE_TIMEOUT_SECS} s"}
            return {"case": case, **verdict}

    return await asyncio.gather(*(run_one(case) for case in listed.splitlines() if only in case))


def run(language: str, server: str, table: str, results: Path) -> list[Line]:
    """Runs all cases, writes `LANGUAGE.jsonl`, and returns the failures."""
    with warnings.catch_warnings():
        # Some scenarios drop tickets deliberately.
        warnings.simplefilter("ignore", ResourceWarning)
        warnings.simplefilter("ignore", ticketing.TicketWarning)
        verdicts: Coroutine[Any, Any, list[Line]] = run_cases(server, table, language)
        completed = asyncio.run(verdicts)
    results.mkdir(parents=True, exist_ok=True)
    with open(results / f"{language}.jsonl", "w") as file:
        for verdict in completed:
            line = {"case": verdict["case"], "end": verdict["end"], "why": verdict.get("why")}
            file.write(json.dumps(line) + "\n")
    return [verdict for verdict in completed if verdict["end"] not in ("ok", "n/a")]
