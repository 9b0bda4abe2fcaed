"""Installs the Windows packages, and runs the conformance scenarios and the tests in this directory with them.

Usage: python check.py DIST PROGRAMS [python|node|java|kotlin|c|go]...

DIST is the output of `cargo xtask dist package`, and PROGRAMS that of `build.sh`. Requires Windows or Wine, with
Node.js and Java in PATH, and no network. `CONFORMANCE_ONLY=text` selects the cases whose name contains `text`.
"""

import contextlib
import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
import traceback
import zipfile
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[2]
SCENARIOS = ROOT / "tests/sdk/conformance/scenarios"
TARGET = "x86_64-pc-windows-gnu"
#: The client's name on PyPI and npm.
NAME = os.environ.pop("TICKETING_PACKAGE_NAME", "") or "ticketing"

#: The conformance runners of each language.
RUNNERS = {
    "python": ["python", "python-blocking"],
    "node": ["node"],
    "java": ["java"],
    "kotlin": ["kotlin"],
    "c": ["c", "c-blocking", "c-queue"],
    "go": ["go"],
}
CONCURRENCY = 16
STEP_TIMEOUT_SECS = 1800
CASE_TIMEOUT_SECS = 120


def run(*command: object, cwd: Path, capture: bool = False, **variables: object) -> str:
    """Runs a command with additional environment variables, and raises if it fails. Returns or prints its output."""
    env = os.environ | {name: str(value) for name, value in variables.items()}
    # Under Wine, Node.js cannot use the standard streams that it inherits from Linux.
    streams: dict[str, Any] = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    done = subprocess.run(list(map(str, command)), cwd=cwd, env=env, timeout=STEP_TIMEOUT_SECS, check=False, **streams)
    if done.returncode or not capture:
        sys.stdout.buffer.write(done.stdout)
        sys.stdout.flush()
    done.check_returncode()
    return str(done.stdout.decode(errors="replace"))


def expect(text: str, output: str) -> None:
    if text not in output:
        raise RuntimeError(f"expected {text!r} in: {output}")


def find(program: str) -> str:
    if (path := shutil.which(program)) is None:
        raise RuntimeError(f"requires {program} in PATH")
    return path


