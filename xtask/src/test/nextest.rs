//! cargo-nextest, which schedules the tests that `cargo test` leaves out. See `.config/nextest.toml`.

use std::process::{Command, Stdio};

use anyhow::Result;

use crate::{cargo, paths};

/// Installs cargo-nextest into the target directory, unless it is available.
fn install() -> Result<()> {
    if cargo::succeeds(&mut cargo::plugin("nextest", &["--version"])?) {
        return Ok(());
    }
    // Prefer conda-forge's binary: building it takes over ten minutes on two cores.
    let mut conda = Command::new("micromamba");
    conda.args(["create", "--quiet", "--yes", "--channel", "conda-forge", "cargo-nextest", "--prefix"]);
    let _ = conda.arg(paths::target("tools")?.join("conda")).stdin(Stdio::null()).status();
    cargo::install_plugin("nextest")
}

/// Builds the tests of `targets`, then runs those that match the filterset. `ignored` is `only` or `all`.
pub(crate) fn run(targets: &[&str], ignored: &str, filterset: &str) -> Result<()> {
    cargo::run(&mut command(targets, ignored, filterset)?)
}

/// The command of [`run`]. Also builds the binaries that the tests start, so that no test has to.
pub(crate) fn command(targets: &[&str], ignored: &str, filterset: &str) -> Result<Command> {
    install()?;
    cargo::build_all(&[])?;
    let mut nextest = cargo::plugin("nextest", &["run", "--workspace", "--run-ignored", ignored])?;
    nextest.args(targets).args(["--filterset", filterset]);
    Ok(nextest)
}
