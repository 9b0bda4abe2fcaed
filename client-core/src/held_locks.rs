//! Registry of the locks held by a client's tickets, so that shutdown can release them.
//!
//! Every acquire and release on every thread goes through the registry. To avoid contention, each thread
//! registers its tickets in its own shard, whose mutex stays uncontended and in that core's cache: about
//! 50 ns per acquire-release cycle. Threads contend only when a ticket moves between them.

use std::mem;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use slab::Slab;

/// With more threads than this, threads share shards.
const SHARDS: usize = 16;

/// The number of threads that have been assigned a shard.
static THREADS: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    static SHARD: usize = THREADS.fetch_add(1, Ordering::Relaxed) % SHARDS;
}

/// The locks held by one client.
#[derive(Debug, Default)]
pub(crate) struct HeldLocks {
    closed: AtomicBool,
    shards: [Shard; SHARDS],
}

/// Aligned to avoid false sharing.
#[derive(Debug, Default)]
#[repr(align(128))]
struct Shard(Mutex<Locks>);

#[derive(Debug)]
enum Locks {
    Open(Slab<Lock>),
    /// Shutdown has taken the locks.
    Closed,
}

/// The key and token needed to release a lock.
#[derive(Debug)]
pub(crate) struct Lock {
    pub(crate) key: Arc<str>,
    pub(crate) token: u64,
}

/// A lock's position in the registry. The caller that removes the lock is responsible for releasing it.
#[derive(Debug)]
pub(crate) struct Entry {
    shard: usize,
    index: usize,
}

impl Default for Locks {
    fn default() -> Self {
        Self::Open(Slab::new())
    }
}

impl HeldLocks {
    /// Registers a lock. Returns `None` after shutdown has taken the locks.
    pub(crate) fn register(&self, lock: Lock) -> Option<Entry> {
        let shard = SHARD.with(|shard| *shard);
        match &mut *self.shards.get(shard)?.lock() {
            Locks::Open(locks) => Some(Entry { shard, index: locks.insert(lock) }),
            Locks::Closed => None,
        }
    }

    /// Removes a lock for release. Returns `None` if shutdown has taken it.
    pub(crate) fn take(&self, entry: &Entry) -> Option<Lock> {
        match &mut *self.shards.get(entry.shard)?.lock() {
            Locks::Open(locks) => locks.try_remove(entry.index),
            Locks::Closed => None,
        }
    }

    /// Closes the registry and removes all locks for release. No ticket owns a lock afterwards.
    pub(crate) fn take_all(&self) -> Vec<Lock> {
        self.closed.store(true, Ordering::Release);
        let all = self.shards.iter().map(|shard| mem::replace(&mut *shard.lock(), Locks::Closed));
        all.flat_map(Locks::into_iter).collect()
    }

    /// Whether shutdown has taken the locks.
    pub(crate) fn is_closed(&self) -> bool {
        self.closed.load(Ordering::Acquire)
    }
}

impl Shard {
    fn lock(&self) -> MutexGuard<'_, Locks> {
        // No critical section can panic midway through an update.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Locks {
    fn into_iter(self) -> impl Iterator<Item = Lock> {
        let locks = match self {
            Self::Open(locks) => locks,
            Self::Closed => Slab::new(),
        };
        locks.into_iter().map(|(_, lock)| lock)
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;

    fn lock(token: u64) -> Lock {
        Lock { key: "k".into(), token }
    }

    /// Threads register and remove locks concurrently with shutdown.
    #[test]
    fn each_lock_is_taken_exactly_once() {
        const EACH: u64 = 2000;
        for _ in 0..20 {
            let held = HeldLocks::default();
            let (registered, mut taken) = (AtomicUsize::new(0), Vec::new());
            thread::scope(|scope| {
                let threads: Vec<_> = (0..4)
                    .map(|thread| {
                        let (held, registered) = (&held, &registered);
                        scope.spawn(move || {
                            let mut entries = Vec::new();
                            for token in thread * EACH..(thread + 1) * EACH {
                                let Some(entry) = held.register(lock(token)) else { break };
                                registered.fetch_add(1, Ordering::Relaxed);
                                entries.push(entry);
                            }
                            entries.into_iter().filter_map(|entry| held.take(&entry)).collect::<Vec<_>>()
                        })
                    })
                    .collect();
                while registered.load(Ordering::Relaxed) < 100 {
                    thread::yield_now();
                }
                taken = held.take_all();
                taken.extend(threads.into_iter().flat_map(|thread| thread.join().unwrap()));
            });
            let mut tokens: Vec<u64> = taken.iter().map(|lock| lock.token).collect();
            tokens.sort_unstable();
            tokens.dedup();
            assert_eq!((tokens.len(), taken.len()), (registered.into_inner(), tokens.len()));
            assert!(held.is_closed() && held.register(lock(0)).is_none() && held.take_all().is_empty());
        }
    }
}
