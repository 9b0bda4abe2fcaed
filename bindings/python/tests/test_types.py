"""The type annotations are complete and correct."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
import ticketing

PACKAGE = Path(__file__).resolve().parents[1]


def check(*command: str, cwd: Path = PACKAGE) -> None:
    # Pyright finds the virtual environment through PATH, so emulate activation.
    path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
    done = subprocess.run(
        [sys.executable, "-m", *command],
        cwd=cwd,
        capture_output=True,
        text=True,
        check=False,
        env={**os.environ, "PATH": path},
    )
    assert done.returncode == 0, done.stdout + done.stderr


def test_mypy_accepts_the_package_and_its_users() -> None:
    check("mypy")


@pytest.mark.parametrize("directory", ["bench/compare", "examples/seat-sale", "examples/waiting-room"])
def test_mypy_accepts_the_scripts_that_ci_does_not_run(directory: str, tmp_path: Path) -> None:
    scripts = PACKAGE.parents[1] / directory
    options = ["--ignore-missing-imports", "--check-untyped-defs", f"--cache-dir={tmp_path}"]
    check("mypy", *options, *(script.name for script in scripts.glob("*.py")), cwd=scripts)


@pytest.mark.parametrize("service", ["python-asyncio", "python-threads"])
def test_mypy_accepts_the_services(service: str) -> None:
    check("mypy", str(PACKAGE.parents[1] / "tests" / "sdk" / "application" / service))


def test_stub_matches_the_extension_module() -> None:
    check("mypy.stubtest", "--mypy-config-file", "pyproject.toml", "ticketing._ticketing")


def test_pyright_accepts_the_package() -> None:
    check("pyright")


def test_every_public_name_is_typed(tmp_path: Path) -> None:
    # Run outside the source tree so that pyright checks the installed package.
    check("pyright", "--ignoreexternal", "--verifytypes", "ticketing", cwd=tmp_path)


def test_package_has_a_py_typed_marker() -> None:
    assert (Path(ticketing.__file__).parent / "py.typed").exists()


def test_every_public_name_has_a_docstring() -> None:
    for name in ticketing.__all__:
        obj = getattr(ticketing, name)
        if not isinstance(obj, type):
            continue
        assert obj.__doc__, name
        for member, value in vars(obj).items():
            if not member.startswith("_") and (callable(value) or isinstance(value, property)):
                assert value.__doc__, f"{name}.{member}"
