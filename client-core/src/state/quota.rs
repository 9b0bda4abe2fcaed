//! Limits on pending requests, and the background release queue. Each queued release holds a permit, which
//! bounds the queue.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::mpsc;

use crate::state::acquisition::{BackgroundEnd, Lock};
pub(crate) use crate::state::lifecycle::RELEASE_TIMEOUT;

/// Maximum number of dropped tickets awaiting release and, separately, of cleanups.
const MAX_DROPPED: usize = 16_384;

/// The quota that a request counts against. Releases have their own, so that waiting acquires can never block
/// a release.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum QuotaClass {
    Acquire,
    /// A chained acquire. It only saves a round trip, so it must not use up the quota of the other acquires.
    Chained,
    /// The release of a grant that arrived after its acquire was abandoned. It inherits the acquire's permit,
    /// so it is admitted however many acquires are abandoned at once.
    Late,
    Release,
    Renewal,
    /// An adoption, which lasts until it gets a response. A set counts once.
    Adoption,
    /// The request of an adoption for one key. The adoptions and their key limit bound these.
    AdoptedKey,
    /// The release of a dropped ticket.
    Dropped,
    /// A lock whose end is decided, but not complete. The number of tickets bounds these.
    Ending,
    /// The cleanup after an indeterminate `hold`, and its requests. A close does not wait for these.
    Cleanup,
}

/// A client's request limits and current usage.
#[derive(Debug)]
pub(crate) struct Quotas {
    max_pending: usize,
    pending: [AtomicUsize; 10],
    compensations: mpsc::UnboundedSender<Compensation>,
    now: fn() -> u64,
}

/// A permit for one pending request.
pub(crate) struct Permit {
    quotas: Arc<Quotas>,
    class: QuotaClass,
}

/// A release request.
pub(crate) struct Release {
    pub(crate) lock: Lock,
    /// The end of the minimum hold, at which the server is to release the lock.
    pub(crate) deferred_to: Option<u64>,
    /// Receives the outcome, if the release ends a ticket.
    pub(crate) end: Option<BackgroundEnd>,
    pub(crate) permit: Permit,
    pub(crate) until: u64,
}

/// A background release.
pub(crate) enum Compensation {
    New(Release),
    /// An in-flight release whose caller dropped the future.
    InFlight(Lock, Background),
    Orphan(Orphan),
}

/// An abandoned acquire whose outcome is unknown.
pub(crate) struct Orphan {
    pub(crate) key: Arc<str>,
    pub(crate) owner: u64,
    pub(crate) permit: Permit,
    pub(crate) until: u64,
}

/// A release future that only logs its outcome.
pub(crate) type Background = Pin<Box<dyn Future<Output = ()> + Send>>;

