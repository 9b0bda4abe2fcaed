//! Runs the scripts in `tests/release/manual`, which follow the manual's instructions on real systems.

use std::process::Command;

use anyhow::Result;

use crate::{cargo, deploy, dist, paths, uniffi};

/// Runs a script that builds the binaries itself.
pub(super) fn run(name: &str) -> Result<()> {
    cargo::run(&mut script(name)?)
}

/// Runs a script with the debug binaries.
pub(super) fn with_programs(name: &str) -> Result<()> {
    cargo::build_all(&[])?;
    cargo::run(script(name)?.arg(paths::debug()?))
}

/// Runs a script that boots an isolated system, which needs static binaries.
pub(super) fn in_machine(name: &str, scenarios: &str) -> Result<()> {
    cargo::run(script(name)?.arg(dist::static_programs()?).env("SCENARIOS", scenarios))
}

pub(super) fn swift() -> Result<()> {
    cargo::build_all(&[])?;
    uniffi::generate()?;
    with_programs("swift")
}

fn script(name: &str) -> Result<Command> {
    deploy::script(&format!("tests/release/manual/{name}.sh"))
}
