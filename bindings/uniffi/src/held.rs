//! Renewal, auto-renewal and release of one or more held locks.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use ticketing::embed::{Embedded, Locks};
use ticketing::{Grant, Ticket};

use crate::error::{Failure, TicketError};
use crate::kept::Kept;
use crate::process::ForkGuard;
use crate::settings::duration;

/// The implementation shared by `Ticket` and `Tickets`.
#[derive(Debug)]
pub(crate) struct Held {
    /// The key of the first lock, if there are several.
    pub(crate) key: String,
    pub(crate) token: u64,
    /// `None` for multiple locks, because each has its own owner ID.
    pub(crate) owner: Option<u64>,
    /// The key and fencing token of each lock.
    pub(crate) tokens: Vec<(String, u64)>,
    pub(crate) domain: Option<String>,
    local: ForkGuard<ProcessLocal>,
}

/// State that is inaccessible in a forked child.
#[derive(Debug)]
struct ProcessLocal {
    /// `None` once released or detached.
    locks: Mutex<Option<Locks>>,
    embedded: Embedded,
}

impl Held {
    pub(crate) fn new(locks: Locks, embedded: &Embedded) -> Arc<Self> {
        let tokens = locks.tickets().iter().map(|ticket| (ticket.key().to_owned(), ticket.token()));
        let tokens: Vec<_> = tokens.collect();
        let (key, token) = tokens.first().cloned().unwrap_or_default();
        let owner = locks.one().map(Ticket::owner);
        let domain = locks.domain().map(|domain| domain.to_string());
        let local =
            ForkGuard::new(ProcessLocal { locks: Mutex::new(Some(locks)), embedded: embedded.clone() });
        Arc::new(Self { key, token, owner, tokens, domain, local })
    }

    pub(crate) fn embedded(&self) -> Result<&Embedded, TicketError> {
        Ok(&self.local.get()?.embedded)
    }

    /// The remaining lease time, in seconds.
    pub(crate) fn remaining(&self) -> f64 {
        self.with_locks(|locks| locks.remaining().as_secs_f64()).unwrap_or(0.0)
    }

    pub(crate) async fn renew(&self, lease: f64) -> Result<(), Failure> {
        let lease = duration("lease", lease)?;
        // Await outside the mutex, so that a concurrent release does not wait for the renewal.
        let renewal = self.with_locks(|locks| locks.renew(lease))?;
        Ok(renewal.await?)
    }

    pub(crate) fn keep(&self, up_to: f64) -> Result<Arc<Kept>, TicketError> {
        let up_to = duration("up_to", up_to)?;
        let kept = self.with_locks(|locks| locks.keep(up_to))?;
        Ok(Kept::new(kept?, self.embedded()?))
    }

    pub(crate) async fn release(&self) -> Result<(), Failure> {
        Ok(self.take()?.release().await?)
    }

    pub(crate) fn detach(&self) -> Result<Vec<Grant>, TicketError> {
        Ok(self.take()?.detach())
    }

    pub(crate) fn give_back(&self) {
        drop(self.take());
    }

    /// The error for a ticket that was already released or detached.
    pub(crate) fn not_held_error(&self) -> TicketError {
        let names: Vec<_> = self.tokens.iter().map(|(key, _)| format!("{key:?}")).collect();
        TicketError::NotHeld {
            reason: format!("lock {}: this ticket was already released or detached", names.join(", ")),
            key: Some(self.key.clone()),
            owner: self.owner,
            token: Some(self.token),
        }
    }

    fn take(&self) -> Result<Locks, TicketError> {
        self.local.get()?.locks().take().ok_or_else(|| self.not_held_error())
    }

    fn with_locks<R>(&self, f: impl FnOnce(&Locks) -> R) -> Result<R, TicketError> {
        self.local.get()?.locks().as_ref().map(f).ok_or_else(|| self.not_held_error())
    }
}

impl ProcessLocal {
    /// Ignores poisoning: a panic cannot leave this state inconsistent.
    fn locks(&self) -> MutexGuard<'_, Option<Locks>> {
        self.locks.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
