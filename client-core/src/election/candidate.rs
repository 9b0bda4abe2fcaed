//! The rules of an elector, which every language shares. A language only runs the user's function.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::SetOnce;

use crate::broker::{BrokerRef, Phase};
use crate::config::options::CampaignOptions;
use crate::election::leadership::{MAX_BACKOFF, MIN_BACKOFF, campaign, check_campaign};
use crate::lease::monitor::Kept;
use crate::lock::ticket::Ticket;
use crate::operation::error::{Cause, TicketError};
use crate::operation::input::Invalid;
use crate::system::clock::SECOND;
use crate::system::mutex::Mutex;
use crate::types::connection_error::chain;
use crate::types::error_kind::ErrorKind;

/// A campaign and term that last this long together reset the backoff.
const STABLE_TIME: u64 = 10 * SECOND;

/// How long a function may run after its signal before a warning is logged.
const OVERRUN_WARNING_DELAY: Duration = Duration::from_secs(10);

/// Wins one term after another, until it is stopped.
#[derive(Debug)]
pub(crate) struct Candidate {
    broker_ref: Arc<BrokerRef>,
    name: Arc<str>,
    value: Box<str>,
    options: CampaignOptions,
    stopped: SetOnce<()>,
    state: Mutex<State>,
    /// Held during a campaign, so that concurrent calls cannot start overlapping terms.
    attempts: tokio::sync::Mutex<Attempts>,
}

#[derive(Debug, Default)]
struct State {
    is_started: bool,
    /// The token and monitor of the latest term.
    term: Option<(u64, Kept)>,
}

#[derive(Debug, Default)]
struct Attempts {
    backoff: Duration,
    last_started_at: u64,
    /// The latest failure since the last term. Repetitions are not logged.
    last_error: Option<ErrorKind>,
}

impl Candidate {
    pub(crate) fn new(
        broker_ref: Arc<BrokerRef>,
        name: &str,
        value: &str,
        options: CampaignOptions,
    ) -> Result<Self, TicketError> {
        if options.wait.is_some() || options.deadline.is_some() {
            return Err(Invalid::named(
                "an elector campaigns until it is stopped: omit `wait` and `deadline`",
            )
            .into());
        }
        check_campaign(name, value, options)?;
        let (stopped, state, attempts) = Default::default();
        Ok(Self { broker_ref, name: name.into(), value: value.into(), options, stopped, state, attempts })
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// Succeeds once, so that only one loop runs the function.
    pub(crate) fn start(&self) -> Result<(), TicketError> {
        let mut state = self.state.lock();
        if self.broker_ref.0.is_closing() {
            Err(Cause::Closed.into())
        } else if self.is_stopped() {
            Err(Invalid::ElectorStopped.into())
        } else if std::mem::replace(&mut state.is_started, true) {
            Err(Invalid::ElectorStarted.into())
        } else {
            Ok(())
        }
    }

    /// Like [`request_stop`](Self::request_stop), and warns of a call that is probably a mistake.
    pub(crate) fn stop(&self) {
        if self.stopped.initialized() {
            tracing::warn!(name = self.name(), "election: stop was called more than once");
        } else if !self.state.lock().is_started {
            tracing::warn!(name = self.name(), "election: stop was called before start");
        }
        self.request_stop();
    }

    /// Withdraws a standby, or signals the running term.
    pub(crate) fn request_stop(&self) {
        let _ = self.stopped.set(());
        if let Some((_, kept)) = self.term() {
            kept.request_stop();
        }
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.stopped.initialized() || self.broker_ref.0.is_closing()
    }

    pub(crate) fn is_waiting_for_first_term(&self) -> bool {
        !self.is_stopped() && matches!(*self.state.lock(), State { is_started: true, term: None })
    }

    /// The fencing token of the current term, until it is lost or has ended.
    pub(crate) fn token(&self) -> Option<u64> {
        self.term().filter(|(_, kept)| !kept.loss_only().should_stop()).map(|(token, _)| token)
    }

    /// Waits for the end of the previous term, and wins the next. Returns `None` after a stop or a close.
    ///
    /// Fails only for a cause that an operator has to fix. It is logged, and the call can be repeated.
    pub(crate) async fn next(&self) -> Result<Option<Ticket>, TicketError> {
        let result = tokio::select! {
            biased;
            _ = self.stopped.wait() => return Ok(None),
            () = self.broker_ref.0.reached(Phase::Draining) => return Ok(None),
            result = self.win() => result,
        };
        // The term is recorded by now, so a concurrent stop is either seen here or signals it.
        if self.is_stopped() { Ok(None) } else { result.map(Some) }
    }

    async fn win(&self) -> Result<Ticket, TicketError> {
        let (shared, name) = (&self.broker_ref.0, self.name());
        let mut attempts = self.attempts.lock().await;
        if let Some((_, previous)) = self.term() {
            previous.disowned().await;
        }
        loop {
            shared.pause(attempts.next_delay(shared.now())).await;
            let error = match campaign(&self.broker_ref, name, &self.value, self.options).await {
                Ok(ticket) => {
                    attempts.last_error = None;
                    self.state.lock().term = Some((ticket.token(), ticket.holder().monitor()));
                    shared.spawn(log_overrun(Arc::clone(&self.name), ticket.holder().monitor()));
                    return Ok(ticket);
                }
                Err(error) => error,
            };
            if attempts.last_error.replace(error.kind()) != Some(error.kind()) && !self.is_stopped() {
                tracing::warn!(name, error = chain(&error), "election campaign failed");
            }
            if !error.is_transient() {
                return Err(error);
            }
        }
    }

    fn term(&self) -> Option<(u64, Kept)> {
        self.state.lock().term.clone()
    }
}

impl Attempts {
    /// Returns the delay before the next campaign. Short terms count as failures, so that a function that
    /// fails immediately does not cause a busy loop.
    fn next_delay(&mut self, now: u64) -> Duration {
        let is_stable = now.saturating_sub(self.last_started_at) >= STABLE_TIME;
        let delay = if is_stable { self.backoff.min(MIN_BACKOFF) } else { self.backoff };
        (self.backoff, self.last_started_at) = ((delay * 2).clamp(MIN_BACKOFF, MAX_BACKOFF), now);
        delay
    }
}

async fn log_overrun(name: Arc<str>, term: Kept) {
    if term.lost().await && term.shared().within(Some(OVERRUN_WARNING_DELAY), term.disowned()).await.is_none()
    {
        tracing::warn!(
            name = &*name,
            is_leader = !term.loss_only().is_lost(),
            "election function has not returned 10 s after its signal to stop; still waiting"
        );
    }
}
