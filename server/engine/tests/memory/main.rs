//! Heap usage tests. They have their own executable because they count every allocation in the process.
#![allow(clippy::unwrap_used)]

mod engine;
mod shares;
mod table;

use std::sync::{Mutex, MutexGuard, PoisonError};

use peak_alloc::PeakAlloc;

#[global_allocator]
static ALLOCATED: PeakAlloc = PeakAlloc;

/// Keeps the tests from running concurrently when they share a process.
fn exclusive() -> MutexGuard<'static, ()> {
    static LOCK: Mutex<()> = Mutex::new(());
    LOCK.lock().unwrap_or_else(PoisonError::into_inner)
}
