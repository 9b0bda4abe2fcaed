//! The Go SDK, and the modules that depend on it.

use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Result, ensure};

use crate::{cargo, paths, tools};

const SDK: &str = "bindings/go";

/// The modules that are released with the SDK. [`test_integrations`] runs their tests.
pub(crate) const ADAPTERS: [&str; 3] = ["bindings/go/gocron", "bindings/go/goose", "bindings/go/otel"];

const LINEARIZABILITY: &str = "bindings/go/linearizability";

pub(crate) const BATCHING_DRIVER: &str = "tests/release/examples/batching";

/// Modules that other suites run.
const OTHER_MODULES: [&str; 6] = [
    BATCHING_DRIVER,
    "bindings/go/fencing/drivertest",
    "bench/compare/go",
    "tests/sdk/application/gocron",
    "tests/sdk/lifecycle/go/gocron",
    "tests/sdk/lifecycle/go/goose",
];

const STATICCHECK: &str = "honnef.co/go/tools/cmd/staticcheck@v0.8.2";

/// Two cores hide races, and would run only two tests at a time, although most tests only wait.
const PROCESSORS: &str = "8";

/// The packages whose tests run in real time, each with the name of its test binary.
const REAL_TIME_TESTS: [(&str, &str); 3] = [
    (SDK, "sdk.test"),
    ("bindings/go/ticketingtest", "ticketingtest.test"),
    ("bindings/go/internal/conformance", "conformance.test"),
];

/// The tests that build programs outside the clone.
const INSTALLATION_TESTS: [&str; 3] = ["test", "-count=1", "./internal/installation"];

/// Each of these compiles and links the SDK again, so only [`test_integrations`] runs them.
const SLOW_INSTALLATION_TESTS: &str =
    "TestRelease|TestLibraryOfAnotherVersion|TestInstallation/(tarball|git|missing_library)";

/// Fails unless a supported Go and the tools for cgo are installed.
pub(crate) fn require() -> Result<()> {
    tools::require_version(&["go", "version"], (1, 27), "Go 1.27 or newer (https://go.dev/dl)")?;
    tools::require(&["gcc", "make", "git"])
}

/// Installs the library and compiles the real-time tests, so that nothing compiles while they run.
pub(crate) fn prepare() -> Result<()> {
    install_library(&paths::debug()?)?;
    test_builds(&paths::target("go")?)?.iter_mut().try_for_each(cargo::run)
}

/// The commands that compile the real-time tests into `directory`.
pub(crate) fn test_builds(directory: &Path) -> Result<Vec<Command>> {
    let build = |(package, binary)| {
        let mut build = command(package, &["test", "-race", "-vet=off", "-c", "-o"])?;
        build.arg(directory.join(binary));
        Ok(build)
    };
    REAL_TIME_TESTS.into_iter().map(build).collect()
}

/// Copies the C library from a Cargo output directory into the SDK, where programs in this clone link it.
pub(crate) fn install_library(directory: &Path) -> Result<()> {
    cargo::run(program("make", SDK)?.arg("--silent").arg(format!("LIBS={}", directory.display())))
}

/// Runs the SDK's tests, examples and conformance scenarios with the race detector, and installs it from a clone.
pub(crate) fn test() -> Result<()> {
    sdk_tests(&paths::target("go")?)?.iter_mut().try_for_each(cargo::run)?;
    cargo::run(command(SDK, &INSTALLATION_TESTS)?.args(["-skip", SLOW_INSTALLATION_TESTS]))
}

/// The commands of [`test()`], for the binaries of [`test_builds`].
pub(crate) fn sdk_tests(directory: &Path) -> Result<Vec<Command>> {
    let tests = |(package, binary)| {
        let mut tests = program(directory.join(binary), package)?;
        tests.env("GOMAXPROCS", PROCESSORS).arg("-test.timeout=10m");
        Ok(tests)
    };
    REAL_TIME_TESTS.into_iter().map(tests).collect()
}

/// Runs the linters.
pub(crate) fn check() -> Result<()> {
    let modules = [SDK, "examples/batching/go", "tests/sdk/application/go", "tests/sdk/lifecycle/go"];
    modules.into_iter().chain(ADAPTERS).try_for_each(lint)
}

/// Lints the remaining modules, and tests the integrations and the other ways to install the SDK.
pub(crate) fn test_integrations() -> Result<()> {
    OTHER_MODULES.into_iter().chain([LINEARIZABILITY]).try_for_each(lint)?;
    cargo::run(command(SDK, &INSTALLATION_TESTS)?.args(["-run", SLOW_INSTALLATION_TESTS]))?;
    ADAPTERS
        .into_iter()
        .chain([LINEARIZABILITY])
        .try_for_each(|module| cargo::run(&mut module_tests(module)?))
}

/// The command that tests a module.
fn module_tests(module: &str) -> Result<Command> {
    let mut tests = command(module, &["test", "-count=1", "./..."])?;
    tests.env("GOMAXPROCS", PROCESSORS);
    Ok(tests)
}

fn lint(module: &str) -> Result<()> {
    let gofmt = Path::new(&setting("GOROOT")?).join("bin/gofmt");
    let unformatted = String::from_utf8(cargo::output(program(gofmt, module)?.args(["-l", "."]))?)?;
    ensure!(unformatted.is_empty(), "run `gofmt -w {module}` to format:\n{unformatted}");
    cargo::run(&mut command(module, &["vet", "./..."])?)?;
    cargo::run(&mut command(module, &["run", STATICCHECK, "./..."])?)
}

/// `go ARGS` in a directory of the workspace.
pub(crate) fn command(directory: &str, args: &[&str]) -> Result<Command> {
    let mut command = program("go", directory)?;
    command.args(args);
    Ok(command)
}

fn program(path: impl AsRef<Path>, directory: &str) -> Result<Command> {
    let mut command = Command::new(path.as_ref());
    command.current_dir(paths::root().join(directory)).stdin(Stdio::null());
    // Optimizing the SQLite driver takes minutes.
    command.env("CGO_CFLAGS", "-O0").env("TICKETING_SERVER_BIN", paths::program("ticketing-server")?);
    Ok(command)
}

fn setting(name: &str) -> Result<String> {
    Ok(String::from_utf8(cargo::output(&mut command(SDK, &["env", name])?)?)?.trim().to_owned())
}
