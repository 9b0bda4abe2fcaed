//! Checks that every SDK ran every conformance scenario.

use std::process::{Command, Stdio};

use anyhow::Result;

use crate::{cargo, paths};

/// The runners of each language.
const RUNNERS: [(&str, &[&str]); 7] = [
    ("rust", &["rust", "rust-blocking"]),
    ("c", &["c", "c-blocking", "c-queue"]),
    ("node", &["node"]),
    ("python", &["python", "python-blocking"]),
    ("ruby", &["ruby"]),
    ("go", &["go"]),
    ("java", &["java"]),
];

/// Deletes earlier results, so that they cannot be mistaken for this run's.
pub(crate) fn clear_results() -> Result<()> {
    paths::remove(&paths::target("conformance")?)
}

/// Prints the results of these languages. Fails if one of them missed or failed a scenario.
pub(crate) fn check(languages: &[&str]) -> Result<()> {
    let directory = paths::target("conformance")?;
    let selected = RUNNERS.iter().filter(|(language, _)| languages.contains(language));
    let results =
        selected.flat_map(|(_, runners)| *runners).map(|name| directory.join(format!("{name}.jsonl")));
    let mut report = Command::new(paths::program("ticketing-scripted-server")?);
    report.args(["report", "--complete"]).arg(paths::root().join("tests/sdk/conformance/scenarios"));
    cargo::run(report.args(results).stdin(Stdio::null()))
}
