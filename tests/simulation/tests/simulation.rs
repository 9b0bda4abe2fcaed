//! Fixed seeds violate no rule and replay exactly.

#![cfg(all(target_os = "linux", target_env = "gnu"))]
#![allow(clippy::unwrap_used, clippy::panic)]

use std::ops::Range;
use std::path::Path;
use std::process::Command;

use clap::ValueEnum as _;
use ticketing_simulation::{Bug, Count, Mix, Mutant, Outcome, Script, Setup, Simulator};

fn simulator() -> Simulator<'static> {
    Simulator(Path::new(env!("CARGO_BIN_EXE_ticketing-simulation")))
}

fn simulate(seeds: Range<u64>, script: Option<Script>) -> Count {
    let campaign = simulator().campaign(seeds, Setup { script, ..Setup::default() });
    if let Some(failure) = campaign.failure {
        panic!("\n{failure}");
    }
    campaign.count
}

/// One seed is not enough, because a script can miss its bug with some timings.
#[test]
#[ignore = "slow: run `cargo xtask test simulation`"]
fn every_script_passes() {
    assert!(Command::new(simulator().0).args(["--light-scripts", "--runs=3"]).status().unwrap().success());
}

#[test]
#[ignore = "slow: run `cargo xtask test simulation`"]
fn fixed_seeds_pass() {
    let count = simulate(4..10, None);
    assert!(count.snapshots > 0 && count.replaced > 0 && count.shared > 0, "{count:?}");
    let Count { purges, blocks, sets, adopted, min_holds, deferred, forced, over_quota, .. } = count;
    assert!(
        ![purges, blocks, sets, adopted, min_holds, deferred, forced, over_quota].contains(&0),
        "{count:?}"
    );
}

#[test]
#[ignore = "slow: run `cargo xtask test simulation`"]
fn elections_settle_at_every_speed() {
    for script in [Script::SlowFailover, Script::BusySuccessor, Script::PausedSuccessor] {
        assert!(simulate(0..60, Some(script)).granted > 0, "{script:?}");
    }
}

/// In a few of these runs, the leader loses its term between the commit of a stalled grant and that of its renewal.
#[test]
#[ignore = "slow: run `cargo xtask test simulation`"]
fn a_waiter_receives_its_grant_after_a_quorum_outage() {
    let setup = Setup { script: Some(Script::QuorumOutage), mix: Some(Mix::Basic), ..Setup::default() };
    if let Some(failure) = simulator().campaign(1..121, setup).failure {
        panic!("\n{failure}");
    }
}

/// Seed 1 has in-memory nodes, and seed 3 has disks.
#[test]
#[ignore = "slow: run `cargo xtask test simulation`"]
fn a_seed_passes_and_replays_to_the_same_trace() {
    let digests = [1, 3].map(|seed| {
        let replay = std::thread::spawn(move || simulator().run(seed, Setup::default()));
        let outcome = simulator().run(seed, Setup::default());
        assert_eq!(outcome.violations, [], "to replay: cargo run -p ticketing-simulation -- --seed={seed}");
        assert!(outcome.count.faults > 10 && outcome.count.epochs > 3, "{:?}", outcome.count);
        assert_eq!(outcome, replay.join().unwrap(), "seed {seed}");
        outcome.digest
    });
    assert_ne!(digests[0], digests[1]);
}

#[test]
fn a_script_passes_and_replays_to_the_same_trace() {
    let run = || simulator().run(1, Setup { script: Some(Script::CommittedJoint), ..Setup::default() });
    let (replay, outcome) = (std::thread::spawn(run), run());
    assert_eq!((&outcome.violations[..], outcome.count.plans), (&[][..], 1));
    assert_eq!(outcome, replay.join().unwrap());
}

/// openraft reads the clock for some of its logs.
#[test]
fn logs_do_not_change_a_run() {
    let [quiet, verbose] = ["off", "trace"].map(|logs| {
        let mut run = Command::new(simulator().0);
        run.args(["--seed=1", "--script=transfer-target-crash", "--json"]).env("RUST_LOG", logs);
        serde_json::from_slice::<Outcome>(&run.output().unwrap().stdout).unwrap()
    });
    assert_ne!(quiet.trace, verbose.trace);
    assert_eq!(Outcome { trace: Vec::new(), ..quiet }, Outcome { trace: Vec::new(), ..verbose });
}

#[test]
fn a_failure_prints_the_command_that_replays_it() {
    let bug = Some(Bug::Mutant(Mutant::ActsAfterRelease));
    let setup = Setup { bug, script: Some(Script::CrossingExtension), ..Setup::default() };
    let text = simulator().campaign(7..8, setup).failure.unwrap().to_string();
    assert!(text.contains("seed 7 violates the rule \"Lost lock\": "), "{text}");

    let (_, arguments) = text.rsplit_once("cargo run -p ticketing-simulation -- ").unwrap();
    let replay = Command::new(simulator().0).args(arguments.split(' ')).output().unwrap();
    assert_eq!((replay.status.code(), String::from_utf8(replay.stdout).unwrap()), (Some(1), text + "\n"));
}

#[test]
#[ignore = "slow: twenty CPU-minutes with --profile simulation"]
fn many_seeds_pass_and_exercise_every_path() {
    for &script in Script::value_variants() {
        simulate(3..10, Some(script));
    }
    let count = serde_json::json!(simulate(1..201, None));
    assert!(count.as_object().unwrap().values().all(|events| events.as_u64() >= Some(10)), "{count}");
}
