//! Simulated clusters: years of them in an hour, under faults, and each of them again
//! from its seed.
//!
//! A run is one thread, one queue of events in virtual time and one source of chance.
//! What happens in it depends on its seed alone, so a failure is its seed: the command
//! that a [`Failure`] ends with makes it happen again.
//!
//! ```
//! use ticketing_simulation::run;
//!
//! let outcome = run(1, None);
//! assert_eq!(outcome.broken, None);
//! assert_eq!(run(1, None), outcome);
//! ```
//!
//! # What is real
//!
//! | part | real | simulated |
//! |---|---|---|
//! | server | driver, decider and engine; sessions, from the handshake to the end of a connection | sockets, TLS |
//! | client | the whole broker: connections, who leads, what is tried again, compensations | sockets, TLS, its callers |
//! | applied state | `Replica`, `Table`, records, snapshots as bytes | when they are taken, sent and installed |
//! | log | | a small Raft, with writes on a term, tails that are dropped, snapshots and replaced voters: elections take no messages, and who is a member is known to all at once |
//! | upgrade | what may be written to the log, from what each node can read | how nodes ask each other, and an operator who goes from one to the next, perhaps back, and ends it |
//! | time | leases and waits on the clock of whoever counts them, timers of tokio | clocks that start anywhere and drift as far as the contract allows |
//!
//! Time stands still while any task has something to do, and then jumps to the next timer. Of the
//! tasks that can go on, the seed draws the next one.
//!
//! # What an hour is
//!
//! A cluster-hour is an hour of virtual time of one cluster of 3 or 5 nodes and 2 to 6
//! clients. A run is one to two of them: 20 to 100 minutes of faults, and then 20 quiet
//! ones in which everything must come to an end. In the mean of a thousand hours, an
//! hour has 1,860 acquires (540 are granted to somebody who takes them, 590 time out,
//! 440 are refused, 60 are indeterminate), 2,470 entries of the log, 310 hand-offs, 140
//! leases that run out, 240 faults of 18 kinds, 96 epochs that begin, 11 voters that are
//! replaced and 9 snapshots.
//!
//! An hour takes half a second of a processor in an everyday build, with its assertions;
//! `cargo xtask test --all` runs a thousand, on all processors.
//!
//! # Who judges
//!
//! The [ledger](Broken) sees all processes at once, in true time, and keeps its own
//! books of the log, of what clients were told and of who waits; and at the end of each
//! run the checker of `ticketing-history` gets what the clients saw, and no more. What
//! each engine and each applied table relies on in its own state is checked after every
//! turn and every entry, so that the step is named that breaks it.
//!
//! That the judges see something is shown by [`Mutant`]s, faults that a run can be given,
//! and, with the feature `seeded-faults`, by faults in the engine itself (`tests/seeded`).

mod checks;
mod client;
mod cluster;
mod context;
mod events;
mod executor;
mod faults;
mod ledger;
mod mutant;
mod network;
mod plan;
mod random;
mod record;
mod release;
mod repair;
mod run;
mod server;
mod socket;
mod time;
mod trace;
mod upgrade;
mod wire;
mod world;

pub use ledger::{Broken, Count};
pub use mutant::Mutant;
pub use run::{Campaign, Failure, campaign, replay, run};
#[cfg(feature = "seeded-faults")]
pub use run::{as_clients_see_it, run_with_checks};
pub use world::Outcome;
