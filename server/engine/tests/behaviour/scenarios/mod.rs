//! Scripted edge cases: simultaneous events, lost connections, limits and token exhaustion. Each
//! scenario runs against both the engine and the model.

use ticketing_engine::SECOND;

use crate::fixture::{Fixture, K, LEASE_SECS, OTHER, THIRD, high_limits};
use crate::state_machine::StateMachine;

macro_rules! scenarios {
    ($($name:ident),* $(,)?) => {
        mod engine {
            $(#[test] fn $name() { super::$name::<ticketing_engine::Engine>(); })*
        }
        mod model {
            $(#[test] fn $name() { super::$name::<crate::model::Model>(); })*
        }
    };
}

mod deferral;
mod election;
mod epoch;
mod failover;
mod hold_time;
mod limits;
mod long_waits;
mod lost;
mod queue;
mod reattach;
mod renewal;
mod shares;
mod takeover;
mod time;

const LEASE: u64 = LEASE_SECS as u64 * SECOND;

fn one_holds_and_three_wait<M: StateMachine>() -> Fixture<M> {
    let mut fixture = Fixture::<M>::new(&high_limits());
    fixture.acquire(1, K, 1, 0);
    for id in 2..=4 {
        fixture.acquire(id, K, id, 30);
    }
    assert_eq!(fixture.settle(), "c1: granted k to 1 under 1 for 10000 ms");
    fixture
}
