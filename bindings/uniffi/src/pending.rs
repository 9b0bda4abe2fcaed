//! A submitted request, owned by a foreign object or future.

use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

use ticketing::bridge::{Call, ErrorCode, ErrorInfo, ForkGuard, Handle, Output, Request};

use crate::error::TicketError;
use crate::warnings;

type Outcome = Result<Output, ErrorInfo>;

/// Submits the request and awaits its result.
pub(crate) async fn run(request: Request) -> Outcome {
    let pending = Pending::submit(request);
    pending.call.completed().await;
    warnings::flush();
    pending.call.claim()
}

/// A submitted request. Dropping it cancels the request.
#[derive(Debug, uniffi::Object)]
pub struct Pending {
    pub(crate) call: Call,
    /// An outcome that was claimed but not handed out. An error stays here, so that it can be verified.
    outcome: ForkGuard<Mutex<Option<Outcome>>>,
    /// Auto-renewed locks that were returned to Ruby, which can lose them to a signal before it has stored them.
    pub(crate) delivered: OnceLock<Handle>,
}

#[uniffi::export]
impl Pending {
    /// Cancels the request, unless its result was taken.
    pub fn cancel(&self) -> Result<(), TicketError> {
        let mut outcome = self.outcome()?;
        self.call.cancel();
        if let Some(Ok(Output::Acquired(handle))) = &*outcome {
            handle.abandon();
            *outcome = Some(Err(ErrorInfo::new(ErrorCode::Cancelled, "the call was cancelled")));
        }
        Ok(())
    }
}

impl Pending {
    pub(crate) fn submit(request: Request) -> Self {
        // A forked child needs its own subscription.
        warnings::subscribe();
        Self { call: request.submit(), outcome: ForkGuard::new(Mutex::new(None)), delivered: OnceLock::new() }
    }

    pub(crate) async fn join(&self) -> Result<(), ErrorInfo> {
        self.call.completed().await;
        self.outcome().map(drop)
    }

    /// Takes the result of a completed request. An error is returned on every call.
    pub(crate) fn take(&self) -> Outcome {
        warnings::flush();
        let mut stored = self.completed_outcome()?;
        let outcome = match stored.take() {
            None => self.call.claim(),
            Some(Ok(Output::Acquired(handle))) => handle.check().map(|()| Output::Acquired(handle)),
            Some(outcome) => outcome,
        };
        *stored = outcome.as_ref().err().cloned().map(Err);
        outcome
    }

    /// Takes the locks of a completed acquire or adoption.
    pub(crate) fn take_handle(&self) -> Result<Handle, ErrorInfo> {
        let output = self.take()?;
        if matches!(output, Output::Done) {
            return Err(ErrorInfo::new(ErrorCode::Cancelled, "the elector was stopped"));
        }
        if let Output::Acquired(handle) = output { Ok(handle) } else { Err(unexpected_output()) }
    }

    /// Returns the request that resolves an indeterminate acquire.
    pub(crate) fn verification(&self, timeout: f64) -> Result<Request, ErrorInfo> {
        match self.completed_outcome()?.get_or_insert_with(|| self.call.claim()) {
            Err(error) => Ok(error.verify(timeout)),
            Ok(_) => Err(ErrorInfo::invalid("only an indeterminate acquire can be verified")),
        }
    }

    /// Resolves an indeterminate acquire. If the lock is held, it becomes the result.
    pub(crate) async fn verify(&self, timeout: f64) -> Result<bool, ErrorInfo> {
        let output = run(self.verification(timeout)?).await?;
        let is_held = matches!(output, Output::Acquired(_));
        if is_held {
            *self.outcome()? = Some(Ok(output));
        }
        Ok(is_held)
    }

    fn completed_outcome(&self) -> Result<MutexGuard<'_, Option<Outcome>>, ErrorInfo> {
        if !self.call.is_complete() {
            return Err(ErrorInfo::invalid("the acquire is still pending; join it first"));
        }
        self.outcome()
    }

    fn outcome(&self) -> Result<MutexGuard<'_, Option<Outcome>>, ErrorInfo> {
        let forked = || ErrorInfo::new(ErrorCode::Forked, "this call belongs to the parent process");
        Ok(self.outcome.get().ok_or_else(forked)?.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        // In a forked child, the request belongs to the parent.
        let _ = self.cancel();
    }
}

/// The error for a result that the request cannot have.
pub(crate) fn unexpected_output() -> ErrorInfo {
    ErrorInfo::new(ErrorCode::Panic, "the request returned an unexpected result (a bug in this library)")
}
