//! Virtual environments, and the Python SDK, which is tested as an installed wheel.

use std::env::consts::EXE_SUFFIX;
use std::fs;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result, bail};

use crate::{cargo, paths};

const PACKAGE: &str = "bindings/python";

/// What the SDK's tests need, including maturin.
pub(crate) const TEST_REQUIREMENTS: &str = "bindings/python/requirements-dev.txt";

/// The environment of [`prepare`] and [`pytest`].
pub(crate) const TEST_VENV: &str = "python";

/// The tests that run type checkers.
const TYPE_TESTS: &str = "tests/test_types.py";

/// These run build tools, which would starve the other tests.
const PACKAGE_TESTS: &str = "tests/test_package.py";

/// The tests that run real frameworks, which take minutes.
const FRAMEWORK_TESTS: &str = "tests/frameworks";

/// What they need in addition to [`TEST_REQUIREMENTS`].
const FRAMEWORK_REQUIREMENTS: &str = "bindings/python/tests/frameworks/requirements.txt";

const CHECKOUT_REQUIREMENTS: &str = "examples/checkout/python/requirements.txt";

/// Fails unless a suitable Python is installed.
pub(crate) fn require() -> Result<()> {
    interpreter().map(drop)
}

/// A Python 3.15 or newer that can create virtual environments.
pub(crate) fn interpreter() -> Result<&'static str> {
    const PROBE: &str = "import sys, venv, ensurepip; sys.exit(sys.version_info < (3, 15))";
    let names = ["python3", "python3.15"];
    let found = names.into_iter().find(|name| cargo::succeeds(Command::new(name).args(["-c", PROBE])));
    found.context("requires Python 3.15 or newer with venv (https://www.python.org/downloads)")
}

/// Builds the wheel and installs it with the test requirements. The workspace's own build of the library has tokio's
/// `signal` feature, unlike a release, and fails in a forked child that closes its descriptors.
pub(crate) fn prepare() -> Result<()> {
    Venv::new(TEST_VENV)?.install_sdk(TEST_REQUIREMENTS, "dev")
}

/// Runs mypy and pyright.
pub(crate) fn check() -> Result<()> {
    cargo::run(pytest()?.arg(TYPE_TESTS))?;
    install_checkout_example()?;
    let mut mypy = Venv::new(TEST_VENV)?.command("mypy");
    // asyncpg has no type annotations.
    mypy.args(["--strict", "--ignore-missing-imports", "--cache-dir"]).arg(paths::target("mypy")?);
    mypy.args(["deploy/release/export.py", "deploy/release/publish.py"]);
    mypy.args(["examples/checkout/provider.py", "examples/checkout/python"]);
    cargo::run(mypy.args(["examples/batching/python", "tests/release/examples/batching"]))
}

/// Adds the example's dependencies to the environment of [`prepare`].
pub(crate) fn install_checkout_example() -> Result<()> {
    Venv::new(TEST_VENV)?.install(CHECKOUT_REQUIREMENTS)
}

/// Runs the SDK's other tests.
pub(crate) fn test() -> Result<()> {
    let mut tests = pytest()?;
    tests.args([TYPE_TESTS, PACKAGE_TESTS, FRAMEWORK_TESTS].iter().flat_map(|path| ["--ignore", path]));
    // Most of them wait for leases and timeouts, not for the CPU.
    cargo::run(tests.args(["--numprocesses", "4"])).and(cargo::run(pytest()?.arg(PACKAGE_TESTS)))
}

/// Tests the adapters and recipes with Celery, Django, APScheduler and tooz.
pub(crate) fn test_frameworks() -> Result<()> {
    install_frameworks()?;
    // The five deployment tests mostly wait. `loadgroup` deals out tests singly, so that they run concurrently.
    cargo::run(pytest()?.args([FRAMEWORK_TESTS, "--numprocesses", "5", "--dist", "loadgroup"]))
}

/// Adds the frameworks to the environment of [`prepare`].
pub(crate) fn install_frameworks() -> Result<()> {
    Venv::new(TEST_VENV)?.install(FRAMEWORK_REQUIREMENTS)
}

