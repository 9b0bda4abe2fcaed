//! Runs named steps and reports their results.

use std::fmt;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::Result;

enum Outcome {
    Passed,
    Failed(String),
    Skipped(String),
}

/// As the context of a step's error, marks a prerequisite that the step could not install. The step is skipped.
#[derive(Debug)]
pub(crate) struct Unavailable(pub(crate) &'static str);

impl fmt::Display for Unavailable {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.0)
    }
}

/// The results so far.
#[derive(Default)]
pub(crate) struct Report {
    /// If not empty, all other steps are omitted.
    only: Vec<String>,
    steps: Vec<(&'static str, Outcome, Duration)>,
}

impl Report {
    /// A report that runs only the named steps, or all of them if none is named.
    pub(crate) const fn only(only: Vec<String>) -> Self {
        Self { only, steps: Vec::new() }
    }

    /// Runs a step and records its outcome. Returns `false` if it failed.
    pub(crate) fn step(&mut self, name: &'static str, work: impl FnOnce() -> Result<()>) -> bool {
        if !self.begin(name) {
            return true;
        }
        let start = Instant::now();
        let outcome = match work() {
            Ok(()) => Outcome::Passed,
            Err(error) if error.is::<Unavailable>() => Outcome::Skipped(format!("{error:#}")),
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
        if self.begin(name) {
            self.record(name, Outcome::Skipped(reason.to_string()), Duration::ZERO);
        }
        false
    }

    /// Whether this run includes the step.
    pub(crate) fn is_selected(&self, name: &str) -> bool {
        self.only.is_empty() || self.only.iter().any(|selected| selected == name)
    }

    fn begin(&self, name: &str) -> bool {
        let is_selected = self.is_selected(name);
        if is_selected {
            println!("\n==> {name}");
        }
        is_selected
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
        let passed = count(|outcome| matches!(outcome, Outcome::Passed));
        let skipped = count(|outcome| matches!(outcome, Outcome::Skipped(_)));
        let mut failed = count(|outcome| matches!(outcome, Outcome::Failed(_)));
        for name in self.only.iter().filter(|name| self.steps.iter().all(|(step, ..)| step != name)) {
            println!("--only {name}: no such step ran. Check the name, and whether it needs --all");
            failed += 1;
        }
        println!("\n{passed} passed, {failed} failed, {skipped} skipped");
        if failed > 0 || (strict && skipped > 0) { ExitCode::FAILURE } else { ExitCode::SUCCESS }
    }
}

impl Outcome {
    fn text(&self) -> String {
        match self {
            Self::Passed => "passed".to_owned(),
            Self::Failed(reason) => format!("FAILED: {reason}"),
            Self::Skipped(reason) => format!("skipped: {reason}"),
        }
    }
}
