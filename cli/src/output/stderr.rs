//! Writes to stderr, through a queue while a lock is at stake.
//!
//! A full pipe or Ctrl-S blocks a write, which must delay neither a renewal nor the termination of a command.
//! `O_NONBLOCK` is no alternative, because the command shares that flag.

use std::io::{self, Write};
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::mpsc::{self, Receiver, SyncSender};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

/// Further messages are dropped.
const MAX_QUEUED: usize = 1024;

static QUEUE: Mutex<Option<Queue>> = Mutex::new(None);

/// The numbers of messages that have been queued and written.
static QUEUED: AtomicUsize = AtomicUsize::new(0);
static WRITTEN: AtomicUsize = AtomicUsize::new(0);

struct Queue {
    sender: SyncSender<Vec<u8>>,
    receiver: Arc<Mutex<Receiver<Vec<u8>>>>,
    /// Started by the first message, or by a later one after a shortage.
    writer: Option<JoinHandle<()>>,
}

/// Runs `work`, during which no write to [`Stderr`] blocks. Then waits until its messages are written.
pub(crate) fn with_queue<T>(work: impl FnOnce() -> T) -> T {
    let (sender, receiver) = mpsc::sync_channel(MAX_QUEUED);
    *lock(&QUEUE) = Some(Queue { sender, receiver: Arc::new(Mutex::new(receiver)), writer: None });
    let result = work();
    let queue = lock(&QUEUE).take();
    if let Some(Queue { sender, receiver, .. }) = queue {
        drop(sender);
        // A running writer holds the receiver until it has finished.
        drain(&receiver);
    }
    result
}

/// Waits for the queued messages, so that they precede a command's output. Stops after `timeout`, or at most a second.
pub(crate) async fn flush(timeout: Duration) {
    let (queued, deadline) = (QUEUED.load(SeqCst), Instant::now() + timeout.min(Duration::from_secs(1)));
    while WRITTEN.load(SeqCst) < queued && Instant::now() < deadline {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

/// The standard error stream. Each write is one message.
#[derive(Debug)]
pub(crate) struct Stderr;

impl Write for Stderr {
    fn write(&mut self, message: &[u8]) -> io::Result<usize> {
        let mut queue = lock(&QUEUE);
        let Some(queue) = queue.as_mut() else { return io::stderr().write(message) };
        if queue.sender.try_send(message.to_vec()).is_ok() {
            QUEUED.fetch_add(1, SeqCst);
        }
        if queue.writer.is_none() {
            let receiver = Arc::clone(&queue.receiver);
            let write = move || {
                // With `stty tostop`, a write raises SIGTTOU while the command has the terminal.
                #[cfg(unix)]
                let _ = nix::sys::signal::SigSet::all().thread_block();
                drain(&receiver);
            };
            queue.writer = thread::Builder::new().spawn(write).ok();
        }
        Ok(message.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn drain(receiver: &Mutex<Receiver<Vec<u8>>>) {
    for message in lock(receiver).iter() {
        let _ = io::stderr().write_all(&message);
        WRITTEN.fetch_add(1, SeqCst);
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
