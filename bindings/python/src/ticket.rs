//! A held lock, or several that were acquired together.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use pyo3::prelude::*;
use ticketing::embed::Locks;
use ticketing::{Domain, Grant};

use crate::call::Call;
use crate::completion_queue::CompletionQueue;
use crate::failure::Failure;
use crate::keeping::Keeping;
use crate::process::{Own, SharedBroker};
use crate::refusal::Refusal;
use crate::seconds::{self, Seconds};

/// The core's ticket. The lock is released if the ticket is garbage-collected, except in a forked child,
/// where it belongs to the parent.
#[pyclass(frozen, module = "ticketing._ticketing")]
pub(crate) struct Held {
    /// For a multi-lock ticket, the value of the first lock.
    #[pyo3(get)]
    key: String,
    #[pyo3(get)]
    token: u64,
    /// 0 for a multi-lock ticket, where each lock has its own.
    #[pyo3(get)]
    owner: u64,
    /// For a multi-lock ticket, the key and fencing token of each lock.
    #[pyo3(get)]
    tokens: Vec<(String, u64)>,
    domain: Option<Domain>,
    locks: Own<Mutex<Option<Locks>>>,
    broker: SharedBroker,
}

/// Key, fencing token, owner, domain, and remaining lease in seconds.
type Detached = (String, u64, u64, Option<String>, f64);

/// The result of starting auto-renewal.
#[derive(IntoPyObject)]
pub(crate) enum Kept {
    Keeping(Keeping),
    Failure(Failure),
}

impl Held {
    pub(crate) fn new(broker: SharedBroker, locks: Locks) -> Self {
        let tokens = locks.tickets().iter().map(|ticket| (ticket.key().to_owned(), ticket.token()));
        let (key, token) = tokens.clone().next().unwrap_or_default();
        let (owner, tokens) =
            locks.one().map_or_else(|| (0, tokens.collect()), |ticket| (ticket.owner(), Vec::new()));
        Self {
            key,
            token,
            owner,
            tokens,
            domain: locks.domain(),
            locks: Own::new(Mutex::new(Some(locks))),
            broker,
        }
    }

    fn locks(&self) -> Option<MutexGuard<'_, Option<Locks>>> {
        Some(self.locks.get()?.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Calls `use_them` with the held locks.
    fn with_locks<T>(&self, use_them: impl FnOnce(&Locks) -> T) -> Result<T, Refusal> {
        let locks = self.locks().ok_or(Refusal::Forked)?;
        locks.as_ref().map(use_them).ok_or_else(|| self.gone())
    }

    fn gone(&self) -> Refusal {
        match self.locks.get() {
            Some(_) => Refusal::Gone { key: self.key.clone(), token: self.token },
            None => Refusal::Forked,
        }
    }
}

#[pymethods]
impl Held {
    #[getter]
    fn domain(&self) -> Option<String> {
        self.domain.map(|domain| domain.to_string())
    }

    /// Whether this process is still responsible for releasing the lock.
    fn is_here(&self) -> bool {
        self.locks().is_some_and(|locks| locks.is_some())
    }

    /// Returns the error that explains why the ticket is no longer usable.
    fn why_gone(&self) -> Failure {
        self.gone().into()
    }

    /// A lower bound on the remaining lease, in seconds. 0 if the lease has expired or this ticket is no
    /// longer responsible for the release.
    fn remaining(&self) -> f64 {
        self.locks().and_then(|locks| Some(locks.as_ref()?.remaining().as_secs_f64())).unwrap_or(0.0)
    }

    /// Rechecks the required minimum remaining lease when the caller receives the ticket, because its
    /// event loop or other threads may have delayed it since the grant. If too little remains, releases
    /// the lock and returns the error.
    fn check_lease(&self) -> Option<Failure> {
        let mut locks = self.locks()?;
        let failure = Failure::plain(&locks.as_ref()?.check_lease().err()?);
        let late = locks.take();
        drop(locks);
        drop(late);
        Some(failure)
    }

    /// Releases the lock.
    fn release(&self, queue: Option<&Bound<'_, CompletionQueue>>, number: u64) -> Call {
        let locks = self.locks().and_then(|mut locks| locks.take());
        let release = locks.map(Locks::release);
        Call::start(&self.broker, queue.map(Bound::get), number, release.ok_or_else(|| self.gone()))
    }

    /// Renews the lease.
    fn renew(
        &self,
        queue: Option<&Bound<'_, CompletionQueue>>,
        number: u64,
        lease: Seconds<'_, '_>,
    ) -> PyResult<Call> {
        let lease = seconds::read("lease", lease)?;
        let renewal = lease.and_then(|lease| self.with_locks(|locks| locks.renew(lease)));
        Ok(Call::start(&self.broker, queue.map(Bound::get), number, renewal))
    }

    /// Auto-renews the lease until the lock is released or lost, for at most `up_to`.
    fn keep(&self, up_to: Seconds<'_, '_>) -> PyResult<Kept> {
        let up_to = seconds::read("up_to", up_to)?;
        let kept = up_to.and_then(|up_to| self.with_locks(|locks| locks.keep(up_to)));
        Ok(match kept {
            Ok(Ok(kept)) => Kept::Keeping(Keeping::new(Arc::clone(&self.broker), kept)),
            Ok(Err(error)) => Kept::Failure(Failure::plain(&error)),
            Err(refusal) => Kept::Failure(refusal.into()),
        })
    }

    /// Releases the lock in the background, without waiting for garbage collection.
    fn let_go(&self) {
        let locks = self.locks().and_then(|mut locks| locks.take());
        drop(locks);
    }

    /// Detaches each lock, so that it can be released by key and token. Returns `None` if the ticket is
    /// no longer usable.
    fn detach(&self) -> Option<Vec<Detached>> {
        let locks = self.locks().and_then(|mut locks| locks.take())?;
        let detached = |Grant { key, token, owner, domain, remaining }| {
            (key, token, owner, domain.map(|domain: Domain| domain.to_string()), remaining.as_secs_f64())
        };
        Some(locks.detach().into_iter().map(detached).collect())
    }
}
