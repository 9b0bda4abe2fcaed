//! The default destination of warnings, for failures in the background that no call can return.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::thread;

use ticketing::bridge::{Event, Level, Queue, fork_generation, without_signals};

// Fork generations, because a child inherits no usable queue.
static ENABLED_IN: AtomicU64 = AtomicU64::new(u64::MAX);
static DISABLED_IN: AtomicU64 = AtomicU64::new(u64::MAX);

/// Writes this process's warnings to stderr from now on, unless the program reads the log itself.
pub(crate) fn enable() {
    // Every hold calls this, so the usual case only reads.
    let is_enabled = ENABLED_IN.load(Ordering::Relaxed) == fork_generation();
    if is_enabled
        || is_disabled()
        || ENABLED_IN.swap(fork_generation(), Ordering::Relaxed) == fork_generation()
    {
        return;
    }
    // The callback refers to its own queue, which therefore lives as long as the process.
    let log = Arc::new(Log::default());
    let own = Arc::clone(&log);
    let queue = Queue::with_callback(move || {
        // A full pipe must not stall the client thread, and a broken one must not raise SIGPIPE.
        let shared = Arc::clone(&own);
        if without_signals(|| thread::Builder::new().spawn(move || shared.print())).is_err() {
            own.print_without_blocking();
        }
    });
    log.queue.get_or_init(|| queue).subscribe_to_logs(Level::WARN);
}

/// Records that the program has subscribed to the log.
pub(crate) fn disable() {
    DISABLED_IN.store(fork_generation(), Ordering::Relaxed);
}

fn is_disabled() -> bool {
    DISABLED_IN.load(Ordering::Relaxed) == fork_generation()
}

#[derive(Default)]
struct Log {
    queue: OnceLock<Queue>,
    /// A forked child could inherit the mutex of `Stderr` while it is locked, so this one replaces it.
    writing: Mutex<()>,
}

impl Log {
    fn print(&self) {
        // Only an empty queue starts a thread, so locking before the drain limits the threads to two.
        let _writing = self.writing.lock();
        self.drain().for_each(|line| write(&line));
    }

    /// Drops the warnings that stderr cannot accept immediately.
    fn print_without_blocking(&self) {
        self.drain().filter(|_| is_writable()).for_each(|line| write(&line));
    }

    fn drain(&self) -> impl Iterator<Item = String> {
        self.queue.get().into_iter().flat_map(|queue| queue.drain(usize::MAX)).filter_map(|event| {
            let Event::Log { message, .. } = event else { return None };
            (!is_disabled()).then(|| format!("ticketing: {message}\n"))
        })
    }
}

#[cfg(unix)]
fn is_writable() -> bool {
    use rustix::event::{PollFd, PollFlags, Timespec, poll};

    let stderr = io::stderr();
    let mut polled = [PollFd::new(&stderr, PollFlags::OUT)];
    poll(&mut polled, Some(&Timespec::default())).is_ok() && polled[0].revents() == PollFlags::OUT
}

/// Windows cannot poll a pipe or a console.
#[cfg(windows)]
const fn is_writable() -> bool {
    false
}

fn write(line: &str) {
    #[cfg(unix)]
    let _ = rustix::io::write(io::stderr(), line.as_bytes());
    #[cfg(windows)]
    let _ = io::Write::write_all(&mut io::stderr(), line.as_bytes());
}
