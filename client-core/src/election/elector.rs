//! Runs a function whenever this process is the leader of an election.

use std::io::Write as _;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use futures_util::FutureExt as _;
use tokio::runtime::Handle;
use tokio::sync::{RwLock, oneshot};

use crate::election::candidate::Candidate;
use crate::election::leadership::Leadership;
use crate::lease::monitor::Kept;
use crate::lock::ticket::Ticket;
use crate::operation::error::TicketError;
use crate::operation::input::Invalid;
use crate::types::loss_reason::LossReason;

tokio::task_local! {
    /// The elector whose function is being polled.
    static CURRENT: Arc<Candidate>;
}

/// Campaigns in the background, and runs a function during each term as the leader. Created by
/// [`TicketBroker::elector`](crate::TicketBroker::elector).
///
/// It campaigns again, with backoff, after a loss, an outage or a rejection, and after the function returns or
/// panics. Dropping it [requests a stop](Elector::request_stop).
///
/// ```
/// # let server = ticketing_test_support::Server::start(&[]);
/// # let address = server.addr().to_string();
/// # tokio::runtime::Runtime::new()?.block_on(async {
/// # async fn run_due_jobs(_token: u64) { tokio::task::yield_now().await }
/// # let broker = ticketing::TicketBroker::connect([address])?;
/// let elector = broker.elector("scheduler", "10.0.0.5:8080", Default::default())?;
/// elector.start(|term| async move {
///     while !term.should_stop() {
///         run_due_jobs(term.token()).await;
///     }
/// })?;
/// // At shutdown:
/// elector.stop().await;
/// # Ok::<(), ticketing::TicketError>(())
/// # })?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug)]
#[must_use = "dropping an elector stops it"]
pub struct Elector {
    candidate: Arc<Candidate>,
    /// The background loop holds a read lock until it exits.
    running: Arc<RwLock<()>>,
}

/// One period of leadership. It lasts until the elector's function has returned and this value is dropped, so
/// a thread that does the leader's work can own it.
#[derive(Debug)]
pub struct Term {
    leadership: Arc<Leadership>,
    /// Declared last, so that the elector has the only reference to the leadership when it wakes.
    _dropped: oneshot::Sender<()>,
}

impl Elector {
    pub(crate) fn new(candidate: Candidate) -> Self {
        Self { candidate: Arc::new(candidate), running: Arc::default() }
    }

    /// Starts to campaign, in a task on the current runtime. Two calls of `lead` never overlap.
    ///
    /// # Errors
    /// - `InvalidInput`: the elector was already started or stopped, or there is no current runtime.
    /// - `Closed`: the client is closed.
    pub fn start<F>(&self, lead: impl FnMut(Term) -> F + Send + 'static) -> Result<(), TicketError>
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let runtime = Handle::try_current().map_err(|_| Invalid::ElectorRuntime)?;
        runtime.spawn(self.background(lead)?);
        Ok(())
    }

    /// Signals the function, waits for it while the lease is renewed, and resigns. A standby stops immediately.
    ///
    /// The stop continues if this future is dropped. Inside the function, it returns without waiting. A task that
    /// the function waits for must call [`request_stop`](Self::request_stop) or [`Term::step_down`] instead. It logs
    /// a warning if the elector was not started or is already stopped.
    pub async fn stop(&self) {
        self.candidate.stop();
        if !CURRENT.try_with(|current| Arc::ptr_eq(current, &self.candidate)).unwrap_or(false) {
            drop(self.running.write().await);
        }
    }

    /// Starts a [stop](Self::stop) without waiting for it.
    pub fn request_stop(&self) {
        self.candidate.request_stop();
    }

    /// The fencing token of the current term, or `None` unless this candidate is the leader.
    #[must_use]
    pub fn token(&self) -> Option<u64> {
        self.candidate.token()
    }

