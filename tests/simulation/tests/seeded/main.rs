//! Injects bugs, one at a time, and checks that each is detected.

#![cfg(all(target_os = "linux", target_env = "gnu"))]
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, clippy::print_stdout)]
#![allow(clippy::wildcard_enum_match_arm, reason = "the default is to require detection by random faults")]

mod extended;
mod stepped_server;

use std::path::Path;

use ticketing_cluster::fault::Fault as ClusterFault;
use ticketing_engine::fault::Fault;
use ticketing_history::{Rule, Violation};
use ticketing_simulation::{Bug, Checkers, Mix, Mutant, Script, Setup, Simulator};

use stepped_server::SteppedServer;

/// A bug must be detected within this many runs.
const RUNS: u64 = 60;

/// The script that exposes a bug which random faults would take long to trigger.
const fn script(bug: Bug) -> Option<Script> {
    use Bug::{Cluster, Engine};
    Some(match bug {
        Bug::Mutant(Mutant::HoldIgnoresLossSignal | Mutant::HoldSkipsCleanup) => Script::LostResponses,
        Bug::Mutant(Mutant::RebasesOnSend) => Script::CrossingExtension,
        Bug::Mutant(Mutant::VerifyCountsFromExtend) => Script::StaleExtension,
        Bug::Mutant(Mutant::ForgetsUndelivered) | Engine(Fault::RevokesBeforeRemovingWaiters) => {
            Script::UnsentGrant
        }
        Engine(
            Fault::VerifyLeavesNoTombstone
            | Fault::ClaimsShortenLeases
            | Fault::RevokesClaimsInUse
            | Fault::RenewsBySlot,
        ) => Script::FailingProxies,
        Engine(Fault::UnknownIsApplied | Fault::UnknownIsRefused) => Script::IsolatedLeader,
        Engine(Fault::AdmitsWhileClosing) => Script::ClosingConnection,
        Engine(Fault::NewLeaderRestartsWaits) => Script::Maintenance,
        Engine(Fault::RestoresOldDeadline) => Script::LongWait,
        Engine(Fault::RestoreShortensDeferrals) => Script::LongMinimum,
        Engine(Fault::RestoresOnlyNewestDeferrals) => Script::MinimumAmongGrants,
        Engine(Fault::AdoptsDeferredGrants) => Script::DeferredAdoption,
        Engine(Fault::LimitChangeIsNotLogged) => Script::LoweredLimit,
        Engine(Fault::RestoresUnclaimedAsDelivered) => Script::DeadWaiter,
        Engine(Fault::VerifyKeepsReservation | Fault::RevokesVerifiedGrants) => Script::VerifiedGrant,
        Cluster(ClusterFault::SendsLateGrants) => Script::QuorumOutage,
        Cluster(ClusterFault::KeepsFailedTransferTarget) => Script::TransferTargetCrash,
        Cluster(ClusterFault::TransfersWithoutProbe) => Script::StalledFollower,
        Cluster(ClusterFault::ReadsUptimeBeforeRecovery) => Script::SlowStart,
        Cluster(ClusterFault::AbortsAfterJointEntry) => Script::CommittedJoint,
        Cluster(ClusterFault::KeepsDepartedAdmissions) => Script::AbortedResize,
        Cluster(ClusterFault::ReusesReplacementPlan) => Script::Replacement,
        Cluster(ClusterFault::ResolvesOnEveryDial) => Script::SlowDns,
        Cluster(ClusterFault::RetainsLogForSlowFollower) => Script::SlowLink,
        Cluster(ClusterFault::IdentifiesMembersByAddress) => Script::SwappedAddresses,
        Cluster(ClusterFault::FixesElectionTimeout) => Script::SlowFailover,
        Cluster(ClusterFault::ReportedVoteCountsAsContact) => Script::MissedElection,
        Cluster(ClusterFault::BusyLeaderSkipsHeartbeats) => Script::BusySuccessor,
        Cluster(ClusterFault::SwitchesToUnreadyVoters) => Script::UnreadyLearner,
        Cluster(ClusterFault::HeartbeatsCountAsProgress) => Script::NarrowLeader,
        Cluster(ClusterFault::IgnoresPartialAppends) => Script::SlowQuorum,
        Cluster(ClusterFault::CampaignsAfterYielding) => Script::FailedSuccession,
        Cluster(ClusterFault::HeartbeatsWithoutQuorum) => Script::OneReachableFollower,
        Cluster(ClusterFault::SuspendsReplication) => Script::LaggingNeighbour,
        Cluster(ClusterFault::IsolatedLeaderNamesItself) => Script::IsolatedBehindBalancer,
        Cluster(ClusterFault::IgnoresSourceAddress) => Script::MovedFollower,
        Cluster(ClusterFault::ElectionCountsAsLoss) => Script::SlowTransfer,
        Cluster(ClusterFault::OneFollowerCountsAsProgress) => Script::NarrowMajority,
        Cluster(ClusterFault::LongRestoreCountsAsHung) => Script::LongRestore,
        Cluster(ClusterFault::ConfirmsWithoutProbes) => Script::IsolatedTryLock,
        // Neither script loses power.
        Cluster(
            ClusterFault::AcknowledgesBeforeSync | ClusterFault::VotesBeforeSync | ClusterFault::SkipsWalSync,
        ) => Script::StalledFollower,
        Cluster(ClusterFault::SkipsSnapshotSync) => Script::FullDisk,
        _ => return None,
    })
}

