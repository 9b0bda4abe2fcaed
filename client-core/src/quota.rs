//! How many requests may be pending at once, and the releases that nobody waits for: each of them
//! brings its permit, which bounds how many there are.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::mpsc;

use crate::clock::SECOND;
use crate::held_locks::Lock;

/// How many dropped tickets may wait for their release.
const MAX_DROPPED: usize = 16_384;

/// From the request to the end of all tries; never what is left of the lease.
pub(crate) const RELEASE_TIMEOUT: u64 = 5 * SECOND;

/// What a pending request counts as. Releases have a bound of their own, so
/// that waiting acquires can never keep a lock from being given back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum QuotaClass {
    Acquire,
    /// The release of a grant that came too late for its acquire, in whose place it
    /// stands: however many acquires are given up at once, there is room for it.
    Late,
    Release,
    Renewal,
    /// The release of a ticket that was dropped.
    Dropped,
}

/// The bounds of a broker, and how much of them is in use.
#[derive(Debug)]
pub(crate) struct Quotas {
    max_pending: usize,
    pending: [AtomicUsize; 5],
    compensations: mpsc::UnboundedSender<Compensation>,
    now: fn() -> u64,
}

/// The right to have one request pending.
pub(crate) struct Permit {
    quotas: Arc<Quotas>,
    class: QuotaClass,
}

/// A lock to give back.
pub(crate) struct Release {
    pub(crate) lock: Lock,
    pub(crate) permit: Permit,
    pub(crate) until: u64,
}

/// A release that nobody waits for.
pub(crate) enum Compensation {
    New(Release),
    /// Its caller has gone since it began.
    UnderWay(Lock, Background),
}

/// A release that tells nobody but the log how it ends.
pub(crate) type Background = Pin<Box<dyn Future<Output = ()> + Send>>;

impl Release {
    pub(crate) fn new(permit: Permit, lock: Lock) -> Self {
        let until = (permit.quotas.now)().saturating_add(RELEASE_TIMEOUT);
        Self { lock, permit, until }
    }
}

impl Quotas {
    pub(crate) fn new(
        max_pending: usize,
        compensations: mpsc::UnboundedSender<Compensation>,
        now: fn() -> u64,
    ) -> Self {
        Self { max_pending, pending: Default::default(), compensations, now }
    }

    pub(crate) const fn max_pending(&self) -> usize {
        self.max_pending
    }

    /// The right to one more request, unless the bound is reached.
    pub(crate) fn admit(self: &Arc<Self>, class: QuotaClass) -> Option<Permit> {
        let permit = self.admit_beyond(class);
        let (pending, most) = match class {
            QuotaClass::Acquire => {
                (self.pending(QuotaClass::Acquire) + self.pending(QuotaClass::Late), self.max_pending)
            }
            QuotaClass::Late | QuotaClass::Release | QuotaClass::Renewal => {
                (self.pending(class), self.max_pending)
            }
            QuotaClass::Dropped => (self.pending(class), MAX_DROPPED),
        };
        (pending <= most).then_some(permit)
    }

    /// The right to one more request whatever is pending; its own queue bounds it.
    pub(crate) fn admit_beyond(self: &Arc<Self>, class: QuotaClass) -> Permit {
        self.count(class).fetch_add(1, Ordering::AcqRel);
        Permit { quotas: Arc::clone(self), class }
    }

    /// How many requests are pending, records of unanswered ones included.
    pub(crate) fn pending(&self, class: QuotaClass) -> usize {
        self.count(class).load(Ordering::Acquire)
    }

    const fn count(&self, class: QuotaClass) -> &AtomicUsize {
        let [acquires, late, releases, renewals, dropped] = &self.pending;
        match class {
            QuotaClass::Acquire => acquires,
            QuotaClass::Late => late,
            QuotaClass::Release => releases,
            QuotaClass::Renewal => renewals,
            QuotaClass::Dropped => dropped,
        }
    }

    /// Gives back the lock of a ticket that was dropped.
    pub(crate) fn release_in_background(self: &Arc<Self>, lock: Lock) {
        match self.admit(QuotaClass::Dropped) {
            Some(permit) => self.compensate(Compensation::New(Release::new(permit, lock))),
            None => tracing::warn!(
                key = &*lock.key,
                token = lock.token,
                "too many tickets were dropped at once: a lock is left to its lease"
            ),
        }
    }

    /// Gives back the locks of all tickets, however many there are: as many tickets were there before.
    pub(crate) fn release_all(self: &Arc<Self>, locks: Vec<Lock>) {
        for lock in locks {
            let permit = self.admit_beyond(QuotaClass::Dropped);
            self.compensate(Compensation::New(Release::new(permit, lock)));
        }
    }

    /// Queues a release that nobody waits for. With the broker gone, the lease has to
    /// end the lock.
    pub(crate) fn compensate(&self, compensation: Compensation) {
        if let Err(refused) = self.compensations.send(compensation) {
            let (Compensation::New(Release { lock, .. }) | Compensation::UnderWay(lock, _)) = &refused.0;
            tracing::warn!(
                key = &*lock.key,
                token = lock.token,
                "the broker is closed: a lock that was not released is left to its lease"
            );
        }
    }
}

impl Permit {
    /// Gives back a lock that was granted to nobody: its release takes the place of the acquire.
    pub(crate) fn release_in_background(mut self, lock: Lock) {
        let quotas = Arc::clone(&self.quotas);
        quotas.count(QuotaClass::Late).fetch_add(1, Ordering::AcqRel);
        quotas.count(self.class).fetch_sub(1, Ordering::AcqRel);
        self.class = QuotaClass::Late;
        quotas.compensate(Compensation::New(Release::new(self, lock)));
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.quotas.count(self.class).fetch_sub(1, Ordering::AcqRel);
    }
}

impl fmt::Debug for Permit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Permit").field(&self.class).finish()
    }
}
