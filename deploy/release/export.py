"""Exports a commit in which the client's crate has its published name. Cargo packages and publishes the crates there.

Usage: export.py REVISION CLIENT_NAME DIRECTORY

A crate's name is part of its manifest, and a clone must keep `ticketing` for programs that depend on the git URL.
"""

import shutil
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]


def replace(file: Path, old: str, new: str) -> None:
    text = file.read_bytes()
    if text.count(old.encode()) != 1:
        sys.exit(f"cannot rename the client: expected {old!r} exactly once in {file}")
    file.write_bytes(text.replace(old.encode(), new.encode()))


def export(revision: str, name: str, directory: Path) -> None:
    """Writes the workspace to `directory`, which must be empty or absent. `revision` is a tag, a branch or `HEAD`."""
    directory.mkdir(parents=True, exist_ok=True)
    if any(directory.iterdir()):
        sys.exit(f"{directory} is not empty: choose another directory")
    # In a repository, Cargo records each crate's commit and path, which a registry needs for the links of its README.
    git = ["git", "-C", str(directory), "-c", "core.autocrlf=false"]
    subprocess.run([*git, "init", "--quiet"], check=True)
    if subprocess.run([*git, "fetch", "--quiet", "--depth=1", ROOT, revision]).returncode != 0:
        # The next attempt needs an empty directory.
        shutil.rmtree(directory / ".git")
        sys.exit(f"cannot read {revision} from {ROOT}: run `git fetch --tags` there")
    subprocess.run([*git, "checkout", "--quiet", "FETCH_HEAD"], check=True)
    if name == "ticketing":
        return

    renamed = f'[lib]\nname = "ticketing"\n\n[package]\nname = "{name}"\n'
    replace(directory / "client-core/Cargo.toml", '[package]\nname = "ticketing"\n', renamed)
    replace(directory / "Cargo.toml", "\nticketing = { ", f'\nticketing = {{ package = "{name}", ')

    lock = directory / "Cargo.lock"
    expected = lock.read_text().replace('"ticketing"', f'"{name}"')
    subprocess.run(["cargo", "update", "--quiet", "--workspace"], cwd=directory, check=True)
    # The new name has another position in each sorted list.
    if sorted(lock.read_text().splitlines()) != sorted(expected.splitlines()):
        sys.exit(f"Cargo changed more than the client's name in {lock}: the release was tested with other dependencies")


if __name__ == "__main__":
    if len(sys.argv) != 4:
        sys.exit(__doc__)
    export(sys.argv[1], sys.argv[2], Path(sys.argv[3]))
