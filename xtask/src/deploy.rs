//! Checks the deployment files: the Debian package, systemd units, container files, alerts and workflows.

use std::process::{Command, Stdio};

use anyhow::Result;

use crate::{cargo, conda, paths};

pub(crate) const HELM: conda::Program =
    conda::Program { name: "helm", package: "kubernetes-helm", probe: &["version"] };

/// Tests the alert rules, packages the debug binaries and inspects the result.
pub(crate) fn check() -> Result<()> {
    let mut alerts = Command::new("promtool");
    cargo::run(
        alerts.args(["test", "rules", "deploy/monitoring/alerts.test.yml"]).current_dir(paths::root()),
    )?;
    cargo::install_plugin("deb")?;
    cargo::build_all(&[])?;
    cargo::run(script("deploy/release/check.sh")?.arg(paths::debug()?))
}

/// A script of the repository, with the installed Cargo plugins in its `PATH`.
pub(crate) fn script(path: &str) -> Result<Command> {
    let mut script = Command::new(paths::root().join(path));
    cargo::add_plugins_to_path(script.stdin(Stdio::null()))?;
    cargo::clear_package_variables(&mut script);
    Ok(script)
}
