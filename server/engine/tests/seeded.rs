//! Injects faults into the engine, and expects its own check, the scenarios and the model to detect them.
//!
//! A fault affects the whole process, so these tests cannot be in the `behaviour` binary. They
//! include the parts of it that they need.
#![allow(dead_code, reason = "the included modules also serve other tests")]
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, clippy::wildcard_enum_match_arm)]

/// The scenarios do not become tests here.
macro_rules! scenarios {
    ($($name:ident),* $(,)?) => {};
}

#[path = "behaviour/checker/mod.rs"]
mod checker;
#[path = "behaviour/cluster.rs"]
mod cluster;
#[path = "behaviour/scenarios/deferral.rs"]
mod deferral;
#[path = "behaviour/scenarios/election.rs"]
mod election;
#[path = "behaviour/epoch.rs"]
mod epoch;
#[path = "behaviour/scenarios/failover.rs"]
mod failover;
#[path = "behaviour/fixture.rs"]
mod fixture;
#[path = "behaviour/lockstep.rs"]
mod lockstep;
#[path = "behaviour/scenarios/long_waits.rs"]
mod long_waits;
#[path = "behaviour/model/mod.rs"]
mod model;
#[path = "behaviour/model_table.rs"]
mod model_table;
#[path = "behaviour/schedule.rs"]
mod schedule;
#[path = "behaviour/scenarios/shares.rs"]
mod shares;
#[path = "behaviour/state_machine.rs"]
mod state_machine;
#[path = "behaviour/tenants.rs"]
mod tenants;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Mutex, PoisonError};

use proptest::prelude::*;
use proptest::test_runner::TestRunner;
use ticketing_engine::fault::Fault;
use ticketing_engine::{Config, ConnId, Engine, Input, Request, SECOND};

use crate::lockstep::Lockstep;

/// Runs `test` with a fault or with none, excluding the other tests. Returns `None` if it panics.
fn with_fault<T>(fault: Option<Fault>, test: impl FnOnce() -> T) -> Option<T> {
    static RUNNING: Mutex<()> = Mutex::new(());
    let _running = RUNNING.lock().unwrap_or_else(PoisonError::into_inner);
    Fault::seed(fault);
    catch_unwind(AssertUnwindSafe(test)).ok()
}

const KEY: &[u8] = b"k";

