"""Generates the Python reference: `python.py EXTENSION_LIBRARY OUTPUT`."""

import importlib
import re
import shutil
import sys
import tempfile
from pathlib import Path
from types import ModuleType

import pdoc
import pdoc.render

SDK = Path(__file__).resolve().parents[2] / "bindings/python"

ADAPTERS = ["celery", "django", "fencing", "fencing.django", "fencing.sqlalchemy", "opentelemetry", "testing"]


def with_attribute_docstrings(source: str) -> str:
    """Moves each `#:` comment, which pdoc ignores, to a docstring below its attribute."""

    def move(match: re.Match[str]) -> str:
        text = " ".join(line.strip().removeprefix("#: ") for line in match["comment"].splitlines())
        return f"{match['indent']}{match['attribute']}{match['indent']}{text!r}\n"

    return re.sub(r"(?m)(?P<comment>(?:^ *#: .*\n)+)(?P<indent> *)(?P<attribute>.*[^(\[{\n]\n)", move, source)


def reveal_members(package: ModuleType) -> None:
    """Gives the public classes the members of their private bases, and lets pdoc find their source."""
    classes = [value for name in package.__all__ if isinstance(value := getattr(package, name), type)]
    modules = [module for name, module in sys.modules.items() if name.startswith("ticketing._")]
    for public in classes:
        for base in public.__mro__[1:]:
            if base in classes:
                break
            if base.__module__.startswith("ticketing."):
                for name, member in vars(base).items():
                    if not name.startswith("_") and name not in vars(public):
                        setattr(public, name, member)
    for public in classes:
        definition = re.compile(rf"(?m)^class {public.__name__}\b")
        for module in modules:
            if (file := Path(module.__file__ or "")).suffix == ".py" and definition.search(file.read_text("utf-8")):
                public.__module__ = module.__name__


def main(library: Path, output: Path) -> None:
    with tempfile.TemporaryDirectory() as directory:
        sources = Path(shutil.copytree(SDK / "python/ticketing", Path(directory, "ticketing")))
        shutil.copy(library, sources / "_ticketing.abi3.so")
        for file in sources.rglob("*.py"):
            file.write_text(with_attribute_docstrings(file.read_text("utf-8")), "utf-8")
        sys.path.insert(0, directory)
        package = importlib.import_module("ticketing")
        package.__doc__ = f"{package.__doc__}\n{(SDK / 'reference.md').read_text('utf-8')}"
        reveal_members(package)
        pdoc.render.configure(show_source=False)
        pdoc.pdoc("ticketing", *(f"ticketing.{name}" for name in ADAPTERS), output_directory=output)


if __name__ == "__main__":
    main(Path(sys.argv[1]), Path(sys.argv[2]))
