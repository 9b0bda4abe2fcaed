//! What is held, be it one lock or several: how it is renewed, kept and given back.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use ticketing::embed::{Embedded, Locks};
use ticketing::{Grant, Ticket};

use crate::error::{Failure, TicketError};
use crate::kept::Kept;
use crate::process::Own;
use crate::settings::duration;

/// What a `Ticket` and `Tickets` have in common.
#[derive(Debug)]
pub(crate) struct Held {
    /// That of the first lock, where there are several.
    pub(crate) key: String,
    pub(crate) token: u64,
    /// None where there are several: each has its own.
    pub(crate) owner: Option<u64>,
    /// Name and fencing token of each.
    pub(crate) tokens: Vec<(String, u64)>,
    pub(crate) domain: Option<String>,
    here: Own<Here>,
}

/// What a fork does not have.
#[derive(Debug)]
struct Here {
    /// Until somebody takes them.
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
        let here = Own::new(Here { locks: Mutex::new(Some(locks)), embedded: embedded.clone() });
        Arc::new(Self { key, token, owner, tokens, domain, here })
    }

    pub(crate) fn embedded(&self) -> Result<&Embedded, TicketError> {
        Ok(&self.here.get()?.embedded)
    }

    /// In seconds.
    pub(crate) fn remaining(&self) -> f64 {
        self.look(|locks| locks.remaining().as_secs_f64()).unwrap_or(0.0)
    }

    pub(crate) async fn renew(&self, lease: f64) -> Result<(), Failure> {
        let lease = duration("lease", lease)?;
        // Whoever releases them meanwhile does not wait for this.
        let renewal = self.look(|locks| locks.renew(lease))?;
        Ok(renewal.await?)
    }

    pub(crate) fn keep(&self, up_to: f64) -> Result<Arc<Kept>, TicketError> {
        let up_to = duration("up_to", up_to)?;
        let kept = self.look(|locks| locks.keep(up_to))?;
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

    /// That it was released or detached before.
    pub(crate) fn is_over(&self) -> TicketError {
        let names: Vec<_> = self.tokens.iter().map(|(key, _)| format!("{key:?}")).collect();
        TicketError::NotHeld {
            reason: format!("lock {}: this ticket was already released or detached", names.join(", ")),
            key: Some(self.key.clone()),
            owner: self.owner,
            token: Some(self.token),
        }
    }

    fn take(&self) -> Result<Locks, TicketError> {
        self.here.get()?.locks().take().ok_or_else(|| self.is_over())
    }

    fn look<R>(&self, at: impl FnOnce(&Locks) -> R) -> Result<R, TicketError> {
        self.here.get()?.locks().as_ref().map(at).ok_or_else(|| self.is_over())
    }
}

impl Here {
    /// Nothing here is left half done by a panic.
    fn locks(&self) -> MutexGuard<'_, Option<Locks>> {
        self.locks.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
