//! Single runs, and campaigns of many runs in parallel.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use crate::ledger::{Broken, Count};
use crate::mutant::Mutant;
use crate::world::{self, Checkers, Outcome};

/// The number of trace lines that a failure shows.
const LINES: usize = 50;

/// Runs one seed. The same seed gives the same run on every machine.
#[must_use]
pub fn run(seed: u64, mutant: Option<Mutant>) -> Outcome {
    replay(seed, mutant, LINES)
}

/// Runs one seed and keeps the last `lines` of its trace.
#[must_use]
pub fn replay(seed: u64, mutant: Option<Mutant>, lines: usize) -> Outcome {
    // With seeded faults, the ledger must detect a violated invariant from its effects.
    let checkers = if cfg!(feature = "seeded-faults") { Checkers::Ledger } else { Checkers::All };
    world::run(seed, mutant, lines, checkers)
}

/// Runs one seed until a step violates an engine invariant or another rule.
#[cfg(feature = "seeded-faults")]
#[must_use]
pub fn run_with_checks(seed: u64) -> Outcome {
    world::run(seed, None, LINES, Checkers::All)
}

/// Runs one seed to completion and checks only the clients' history.
#[cfg(feature = "seeded-faults")]
#[must_use]
pub fn as_clients_see_it(seed: u64) -> Vec<ticketing_history::Violation> {
    world::run_for_clients(seed)
}

/// A run that violated a rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// The seed that reproduces it.
    pub seed: u64,
    /// The injected bug.
    pub mutant: Option<Mutant>,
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
    /// The total number of events.
    pub events: u64,
    /// Real time.
    pub took: Duration,
    /// The total event counts.
    pub count: Count,
    /// The failure with the smallest seed.
    pub failure: Option<Failure>,
}

/// Runs consecutive seeds from `first` on `threads` threads, until `simulated` time has been
/// covered or a rule is violated.
#[must_use]
pub fn campaign(first: u64, threads: usize, simulated: Duration, mutant: Option<Mutant>) -> Campaign {
    let began = Instant::now();
    let next = AtomicU64::new(first);
    let all = Mutex::new(Campaign::default());
    let lock = || all.lock().unwrap_or_else(PoisonError::into_inner);
    let run_seeds = || {
        loop {
            let done = {
                let all = lock();
                all.failure.is_some() || all.simulated >= simulated
            };
            if done {
                return;
            }
            let seed = next.fetch_add(1, Ordering::Relaxed);
            let outcome = run(seed, mutant);
            lock().add(seed, mutant, outcome);
        }
    };
    thread::scope(|scope| {
        for _ in 0..threads.max(1) {
            scope.spawn(run_seeds);
        }
    });
    let mut all = all.into_inner().unwrap_or_else(PoisonError::into_inner);
    all.took = began.elapsed();
    all
}

impl Campaign {
    fn add(&mut self, seed: u64, mutant: Option<Mutant>, outcome: Outcome) {
        self.runs += 1;
        self.simulated += outcome.simulated;
        self.events += outcome.events;
        self.count += outcome.count;
        let is_first = self.failure.as_ref().is_none_or(|failure| seed < failure.seed);
        if outcome.broken.is_some() && is_first {
            self.failure = Some(Failure { seed, mutant, outcome });
        }
    }

    /// Simulated hours per second of real time.
    #[must_use]
    pub fn hours_per_second(&self) -> f64 {
        self.simulated.as_secs_f64() / 3600.0 / self.took.as_secs_f64().max(f64::EPSILON)
    }
}

impl fmt::Display for Campaign {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let hours = self.simulated.as_secs_f64() / 3600.0;
        let took = self.took.as_secs_f64();
        write!(f, "{} runs, {hours:.1} simulated cluster-hours in {took:.1} s", self.runs)?;
        writeln!(f, " ({:.1} a second), {} events", self.hours_per_second(), self.events)?;
        let Count { asked, granted, timed_out, busy, uncertain, verified, .. } = self.count;
        write!(f, "{asked} acquires: {granted} granted, {timed_out} timed out, {busy} busy, ")?;
        writeln!(f, "{uncertain} indeterminate, {verified} resolved by verify")?;
        let Count { committed, skipped, handed_off, claimed, superseded, places, renewed, expired, .. } =
            self.count;
        write!(f, "{committed} entries ({skipped} skipped), {handed_off} hand-offs, {claimed} claims ")?;
        write!(f, "({superseded} of locks in use), {places} queue entries, ")?;
        write!(f, "{renewed} leases renewed, {expired} expired; ")?;
        let Count { shared, extended, declared, observed, .. } = self.count;
        write!(
            f,
            "{shared} concurrent shares, {extended} extensions, {declared} values, {observed} observations; "
        )?;
        let Count { faults, epochs, snapshots, replaced, upgrades, .. } = self.count;
        write!(f, "{faults} faults, {epochs} epochs, {snapshots} snapshots, {replaced} voters replaced, ")?;
        write!(f, "{upgrades} upgrades")
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for line in &self.outcome.trace {
            writeln!(f, "  {line}")?;
        }
        if let Some(Broken { rule, text }) = &self.outcome.broken {
            writeln!(f, "seed {} violates the rule \"{rule}\": {text}", self.seed)?;
        }
        write!(f, "to reproduce: cargo run -p ticketing-simulation -- --seed {}", self.seed)?;
        match self.mutant {
            Some(mutant) => write!(f, " --mutant {mutant}"),
            None => Ok(()),
        }
    }
}

impl std::ops::AddAssign for Count {
    fn add_assign(&mut self, other: Self) {
        self.asked += other.asked;
        self.granted += other.granted;
        self.timed_out += other.timed_out;
        self.busy += other.busy;
        self.uncertain += other.uncertain;
        self.verified += other.verified;
        self.renewed += other.renewed;
        self.places += other.places;
        self.expired += other.expired;
        self.handed_off += other.handed_off;
        self.claimed += other.claimed;
        self.superseded += other.superseded;
        self.shared += other.shared;
        self.extended += other.extended;
        self.declared += other.declared;
        self.observed += other.observed;
        self.committed += other.committed;
        self.skipped += other.skipped;
        self.epochs += other.epochs;
        self.snapshots += other.snapshots;
        self.upgrades += other.upgrades;
        self.replaced += other.replaced;
        self.faults += other.faults;
    }
}
