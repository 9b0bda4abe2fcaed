"""Runs every Python example in the documentation."""

import doctest
import importlib
import pkgutil
import re
from typing import Any

import pytest
import ticketing
from support import BIN, ROOT, Server, block, blocks, python, stdout_of
from ticketing import fencing

PAGES = [
    "docs/sdks/python.md",
    "docs/concepts/fencing.md",
    "docs/sdks/recipes.md",
    "docs/operations/sizing.md",
    "docs/tutorial.md",
    "README.md",
    "bindings/python/README.md",
    "bindings/python/reference.md",
]
SNIPPETS = [
    pytest.param(snippet, id=f"{page}-{number}")
    for page in PAGES
    for number, snippet in enumerate(blocks(page, "python"))
    # test_testing.py runs the guide's test.
    if not snippet.startswith("def test_")
]
#: tests/sdk/jobs runs these with a `work` function of its own.
PROGRAMS = [pytest.param((ROOT / "examples/jobs" / name).read_text(), id=name) for name in ("resumable_batch.py", "time_budget.py")]


def test_every_page_has_python() -> None:
    ids = "".join(str(snippet.id) for snippet in SNIPPETS)
    assert all(page in ids for page in PAGES)


@pytest.mark.parametrize("snippet", [*SNIPPETS, *PROGRAMS])
def test_snippet_runs(server: Server, snippet: str) -> None:
    stdout_of(python(re.sub(r"[\w.-]+:[56]225", server.address, snippet), TICKETING_SERVERS=server.address))


@pytest.mark.parametrize("state", ["detached", "released"])
def test_worker_of_the_reference_can_be_retried(server: Server, broker: ticketing.TicketBroker, state: str) -> None:
    page: dict[str, Any] = {}
    exec(block("bindings/python/reference.md", "python", ".adopt_sync(").replace("127.0.0.1:5225", server.address), page)
    shipments: list[int] = []

    def carrier(order: int, token: int) -> None:
        assert broker.status_sync(f"order:{order}").holders == 1
        shipments.append(token)
        if len(shipments) == 1:
            raise OSError("the carrier is unavailable")

    page["send_to_carrier"] = carrier
    grant = broker.acquire_sync("order:8").detach()
    if state == "released":
        broker.release_sync(grant.key, grant.token)
    with pytest.raises(OSError, match="carrier"):
        page["ship"](broker, 8, grant.to_dict())
    # The retry, and a duplicate of it.
    for _ in range(2):
        page["ship"](broker, 8, grant.to_dict())
    assert len(shipments) == 2 and grant.token < shipments[0] < shipments[1]


# The tooz driver has no examples, and importing it loads eventlet.
MODULES = [info.name for info in pkgutil.walk_packages(ticketing.__path__, "ticketing.") if info.name != "ticketing.tooz"]


@pytest.mark.parametrize("module", ["ticketing", *MODULES])
def test_docstring_examples_run(module: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TICKETING_SERVER_BIN", str(BIN / "ticketing-server"))
    tested = importlib.import_module(module)
    namespace = vars(fencing) if module.startswith("ticketing.fencing") else vars(ticketing)
    flags = doctest.ELLIPSIS | doctest.IGNORE_EXCEPTION_DETAIL
    result = doctest.testmod(tested, extraglobs=dict(namespace), optionflags=flags)
    assert result.failed == 0
