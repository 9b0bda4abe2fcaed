//! Runs named steps and reports their results.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

enum Outcome {
    Passed,
    /// It did not run, because it has passed on this commit with the same inputs.
    PassedOn(String),
    Failed(String),
    Skipped(String),
}

/// The results so far.
#[derive(Default)]
pub(crate) struct Report {
    steps: Vec<(&'static str, Outcome, Duration)>,
}

impl Report {
    /// Runs the steps of a suite, and prints their results. Fails with the steps that did not pass.
    pub(crate) fn run(steps: impl FnOnce(&mut Self)) -> Result<()> {
        let mut report = Self::default();
        steps(&mut report);
        // The error below replaces the exit code.
        let _ = report.finish(true);
        let failed = report.steps.iter().filter(|(_, outcome, _)| !matches!(outcome, Outcome::Passed));
        let failed: Vec<_> = failed.map(|(name, outcome, _)| format!("{name} {}", outcome.text())).collect();
        ensure!(failed.is_empty(), "{}", failed.join("; "));
        Ok(())
    }

    /// Runs a step and records its outcome. Returns `false` if it failed.
    pub(crate) fn step(&mut self, name: &'static str, work: impl FnOnce() -> Result<()>) -> bool {
        println!("\n==> {name}");
        let start = Instant::now();
        let outcome = match work() {
            Ok(()) => Outcome::Passed,
            Err(error) => Outcome::Failed(format!("{error:#}")),
        };
        let passed = matches!(outcome, Outcome::Passed);
        self.record(name, outcome, start.elapsed());
        passed
    }

    /// Runs a step if its prerequisites are met, and otherwise records it as skipped.
    pub(crate) fn step_if(
        &mut self,
        name: &'static str,
        prerequisites: Result<()>,
        work: impl FnOnce() -> Result<()>,
    ) {
        if self.require(name, prerequisites) {
            self.step(name, work);
        }
    }

    /// Returns whether the prerequisites are met. If not, records `name` as skipped.
    pub(crate) fn require(&mut self, name: &'static str, prerequisites: Result<()>) -> bool {
        let Err(reason) = prerequisites else { return true };
        println!("\n==> {name}");
        self.record(name, Outcome::Skipped(reason.to_string()), Duration::ZERO);
        false
    }

    /// Records that a step need not run, because its pass on `commit` still applies.
    pub(crate) fn passed_on(&mut self, name: &'static str, commit: String) {
        self.steps.push((name, Outcome::PassedOn(commit), Duration::ZERO));
    }

    fn record(&mut self, name: &'static str, outcome: Outcome, elapsed: Duration) {
        println!("    {} after {:.1} s", outcome.text(), elapsed.as_secs_f64());
        self.steps.push((name, outcome, elapsed));
    }

    /// Prints the table of results and returns the exit code. If `strict`, a skipped step counts as failed.
    pub(crate) fn finish(&self, strict: bool) -> ExitCode {
        println!();
        for (name, outcome, elapsed) in &self.steps {
            println!("{name:<20} {:>8.1} s  {}", elapsed.as_secs_f64(), outcome.text());
        }
        let count =
            |is: fn(&Outcome) -> bool| self.steps.iter().filter(|(_, outcome, _)| is(outcome)).count();
        let passed = count(|outcome| matches!(outcome, Outcome::Passed | Outcome::PassedOn(_)));
        let skipped = count(|outcome| matches!(outcome, Outcome::Skipped(_)));
        let failed = count(|outcome| matches!(outcome, Outcome::Failed(_)));
        println!("\n{passed} passed, {failed} failed, {skipped} skipped");
        if failed > 0 || (strict && skipped > 0) { ExitCode::FAILURE } else { ExitCode::SUCCESS }
    }
}

impl Outcome {
    fn text(&self) -> String {
        match self {
            Self::Passed => "passed".to_owned(),
            Self::PassedOn(commit) => format!("not repeated: passed on {commit:.8} with the same inputs"),
            Self::Failed(reason) => format!("FAILED: {reason}"),
            Self::Skipped(reason) => format!("skipped: {reason}"),
        }
    }
}
