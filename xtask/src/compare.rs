//! Builds and runs `bench/compare`, which benchmarks Ticketing against other lock services.

use std::env;
use std::env::consts::{DLL_PREFIX, DLL_SUFFIX};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::Result;

use crate::python::Venv;
use crate::{cargo, go, java, node, paths};

/// Builds what the comparison needs, then replaces this process with it.
pub(crate) fn run(args: &[String]) -> Result<()> {
    let release = paths::target("release")?;
    let [has_node, has_go, has_java] = [node::require(), go::require(), java::require()].map(|it| it.is_ok());
    // One invocation, because separate ones would build the dependencies twice, with different features.
    let mut build = cargo::command(["build", "--release", "--package", "ticketing-server"]);
    build
        .args(has_node.then_some("--package=ticketing-node"))
        .args(has_go.then_some("--package=ticketing-c"));
    cargo::run(build.args(has_java.then_some("--package=ticketing-jni")))?;

    if has_node {
        node::install_addon(&release.join(format!("{DLL_PREFIX}ticketing_node{DLL_SUFFIX}")))?;
        install_node_dependencies()?;
    }
    let venv = Venv::new("compare")?;
    venv.install_sdk("bench/compare/requirements.txt", "release")?;

    // Not `Venv::command`: paths in `args` are relative to the caller's directory.
    let mut compare = Command::new(venv.program("python"));
    compare.arg(paths::root().join("bench/compare/run.py")).args(args).stdin(Stdio::null());
    // Packages are installed without bytecode, so each worker would compile them again.
    compare.env_remove("PYTHONDONTWRITEBYTECODE");
    if has_go {
        compare.env("COMPARE_GO_WORKER", build_go_worker(&release)?);
        build_etcd(&release)?;
    }
    if has_java {
        compare.env("COMPARE_JAVA_WORKER", build_java_worker(&release)?);
    }
    let path = env::var_os("PATH").unwrap_or_default();
    compare.env("PATH", env::join_paths([release].into_iter().chain(env::split_paths(&path)))?);
    // With `exec`, the comparison handles Ctrl-C itself and determines the exit status.
    Err(compare.exec().into())
}

pub(crate) fn build_go_worker(libraries: &Path) -> Result<PathBuf> {
    let worker = paths::target("go")?.join("compare-worker");
    go::install_library(libraries)?;
    // The tests' flags disable the optimizer.
    cargo::run(go::command("bench/compare/go", &["build", "-o"])?.arg(&worker).env_remove("CGO_CFLAGS"))?;
    Ok(worker)
}

/// Builds the version that the worker's `go.mod` names, because distributions package old ones.
fn build_etcd(directory: &Path) -> Result<()> {
    let mut build = go::command("bench/compare/go", &["build", "-o"])?;
    cargo::run(build.arg(directory.join("etcd")).arg("go.etcd.io/etcd/server/v3").env_remove("CGO_CFLAGS"))
}

fn build_java_worker(libraries: &Path) -> Result<PathBuf> {
    let mut maven = java::maven()?;
    // The last definition of a property overrides the earlier ones.
    maven.arg(format!("-Dticketing.prebuilt={}", libraries.display()));
    maven.args(["--quiet", "package", "-DskipTests"]);
    cargo::run(maven.args(["-Pcompare", "--projects", ":compare-worker", "--also-make"]))?;
    Ok(paths::root().join("bench/compare/java/target/worker.jar"))
}

/// Installs the other Node.js lock libraries, and links the SDK.
pub(crate) fn install_node_dependencies() -> Result<()> {
    // npm's output would precede the table of results.
    node::install("bench/compare", &["--silent"])
}
