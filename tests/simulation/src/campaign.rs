//! Many runs in parallel, each in a process of its own.

use std::fmt;
use std::ops::Range;
use std::path::Path;
use std::process::Command;
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use clap::ValueEnum;

use crate::bug::Bug;
use crate::ledger::Count;
use crate::plan::Checkers;
use crate::run::{Outcome, Setup};

/// The `ticketing-simulation` program.
#[derive(Clone, Copy, Debug)]
pub struct Simulator<'a>(pub &'a Path);

/// A run that violated a rule.
#[derive(Clone, Debug)]
pub struct Failure {
    /// The seed that reproduces it.
    pub seed: u64,
    /// The other parameters.
    pub setup: Setup,
    /// The result of the run.
    pub outcome: Outcome,
}

/// The combined results of many runs.
#[derive(Clone, Debug, Default)]
pub struct Campaign {
    /// The number of runs.
    pub runs: u64,
    /// The total simulated time.
    pub simulated: Duration,
    /// The total real time of the runs, each of which uses one core.
    pub took: Duration,
    /// The total event counts.
    pub count: Count,
    /// The failure with the smallest seed.
    pub failure: Option<Failure>,
}

impl Simulator<'_> {
    /// Runs one seed. A process that reports no outcome violates the rule `Abort`.
    ///
    /// # Panics
    /// If the program cannot be started.
    #[must_use]
    pub fn run(self, seed: u64, setup: Setup) -> Outcome {
        let output = Command::new(self.0).args(arguments(seed, setup)).arg("--json").output();
        let output = output.expect("the simulation starts");
        serde_json::from_slice(&output.stdout).unwrap_or_else(|_| {
            let text = format!("{}: {}", output.status, String::from_utf8_lossy(&output.stderr));
            Outcome { violations: vec![("Abort".to_owned(), text)], ..Outcome::default() }
        })
    }

    /// Runs the seeds on all cores, until one violates a rule.
    #[must_use]
    pub fn campaign(self, seeds: Range<u64>, setup: Setup) -> Campaign {
        let state = Mutex::new((seeds, Campaign::default()));
        let lock = || state.lock().unwrap_or_else(PoisonError::into_inner);
        let next = || {
            let (seeds, campaign) = &mut *lock();
            seeds.next().filter(|_| campaign.failure.is_none())
        };
        thread::scope(|scope| {
            for _ in 0..thread::available_parallelism().map_or(1, Into::into) {
                scope.spawn(|| {
                    while let Some(seed) = next() {
                        let (start, outcome) = (Instant::now(), self.run(seed, setup));
                        lock().1.add(seed, setup, outcome, start.elapsed());
                    }
                });
            }
        });
        std::mem::take(&mut lock().1)
    }
}

fn arguments(seed: u64, Setup { script, mix, bug, checkers }: Setup) -> Vec<String> {
    let checkers = checkers.to_possible_value().filter(|_| checkers != Checkers::default());
    let arguments = [
        Some(format!("--seed={seed}")),
        script.and_then(|it| it.to_possible_value()).map(|it| format!("--script={}", it.get_name())),
        mix.and_then(|it| it.to_possible_value()).map(|it| format!("--mix={}", it.get_name())),
        bug.map(|bug| format!("--bug={bug}")),
        checkers.map(|it| format!("--checkers={}", it.get_name())),
    ];
    arguments.into_iter().flatten().collect()
}

impl Campaign {
    fn add(&mut self, seed: u64, setup: Setup, outcome: Outcome, took: Duration) {
        self.runs += 1;
        self.simulated += outcome.simulated;
        self.took += took;
        self.count += outcome.count;
        if !outcome.violations.is_empty() && self.failure.as_ref().is_none_or(|failure| seed < failure.seed) {
            self.failure = Some(Failure { seed, setup, outcome });
        }
    }
}

impl fmt::Display for Campaign {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (hours, speed) =
            (self.simulated.as_secs_f64() / 3600.0, self.simulated.div_duration_f64(self.took));
        write!(
            f,
            "{} runs, {hours:.1} cluster-hours at {speed:.0} times real time per core: {:?}",
            self.runs, self.count
        )
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for line in &self.outcome.trace {
            writeln!(f, "{line}")?;
        }
        if let Some((rule, text)) = self.outcome.violations.first() {
            writeln!(f, "seed {} violates the rule \"{rule}\": {text}", self.seed)?;
        }
        let features = if matches!(self.setup.bug, None | Some(Bug::Mutant(_))) {
            ""
        } else {
            " --features seeded-faults"
        };
        let arguments = arguments(self.seed, self.setup).join(" ");
        write!(f, "to replay: cargo run -p ticketing-simulation{features} -- {arguments}")
    }
}
