#![doc = include_str!("../README.md")]
#![cfg(all(target_os = "linux", target_env = "gnu"))]

mod address;
mod availability;
mod bug;
mod campaign;
mod client;
mod command;
mod context;
mod lease_mutants;
mod ledger;
mod limits;
mod machine;
mod mix;
mod mutant;
mod operator;
mod plan;
mod random;
mod record;
mod run;
mod server;
mod tenants;
mod time;
mod trace;
mod wire;
mod world;

pub use bug::Bug;
pub use campaign::{Campaign, Failure, Simulator};
pub use command::main;
pub use ledger::Count;
pub use mix::Mix;
pub use mutant::Mutant;
pub use plan::Checkers;
pub use run::{Outcome, Setup};
pub use world::scripts::Script;
