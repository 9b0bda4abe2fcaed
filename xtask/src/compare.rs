//! Builds and runs `bench/compare`, which benchmarks Ticketing against other lock services.

use std::env;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};

use anyhow::Result;

use crate::python::Venv;
use crate::{cargo, languages, node, paths};

/// Builds what the comparison needs, then replaces this process with it.
pub(crate) fn run(args: &[String]) -> Result<()> {
    let release = paths::target("release")?;
    let has_node = node::require().is_ok();
    // One invocation, because separate ones would build the dependencies twice, with different features.
    let mut build = cargo::command(["build", "--release", "--package", "ticketing-server"]);
    cargo::run(build.args(has_node.then_some("--package=ticketing-node")))?;

    if has_node {
        languages::install_release_addon(&release)?;
        install_node_dependencies()?;
    }
    let venv = Venv::new("compare")?;
    venv.install_sdk("bench/compare/requirements.txt", "release")?;

    // Not `Venv::command`: paths in `args` are relative to the caller's directory.
    let mut compare = Command::new(venv.program("python"));
    compare.arg(paths::root().join("bench/compare/run.py")).args(args).stdin(Stdio::null());
    let path = env::var_os("PATH").unwrap_or_default();
    compare.env("PATH", env::join_paths([release].into_iter().chain(env::split_paths(&path)))?);
    // With `exec`, the comparison handles Ctrl-C itself and determines the exit status.
    Err(compare.exec().into())
}

/// Installs the other Node.js lock libraries, and links the SDK.
pub(crate) fn install_node_dependencies() -> Result<()> {
    // npm's output would precede the table of results.
    node::install("bench/compare", &["--silent"])
}