/// The workload that a bug needs, and the rule that must report it. The others need only the basic workload.
const fn feature(bug: Bug) -> Option<(Mix, &'static str)> {
    Some(match bug {
        Bug::Mutant(Mutant::HoldIgnoresLoss | Mutant::HoldIgnoresLossSignal) => (Mix::Blocks, "Hold"),
        Bug::Mutant(Mutant::HoldSkipsCleanup) => (Mix::Blocks, "Cleanup"),
        Bug::Mutant(Mutant::CancelledHoldLeaks) => (Mix::Blocks, "Healthy holder"),
        Bug::Mutant(Mutant::ReleasesBeforeMinHold) => (Mix::Blocks, "Minimum hold"),
        Bug::Mutant(Mutant::IgnoresMaxHold) => (Mix::Blocks, "Maximum hold"),
        Bug::Mutant(Mutant::QuotaBlocksRenewals | Mutant::QuotaBlocksReleases) => {
            (Mix::Tenants, "Healthy holder")
        }
        Bug::Engine(Fault::RestoreForgetsUsage | Fault::QuotaLeaks) => (Mix::Tenants, "Quota"),
        Bug::Engine(
            Fault::RestoreShortensDeferrals
            | Fault::RestoresOnlyNewestDeferrals
            | Fault::AdoptsDeferredGrants,
        ) => (Mix::Basic, "Minimum hold"),
        Bug::Cluster(ClusterFault::ConfirmsWithoutProbes) => (Mix::Basic, "Hold"),
        Bug::Engine(Fault::SnapshotsDropHoldTimes) => (Mix::Basic, "Snapshot"),
        Bug::Cluster(ClusterFault::RetainsLogForSlowFollower) => (Mix::Basic, "Memory"),
        Bug::Cluster(
            ClusterFault::AcknowledgesBeforeSync
            | ClusterFault::VotesBeforeSync
            | ClusterFault::SkipsWalSync
            | ClusterFault::SkipsSnapshotSync,
        ) => (Mix::Basic, "Durability"),
        _ => return None,
    })
}

/// The run that exposes a bug, without the bug.
fn setup(bug: Bug) -> Setup {
    Setup {
        script: script(bug),
        mix: Some(feature(bug).map_or(Mix::Basic, |(mix, _)| mix)),
        ..Setup::default()
    }
}

/// The rule that the history checker must report on its own.
const fn history_rule(fault: Fault) -> Option<Rule> {
    Some(match fault {
        Fault::ReleasesUnderAnyToken | Fault::ConfirmsEveryRelease => Rule::PhantomRelease,
        Fault::SkipsTokens => Rule::TokenGap,
        Fault::ReportsDoubleLease => Rule::Overclaim,
        Fault::ServesLifo => Rule::Fifo,
        Fault::WaitsTimeOutEarly => Rule::EarlyTimeout,
        Fault::AnswersBeforeTheCommit
        | Fault::UnknownIsApplied
        | Fault::HalvesLeases
        | Fault::KeepsTheOldLease
        | Fault::ExpiresRestoredLeases
        | Fault::HandOffKeepsTheAge
        | Fault::SnapshotsAgeLeases => Rule::Exclusion,
        _ => return None,
    })
}

type Scenario = fn() -> Vec<Violation>;

