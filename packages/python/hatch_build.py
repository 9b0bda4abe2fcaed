"""Hatch build hook that adds the server and CLI binaries to the wheel."""

import json
import os
import re
import subprocess
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface
from packaging.tags import platform_tags

ROOT = Path(__file__).resolve().parents[2]

#: Maps each binary to its crate.
PROGRAMS = {"ticketing-server": "ticketing-server", "ticketing": "ticketing-cli"}


class ProgramsHook(BuildHookInterface):  # type: ignore[type-arg]
    """Uses the binaries in the directory `TICKETING_PROGRAMS` if it is set, and otherwise builds them in release mode."""

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        directory = Path(os.environ.get("TICKETING_PROGRAMS") or build())
        self._stripped = TemporaryDirectory()
        programs = [Path(self._stripped.name, name) for name in PROGRAMS]
        for program in programs:
            # Prebuilt binaries may contain symbols, which a release ships separately.
            subprocess.run(["strip", "-o", program, directory / program.name], check=True)
        build_data["shared_scripts"] = {str(program): program.name for program in programs}
        build_data["pure_python"] = False
        build_data["tag"] = f"py3-none-{platform(programs)}"

    def finalize(self, version: str, build_data: dict[str, Any], artifact_path: str) -> None:
        self._stripped.cleanup()


def build() -> Path:
    """Builds the binaries and returns their directory."""
    crates = [arg for crate in PROGRAMS.values() for arg in ("--package", crate)]
    subprocess.run(["cargo", "build", "--release", "--locked", *crates], check=True, cwd=ROOT)
    command = ["cargo", "metadata", "--no-deps", "--format-version", "1"]
    metadata = subprocess.run(command, check=True, cwd=ROOT, stdout=subprocess.PIPE)
    return Path(json.loads(metadata.stdout)["target_directory"], "release")


def platform(programs: list[Path]) -> str:
    """Returns the wheel's platform tag. With glibc, it names the newest symbol version that the binaries require."""
    found = [re.findall(rb"GLIBC_2\.(\d+)", program.read_bytes()) for program in programs]
    minors = [int(minor) for program in found for minor in program]
    prefix = f"manylinux_2_{max(minors)}_" if minors else ("musllinux_", "macosx_")
    return next(tag for tag in platform_tags() if tag.startswith(prefix))
