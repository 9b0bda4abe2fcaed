//! The scripts of `tests/manual`, which do what the manual says with whole systems and other people's programs.

use std::process::ExitCode;

use anyhow::{Result, ensure};
use clap::ValueEnum;

use crate::report::Report;
use crate::{c, cargo, deploy, tools};

/// One of the scripts.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Part {
    Integrations,
    Debian,
    Rust,
    Kotlin,
    Swift,
    Containers,
    Kubernetes,
    FromSource,
    Packages,
}

impl Part {
    const fn name(self) -> &'static str {
        match self {
            Self::Integrations => "manual/integrations",
            Self::Debian => "manual/debian",
            Self::Rust => "manual/rust",
            Self::Kotlin => "manual/kotlin",
            Self::Swift => "manual/swift",
            Self::Containers => "manual/containers",
            Self::Kubernetes => "manual/kubernetes",
            Self::FromSource => "manual/from-source",
            Self::Packages => "manual/packages",
        }
    }

    fn run(self) -> Result<()> {
        if self == Self::Debian {
            deploy::install_cargo_deb()?;
        }
        let mut script = deploy::script(&format!("tests/{}.sh", self.name()))?;
        // Those two build the commands themselves.
        if !matches!(self, Self::FromSource | Self::Packages) {
            cargo::build_all(&[])?;
            script.arg(deploy::commands()?);
        }
        cargo::run(&mut script)
    }
}

/// The parts that are quick enough for each change.
pub(crate) fn steps(report: &mut Report) {
    for part in [Part::Integrations, Part::Debian] {
        report.step_with(part.name(), check_tools(), |()| part.run());
    }
}

/// Runs these parts, or all if none is named; the exit code.
pub(crate) fn run(parts: &[Part]) -> ExitCode {
    let mut report = Report::default();
    tools::provide(&mut report);
    for part in if parts.is_empty() { Part::value_variants() } else { parts } {
        report.step(part.name(), || part.run());
    }
    report.finish(false)
}

fn check_tools() -> Result<()> {
    ensure!(rustix::process::geteuid().is_root(), "needs root");
    c::check_tools(&["ip", "pg_virtualenv", "prometheus", "help2man", "mmdebstrap", "systemd-nspawn"])
}
