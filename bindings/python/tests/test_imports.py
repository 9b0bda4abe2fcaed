"""The modules of the package form a hierarchy."""

from __future__ import annotations

import ast
import graphlib
import importlib.util
from pathlib import Path

import ticketing
from support import python, stdout_of


def test_package_has_no_import_cycle() -> None:
    """Imports count wherever they are, also in functions and under `TYPE_CHECKING`."""
    root = Path(ticketing.__file__).parents[1]
    paths = {".".join(path.relative_to(root).with_suffix("").parts): path for path in root.glob("ticketing/**/*.py")}
    graph: dict[str, set[str]] = {name.removesuffix(".__init__"): set() for name in paths}
    for name, path in paths.items():
        imports = graph[name.removesuffix(".__init__")]
        for node in ast.walk(ast.parse(path.read_text())):
            if isinstance(node, ast.Import):
                imports.update(alias.name for alias in node.names)
            elif isinstance(node, ast.ImportFrom):
                base = importlib.util.resolve_name("." * node.level + (node.module or ""), name.rpartition(".")[0])
                imports.update(module if (module := f"{base}.{it.name}") in graph else base for it in node.names)
    assert "ticketing._broker" in graph["ticketing"]
    graphlib.TopologicalSorter(graph).prepare()


def test_fencing_needs_no_import_of_its_own() -> None:
    stdout_of(python("import ticketing; ticketing.fencing.guard"))
