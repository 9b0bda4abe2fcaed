//! No run violates a rule, and every injected bug does.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, clippy::print_stdout)]

use std::thread::available_parallelism;
use std::time::Duration;

use ticketing_simulation::{Campaign, Count, Mutant, campaign, run};

/// `cargo xtask test --all` also simulates 1,000 hours: `cargo run -p ticketing-simulation -- --hours 1000`.
const HOURS: u64 = 100;

/// Every mutant must be detected within this many hours.
const MUTANT_HOURS: u64 = 500;

fn number(variable: &str, default: u64) -> u64 {
    std::env::var(variable).map_or(default, |text| text.parse().expect("a whole number"))
}

fn threads() -> usize {
    available_parallelism().map_or(1, Into::into)
}

#[test]
fn no_rule_is_violated_in_ten_hours() {
    simulate(1, 10);
}

/// `SIMULATION_HOURS` and `SIMULATION_FIRST_SEED` override the duration and the seeds.
#[test]
#[ignore = "slow: a minute of CPU time"]
fn no_rule_is_violated_in_a_hundred_hours() {
    let hours = number("SIMULATION_HOURS", HOURS);
    let count = simulate(number("SIMULATION_FIRST_SEED", 1), hours);
    if hours >= 100 {
        assert_something_happened(count, hours);
    }
}

/// Panics on a violation.
fn simulate(first_seed: u64, hours: u64) -> Count {
    let all = campaign(first_seed, threads(), Duration::from_secs(hours * 3600), None);
    println!("{all}");
    if let Some(failure) = all.failure {
        panic!("\n{failure}");
    }
    all.count
}

/// Checks that the runs exercised enough to be meaningful.
fn assert_something_happened(count: Count, hours: u64) {
    assert!(count.granted > 100 * hours, "{count:?}");
    for happened in [
        count.timed_out,
        count.busy,
        count.renewed,
        count.places,
        count.expired,
        count.handed_off,
        count.epochs,
    ] {
        assert!(happened > 10 * hours, "{count:?}");
    }
    for happened in [count.shared, count.extended, count.declared, count.observed] {
        assert!(happened > 5 * hours, "{count:?}");
    }
    for happened in [count.uncertain, count.verified, count.claimed, count.snapshots, count.replaced] {
        assert!(happened > hours, "{count:?}");
    }
    for happened in [count.skipped, count.superseded, count.upgrades] {
        assert!(happened > hours / 10, "{count:?}");
    }
}

#[test]
#[ignore = "slow: 40 runs"]
fn the_same_seed_gives_the_same_run() {
    for seed in 1..=20 {
        let again = std::thread::spawn(move || run(seed, None));
        assert_eq!(run(seed, None), again.join().unwrap(), "seed {seed}");
    }
    assert_ne!(run(1, None).digest, run(2, None).digest);
}

#[test]
#[ignore = "slow: minutes of CPU time"]
fn every_mutant_is_caught() {
    let hours = Duration::from_secs(MUTANT_HOURS * 3600);
    let mut escaped = Vec::new();
    for &mutant in Mutant::ALL {
        // On one thread, the first seed that detects it is always the same.
        let Campaign { failure, runs, .. } = campaign(1, 1, hours, Some(mutant));
        match failure {
            Some(failure) => {
                let broken = failure.outcome.broken.clone().unwrap();
                println!("{mutant}: {} ({} of run {runs})", broken.rule, failure.seed);
                assert_eq!(run(failure.seed, Some(mutant)), failure.outcome, "not reproducible: {mutant}");
            }
            None => escaped.push(mutant),
        }
    }
    assert_eq!(escaped, [], "not caught in {MUTANT_HOURS} hours");
}

#[test]
fn a_failure_names_the_rule_and_the_command_that_reproduces_it() {
    let mutant = Some(Mutant::SettlesAtAppend);
    let failure = campaign(7, 1, Duration::from_secs(3600), mutant).failure.unwrap();
    let text = failure.to_string();
    assert!(text.contains("seed 7 violates the rule \"Commit\": "), "{text}");
    assert!(text.ends_with("-- --seed 7 --mutant settles-at-append"), "{text}");
    let lines = text.lines().filter(|line| line.starts_with("  ")).count();
    assert!((5..=50).contains(&lines), "{text}");
}
