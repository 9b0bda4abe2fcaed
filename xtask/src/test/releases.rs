//! Checks the upgrade from earlier releases. Some of their servers are built from the git history.

use std::env::consts::EXE_SUFFIX;
use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result, ensure};

use super::nextest;
use crate::{cargo, paths};

/// The chaos tests that need the servers of [`RELEASES`], as a nextest filterset.
pub(crate) const UPGRADE_TESTS: &str = "binary(=chaos) & test(upgrade::)";

/// The releases whose servers the tests run. The others are tested through the archives in `tests/server/chaos/data`.
const RELEASES: [&str; 3] = [
    // 0.7.2, the newest release that does not raise the feature level automatically.
    "a50c0d5385b311e984d6d0f6f6a8bbf29514ff92",
    // 0.8.0, the newest release that cannot share a cluster with this one.
    "f8e7bd9ff5d81c4291eb55eb5144ac3cc29c5439",
    // 0.9.0, the latest release.
    "de2b25416052dfed186070324c4b3f2664897db4",
];

/// Fails unless this clone has the releases in its history.
pub(crate) fn require() -> Result<()> {
    for commit in RELEASES {
        let is_known = cargo::succeeds(&mut git(&["cat-file", "-e", commit]));
        ensure!(is_known, "requires commit {commit} (git fetch --unshallow)");
    }
    Ok(())
}

/// Opens the data directories of every release, and upgrades a cluster of the latest one under load.
pub(crate) fn upgrade() -> Result<()> {
    let servers = paths::target("released")?;
    for commit in RELEASES {
        build_server(commit, &servers)?;
    }
    cargo::run(nextest::command(&["--test", "chaos"], "all", UPGRADE_TESTS)?.env("RELEASED_SERVERS", servers))
}

/// Builds `ticketing-server` into the subdirectory of `servers` that is named after the abbreviated commit, unless
/// it is already there.
fn build_server(commit: &str, servers: &Path) -> Result<()> {
    let (directory, name) = (servers.join(&commit[..7]), format!("ticketing-server{EXE_SUFFIX}"));
    if directory.join(&name).is_file() {
        return Ok(());
    }
    let source = directory.join("source");
    export(commit, &source)?;
    // The releases have most of their dependencies in common.
    let target = servers.join("target");
    let mut build = cargo::command(["build", "--quiet", "--locked", "--package", "ticketing-server"]);
    cargo::run(build.current_dir(source).arg("--target-dir").arg(&target))?;
    fs::copy(target.join("debug").join(&name), directory.join(name))?;
    Ok(())
}

/// Extracts the files of a commit. They get the current time, because Cargo would otherwise reuse the build of
/// another release.
fn export(commit: &str, directory: &Path) -> Result<()> {
    fs::create_dir_all(directory)?;
    let mut archive = git(&["archive", commit]).stdout(Stdio::piped()).spawn()?;
    let files = archive.stdout.take().context("git has no standard output")?;
    cargo::run(Command::new("tar").arg("-xm").current_dir(directory).stdin(files))?;
    ensure!(archive.wait()?.success(), "git could not export {commit}");
    Ok(())
}

fn git(args: &[&str]) -> Command {
    let mut git = Command::new("git");
    git.args(args).current_dir(paths::root()).stdin(Stdio::null());
    git
}
