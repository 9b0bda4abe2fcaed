//! The benchmark workload and its mutual exclusion check.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use hdrhistogram::{CreationError, Histogram};
use indicatif::{ProgressBar, ProgressStyle};
use ticketing::{TicketBroker, TicketError};
use tokio::task::JoinSet;

const WAIT: Duration = Duration::from_secs(30);
const LEASE: Duration = Duration::from_secs(60);

/// Upper bound of the histogram. Exceeds the wait timeout plus the release timeout.
const MAX_LATENCY_NS: u64 = 60_000_000_000;

/// Workload size.
#[derive(Clone, Copy, Debug)]
pub(super) struct Plan {
    pub(super) tasks: usize,
    pub(super) keys: usize,
    pub(super) cycles: u64,
}

/// Measurements of a run.
#[derive(Debug)]
pub(super) struct Outcome {
    pub(super) elapsed: Duration,
    /// One entry for each completed cycle.
    pub(super) times_ns: Histogram<u64>,
    pub(super) errors: u64,
    pub(super) first_error: Option<TicketError>,
    pub(super) violations: u64,
}

/// State shared by all tasks.
#[derive(Debug)]
struct Shared {
    plan: Plan,
    names: Vec<String>,
    counters: Vec<Counter>,
    /// Number of the next unclaimed cycle.
    next: AtomicU64,
    /// Latency of each completed cycle.
    times_ns: Mutex<Histogram<u64>>,
    progress: ProgressBar,
}

/// A deliberately non-atomic counter: concurrent increments are lost.
#[derive(Debug, Default)]
struct Counter(AtomicU64);

/// One in this many increments of a key yields between the read and the write. Yielding every time
/// would measure the scheduler instead of the locks.
const YIELD_INTERVAL: u64 = 16;

impl Counter {
    async fn add_one(&self, yields: bool) {
        let seen = self.0.load(Ordering::Relaxed);
        if yields {
            tokio::task::yield_now().await;
        }
        self.0.store(seen + 1, Ordering::Relaxed);
    }
}

/// Runs all cycles, stopping at the first failure.
pub(super) async fn run(
    brokers: &[TicketBroker],
    plan: Plan,
    prefix: &str,
) -> Result<Outcome, CreationError> {
    let shared = Arc::new(Shared {
        plan,
        // Include the PID so that concurrent runs do not contend with each other.
        names: (0..plan.keys).map(|number| format!("{prefix}{}:{number}", std::process::id())).collect(),
        counters: (0..plan.keys).map(|_| Counter::default()).collect(),
        next: AtomicU64::new(0),
        times_ns: Mutex::new(Histogram::new_with_max(MAX_LATENCY_NS, 3)?),
        progress: progress_bar(plan.cycles),
    });
    let start = Instant::now();
    let mut tasks = JoinSet::new();
    for broker in brokers.iter().cycle().take(plan.tasks) {
        tasks.spawn(cycles(Arc::clone(&shared), broker.clone()));
    }
    let (mut errors, mut first_error) = (0, None);
    while let Some(task) = tasks.join_next().await {
        if let Ok(Err(error)) = task {
            errors += 1;
            first_error.get_or_insert(error);
            tasks.abort_all();
        }
    }
    let elapsed = start.elapsed();

    shared.progress.finish_and_clear();
    let times_ns = shared.times_ns().clone();
    let counted: u64 = shared.counters.iter().map(|counter| counter.0.load(Ordering::Relaxed)).sum();
    // The counters can exceed the cycle count: a cycle whose release failed has still incremented.
    let mut violations = times_ns.len().saturating_sub(counted);
    if let (0, Some(broker)) = (errors, brokers.first()) {
        match shared.is_granted_twice(broker).await {
            Ok(twice) => violations += u64::from(twice),
            Err(error) => (errors, first_error) = (1, Some(error)),
        }
    }
    Ok(Outcome { elapsed, times_ns, errors, first_error, violations })
}

/// Runs cycles until none are left.
async fn cycles(shared: Arc<Shared>, broker: TicketBroker) -> Result<(), TicketError> {
    loop {
        let number = shared.next.fetch_add(1, Ordering::Relaxed);
        if number >= shared.plan.cycles {
            return Ok(());
        }
        let start = Instant::now();
        shared.cycle(&broker, number).await?;
        let nanos = u64::try_from(start.elapsed().as_nanos()).unwrap_or(u64::MAX);
        shared.times_ns().saturating_record(nanos);
        shared.progress.inc(1);
    }
}

impl Shared {
    async fn cycle(&self, broker: &TicketBroker, number: u64) -> Result<(), TicketError> {
        // Concurrent cycles have consecutive numbers, so they spread evenly across the keys.
        let keys = self.plan.keys as u64;
        let key = usize::try_from(number % keys).unwrap_or(0);
        let ticket = broker.acquire(&self.names[key], WAIT, LEASE).await?;
        self.counters[key].add_one((number / keys).is_multiple_of(YIELD_INTERVAL)).await;
        ticket.release().await
    }

    /// Tries to acquire a lock while holding it. The counters detect only grants that overlap,
    /// which depends on network timing.
    async fn is_granted_twice(&self, broker: &TicketBroker) -> Result<bool, TicketError> {
        let Some(key) = self.names.first() else { return Ok(false) };
        let held = broker.acquire(key, WAIT, LEASE).await?;
        if broker.try_acquire(key, LEASE).await.is_ok() {
            return Ok(true);
        }
        held.release().await.map(|()| false)
    }

    fn times_ns(&self) -> MutexGuard<'_, Histogram<u64>> {
        self.times_ns.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Creates a progress bar that is drawn only on a terminal.
fn progress_bar(cycles: u64) -> ProgressBar {
    let style = ProgressStyle::with_template("{bar:40} {human_pos}/{human_len} cycles, {per_sec}");
    let bar = ProgressBar::new(cycles);
    match style {
        Ok(style) => bar.with_style(style),
        Err(_) => bar,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Verifies that the check can fail.
    #[tokio::test]
    async fn counter_loses_updates_without_a_lock() {
        let counter = Arc::new(Counter::default());
        let tasks: Vec<_> = (0..8)
            .map(|_| {
                let counter = Arc::clone(&counter);
                tokio::spawn(async move { counter.add_one(true).await })
            })
            .collect();
        for task in tasks {
            task.await.unwrap();
        }
        assert!(counter.0.load(Ordering::Relaxed) < 8);
    }
}
