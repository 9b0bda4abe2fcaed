"""A client that validates every response against the OpenAPI document, and records its coverage."""

import json
from collections.abc import Iterator
from typing import Any

import requests
from document import API
from servers import TIMEOUT


def lists(value: Any, name: str = "") -> Iterator[tuple[str, bool]]:
    """Yields the field name of each list in a value, and whether the list is non-empty."""
    if isinstance(value, dict):
        for field, part in value.items():
            yield from lists(part, field)
    elif isinstance(value, list):
        yield name, bool(value)
        for part in value:
            yield from lists(part, name)


class Client:
    def __init__(self, session: requests.Session) -> None:
        self._session = session
        #: The responses so far: method, documented path and status.
        self.covered: set[tuple[str, str, int]] = set()
        self._lists: set[str] = set()
        self._filled: set[str] = set()

    @property
    def always_empty(self) -> set[str]:
        """The fields whose lists were empty in every response."""
        return self._lists - self._filled

    def send(
        self,
        server: str,
        method: str,
        path: str,
        *,
        part: str = "",
        headers: dict[str, str] | None = None,
        **query: str,
    ) -> requests.Response:
        """Sends a request. `path` is the documented template, and `part` is its parameter."""
        head, _, rest = path.partition("{")
        url = server + head + (part if rest else "")
        response = self._session.request(method, url, params=query, headers=headers, timeout=TIMEOUT)
        API[path][method].Case(path_parameters={"key": part, "slot": part}).validate_response(response)
        self.covered.add((method, path, response.status_code))
        return response

    def expect(self, server: str, method: str, path: str, status: int, **request: Any) -> Any:
        """Sends a request, asserts its status, and returns the parsed body."""
        response = self.send(server, method, path, **request)
        assert response.status_code == status, f"{method} {response.url}: {response.status_code} {response.text}"
        kind = response.headers.get("content-type", "")
        if kind == "application/json":
            body = response.json()
        elif kind == "text/event-stream":
            body = json.loads(response.text.partition("data: ")[2])
        else:
            return response.text
        found = list(lists(body))
        self._lists.update(name for name, _ in found)
        self._filled.update(name for name, is_filled in found if is_filled)
        return body
