//! Writes the core's log warnings to standard error, which all three languages have.

use std::io::{self, Write as _};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;

use ticketing::bridge::{Event, Level, Queue};

/// A reconnect is routine, and `Kept.warning` returns the other message.
const OMITTED: [&str; 2] = ["connection failed", "keep time of"];

/// Only foreign calls lock this. They hold Ruby's GVL, so a fork never finds it locked.
static LOG: Mutex<Option<Arc<Log>>> = Mutex::new(None);

#[derive(Default)]
pub(crate) struct Log {
    queue: Queue,
    /// Makes a flush wait for the warnings that the thread has drained but not yet written.
    writing: Mutex<()>,
}

/// Returns the log of this process. The first call starts a thread that prints it, because a blocked write
/// on the client thread would stop renewal.
pub(crate) fn subscribe() -> Arc<Log> {
    let mut current = LOG.lock().unwrap_or_else(PoisonError::into_inner);
    // An inherited queue is closed.
    if let Some(log) = current.as_ref().filter(|log| !log.queue.is_closed()) {
        return Arc::clone(log);
    }
    let log = Arc::new(Log::default());
    log.queue.subscribe_to_logs(Level::WARN);
    let reader = Arc::clone(&log);
    // Without the thread, `flush` still prints the warnings.
    drop(thread::Builder::new().name("log-writer".to_owned()).spawn(move || {
        loop {
            reader.queue.wait(None);
            print(&reader);
        }
    }));
    Arc::clone(current.insert(log))
}

/// Prints the pending warnings before a call returns, because the program may exit next.
pub(crate) fn flush() {
    print(&subscribe());
}

fn print(log: &Log) {
    let _writing = log.writing.lock();
    for event in log.queue.drain(usize::MAX) {
        if let Event::Log { message, .. } = event
            && !OMITTED.iter().any(|prefix| message.starts_with(prefix))
        {
            drop(write(&format!("ticketing: {message}\n")));
        }
    }
}

fn write(line: &str) -> io::Result<()> {
    // A forked child could inherit the mutex of `Stderr` while it is locked.
    #[cfg(unix)]
    let mut stderr = std::fs::File::from(std::os::fd::AsFd::as_fd(&io::stderr()).try_clone_to_owned()?);
    #[cfg(not(unix))]
    let mut stderr = io::stderr();
    stderr.write_all(line.as_bytes())
}
