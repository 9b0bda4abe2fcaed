//! The held keys and their grants.

use std::collections::BTreeMap;
use std::hint::black_box;

use smallvec::SmallVec;

use crate::collections::hash::Seed;
use crate::collections::small_map::SmallMap;
use crate::collections::store::Store;
use crate::invariant::ensure;
use crate::state::grant::{Grant, GrantId, Location};
use crate::state::ids::{LockId, WaiterId};
use crate::state::occupancy::Occupancy;
use crate::state::queue::Queue;
use crate::types::Share;

/// One held key. A free key has no entry at all.
#[derive(Debug)]
pub(crate) struct Lock {
    /// Most keys are short, and storing them inline saves a cache miss.
    pub(crate) key: SmallVec<u8, 24>,
    holders: Holders,
    /// Boxed because most keys have no waiters.
    pub(crate) queue: Option<Box<Queue>>,
}

/// A key's grants. The enum is no larger than a [`Grant`], so exclusive locks do not pay for shares.
#[derive(Debug)]
enum Holders {
    /// Occurs only within one decision, before a grant is added or the key is removed.
    Vacant,
    Exclusive(Grant),
    Shared(Box<SharedHolders>),
}

/// The shares of one key.
#[derive(Debug)]
pub(crate) struct SharedHolders {
    pub(crate) occupancy: Occupancy,
    /// The ID of each share in [`Locks::shares`].
    by_token: SmallMap<u64, u32>,
}

#[derive(Debug)]
struct SharedGrant {
    grant: Grant,
    share: Share,
    lock: LockId,
}

impl Lock {
    pub(crate) fn waiters(&self) -> u32 {
        self.queue.as_ref().map_or(0, |queue| queue.len())
    }

    pub(crate) fn head(&self) -> Option<WaiterId> {
        self.queue.as_ref()?.head()
    }

    const fn exclusive(&self) -> Option<&Grant> {
        if let Holders::Exclusive(grant) = &self.holders { Some(grant) } else { None }
    }

    pub(crate) fn shared(&self) -> Option<&SharedHolders> {
        if let Holders::Shared(shared) = &self.holders { Some(shared) } else { None }
    }

    pub(crate) fn holder_count(&self) -> u32 {
        match &self.holders {
            Holders::Vacant => 0,
            Holders::Exclusive(_) => 1,
            Holders::Shared(shared) => shared.occupancy.holders(),
        }
    }

    /// Returns whether an acquire with this limit may join the current holders.
    pub(crate) fn admits(&self, limit: u16) -> bool {
        self.shared().is_some_and(|SharedHolders { occupancy, .. }| {
            occupancy.admits(limit) || fault!(IgnoresHolderLimits) && occupancy.holders() < u32::from(limit)
        })
    }
}

/// All held keys, indexed by ID and by name, with their grants and values.
#[derive(Debug)]
pub(crate) struct Locks {
    store: Store<Lock, LockId>,
    /// Indexed by owner and lock. An owner has at most one share of a key.
    shares: Store<SharedGrant>,
    /// The number of keys that have shares.
    shared_keys: usize,
    /// The declared values by lock ID. Few locks have one.
    values: BTreeMap<LockId, Box<[u8]>>,
    seed: Seed,
    /// Scratch buffers for [`Locks::prefetch`].
    hashes: Vec<u64>,
    found: Vec<LockId>,
}

impl Locks {
    pub(crate) fn new(seed: Seed) -> Self {
        let (store, shares, values) = (Store::default(), Store::default(), BTreeMap::new());
        Self { store, shares, shared_keys: 0, values, seed, hashes: Vec::new(), found: Vec::new() }
    }

    /// Returns the number of held keys.
    pub(crate) fn len(&self) -> usize {
        self.store.len()
    }

    pub(crate) fn share_count(&self) -> usize {
        self.shares.len()
    }

    /// Returns the number of exclusive grants and shares.
    pub(crate) fn grant_count(&self) -> usize {
        self.store.len() - self.shared_keys + self.shares.len()
    }

