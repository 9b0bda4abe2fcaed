//! Injects bugs into the engine, one at a time, and checks that each is detected.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, clippy::print_stdout)]

mod extended;
mod stepped_server;

use std::time::Duration;

use ticketing_engine::fault::Fault;
use ticketing_history::{Rule, Violation};
use ticketing_simulation::{Broken, as_clients_see_it, campaign, is_extended, run, run_with_checks};

use stepped_server::SteppedServer;

/// The history checker must detect a common bug within this many runs.
const RUNS: u64 = 60;

/// The ledger must detect a rare bug within this much simulated time.
const LEDGER_TIME: Duration = Duration::from_secs(400 * 3600);
const THREADS: usize = 2;

/// The ledger must detect a bug in shares, long waits or elections within this many extended runs.
const EXTENDED_RUNS: usize = 100;

/// The number of runs for a bug that the engine's own invariant check detects.
const CHECKED_RUNS: u64 = 10;

/// How a bug is exposed, and a rule that it must violate.
enum Detection {
    /// Random simulation, with all other kinds of faults.
    Simulation(Rule),
    /// A scripted scenario, because random simulation would take long to make it visible to clients.
    Scenario(fn() -> Vec<Violation>, Rule),
    /// The same, but so rare that even the ledger would need over 1,000 hours.
    RareScenario(fn() -> Vec<Violation>, Rule),
    /// The clients' history is valid. Only the ledger can detect it.
    Ledger,
    /// It has no observable effect. The engine's own check reports this invariant at the faulty step.
    Check(&'static str),
    /// The ledger in an extended run, and also the history checker in a scripted scenario.
    Extended(fn() -> Vec<Violation>, Rule),
    /// Only the ledger in an extended run, because only clients that are gone are affected.
    ExtendedLedger,
}

const fn expected(fault: Fault) -> Detection {
    use Detection::{Check, Extended, Ledger, RareScenario, Scenario, Simulation};
    match fault {
        Fault::ReleasesUnderAnyToken | Fault::ConfirmsEveryRelease => Simulation(Rule::PhantomRelease),
        Fault::SkipsTokens => Simulation(Rule::TokenGap),
        Fault::ReportsDoubleLease => Simulation(Rule::Overclaim),
        Fault::ServesLifo => Simulation(Rule::Fifo),
        Fault::WaitsTimeOutEarly => Simulation(Rule::EarlyTimeout),
        Fault::AnswersBeforeTheCommit | Fault::UnknownIsApplied => Simulation(Rule::UniqueToken),
        Fault::HalvesLeases
        | Fault::KeepsTheOldLease
        | Fault::ExpiresRestoredLeases
        | Fault::HandOffKeepsTheAge
        | Fault::SnapshotsAgeLeases => Simulation(Rule::Exclusion),
        Fault::UnknownIsRefused => Scenario(a_lost_leader, Rule::TokenGap),
        Fault::VerifyLeavesTheWaiter => Scenario(a_verified_waiter, Rule::TokenGap),
        Fault::VerifyLeavesNoTombstone => Scenario(a_late_acquire, Rule::TokenGap),
        Fault::RevokesVerifiedGrants => RareScenario(a_verified_grant, Rule::LostLock),
        Fault::RevokesWithoutTokenCheck => Scenario(a_late_compensation, Rule::LostLock),
        Fault::SkipsGracePeriod
        | Fault::ExtendsGracePeriod
        | Fault::RevokesBeforeRemovingWaiters
        | Fault::ClaimsReturnOldToken
        | Fault::ClaimsShortenLeases
        | Fault::RevokesClaimsInUse
        | Fault::AttachCreatesQueueEntry
        | Fault::NewLeaderDropsQueues
        | Fault::NewLeaderReversesQueues
        | Fault::LeaksQueueEntries
        | Fault::RejectsReplicatedWaiters
        | Fault::LostGrantDropsQueueEntry
        | Fault::NewLeaderRestartsWaits
        | Fault::RenewalsShortenLeases
        | Fault::AcknowledgesRenewalBeforeCommit => Ledger,
        Fault::CountsQueueEntriesTwice => Check("the replicated queue entry count is correct"),
        Fault::ReadersBarge => Extended(extended::a_reader_behind_a_writer, Rule::Fifo),
        Fault::IgnoresHolderLimits => Extended(extended::a_high_limit_after_low_ones, Rule::Exclusion),
        Fault::NoAdmissionOnLeave => Extended(extended::a_writer_that_times_out, Rule::Stuck),
        Fault::NoAdmissionOnRestore => Extended(extended::a_failover_that_drops_a_writer, Rule::Stuck),
        Fault::RestoreDropsShares => Extended(extended::a_failover_with_shares, Rule::Exclusion),
        Fault::VacantGrantMatches | Fault::IgnoresShareKey => {
            Extended(extended::releases_of_foreign_tokens, Rule::PhantomRelease)
        }
        Fault::RenewsBySlot => Extended(extended::a_renewal_after_the_slot_is_reused, Rule::LateExpiry),
        Fault::GenerationFollowsOldest => Extended(extended::the_first_reader_leaves, Rule::Generation),
        Fault::AttachAddsShare => Extended(extended::an_attach_to_a_share, Rule::Stuck),
        Fault::ExtendCreatesPlace => Extended(extended::an_extension_that_crosses_a_timeout, Rule::TokenGap),
        Fault::RestoresOldDeadline => Extended(extended::a_failover_during_a_long_wait, Rule::GroundlessBusy),
        Fault::ValueSurvivesHandOff => Extended(extended::a_hand_off_from_a_leader, Rule::Observation),
        Fault::ObservesWithoutCommit => {
            Extended(extended::an_observer_at_a_deposed_leader, Rule::Observation)
        }
        Fault::AdmitsWhileClosing => Detection::ExtendedLedger,
    }
}

#[test]
fn every_fault_of_the_engine_is_caught() {
    let mut escaped = Vec::new();
    let mut runs = 0;
    // For example, `SEEDED_FAULTS=ReadersBarge,RenewsBySlot` selects two faults.
    let only = std::env::var("SEEDED_FAULTS").ok();
    let is_selected = |fault: &&Fault| {
        only.as_ref().is_none_or(|only| only.split(',').any(|name| name == format!("{fault:?}")))
    };
    for &fault in Fault::ALL.iter().filter(is_selected) {
        Fault::seed(Some(fault));
        let the = |rule, broken: Vec<Violation>| {
            let seen = broken.into_iter().find(|violation| violation.rule == rule)?;
            Some(format!("{rule:?}, {}", seen.seen))
        };
        let by_chance = || {
            let failure = campaign(1, THREADS, LEDGER_TIME, None).failure?;
            Fault::seed(None);
            assert_eq!(run(failure.seed, None).broken, None, "seed {}, without {fault:?}", failure.seed);
            Fault::seed(Some(fault));
            let broken = failure.outcome.broken?;
            Some(format!("{}, {}", broken.rule, broken.text))
        };
        let caught = match expected(fault) {
            // Random simulation triggers it too, and the ledger sees what clients cannot.
            Detection::Scenario(scenario, rule) => by_chance().and_then(|_| the(rule, scenario())),
            Detection::RareScenario(scenario, rule) => the(rule, scenario()),
            Detection::Simulation(rule) => (1..=RUNS).find_map(|seed| {
                let seen = the(rule, as_clients_see_it(seed))?;
                // The ledger knows more.
                assert!(run(seed, None).broken.is_some(), "{fault:?}, seed {seed}: the ledger missed it");
                runs = runs.max(seed);
                Some(seen)
            }),
            Detection::Ledger => by_chance(),
            Detection::Check(invariant) => named_at_once(invariant),
            Detection::Extended(scenario, rule) => in_an_extended_run(fault)
                .zip(the(rule, scenario()))
                .map(|(run, history)| format!("{run}; {history}")),
            Detection::ExtendedLedger => in_an_extended_run(fault),
        };
        match caught {
            Some(seen) => println!("{fault:?}: {seen}"),
            None => escaped.push(fault),
        }
    }
    Fault::seed(None);
    assert_eq!(escaped, []);
    for &fault in Fault::ALL {
        if let Detection::Scenario(scenario, _)
        | Detection::RareScenario(scenario, _)
        | Detection::Extended(scenario, _) = expected(fault)
        {
            assert_eq!(scenario(), [], "without {fault:?}");
        }
    }
    for seed in 1..=runs {
        assert_eq!(as_clients_see_it(seed), [], "run {seed}, without any fault");
    }
}

/// Returns the first violation in the extended runs. That run must pass without the fault.
fn in_an_extended_run(fault: Fault) -> Option<String> {
    let mut seeds = (1..).filter(|&seed| is_extended(seed)).take(EXTENDED_RUNS);
    let (seed, Broken { rule, text }) = seeds.find_map(|seed| Some((seed, run(seed, None).broken?)))?;
    Fault::seed(None);
    assert_eq!(run(seed, None).broken, None, "seed {seed}, without {fault:?}");
    Fault::seed(Some(fault));
    Some(format!("seed {seed}, {rule}, {text}"))
}

/// Returns the check's message if every failing run reports this invariant before any queue entry
/// reaches the log.
fn named_at_once(invariant: &str) -> Option<String> {
    let broken = (1..=CHECKED_RUNS).filter_map(|seed| {
        let outcome = run_with_checks(seed);
        Some((outcome.broken?, outcome.count.places))
    });
    let broken = broken.collect::<Vec<_>>();
    let is_named = |(Broken { rule, text }, places): &(Broken, u64)| {
        *rule == "Invariant" && text.ends_with(invariant) && *places == 0
    };
    broken.iter().all(is_named).then(|| Some(broken.first()?.0.text.clone()))?
}

/// A grant commits, but its leader never learns that.
fn a_lost_leader() -> Vec<Violation> {
    let mut server = SteppedServer::new();
    server.acquire(1, "before", (0, 60));
    server.loses_its_leader(2, "k", (0, 60));
    server.acquire(1, "after", (0, 60));
    server.finish()
}

/// The client loses the connection before the server notices, and a verify reports "not acquired".
fn a_verified_waiter() -> Vec<Violation> {
    let mut server = SteppedServer::new();
    let holds = server.acquire(1, "k", (0, 60));
    let waits = server.acquire(2, "k", (60, 60));
    server.loses(waits);
    server.verify(3, waits);
    server.acquire(3, "before", (0, 60));
    server.release(1, holds);
    server.acquire(3, "after", (0, 60));
    server.finish()
}

/// An acquire arrives after its client has timed out and a verify has reported "not acquired".
fn a_late_acquire() -> Vec<Violation> {
    let mut server = SteppedServer::new();
    let late = server.send("k", (10, 60));
    server.loses(late);
    server.verify(3, late);
    server.acquire(3, "before", (0, 60));
    server.arrives(2, late);
    server.acquire(3, "after", (0, 60));
    server.finish()
}

/// A grant's response is never sent, but a verify reports the grant.
fn a_verified_grant() -> Vec<Violation> {
    let mut server = SteppedServer::new();
    let lost = server.send("k", (0, 60));
    server.loses(lost);
    server.arrives(2, lost);
    server.verify(3, lost);
    server.undelivered(lost);
    server.release(3, lost);
    server.finish()
}

/// The server finds a grant undelivered only after its lease has expired.
fn a_late_compensation() -> Vec<Violation> {
    let mut server = SteppedServer::new();
    let lost = server.send("k", (0, 5));
    server.loses(lost);
    server.arrives(2, lost);
    server.passes(6);
    let next = server.acquire(3, "k", (0, 60));
    server.undelivered(lost);
    server.release(3, next);
    server.finish()
}
