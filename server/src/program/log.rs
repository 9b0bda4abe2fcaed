//! Logging to standard error.
//!
//! A dedicated thread writes the lines from a bounded buffer, so a reader of standard error that
//! stalls or exits never delays a lock request. Lines that do not fit are dropped and counted, and
//! the count is logged once writes succeed again.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::io::{self, IsTerminal as _, Write};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use tracing::{Level, error, warn};
use tracing_subscriber::Layer as _;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;

use crate::config::{LogFormat, LogLevel};
use crate::program::log_text::prepare;

/// The capacity of the buffer.
const MAX_BUFFERED_BYTES: usize = 1024 * 1024;

/// How long the process waits at exit for the remaining lines to be written.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(200);

/// Sends tracing events and panics to standard error.
///
/// # Errors
/// If the writer thread cannot be started.
pub(crate) fn init(format: LogFormat, level: LogLevel) -> io::Result<Log> {
    let log = Log::default();
    let lines = log.clone();
    let report_lost = |lost| {
        warn!(lost, "log lines were lost: standard error was blocked or failed");
    };
    thread::Builder::new().name("log".to_owned()).spawn(move || lines.write_to(io::stderr(), report_lost))?;

    let level = match level {
        LogLevel::Error => Level::ERROR,
        LogLevel::Warn => Level::WARN,
        LogLevel::Info => Level::INFO,
        LogLevel::Debug => Level::DEBUG,
        LogLevel::Trace => Level::TRACE,
    };
    // Libraries log only warnings and errors, except at the trace level.
    let libraries = if level == Level::TRACE { level } else { level.min(Level::WARN) };
    let targets = Targets::new()
        .with_default(libraries)
        .with_target("ticketing", level)
        // openraft warns about every undelivered message; the status already shows unreachable members.
        .with_target("openraft", if level == Level::TRACE { level } else { Level::ERROR })
        // These errors are also returned to the caller. The module also logs peer messages that
        // arrive during shutdown.
        .with_target("openraft::raft", LevelFilter::OFF);
    let writer = log.clone();
    let lines = tracing_subscriber::fmt::layer()
        .with_writer(move || writer.clone())
        .with_ansi(io::stderr().is_terminal())
        .with_target(false)
        // Otherwise the subscriber writes its errors directly to standard error, and panics if that fails.
        .log_internal_errors(false);
    let registry = tracing_subscriber::registry();
    match format {
        LogFormat::Text => registry.with(lines.with_filter(targets)).init(),
        LogFormat::Json => registry.with(lines.json().with_filter(targets)).init(),
    }
    // The default hook writes directly to standard error, and could block on it.
    std::panic::set_hook(Box::new(|panic| {
        let trace = Backtrace::capture();
        if trace.status() == BacktraceStatus::Captured {
            error!("internal error: {panic}\n{trace}");
        } else {
            error!("internal error: {panic}");
        }
    }));
    Ok(log)
}

