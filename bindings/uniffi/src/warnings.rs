//! Writes the core's log warnings to standard error, which all three languages have.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;

use ticketing::bridge::{Event, Level, LogTopic, Queue, without_signals};

/// Only foreign calls lock this. They hold Ruby's GVL, so a fork never finds it locked.
static LOG: Mutex<Option<Arc<Log>>> = Mutex::new(None);

#[derive(Default)]
pub(crate) struct Log {
    queue: Queue,
    /// Makes a flush wait for the warnings that the thread has drained but not yet written.
    writing: Mutex<()>,
    has_thread: AtomicBool,
}

/// Returns the log of this process, and starts a thread that prints it, because a blocked write on the client
/// thread would stop renewal.
pub(crate) fn subscribe() -> Arc<Log> {
    let mut current = LOG.lock().unwrap_or_else(PoisonError::into_inner);
    // An inherited queue is closed.
    current.take_if(|log| log.queue.is_closed());
    let log = current.get_or_insert_with(|| {
        let log = Arc::new(Log::default());
        log.queue.subscribe_to_logs(Level::WARN);
        log
    });
    if !log.has_thread.load(Ordering::Relaxed) {
        let reader = Arc::clone(log);
        let run = move || {
            loop {
                reader.queue.wait(None);
                reader.print(write);
            }
        };
        // Until a later call can start the thread, `flush` still prints the warnings.
        let thread = without_signals(|| thread::Builder::new().name("log-writer".to_owned()).spawn(run));
        log.has_thread.store(thread.is_ok(), Ordering::Relaxed);
    }
    Arc::clone(log)
}

/// Prints the pending warnings before a call returns, because the program may exit next.
pub(crate) fn flush() {
    subscribe().print(|line| {
        // On this thread, a broken pipe would raise SIGPIPE.
        thread::scope(|scope| {
            if without_signals(|| thread::Builder::new().spawn_scoped(scope, || write(line))).is_err() {
                write(line);
            }
        });
    });
}

impl Log {
    fn print(&self, write: fn(&str)) {
        let _writing = self.writing.lock();
        for event in self.queue.drain(usize::MAX) {
            if let Event::Log { topic, message, .. } = event
                && topic != LogTopic::Routine
            {
                write(&format!("ticketing: {message}\n"));
            }
        }
    }
}

fn write(line: &str) {
    // A forked child could inherit the mutex of `Stderr` while it is locked.
    #[cfg(unix)]
    let _ = rustix::io::write(io::stderr(), line.as_bytes());
    #[cfg(not(unix))]
    let _ = io::Write::write_all(&mut io::stderr(), line.as_bytes());
}
