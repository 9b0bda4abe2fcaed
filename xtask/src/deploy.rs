//! What operators get: the Debian package, its services, the files for containers, the workflows.

use std::env;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result};

use crate::report::Report;
use crate::{c, cargo};

/// Builds the package from the commands of this build, and looks at all of it.
pub(crate) fn check(report: &mut Report) {
    report.step_with("deploy", check_tools(), |()| {
        cargo::run(script("deploy/release/check.sh")?.arg(commands()?))
    });
}

/// Whether there is what that needs beside cargo-deb; `tools` installs it where it may.
pub(crate) fn check_tools() -> Result<()> {
    c::check_tools(&["help2man", "lintian", "shellcheck", "systemd-analyze"])
}

/// Installs it beside what is built, unless it is there.
pub(crate) fn install_cargo_deb() -> Result<()> {
    if cargo::has("deb") || installed()?.join("bin/cargo-deb").is_file() {
        return Ok(());
    }
    let install = ["install", "--locked", "--quiet", "--debug", "cargo-deb", "--root"];
    cargo::run(cargo::command(install).arg(installed()?))
}

/// A script of the repository, which finds that cargo-deb.
pub(crate) fn script(path: &str) -> Result<Command> {
    let folders = env::var_os("PATH").unwrap_or_default();
    let folders = env::join_paths(env::split_paths(&folders).chain([installed()?.join("bin")]))?;
    let mut script = Command::new(cargo::root().join(path));
    script.env("PATH", folders).stdin(Stdio::null());
    cargo::forget_this_package(&mut script);
    Ok(script)
}

/// The folder of the commands of this build.
pub(crate) fn commands() -> Result<PathBuf> {
    Ok(env::current_exe()?.parent().context("xtask has no folder")?.to_owned())
}

fn installed() -> Result<PathBuf> {
    Ok(commands()?.with_file_name("tools").join("cargo"))
}
