//! Tests the engine against an executable model, a black-box checker of the lock guarantees, and
//! scripted scenarios. Also covers the replicated table and behaviour at scale.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, clippy::wildcard_enum_match_arm)]

mod adoption;
mod agreement;
mod backlog;
mod blocker;
mod busy;
mod chains;
mod checker;
mod cluster;
mod epoch;
mod finished;
mod fixture;
mod lockstep;
mod matrix;
mod model;
mod model_table;
mod scale;
mod scenarios;
mod schedule;
mod state_machine;
mod table;
mod try_lock;

/// Turns functions that the `seeded` test also runs into tests.
macro_rules! scenarios {
    ($($name:ident),* $(,)?) => {
        mod scenario {
            $(#[test] fn $name() { super::$name(); })*
        }
    };
}

mod tenants;
