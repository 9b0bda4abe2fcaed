//! What became of each step.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::Result;

use crate::background::{Background, Done};

/// How a step ended.
enum Outcome {
    Passed,
    Failed(String),
    Skipped(String),
}

/// The steps so far.
#[derive(Default)]
pub(crate) struct Report {
    steps: Vec<(&'static str, Outcome, Duration)>,
}

impl Report {
    /// Does a step and notes how it ended; whether it passed.
    pub(crate) fn step(&mut self, name: &'static str, work: impl FnOnce() -> Result<()>) -> bool {
        println!("\n==> {name}");
        let start = Instant::now();
        let outcome = Outcome::of(work());
        let passed = matches!(outcome, Outcome::Passed);
        self.note(name, outcome, start.elapsed());
        passed
    }

    /// Does a step with what it needs, or notes why that is not there.
    pub(crate) fn step_with<T>(
        &mut self,
        name: &'static str,
        needed: Result<T>,
        work: impl FnOnce(T) -> Result<()>,
    ) {
        match needed {
            Ok(needed) => _ = self.step(name, || work(needed)),
            Err(why) => self.skip(name, &why.to_string()),
        }
    }

    /// Waits until a step in the background has ended, and notes how it and those before it did.
    pub(crate) fn wait_for(&mut self, name: &str, background: &Background) {
        while let Some(done) = background.next() {
            let found = done.name == name;
            self.note_done(done);
            if found {
                break;
            }
        }
    }

    /// Waits for all that are left, and notes how they ended.
    pub(crate) fn join(&mut self, background: Background) {
        background.join().into_iter().for_each(|done| self.note_done(done));
    }

    fn note_done(&mut self, done: Done) {
        println!("\n==> {}", done.name);
        self.note(done.name, Outcome::of(done.outcome), done.took);
    }

    /// Notes a step that is not done.
    pub(crate) fn skip(&mut self, name: &'static str, reason: &str) {
        println!("\n==> {name}");
        self.note(name, Outcome::Skipped(reason.to_owned()), Duration::ZERO);
    }

    /// Whether that step was not done.
    pub(crate) fn was_skipped(&self, name: &str) -> bool {
        let skipped = |outcome: &Outcome| matches!(outcome, Outcome::Skipped(_));
        self.steps.iter().any(|(step, outcome, _)| *step == name && skipped(outcome))
    }

    fn note(&mut self, name: &'static str, outcome: Outcome, took: Duration) {
        println!("    {} after {:.1} s", outcome.text(), took.as_secs_f64());
        self.steps.push((name, outcome, took));
    }

    /// Prints the table and the last line; the exit code. A skipped
    /// step counts as failed if `strict`.
    pub(crate) fn finish(&self, strict: bool) -> ExitCode {
        println!();
        for (name, outcome, took) in &self.steps {
            println!("{name:<20} {:>8.1} s  {}", took.as_secs_f64(), outcome.text());
        }
        let failed = |outcome: &Outcome| match outcome {
            Outcome::Passed => false,
            Outcome::Failed(_) => true,
            Outcome::Skipped(_) => strict,
        };
        let passed = self.steps.iter().filter(|(_, outcome, _)| matches!(outcome, Outcome::Passed)).count();
        let failed = self.steps.iter().filter(|(_, outcome, _)| failed(outcome)).count();
        println!("\n{passed} passed, {failed} failed");
        if failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
    }
}

impl Outcome {
    fn of(result: Result<()>) -> Self {
        match result {
            Ok(()) => Self::Passed,
            Err(error) => Self::Failed(format!("{error:#}")),
        }
    }

    fn text(&self) -> String {
        match self {
            Self::Passed => "passed".to_owned(),
            Self::Failed(why) => format!("FAILED: {why}"),
            Self::Skipped(why) => format!("skipped: {why}"),
        }
    }
}
