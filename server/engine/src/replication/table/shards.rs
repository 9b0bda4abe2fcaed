//! A hash set with cheap clones, so that a snapshot can be written concurrently with updates.
//! Values are split across a fixed number of copy-on-write shards.

use std::sync::Arc;

use hashbrown::HashTable;

use crate::collections::hash::Seed;
use crate::invariant::ensure;

/// With a million values, copying one shard takes 0.1 ms, which is the most that an effect waits
/// after a clone. The clone itself increments all reference counts in a quarter of that.
const SHARDS: usize = 1024;

/// A value that can be looked up by its hash.
pub(super) trait Hashed: Clone {
    /// Must not change while the value is in the set.
    fn hash(&self, seed: Seed) -> u64;
}

#[derive(Clone)]
pub(super) struct Shards<T> {
    shards: Box<[Arc<HashTable<T>>]>,
    len: usize,
    seed: Seed,
}

impl<T: Hashed> Shards<T> {
    pub(super) fn new(seed: Seed) -> Self {
        let empty = Arc::new(HashTable::new());
        Self { shards: (0..SHARDS).map(|_| Arc::clone(&empty)).collect(), len: 0, seed }
    }

    pub(super) const fn len(&self) -> usize {
        self.len
    }

    pub(super) const fn seed(&self) -> Seed {
        self.seed
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &T> {
        // Checking for an empty shard is cheaper than creating its iterator.
        let shards = if self.len == 0 { &[] } else { &*self.shards };
        shards.iter().filter(|shard| !shard.is_empty()).flat_map(|shard| shard.iter())
    }

    pub(super) fn check(&self) -> Result<(), &'static str> {
        for value in self.iter() {
            let found = self.find(value.hash(self.seed), |it| std::ptr::eq(it, value));
            ensure(found.is_some(), "each entry of a table is found by its hash")?;
        }
        let count: usize = self.shards.iter().map(|shard| shard.len()).sum();
        ensure(self.len == count, "a table's length is the sum of its shards")
    }

    pub(super) fn find(&self, hash: u64, is: impl Fn(&T) -> bool) -> Option<&T> {
        self.shards[shard_of(hash)].find(hash, is)
    }

    pub(super) fn find_mut(&mut self, hash: u64, is: impl Fn(&T) -> bool) -> Option<&mut T> {
        Arc::make_mut(&mut self.shards[shard_of(hash)]).find_mut(hash, is)
    }

    /// Inserts a value, which must not be present.
    pub(super) fn insert(&mut self, hash: u64, value: T) {
        let seed = self.seed;
        Arc::make_mut(&mut self.shards[shard_of(hash)]).insert_unique(hash, value, |it| it.hash(seed));
        self.len += 1;
    }

    pub(super) fn remove(&mut self, hash: u64, is: impl Fn(&T) -> bool) -> Option<T> {
        let shard = Arc::make_mut(&mut self.shards[shard_of(hash)]);
        let (value, _) = shard.find_entry(hash, is).ok()?.remove();
        if shard.is_empty() {
            *shard = HashTable::new();
        } else if shard.len() < shard.capacity() / 8 {
            let seed = self.seed;
            shard.shrink_to(shard.len() * 2, |it| it.hash(seed));
        }
        self.len -= 1;
        Some(value)
    }
}

/// Selects the shard by the middle bits of the hash, because a shard's table uses the lowest and highest.
const fn shard_of(hash: u64) -> usize {
    (hash >> 32) as usize % SHARDS
}
