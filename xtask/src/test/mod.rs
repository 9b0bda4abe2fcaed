//! `cargo xtask test` and `cargo xtask setup`.
//!
//! The SDKs are built first, and suites run one at a time, so that no compiler starves a test that depends on real time.

mod admin_api;
mod background;
mod compatibility;
mod conformance;
mod examples;
mod lint;
mod manual;
mod matrix;
mod needs;
mod nextest;
mod releases;
mod rust;
mod status_page;
mod table;

use std::collections::BTreeMap;
use std::io::{self, Write as _};
use std::process::ExitCode;
use std::{panic, thread};

use anyhow::{Context as _, Result};
use clap::Args;
use clap::builder::PossibleValuesParser;

use crate::report::Report;
use crate::{cargo, paths, tools};
use background::Background;
use needs::Need;
use table::{SUITES, Schedule, Suite};

#[derive(Args)]
pub(crate) struct Options {
    #[command(flatten)]
    selection: Selection,
    /// Print the purpose, prerequisites and duration of each suite.
    #[arg(long)]
    list: bool,
    /// Use the SDKs that the previous run built.
    #[arg(long)]
    no_build: bool,
}

#[derive(Args)]
pub(crate) struct Selection {
    /// Names from `cargo xtask test --list` [default: the suites of CI].
    #[arg(value_name = "SUITE", hide_possible_values = true)]
    #[arg(value_parser = PossibleValuesParser::new(SUITES.iter().map(|suite| suite.name)))]
    names: Vec<String>,
}

impl Selection {
    fn suites(&self) -> Vec<&'static Suite> {
        let is_selected = |suite: &&Suite| {
            self.names.iter().any(|name| name == suite.name)
                || self.names.is_empty() && suite.schedule != Schedule::Nightly
        };
        SUITES.iter().filter(is_selected).collect()
    }
}

/// Installs the system packages that the suites need.
pub(crate) fn setup(selection: &Selection) -> Result<()> {
    tools::install(&needs(&selection.suites()).flat_map(|need| need.tools).copied().collect::<Vec<_>>())
}

/// Runs the suites, and continues after a failure. A suite fails if one of its prerequisites is missing.
pub(crate) fn run(options: &Options) -> ExitCode {
    let mut suites = options.selection.suites();
    if options.list {
        // A closed pipe is not an error.
        let _ = list(&if options.selection.names.is_empty() { SUITES.iter().collect() } else { suites });
        return ExitCode::SUCCESS;
    }
    let mut report = Report::default();
    suites.retain(|suite| {
        check(suite).map_or_else(|missing| report.step(suite.name, || Err(missing)), |()| true)
    });
    if options.no_build || suites.is_empty() || report.step("build", || build(&suites)) {
        let (background, foreground): (Vec<&Suite>, _) =
            suites.iter().partition(|suite| suite.schedule == Schedule::Background && suites.len() > 1);
        let start =
            |name| Background::start(paths::target(&format!("{name}.log"))?, &cargo::built_suites(&[name])?);
        let started: Vec<_> = background.iter().map(|suite| (suite.name, start(suite.name))).collect();
        for suite in foreground {
            report.step(suite.name, suite.run);
        }
        for (name, process) in started {
            report.step(name, || process?.finish());
        }
    }
    report.finish(true)
}

/// Checks the prerequisites of a suite, and builds its SDKs.
pub(crate) fn prepare(name: &str) -> Result<()> {
    let suite = SUITES.iter().find(|suite| suite.name == name).context("no such suite")?;
    check(suite).and_then(|()| build(&[suite]))
}

/// The nightly workflow reads the names from the lines that are not indented.
fn list(suites: &[&Suite]) -> io::Result<()> {
    for Suite { name, schedule, minutes, purpose, needs, .. } in suites {
        let schedule = if *schedule == Schedule::Nightly { "" } else { "CI" };
        writeln!(io::stdout(), "{name:<20}{schedule:<2}{minutes:>3} min  {purpose}")?;
        let names =
            needs.iter().flat_map(|it| if it.name.is_empty() { it.tools.to_vec() } else { vec![it.name] });
        let names = names.collect::<Vec<_>>().join(", ");
        writeln!(io::stdout(), "{:31}needs {}", "", if names.is_empty() { "Rust" } else { &names })?;
    }
    Ok(())
}

fn needs<'a>(suites: &'a [&Suite]) -> impl Iterator<Item = &'a Need> {
    suites.iter().flat_map(|suite| suite.needs)
}

/// Names every missing prerequisite, so that one attempt is enough to install them.
fn check(suite: &Suite) -> Result<()> {
    let missing: Vec<_> =
        suite.needs.iter().filter_map(|need| Some(need.check().err()?.to_string())).collect();
    anyhow::ensure!(missing.is_empty(), "{}", missing.join("; "));
    Ok(())
}

/// Most of the SDKs' builds use one core or wait for a registry, so they run concurrently.
fn build(suites: &[&Suite]) -> Result<()> {
    let builds: BTreeMap<_, _> = needs(suites).filter_map(|need| Some((need.name, need.build?))).collect();
    if !builds.is_empty() {
        cargo::build_all(&[])?;
    }
    thread::scope(|scope| {
        let threads: Vec<_> = builds.values().map(|build| scope.spawn(build)).collect();
        threads
            .into_iter()
            .try_for_each(|it| it.join().unwrap_or_else(|payload| panic::resume_unwind(payload)))
    })
}
