//! Deterministic simulation of whole clusters under faults, in virtual time.
//!
//! A run has one thread, one event queue and one random number generator. It depends only on its
//! seed, so the command at the end of a [`Failure`] reproduces it.
//!
//! ```
//! use ticketing_simulation::run;
//!
//! let outcome = run(1, None);
//! assert_eq!(outcome.broken, None);
//! assert_eq!(run(1, None), outcome);
//! ```
//!
//! # Production and simulated code
//!
//! | Part | Production code | Simulated |
//! |---|---|---|
//! | server | driver, decider, engine and sessions | sockets, TLS |
//! | client | the whole client: connections, leader tracking, retries, compensation | sockets, TLS, callers |
//! | applied state | `Replica`, `Table`, encoded records and snapshots | when snapshots are taken, sent and installed |
//! | log | | a small Raft with truncation, snapshots and voter replacement; elections and membership changes need no messages |
//! | upgrade | choosing which records may be written | polling between nodes, and an operator who upgrades them, may roll back, and finishes the upgrade |
//! | time | leases and waits on each process's own clock, tokio's timers | clocks with arbitrary offsets and the maximum allowed drift |
//!
//! Time stands still while any task is ready, and then jumps to the next timer. The seed chooses
//! which ready task runs next.
//!
//! # Cluster-hours
//!
//! A cluster-hour is one hour of virtual time for a cluster of 3 or 5 nodes with 2 to 6 clients. A
//! run has 20 to 100 minutes of faults, followed by 20 to 25 quiet minutes in which everything must
//! settle. Averaged over 150 hours, an hour has 1,330 acquires (540 granted and used, 490 timed
//! out, 41 busy, 40 indeterminate), 2,480 log entries, 236 hand-offs, 138 expired leases, 47
//! concurrent shares, 27 declared values, 164 faults of 18 kinds, 90 epochs, 9 voter replacements
//! and 8 snapshots.
//!
//! An hour takes half a CPU-second in a debug build. `cargo xtask test --all` simulates 1,000 hours
//! on all cores.
//!
//! # Extended runs
//!
//! Every third seed is an [extended](is_extended) run at feature level 4. Its callers also use shares,
//! long waits and limit changes, campaign in an election, and observe it. It starts with a script that
//! forces an interleaving which random faults rarely produce.
//!
//! # Checkers
//!
//! The [ledger](Broken) observes all processes in true time, and keeps its own records of the log,
//! the responses and the queues. At the end of a run, the checker of `ticketing-history` examines
//! only what the clients observed. The internal invariants of every engine and applied table are
//! checked after each batch and each entry, which identifies the step that violates them.
//!
//! The checkers themselves are tested with injected bugs: [`Mutant`]s around the engine, and bugs
//! inside it with the feature `seeded-faults` (`tests/seeded`).

mod checks;
mod client;
mod cluster;
mod context;
mod events;
mod executor;
mod faults;
mod lease_mutants;
mod ledger;
mod mutant;
mod network;
mod plan;
mod random;
mod record;
mod release;
mod repair;
mod run;
mod scripts;
mod server;
mod socket;
mod time;
mod trace;
mod upgrade;
mod wire;
mod world;

pub use ledger::{Broken, Count};
pub use mutant::Mutant;
pub use plan::is_extended;
pub use run::{Campaign, Failure, campaign, replay, run};
#[cfg(feature = "seeded-faults")]
pub use run::{as_clients_see_it, run_with_checks};
pub use world::Outcome;
