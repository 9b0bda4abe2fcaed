//! The most recent events of a run as text, including the logs of all processes.

use std::collections::VecDeque;
use std::fmt::Display;
use std::io;
use std::sync::{Mutex, MutexGuard, PoisonError};

use ticketing_kernel::{self as kernel, Pid};
use tracing_subscriber::filter::{LevelFilter, Targets};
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
    let targets = std::env::var("RUST_LOG").ok().and_then(|targets| targets.parse().ok());
    let targets = targets.unwrap_or_else(|| Targets::new().with_target("ticketing", LevelFilter::INFO));
    let logs = tracing_subscriber::fmt::layer().without_time().with_ansi(false).with_target(false);
    tracing_subscriber::registry().with(logs.with_writer(|| Log)).with(targets).init();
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
