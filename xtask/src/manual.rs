//! Runs the scripts in `tests/release/manual`, which follow the manual's instructions on real systems.

use std::process::ExitCode;

use anyhow::Result;
use clap::ValueEnum;

use crate::report::Report;
use crate::{cargo, deploy, dist, paths, tools, uniffi};

/// One of the scripts.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Part {
    Integrations,
    Install,
    Rust,
    Kotlin,
    Swift,
    Containers,
    Kubernetes,
    FromSource,
    Packages,
    Musl,
    Windows,
}

impl Part {
    const fn name(self) -> &'static str {
        match self {
            Self::Integrations => "manual/integrations",
            Self::Install => "manual/install",
            Self::Rust => "manual/rust",
            Self::Kotlin => "manual/kotlin",
            Self::Swift => "manual/swift",
            Self::Containers => "manual/containers",
            Self::Kubernetes => "manual/kubernetes",
            Self::FromSource => "manual/from-source",
            Self::Packages => "manual/packages",
            Self::Musl => "manual/musl",
            Self::Windows => "manual/windows",
        }
    }

    fn run(self) -> Result<()> {
        let mut script = deploy::script(&format!("tests/release/{}.sh", self.name()))?;
        if matches!(self, Self::Containers | Self::Kubernetes) {
            script.arg(dist::static_programs()?);
        } else if !matches!(self, Self::FromSource | Self::Packages | Self::Musl | Self::Windows) {
            // The excluded scripts build the binaries themselves.
            cargo::build_all(&[])?;
            script.arg(paths::debug()?);
        }
        if matches!(self, Self::Kotlin | Self::Swift) {
            uniffi::generate()?;
        }
        cargo::run(&mut script)
    }
}

/// The scripts that are fast enough for `cargo xtask test --all`.
pub(crate) fn steps(report: &mut Report) {
    for part in [Part::Integrations, Part::Install] {
        report.step_if(part.name(), require(), || part.run());
    }
}

/// Runs these scripts, or all of them if `parts` is empty.
pub(crate) fn run(parts: &[Part]) -> ExitCode {
    let mut report = Report::default();
    tools::install(&mut report, &[tools::FOR_CI, tools::FOR_ALL]);
    for part in if parts.is_empty() { Part::value_variants() } else { parts } {
        report.step(part.name(), || part.run());
    }
    report.finish(false)
}

fn require() -> Result<()> {
    tools::require_root()?;
    tools::require(&["ip", "pg_virtualenv", "prometheus"])
}
