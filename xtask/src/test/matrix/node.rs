//! The cells of the Node.js SDK. Node-API lets every release load the same addon.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use serde_json::Value;

use super::cell::{Cell, Runtime};
use crate::fencing::{self, Databases};
use crate::{node, paths};

pub(crate) const RUNTIME: Runtime = Runtime {
    package: "nodejs",
    version: ("node", "--version"),
    oldest: ("bindings/node/package.json", "\"node\": \">="),
    tests: [test_oldest, test_newest],
};

/// The oldest releases that the manual names. The package declares none, because npm would enforce the range of
/// an optional peer in programs that use no adapter.
const OLDEST: [&str; 8] = [
    "@nestjs/bullmq@12.0.0",
    "@nestjs/common@12.0.0",
    "@nestjs/core@12.0.0",
    "@nestjs/platform-express@12.0.0",
    "@nestjs/schedule@12.0.0",
    "@opentelemetry/api@1.9.0",
    "bullmq@6.0.0",
    "node-cron@4.6.0",
];

/// NestJS 12 needs a newer Node.js than the SDK does.
const OLDEST_FOR_FRAMEWORKS: &str = "nodejs=20.19";

/// Tools of the tests, the SDK itself, and the alias of an old Knex.
const KEPT: [&str; 6] = ["@types/", "typescript", "esbuild", "prisma", "ticketing", "knex-"];

/// The default run covers the oldest Knex and Sequelize.
fn test_oldest(cell: &Cell) -> Result<()> {
    let sdk = test_sdk(cell);
    let cell = cell.with_runtime(OLDEST_FOR_FRAMEWORKS)?;
    link_workspace(&cell)?;
    let directory = cell.copy(node::FRAMEWORKS)?;
    install(&cell, &directory, &OLDEST.map(str::to_owned))?;
    sdk.and(cell.run(&mut node::framework_tests(&directory)?))
}

fn test_newest(cell: &Cell) -> Result<()> {
    let sdk = test_sdk(cell);
    link_workspace(cell)?;
    let frameworks = cell.run(&mut node::framework_tests(&copy_with_newest(cell, node::FRAMEWORKS)?)?);
    let directory = copy_with_newest(cell, fencing::NODE)?;
    // Prisma's CLI generates the client's code, so their versions must match. Its newest release can be ahead.
    let client = dependencies(&directory)?.remove("@prisma/client").context("no Prisma client")?;
    install(cell, &directory, &[format!("prisma@{client}")])?;
    let mut drivers = fencing::node_tests(&directory);
    let databases = Databases::start()?;
    sdk.and(frameworks).and(cell.run(databases.expose(&mut drivers)))
}

fn test_sdk(cell: &Cell) -> Result<()> {
    cell.run(&mut node::sdk_tests(cell.release)?)
}

/// The copied tests find the SDK and the manual by relative paths.
fn link_workspace(cell: &Cell) -> Result<()> {
    let link = |name| symlink(paths::root().join(name), cell.directory.join(name));
    Ok(["bindings", "docs"].into_iter().try_for_each(link)?)
}

fn copy_with_newest(cell: &Cell, sources: &str) -> Result<PathBuf> {
    let directory = cell.copy(sources)?;
    fs::remove_file(directory.join("package-lock.json"))?;
    let names = dependencies(&directory)?.into_keys();
    let names = names.filter(|name| !KEPT.iter().any(|kept| name.starts_with(kept)));
    install(cell, &directory, &names.map(|name| format!("{name}@latest")).collect::<Vec<_>>())?;
    Ok(directory)
}

/// The version of each development dependency in a directory's manifest.
fn dependencies(directory: &Path) -> Result<BTreeMap<String, String>> {
    let manifest: Value = serde_json::from_slice(&fs::read(directory.join("package.json"))?)?;
    serde_json::from_value(manifest["devDependencies"].clone()).context("no devDependencies")
}

fn install(cell: &Cell, directory: &Path, packages: &[String]) -> Result<()> {
    let mut install = node::install_command(&cell.program("node"))?;
    // The peer range of a plugin must not hold back a framework.
    cell.run(
        install
            .args(["--save-dev", "--save-exact", "--legacy-peer-deps"])
            .args(packages)
            .current_dir(directory),
    )?;
    println!("{}", fs::read_to_string(directory.join("package.json"))?);
    Ok(())
}