    pub(crate) fn find(&self, key: &[u8]) -> Option<LockId> {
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
        let tokens = self.found.drain(..).filter_map(|id| Some(self.store.get(id)?.exclusive()?.token));
        black_box(tokens.fold(0, u64::wrapping_add));
    }

    pub(crate) fn get(&self, id: LockId) -> Option<&Lock> {
        self.store.get(id)
    }

    pub(crate) fn get_mut(&mut self, id: LockId) -> Option<&mut Lock> {
        self.store.get_mut(id)
    }

    /// Reserves capacity for `more` additional keys.
    pub(crate) fn reserve(&mut self, more: usize) {
        let seed = self.seed;
        self.store.reserve(more, |lock| seed.of_key(&lock.key));
    }

    /// Inserts a key, which must not be held. The caller must add a grant.
    pub(crate) fn insert(&mut self, key: &[u8]) -> LockId {
        debug_assert!(self.find(key).is_none(), "a held key is granted");
        let lock = Lock { key: key.into(), holders: Holders::Vacant, queue: None };
        let seed = self.seed;
        self.store.insert(lock, |lock| seed.of_key(&lock.key))
    }

    /// Removes a key that has no grants and no waiters.
    pub(crate) fn remove(&mut self, id: LockId) {
        let seed = self.seed;
        let removed = self.store.remove(id, |lock| seed.of_key(&lock.key));
        debug_assert!(
            removed.is_none_or(|it| it.holder_count() + it.waiters() == 0),
            "a key in use was freed"
        );
    }

    /// Returns the IDs of all held keys.
    pub(crate) fn ids(&self) -> Vec<LockId> {
        self.iter().map(|(id, _)| id).collect()
    }

    /// Returns an exclusive upper bound on the IDs in use.
    pub(crate) fn end(&self) -> u32 {
        self.store.end()
    }

    /// Like [`Locks::end`], for the IDs of shares.
    pub(crate) fn shares_end(&self) -> u32 {
        self.shares.end()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (LockId, &Lock)> {
        self.store.iter()
    }

    pub(crate) fn check(&self) -> Result<(), &'static str> {
        self.store.check(|lock| self.seed.of_key(&lock.key))?;
        self.shares.check(|it| self.seed.of_owner(it.grant.owner, it.lock.0))?;
        let (mut shared_keys, mut shares) = (0, 0);
        for (id, lock) in self.iter() {
            ensure(self.find(&lock.key) == Some(id), "each key is held once")?;
            ensure(lock.holder_count() > 0, "each key has a holder")?;
            let Some(SharedHolders { occupancy, by_token }) = lock.shared() else { continue };
            for (token, &share) in by_token.iter() {
                let found = self.shares.get(share).filter(|it| (it.lock, it.grant.token) == (id, token));
                let owner = found.ok_or("each share is found by its key and token")?.grant.owner;
                let is_only = self.grant_of_owner(id, owner) == Some(GrantId::share(share));
                ensure(is_only, "an owner has at most one share of a key")?;
                ensure(occupancy.generation() <= token, "no share is older than its generation")?;
            }
            occupancy.check(self.grants_of(id).filter_map(|id| self.share(id)))?;
            (shared_keys, shares) = (shared_keys + 1, shares + by_token.len());
        }
        ensure(
            (shared_keys, shares) == (self.shared_keys, self.shares.len()),
            "the share counts are correct",
        )?;
        let has_leader = |&lock: &LockId| self.leader(lock).is_some();
        ensure(self.values.keys().all(has_leader), "each value belongs to an exclusive grant")
    }
}

/// Grants.
impl Locks {
    pub(crate) fn grant(&self, id: GrantId) -> Option<&Grant> {
        match id.location() {
            Location::Exclusive(lock) => self.store.get(lock)?.exclusive(),
            Location::Share(share) => Some(&self.shares.get(share)?.grant),
        }
    }

