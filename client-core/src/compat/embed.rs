//! A client with a dedicated thread, on which [`bridge`](crate::bridge) and [`blocking`](crate::blocking) are
//! built. A language binding should use the former.
//!
//! A program without a Rust runtime starts an [`Embedded`] client, submits futures created from its
//! [`broker`](Embedded::broker), and receives callbacks.
//!
//! ```
//! # let server = ticketing_test_support::Server::start(&[]);
//! # let address = server.addr().to_string();
//! use std::sync::mpsc;
//! use std::time::Duration;
//! use ticketing::TicketBroker;
//! use ticketing::embed::Embedded;
//!
//! let embedded = Embedded::start(TicketBroker::builder().address(address))?;
//! let second = Duration::from_secs(1);
//! let (sender, outcome) = mpsc::channel();
//! embedded.submit(embedded.broker().acquire("seat:12", second, second), move |outcome| {
//!     let _ = sender.send(outcome);
//! });
//! let ticket = outcome.recv()?.ok_or("the client was closed")??;
//! assert_eq!(ticket.key(), "seat:12");
//! embedded.close();
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

pub use crate::lock::locks::Locks;
pub use crate::operation::input::MULTI_LOCK_KEYS;
/// Alias of `MULTI_LOCK_KEYS`.
pub use crate::operation::input::MULTI_LOCK_KEYS as TOGETHER;
pub use crate::runtime::{Begun, Embedded, Here, Submission, after_batch, check_lease, message};
pub use crate::system::threads::{block_on, without_signals};
