//! Client for the Ticketing lock service: FIFO distributed locks with leases and fencing tokens.
//!
//! ```
//! # let server = ticketing_test_support::Server::start(&[]);
//! # let address = server.addr().to_string();
//! # tokio::runtime::Runtime::new()?.block_on(async {
//! use std::time::Duration;
//! use ticketing::TicketBroker;
//!
//! let broker = TicketBroker::connect([address])?;
//! let ticket = broker.acquire("seat:12", Duration::from_secs(30), Duration::from_secs(10)).await?;
//! // Critical section. Store ticket.token() with each write.
//! ticket.release().await?;
//! broker.close().await;
//! # Ok::<(), ticketing::TicketError>(())
//! # })?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! * [`TicketBroker`] is the client. It connects to all servers in the background, reconnects automatically,
//!   and multiplexes concurrent requests.
//! * [`Acquire`] waits for a lock; drop it to leave the queue. [`Placement`] queries its queue position.
//!   [`Acquire::shared`] and [`Acquire::limit`] request a read lock or a semaphore permit.
//! * [`Ticket`] is a held lock with its fencing token. Dropping it releases the lock.
//! * [`Tickets`] is a set of locks acquired together, without deadlocks.
//! * [`Elector`] runs a function whenever this process is the leader of an election.
//! * [`Leadership`] is a won election. [`Watch`] follows its [`Leader`], and [`KeyStatus`] describes any key.
//! * [`Grant`] is a held lock as data, which another process can adopt. [`key_for`] maps any name to a key.
//! * [`TicketError`] is the error type. Match on its [`ErrorKind`], which is the same in every language.
//! * `fencing` enforces fencing tokens in your database. Each database has a Cargo feature
//!   (`fencing-postgres`, `fencing-mysql`, `fencing-sqlite`).
//! * [`blocking`] is the synchronous API. [`bridge`] is the API for language bindings.
//!
//! # Guarantees
//! An acquire has exactly one outcome. The client retries it only if none of its bytes were written to a
//! socket. If it was sent and no response arrived, it is [`Indeterminate`](ErrorKind::Indeterminate): the
//! lock may have been granted, but do not enter the critical section. Enable [`Acquire::resolve`], call
//! [`TicketError::verify`], or let the lease expire.
//! A grant that arrives after cancellation is released automatically.
//!
//! # Fencing
//! A process can be paused while it holds a lock and resume after the lease has expired. Checking
//! [`Ticket::remaining`] is not enough, because the pause can follow the check. Protect data with the fencing
//! token: write it in the same transaction as the data, and only if the stored token is not greater.

// Modules are grouped by layer, and none imports from a later group. First: values and errors.
mod address;
mod claimed_shares;
mod clock;
mod connection_error;
mod credential_file;
mod environment;
mod error_kind;
mod fork;
mod held_locks;
mod input;
mod key;
mod key_status;
mod lease_state;
mod loss_reason;
mod options;
mod quota;
mod share;
mod threads;
mod tls;

// One connection: the sans-I/O state machine, then its socket.
mod session;

mod connection;

// The connection pool and leader tracking.
mod broker;

// Client operations.
mod deadline;
mod error;
mod observe;
mod orphan;
mod placement;
mod retry;

mod grant;
mod lease;
mod monitor;
mod release;
mod renewal;

mod acquire;
mod adopt;
mod ticket;
mod verify;

mod election;
mod multi_lock;

mod candidate;
mod elector;

mod client;
mod client_name;

mod builder;

// Adapters for threads, language bindings, databases and simulations.
pub mod blocking;
pub mod bridge;
pub mod embed;
#[cfg(any(feature = "fencing-mysql", feature = "fencing-postgres", feature = "fencing-sqlite"))]
pub mod fencing;
#[doc(hidden)]
pub mod sans_io;

pub use acquire::Acquire;
pub use broker::ConnectionStatus;
pub use builder::Builder;
pub use client::TicketBroker;
pub use election::Leadership;
pub use elector::{Elector, Term};
pub use error::TicketError;
pub use error_kind::ErrorKind;
pub use grant::{ExtendedGrant, Grant};
pub use key::key_for;
pub use key_status::{KeyStatus, Leader};
pub use loss_reason::LossReason;
pub use monitor::Kept;
pub use multi_lock::{AcquireAll, Tickets};
pub use observe::Watch;
/// Legacy alias of [`Secret`].
#[doc(hidden)]
pub use options::Secret as Token;
pub use options::{AcquireOptions, CampaignOptions, Secret, TlsOptions};
pub use placement::{Place, Placement};
pub use share::Share;
pub use ticket::Ticket;
pub use ticketing_protocol::handshake::Domain;
pub use verify::Verdict;

// Compiles the examples in the guide as doctests.
#[cfg(doctest)]
#[doc = include_str!("../../docs/rust.md")]
struct Manual;