    pub(crate) fn grant_mut(&mut self, id: GrantId) -> Option<&mut Grant> {
        match id.location() {
            Location::Exclusive(lock) => {
                if let Holders::Exclusive(grant) = &mut self.store.get_mut(lock)?.holders {
                    Some(grant)
                } else {
                    None
                }
            }
            Location::Share(share) => Some(&mut self.shares.get_mut(share)?.grant),
        }
    }

    /// Returns `None` for an exclusive grant.
    pub(crate) fn share(&self, id: GrantId) -> Option<Share> {
        match id.location() {
            Location::Exclusive(_) => None,
            Location::Share(share) => Some(self.shares.get(share)?.share),
        }
    }

    pub(crate) fn lock_of(&self, id: GrantId) -> Option<LockId> {
        match id.location() {
            Location::Exclusive(lock) => Some(lock),
            Location::Share(share) => Some(self.shares.get(share)?.lock),
        }
    }

    /// Returns the key's grant with this token.
    pub(crate) fn find_grant(&self, key: &[u8], token: u64) -> Option<GrantId> {
        let id = self.find(key)?;
        match &self.store.get(id)?.holders {
            Holders::Vacant => None,
            Holders::Exclusive(grant) => (grant.token == token).then_some(GrantId::exclusive(id)),
            Holders::Shared(_) if fault!(VacantGrantMatches) && token == 0 => Some(GrantId::exclusive(id)),
            Holders::Shared(_) if fault!(IgnoresShareKey) => {
                self.shares.iter().find(|(_, it)| it.grant.token == token).map(|(id, _)| GrantId::share(id))
            }
            Holders::Shared(shared) => shared.by_token.get(token).copied().map(GrantId::share),
        }
    }

    pub(crate) fn grant_of_owner(&self, lock: LockId, owner: u64) -> Option<GrantId> {
        if let Some(grant) = self.store.get(lock)?.exclusive() {
            return (grant.owner == owner).then_some(GrantId::exclusive(lock));
        }
        let mut found = self.shares.with_hash(self.seed.of_owner(owner, lock.0));
        found.find(|(_, it)| (it.grant.owner, it.lock) == (owner, lock)).map(|(id, _)| GrantId::share(id))
    }

    /// Returns a key's grants in token order.
    pub(crate) fn grants_of(&self, id: LockId) -> impl Iterator<Item = GrantId> {
        let lock = self.store.get(id);
        let shares = lock.and_then(Lock::shared).into_iter().flat_map(|shared| shared.by_token.iter());
        let exclusive = lock.and_then(Lock::exclusive).map(|_| GrantId::exclusive(id));
        exclusive.into_iter().chain(shares.map(|(_, &id)| GrantId::share(id)))
    }

    /// Returns the generation and slot that a new share with this token would get.
    pub(crate) fn next_share(&self, lock: LockId, token: u64, limit: u16) -> Option<Share> {
        let Some(SharedHolders { occupancy, by_token }) = self.store.get(lock)?.shared() else {
            return Some(Share { generation: token, slot: 0, limit });
        };
        let generation =
            if fault!(GenerationFollowsOldest) { by_token.first_key()? } else { occupancy.generation() };
        Some(Share { generation, slot: occupancy.free_slot(), limit })
    }

    /// Adds a grant to a vacant key, or a share to a key that admits it. Returns its ID and the key.
    pub(crate) fn add_grant(
        &mut self,
        id: LockId,
        grant: Grant,
        share: Option<Share>,
    ) -> Option<(GrantId, &[u8])> {
        let Lock { key, holders, .. } = self.store.get_mut(id)?;
        let Some(share) = share else {
            debug_assert!(matches!(holders, Holders::Vacant), "a held key is granted exclusively");
            *holders = Holders::Exclusive(grant);
            return Some((GrantId::exclusive(id), key.as_slice()));
        };
        if matches!(holders, Holders::Vacant) {
            let occupancy = Occupancy::new(share.generation);
            *holders = Holders::Shared(Box::new(SharedHolders { occupancy, by_token: SmallMap::new() }));
            self.shared_keys += 1;
        }
        let Holders::Shared(shared) = holders else { return None };
        let (token, seed) = (grant.token, self.seed);
        let stored = SharedGrant { grant, share, lock: id };
        let id = self.shares.insert(stored, |it| seed.of_owner(it.grant.owner, it.lock.0));
        shared.occupancy.insert(share);
        shared.by_token.insert(token, id);
        Some((GrantId::share(id), key.as_slice()))
    }

