//! Builds every SDK in release mode for the language benchmark.

use std::env::consts::{DLL_PREFIX, DLL_SUFFIX};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{env, fs};

use anyhow::{Context as _, Result};

use crate::python::{self, Venv};
use crate::{cargo, go, java, node, paths};

/// Benchmarks each SDK against the Rust client in one run. Requires Python, Node.js, Go, a JDK, Maven and a C
/// compiler. The SDKs call `hold`, unless `BENCH_CALL` selects another block.
pub(crate) fn bench(args: &[String]) -> Result<()> {
    node::require().and_then(|()| go::require()).and_then(|()| java::require())?;
    let packages = ["--package=ticketing-c", "--package=ticketing-jni", "--package=ticketing-node"];
    cargo::run(cargo::command(["build", "--release"]).args(packages))?;
    let release = paths::target("release")?;
    let list = paths::target("bench-clients.json")?;
    let venv = Venv::new("python-release")?;
    venv.install_sdk(python::TEST_REQUIREMENTS, "release")?;
    fs::write(&list, clients(&venv.program("python"), &release)?)
        .with_context(|| format!("cannot write {}", list.display()))?;
    let bench = ["run", "--release", "--package", "ticketing-bench", "--", "--clients"];
    let parts = ["--only=languages", "--only=blocks"];
    let parts = parts.into_iter().filter(|_| !args.iter().any(|arg| arg.starts_with("--only")));
    let call = env::var_os("BENCH_CALL").unwrap_or_else(|| "hold".into());
    cargo::run(cargo::command(bench).arg(&list).args(parts).args(args).env("BENCH_CALL", call))
}

/// Builds the benchmark programs, and returns their commands as JSON.
fn clients(python: &Path, release: &Path) -> Result<String> {
    let cycles_py = paths::root().join("bindings/python/bench/cycles.py");
    let command = |program: &[&Path], arguments: &str| -> Result<Vec<String>> {
        let program = program.iter().map(|path| path.to_str().context("a path is not valid UTF-8"));
        program.chain(arguments.split(' ').map(Ok)).map(|word| Ok(word?.to_owned())).collect()
    };
    let python = |form: &str| {
        let arguments = "--server {server} --workload {workload} --tasks {tasks} --cycles {cycles} --form ";
        command(&[python, &cycles_py], &(arguments.to_owned() + form))
    };
    let positional = "{workload} {tasks} {cycles} {server}";
    let node = [Path::new("node"), &node(release)?];
    let java = [
        Path::new("java"),
        Path::new("--enable-native-access=ALL-UNNAMED"),
        Path::new("-cp"),
        &java(release)?,
        Path::new("Cycles"),
    ];
    let clients = [
        ("Python, asyncio", python("asyncio")?),
        ("Python, uvloop", python("uvloop")?),
        ("Python, threads", python("threads")?),
        ("Node", command(&node, "{server} {workload} --tasks {tasks} --cycles {cycles}")?),
        ("Go", command(&[&go(release)?], positional)?),
        ("Java", command(&java, positional)?),
        ("C", command(&[&c(release)?], positional)?),
    ];
    let list = clients.map(|(name, command)| {
        serde_json::json!({ "name": name, "command": command, "warm_ups": u8::from(name == "Java") })
    });
    Ok(serde_json::Value::from(list.to_vec()).to_string())
}

/// Installs the addon and returns the path of the benchmark program.
fn node(release: &Path) -> Result<PathBuf> {
    install_release_addon(release)?;
    Ok(paths::root().join("bindings/node/bench/bench.mjs"))
}

/// Installs the release build of the Node.js addon.
pub(crate) fn install_release_addon(release: &Path) -> Result<()> {
    node::install_addon(&release.join(format!("{DLL_PREFIX}ticketing_node{DLL_SUFFIX}")))
}

/// Compiles the benchmark program and returns its path.
fn go(release: &Path) -> Result<PathBuf> {
    let program = release.join("ticketing-go-cycles");
    go::install_library(release)?;
    let mut build = go::command("bindings/go/internal/bench", &["build", "-o"])?;
    // The tests' flags disable the optimizer.
    cargo::run(build.arg(&program).env_remove("CGO_CFLAGS"))?;
    Ok(program)
}

/// Compiles the benchmark program and returns its class path.
fn java(release: &Path) -> Result<PathBuf> {
    let (project, classes) = (paths::root().join("bindings/java"), release.join("ticketing-java-cycles"));
    let mut maven = java::maven()?;
    // The last definition of a property overrides the earlier ones.
    maven.arg(format!("-Dticketing.prebuilt={}", release.display()));
    cargo::run(maven.args(["--quiet", "package", "-DskipTests", "--projects", "client"]))?;
    let sdk = project.join("client/target/classes");
    let mut compiler = Command::new("javac");
    compiler.arg("-cp").arg(&sdk).arg("-d").arg(&classes).arg(project.join("bench/Cycles.java"));
    cargo::run(compiler.stdin(Stdio::null()))?;
    Ok(env::join_paths([sdk, classes])?.into())
}

/// Compiles the benchmark program and returns its path.
fn c(release: &Path) -> Result<PathBuf> {
    let package = paths::root().join("bindings/c");
    // The dynamic loader looks for the library by its soname.
    fs::copy(release.join("libticketing_c.so"), release.join("libticketing.so.1"))?;
    let program = release.join("ticketing-c-cycles");
    let mut compiler = Command::new("cc");
    compiler.args(["-std=gnu23", "-O2", "-pthread", "-o"]).arg(&program);
    compiler.arg(package.join("bench/cycles.c")).arg("-I").arg(package.join("include"));
    compiler.arg("-L").arg(release).arg("-lticketing_c").arg("-Wl,-rpath").arg(release);
    cargo::run(compiler.stdin(Stdio::null()))?;
    Ok(program)
}
