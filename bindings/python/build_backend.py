"""The maturin build backend, changed to give wheels a portable platform tag.

When pip invokes maturin, maturin skips its audit and tags the wheel `linux_x86_64`, which PyPI rejects and which does not
state the required glibc version. `pyproject.toml` has no setting that overrides this.
"""

from collections.abc import Mapping
from typing import Any

import maturin
from maturin import *  # noqa: F403 (the other hooks are unchanged)


def build_wheel(
    wheel_directory: str,
    config_settings: Mapping[str, Any] | None = None,
    metadata_directory: str | None = None,
) -> str:
    """Builds the wheel with the oldest manylinux or musllinux tag that the library satisfies, unless the caller chose a tag."""
    args = maturin.get_maturin_pep517_args(config_settings)
    if not any(arg.startswith(("--compatibility", "--manylinux")) for arg in args):
        # Without a value, the option makes maturin derive the tag from the symbols that the library imports.
        args = ["--compatibility", *args]
    settings = {**(config_settings or {}), "maturin.build-args": args}
    return maturin.build_wheel(wheel_directory, settings, metadata_directory)