    /// Removes a grant and returns it with its key. The caller must add another grant to a key that
    /// is now vacant, or remove the key.
    pub(crate) fn remove_grant(&mut self, id: GrantId) -> Option<(Grant, &[u8])> {
        let lock = self.lock_of(id)?;
        let Lock { key, holders, .. } = self.store.get_mut(lock)?;
        let Location::Share(id) = id.location() else {
            let Holders::Exclusive(grant) = std::mem::replace(holders, Holders::Vacant) else { return None };
            return Some((grant, key.as_slice()));
        };
        let Holders::Shared(shared) = holders else { return None };
        let seed = self.seed;
        let SharedGrant { grant, share, .. } =
            self.shares.remove(id, |it| seed.of_owner(it.grant.owner, it.lock.0))?;
        shared.occupancy.remove(share);
        shared.by_token.remove(grant.token);
        if shared.by_token.is_empty() {
            *holders = Holders::Vacant;
            self.shared_keys -= 1;
        }
        Some((grant, key.as_slice()))
    }

    /// Replaces a grant in place, and returns the previous one with its key.
    pub(crate) fn replace_grant(&mut self, id: GrantId, grant: Grant) -> Option<(Grant, &[u8])> {
        let lock = self.lock_of(id)?;
        let Lock { key, holders, .. } = self.store.get_mut(lock)?;
        let previous = match (holders, id.location()) {
            (Holders::Exclusive(current), Location::Exclusive(_)) => std::mem::replace(current, grant),
            (Holders::Shared(shared), Location::Share(id)) => {
                let (token, seed) = (grant.token, self.seed);
                let hash_of = |it: &SharedGrant| seed.of_owner(it.grant.owner, it.lock.0);
                let previous =
                    self.shares.update(id, hash_of, |it| std::mem::replace(&mut it.grant, grant))?;
                shared.by_token.remove(previous.token);
                shared.by_token.insert(token, id);
                previous
            }
            _ => return None,
        };
        Some((previous, key.as_slice()))
    }
}

/// Declared values.
impl Locks {
    pub(crate) fn value(&self, lock: LockId) -> Option<&[u8]> {
        self.values.get(&lock).map(|value| &**value)
    }

    /// Returns the token and value of a lock's declared leader.
    pub(crate) fn leader(&self, lock: LockId) -> Option<(u64, &[u8])> {
        Some((self.store.get(lock)?.exclusive()?.token, self.value(lock)?))
    }

    /// Returns the token of a key's declared leader, or 0 if there is none.
    pub(crate) fn leader_token(&self, key: &[u8]) -> u64 {
        self.find(key).and_then(|lock| self.leader(lock)).map_or(0, |(token, _)| token)
    }

    pub(crate) fn set_value(&mut self, lock: LockId, value: &[u8]) {
        self.values.insert(lock, value.into());
    }

    /// Returns whether the lock had a value.
    pub(crate) fn remove_value(&mut self, lock: LockId) -> bool {
        !self.values.is_empty() && self.values.remove(&lock).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefetch_does_not_change_state() {
        let mut locks = Locks::new(Seed([1, 2]));
        let id = locks.insert(b"held");
        locks.prefetch([b"held".as_slice(), b"free", b"held"].into_iter());
        assert_eq!((locks.len(), locks.find(b"held"), locks.find(b"free")), (1, Some(id), None));
        assert!(locks.hashes.is_empty() && locks.found.is_empty());
    }

    #[test]
    fn a_lock_takes_80_bytes() {
        assert!(size_of::<Option<Lock>>() <= 80);
        assert_eq!(size_of::<Holders>(), size_of::<Grant>());
    }
}
