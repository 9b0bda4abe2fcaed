"""Uploads the Python, npm, Ruby and Rust packages of a release. See RELEASING.md.

An upload is permanent, so every file and name is checked before the first one. Packages that a registry already has are
skipped, so the command can be repeated after a failure. Each tool uses its own configuration and credentials.
"""

import argparse
import hashlib
import json
import os
import shutil
import subprocess
import sys
import tarfile
import tempfile
import time
import zipfile
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import cache, partial
from graphlib import TopologicalSorter
from pathlib import Path

from export import export

try:
    from pypi_simple import PYPI_SIMPLE_ENDPOINT, NoSuchProjectError, PyPISimple
except ModuleNotFoundError as error:
    sys.exit(f'{error}: activate the virtual environment, as "Upload" in RELEASING.md describes')

#: A name belongs to this project if its metadata links to the repository.
REPOSITORY = "github.com/ticketing-lock/ticketing"

#: Seconds between attempts. After five new crates, the registry accepts one every ten minutes.
RATE_LIMIT_DELAYS = (10, 50, 240, 310, 600)

#: `gem list` cannot distinguish a free name from a failed request. The requirement selects the index of all versions.
LIST_GEMS = """
specs, errors = Gem::SpecFetcher.fetcher.spec_for_dependency(Gem::Dependency.new(ARGV[0], '!= 0.a'), false)
abort errors.map(&:wordy).join("\\n") if errors.any?
specs.each { |spec, _| puts "#{spec.original_name}.gem #{spec.homepage}" }
"""


@dataclass(frozen=True)
class Package:
    """One upload, and the state of its name in the registry."""

    registry: str
    label: str
    #: The registry's metadata for the name, or `None` if the name is free.
    metadata: str | None
    is_published: bool
    upload: Callable[[], None]

    @property
    def is_taken(self) -> bool:
        return self.metadata is not None and REPOSITORY not in self.metadata


def run(*command: str | Path) -> None:
    """Runs a command on the terminal, where it can prompt for a token or a one-time password."""
    subprocess.run(command, check=True)


def output(*command: str | Path) -> str:
    return subprocess.run(command, check=True, capture_output=True, encoding="utf-8").stdout


def query(*command: str, not_found: str) -> str | None:
    """Returns `None` if the command fails with the text `not_found`. Other failures do not show that a name is free."""
    try:
        return output(*command)
    except subprocess.CalledProcessError as error:
        if not_found in error.stdout + error.stderr:
            return None
        raise


def verified_files(directory: Path) -> list[Path]:
    """The packages that SHA256SUMS lists. Exits if one is missing or damaged."""
    files = []
    for line in (directory / "SHA256SUMS").read_text().splitlines():
        digest, _, name = line.partition("  ")
        file = directory / name
        if file.suffix in (".whl", ".tgz", ".gem", ".crate"):
            if not file.is_file() or hashlib.sha256(file.read_bytes()).hexdigest() != digest:
                sys.exit(f"{file} is missing or does not match SHA256SUMS: download the release again")
            files.append(file)
    return files


def packaged_commit(crate: Path) -> str:
    """The commit that Cargo recorded when it packaged the crate."""
    with tarfile.open(crate) as archive:
        record = archive.extractfile(f"{crate.stem}/.cargo_vcs_info.json")
        return str(json.load(record)["git"]["sha1"]) if record else ""


@cache
def python_project(name: str) -> tuple[str | None, set[str]]:
    """The metadata and the file names of a project."""
    with PyPISimple(os.environ.get("PIP_INDEX_URL") or PYPI_SIMPLE_ENDPOINT) as index:
        try:
            files = index.get_project_page(name, timeout=60).packages
        except NoSuchProjectError:
            return None, set()
        wheels = [file for file in files if file.package_type == "wheel"]
        if not wheels:
            return "", set()
        index.download_package(wheels[-1], "published.whl", verify=False, timeout=60)
    with zipfile.ZipFile("published.whl") as wheel:
        metadata = b"".join(wheel.read(file) for file in wheel.namelist() if file.endswith(".dist-info/METADATA"))
    return metadata.decode(errors="replace"), {file.filename for file in files}


def python_packages(files: list[Path]) -> Iterator[Package]:
    for file in files:
        metadata, published = python_project(file.name.split("-")[0])
        upload = partial(run, sys.executable, "-m", "twine", "upload", file)
        yield Package("PyPI", file.name, metadata, file.name in published, upload)


def npm_packages(files: list[Path], version: str) -> Iterator[Package]:
    # A platform package has a longer name than its dependent, and goes first. npm silently omits a missing optional
    # dependency, also from the user's lock file.
    for file in sorted(files, key=lambda file: -len(file.name)):
        name = file.name.removesuffix(f"-{version}.tgz")
        metadata = query("npm", "view", "--json", name, "repository", "versions", not_found="E404")
        yield Package("npm", file.name, metadata, f'"{version}"' in (metadata or ""), partial(run, "npm", "publish", file))