/// pytest in the environment of [`prepare`], started in the SDK's directory.
pub(crate) fn pytest() -> Result<Command> {
    Venv::new(TEST_VENV)?.pytest()
}

/// Generates the type stub of the extension module.
pub(crate) fn stub() -> Result<Vec<u8>> {
    let mut stub = Command::new(paths::example("stub")?);
    cargo::output(stub.arg(paths::library("_ticketing")?).stdin(Stdio::null()))
}

/// Installs and returns a program of `xtask/requirements.txt`.
pub(crate) fn tool(name: &str) -> Result<Command> {
    let venv = Venv::new("tools")?;
    venv.install("xtask/requirements.txt")?;
    Ok(venv.command(name))
}

/// A virtual environment in the target directory.
pub(crate) struct Venv {
    root: PathBuf,
}

impl Venv {
    pub(crate) fn new(name: &str) -> Result<Self> {
        Ok(Self::at(paths::target(name)?))
    }

    pub(crate) const fn at(root: PathBuf) -> Self {
        Self { root }
    }

    /// The path of one of its programs.
    pub(crate) fn program(&self, name: &str) -> PathBuf {
        self.root.join("venv/bin").join(format!("{name}{EXE_SUFFIX}"))
    }

    /// One of its programs, started in the workspace root.
    pub(crate) fn command(&self, name: &str) -> Command {
        let mut command = Command::new(self.program(name));
        command.current_dir(paths::root()).stdin(Stdio::null());
        // Many images set this. Packages are installed without bytecode, so each process would compile them again.
        command.env_remove("PYTHONDONTWRITEBYTECODE");
        command
    }

    /// pytest, started in the SDK's directory.
    pub(crate) fn pytest(&self) -> Result<Command> {
        let mut pytest = self.command("python");
        pytest.args(["-m", "pytest", "--quiet"]).current_dir(paths::root().join(PACKAGE));
        pytest
            .env("TICKETING_BIN_DIR", paths::debug()?)
            .env("TICKETING_WHEEL", Self::new(TEST_VENV)?.wheel()?);
        Ok(pytest)
    }

    /// Creates the environment if needed, and installs a requirements file of the workspace.
    pub(crate) fn install(&self, requirements: &str) -> Result<()> {
        if !self.program("python").exists() {
            let mut create = Command::new(interpreter()?);
            cargo::run(create.args(["-m", "venv"]).arg(self.root.join("venv")).stdin(Stdio::null()))?;
        }
        cargo::run(self.pip_install().args(["--requirement", requirements]))
    }

    /// Also builds the SDK's wheel in a Cargo profile and installs it. `requirements` must include maturin.
    pub(crate) fn install_sdk(&self, requirements: &str, profile: &str) -> Result<()> {
        self.install(requirements)?;
        let wheels = self.root.join("wheels");
        paths::remove(&wheels)?;
        let mut build = self.command("maturin");
        build.args(["build", "--quiet", "--locked", "--profile", profile, "--out"]).arg(&wheels);
        cargo::clear_package_variables(build.current_dir(paths::root().join(PACKAGE)));
        // A concurrent debug build of the workspace would replace the library.
        let target = if profile == "dev" { self.root.join("target") } else { paths::target("")? };
        cargo::run(build.env("CARGO_TARGET_DIR", target))?;
        cargo::run(
            self.pip_install().args(["--no-index", "--no-deps", "--force-reinstall"]).arg(self.wheel()?),
        )
    }

    pub(crate) fn pip_install(&self) -> Command {
        let mut pip = self.command("python");
        // Compiling every module to bytecode would take most of the installation time.
        pip.args(["-m", "pip", "--disable-pip-version-check", "install", "--quiet", "--no-compile"]);
        pip
    }

    pub(crate) fn wheel(&self) -> Result<PathBuf> {
        let wheels = self.root.join("wheels");
        let files = fs::read_dir(&wheels)?.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>>>()?;
        match files.as_slice() {
            [file] => Ok(file.clone()),
            _ => bail!("expected one wheel in {}, found {} files", wheels.display(), files.len()),
        }
    }
}