/// The last step of each scenario triggers the fault.
const SCENARIOS: [(Fault, &[Request<'static>], &str); 2] = [
    (
        Fault::KeepsTheOldLease,
        &[acquire(1), acquire(2), Request::Release { token: 1, key: KEY }],
        "each lease timer belongs to a current grant",
    ),
    (
        Fault::VerifyLeavesTheWaiter,
        &[acquire(1), acquire(2), Request::Verify { owner: 2, key: KEY }],
        "no waiter has a tombstone",
    ),
];

const fn acquire(owner: u64) -> Request<'static> {
    Request::Acquire { wait_secs: 9, lease_secs: 9, owner, key: KEY, received: SECOND, keeps_place: false }
}

/// Returns the result of the check after each step.
fn checked(steps: &[Request<'static>]) -> Vec<Result<(), &'static str>> {
    let mut engine = Engine::new(Config::default());
    let step = |&request: &Request<'static>| {
        engine.handle(SECOND, Input::Request(ConnId(1), request));
        let checked = engine.check();
        while let Some(batch) = engine.seal() {
            engine.handle(SECOND, Input::Committed(batch.seq()));
        }
        checked
    };
    steps.iter().map(step).collect()
}

#[test]
fn fault_is_reported_at_the_step_that_triggers_it() {
    for (fault, steps, invariant) in SCENARIOS {
        let checked = |fault| with_fault(fault, || checked(steps)).unwrap();
        assert_eq!(checked(Some(fault)), [Ok(()), Ok(()), Err(invariant)], "{fault:?}");
        assert_eq!(checked(None), [Ok(()); 3], "without {fault:?}");
    }
}

/// The faults of shares, long waits, elections, deferrals and failover, each with a scenario that detects it.
const INTERLEAVINGS: [(Fault, fn()); 19] = [
    (Fault::RestoreShortensDeferrals, deferral::long_deferral_survives_failovers_and_a_late_reboot::<Engine>),
    (Fault::LimitChangeIsNotLogged, failover::changed_limit_survives_a_failover::<Engine>),
    (
        Fault::RestoresUnclaimedAsDelivered,
        failover::dead_waiter_delays_a_new_leader_by_the_grace_period::<Engine>,
    ),
    (Fault::VerifyKeepsReservation, failover::grant_in_use_is_not_revoked_by_a_new_leader::<Engine>),
    (Fault::ReadersBarge, shares::reader_queues_behind_a_waiting_writer::<Engine>),
    (Fault::IgnoresHolderLimits, shares::smallest_limit_applies::<Engine>),
    (Fault::NoAdmissionOnLeave, shares::departing_writer_unblocks_readers::<Engine>),
    (Fault::NoAdmissionOnRestore, shares::restored_readers_that_fit_are_admitted::<Engine>),
    (Fault::AdmitsWhileClosing, shares::closing_connection_gets_no_share::<Engine>),
    (Fault::RestoreDropsShares, shares::failover_during_admission_keeps_shares_and_order::<Engine>),
    (Fault::VacantGrantMatches, shares::release_needs_a_token_of_the_key::<Engine>),
    (Fault::IgnoresShareKey, shares::release_needs_a_token_of_the_key::<Engine>),
    (Fault::RenewsBySlot, shares::late_renewal_leaves_the_next_holder_of_the_slot_alone::<Engine>),
    (Fault::GenerationFollowsOldest, shares::generation_outlives_its_first_share::<Engine>),
    (Fault::AttachAddsShare, shares::late_attach_keeps_slot_and_lease::<Engine>),
    (Fault::ExtendCreatesPlace, long_waits::extension_after_a_grant_or_timeout_finds_nothing::<Engine>),
    (Fault::RestoresOldDeadline, long_waits::new_leader_restarts_only_extendable_waits::<Engine>),
    (Fault::ValueSurvivesHandOff, election::value_ends_with_its_token::<Engine>),
    (Fault::ObservesWithoutCommit, election::observation_waits_for_a_commit::<Engine>),
];

/// The faults of rights and quotas, which the model does not have.
const TENANTS: [(Fault, fn()); 3] = [
    (Fault::DeniedVerifyBuries, tenants::denied_request_has_no_effect_and_reveals_nothing),
    (Fault::RestoreForgetsUsage, tenants::full_quota_survives_a_failover),
    (Fault::QuotaLeaks, tenants::expiry_and_a_lost_batch_return_the_quota),
];

#[test]
fn each_fault_fails_its_scenario() {
    for (fault, scenario) in INTERLEAVINGS.into_iter().chain(TENANTS) {
        assert!(with_fault(None, scenario).is_some(), "the scenario fails without {fault:?}");
        assert!(with_fault(Some(fault), scenario).is_none(), "the scenario passes with {fault:?}");
    }
}

#[test]
#[ignore = "slow: runs up to 2,000 random schedules"]
fn random_schedules_detect_each_fault() {
    let mut undetected = INTERLEAVINGS.map(|(fault, _)| fault).to_vec();
    let (schedules, mut runner) = (schedule::with_limits().boxed(), TestRunner::deterministic());
    for _ in 0..2_000 {
        let schedule = schedules.new_tree(&mut runner).unwrap().current();
        let passes = |fault| with_fault(fault, || Lockstep::new(&schedule).run()) == Some(Ok(()));
        let before = undetected.len();
        undetected.retain(|&fault| passes(Some(fault)));
        assert!(undetected.len() == before || passes(None), "a schedule fails without a fault");
        if undetected.is_empty() {
            return;
        }
    }
    panic!("undetected: {undetected:?}");
}
