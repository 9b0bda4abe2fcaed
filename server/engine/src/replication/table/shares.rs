//! The replicated shares, grouped by key.

use std::collections::BTreeSet;

use smallvec::SmallVec;

use super::shards::{Hashed, Shards};
use super::views::LockRef;
use super::violation::Rule;
use crate::collections::hash::Seed;
use crate::collections::small_map::SmallMap;
use crate::invariant::ensure;
use crate::state::occupancy::Occupancy;
use crate::types::{Nanos, Share};

#[derive(Clone)]
pub(super) struct Shares {
    keys: Shards<SharedKey>,
    len: usize,
}

/// A key with at least one share.
#[derive(Clone)]
struct SharedKey {
    key: SmallVec<u8, 24>,
    occupancy: Occupancy,
    by_token: SmallMap<u64, Entry>,
    /// The token of each owner.
    owners: SmallMap<u64, u64>,
}

#[derive(Clone, Copy)]
struct Entry {
    owner: u64,
    since: Nanos,
    held_secs: u32,
    lease_secs: u8,
    share: Share,
}

impl Shares {
    pub(super) fn new(seed: Seed) -> Self {
        Self { keys: Shards::new(seed), len: 0 }
    }

    pub(super) const fn len(&self) -> usize {
        self.len
    }

    pub(super) const fn key_count(&self) -> usize {
        self.keys.len()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (LockRef<'_>, Share)> {
        self.keys.iter().flat_map(|it| it.by_token.iter().map(|(token, entry)| entry.view(&it.key, token)))
    }

    /// Returns the smallest token among a key's shares, or `None` if it has none.
    pub(super) fn first_token(&self, key: &[u8]) -> Option<u64> {
        self.find(key)?.by_token.first_key()
    }

    /// Returns the token of this owner's share.
    pub(super) fn token_of(&self, key: &[u8], owner: u64) -> Option<u64> {
        self.find(key)?.owners.get(owner).copied()
    }

    /// Inserts a share, unless it may not be held together with the key's other shares.
    pub(super) fn insert(&mut self, held: LockRef<'_>, share: Share) -> Result<(), Rule> {
        let LockRef { key, owner, token, lease_secs, since, held_secs } = held;
        let Share { generation, slot, limit } = share;
        if limit <= 1 || slot >= limit || generation == 0 || generation > token {
            return Err(Rule::InvalidShare { token, generation, slot, limit });
        }
        let hash = self.keys.seed().of_key(key);
        match self.find(key) {
            Some(others) => others.check_admission(held, share)?,
            None => {
                let (by_token, owners) = (SmallMap::new(), SmallMap::new());
                let occupancy = Occupancy::new(generation);
                self.keys.insert(hash, SharedKey { key: key.into(), occupancy, by_token, owners });
            }
        }
        if let Some(shared) = self.keys.find_mut(hash, |it| *it.key == *key) {
            shared.occupancy.insert(share);
            shared.by_token.insert(token, Entry { owner, since, held_secs, lease_secs, share });
            shared.owners.insert(owner, token);
            self.len += 1;
        }
        Ok(())
    }

    /// Removes and returns the key's share with this token.
    pub(super) fn remove<'k>(&mut self, key: &'k [u8], token: u64) -> Option<(LockRef<'k>, Share)> {
        let hash = self.keys.seed().of_key(key);
        let shared = self.keys.find_mut(hash, |it| *it.key == *key)?;
        let entry = shared.by_token.remove(token)?;
        shared.owners.remove(entry.owner);
        shared.occupancy.remove(entry.share);
        if shared.by_token.is_empty() {
            self.keys.remove(hash, |it| *it.key == *key);
        }
        self.len -= 1;
        Some(entry.view(key, token))
    }

    /// Restarts a share's lease. Returns the share before and after.
    pub(super) fn renew<'k>(
        &mut self,
        key: &'k [u8],
        token: u64,
        (since, lease_secs, held_secs): (Nanos, u8, u32),
    ) -> Option<[(LockRef<'k>, Share); 2]> {
        let hash = self.keys.seed().of_key(key);
        let entry = self.keys.find_mut(hash, |it| *it.key == *key)?.by_token.get_mut(token)?;
        let before = entry.view(key, token);
        entry.held_secs = before.0.held_secs_at(since, held_secs);
        (entry.since, entry.lease_secs) = (since, lease_secs);
        Some([before, entry.view(key, token)])
    }

    pub(super) fn check(&self) -> Result<(), &'static str> {
        self.keys.check()?;
        let mut names = BTreeSet::new();
        for SharedKey { key, occupancy, by_token, owners } in self.keys.iter() {
            ensure(names.insert(key.as_slice()), "each key is held once")?;
            occupancy.check(by_token.iter().map(|(_, entry)| entry.share))?;
            let is_indexed = by_token.iter().all(|(token, entry)| owners.get(entry.owner) == Some(&token));
            ensure(is_indexed && owners.len() == by_token.len(), "each share is found by its owner")?;
        }
        ensure(self.len == self.iter().count(), "the share count is correct")
    }

    fn find(&self, key: &[u8]) -> Option<&SharedKey> {
        // Every exclusive grant checks this, and many tables have no shares.
        if self.len == 0 {
            return None;
        }
        self.keys.find(self.keys.seed().of_key(key), |it| *it.key == *key)
    }
}

impl SharedKey {
    fn check_admission(&self, held: LockRef<'_>, share: Share) -> Result<(), Rule> {
        let (LockRef { owner, token, .. }, occupancy) = (held, &self.occupancy);
        if !occupancy.admits(share.limit) {
            return Err(Rule::LimitReached { token, limit: occupancy.limit().min(share.limit) });
        }
        if share.generation != occupancy.generation() {
            let (generation, current) = (share.generation, occupancy.generation());
            return Err(Rule::WrongGeneration { token, generation, current });
        }
        if occupancy.has_slot(share.slot) {
            return Err(Rule::SlotInUse { token, slot: share.slot });
        }
        if self.owners.get(owner).is_some() || self.by_token.get(token).is_some() {
            return Err(Rule::DuplicateShare { owner, token });
        }
        Ok(())
    }
}

impl Hashed for SharedKey {
    fn hash(&self, seed: Seed) -> u64 {
        seed.of_key(&self.key)
    }
}

impl Entry {
    const fn view<'k>(&self, key: &'k [u8], token: u64) -> (LockRef<'k>, Share) {
        let Self { owner, since, held_secs, lease_secs, share } = *self;
        (LockRef { key, owner, token, lease_secs, since, held_secs }, share)
    }
}
