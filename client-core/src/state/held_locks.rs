//! Registry of the locks held by a client's tickets, so that shutdown can release them and revocation
//! notices can find them.
//!
//! Every acquire and release on every thread goes through the registry. To avoid contention, each thread
//! registers its tickets in its own shard, whose mutex stays uncontended and in that core's cache: about
//! 50 ns per acquire-release cycle. Threads contend only when a ticket moves between them.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use slab::Slab;
use ticketing_protocol::handshake::Domain;

use crate::state::acquisition::Acquisition;
use crate::state::lifecycle::Moment;
use crate::system::mutex::Mutex;
use crate::system::padded::{Padded, SHARDS, thread_shard};
use crate::types::loss_reason::LossReason;

/// How many revocation notices are remembered for grants that have no ticket yet.
const MAX_RECENT_REVOCATIONS: usize = 256;

/// Identifies a lock service: a fencing domain, or one run of an in-memory standalone server. It fits an atomic,
/// because every grant reads it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ServiceId(u64);

impl ServiceId {
    pub(crate) const UNKNOWN: Self = Self(0);
    const DOMAIN_BIT: u64 = 1 << 63;

    pub(crate) fn of_run(run: u32) -> Self {
        Self(u64::from(run) + 1)
    }

    pub(crate) fn of_domain(domain: Domain) -> Self {
        let digest = u128::from_be_bytes(domain.0) % u128::from(Self::DOMAIN_BIT - 1);
        Self(Self::DOMAIN_BIT | u64::try_from(digest).unwrap_or_default())
    }
}

/// The locks held by one client.
#[derive(Debug, Default)]
pub(crate) struct HeldLocks {
    /// The latest revoked tokens, because a notice can overtake its grant.
    revoked: Mutex<VecDeque<u64>>,
    /// The greatest revoked token. Tokens increase, so a new grant almost never needs to search `revoked`.
    max_revoked: AtomicU64,
    /// The [`ServiceId`] in use.
    service: AtomicU64,
    shards: [Padded<Mutex<Entries>>; SHARDS],
}

#[derive(Debug, Default)]
struct Entries {
    acquisitions: Slab<Arc<Acquisition>>,
    /// Shutdown has started, so nothing is added, and the index of a removed entry is not reused.
    is_closed: bool,
}

impl HeldLocks {
    /// Registers locks, and loses those that are already revoked. Returns `None` after shutdown has started.
    pub(crate) fn register(&self, acquisition: &Arc<Acquisition>) -> Option<()> {
        let shard = thread_shard();
        {
            let mut entries = self.shards.get(shard)?.lock();
            let index = (!entries.is_closed).then(|| entries.acquisitions.insert(Arc::clone(acquisition)))?;
            acquisition.entry[0].store(shard, Ordering::Relaxed);
            acquisition.entry[1].store(index, Ordering::Relaxed);
        }
        // `revoke` records a token before it scans the shards, so either it finds this lock or this finds it.
        lose(acquisition, LossReason::Revoked, |token| self.is_revoked(token));
        Some(())
    }

    /// Whether a recent revocation notice has named this token.
    #[inline]
    pub(crate) fn is_revoked(&self, token: u64) -> bool {
        token <= self.max_revoked.load(Ordering::Acquire) && self.revoked.lock().contains(&token)
    }

    /// Removes locks whose end has started, unless shutdown already has. Call it once.
    pub(crate) fn remove(&self, acquisition: &Acquisition, now: Moment) {
        let [shard, index] = acquisition.entry.each_ref().map(|it| it.load(Ordering::Relaxed));
        if self.shards.get(shard).and_then(|shard| shard.lock().acquisitions.try_remove(index)).is_some() {
            acquisition.record_release(now);
        }
    }

    /// Ends the leases of the locks with these tokens. Revocations are rare, so this scans the registry instead
    /// of making every acquire maintain an index.
    pub(crate) fn revoke(&self, mut tokens: Vec<u64>) {
        let mut recent = self.revoked.lock();
        for &token in &tokens {
            if recent.len() == MAX_RECENT_REVOCATIONS {
                recent.pop_front();
            }
            recent.push_back(token);
            self.max_revoked.fetch_max(token, Ordering::AcqRel);
        }
        drop(recent);
        tokens.sort_unstable();
        self.lose_all(LossReason::Revoked, |token| tokens.binary_search(&token).is_ok());
    }

    /// Records the service that receives requests. If it succeeds another, all locks are lost: it can grant them again.
    pub(crate) fn set_service(&self, service: ServiceId) {
        let previous = ServiceId(self.service.load(Ordering::Acquire));
        // A server that reports no domain can still belong to the same cluster.
        if previous == service || service == ServiceId::UNKNOWN && previous.0 >= ServiceId::DOMAIN_BIT {
            return;
        }
        self.service.store(service.0, Ordering::Release);
        if previous != ServiceId::UNKNOWN {
            self.lose_all(LossReason::NotHeld, |_| true);
        }
    }

    /// Whether another service has succeeded this one.
    pub(crate) fn is_superseded(&self, service: ServiceId) -> bool {
        service != ServiceId::UNKNOWN && self.service.load(Ordering::Acquire) != service.0
    }

    /// Whether any lease lasts beyond `now`.
    pub(crate) fn has_lease(&self, now: u64) -> bool {
        self.any(|acquisition| {
            acquisition.read(|it| (0..acquisition.locks.len()).any(|lock| it.expiry(lock) > now))
        })
    }

