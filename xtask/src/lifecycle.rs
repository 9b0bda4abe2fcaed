//! Runs the tables of endings and host events in tests/sdk/lifecycle.

use std::process::{Command, Stdio};

use anyhow::Result;
use clap::Args;

use crate::suite::Suite;
use crate::{cargo, paths, python, tools};

/// The suites whose preparation the slow subjects need too.
const FRAMEWORKS: [Suite; 3] = [Suite::NodeFrameworks, Suite::GoIntegrations, Suite::Spring];

#[derive(Args, Default)]
pub(crate) struct Options {
    /// Include the adapters and the slow cells.
    #[arg(long)]
    all: bool,
    /// Run only these subjects, as named in the subjects.json files.
    #[arg(long, value_name = "NAMES")]
    subjects: Option<String>,
    /// Run only these cases, as named in tests/sdk/lifecycle/README.md.
    #[arg(long, value_name = "NAMES")]
    cases: Option<String>,
}

/// Fails with the name of a missing tool.
pub(crate) fn require() -> Result<()> {
    tools::require_root().and(tools::require(&["cc", "bash"]))?;
    Suite::SDKS.iter().try_for_each(|suite| suite.require())
}

/// Prepares the SDKs, and runs the test.
pub(crate) fn prepare_and_run(options: &Options) -> Result<()> {
    cargo::build_all(&[])?;
    Suite::SDKS.iter().try_for_each(|suite| suite.require().and_then(|()| suite.prepare()))?;
    run(options)
}

/// Runs the test, after the SDK suites have been prepared.
pub(crate) fn test(all: bool) -> Result<()> {
    run(&Options { all, ..Options::default() })
}

fn run(Options { all, subjects, cases }: &Options) -> Result<()> {
    if *all || subjects.is_some() {
        FRAMEWORKS.iter().try_for_each(|suite| suite.require().and_then(|()| suite.prepare()))?;
        python::install_frameworks()?;
    }
    let mut test = Command::new(paths::program("ticketing-lifecycle")?);
    test.stdin(Stdio::null())
        .env("TICKETING_SERVER_BIN", paths::program("ticketing-server")?)
        .args(all.then_some("--all"))
        .args(subjects.iter().map(|names| format!("--subjects={names}")))
        .args(cases.iter().map(|names| format!("--cases={names}")));
    cargo::run(&mut test)
}
