//! Numeric IDs for the objects of a language that cannot hold Rust values.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::system::fork::ForkSafeMutex;

/// Sharding reduces contention between concurrent lookups.
const SHARDS: usize = 16;

/// Shared by all tables, so that an ID of one kind is never valid as another.
static NEXT_ID: AtomicU64 = AtomicU64::new(1);

/// Objects by ID. IDs are never 0 and never reused, so a stale or forged one is simply not found.
///
/// A table stays usable in a forked child.
#[derive(Debug)]
pub struct Table<T>([ForkSafeMutex<BTreeMap<u64, T>>; SHARDS]);

impl<T> Default for Table<T> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T> Table<T> {
    /// Creates an empty table.
    #[must_use]
    pub const fn new() -> Self {
        Self([const { ForkSafeMutex::new(BTreeMap::new()) }; SHARDS])
    }

    /// Stores an object and returns its ID.
    pub fn insert(&self, object: T) -> u64 {
        let id = NEXT_ID.fetch_add(1, Ordering::Relaxed);
        self.with_shard(id, |shard| shard.insert(id, object));
        id
    }

    /// Stores an object under an ID that the caller has chosen, in a table that never uses [`insert`](Self::insert).
    pub(super) fn put(&self, id: u64, object: T) {
        drop(self.with_shard(id, |shard| shard.insert(id, object)));
    }

    /// Returns a clone of every object, with its ID.
    pub(super) fn entries(&self) -> Vec<(u64, T)>
    where
        T: Clone,
    {
        self.0.iter().flat_map(|shard| shard.with(|shard| shard.clone())).collect()
    }

    /// Returns a clone of the object.
    pub fn get(&self, id: u64) -> Option<T>
    where
        T: Clone,
    {
        self.with_shard(id, |shard| shard.get(&id).cloned())
    }

    /// Removes the object. Only one caller receives it.
    pub fn remove(&self, id: u64) -> Option<T> {
        self.with_shard(id, |shard| shard.remove(&id))
    }

    /// Like [`remove`](Self::remove), but leaves an object that does not match. `matches` must not use a table.
    pub fn remove_if(&self, id: u64, matches: impl FnOnce(&T) -> bool) -> Option<T> {
        self.with_shard(id, |shard| shard.get(&id).is_some_and(matches).then(|| shard.remove(&id))?)
    }

    #[allow(clippy::cast_possible_truncation, reason = "the remainder is small")]
    fn with_shard<R>(&self, id: u64, work: impl FnOnce(&mut BTreeMap<u64, T>) -> R) -> R {
        self.0[(id % SHARDS as u64) as usize].with(work)
    }
}
