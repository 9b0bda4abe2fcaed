//! Differential tests: the engines, models, tables and checker must agree on random schedules.

use proptest::prelude::*;
use proptest::test_runner::TestRunner;

use crate::epoch::Seen;
use crate::lockstep::Lockstep;
use crate::schedule::{
    Schedule, leading, with_drain_or_retire, with_failovers, with_limits, with_long_queues,
};

fn agree(schedule: &Schedule) -> Result<Seen, TestCaseError> {
    let mut lockstep = Lockstep::new(schedule);
    match lockstep.run() {
        Ok(()) => Ok(lockstep.seen()),
        Err(violation) => Err(TestCaseError::fail(format!("\n{}\n{violation}\n", lockstep.trace))),
    }
}

/// Schedules are small and fast, so run many.
fn many() -> ProptestConfig {
    ProptestConfig { cases: 2_000, failure_persistence: None, ..ProptestConfig::default() }
}

proptest! {
    #![proptest_config(many())]

    #[test]
    #[ignore = "slow: runs 2,000 random schedules"]
    fn leader_matches_the_model(schedule in leading()) {
        agree(&schedule)?;
    }

    #[test]
    #[ignore = "slow: runs 2,000 random schedules"]
    fn draining_or_deposed_engine_matches_the_model(schedule in with_drain_or_retire()) {
        agree(&schedule)?;
    }

    #[test]
    #[ignore = "slow: runs 2,000 random schedules"]
    fn successive_engines_match_their_models(schedule in with_failovers()) {
        agree(&schedule)?;
    }

    #[test]
    #[ignore = "slow: runs 2,000 random schedules"]
    fn shares_and_elections_match_the_model(schedule in with_limits()) {
        agree(&schedule)?;
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 60, ..many() })]

    /// A short run of the four slow tests above.
    #[test]
    fn sample_of_schedules_matches_the_model(
        schedules in (leading(), with_drain_or_retire(), with_failovers(), with_limits()),
    ) {
        agree(&schedules.0)?;
        agree(&schedules.1)?;
        agree(&schedules.2)?;
        agree(&schedules.3)?;
    }

    #[test]
    fn engine_with_long_queues_matches_the_model(schedule in with_long_queues()) {
        agree(&schedule)?;
    }
}

/// The tests above would prove little if their schedules missed important cases.
#[test]
#[ignore = "slow: runs 1,200 schedules"]
fn schedules_cover_all_important_cases() {
    let mut seen = Seen::new();
    let mut runner = TestRunner::deterministic();
    for schedules in
        [leading().boxed(), with_drain_or_retire().boxed(), with_failovers().boxed(), with_limits().boxed()]
    {
        for _ in 0..300 {
            let schedule = schedules.new_tree(&mut runner).unwrap().current();
            for (what, count) in agree(&schedule).unwrap() {
                *seen.entry(what).or_default() += count;
            }
        }
    }
    let mut all = [
        "a batch survived",
        "a batch was lost",
        "a commit was reported early",
        "a false commit was reported",
        "a lease expired before the takeover",
        "a snapshot held locks",
        "a snapshot held tombstones",
        "a snapshot was older than a clock",
        "an earlier engine sent a grant",
        "an engine did not know that its epoch had ended",
        "an older lock expired",
        "an older lock was handed off",
        "an older lock was released",
        "an unknown batch was applied",
        "acquire rejected",
        "add tombstone",
        "busy",
        "claimed",
        "claimed share",
        "verify rejected",
        "close unknown",
        "declare",
        "declare rejected",
        "declared",
        "deferrals were restored",
        "deferred",
        "elsewhere",
        "expire",
        "expire and hand off",
        "extended",
        "remove tombstone",
        "grant",
        "granted",
        "granted share",
        "leave",
        "locks were restored",
        "long deferral",
        "not extended",
        "not held",
        "observe rejected",
        "not leader",
        "not renewed",
        "observed a leader",
        "observed no leader",
        "place",
        "queue entries were restored",
        "release",
        "release and hand off",
        "released",
        "renew",
        "renewed",
        "share",
        "shares were restored",
        "timed out",
        "tombstones were restored",
        "unknown",
        "values were restored",
        "verified",
        "verified busy",
        "verified share",
        "wait",
        "wait with limit",
    ];
    all.sort_unstable();
    assert_eq!(seen.keys().copied().collect::<Vec<_>>(), all, "{seen:#?}");
}
