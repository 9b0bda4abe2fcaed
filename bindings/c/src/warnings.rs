//! The default destination of warnings, for failures in the background that no call can return.

use std::io::{self, Write as _};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread;

use ticketing::bridge::{Event, Level, Queue, fork_generation};

// Fork generations, because a child inherits no usable queue.
static ENABLED_IN: AtomicU64 = AtomicU64::new(u64::MAX);
static DISABLED_IN: AtomicU64 = AtomicU64::new(u64::MAX);

/// Writes this process's warnings to stderr from now on, unless the program reads the log itself.
pub(crate) fn enable() {
    if is_disabled() || ENABLED_IN.swap(fork_generation(), Ordering::Relaxed) == fork_generation() {
        return;
    }
    // The callback refers to its own queue, which therefore lives as long as the process.
    let slot = Arc::new(OnceLock::new());
    let own = Arc::clone(&slot);
    let queue = Queue::with_callback(move || {
        // A full pipe must not stall the client thread. The new thread inherits its signal mask.
        let shared = Arc::clone(&own);
        if thread::Builder::new().spawn(move || shared.get().map(print)).is_err() {
            drop(own.get().map(|queue| queue.drain(usize::MAX)));
        }
    });
    slot.get_or_init(|| queue).subscribe_to_logs(Level::WARN);
}

/// Records that the program has subscribed to the log.
pub(crate) fn disable() {
    DISABLED_IN.store(fork_generation(), Ordering::Relaxed);
}

fn is_disabled() -> bool {
    DISABLED_IN.load(Ordering::Relaxed) == fork_generation()
}

fn print(queue: &Queue) {
    // Only an empty queue starts a thread, so locking before the drain limits the threads to two.
    let mut stderr = io::stderr().lock();
    for event in queue.drain(usize::MAX) {
        if let (Event::Log { message, .. }, false) = (event, is_disabled()) {
            let _ = stderr.write_all(format!("ticketing: {message}\n").as_bytes());
        }
    }
}
