//! Protection against false sharing.

use std::ops::Deref;
use std::sync::atomic::{AtomicUsize, Ordering};

/// With more threads than this, threads share shards.
pub(crate) const SHARDS: usize = 16;

/// The calling thread's index in an array of [`SHARDS`] padded values.
pub(crate) fn thread_shard() -> usize {
    static THREADS: AtomicUsize = AtomicUsize::new(0);
    thread_local! {
        static SHARD: usize = THREADS.fetch_add(1, Ordering::Relaxed) % SHARDS;
    }
    SHARD.try_with(|shard| *shard).unwrap_or(0)
}

/// A value on its own cache lines, apart from the neighbouring fields and the reference count of an `Arc`.
#[derive(Debug, Default)]
#[repr(align(128))]
pub(crate) struct Padded<T>(pub(crate) T);

impl<T> Deref for Padded<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}
