//! An elector that runs its function on a thread.

use std::sync::mpsc;
use std::{future, thread};

use super::monitor::Kept;
use crate::lock::grant::PortableGrant;
use crate::operation::error::{Cause, TicketError};
use crate::system::threads::block_on;

/// The blocking counterpart of the async [`Elector`](crate::Elector). Dropping it requests a stop.
#[derive(Debug)]
#[must_use = "dropping an elector stops it"]
pub struct Elector(pub(super) crate::election::elector::Elector);

/// One period of leadership. See the async [`Term`](crate::Term).
#[derive(Debug)]
pub struct Term(crate::election::elector::Term);

impl Elector {
    /// Starts a thread that campaigns, and calls `lead` for each term.
    ///
    /// # Errors
    /// - `InvalidInput`: the elector was already started or stopped.
    /// - `ClientCapacity`: the thread cannot be started. The call can be repeated.
    /// - `Closed`: the client is closed.
    pub fn start(&self, mut lead: impl FnMut(Term) + Send + 'static) -> Result<(), TicketError> {
        // The thread comes first, because an elector can be started only once.
        let (sender, terms) = mpsc::channel();
        let thread = thread::Builder::new().name("ticketing-elector".to_owned());
        thread.spawn(move || terms.recv().map(block_on)).map_err(Cause::NoThread)?;
        let _ = sender.send(self.0.background(move |term| {
            lead(Term(term));
            future::ready(())
        })?);
        Ok(())
    }

    /// Signals the function, waits for it, and resigns. See [`Elector::stop`](crate::Elector::stop).
    pub fn stop(&self) {
        block_on(self.0.stop());
    }

    /// Starts a [stop](Self::stop) without waiting for it.
    pub fn request_stop(&self) {
        self.0.request_stop();
    }

    /// The fencing token of the current term, or `None` unless this candidate is the leader.
    #[must_use]
    pub fn token(&self) -> Option<u64> {
        self.0.token()
    }

    /// Whether this candidate is the leader. The result can be outdated, so fence writes with the token.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.0.is_leader()
    }
}

impl Term {
    /// The fencing token. It is greater than that of every earlier leader.
    #[must_use]
    pub fn token(&self) -> u64 {
        self.0.token()
    }

    /// Returns the underlying lock as plain data, for fencing.
    #[must_use]
    pub fn grant(&self) -> PortableGrant {
        self.0.ticket().grant()
    }

    /// Returns a handle with which any thread can wait for a stop request or a loss.
    #[must_use]
    pub fn monitor(&self) -> Kept {
        Kept(self.0.monitor())
    }

    /// Ends the term without waiting. See [`Term::step_down`](crate::Term::step_down).
    pub fn step_down(&self) {
        self.0.step_down();
    }

    /// Whether a stop was requested or the leadership is lost.
    #[must_use]
    pub fn should_stop(&self) -> bool {
        self.0.should_stop()
    }
}
