//! The held keys.

use std::hint::black_box;

use smallvec::SmallVec;
use ticketing_timers::TimerId;

use crate::hash::Seed;
use crate::invariant::ensure;
use crate::lease::seconds;
use crate::queue::Queue;
use crate::store::Store;
use crate::types::{ConnId, Nanos, SECOND};

/// One held key. A free key has no entry at all.
#[derive(Debug)]
pub(crate) struct Lock {
    /// Most keys are short, and storing them inline saves a cache miss.
    pub(crate) key: SmallVec<[u8; 24]>,
    pub(crate) owner: u64,
    pub(crate) token: u64,
    /// The connection that was granted the lock, or that last renewed or verified it. Used only for
    /// reporting.
    pub(crate) connection: ConnId,
    /// The start of this owner's hold, in seconds of the engine's clock. Renewals and claims keep it.
    pub(crate) held_since: i32,
    pub(crate) claims: Claims,
    /// A client may rely on this grant without having received it on `connection`: through a
    /// verify, or under the token that it had before an attach. Such a grant is not revoked when
    /// the connection closes.
    pub(crate) verified: bool,
    /// The grant's response was never sent, and the grant waits for its owner to reattach.
    pub(crate) is_unclaimed: bool,
    /// The lease with which the lock was granted.
    pub(crate) lease_secs: u8,
    /// The lease timer, which is set when the grant commits.
    pub(crate) lease: Option<TimerId>,
    /// Boxed because most keys have no waiters.
    pub(crate) queue: Option<Box<Queue>>,
}

/// Whether the current grant replaced an earlier one of the same owner (see [`crate::claim`]).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Claims {
    None,
    WithinLimit,
    /// The maximum hold time limited its lease.
    AtLimit,
}

/// The recipient of a grant and its token.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Holder {
    pub(crate) connection: ConnId,
    pub(crate) owner: u64,
    pub(crate) token: u64,
}

impl Lock {
    /// The hold time, as a difference of whole seconds of the clock.
    pub(crate) fn held_secs(&self, now: Nanos) -> u32 {
        let now = seconds(now);
        if now > self.held_since { now.abs_diff(self.held_since) } else { 0 }
    }

    /// The hold time, and the longest lease from `now` that stays within `max_hold_secs`. The hold time is
    /// rounded up, so that no sum of leases exceeds the limit, on this leader or a later one.
    pub(crate) fn hold_budget(&self, now: Nanos, max_hold_secs: u32) -> (u32, u8) {
        let held_secs = self.held_secs(now.saturating_add(SECOND - 1));
        (held_secs, u8::try_from(max_hold_secs.saturating_sub(held_secs)).unwrap_or(u8::MAX))
    }

    pub(crate) fn waiters(&self) -> u32 {
        self.queue.as_ref().map_or(0, |queue| queue.len())
    }

    pub(crate) fn head(&self) -> Option<u32> {
        self.queue.as_ref()?.head()
    }
}

/// All held keys, indexed by ID and by name.
#[derive(Debug)]
pub(crate) struct Locks {
    store: Store<Lock>,
    seed: Seed,
    /// Scratch buffers for [`Locks::prefetch`].
    hashes: Vec<u64>,
    found: Vec<u32>,
}

impl Locks {
    pub(crate) fn new(seed: Seed) -> Self {
        Self { store: Store::default(), seed, hashes: Vec::new(), found: Vec::new() }
    }

    pub(crate) fn len(&self) -> usize {
        self.store.len()
    }

    pub(crate) fn find(&self, key: &[u8]) -> Option<u32> {
        let mut found = self.store.with_hash(self.seed.of_key(key));
        found.find(|(_, lock)| *lock.key == *key).map(|(id, _)| id)
    }

    /// Prefetches the entries of `keys` in one pass, so that the cache misses overlap instead of
    /// stalling one after another.
    pub(crate) fn prefetch<'k>(&mut self, keys: impl Iterator<Item = &'k [u8]>) {
        // A release is often followed directly by an acquire of the same key.
        let mut last: &[u8] = b"";
        let others = keys.filter(|&key| std::mem::replace(&mut last, key) != key);
        self.hashes.extend(others.map(|key| self.seed.of_key(key)));
        self.found.extend(self.hashes.drain(..).filter_map(|hash| self.store.first_with_hash(hash)));
        let tokens = self.found.drain(..).filter_map(|id| Some(self.store.get(id)?.token));
        black_box(tokens.fold(0, u64::wrapping_add));
    }

    pub(crate) fn get(&self, id: u32) -> Option<&Lock> {
        self.store.get(id)
    }

    pub(crate) fn get_mut(&mut self, id: u32) -> Option<&mut Lock> {
        self.store.get_mut(id)
    }

    /// Reserves capacity for `more` additional keys.
    pub(crate) fn reserve(&mut self, more: usize) {
        let seed = self.seed;
        self.store.reserve(more, |lock| seed.of_key(&lock.key));
    }

    /// Inserts a key, which must not be held.
    pub(crate) fn insert(&mut self, key: &[u8], holder: Holder, held_since: i32, lease_secs: u8) -> u32 {
        debug_assert!(self.find(key).is_none(), "a held key is granted");
        let Holder { connection, owner, token } = holder;
        let (key, verified, is_unclaimed, lease, queue) = (key.into(), false, false, None, None);
        let lock = Lock {
            key,
            owner,
            token,
            connection,
            held_since,
            claims: Claims::None,
            verified,
            is_unclaimed,
            lease_secs,
            lease,
            queue,
        };
        let seed = self.seed;
        self.store.insert(lock, |lock| seed.of_key(&lock.key))
    }

    pub(crate) fn remove(&mut self, id: u32) -> Option<Lock> {
        let seed = self.seed;
        self.store.remove(id, |lock| seed.of_key(&lock.key))
    }

    /// Returns the IDs of all held keys.
    pub(crate) fn ids(&self) -> Vec<u32> {
        self.iter().map(|(id, _)| id).collect()
    }

    /// Returns an exclusive upper bound on the IDs in use.
    pub(crate) fn end(&self) -> u32 {
        self.store.end()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (u32, &Lock)> {
        self.store.iter()
    }

    pub(crate) fn check(&self) -> Result<(), &'static str> {
        self.store.check(|lock| self.seed.of_key(&lock.key))?;
        let is_unique = |(id, lock): (u32, &Lock)| self.find(&lock.key) == Some(id);
        ensure(self.iter().all(is_unique), "each key is held once")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefetch_does_not_change_state() {
        let mut locks = Locks::new(Seed([1, 2]));
        let id = locks.insert(b"held", Holder { connection: ConnId(1), owner: 3, token: 4 }, 0, 10);
        locks.prefetch([b"held".as_slice(), b"free", b"held"].into_iter());
        assert_eq!((locks.len(), locks.find(b"held"), locks.find(b"free")), (1, Some(id), None));
        assert!(locks.hashes.is_empty() && locks.found.is_empty());
    }
}
