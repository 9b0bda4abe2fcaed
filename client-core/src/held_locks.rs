//! The locks that the tickets of a broker hold, so that its end can give them all back.
//!
//! Every acquire and every release comes by here, on all threads at once. One list for all would
//! make them wait for each other, so each thread notes its tickets in a shard of its own. Its
//! mutex is free then and lies in the cache of that core: some 50 ns of a cycle. Only a ticket that
//! moves to another thread makes two of them meet.

use std::mem;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use slab::Slab;

/// More threads than that share them.
const SHARDS: usize = 16;

/// How many threads there were.
static THREADS: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    static SHARD: usize = THREADS.fetch_add(1, Ordering::Relaxed) % SHARDS;
}

/// The locks of one broker.
#[derive(Debug, Default)]
pub(crate) struct HeldLocks {
    over: AtomicBool,
    shards: [Shard; SHARDS],
}

/// Alone on its cache lines, or threads would slow each other down without ever meeting.
#[derive(Debug, Default)]
#[repr(align(128))]
struct Shard(Mutex<Locks>);

#[derive(Debug)]
enum Locks {
    Of(Slab<Lock>),
    /// They were given back.
    Over,
}

/// What it takes to release a lock.
#[derive(Debug)]
pub(crate) struct Lock {
    pub(crate) key: Arc<str>,
    pub(crate) token: u64,
}

/// Where a lock is noted. Whoever takes it from there is the one who releases it.
#[derive(Debug)]
pub(crate) struct Entry {
    shard: usize,
    index: usize,
}

impl Default for Locks {
    fn default() -> Self {
        Self::Of(Slab::new())
    }
}

impl HeldLocks {
    /// Notes a lock; `None` if the broker has given its locks back, so that it takes no more.
    pub(crate) fn note(&self, lock: Lock) -> Option<Entry> {
        let shard = SHARD.with(|shard| *shard);
        match &mut *self.shards.get(shard)?.lock() {
            Locks::Of(locks) => Some(Entry { shard, index: locks.insert(lock) }),
            Locks::Over => None,
        }
    }

    /// Hands a lock over to be released; `None` if the broker has given it back.
    pub(crate) fn take(&self, entry: &Entry) -> Option<Lock> {
        match &mut *self.shards.get(entry.shard)?.lock() {
            Locks::Of(locks) => locks.try_remove(entry.index),
            Locks::Over => None,
        }
    }

    /// Hands all locks over to be released. No ticket holds one from here on.
    pub(crate) fn take_all(&self) -> Vec<Lock> {
        self.over.store(true, Ordering::Release);
        let all = self.shards.iter().map(|shard| mem::replace(&mut *shard.lock(), Locks::Over));
        all.flat_map(Locks::into_iter).collect()
    }

    /// Whether the broker has given its locks back.
    pub(crate) fn is_over(&self) -> bool {
        self.over.load(Ordering::Acquire)
    }
}

impl Shard {
    fn lock(&self) -> MutexGuard<'_, Locks> {
        // Nothing in here panics half way through a change.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Locks {
    fn into_iter(self) -> impl Iterator<Item = Lock> {
        let locks = match self {
            Self::Of(locks) => locks,
            Self::Over => Slab::new(),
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

    /// Threads that take and release while the broker ends: each lock is handed over once.
    #[test]
    fn a_lock_has_one_who_releases_it() {
        const EACH: u64 = 2000;
        for _ in 0..20 {
            let held = HeldLocks::default();
            let (noted, mut taken) = (AtomicUsize::new(0), Vec::new());
            thread::scope(|scope| {
                let threads: Vec<_> = (0..4)
                    .map(|thread| {
                        let (held, noted) = (&held, &noted);
                        scope.spawn(move || {
                            let mut entries = Vec::new();
                            for token in thread * EACH..(thread + 1) * EACH {
                                let Some(entry) = held.note(lock(token)) else { break };
                                noted.fetch_add(1, Ordering::Relaxed);
                                entries.push(entry);
                            }
                            entries.into_iter().filter_map(|entry| held.take(&entry)).collect::<Vec<_>>()
                        })
                    })
                    .collect();
                while noted.load(Ordering::Relaxed) < 100 {
                    thread::yield_now();
                }
                taken = held.take_all();
                taken.extend(threads.into_iter().flat_map(|thread| thread.join().unwrap()));
            });
            let mut tokens: Vec<u64> = taken.iter().map(|lock| lock.token).collect();
            tokens.sort_unstable();
            tokens.dedup();
            assert_eq!((tokens.len(), taken.len()), (noted.into_inner(), tokens.len()));
            assert!(held.is_over() && held.note(lock(0)).is_none() && held.take_all().is_empty());
        }
    }
}
