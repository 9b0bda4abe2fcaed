"""Packs prebuilt binaries into the client and server wheels of one platform. `cargo xtask dist` runs it.

Usage: wheels.py CLIENT_NAME VERSION PLATFORM_TAG SOURCE_ROOT EXTENSION_MODULE OUTPUT_DIR

The server and the CLI must be next to the extension module. The metadata comes from each `pyproject.toml`, but
maturin cannot pack a module that it has not compiled itself.
"""

import sys
from pathlib import Path
from typing import Any

from hatchling.builders.wheel import WheelBuilder


def pack(root: Path, metadata: dict[str, str], tag: str, contents: dict[str, Any], output: str) -> None:
    """Writes the wheel of the project in `root`. `contents` has the options of Hatch's wheel target."""

    class PlatformWheel(WheelBuilder):
        def get_default_build_data(self) -> dict[str, Any]:
            return {**super().get_default_build_data(), "tag": tag, "pure_python": False}

    project = {**WheelBuilder(str(root)).raw_config["project"], **metadata, "dynamic": []}
    config = {"project": project, "tool": {"hatch": {"build": {"ignore-vcs": True, "targets": {"wheel": contents}}}}}
    print(*PlatformWheel(str(root), config=config).build(directory=output, versions=["standard"]))


def main(name: str, version: str, platform: str, sources: str, module: str, output: str) -> None:
    extension, suffix = ("pyd", ".exe") if platform.startswith("win") else ("abi3.so", "")
    client = {
        "packages": ["python/ticketing", "python/pytest_ticketing"],
        "force-include": {module: f"ticketing/_ticketing.{extension}"},
    }
    pack(Path(sources, "bindings/python"), {"name": name, "version": version}, f"cp315-abi3-{platform}", client, output)

    files = [program + suffix for program in ("ticketing-server", "ticketing")]
    programs = {str(Path(module).with_name(file)): file for file in files}
    server = {"bypass-selection": True, "shared-scripts": programs}
    pack(Path(sources, "packages/python"), {"version": version}, f"py3-none-{platform}", server, output)


if __name__ == "__main__":
    main(*sys.argv[1:])
