//! Client of the Ticketing lock service: FIFO distributed locks with fencing tokens.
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
//! // Nobody else holds "seat:12" now. Guard what is written with ticket.token().
//! ticket.release().await?;
//! broker.close().await;
//! # Ok::<(), ticketing::TicketError>(())
//! # })?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! * [`TicketBroker`] keeps connections to all servers in the background, heals
//!   them by itself, and takes any number of requests at once.
//! * [`Acquire`] waits for a lock; drop it to leave the queue. [`Placement`]
//!   tells its place meanwhile.
//! * [`Ticket`] is a lock that is held, with its fencing token; dropped, it is
//!   given back.
//! * [`Tickets`] are several locks that were acquired together, without deadlocks.
//! * [`TicketError`] says what went wrong; its [`ErrorKind`] is what code looks
//!   at, and is the same in every language.
//! * `fencing` keeps what the lock promises in a database of yours; each database is a feature
//!   (`fencing-postgres`, `fencing-mysql`, `fencing-sqlite`).
//! * [`blocking`] is the same for code without async; [`embed`] is for bindings of
//!   other languages.
//!
//! # What is certain
//! An acquire ends in exactly one way. It is sent again by itself only if not
//! one byte of it was handed to a socket before. If it was sent and no answer
//! came, it is [`Indeterminate`](ErrorKind::Indeterminate): the lock may be
//! held in your name, so do not enter the critical section; ask
//! [`TicketError::verify`], or let the lease end it. A grant that arrives when
//! its caller has gone is given back by the client itself.
//!
//! # What no lock can do
//! A process can be stopped with the lock in its hand and wake up when the
//! lease is over. [`Ticket::remaining`] tells, but time passes after every
//! question. What guards the data is the fencing token: write it with the data,
//! in the same transaction, only where the one stored there is not greater.

// From the ground up: no module imports one of a later group. First values and errors.
mod address;
mod clock;
mod connection_error;
mod environment;
mod error_kind;
mod held_locks;
mod input;
mod options;
mod quota;
mod threads;
mod tls;

// One connection: what is decided without IO, then its socket.
mod session;

mod connection;

// All connections of a broker, and which of them leads to the leader.
mod broker;

// What a program asks for.
mod acquire;
mod error;
mod placement;
mod retry;

mod release;
mod renewal;
mod ticket;
mod verify;

mod multi_lock;

mod client;
mod client_name;

mod builder;

// The same for others: threads, languages, databases, simulations.
pub mod blocking;
pub mod embed;
#[cfg(any(feature = "fencing-mysql", feature = "fencing-postgres", feature = "fencing-sqlite"))]
pub mod fencing;
#[doc(hidden)]
pub mod sans_io;

pub use acquire::Acquire;
pub use broker::ConnectionStatus;
pub use builder::Builder;
pub use client::TicketBroker;
pub use error::TicketError;
pub use error_kind::ErrorKind;
pub use multi_lock::{AcquireAll, Tickets};
/// The older name of [`Secret`].
#[doc(hidden)]
pub use options::Secret as Token;
pub use options::{AcquireOptions, Secret, TlsOptions};
pub use placement::{Place, Placement};
pub use renewal::Kept;
pub use ticket::{Grant, Ticket};
pub use ticketing_protocol::handshake::Domain;
pub use verify::Verdict;

// The Rust of the manual is compiled like every other example.
#[cfg(doctest)]
#[doc = include_str!("../../docs/rust.md")]
struct Manual;
