//! Runs the tables of endings and host events in tests/sdk/lifecycle.

use std::process::{Command, Stdio};

use anyhow::Result;
use clap::Args;

use crate::{cargo, node, paths, python};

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

/// Runs every cell, after the SDKs have been built.
pub(crate) fn test() -> Result<()> {
    run(&Options { all: true, ..Options::default() })
}

/// Runs the selected cells, after the SDKs have been built.
pub(crate) fn run(Options { all, subjects, cases }: &Options) -> Result<()> {
    if *all || subjects.is_some() {
        node::install_frameworks()?;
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