impl Release {
    pub(crate) fn new(permit: Permit, lock: Lock) -> Self {
        let until = (permit.quotas.now)().saturating_add(RELEASE_TIMEOUT);
        Self { lock, deferred_to: None, end: None, permit, until }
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

    /// Returns a permit, or `None` if the limit is reached.
    pub(crate) fn admit(self: &Arc<Self>, class: QuotaClass) -> Option<Permit> {
        let permit = self.admit_unbounded(class);
        let (pending, limit) = match class {
            QuotaClass::Acquire => {
                (self.pending(QuotaClass::Acquire) + self.pending(QuotaClass::Late), self.max_pending)
            }
            QuotaClass::Chained
            | QuotaClass::Late
            | QuotaClass::Release
            | QuotaClass::Renewal
            | QuotaClass::Adoption
            | QuotaClass::AdoptedKey
            | QuotaClass::Ending => (self.pending(class), self.max_pending),
            QuotaClass::Dropped | QuotaClass::Cleanup => (self.pending(class), MAX_DROPPED),
        };
        (pending <= limit).then_some(permit)
    }

    /// Returns a permit regardless of the limit, for requests that are bounded elsewhere.
    pub(crate) fn admit_unbounded(self: &Arc<Self>, class: QuotaClass) -> Permit {
        self.add(class);
        Permit { quotas: Arc::clone(self), class }
    }

    /// Counts a request without a permit. The caller must [remove](Self::remove) it.
    pub(crate) fn add(&self, class: QuotaClass) {
        self.count(class).fetch_add(1, Ordering::AcqRel);
    }

    pub(crate) fn remove(&self, class: QuotaClass) {
        self.count(class).fetch_sub(1, Ordering::AcqRel);
    }

    /// Returns the number of pending requests, including records of unanswered ones.
    pub(crate) fn pending(&self, class: QuotaClass) -> usize {
        self.count(class).load(Ordering::Acquire)
    }

    #[expect(clippy::indexing_slicing, reason = "each class has an element")]
    const fn count(&self, class: QuotaClass) -> &AtomicUsize {
        &self.pending[class as usize]
    }

    /// Releases a lock whose outcome no caller awaits.
    pub(crate) fn release_in_background(self: &Arc<Self>, lock: Lock, end: Option<BackgroundEnd>) {
        if let Some(permit) = self.admit_dropped(&lock) {
            self.compensate(Compensation::New(Release { end, ..Release::new(permit, lock) }));
        }
    }

    /// Returns the permit for a release that no caller awaits, or warns that there is none.
    pub(crate) fn admit_dropped(self: &Arc<Self>, lock: &Lock) -> Option<Permit> {
        let permit = self.admit(QuotaClass::Dropped);
        if permit.is_none() {
            let (key, token) = (&*lock.key, lock.token);
            tracing::warn!(
                key,
                token,
                "too many tickets dropped at once; lock stays held until its lease expires"
            );
        }
        permit
    }

    /// Releases the lock of a ticket during a close. No limit applies: the number of tickets bounds the work.
    pub(crate) fn release_unbounded(self: &Arc<Self>, lock: Lock, deferred_to: Option<u64>) {
        let permit = self.admit_unbounded(QuotaClass::Dropped);
        self.compensate(Compensation::New(Release { deferred_to, ..Release::new(permit, lock) }));
    }

    /// Verifies a cancelled acquire in the background, and releases any grant. It takes the place of that
    /// acquire in the quota, so no limit applies.
    pub(crate) fn resolve_orphan(self: &Arc<Self>, key: &Arc<str>, owner: u64) {
        let (permit, until) =
            (self.admit_unbounded(QuotaClass::Late), (self.now)().saturating_add(RELEASE_TIMEOUT));
        self.compensate(Compensation::Orphan(Orphan { key: Arc::clone(key), owner, permit, until }));
    }

    /// Queues a background release. If the client is closed, the lock stays held until its lease expires.
    pub(crate) fn compensate(&self, compensation: Compensation) {
        if let Err(unsent) = self.compensations.send(compensation)
            && let Compensation::New(Release { lock, .. }) | Compensation::InFlight(lock, _) = &unsent.0
        {
            tracing::warn!(
                key = &*lock.key,
                token = lock.token,
                "client is closed; unreleased lock stays held until its lease expires"
            );
        }
    }
}

impl Permit {
    pub(crate) const fn class(&self) -> QuotaClass {
        self.class
    }

    pub(crate) fn quotas(&self) -> Arc<Quotas> {
        Arc::clone(&self.quotas)
    }

    /// Releases an unclaimed grant, reusing the permit of its acquire.
    pub(crate) fn release_in_background(mut self, lock: Lock) {
        let quotas = Arc::clone(&self.quotas);
        quotas.add(QuotaClass::Late);
        quotas.remove(std::mem::replace(&mut self.class, QuotaClass::Late));
        quotas.compensate(Compensation::New(Release::new(self, lock)));
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.quotas.remove(self.class);
    }
}

impl fmt::Debug for Permit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Permit").field(&self.class).finish()
    }
}
