//! Lets the releases of dropped tickets complete when a Rust program exits. The SDKs close their clients instead.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use std::{mem, process, thread};

use super::directory::Phase;
use super::shared::Shared;
use super::shutdown::STALL_TIMEOUT;
use crate::system::mutex::Mutex;

static CLIENTS: Mutex<Vec<Weak<Shared>>> = Mutex::new(Vec::new());

/// The process that those clients belong to, or 0.
static PROCESS: AtomicU32 = AtomicU32::new(0);

#[allow(unsafe_code, reason = "the standard library has no exit hook")]
unsafe extern "C" {
    // SAFETY: this is the signature in the C standard, and any function may be registered.
    safe fn atexit(handler: extern "C" fn()) -> std::ffi::c_int;
}

/// Registers a client whose tasks run on its own thread.
pub(crate) fn flush_at_exit(shared: &Arc<Shared>) {
    let mut clients = CLIENTS.lock();
    match PROCESS.swap(process::id(), Ordering::AcqRel) {
        // If this fails, the leases expire.
        0 => _ = atexit(flush),
        parent if parent != process::id() => mem::forget(mem::take(&mut *clients)),
        _ => clients.retain(|client| client.strong_count() > 0),
    }
    clients.push(Arc::downgrade(shared));
}

/// A ticket that still exists stays held, because other threads run until the process has exited.
extern "C" fn flush() {
    if PROCESS.load(Ordering::Acquire) != process::id() {
        return;
    }
    let clients = CLIENTS.lock().clone();
    let started = Instant::now();
    for client in clients.iter().filter_map(Weak::upgrade) {
        while client.pending_releases() > 0
            && client.directory.route().phase < Phase::Stopping
            && started.elapsed() < STALL_TIMEOUT
        {
            client.reclaim.notify_waiters();
            thread::sleep(Duration::from_millis(1));
        }
    }
}
