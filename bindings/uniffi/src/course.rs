//! How far an acquire is, and what came of it.

#[cfg(unix)]
use std::sync::Weak;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use ticketing::embed::Locks;
use tokio::sync::SetOnce;

#[cfg(unix)]
use crate::bell::Bell;
use crate::error::TicketError;
use crate::settings::duration;

/// How far it is.
#[derive(Debug)]
pub(crate) struct Course {
    state: Mutex<State>,
    over: SetOnce<()>,
}

#[derive(Debug)]
struct State {
    outcome: Outcome,
    cancelled: bool,
    /// To be rung when it is over.
    #[cfg(unix)]
    bells: Vec<Weak<Bell>>,
}

#[derive(Debug)]
enum Outcome {
    None,
    Held(Locks),
    Taken,
    /// What the client core said.
    Failed(Arc<ticketing::TicketError>),
    /// It was cancelled, or ended without a word.
    Dropped(TicketError),
}

impl Course {
    pub(crate) fn new() -> Self {
        let state = State {
            outcome: Outcome::None,
            cancelled: false,
            #[cfg(unix)]
            bells: Vec::new(),
        };
        Self { state: Mutex::new(state), over: SetOnce::new() }
    }

    /// On the broker's thread, once.
    pub(crate) fn end(&self, outcome: Option<Result<Locks, ticketing::TicketError>>) {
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
            None => Outcome::Dropped(TicketError::of_nothing()),
        };
        #[cfg(unix)]
        for bell in state.bells.drain(..) {
            Bell::ring(&bell);
        }
        drop(state);
        drop(late);
        // It ends once.
        let _ = self.over.set(());
    }

    /// Waits until it is over.
    pub(crate) async fn join(&self) {
        self.over.wait().await;
    }

    /// Whether there is something left to cancel.
    pub(crate) fn cancel(&self) -> bool {
        let mut state = self.state();
        let given_back = match state.outcome {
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
        drop(given_back);
        false
    }

    pub(crate) fn take(&self) -> Result<Locks, TicketError> {
        self.look_again();
        let mut state = self.state();
        match &state.outcome {
            Outcome::None => Err(TicketError::invalid("the acquire is still pending; join it first")),
            Outcome::Taken => Err(TicketError::invalid("the ticket of this acquire was already taken")),
            Outcome::Failed(error) => Err(TicketError::from(&**error)),
            Outcome::Dropped(error) => Err(error.clone()),
            Outcome::Held(_) => match std::mem::replace(&mut state.outcome, Outcome::Taken) {
                Outcome::Held(locks) => Ok(locks),
                Outcome::None | Outcome::Taken | Outcome::Failed(_) | Outcome::Dropped(_) => {
                    Err(TicketError::of_nothing())
                }
            },
        }
    }

    /// Gives back what is held if too little of a lease is left: whoever comes for it may have been
    /// busy with something else since the grant.
    fn look_again(&self) {
        let mut state = self.state();
        if let Outcome::Held(locks) = &state.outcome
            && let Err(late) = locks.check_lease()
        {
            let given_back = std::mem::replace(&mut state.outcome, Outcome::Failed(Arc::new(late)));
            drop(state);
            drop(given_back);
        }
    }

    /// Whether what was uncertain is held after all.
    pub(crate) async fn verify(&self, timeout: f64) -> Result<bool, TicketError> {
        let timeout = duration("timeout", timeout)?;
        let uncertain = self
            .failure()
            .ok_or_else(|| TicketError::invalid("only an indeterminate acquire can be verified"))?;
        match uncertain.verify(timeout).await? {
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

    /// Rings a bell when it is over; at once if it is.
    #[cfg(unix)]
    pub(crate) fn ring_at_end(&self, bell: Weak<Bell>) {
        let mut state = self.state();
        match state.outcome {
            Outcome::None => {
                // As many as wait, not as have ever waited.
                state.bells.retain(|bell| bell.strong_count() > 0);
                state.bells.push(bell);
            }
            Outcome::Held(_) | Outcome::Taken | Outcome::Failed(_) | Outcome::Dropped(_) => Bell::ring(&bell),
        }
    }

    /// Nothing here is left half done by a panic.
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
