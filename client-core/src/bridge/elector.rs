//! The elector, as a source of terms for a binding's loop.

use std::sync::Arc;

use super::call::Output;
use super::error::{Core, ErrorInfo};
use super::request::{Operation, Request, elected};
use crate::election::candidate::Candidate;
use crate::system::fork::ForkGuard;

/// Wins one term after another; see [`crate::Elector`]. Cheap to clone.
///
/// A binding calls [`start`](Self::start). In the background, it then runs the user's function in a block for
/// each result of [`next`](Self::next). Its own `stop` calls [`stop`](Self::stop) and waits for that loop.
#[derive(Clone, Debug)]
pub struct Elector {
    candidate: Arc<ForkGuard<Candidate>>,
    core: Core,
}

impl Elector {
    pub(super) fn new(core: Core, candidate: Candidate) -> Self {
        Self { candidate: Arc::new(ForkGuard::new(candidate)), core }
    }

    /// Marks the elector as started.
    ///
    /// # Errors
    /// `InvalidInput` if it was already started or stopped, `Closed`, or `Forked`.
    pub fn start(&self) -> Result<(), ErrorInfo> {
        Ok(self.candidate.get().ok_or_else(ErrorInfo::forked)?.start()?)
    }

    /// Wins the next term once the previous handle no longer owns its lock. The result is that of a
    /// [campaign](super::Client::campaign), or [`Output::Done`] once the elector [is stopped](Self::is_stopped).
    ///
    /// After any error, including one of the claim or the block, call this again. It logs and backs off.
    pub fn next(&self) -> Request {
        if self.is_stopped() {
            return Request::done();
        }
        let candidate = Arc::clone(&self.candidate);
        let start = |core, _| async move {
            let ticket = candidate.get().ok_or_else(ErrorInfo::forked)?.next().await?;
            Ok(ticket.map_or(Output::Done, |ticket| elected(ticket, core)))
        };
        Request::new(|| Ok((Arc::clone(&self.core), Operation::other(start))))
    }

    /// Withdraws a standby, or signals the running term, which stays renewed until its exit. Never blocks. Logs
    /// a warning if the elector was not started or is already stopped.
    pub fn stop(&self) {
        if let Some(candidate) = self.candidate.get() {
            candidate.stop();
        }
    }

    /// Whether a stop was requested, the client is closed, or this is a forked child.
    #[must_use]
    pub fn is_stopped(&self) -> bool {
        self.candidate.get().is_none_or(Candidate::is_stopped)
    }

    /// The fencing token of the current term, or `None` unless this candidate is the leader.
    #[must_use]
    pub fn token(&self) -> Option<u64> {
        self.candidate.get()?.token()
    }
}