/// A handle to the shared buffer of log lines.
#[derive(Clone, Debug, Default)]
pub(crate) struct Log(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    lines: Mutex<Lines>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct Lines {
    waiting: Vec<u8>,
    /// Lines dropped because the buffer was full.
    lost: u64,
    /// Whether the writer thread is writing a batch.
    is_writing: bool,
}

impl Log {
    /// Logs a plain line that is not a tracing event.
    pub(crate) fn line(&self, text: &str) {
        self.push(format!("{}\n", prepare(text)).as_bytes());
    }

    /// Waits until all lines are written, for at most [`FLUSH_TIMEOUT`].
    pub(crate) fn flush(&self) {
        let busy = |lines: &mut Lines| lines.is_writing || !lines.waiting.is_empty();
        let waited = self.0.changed.wait_timeout_while(self.lock(), FLUSH_TIMEOUT, busy);
        drop(waited);
    }

    fn push(&self, line: &[u8]) {
        let mut lines = self.lock();
        if lines.waiting.len() + line.len() > MAX_BUFFERED_BYTES {
            lines.lost += 1;
            return;
        }
        lines.waiting.extend_from_slice(line);
        self.0.changed.notify_all();
    }

    /// The writer loop. Reports the number of lost lines after the next successful write.
    fn write_to(&self, mut out: impl Write, report_lost: impl Fn(u64)) {
        let mut lost = 0;
        loop {
            let (batch, dropped) = self.take();
            lost += dropped;
            match out.write_all(&batch) {
                Ok(()) if lost > 0 => report_lost(std::mem::take(&mut lost)),
                Ok(()) => {}
                Err(_) => lost += batch.iter().map(|&byte| u64::from(byte == b'\n')).sum::<u64>(),
            }
            self.lock().is_writing = false;
            self.0.changed.notify_all();
        }
    }

    fn take(&self) -> (Vec<u8>, u64) {
        let nothing = |lines: &mut Lines| lines.waiting.is_empty();
        let waited = self.0.changed.wait_while(self.lock(), nothing);
        let mut lines = waited.unwrap_or_else(PoisonError::into_inner);
        lines.is_writing = true;
        (std::mem::take(&mut lines.waiting), std::mem::take(&mut lines.lost))
    }

    fn lock(&self) -> MutexGuard<'_, Lines> {
        self.0.lines.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Write for Log {
    /// Called once per event, with the complete line.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.push(prepare(&String::from_utf8_lossy(line)).as_bytes());
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Receiver, Sender, channel};

    use super::*;

    /// Blocks each write until the test lets it succeed or fail.
    struct Reader {
        allowed: Receiver<bool>,
        taken: Sender<Vec<u8>>,
    }

    impl Write for Reader {
        fn write(&mut self, batch: &[u8]) -> io::Result<usize> {
            if !self.allowed.recv().unwrap_or(false) {
                return Err(io::ErrorKind::BrokenPipe.into());
            }
            self.taken.send(batch.to_vec()).unwrap();
            Ok(batch.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    /// Returns a log, the control for its writes, the written batches, and the reported loss counts.
    fn log() -> (Log, Sender<bool>, Receiver<Vec<u8>>, Receiver<u64>) {
        let (allow, allowed) = channel();
        let (taken, batches) = channel();
        let (report, lost) = channel();
        let log = Log::default();
        let writer = log.clone();
        thread::spawn(move || {
            writer.write_to(Reader { allowed, taken }, |lines| report.send(lines).unwrap());
        });
        (log, allow, batches, lost)
    }

    #[test]
    fn lines_are_written_in_order() {
        let (log, allow, batches, lost) = log();
        for number in 0..1000 {
            log.line(&number.to_string());
        }
        (0..1000).for_each(|_| allow.send(true).unwrap());
        // A flush can time out on a slow machine.
        while log.lock().is_writing || !log.lock().waiting.is_empty() {
            log.flush();
        }
        let text = String::from_utf8(batches.try_iter().flatten().collect()).unwrap();
        assert!(text.lines().map(|line| line.parse::<u64>().unwrap()).eq(0..1000));
        assert!(lost.try_recv().is_err());
    }

    #[test]
    fn overflow_is_counted_and_reported_after_the_next_write() {
        let (log, allow, batches, lost) = log();
        let line = "x".repeat(999);
        log.line(&line);
        // Wait until the writer is blocked on the first line.
        while !log.lock().is_writing {
            thread::yield_now();
        }
        let room = MAX_BUFFERED_BYTES / 1000;
        (0..room + 7).for_each(|_| log.line(&line));
        assert!(log.lock().waiting.len() <= MAX_BUFFERED_BYTES);
        log.flush();
        allow.send(true).unwrap();
        allow.send(true).unwrap();
        assert_eq!(lost.recv().unwrap(), 7);
        assert_eq!(batches.try_iter().map(|batch| batch.len()).sum::<usize>(), 1000 * (room + 1));
    }

    #[test]
    fn failed_writes_are_counted_as_lost() {
        let (log, allow, _batches, lost) = log();
        for _ in 0..3 {
            log.line("one");
            log.line("two");
            allow.send(false).unwrap();
            allow.send(false).unwrap();
            while !log.lock().waiting.is_empty() || log.lock().is_writing {
                thread::yield_now();
            }
        }
        log.line("three");
        // Leftover failure permits from above fail a few more writes.
        (0..20).for_each(|_| allow.send(true).unwrap());
        while lost.try_recv().is_err() {
            log.line("four");
            thread::yield_now();
        }
    }
}