/// A scenario on a single engine in which the history checker must report the rule.
const fn scenario(fault: Fault) -> Option<(Scenario, Rule)> {
    Some(match fault {
        Fault::UnknownIsRefused => (a_lost_leader, Rule::TokenGap),
        Fault::VerifyLeavesTheWaiter => (a_verified_waiter, Rule::TokenGap),
        Fault::VerifyLeavesNoTombstone => (a_late_acquire, Rule::TokenGap),
        Fault::RevokesVerifiedGrants => (a_verified_grant, Rule::LostLock),
        Fault::RevokesWithoutTokenCheck => (a_late_compensation, Rule::LostLock),
        Fault::ReadersBarge => (extended::a_reader_behind_a_writer, Rule::Fifo),
        Fault::IgnoresHolderLimits => (extended::a_high_limit_after_low_ones, Rule::Exclusion),
        Fault::NoAdmissionOnLeave => (extended::a_writer_that_times_out, Rule::Stuck),
        Fault::NoAdmissionOnRestore => (extended::a_failover_that_drops_a_writer, Rule::Stuck),
        Fault::RestoreDropsShares => (extended::a_failover_with_shares, Rule::Exclusion),
        Fault::VacantGrantMatches | Fault::IgnoresShareKey => {
            (extended::releases_of_foreign_tokens, Rule::PhantomRelease)
        }
        Fault::RenewsBySlot => (extended::a_renewal_after_the_slot_is_reused, Rule::LateExpiry),
        Fault::GenerationFollowsOldest => (extended::the_first_reader_leaves, Rule::Generation),
        Fault::AttachAddsShare => (extended::an_attach_to_a_share, Rule::Stuck),
        Fault::ExtendCreatesPlace => (extended::an_extension_that_crosses_a_timeout, Rule::TokenGap),
        Fault::RestoresOldDeadline => (extended::a_failover_during_a_long_wait, Rule::GroundlessBusy),
        Fault::ValueSurvivesHandOff => (extended::a_hand_off_from_a_leader, Rule::Observation),
        Fault::ObservesWithoutCommit => (extended::an_observer_at_a_deposed_leader, Rule::Observation),
        _ => return None,
    })
}

/// Returns the first seed whose run violates `rule`, or any rule.
fn detect(bug: Bug, checkers: Checkers, rule: Option<&str>) -> Option<u64> {
    (1..=RUNS).find(|&seed| {
        let outcome = simulator().run(seed, Setup { bug: Some(bug), checkers, ..setup(bug) });
        let found = outcome.violations.iter().find(|(name, _)| rule.is_none_or(|rule| rule == name));
        found.inspect(|(name, _)| println!("{bug}: seed {seed}, {checkers:?}, {name}")).is_some()
    })
}

fn simulator() -> Simulator<'static> {
    Simulator(Path::new(env!("CARGO_BIN_EXE_ticketing-simulation")))
}

/// Requires that every bug was detected, in a run that passes without it.
fn assert_detected(results: impl Iterator<Item = (Bug, Option<u64>)>) {
    let (mut escaped, mut checked) = (Vec::new(), Vec::new());
    for (bug, seed) in results {
        match seed {
            None => escaped.push(bug),
            Some(seed) if checked.contains(&(seed, script(bug), setup(bug).mix)) => {}
            Some(seed) => {
                let outcome = simulator().run(seed, setup(bug));
                assert_eq!(outcome.violations, [], "seed {seed}, without {bug}");
                checked.push((seed, script(bug), setup(bug).mix));
            }
        }
    }
    assert_eq!(escaped, []);
}

#[test]
fn the_simulation_detects_every_bug() {
    assert_detected(Bug::all().filter_map(|bug| match bug {
        // It needs an unreplicated waiter ahead of a replicated one, as in its scenario. The production client
        // cannot cause that.
        Bug::Engine(Fault::NoAdmissionOnRestore) => None,
        // The production client verifies only its own acquires. The engine's own scenarios detect it.
        Bug::Engine(Fault::DeniedVerifyBuries) => None,
        // It has no observable effect.
        Bug::Engine(Fault::CountsQueueEntriesTwice) => {
            Some((bug, detect(bug, Checkers::All, Some("Invariant"))))
        }
        _ => Some((bug, detect(bug, Checkers::Ledger, feature(bug).map(|(_, rule)| rule)))),
    }));
}

#[test]
fn the_history_checker_detects_the_common_bugs() {
    assert_detected(Fault::ALL.iter().filter_map(|&fault| {
        let (bug, rule) = (Bug::Engine(fault), format!("{:?}", history_rule(fault)?));
        Some((bug, detect(bug, Checkers::History, Some(&rule))))
    }));
}

#[test]
fn the_history_checker_detects_the_rare_bugs_in_their_scenarios() {
    for &fault in Fault::ALL {
        let Some((scenario, rule)) = scenario(fault) else { continue };
        assert_eq!(scenario(), [], "without {fault:?}");
        Fault::seed(Some(fault));
        assert!(scenario().iter().any(|violation| violation.rule == rule), "{fault:?}");
        Fault::seed(None);
    }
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
