//! The Helm chart. Its archive is not `ticketing-VERSION.tgz`, because the npm package has that name.

use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};

use super::files;
use super::target::VERSION;
use crate::cargo;
use crate::deploy::HELM;

const SOURCE: &str = "deploy/helm/ticketing";

/// Needs no Helm. Staging replaces the links to the alerts and the dashboard with copies.
pub(super) fn package(dist: &Path) -> Result<()> {
    files::archive(&files::sources(&[SOURCE])?.join(SOURCE), dist, &format!("ticketing-chart-{VERSION}"))
}

pub(super) fn check(dist: &Path) -> Result<()> {
    let mut helm = Command::new(HELM.install()?);
    helm.arg("template").arg(dist.join(format!("ticketing-chart-{VERSION}.tar.gz")));
    helm.arg("--set=image=ticketing,existingSecret=own,monitoring.alerts=true,monitoring.dashboard=true");
    let manifests = String::from_utf8(cargo::output(&mut helm)?)?;
    for text in ["kind: StatefulSet", "alert: TicketingNoLeader", "$__rate_interval"] {
        ensure!(manifests.contains(text), "the chart's output lacks `{text}`");
    }
    Ok(())
}