    /// Whether a ticket of this client has `key`.
    pub(crate) fn has_key(&self, key: &str) -> bool {
        self.any(|acquisition| acquisition.locks.iter().any(|lock| &*lock.key == key))
    }

    /// Starts the deferred jobs that are needed by `until`, and returns whether others remain.
    pub(crate) fn start_due(&self, until: u64) -> bool {
        let mut has_more = false;
        for acquisition in self.matching(|_| true) {
            has_more |= acquisition.start_due(until);
        }
        has_more
    }

    /// Closes the registry, and removes and returns the locks for which `takes` returns `true`.
    pub(crate) fn close(&self, now: Moment, takes: impl Fn(&Acquisition) -> bool) -> Vec<Arc<Acquisition>> {
        self.shards.iter().for_each(|shard| shard.lock().is_closed = true);
        let mut taken = self.matching(|_| true);
        taken.retain(|acquisition| takes(acquisition));
        taken.iter().for_each(|acquisition| self.remove(acquisition, now));
        taken
    }

    pub(crate) fn is_empty(&self) -> bool {
        !self.any(|_| true)
    }

    fn lose_all(&self, reason: LossReason, is_lost: impl Fn(u64) -> bool) {
        let affected = self.matching(|acquisition| acquisition.locks.iter().any(|lock| is_lost(lock.token)));
        affected.iter().for_each(|acquisition| lose(acquisition, reason, &is_lost));
    }

    fn any(&self, matches: impl Fn(&Acquisition) -> bool) -> bool {
        self.shards.iter().any(|shard| shard.lock().acquisitions.iter().any(|(_, it)| matches(it)))
    }

    /// Returns a copy, so that the caller wakes the holders outside the mutexes.
    fn matching(&self, matches: impl Fn(&Acquisition) -> bool) -> Vec<Arc<Acquisition>> {
        let mut matching = Vec::new();
        for shard in &self.shards {
            matching
                .extend(shard.lock().acquisitions.iter().map(|(_, it)| it).filter(|it| matches(it)).cloned());
        }
        matching
    }
}

/// Loses the locks whose tokens match.
fn lose(acquisition: &Acquisition, reason: LossReason, is_lost: impl Fn(u64) -> bool) {
    if acquisition.locks.iter().any(|lock| is_lost(lock.token)) {
        let lost: Vec<_> = (0..).zip(&acquisition.locks).filter(|(_, lock)| is_lost(lock.token)).collect();
        // In one update, so that no report of the loss misses one of them.
        acquisition.update(|lifecycle| lost.iter().for_each(|&(index, _)| lifecycle.lose(index, reason)));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicUsize;
    use std::thread;

    use super::*;
    use crate::state::acquisition::Lock;
    use crate::state::lifecycle::{EndKind, EndStep, Rules};

    const NOW: Moment = Moment { time: 0, is_closing: false, is_credential_rejected: false };

    fn register(held: &HeldLocks, token: u64) -> Option<Arc<Acquisition>> {
        let acquisition =
            Acquisition::new([Lock { key: "k".into(), token }].into(), Rules::default(), 0, [1]);
        held.register(&acquisition).map(|()| acquisition)
    }

    #[test]
    fn only_the_latest_revocations_are_remembered() {
        let (held, count) = (HeldLocks::default(), MAX_RECENT_REVOCATIONS as u64);
        held.revoke((1..=count + 1).collect());
        for (token, is_revoked) in [(1, false), (2, true), (count + 1, true), (count + 2, false)] {
            assert_eq!(
                register(&held, token).unwrap().read(|it| it.expiry(0)) == 0,
                is_revoked,
                "token {token}"
            );
        }
    }

    /// Threads register and release locks concurrently with shutdown.
    #[test]
    fn each_lock_is_taken_exactly_once() {
        const EACH: u64 = 2000;
        for _ in 0..20 {
            let (held, registered, mut taken) = (&HeldLocks::default(), &AtomicUsize::new(0), Vec::new());
            let release_own = |thread: u64| {
                let tokens = thread * EACH..(thread + 1) * EACH;
                let count = |_: &_| _ = registered.fetch_add(1, Ordering::Relaxed);
                let mut own: Vec<_> =
                    tokens.map_while(|token| register(held, token)).inspect(count).collect();
                own.retain(|it| it.update(|it| it.end(EndKind::Release, NOW)) == Ok(EndStep::Release));
                own.iter().for_each(|it| held.remove(it, NOW));
                own
            };
            thread::scope(|scope| {
                let threads: Vec<_> = (0..4).map(|thread| scope.spawn(move || release_own(thread))).collect();
                while registered.load(Ordering::Relaxed) < 100 {
                    thread::yield_now();
                }
                taken = held.close(NOW, |it| it.update(|it| it.close(NOW)));
                taken.extend(threads.into_iter().flat_map(|thread| thread.join().unwrap()));
            });
            let mut tokens: Vec<u64> = taken.iter().map(|it| it.locks[0].token).collect();
            tokens.sort_unstable();
            tokens.dedup();
            assert_eq!((tokens.len(), taken.len()), (registered.load(Ordering::Relaxed), tokens.len()));
            assert!(held.is_empty() && register(held, 0).is_none());
        }
    }
}
