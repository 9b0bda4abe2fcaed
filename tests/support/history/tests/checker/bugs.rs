//! The checker detects each injected bug from what clients observe.

use ticketing_history::{Rule, check};

use crate::service::Bug;
use crate::world::Setting;

const HISTORIES: u64 = 400;

/// For each bug, a minimum number of histories must violate one of the listed rules.
#[test]
fn every_bug_causes_a_visible_violation() {
    for (bug, rules, at_least) in [
        (Bug::ExpiresEarly, &[Rule::Exclusion, Rule::LostLock][..], 100),
        (Bug::NeverExpires, &[Rule::LateExpiry, Rule::Stuck], 50),
        (Bug::GrantsWhatIsHeld, &[Rule::Exclusion], 100),
        (Bug::ServesTheLastFirst, &[Rule::Fifo], 50),
        (Bug::LetsImmediateTriesBarge, &[Rule::Fifo], 50),
        (Bug::TakesAnyToken, &[Rule::PhantomRelease], 100),
        (Bug::TakesAnyToken, &[Rule::Exclusion, Rule::LostLock], 50),
        (Bug::ReleasesTwice, &[Rule::DoubleRelease], 50),
        (Bug::ForgetsOnFailover, &[Rule::Exclusion, Rule::LostLock], 5),
        (Bug::ReusesTokens, &[Rule::UniqueToken, Rule::TokenOrder], 5),
        (Bug::CountsTokensPerKey, &[Rule::TokenOrder], 100),
        (Bug::SkipsTokens, &[Rule::TokenGap], 100),
        (Bug::TimesOutEarly, &[Rule::EarlyTimeout], 50),
        (Bug::NeverTimesOut, &[Rule::LateAnswer, Rule::NoAnswer], 50),
        (Bug::LosesWakeups, &[Rule::Stuck], 50),
        (Bug::LosesLocks, &[Rule::LostLock], 100),
        (Bug::LiesToVerify, &[Rule::Verdict], 1),
        (Bug::GrantsAfterTimeout, &[Rule::TokenGap, Rule::Stuck], 50),
        (Bug::RefusesForNothing, &[Rule::GroundlessBusy], 100),
        (Bug::ClientCountsFromReceipt, &[Rule::Overclaim], 50),
    ] {
        let caught = (0..HISTORIES).filter(|&seed| {
            let setting = Setting { bug: Some(bug), fault_rate: 40, ..Setting::of(seed) };
            let violations = check(&setting.run(), &setting.rules());
            violations.iter().any(|violation| rules.contains(&violation.rule))
        });
        let caught = caught.count();
        assert!(caught >= at_least, "{bug:?}: {rules:?} found in {caught} of {HISTORIES} histories only");
    }
}