class Check:
    """Has one method for each language, which gets an empty directory."""

    def __init__(self, dist: Path, programs: Path, work: Path) -> None:
        self.dist = dist
        self.bin = Path(shutil.copytree(programs, work / "bin"))
        self.results = work / "conformance"
        self.results.mkdir()
        self.scripted = self.bin / "ticketing-scripted-server.exe"
        self.server = self.bin / "ticketing-server.exe"
        self.extract(f"ticketing-[0-9]*-{TARGET}.zip", "ticketing-server.exe")

    def package(self, pattern: str) -> Path:
        if len(found := list(self.dist.glob(pattern))) != 1:
            raise RuntimeError(f"expected one {pattern} in {self.dist}, found {len(found)}")
        return found[0]

    def extract(self, pattern: str, file: str) -> None:
        with zipfile.ZipFile(self.package(pattern)) as archive:
            (member,) = (name for name in archive.namelist() if name.endswith(f"/{file}"))
            (self.bin / file).write_bytes(archive.read(member))

    def python(self, project: Path) -> None:
        run(sys.executable, "-m", "venv", "--without-pip", "venv", cwd=project)
        python = project / "venv/Scripts/python.exe"
        install = ["install", "--no-compile", "--no-index", "--find-links", self.dist, f"{NAME}[server]"]
        run(sys.executable, "-m", "pip", "--python", python, *install, cwd=project)
        run(python, HERE / "test_python.py", cwd=project)
        run(python, HERE / "test_programs.py", cwd=project)
        shutil.copy(ROOT / "bindings/python/tests/conformance.py", project)
        program = """if True:
            import conformance, pathlib, sys
            for form in conformance.FORMS:
                print(*conformance.run(form, sys.argv[1], sys.argv[2], pathlib.Path(sys.argv[3])), sep="\\n")"""
        run(python, "-c", program, self.scripted, SCENARIOS, self.results, cwd=project, PYTHONIOENCODING="utf-8")

    def node(self, project: Path) -> None:
        packages = {"ticketing": NAME, "ticketing-server": "ticketing-server"}
        packages |= {f"{name}-win32-x64": f"{name}-win32-x64" for name in packages.values()}
        files = {alias: f"file:{self.package(f'{name}-[0-9]*.tgz')}" for alias, name in packages.items()}
        (project / "package.json").write_text(json.dumps({"dependencies": files}))
        run(find("npm.cmd"), "install", "--offline", "--ignore-scripts", "--no-audit", "--no-update-notifier", cwd=project)
        run(find("node"), shutil.copy(HERE / "node.test.mjs", project), cwd=project)
        # The runner finds the package and the scenarios by relative paths.
        tests = project / "node_modules/ticketing/test"
        tests.mkdir()
        for file in ("conformance.test.mjs", "support.mjs"):
            shutil.copy(ROOT / "bindings/node/test" / file, tests)
        shutil.copytree(SCENARIOS, project / "tests/sdk/conformance/scenarios")
        run(find("node"), tests / "conformance.test.mjs", cwd=project, TICKETING_BUILT=self.bin)

    def java(self, _: Path) -> None:
        self.junit(r"io\.github\.ticketinglock\.(?!Kotlin)\w+Test")

    def kotlin(self, _: Path) -> None:
        self.junit(r"io\.github\.ticketinglock\.(coroutines\.|Kotlin)\w+Test")

    def junit(self, classes: str) -> None:
        # By default, the JVM does not escape the quotes in the name of a case.
        properties = [f"-Dticketing.root={ROOT}", "-Djdk.lang.Process.allowAmbiguousCommands=false"]
        java = [find("java"), "--enable-native-access=ALL-UNNAMED", "-cp", "jvm/*", *properties, "org.junit.platform.console.ConsoleLauncher"]
        selection = ["--scan-classpath", "jvm/tests.jar", "--include-classname", classes, "--fail-if-no-tests"]
        output = ["--disable-banner", "--disable-ansi-colors", "--details=summary"]
        run(*java, "execute", *selection, *output, cwd=self.bin, TICKETING_SERVER_BIN=self.server)

    def go(self, project: Path) -> None:
        run(self.bin / "go-ticketingtest.exe", cwd=project, TICKETING_SERVER_BIN=self.server)
        sources = ROOT / "bindings/go/internal/conformance"
        run(self.bin / "go-conformance.exe", cwd=sources, TICKETING_SERVER_BIN=self.server)

    def c(self, project: Path) -> None:
        with self.running_server() as address:

            def output(program: str, *args: str) -> str:
                return run(self.bin / program, *args, cwd=project, capture=True, TICKETING_SERVERS=address)

            # The static library must work without the DLL.
            expect("acquired, token", output("static.exe"))
            for end in ("unload", "exit"):
                expect("stopped", output("c-host.exe", end))
            self.extract(f"libticketing-*-{TARGET}.zip", "ticketing-1.dll")
            expect("acquired, token", output("shared.exe"))
            for opener in ("own", "main"):
                expect("stopped", output("c-thread-exit.exe", opener))

        listed = run(self.scripted, "list", SCENARIOS, cwd=project, capture=True).splitlines()
        cases = [case for case in listed if os.environ.get("CONFORMANCE_ONLY", "") in case]
        for runner, form in zip(RUNNERS["c"], ("start", "block", "queue"), strict=True):
            with ThreadPoolExecutor(CONCURRENCY) as pool:
                lines = pool.map(self.play_in_c, cases, [form] * len(cases))
                (self.results / f"{runner}.jsonl").write_text("".join(lines))

    def play_in_c(self, case: str, form: str) -> str:
        """Returns the verdict as a line of JSON."""
        pipe = subprocess.PIPE
        with subprocess.Popen([self.scripted, "play", SCENARIOS, case], stdin=pipe, stdout=pipe) as server:
            try:
                command = [self.bin / "c-conformance.exe", form]
                done = subprocess.run(
                    command, stdin=server.stdout, stdout=server.stdin, stderr=pipe, timeout=CASE_TIMEOUT_SECS
                )
                verdict = json.loads(done.stderr)
            except (subprocess.TimeoutExpired, ValueError) as error:
                verdict = {"end": "failed", "why": f"no verdict: {getattr(error, 'doc', error)}"}
            finally:
                server.kill()
        return json.dumps({"case": case, "end": verdict["end"], "why": verdict.get("why")}) + "\n"

    @contextlib.contextmanager
    def running_server(self) -> Iterator[str]:
        command = [self.server, "--listen", "127.0.0.1:0", "--end-with-stdin"]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stderr=subprocess.PIPE, encoding="utf-8") as server:
            matches = (re.search(r"listening client=(127\.0\.0\.1:\d+)", line) for line in server.stderr or ())
            yield next(filter(None, matches))[1]

    def report(self, runners: list[str]) -> None:
        """Fails if a runner has failed or missed a case."""
        complete = [] if os.environ.get("CONFORMANCE_ONLY") else ["--complete", SCENARIOS]
        run(self.scripted, "report", *complete, *(f"{name}.jsonl" for name in runners), cwd=self.results)


def main(dist: str, programs: str, *languages: str) -> int:
    failed = []
    # The JVM cannot start in a directory whose name is outside the system's code page.
    with tempfile.TemporaryDirectory(prefix="Zoë ", ignore_cleanup_errors=True) as work:
        check = Check(Path(dist).resolve(), Path(programs).resolve(), Path(work))
        for language in languages or RUNNERS:
            print(f"==> {language}", flush=True)
            project = Path(work, f"{language} 票")
            project.mkdir()
            try:
                getattr(check, language)(project)
                check.report(RUNNERS[language])
            except (OSError, RuntimeError, subprocess.SubprocessError):
                traceback.print_exc()
                failed.append(language)
    print(f"failed: {', '.join(failed)}" if failed else "passed")
    return bool(failed)


if __name__ == "__main__":
    if sys.platform != "win32" or len(sys.argv) < 3 or not set(sys.argv[3:]) <= set(RUNNERS):
        sys.exit(__doc__)
    sys.exit(main(*sys.argv[1:]))
