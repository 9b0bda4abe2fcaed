//! The most recent events of a run as text, including the logs of all processes.

use std::collections::VecDeque;
use std::fmt::Display;
use std::io;
use std::sync::{Mutex, MutexGuard, PoisonError};

use ticketing_kernel::{self as kernel, Pid};
use tracing::subscriber::Interest;
use tracing::{Event, Metadata, Subscriber};
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::layer::{Context, Layer};
use tracing_subscriber::prelude::*;

use crate::time::SECOND;

static TRACE: Mutex<Trace> = Mutex::new(Trace { lines: VecDeque::new(), max_lines: 0, names: Vec::new() });

struct Trace {
    lines: VecDeque<String>,
    max_lines: usize,
    names: Vec<(Pid, String)>,
}

fn lock() -> MutexGuard<'static, Trace> {
    TRACE.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Starts to keep the last `max_lines` lines. `RUST_LOG` selects the logs.
pub(crate) fn start(max_lines: usize) {
    lock().max_lines = max_lines;
    let fixed = Targets::new().with_target("ticketing", LevelFilter::INFO);
    let events = std::env::var("RUST_LOG").ok().and_then(|targets| targets.parse().ok());
    let filter = NeutralFilter { events: events.unwrap_or_else(|| fixed.clone()), fixed };
    let logs = tracing_subscriber::fmt::layer().without_time().with_ansi(false).with_target(false);
    tracing_subscriber::registry().with(logs.with_writer(|| Log)).with(filter).init();
}

/// Sets the name that precedes the lines of a process.
pub(crate) fn name(pid: Pid, name: String) {
    lock().names.push((pid, name));
}

pub(crate) fn note(text: impl Display) {
    kernel::untracked(|| {
        let (now, current, trace) = (kernel::now(), Pid::current(), &mut *lock());
        let name = trace.names.iter().rfind(|(pid, _)| Some(*pid) == current).map_or("*", |(_, name)| name);
        trace.lines.push_back(format!("{:4}.{:06} {name}: {text}", now / SECOND, now % SECOND / 1_000));
        if trace.lines.len() > trace.max_lines {
            trace.lines.pop_front();
        }
    });
}

pub(crate) fn lines() -> Vec<String> {
    lock().lines.iter().cloned().collect()
}

/// Selects the logs without changing the run.
///
/// Some events read a clock, in their arguments or when they are formatted, and each read advances the time. Reads are
/// therefore free from `enabled`, which precedes the arguments, until `on_event`, which follows the inner layers.
struct NeutralFilter {
    events: Targets,
    /// Selects spans and the branches of `tracing::enabled!`, whose work cannot be delimited in that way.
    fixed: Targets,
}

impl<S: Subscriber> Layer<S> for NeutralFilter {
    fn register_callsite(&self, metadata: &'static Metadata<'static>) -> Interest {
        let targets = if metadata.is_event() { &self.events } else { &self.fixed };
        // With `always`, tracing would not call `enabled`.
        if targets.would_enable(metadata.target(), metadata.level()) {
            Interest::sometimes()
        } else {
            Interest::never()
        }
    }

    fn enabled(&self, metadata: &Metadata<'_>, _: Context<'_, S>) -> bool {
        kernel::set_free_clock_reads(metadata.is_event());
        true
    }

    fn on_event(&self, _: &Event<'_>, _: Context<'_, S>) {
        kernel::set_free_clock_reads(false);
    }
}

struct Log;

impl io::Write for Log {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        note(String::from_utf8_lossy(line).trim());
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
