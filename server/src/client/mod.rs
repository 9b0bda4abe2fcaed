//! The clients' side: a connection from its accept to its end.
//!
//! ```text
//! listener ─▶ connection: TLS, handshake ─▶ session ──requests──▶ driver
//!                                              ▲                     │
//!                                              └──answers── mailbox ◀┘
//! ```
//!
//! # What happens to a waiter whose client dies
//! 1. Its session finds out. When a process ends, the system closes its connection. When a machine
//!    is gone, TCP gives up after about 10 s ([`connection`]). When a child process keeps the
//!    connection open, the keep-alives are missed for 10 s ([`liveness`]). A client that has never
//!    sent any waits until its wait runs out.
//! 2. The session tells the driver that the connection is half-closed or closed, which hands that to
//!    the engine as an input, and the engine takes the waiter out of its queue (`leave_queues` in
//!    `server/engine/src/transitions.rs`). If its place had been written to the log, the log hears of
//!    that, too.
//! 3. If the lock was granted to the waiter in the meantime, what counts is whether a byte of the
//!    answer was written. If none was, the lock goes on to the next waiter at once. Otherwise the
//!    client may hold it, and its lease must end first.
//!
//! With extension 2 of the protocol, the waiter keeps its place for a grace, and so does a lock that
//! it was granted and has not heard of. Its client can come back for them on another connection
//! (`parted` and `attach` in the engine). When the grace is over, all of it leaves as above.

pub(crate) mod addresses;
pub(crate) mod admission;
pub(crate) mod backlog;
pub(crate) mod closing;
pub(crate) mod connection;
pub(crate) mod handshake;
pub(crate) mod input;
pub(crate) mod listener;
pub(crate) mod liveness;
pub(crate) mod mailbox;
pub(crate) mod notices;
pub(crate) mod output;
pub(crate) mod refusals;
pub(crate) mod requests;
pub(crate) mod scratch;
pub(crate) mod session;
