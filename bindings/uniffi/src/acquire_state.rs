//! The progress and outcome of an acquire.

#[cfg(unix)]
use std::sync::Weak;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use ticketing::embed::Locks;
use tokio::sync::SetOnce;

use crate::error::TicketError;
use crate::settings::duration;
#[cfg(unix)]
use crate::waker::PipeWaker;

/// State shared between an acquire's task and its handle.
#[derive(Debug)]
pub(crate) struct AcquireState {
    state: Mutex<State>,
    completed: SetOnce<()>,
}

#[derive(Debug)]
struct State {
    outcome: Outcome,
    cancelled: bool,
    /// Notified on completion.
    #[cfg(unix)]
    wakers: Vec<Weak<PipeWaker>>,
}

#[derive(Debug)]
enum Outcome {
    None,
    Held(Locks),
    Taken,
    /// The client core returned an error.
    Failed(Arc<ticketing::TicketError>),
    /// The acquire was cancelled, or its task was dropped without a result.
    Dropped(TicketError),
}

impl AcquireState {
    pub(crate) fn new() -> Self {
        let state = State {
            outcome: Outcome::None,
            cancelled: false,
            #[cfg(unix)]
            wakers: Vec::new(),
        };
        Self { state: Mutex::new(state), completed: SetOnce::new() }
    }

    /// Records the outcome. Called once, on the client's I/O thread.
    pub(crate) fn complete(&self, outcome: Option<Result<Locks, ticketing::TicketError>>) {
        let mut state = self.state();
        let mut late = None;
        state.outcome = match outcome {
            Some(Ok(locks)) if state.cancelled => {
                late = Some(locks);
                Outcome::Dropped(TicketError::cancelled())
            }
            Some(Ok(locks)) => Outcome::Held(locks),
            Some(Err(error)) => Outcome::Failed(Arc::new(error)),
            None if state.cancelled => Outcome::Dropped(TicketError::cancelled()),
            None => Outcome::Dropped(TicketError::no_result()),
        };
        #[cfg(unix)]
        for waker in state.wakers.drain(..) {
            PipeWaker::wake(&waker);
        }
        drop(state);
        drop(late);
        // Cannot fail: an acquire completes only once.
        let _ = self.completed.set(());
    }

    /// Waits for the acquire to complete.
    pub(crate) async fn join(&self) {
        self.completed.wait().await;
    }

    /// Marks a pending acquire as cancelled, or releases untaken locks. Returns whether the task still
    /// has to be cancelled.
    pub(crate) fn cancel(&self) -> bool {
        let mut state = self.state();
        let released = match state.outcome {
            Outcome::None => {
                state.cancelled = true;
                return true;
            }
            Outcome::Held(_) => {
                std::mem::replace(&mut state.outcome, Outcome::Dropped(TicketError::cancelled()))
            }
            Outcome::Taken | Outcome::Failed(_) | Outcome::Dropped(_) => return false,
        };
        drop(state);
        drop(released);
        false
    }

    pub(crate) fn take(&self) -> Result<Locks, TicketError> {
        self.recheck_lease();
        let mut state = self.state();
        match &state.outcome {
            Outcome::None => Err(TicketError::invalid("the acquire is still pending; join it first")),
            Outcome::Taken => Err(TicketError::invalid("the ticket of this acquire was already taken")),
            Outcome::Failed(error) => Err(TicketError::from(&**error)),
            Outcome::Dropped(error) => Err(error.clone()),
            Outcome::Held(_) => match std::mem::replace(&mut state.outcome, Outcome::Taken) {
                Outcome::Held(locks) => Ok(locks),
                Outcome::None | Outcome::Taken | Outcome::Failed(_) | Outcome::Dropped(_) => {
                    Err(TicketError::no_result())
                }
            },
        }
    }

    /// Releases the locks if too little lease time remains. The caller may take them long after the
    /// grant.
    fn recheck_lease(&self) {
        let mut state = self.state();
        if let Outcome::Held(locks) = &state.outcome
            && let Err(late) = locks.check_lease()
        {
            let released = std::mem::replace(&mut state.outcome, Outcome::Failed(Arc::new(late)));
            drop(state);
            drop(released);
        }
    }

    /// Resolves an indeterminate acquire. Returns whether the lock is held.
    pub(crate) async fn verify(&self, timeout: f64) -> Result<bool, TicketError> {
        let timeout = duration("timeout", timeout)?;
        let indeterminate = self
            .failure()
            .ok_or_else(|| TicketError::invalid("only an indeterminate acquire can be verified"))?;
        match indeterminate.verify(timeout).await? {
            ticketing::Verdict::Held(ticket) => {
                self.state().outcome = Outcome::Held(ticket.into());
                Ok(true)
            }
            ticketing::Verdict::NotAcquired => Ok(false),
        }
    }

    fn failure(&self) -> Option<Arc<ticketing::TicketError>> {
        match &self.state().outcome {
            Outcome::Failed(error) => Some(Arc::clone(error)),
            Outcome::None | Outcome::Held(_) | Outcome::Taken | Outcome::Dropped(_) => None,
        }
    }

    /// Notifies `waker` on completion, or immediately if the acquire has already completed.
    #[cfg(unix)]
    pub(crate) fn wake_on_completion(&self, waker: Weak<PipeWaker>) {
        let mut state = self.state();
        match state.outcome {
            Outcome::None => {
                // Prune abandoned waits so that the list does not grow without bound.
                state.wakers.retain(|waker| waker.strong_count() > 0);
                state.wakers.push(waker);
            }
            Outcome::Held(_) | Outcome::Taken | Outcome::Failed(_) | Outcome::Dropped(_) => {
                PipeWaker::wake(&waker);
            }
        }
    }

    /// Ignores poisoning: a panic cannot leave this state inconsistent.
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
