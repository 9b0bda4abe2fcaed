"""The wheel, installed in a fresh place outside of the tree, and used from there."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
import venv
import zipfile
from pathlib import Path
from typing import Any

import pytest
import ticketing
from support import BIN, ROOT, manual_modules

WHEEL = os.environ.get("TICKETING_WHEEL", "")


@pytest.mark.skipif(not WHEEL, reason="TICKETING_WHEEL names no wheel: cargo xtask test builds one")
def test_without_a_compiler_there_is_a_lock(tmp_path: Path) -> None:
    wheels = tmp_path / "wheels"
    build = [sys.executable, "-m", "pip", "wheel", "--quiet", "--no-index", "--no-deps", "--no-build-isolation"]
    # In release it would take many minutes.
    programs = {**os.environ, "TICKETING_PROGRAMS": str(BIN)}
    subprocess.run([*build, "--wheel-dir", wheels, ROOT / "packages" / "python"], check=True, env=programs)
    shutil.copy(WHEEL, wheels)
    venv.create(tmp_path / "venv", with_pip=True)
    there = tmp_path / "venv" / "bin"
    install: list[str | Path] = [there / "python", "-m", "pip", "install", "--quiet"]
    subprocess.run([*install, f"pytest=={pytest.__version__}"], check=True)
    for name, text in manual_modules().items():
        (tmp_path / f"{name}.py").write_text(text)

    # There is no compiler on PATH, and the environment is not active.
    env = {"PATH": "", "HOME": str(tmp_path)}
    subprocess.run([*install, "--no-index", "--find-links", wheels, "ticketing[server]"], check=True, env=env)
    assert "2 passed" in output(there / "python", "-m", "pytest", cwd=tmp_path, env=env)

    version, where = output(there / "python", "-c", "import ticketing as t; print(t.__version__, t.__file__)", env=env).split()
    assert version == ticketing.__version__ and where.startswith(str(tmp_path))
    for program in "ticketing-server", "ticketing":
        assert output(there / program, "--version", env=env) == f"{program} {version}\n"


def output(*command: str | Path, **options: Any) -> str:
    done: subprocess.CompletedProcess[str] = subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True, **options)
    return done.stdout


@pytest.mark.skipif(not WHEEL, reason="TICKETING_WHEEL names no wheel: cargo xtask test builds one")
def test_the_wheel_holds_what_it_must_and_nothing_else() -> None:
    with zipfile.ZipFile(WHEEL) as wheel:
        names = wheel.namelist()
        metadata = next(name for name in names if name.endswith("METADATA"))
        text = wheel.read(metadata).decode()
    assert "cp310-abi3" in WHEEL
    assert f"\nVersion: {ticketing.__version__}\n" in text
    assert "\nRequires-Python: >=3.10\n" in text
    assert "ticketing/py.typed" in names and "ticketing/_ticketing.pyi" in names
    assert not [name for name in names if "tests/" in name or "bench" in name]
    assert f"\nRequires-Dist: ticketing-server=={ticketing.__version__} ; extra == 'server'\n" in text


def test_versions_are_one() -> None:
    workspace = (ROOT / "Cargo.toml").read_text()
    found = re.search(r'^version = "(.*)"$', workspace, re.MULTILINE)
    assert found is not None and found[1] == ticketing.__version__
    assert sys.version_info >= (3, 10)
