//! Injects bugs into real clusters, one at a time. The history checker must detect each of them
//! from the client's history alone.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, clippy::print_stdout)]

mod client;
#[expect(dead_code, reason = "other tests use more of it")]
#[path = "../cluster/harness.rs"]
mod harness;
#[expect(dead_code, reason = "other tests use more of it")]
#[path = "../cluster/messages.rs"]
mod messages;
mod scenarios;

use std::time::Instant;

use ticketing_cluster::fault::Fault;
use ticketing_history::Rule;

use scenarios::Scenario;

/// The scenario that exposes a fault, and one rule that it must violate. `None` if the fault needs precise
/// timing, which only the simulation has.
const fn expected(fault: Fault) -> Option<(Scenario, Rule)> {
    Some(match fault {
        Fault::LosesLogTailOnRecovery => (scenarios::power_loss, Rule::Exclusion),
        Fault::AcknowledgesBeforeCommit | Fault::SkipsSomeBatches => {
            (scenarios::isolated_leader, Rule::Exclusion)
        }
        Fault::OverstatesEntryAges => (scenarios::leader_crash, Rule::Exclusion),
        Fault::EmptySnapshots => (scenarios::rejoin_by_snapshot, Rule::Exclusion),
        Fault::NewClusterReusesTokens => (scenarios::total_state_loss, Rule::TokenOrder),
        Fault::SendsLateGrants
        | Fault::KeepsFailedTransferTarget
        | Fault::TransfersWithoutProbe
        | Fault::AbortsAfterJointEntry
        | Fault::KeepsDepartedAdmissions
        | Fault::ReusesReplacementPlan
        | Fault::RetainsLogForSlowFollower
        | Fault::ResolvesOnEveryDial
        | Fault::IdentifiesMembersByAddress
        | Fault::AcknowledgesBeforeSync
        | Fault::VotesBeforeSync
        | Fault::SkipsWalSync
        | Fault::SkipsSnapshotSync
        | Fault::FixesElectionTimeout
        | Fault::ReportedVoteCountsAsContact
        | Fault::BusyLeaderSkipsHeartbeats
        | Fault::SwitchesToUnreadyVoters
        | Fault::HeartbeatsCountAsProgress
        | Fault::IgnoresPartialAppends
        | Fault::CampaignsAfterYielding
        | Fault::HeartbeatsWithoutQuorum
        | Fault::SuspendsReplication
        | Fault::IsolatedLeaderNamesItself
        | Fault::IgnoresSourceAddress
        | Fault::ElectionCountsAsLoss
        | Fault::OneFollowerCountsAsProgress
        | Fault::LongRestoreCountsAsHung
        | Fault::ConfirmsWithoutProbes
        | Fault::ReadsUptimeBeforeRecovery => return None,
    })
}

#[test]
fn every_injected_fault_is_detected() {
    for scenario in scenarios::ALL {
        assert_eq!(scenario(), [], "without any fault");
    }
    let mut escaped = Vec::new();
    for &fault in Fault::ALL {
        let Some((scenario, rule)) = expected(fault) else { continue };
        Fault::seed(Some(fault));
        let began = Instant::now();
        let broken = scenario();
        println!("{fault:?}: {:?}", broken.iter().map(|violation| violation.rule).collect::<Vec<_>>());
        match broken.iter().find(|violation| violation.rule == rule) {
            Some(violation) => println!("{}, after {:?}", violation.seen, began.elapsed()),
            None => escaped.push(fault),
        }
    }
    assert_eq!(escaped, []);
}
