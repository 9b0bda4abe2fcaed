"""Installs the wheel in a fresh environment outside the source tree and uses it there."""

import os
import platform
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
from support import BIN, ROOT, example_modules

WHEEL = os.environ.get("TICKETING_WHEEL", "")


@pytest.mark.skipif(not WHEEL, reason="TICKETING_WHEEL is not set: run `cargo xtask test`")
def test_wheel_works_without_a_compiler(tmp_path: Path) -> None:
    wheels = tmp_path / "wheels"
    build = [sys.executable, "-m", "pip", "wheel", "--quiet", "--no-index", "--no-deps", "--no-build-isolation"]
    # Reuse the existing binaries, because a release build takes many minutes.
    programs = {**os.environ, "TICKETING_PROGRAMS": str(BIN)}
    subprocess.run([*build, "--wheel-dir", wheels, ROOT / "packages" / "python"], check=True, env=programs)
    shutil.copy(WHEEL, wheels)
    venv.create(tmp_path / "venv", with_pip=True)
    bin_dir = tmp_path / "venv" / "bin"
    install: list[str | Path] = [bin_dir / "python", "-m", "pip", "install", "--quiet"]
    subprocess.run([*install, f"pytest=={pytest.__version__}"], check=True)
    # The example's conftest.py would replace the packaged server.
    for name in "invoices", "test_invoices":
        (tmp_path / f"{name}.py").write_text(example_modules()[name])

    # No compiler is on PATH, and the virtual environment is not activated.
    env = {"PATH": "", "HOME": str(tmp_path)}
    subprocess.run([*install, "--no-index", "--find-links", wheels, "ticketing[server]"], check=True, env=env)
    assert "2 passed" in output(bin_dir / "python", "-m", "pytest", cwd=tmp_path, env=env)

    version, location = output(bin_dir / "python", "-c", "import ticketing as t; print(t.__version__, t.__file__)", env=env).split()
    assert version == ticketing.__version__ and location.startswith(str(tmp_path))
    for program in "ticketing-server", "ticketing":
        assert output(bin_dir / program, "--version", env=env).split()[:2] == [program, version]
    for extra in "celery", "django", "opentelemetry", "tooz":
        failed = subprocess.run([bin_dir / "python", "-c", f"import ticketing.{extra}"], capture_output=True, text=True, env=env)
        assert f"ModuleNotFoundError: ticketing.{extra} requires {extra}" in failed.stderr
        # On PyPI, that name belongs to another project.
        assert "ticketing[" not in failed.stderr


def output(*command: str | Path, **options: Any) -> str:
    done: subprocess.CompletedProcess[str] = subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True, **options)
    return done.stdout


@pytest.mark.skipif(not WHEEL, reason="TICKETING_WHEEL is not set: run `cargo xtask test`")
def test_wheel_contents() -> None:
    with zipfile.ZipFile(WHEEL) as wheel:
        names = wheel.namelist()
        metadata = next(name for name in names if name.endswith("METADATA"))
        text = wheel.read(metadata).decode()
    assert all("extra ==" in line for line in text.splitlines() if line.startswith("Requires-Dist"))
    assert "cp315-abi3" in WHEEL
    assert f"\nVersion: {ticketing.__version__}\n" in text
    assert "\nRequires-Python: >=3.15\n" in text
    assert "ticketing/py.typed" in names and "ticketing/_ticketing.pyi" in names
    assert not [name for name in names if "tests/" in name]
    assert f"\nRequires-Dist: ticketing-server=={ticketing.__version__} ; extra == 'server'\n" in text


def test_version_matches_the_workspace() -> None:
    workspace = (ROOT / "Cargo.toml").read_text()
    found = re.search(r'^version = "(.*)"$', workspace, re.MULTILINE)
    assert found is not None and found[1] == ticketing.__version__


def test_the_error_on_an_unsupported_platform_names_it(tmp_path: Path) -> None:
    shutil.copytree(Path(ticketing.__file__).parent, tmp_path / "ticketing", ignore=shutil.ignore_patterns("_ticketing.*"))
    failed = subprocess.run([sys.executable, "-c", "import ticketing"], capture_output=True, text=True, cwd=tmp_path)
    assert f"cannot load the Ticketing native library on {platform.platform()} " in failed.stderr


def test_the_error_in_a_subinterpreter_names_it() -> None:
    script = "from concurrent import interpreters; interpreters.create().exec('import ticketing')"
    failed = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True)
    assert "in a subinterpreter" in failed.stderr and "reinstall" not in failed.stderr
