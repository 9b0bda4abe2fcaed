//! `cargo xtask test` and `cargo xtask setup`.
//!
//! The SDKs are built first, and suites run one at a time, so that no compiler starves a test that depends on real time.

mod admin_api;
mod background;
pub(crate) mod conformance;
mod examples;
pub(crate) mod gate;
mod inputs;
mod lint;
mod macos;
mod manual;
mod needs;
mod nextest;
mod passes;
mod releases;
mod rust;
mod status_page;
mod table;

use std::collections::BTreeMap;
use std::io::{self, Write as _};
use std::path::PathBuf;
use std::process::ExitCode;
use std::{panic, thread};

use anyhow::{Context as _, Result};
use clap::Args;
use clap::builder::PossibleValuesParser;

use crate::report::Report;
use crate::{cargo, paths, tools};
use background::Background;
use needs::Need;
use passes::Passes;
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
    #[arg(value_name = "SUITE", hide_possible_values = true, value_parser = suite_names())]
    names: Vec<String>,
    /// Select the suites of the release gate.
    #[arg(long, conflicts_with = "names")]
    gate: bool,
    /// The file of recorded passes. Only `cargo xtask gate` sets it, because its worktree has no uncommitted changes.
    #[arg(long, hide = true)]
    passes: Option<PathBuf>,
}

pub(crate) fn suite_names() -> PossibleValuesParser {
    PossibleValuesParser::new(SUITES.iter().map(|suite| suite.name))
}

impl Selection {
    /// Without names or `--gate`, selects the suites up to the schedule `default`.
    fn suites(&self, default: Schedule) -> Vec<&'static Suite> {
        if self.gate {
            return table::gate();
        }
        let is_selected = |suite: &&Suite| match &self.names[..] {
            [] => suite.schedule <= default,
            names => names.iter().any(|name| name == suite.name),
        };
        SUITES.iter().filter(is_selected).collect()
    }

    /// Returns the suites that must run, and reports those that have already passed.
    fn pending(&self, report: &mut Report) -> Result<(Vec<&'static Suite>, Option<Passes>)> {
        let suites = self.suites(Schedule::Background);
        let Some(file) = &self.passes else { return Ok((suites, None)) };
        let (passes, mut pending) = (Passes::new(file, &paths::root())?, Vec::new());
        for suite in suites {
            match passes.find(suite.name)? {
                Some(commit) => report.passed_on(suite.name, commit),
                None => pending.push(suite),
            }
        }
        Ok((pending, Some(passes)))
    }
}

/// Installs the system packages that the suites need.
pub(crate) fn setup(selection: &Selection) -> Result<()> {
    let (suites, _) = selection.pending(&mut Report::default())?;
    tools::install(&needs(&suites).flat_map(|need| need.tools).copied().collect::<Vec<_>>())
}

/// Runs the suites, and continues after a failure. A suite fails if one of its prerequisites is missing.
pub(crate) fn run(options: &Options) -> Result<ExitCode> {
    if options.list {
        // A closed pipe is not an error.
        let _ = list(&options.selection.suites(Schedule::Periodic));
        return Ok(ExitCode::SUCCESS);
    }
    let mut report = Report::default();
    let (mut suites, passes) = options.selection.pending(&mut report)?;
    suites.retain(|suite| {
        check(suite).map_or_else(|missing| report.step(suite.name, || Err(missing)), |()| true)
    });
    if options.no_build || suites.is_empty() || report.step("build", || build(&suites)) {
        let start = |suite: &&Suite| {
            let log = paths::target(&format!("{}.log", suite.name))?;
            Background::start(log, &cargo::built_suites(&[suite.name])?)
        };
        // The background suites are awaited after the other suites of CI, and before the long ones.
        suites.sort_by_key(|suite| suite.schedule);
        let is_background = |suite: &Suite| suite.schedule == Schedule::Background && suites.len() > 1;
        let processes: Vec<_> =
            suites.iter().map(|suite| is_background(suite).then(|| start(suite))).collect();
        for (suite, process) in suites.iter().zip(processes) {
            report.step(suite.name, || {
                process.map_or_else(suite.run, |process| process?.finish())?;
                passes.as_ref().map_or(Ok(()), |passes| passes.record(suite.name))
            });
        }
    }
    Ok(report.finish(true))
}

/// Checks the prerequisites of a suite, and builds its SDKs.
pub(crate) fn prepare(name: &str) -> Result<()> {
    let suite = SUITES.iter().find(|suite| suite.name == name).context("no such suite")?;
    check(suite).and_then(|()| build(&[suite]))
}

/// The nightly workflow parses this: two lines for each suite, the first of which starts with its name.
fn list(suites: &[&Suite]) -> io::Result<()> {
    for Suite { name, schedule, minutes, purpose, needs, .. } in suites {
        let schedule = match schedule {
            Schedule::Ci | Schedule::Background => "CI",
            Schedule::Release => "gate",
            Schedule::Periodic => "",
        };
        writeln!(io::stdout(), "{name:<20}{schedule:<4}{minutes:>3} min  {purpose}")?;
        let names =
            needs.iter().flat_map(|it| if it.name.is_empty() { it.tools.to_vec() } else { vec![it.name] });
        let names = names.collect::<Vec<_>>().join(", ");
        writeln!(io::stdout(), "{:33}needs {}", "", if names.is_empty() { "Rust" } else { &names })?;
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
