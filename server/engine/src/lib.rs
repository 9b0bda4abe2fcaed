//! The Ticketing lock engine, which decides who holds each key.
//!
//! This crate is internal to Ticketing. Its API has no semver guarantee and may change in any release.
//!
//! The engine is a sans-IO state machine. It takes each [`Input`] with a timestamp, and produces a
//! [`Batch`] of [`Effect`]s to replicate and [`Answer`]s to send to clients. It has no sockets,
//! clock, threads or randomness, so the same inputs produce the same outputs on every machine, in
//! tests and in production.
//!
//! # Speculative execution
//!
//! The engine updates its state as if everything that it has proposed were already committed.
//! Requests are therefore processed without waiting for the log; only their responses wait. The
//! effects decided between two calls to [`Engine::seal`] form one batch, and every response that
//! asserts something about the lock table is held until that batch has committed. `TimedOut`,
//! `Busy` and `Place` need no commit, because "not granted" is true whatever the outcome of the
//! batch. The exception is a try-lock that only uncommitted grants block, whose caller would
//! conclude that the key has a holder.
//!
//! # Replication
//!
//! In a cluster only the leader has an active engine. Every node has a [`Table`], the replicated
//! state machine to which committed batches are applied. Batches are encoded as log [`record`]s,
//! and a node that has fallen too far behind receives a snapshot ([`Table::write`]). A new leader
//! builds its engine from its own table ([`Engine::restore`]). A follower has an engine too, which
//! has received [`Input::Retire`] and rejects requests that only a leader can serve.
//!
//! # Terms
//!
//! | Name in the API | Meaning |
//! |---|---|
//! | owner | The client-generated ID of one acquire. |
//! | place | A waiter's queue position, or its queue entry in the log. |
//! | limit | The maximum number of holders that an acquire tolerates, itself included. |
//! | share | A grant with a limit above 1. It has its own owner, token and lease. |
//! | leader of a key | An exclusive holder that has declared a value. It is unrelated to the Raft leader. |
//! | hand-off | The end of one exclusive grant and the next one of the same key, as one atomic effect. |
//! | attach | A request that resumes an acquire on a new connection. |
//! | claim | An attach by the current holder, which yields a new token and a new lease. |
//! | reservation | The log record of a grant that no client has received. |
//! | verify | A request that determines the outcome of an acquire whose response was lost. |
//! | tombstone | The record of a negative verify. It rejects that acquire if it arrives late. |
//!
//! # Source layout
//!
//! ```text
//! requests/      one handler per request; the admission rule
//! engine/        the public API; commits, expiry, disconnects and failover
//! replication/   batches that await a commit, log records, the replicated table and its snapshots
//! state/         the leader's locks, grants, queues and connections
//! collections/   containers and hashers
//! types/         inputs, answers and effects
//! ```
//!
//! A directory imports only from those below it.
//!
//! # Invariants
//!
//! [`Engine::check`] lists the invariants that hold between calls and reports the first one that is violated. Tests call it after every step.
//!
//! # Example
//!
//! ```
//! use ticketing_engine::{Answer, Config, ConnId, Engine, Input, Request};
//!
//! let mut engine = Engine::new(Config::default());
//! let acquire = Request::Acquire { wait_secs: 0, lease_secs: 10, owner: 7, key: b"seat:12", received: 0, keeps_place: false };
//! engine.handle(0, Input::Request(ConnId(1), acquire));
//!
//! // The grant is not acknowledged until its batch has committed.
//! let batch = engine.seal().expect("a grant must be replicated");
//! engine.drain(|_, _| unreachable!());
//!
//! engine.handle(0, Input::Committed(batch.seq()));
//! let mut answers = 0;
//! engine.drain(|conn, answer| {
//!     assert_eq!(conn, ConnId(1));
//!     assert_eq!(answer, Answer::Granted { token: 1, owner: 7, ends_ms: 10_000, share: None, key: b"seat:12" });
//!     answers += 1;
//! });
//! assert_eq!(answers, 1);
//! ```

/// Returns whether a test has injected this fault.
#[cfg(feature = "seeded-faults")]
macro_rules! fault {
    ($name:ident) => {
        crate::fault::Fault::$name.is_seeded()
    };
}
#[cfg(not(feature = "seeded-faults"))]
macro_rules! fault {
    ($name:ident) => {
        false
    };
}

mod collections;
mod config;
mod engine;
#[cfg(feature = "seeded-faults")]
pub mod fault;
mod invariant;
mod quotas;
mod replication;
mod requests;
mod state;
mod types;

pub use config::{Config, EngineLimits};
pub use engine::blocker::{Blocker, ContendedKey};
pub use engine::decider::Decider;
pub use engine::inspect::{HeldKey, Holding, KeyWait, Waiting};
pub use engine::{Engine, Stats};
pub use quotas::{DEFAULT_TENANT, PerResource, Quotas, Resource, TenantId, TenantUsage};
pub use replication::epoch::{BatchOutcome, Epoch};
pub use replication::pipeline::Batch;
pub use replication::record;
pub use replication::replica::{ApplyError, Progress, Replica};
pub use replication::table::{BadSnapshot, LockRef, QueueEntryRef, Table, TombstoneRef, Violation};
pub use state::busy::{BusyCount, BusyReason};
pub use state::hold_events::{HoldChange, HoldEvent, HoldEvents, HoldRecord, Recording};
pub use types::{
    Answer, ConnId, Effect, ExpiredLease, Input, Nanos, Operation, Rejection, Request, SECOND, Seq, Share,
};
