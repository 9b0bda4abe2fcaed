//! The event log's writer thread, and the watchdog that reports when it stalls.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use std::{io, thread};

use tokio::time::{sleep, timeout};
use tracing::{error, info, warn};

use crate::driver::Published;
use crate::history::format::format;
use crate::history::queue::EventQueue;
use crate::history::sink::Sink;
use crate::shared::Shared;

/// The pause after the queue is drained, so that events accumulate and the driver rarely wakes the thread.
const LINGER: Duration = Duration::from_millis(5);

/// The pause after a failed write.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// The time between checks for rotation, and for progress.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Drops are logged once in this time, and stay in the status for at least as long.
const DROP_REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// How long a shutdown waits for the remaining events.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(750);

/// The running writer. When it is dropped, the thread exits as soon as it would have to wait.
#[derive(Debug)]
pub(crate) struct Writer {
    queue: Arc<EventQueue>,
    is_stopping: Arc<AtomicBool>,
}

impl Writer {
    /// # Errors
    /// If the file cannot be opened or the thread cannot start.
    pub(crate) fn start(
        path: &Path,
        data_dir: Option<PathBuf>,
        queue: Arc<EventQueue>,
        shared: Arc<Shared>,
        published: Published,
    ) -> io::Result<Self> {
        let (sink, is_stopping) = (Sink::open(path, data_dir)?, Arc::<AtomicBool>::default());
        let writer = Self { queue: Arc::clone(&queue), is_stopping: Arc::clone(&is_stopping) };
        tokio::spawn(watch(Arc::clone(&queue)));
        let thread = thread::Builder::new().name("event-log".into());
        let thread = thread.spawn(move || run(sink, &queue, &shared, &published, &is_stopping))?;
        writer.queue.writer.get_or_init(|| thread.thread().clone());
        Ok(writer)
    }

    /// Waits briefly until every queued event is written.
    pub(crate) async fn flush(&self) {
        let flushed = async {
            while self.queue.unwritten() > 0 {
                sleep(LINGER).await;
            }
        };
        if timeout(FLUSH_TIMEOUT, flushed).await.is_err() {
            warn!(unwritten = self.queue.unwritten(), "event log is incomplete at shutdown");
        }
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.is_stopping.store(true, Ordering::Relaxed);
        self.queue.wake_writer();
    }
}

fn run(mut sink: Sink, queue: &EventQueue, shared: &Shared, published: &Published, is_stopping: &AtomicBool) {
    let (mut lines, mut checked) = (Vec::new(), Instant::now());
    loop {
        if checked.elapsed() >= CHECK_INTERVAL {
            sink.follow_rotation();
            checked = Instant::now();
        }
        let Some((entry, has_more)) = queue.pop() else {
            if is_stopping.load(Ordering::Relaxed) {
                return;
            }
            thread::park_timeout(CHECK_INTERVAL);
            continue;
        };
        lines.clear();
        format(&entry, shared.clock.wall(), &shared.addresses, &mut lines);
        let count = entry.records().len().max(1);
        queue.recycle(entry);
        if !write_all(&mut sink, &lines, published, is_stopping) {
            return;
        }
        queue.written.add(count as u64);
        if !has_more {
            thread::sleep(LINGER);
        }
    }
}

/// Retries until the lines are written, so that events are dropped only at the queue, which counts them.
/// Returns `false` if the server stops first.
fn write_all(sink: &mut Sink, lines: &[u8], published: &Published, is_stopping: &AtomicBool) -> bool {
    let (mut done, mut last_error) = (0, None);
    while done < lines.len() {
        let (before, locks) = (done, published.read().engine.holders);
        if let Err(error) = sink.write(lines, &mut done, locks) {
            if last_error.replace(error.kind()) != last_error {
                error!(%error, "cannot write the event log; retrying");
            }
            thread::sleep(RETRY_INTERVAL);
        }
        if done <= before && is_stopping.load(Ordering::Relaxed) {
            return false;
        }
    }
    true
}

/// Runs apart from the writer, which cannot report a write that never returns.
async fn watch(queue: Arc<EventQueue>) {
    let (mut reported, mut next_report) = (0, Instant::now());
    loop {
        let (written, had_work) = (queue.written.get(), queue.unwritten() > 0);
        sleep(CHECK_INTERVAL).await;
        let is_stalled = had_work && queue.written.get() == written;
        match (queue.is_stalled.swap(is_stalled, Ordering::Relaxed), is_stalled) {
            (false, true) => warn!(unwritten = queue.unwritten(), "event log is stalled"),
            (true, false) => info!("event log has resumed"),
            _ => {}
        }
        if Instant::now() >= next_report {
            let dropped = queue.dropped.get() - reported;
            queue.is_dropping.store(dropped > 0, Ordering::Relaxed);
            if dropped > 0 {
                warn!(dropped, "event log dropped events: its queue is full");
                (reported, next_report) = (reported + dropped, Instant::now() + DROP_REPORT_INTERVAL);
            }
        }
    }
}