    /// Whether this candidate is the leader. The result can be outdated, so fence writes with the token.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.token().is_some()
    }

    /// Wins the next term once the previous one has ended, for a caller that runs its own loop instead of
    /// calling [`start`](Self::start). Returns `None` after a stop request or a close.
    ///
    /// # Errors
    /// `Auth`, `Tls`, `WrongDomain`, `Unsupported`. The call can be repeated, and then backs off.
    pub async fn next(&self) -> Result<Option<Leadership>, TicketError> {
        next(&self.candidate).await
    }

    /// Marks the elector as started, and returns its loop.
    pub(crate) fn background<L, F>(
        &self,
        mut lead: L,
    ) -> Result<impl Future<Output = ()> + use<L, F>, TicketError>
    where
        L: FnMut(Term) -> F,
        F: Future<Output = ()>,
    {
        let running = Arc::clone(&self.running).try_read_owned().map_err(|_| Invalid::ElectorStopped)?;
        self.candidate.start()?;
        let candidate = Arc::clone(&self.candidate);
        Ok(CURRENT.scope(Arc::clone(&candidate), async move {
            let _running = running;
            while let Some(result) = next(&candidate).await.transpose() {
                // The candidate has logged the error, and backs off.
                let Ok(leadership) = result else { continue };
                run_term(candidate.name(), leadership, &mut lead).await;
            }
        }))
    }
}

impl Drop for Elector {
    fn drop(&mut self) {
        // The result of `broker.elector(..)?.start(..)?`, which no lint detects.
        if self.candidate.is_waiting_for_first_term() && !std::thread::panicking() {
            let (name, message) =
                (self.candidate.name(), "elector was dropped, which stops it; keep it until `stop`");
            if tracing::enabled!(tracing::Level::WARN) {
                tracing::warn!(name, "{message}");
            } else {
                let _ = writeln!(std::io::stderr(), "ticketing: {name:?}: {message}");
            }
        }
        self.request_stop();
    }
}

async fn next(candidate: &Candidate) -> Result<Option<Leadership>, TicketError> {
    while let Some(ticket) = candidate.next().await? {
        if let Ok(leadership) = Leadership::enter(ticket) {
            return Ok(Some(leadership));
        }
    }
    Ok(None)
}

async fn run_term<F: Future<Output = ()>>(name: &str, leadership: Leadership, lead: impl FnOnce(Term) -> F) {
    let (leadership, (sender, dropped)) = (Arc::new(leadership), oneshot::channel());
    let term = Term { leadership: Arc::clone(&leadership), _dropped: sender };
    if AssertUnwindSafe(async { lead(term).await }).catch_unwind().await.is_err() {
        tracing::error!(name, "election function panicked; resigning");
    }
    // A thread that the function started may still own the term.
    leadership.monitor().request_stop();
    let _ = dropped.await;
    if let Some(leadership) = Arc::into_inner(leadership)
        && let Err(error) = leadership.resign().await
    {
        tracing::warn!(name, %error, "election term ended without a release");
    }
}

impl Term {
    /// The fencing token. It is greater than that of every earlier leader.
    #[must_use]
    pub fn token(&self) -> u64 {
        self.leadership.token()
    }

    /// The underlying lock.
    pub fn ticket(&self) -> &Ticket {
        self.leadership.ticket()
    }

    /// Returns a handle with which other tasks can wait for a stop request or a loss.
    #[must_use]
    pub fn monitor(&self) -> Kept {
        self.leadership.monitor()
    }

    /// Requests a stop of this term, and returns immediately. Any task may call it. Once the function has returned,
    /// the elector resigns and campaigns again.
    pub fn step_down(&self) {
        self.monitor().request_stop();
    }

    /// Whether a stop was requested or the leadership is lost.
    #[must_use]
    pub fn should_stop(&self) -> bool {
        self.monitor().should_stop()
    }

    /// Waits for a stop request or a loss. After a stop request, the work may finish.
    pub async fn stopping(&self) {
        self.leadership.lost().await;
    }

    /// Waits for a loss, also after a stop request, and returns why. The work must then end immediately.
    pub async fn lost(&self) -> LossReason {
        let monitor = self.monitor().loss_only();
        monitor.lost().await;
        monitor.expected_loss_reason()
    }
}
