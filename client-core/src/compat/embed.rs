//! The former API for language bindings, superseded by [`bridge`](crate::bridge).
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

use std::sync::{Arc, OnceLock};

use tokio::task::AbortHandle;

pub use crate::lock::locks::Locks;
use crate::lock::ticket::{Ticket, check_leases};
use crate::operation::error::TicketError;
pub use crate::operation::input::MULTI_LOCK_KEYS;
/// Alias of `MULTI_LOCK_KEYS`.
pub use crate::operation::input::MULTI_LOCK_KEYS as TOGETHER;
pub use crate::runtime::{Begun, Embedded, Here, after_batch};
use crate::runtime::{BrokerThread, CallOnce, WakePolicy, spawn};
pub use crate::system::threads::{block_on, without_signals};
use crate::types::connection_error::chain;

/// A handle to a submitted future.
#[derive(Clone, Debug)]
pub struct Submission {
    thread: Arc<BrokerThread>,
    /// Set once the task has started.
    task: Arc<OnceLock<AbortHandle>>,
}

impl Embedded {
    /// Runs a future on the client thread, then calls `done` there exactly once.
    ///
    /// `done` receives the output, or `None` if the future was [cancelled](Submission::cancel) or the
    /// client was already closed. Closing the client lets in-flight futures complete: an acquire fails
    /// with `Closed` or `Indeterminate`, depending on whether it was sent.
    ///
    /// Neither the future nor `done` may block, because that stalls all connections.
    pub fn submit<F, D>(&self, future: F, done: D) -> Submission
    where
        F: Future<Output: Send> + Send + 'static,
        D: FnOnce(Option<F::Output>) + Send + 'static,
    {
        self.submit_by(future, done, WakePolicy::Now)
    }

    /// Like [`submit`](Embedded::submit), but may defer waking the client thread, which costs a system call.
    ///
    /// Call [`wake`](Embedded::wake) after a batch of submissions. Without that call, the future still
    /// starts within 2 ms.
    ///
    /// ```
    /// # let server = ticketing_test_support::Server::start(&[]);
    /// # let address = server.addr().to_string();
    /// # use std::sync::mpsc;
    /// # use std::time::Duration;
    /// # use ticketing::{TicketBroker, embed::Embedded};
    /// let embedded = Embedded::start(TicketBroker::builder().address(address))?;
    /// let (sender, outcomes) = mpsc::channel();
    /// for seat in ["seat:12", "seat:13"] {
    ///     let sender = sender.clone();
    ///     let acquire = embedded.broker().acquire(seat, Duration::from_secs(1), Duration::from_secs(1));
    ///     embedded.submit_soon(acquire, move |outcome| drop(sender.send(outcome)));
    /// }
    /// embedded.wake();
    /// assert!(outcomes.iter().take(2).all(|outcome| matches!(outcome, Some(Ok(_)))));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn submit_soon<F, D>(&self, future: F, done: D) -> Submission
    where
        F: Future<Output: Send> + Send + 'static,
        D: FnOnce(Option<F::Output>) + Send + 'static,
    {
        self.submit_by(future, done, WakePolicy::Soon)
    }

    fn submit_by<F, D>(&self, future: F, done: D, policy: WakePolicy) -> Submission
    where
        F: Future<Output: Send> + Send + 'static,
        D: FnOnce(Option<F::Output>) + Send + 'static,
    {
        let callback = CallOnce::new(&self.thread.in_flight, done);
        let task = Arc::new(OnceLock::new());
        let begun = Arc::clone(&task);
        self.thread.push(Box::new(move |_| _ = begun.set(spawn(future, callback))), policy);
        Submission { thread: Arc::clone(&self.thread), task }
    }
}

impl Submission {
    /// Cancels the submission by dropping its future.
    ///
    /// An unsent request is never sent, a waiter leaves its queue, and a late grant is released. The
    /// cancellation is ordered before later submissions. It has no effect after completion or in a
    /// [fork](Embedded::is_inherited).
    pub fn cancel(&self) {
        if self.thread.is_inherited() || self.task.get().is_some_and(AbortHandle::is_finished) {
            return;
        }
        let task = Arc::clone(&self.task);
        // Runs on the client thread, where the task has started by then.
        let abort = move |_: &Here| {
            if let Some(task) = task.get() {
                task.abort();
            }
        };
        self.thread.push(Box::new(abort), WakePolicy::Now);
    }
}

/// Rechecks that the lease has the minimum remaining time that the acquire required.
///
/// The client thread checks this when the grant arrives, but the host language's event loop may have
/// been busy since. A binding should check again just before it returns the ticket to its caller, and
/// drop a ticket that fails, which releases the lock.
///
/// ```
/// # let server = ticketing_test_support::Server::start(&[]);
/// # let address = server.addr().to_string();
/// # use std::time::Duration;
/// # use ticketing::embed::{self, Embedded};
/// # use ticketing::{TicketBroker, TicketError};
/// let embedded = Embedded::start(TicketBroker::builder().address(address))?;
/// let second = Duration::from_secs(1);
/// let ticket = embed::block_on(embedded.broker().acquire("seat:12", second, second))?;
/// assert!(embed::check_lease(&ticket).is_ok());
///
/// std::thread::sleep(second);
/// assert!(embed::check_lease(&ticket).is_err_and(|error| error.is_insufficient_lease()));
/// # Ok::<(), TicketError>(())
/// ```
///
/// # Errors
/// `InsufficientLease`, or `Closed` if the client was closed after the grant.
pub fn check_lease(ticket: &Ticket) -> Result<(), TicketError> {
    check_leases(std::slice::from_ref(ticket))
}

/// Formats an error and all its causes on one line, for use as the error message in a binding.
#[must_use]
pub fn message(error: &TicketError) -> String {
    chain(error)
}
