//! Runs Cargo and other commands.

use std::env;
use std::ffi::{OsStr, OsString};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result, ensure};

use crate::paths;

/// The client's optional features.
pub(crate) const FENCING_FEATURES: &str =
    "ticketing/fencing-mysql,ticketing/fencing-postgres,ticketing/fencing-sqlite";

/// `cargo ARGS` in the workspace root, with the same Cargo that started this program.
pub(crate) fn command<I: IntoIterator<Item: AsRef<OsStr>>>(args: I) -> Command {
    let mut command = in_workspace(cargo_program());
    command.args(args);
    command
}

fn cargo_program() -> OsString {
    env::var_os("CARGO").unwrap_or_else(|| "cargo".into())
}

fn in_workspace(program: OsString) -> Command {
    let mut command = Command::new(program);
    command.current_dir(paths::root()).stdin(Stdio::null());
    clear_package_variables(&mut command);
    command
}

/// Removes the variables that `cargo run` set for xtask's own package. Some build scripts rerun when they
/// change, which would rebuild half of the workspace after every build from a shell.
pub(crate) fn clear_package_variables(command: &mut Command) {
    let is_from_cargo = |name: &str| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_");
    for (name, _) in env::vars_os().filter(|(name, _)| name.to_str().is_some_and(is_from_cargo)) {
        command.env_remove(name);
    }
}

/// The command that runs suites whose SDKs are already built.
pub(crate) fn built_suites(names: &[&str]) -> Result<Command> {
    let mut xtask = Command::new(paths::program("xtask")?);
    xtask.args(["test", "--no-build"]).args(names);
    Ok(xtask)
}

/// Runs `command` with inherited output. Fails unless it exits with 0.
pub(crate) fn run(command: &mut Command) -> Result<()> {
    let status = command.status().with_context(|| format!("cannot start {}", name(command)))?;
    ensure!(status.success(), "{}: {status}", name(command));
    Ok(())
}

/// Runs `command` and returns its standard output. Fails unless it exits with 0.
pub(crate) fn output(command: &mut Command) -> Result<Vec<u8>> {
    let output = command.stderr(Stdio::inherit()).output();
    let output = output.with_context(|| format!("cannot start {}", name(command)))?;
    ensure!(output.status.success(), "{}: {}", name(command), output.status);
    Ok(output.stdout)
}

/// Runs `git ARGS` in a directory, and returns its output without the final newline.
pub(crate) fn git(directory: &Path, args: &[&str]) -> Result<String> {
    let mut git = Command::new("git");
    // A git hook sets these variables, which would take precedence over the directory.
    git.env_remove("GIT_DIR").env_remove("GIT_WORK_TREE").env_remove("GIT_INDEX_FILE");
    let text = String::from_utf8(output(git.args(args).current_dir(directory).stdin(Stdio::null()))?)?;
    Ok(text.trim_end().to_owned())
}

/// Runs `command` silently and returns whether it exited with 0.
pub(crate) fn succeeds(command: &mut Command) -> bool {
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    command.status().is_ok_and(|status| status.success())
}

/// Builds every library and binary. `--workspace --examples` resolves features as `cargo test` does, so the
/// two share their dependencies; `--package` would build them again.
pub(crate) fn build_all(options: &[&str]) -> Result<()> {
    run(command(["build", "--workspace", "--lib", "--bins", "--examples"]).args(options))
}

/// Builds only these packages in a fresh clone. Once the workspace has been built, updating it is faster.
pub(crate) fn build(packages: &[&str]) -> Result<()> {
    // No caller names this package, so it exists only after a workspace build.
    if paths::program("ticketing-simulation")?.exists() {
        return build_all(&[]);
    }
    let mut build = command(["build", "--lib", "--bins", "--examples"]);
    if packages.contains(&"ticketing-server") {
        // Omit jemalloc, which takes over a minute to compile.
        build.args(["--no-default-features", "--features", "ticketing-server/full"]);
    }
    run(build.args(packages.iter().flat_map(|package| ["--package", package])))
}

/// Replaces jemalloc with an empty file in a command that links nothing. Compiling it takes over a minute.
pub(crate) fn omit_allocator(command: &mut Command) -> Result<&mut Command> {
    let library = paths::target("libjemalloc.empty")?;
    fs::write(&library, "")?;
    Ok(command.env("JEMALLOC_OVERRIDE", library))
}

/// Whether `cargo SUBCOMMAND` is installed.
pub(crate) fn has(subcommand: &str) -> bool {
    succeeds(&mut command([subcommand, "--version"]))
}

/// Ensures that `cargo SUBCOMMAND` exists, adding the rustup `component` to a minimal toolchain.
pub(crate) fn require_component(subcommand: &str, component: &str) -> Result<()> {
    if !has(subcommand) {
        let _ = Command::new("rustup").args(["component", "add", component]).stdin(Stdio::null()).status();
        ensure!(has(subcommand), "{component} is not installed (rustup component add {component})");
    }
    Ok(())
}

/// Builds the Cargo plugin `cargo-SUBCOMMAND` into the target directory, unless it is installed.
pub(crate) fn install_plugin(subcommand: &str) -> Result<()> {
    if succeeds(&mut plugin(subcommand, &["--version"])?) {
        return Ok(());
    }
    let mut install = command(["install", "--locked", "--debug", &format!("cargo-{subcommand}")]);
    // Some plugins optimize their dependencies even in debug builds, which takes far longer than running them.
    install.args(["--config", r#"profile.dev.package."*".opt-level=0"#]);
    run(install.arg("--root").arg(paths::target("tools")?.join("cargo")))
}

/// `cargo SUBCOMMAND ARGS` for a plugin that may be installed in the target directory.
pub(crate) fn plugin(subcommand: &str, args: &[&str]) -> Result<Command> {
    // Not through PATH: PyO3 is rebuilt whenever that changes.
    let installed = plugin_directories()?.map(|directory| directory.join(format!("cargo-{subcommand}")));
    let installed = installed.into_iter().find(|program| program.is_file());
    let mut plugin = in_workspace(installed.map_or_else(cargo_program, Into::into));
    plugin.arg(subcommand).args(args);
    Ok(plugin)
}

/// Lets `command` find the plugins that are installed in the target directory.
pub(crate) fn add_plugins_to_path(command: &mut Command) -> Result<()> {
    let path = env::var_os("PATH").unwrap_or_default();
    command.env("PATH", env::join_paths(env::split_paths(&path).chain(plugin_directories()?))?);
    Ok(())
}

fn plugin_directories() -> Result<[PathBuf; 2]> {
    let tools = paths::target("tools")?;
    Ok(["cargo/bin", "conda/bin"].map(|directory| tools.join(directory)))
}

/// The command line, for error messages.
fn name(command: &Command) -> String {
    let program = Path::new(command.get_program()).file_name().unwrap_or_default();
    let words = std::iter::once(program).chain(command.get_args());
    words.map(OsStr::to_string_lossy).collect::<Vec<_>>().join(" ")
}