def gems(files: list[Path], name: str) -> Iterator[Package]:
    listing = output("ruby", "-e", LIST_GEMS, name)
    for file in files:
        yield Package("RubyGems", file.name, listing or None, file.name in listing.split(), partial(run, "gem", "push", file))


def crates(manifest: Path, version: str) -> Iterator[Package]:
    """The published crates of a workspace, each after its dependencies."""
    workspace = json.loads(output("cargo", "metadata", "--no-deps", "--format-version=1", "--manifest-path", manifest))
    # Cargo omits a development dependency that has no version.
    graph = {
        crate["name"]: [it["name"] for it in crate["dependencies"] if "path" in it and it["req"] != "*"]
        for crate in workspace["packages"]
        if crate["publish"] is None
    }
    for name in TopologicalSorter(graph).static_order():
        info = partial(query, "cargo", "info", "--color=never", not_found=f"could not find `{name}")
        is_published = info(f"{name}@{version}") is not None
        yield Package("Cargo", f"{name} {version}", info(name), is_published, partial(upload_crate, manifest, name))


def upload_crate(manifest: Path, name: str) -> None:
    # The release workflow has compiled these crates. The export differs from the tag by the client's name.
    publish = partial(output, "cargo", "publish", "--locked", "--no-verify", "--allow-dirty", "--manifest-path", manifest)
    for delay in (*RATE_LIMIT_DELAYS, None):
        try:
            publish("--package", name)
            return
        except subprocess.CalledProcessError as error:
            if delay is None or "status 429" not in error.stderr:
                raise
            print(f"the registry's rate limit was reached: retrying in {delay} s", flush=True)
            time.sleep(delay)


def check(directory: Path) -> list[Package]:
    """Returns the packages that are not published yet. Exits if another project has one of the names."""
    if missing := [tool for tool in ("git", "npm", "ruby", "gem", "cargo") if not shutil.which(tool)]:
        sys.exit(f"cannot find {', '.join(missing)} on the PATH: see the checklist in RELEASING.md")
    files = verified_files(directory)
    wheels, tarballs, gem_files = ([file for file in files if file.suffix == it] for it in (".whl", ".tgz", ".gem"))
    if not (wheels and tarballs and gem_files):
        sys.exit(f"{directory}/SHA256SUMS lacks the Python, npm or Ruby packages: use the files of a complete release")
    version = wheels[0].name.split("-")[1]
    name = gem_files[0].name.partition(f"-{version}-")[0]
    export(f"refs/tags/v{version}", name, Path("source"))
    # The crates are uploaded from the tag, and all other packages from the files.
    commit = packaged_commit(directory / f"{name}-{version}.crate")
    if commit != output("git", "-C", "source", "rev-parse", "HEAD").strip():
        sys.exit(f"the files are from commit {commit}, but v{version} is another commit: run `git fetch --tags --force`, or download the release again")

    print("looking up the names on PyPI, npm, RubyGems and crates.io", flush=True)
    packages = [
        *python_packages(wheels),
        *npm_packages(tarballs, version),
        *gems(gem_files, name),
        *crates(Path("source/Cargo.toml"), version),
    ]
    for package in packages:
        state = "name taken" if package.is_taken else "published" if package.is_published else "pending"
        print(f"{state:<12}{package.registry:<10}{package.label}", flush=True)
    if any(package.is_taken for package in packages):
        sys.exit('another project has one of these names, so nothing was uploaded: see "Package names" in RELEASING.md')
    return [package for package in packages if not package.is_published]


def upload_all(packages: list[Package]) -> None:
    """After a failure, skips the rest of that registry's packages, which may depend on the failed one."""
    failed: dict[str, str] = {}
    for package in packages:
        if package.registry not in failed:
            print(f"uploading {package.label}", flush=True)
            try:
                package.upload()
            except subprocess.CalledProcessError as error:
                sys.stderr.write(error.stderr or "")
                failed[package.registry] = package.label
    if failed:
        sys.exit(f"error: cannot upload {', '.join(failed.values())}. Correct the cause above, and run this command again.")
    print("all packages are published")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("action", choices=["check", "upload"], help="`check` uploads nothing")
    parser.add_argument("directory", type=Path, help="the files of the release, with SHA256SUMS")
    args = parser.parse_args()
    directory = args.directory.resolve()
    with tempfile.TemporaryDirectory() as work:
        # In a workspace, `cargo info` would describe the local crate instead of the registry's.
        os.chdir(work)
        pending = check(directory)
        if args.action == "upload":
            upload_all(pending)


if __name__ == "__main__":
    try:
        main()
    except subprocess.CalledProcessError as error:
        sys.exit(f"{error.stderr or ''}error: {error.cmd[0]} failed. Correct the cause above, and run this command again.")
    except OSError as error:
        sys.exit(f"error: {error}\nCorrect the cause, and run this command again.")
    except KeyboardInterrupt:
        sys.exit("interrupted: run this command again to continue")
