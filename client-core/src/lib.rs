//! Client for the Ticketing lock service: FIFO distributed locks with leases and fencing tokens.
//!
//! ```
//! # let server = ticketing_test_support::Server::start(&[]);
//! # let address = server.addr().to_string();
//! # tokio::runtime::Runtime::new()?.block_on(async {
//! use ticketing::TicketBroker;
//!
//! let broker = TicketBroker::connect([address])?;
//! broker.hold("seat:12", async |block| println!("write with the token {}", block.token())).await?;
//! broker.close().await;
//! # Ok::<(), ticketing::TicketError>(())
//! # })?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! * [`TicketBroker`] is the client. It connects to all servers in the background, reconnects automatically,
//!   and multiplexes concurrent requests.
//! * [`hold`](TicketBroker::hold) runs a [`Block`] under a renewed lock, and fails if the lock was lost.
//!   [`hold_guard`](TicketBroker::hold_guard) does the same without a closure.
//! * [`Acquire`] waits for a lock; drop it to leave the queue. [`Placement`] queries its queue position.
//!   [`Acquire::shared`] and [`Acquire::limit`] request a read lock or a semaphore permit.
//! * [`Ticket`] is a held lock with its fencing token. Dropping it releases the lock.
//! * [`Tickets`] is a set of locks acquired together, without deadlocks.
//! * [`Elector`] runs a function whenever this process is the leader of an election.
//! * [`Leadership`] is a won election. [`Watch`] follows its [`Leader`], and [`KeyStatus`] describes any key.
//! * [`PortableGrant`] is a held lock as data, which another process can adopt.
//! * [`key_for`] maps any name to a key.
//! * [`TicketError`] is the error type. Match on its [`ErrorKind`], which is the same in every language.
//! * `fencing` enforces fencing tokens in your database. Each database has a Cargo feature
//!   (`fencing-postgres`, `fencing-mysql`, `fencing-sqlite`).
//! * [`telemetry`] reports waits, holds and losses for traces and metrics.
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
//!
#![cfg_attr(doc, doc = include_str!("../reference.md"))]

// In layers: no module imports from a later group. README.md describes each.
mod system;
mod types;

pub mod telemetry;

mod config;
mod session;
mod state;

mod connection;

mod broker;

mod operation;

mod lease;

mod lock;

mod election;

mod client;

mod builder;
mod hold;

pub mod fencing;
mod runtime;

pub mod blocking;
pub mod bridge;

#[doc(hidden)]
pub mod sans_io;

pub use broker::ConnectionStatus;
pub use builder::Builder;
pub use client::TicketBroker;
#[doc(hidden)]
pub use config::options::RenewalPlan;
pub use config::options::{AcquireOptions, CampaignOptions, HoldOptions, Secret, TlsOptions};
pub use election::elector::{Elector, Term};
pub use election::leadership::Leadership;
pub use election::observe::Watch;
pub use lease::monitor::Kept;
pub use lock::acquire::Acquire;
pub use lock::block::{Block, HoldGuard};
pub use lock::grant::PortableGrant;
pub use lock::multi_lock::{AcquireAll, Tickets};
pub use lock::placement::{Place, Placement};
pub use lock::ticket::Ticket;
pub use lock::verify::Verdict;
pub use operation::error::TicketError;
pub use ticketing_protocol::handshake::Domain;
pub use types::error_kind::ErrorKind;
pub use types::key::key_for;
pub use types::key_status::{KeyStatus, Leader};
pub use types::loss_reason::LossReason;
pub use types::share::Share;

// Compiles the examples in the guide as doctests. The one that needs sqlx is marked `rs`, which rustdoc skips.
#[cfg(doctest)]
#[doc = include_str!("../../docs/sdks/rust.md")]
struct Manual;
