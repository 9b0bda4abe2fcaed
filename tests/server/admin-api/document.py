"""Loads the OpenAPI document in a strict form."""

from typing import Any

import schemathesis
import yaml
from servers import ROOT

PATH = ROOT / "docs" / "openapi.yaml"

CONFIG = schemathesis.Config.from_dict(
    {
        # Every run generates the same cases.
        "generation": {"deterministic": True, "max-examples": 10},
        # Try one unsupported method per route instead of all.
        "phases": {"coverage": {"unexpected-methods": ["put"]}},
        # This check forbids every 5xx, but 503 is documented. Another check rejects undocumented statuses.
        "checks": {"not_a_server_error": {"enabled": False}},
    }
)


def close(schema: Any, is_whole: bool = True) -> None:
    """Forbids undeclared fields. Clients ignore them, but the document must list them all."""
    if isinstance(schema, list):
        for part in schema:
            close(part, is_whole)
    elif isinstance(schema, dict):
        refers = str(schema.get("$ref", "")).startswith("#/components/schemas/")
        if is_whole and (refers or "allOf" in schema or schema.get("type") == "object"):
            schema["unevaluatedProperties"] = False
        for name, part in schema.items():
            # A member of `allOf` describes only part of an object.
            close(part, name != "allOf")


def read() -> dict[str, Any]:
    """The document, with all schemas closed."""
    document: dict[str, Any] = yaml.safe_load(PATH.read_text())
    close(document["paths"])
    for schema in document["components"]["schemas"].values():
        # Closed at each reference instead.
        close(schema, is_whole=False)
    return document


DOCUMENT = read()
API = schemathesis.openapi.from_dict(DOCUMENT, config=CONFIG)
