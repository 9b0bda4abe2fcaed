//! Mistakes that are put into the engine itself, one after the other: each is seen by a
//! judge who knows nothing but what clients saw.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, clippy::print_stdout)]

mod stepped_server;

use std::time::Duration;

use ticketing_engine::fault::Fault;
use ticketing_history::{Rule, Violation};
use ticketing_simulation::{Broken, as_clients_see_it, campaign, run, run_with_checks};

use stepped_server::SteppedServer;

/// Within so many runs of the simulation a mistake is seen.
const RUNS: u64 = 60;

/// In so much time the simulation's own ledger sees a mistake that seldom shows.
const LEDGER_TIME: Duration = Duration::from_secs(400 * 3600);
const THREADS: usize = 2;

/// In so many runs it is seen when the check of the engine names one.
const CHECKED_RUNS: u64 = 10;

/// What brings a mistake to light, and what it breaks, whatever else it breaks with it.
enum Way {
    /// Chance, in clusters with faults of every other kind.
    Simulation(Rule),
    /// Something that happens seldom, and that chance would take long to show to clients.
    Story(fn() -> Vec<Violation>, Rule),
    /// The same, so seldom that the ledger would take more than a thousand hours, too.
    RareStory(fn() -> Vec<Violation>, Rule),
    /// Clients may well be told what they are. Only the simulation's own ledger knows better.
    Ledger,
    /// Nothing comes of it that anybody could see. The engine's own check names it at the step that breaks
    /// this invariant.
    Check(&'static str),
}

const fn expected(fault: Fault) -> Way {
    use Way::{Check, Ledger, RareStory, Simulation, Story};
    match fault {
        Fault::ReleasesUnderAnyToken | Fault::ConfirmsEveryRelease => Simulation(Rule::PhantomRelease),
        Fault::SkipsTokens => Simulation(Rule::TokenGap),
        Fault::TellsTwiceTheLease => Simulation(Rule::Overclaim),
        Fault::ServesTheLastFirst => Simulation(Rule::Fifo),
        Fault::WaitsRunOutEarly => Simulation(Rule::EarlyTimeout),
        Fault::AnswersBeforeTheCommit | Fault::UnknownIsApplied => Simulation(Rule::UniqueToken),
        Fault::HalvesLeases
        | Fault::KeepsTheOldLease
        | Fault::EndsLeasesThatItFinds
        | Fault::HandOffKeepsTheAge
        | Fault::SnapshotsAgeLeases => Simulation(Rule::Exclusion),
        Fault::UnknownIsRefused => Story(a_lost_leader, Rule::TokenGap),
        Fault::VerifyLeavesTheWaiter => Story(a_verified_waiter, Rule::TokenGap),
        Fault::VerifyLeavesNoTombstone => Story(a_late_acquire, Rule::TokenGap),
        Fault::ForgetsWhatItVerified => RareStory(a_verified_grant, Rule::LostLock),
        Fault::GivesBackWhateverIsHeld => Story(a_late_give_back, Rule::LostLock),
        Fault::PlacesEndWithTheirConnection
        | Fault::NobodyIsTooLate
        | Fault::GivesBackBeforeTheWaitersLeave
        | Fault::ClaimsTellTheOldToken
        | Fault::ClaimsShortenLeases
        | Fault::GivesBackClaimsInUse
        | Fault::AttachMakesAPlace
        | Fault::NewLeadersForgetPlaces
        | Fault::NewLeadersTurnQueuesRound
        | Fault::PlacesNeverLeave
        | Fault::RefusesWhoHasAPlace
        | Fault::RefusedGrantsForgetThePlace
        | Fault::WaitsBeginAnew
        | Fault::RenewalsShortenLeases
        | Fault::RenewalsAreToldAtOnce => Ledger,
        Fault::CountsPlacesTwice => Check("the places in the log are counted"),
    }
}

#[test]
fn every_fault_of_the_engine_is_caught() {
    let mut escaped = Vec::new();
    let mut runs = 0;
    for &fault in Fault::ALL {
        Fault::seed(Some(fault));
        let the = |rule, broken: Vec<Violation>| {
            let seen = broken.into_iter().find(|violation| violation.rule == rule)?;
            Some(format!("{rule:?}, {}", seen.seen))
        };
        let by_chance = || {
            let failure = campaign(1, THREADS, LEDGER_TIME, Duration::MAX, None).failure?;
            Fault::seed(None);
            assert_eq!(run(failure.seed, None).broken, None, "seed {}, without {fault:?}", failure.seed);
            Fault::seed(Some(fault));
            let broken = failure.outcome.broken?;
            Some(format!("{}, {}", broken.rule, broken.text))
        };
        let caught = match expected(fault) {
            // Chance brings it about as well, and the ledger sees what clients do not.
            Way::Story(story, rule) => by_chance().and_then(|_| the(rule, story())),
            Way::RareStory(story, rule) => the(rule, story()),
            Way::Simulation(rule) => (1..=RUNS).find_map(|seed| {
                let seen = the(rule, as_clients_see_it(seed))?;
                // The ledger knows more.
                assert!(run(seed, None).broken.is_some(), "{fault:?}, seed {seed}: the ledger is silent");
                runs = runs.max(seed);
                Some(seen)
            }),
            Way::Ledger => by_chance(),
            Way::Check(invariant) => named_at_once(invariant),
        };
        match caught {
            Some(seen) => println!("{fault:?}: {seen}"),
            None => escaped.push(fault),
        }
    }
    Fault::seed(None);
    assert_eq!(escaped, []);
    for &fault in Fault::ALL {
        if let Way::Story(story, _) | Way::RareStory(story, _) = expected(fault) {
            assert_eq!(story(), [], "{fault:?} is not there");
        }
    }
    for seed in 1..=runs {
        assert_eq!(as_clients_see_it(seed), [], "run {seed}, without any fault");
    }
}

/// What the check says in some runs, if it says that in each that breaks, and before even the log has a
/// place.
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

/// Its grant is in the log, which the leader that made it does not know.
fn a_lost_leader() -> Vec<Violation> {
    let mut server = SteppedServer::new();
    server.acquire(1, "before", (0, 60));
    server.loses_its_leader(2, "k", (0, 60));
    server.acquire(1, "after", (0, 60));
    server.judge()
}

/// Its client has lost the connection, the server has not; it is told "never".
fn a_verified_waiter() -> Vec<Violation> {
    let mut server = SteppedServer::new();
    let holds = server.acquire(1, "k", (0, 60));
    let waits = server.acquire(2, "k", (60, 60));
    server.loses(waits);
    server.verify(3, waits);
    server.acquire(3, "before", (0, 60));
    server.release(1, holds);
    server.acquire(3, "after", (0, 60));
    server.judge()
}

/// It was on its way for longer than its client waited, and the client was told "never".
fn a_late_acquire() -> Vec<Violation> {
    let mut server = SteppedServer::new();
    let late = server.sets_out("k", (10, 60));
    server.loses(late);
    server.verify(3, late);
    server.acquire(3, "before", (0, 60));
    server.arrives(2, late);
    server.acquire(3, "after", (0, 60));
    server.judge()
}

/// Its answer never left the server, but a verify has told its client.
fn a_verified_grant() -> Vec<Violation> {
    let mut server = SteppedServer::new();
    let lost = server.sets_out("k", (0, 60));
    server.loses(lost);
    server.arrives(2, lost);
    server.verify(3, lost);
    server.undelivered(lost);
    server.release(3, lost);
    server.judge()
}

/// That its answer never left the server is found when its lease is over.
fn a_late_give_back() -> Vec<Violation> {
    let mut server = SteppedServer::new();
    let lost = server.sets_out("k", (0, 5));
    server.loses(lost);
    server.arrives(2, lost);
    server.passes(6);
    let next = server.acquire(3, "k", (0, 60));
    server.undelivered(lost);
    server.release(3, next);
    server.judge()
}
