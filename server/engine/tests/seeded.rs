//! Injects faults into the engine and expects `Engine::check` to report each at the step that triggers it.

use ticketing_engine::fault::Fault;
use ticketing_engine::{Config, ConnId, Engine, Input, Request, SECOND};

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
        Fault::seed(Some(fault));
        assert_eq!(checked(steps), [Ok(()), Ok(()), Err(invariant)], "{fault:?}");
        Fault::seed(None);
        assert_eq!(checked(steps), [Ok(()); 3], "without {fault:?}");
    }
}
