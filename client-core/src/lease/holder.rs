//! Connects the state of held locks to their client's clock. Tickets, signals and blocks are views of a [`Holder`].

use std::iter::{once, repeat_with};
use std::sync::Arc;
use std::time::Duration;

use crate::broker::Shared;
use crate::operation::error::{Cause, TicketError};
use crate::state::acquisition::{Acquisition, Lock};
use crate::state::lifecycle::{Lifecycle, Loss, Moment, ReleaseStep, Rules};
use crate::system::threads::yield_now;
use crate::types::loss_reason::{LossCause, LossReason};

/// How often to recheck the clock. Timers stop during suspend, but the lease keeps running.
pub(crate) const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The locks of one acquire, and their client. Dropping it has no effect on the locks.
#[derive(Clone, Debug)]
pub(crate) struct Holder {
    pub(crate) shared: Arc<Shared>,
    pub(crate) acquisition: Arc<Acquisition>,
}

/// One lock of a [`Holder`].
#[derive(Clone)]
pub(crate) struct Lease {
    pub(crate) holder: Holder,
    pub(crate) index: usize,
}

impl Holder {
    /// Applies an event at the current time.
    pub(crate) fn update<T>(&self, event: impl FnOnce(&mut Lifecycle, Moment) -> T) -> T {
        let now = self.shared.moment();
        self.acquisition.update_with(|lifecycle| event(lifecycle, now), || self.shared.connection_error())
    }

    /// See [`Acquisition::explain`].
    pub(crate) fn explain(&self, reason: LossReason) -> LossCause {
        self.acquisition.explain(reason, || self.shared.connection_error())
    }

    /// Reads the state, after firing the signals that are due.
    pub(crate) fn observe<T>(&self, query: impl FnOnce(&Lifecycle) -> T) -> T {
        self.update(|lifecycle, now| {
            lifecycle.observe(now);
            query(lifecycle)
        })
    }

    /// Waits until `query` has a result.
    pub(crate) async fn wait_for<T>(&self, query: impl Fn(&Lifecycle) -> Option<T>) -> T {
        loop {
            // Created before the check, so that it cannot miss an event.
            let changed = self.acquisition.changed();
            match self.observe(|lifecycle| (query(lifecycle), lifecycle.loss_time())) {
                (Some(result), _) => return result,
                (None, None) => changed.await,
                (None, Some(loss_time)) => tokio::select! {
                    biased;
                    () = changed => {}
                    () = self.pause_towards(loss_time) => yield_now().await,
                },
            }
        }
    }

    /// Sleeps until `time`, or until the clock must be checked again.
    pub(crate) async fn pause_towards(&self, time: u64) {
        self.shared.pause(self.shared.left(time).min(CLOCK_CHECK_INTERVAL)).await;
    }

    /// The time until the first of the leases expires.
    pub(crate) fn left(&self) -> Duration {
        self.shared.left(self.acquisition.read(|lifecycle| lifecycle.expiry(lifecycle.earliest().0)))
    }

    pub(crate) fn leases(&self) -> impl Iterator<Item = Lease> {
        (0..self.acquisition.locks.len()).map(|index| Lease { holder: self.clone(), index })
    }

    /// See [`Lifecycle::release_step`].
    pub(crate) fn release_step(&self, lock: usize, now: u64) -> ReleaseStep {
        self.acquisition.read(|lifecycle| lifecycle.release_step(lock, now))
    }

    /// An error with the key and token of a lock.
    pub(crate) fn error(&self, cause: Cause, lock: usize) -> TicketError {
        match self.acquisition.locks.get(lock) {
            Some(Lock { key, token }) => cause.for_token(key, *token),
            None => cause.into(),
        }
    }

    /// Fails with a loss, for each lock that it affects.
    pub(crate) fn report(&self, loss: Option<Loss>) -> Result<(), TicketError> {
        let Some(loss) = loss else { return Ok(()) };
        // The message joins those of all locks, so only the first has the details.
        let causes = once(self.explain(loss.reason)).chain(repeat_with(|| loss.reason.into()));
        let locks = self.acquisition.affected(loss).into_iter().zip(causes);
        TicketError::merge(locks.map(|(lock, cause)| Err(self.error(Cause::Lost(cause), lock))))
    }
}

impl Lease {
    /// The lease of a single lock that the client has not registered yet.
    pub(crate) fn new(shared: &Arc<Shared>, lock: Lock, rules: Rules, granted_at: u64, expiry: u64) -> Self {
        let acquisition = Acquisition::new([lock].into(), rules, granted_at, [expiry]);
        Self { holder: Holder { shared: Arc::clone(shared), acquisition }, index: 0 }
    }

    #[expect(clippy::indexing_slicing, reason = "a lease is created only for a lock of its holder")]
    pub(crate) fn lock(&self) -> &Lock {
        &self.holder.acquisition.locks[self.index]
    }

    /// See [`Lifecycle::expiry`].
    pub(crate) fn expiry(&self) -> u64 {
        self.holder.acquisition.read(|lifecycle| lifecycle.expiry(self.index))
    }

    pub(crate) fn left(&self) -> Duration {
        self.holder.shared.left(self.expiry())
    }

    pub(crate) fn error(&self, cause: Cause) -> TicketError {
        cause.for_token(&self.lock().key, self.lock().token)
    }
}
