//! npm, and the Node.js SDK.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Result, ensure};

use crate::{cargo, paths, tools};

const PACKAGE: &str = "bindings/node";

const FRAMEWORKS: &str = "tests/sdk/frameworks/node";

const BATCHING_EXAMPLE: &str = "examples/batching/node";

pub(crate) const CHECKOUT_EXAMPLE: &str = "examples/checkout/node";

/// The tests that only run tsc.
const TYPE_TESTS: &str = "types.test.mjs";

/// These run build tools, which would starve the other tests.
const BUILD_TESTS: [&str; 2] = ["docs.test.mjs", "package.test.mjs"];

/// A second build of the addon, in which tests can inject faults.
const FAULTY_ADDON: &str = "ticketing-node-with-faults.node";

/// Fails unless a supported Node.js and npm are installed.
pub(crate) fn require() -> Result<()> {
    let required = "Node.js 26 or newer, with npm (https://nodejs.org/en/download)";
    tools::require_version(&["node", "--version"], (26, 0), required)?;
    ensure!(cargo::succeeds(&mut npm(&["--version"])), "requires {required}: npm not found");
    Ok(())
}

/// Installs the SDK's development dependencies and builds both addons.
pub(crate) fn prepare() -> Result<()> {
    cargo::run(npm(&["ci", "--no-audit", "--no-fund"]).current_dir(paths::root().join(PACKAGE)))?;
    cargo::build_all(&["--features", "ticketing-node/seeded-faults"])?;
    fs::copy(paths::library("ticketing_node")?, paths::debug()?.join(FAULTY_ADDON))?;
    cargo::build_all(&[])?;
    install_debug_addon()
}

/// Runs tsc.
pub(crate) fn check() -> Result<()> {
    cargo::run(tests()?.args(files(|file| file == TYPE_TESTS)?))?;
    install_batching_example()?;
    cargo::run(npm(&["run", "--silent", "check"]).current_dir(paths::root().join(BATCHING_EXAMPLE)))
}

/// Installs the example's dependencies, and links the SDK.
pub(crate) fn install_batching_example() -> Result<()> {
    install(BATCHING_EXAMPLE, &["--ignore-scripts"])
}

/// Runs the SDK's other tests.
pub(crate) fn test() -> Result<()> {
    let builds = files(|file| BUILD_TESTS.contains(&file))?;
    cargo::run(&mut sdk_tests()?).and(cargo::run(tests()?.args(builds)))
}

/// The tests of the SDK's behaviour.
pub(crate) fn sdk_tests() -> Result<Command> {
    let mut tests = tests()?;
    tests.args(files(|file| file != TYPE_TESTS && !BUILD_TESTS.contains(&file))?);
    Ok(tests)
}

fn files(is_selected: impl Fn(&str) -> bool) -> Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(paths::root().join(PACKAGE).join("test"))? {
        let entry = entry?;
        let is_test = |name: &str| name.ends_with(".test.mjs") && is_selected(name);
        files.extend(entry.file_name().to_str().is_some_and(is_test).then(|| entry.path()));
    }
    Ok(files)
}

fn tests() -> Result<Command> {
    let (package, built) = (paths::root().join(PACKAGE), paths::debug()?);
    let mut tests = Command::new("node");
    // By default, two cores run one file at a time, although most tests only wait.
    tests.args(["--test", "--test-concurrency=3"]);
    tests.current_dir(&package).stdin(Stdio::null());
    tests.env("TICKETING_BUILT", &built).env("TICKETING_FAULTY_ADDON", built.join(FAULTY_ADDON));
    Ok(tests)
}

/// Installs the frameworks, and links the SDK.
pub(crate) fn install_frameworks() -> Result<()> {
    install(FRAMEWORKS, &["--ignore-scripts"])
}

/// Tests the adapters and recipes with the real frameworks.
pub(crate) fn test_frameworks() -> Result<()> {
    install_frameworks()?;
    let mut tests = npm(&["test"]);
    cargo::run(tests.current_dir(paths::root().join(FRAMEWORKS)).env("TICKETING_BUILT", paths::debug()?))
}

/// Regenerates the type definitions if Node.js is installed. The SDK's tests check that they are current.
pub(crate) fn write_types() -> Result<()> {
    if let Err(reason) = require() {
        println!("{PACKAGE}/types was not regenerated: {reason}");
        return Ok(());
    }
    install(PACKAGE, &[])?;
    let mut types = Command::new("node");
    cargo::run(types.arg("scripts/types.mjs").current_dir(paths::root().join(PACKAGE)).stdin(Stdio::null()))
}

/// [`install_addon`] for the debug build.
pub(crate) fn install_debug_addon() -> Result<()> {
    install_addon(&paths::library("ticketing_node")?)
}

/// Copies an addon into the package, where programs in this clone load it.
pub(crate) fn install_addon(addon: &Path) -> Result<()> {
    let platform = evaluate("require('./lib/platforms.js').platform()")?;
    let destination = paths::root().join(PACKAGE).join(format!("ticketing.{platform}.node"));
    // Do not overwrite the old file in place: a running program may have mapped it.
    let temporary = destination.with_extension("new");
    fs::copy(addon, &temporary)?;
    Ok(fs::rename(temporary, destination)?)
}

/// Runs `npm install OPTIONS` in a directory of the workspace.
pub(crate) fn install(directory: &str, options: &[&str]) -> Result<()> {
    // `npm ci` would download and unpack every package again.
    let mut install = npm(&["install", "--no-audit", "--no-fund", "--no-save"]);
    // Any existing file prevents the download of Prisma's migration engine, which no test uses.
    install.env("PRISMA_SCHEMA_ENGINE_BINARY", std::env::current_exe()?);
    cargo::run(install.args(options).current_dir(paths::root().join(directory)))
}

/// Evaluates a JavaScript expression in the package's directory.
fn evaluate(expression: &str) -> Result<String> {
    let mut node = Command::new("node");
    node.args(["--print", expression]).current_dir(paths::root().join(PACKAGE)).stdin(Stdio::null());
    Ok(String::from_utf8(cargo::output(&mut node)?)?.trim().to_owned())
}

fn npm(args: &[&str]) -> Command {
    // On Windows, npm is a script that needs its extension.
    let mut command = Command::new(if cfg!(windows) { "npm.cmd" } else { "npm" });
    command.args(args).stdin(Stdio::null());
    command
}
