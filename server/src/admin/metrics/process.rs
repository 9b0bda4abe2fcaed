//! The standard Prometheus process metrics, read from `/proc` on Linux.

use std::fs;

use prometheus::proto::MetricType::{COUNTER, GAUGE};
use rustix::process::{Resource, getrlimit};
use rustix::time::{ClockId, clock_gettime};

use super::page::Page;

/// `USER_HZ`, which does not depend on the kernel's internal tick rate.
const TICKS_PER_SECOND: f64 = 100.0;

/// Appends the process metrics. Unavailable values are omitted.
pub(super) fn collect(page: &mut Page) {
    let usage = [
        ("process_start_time_seconds", GAUGE, "Process start time, as a Unix timestamp.", start()),
        ("process_cpu_seconds_total", COUNTER, "Total CPU time.", Some(cpu_seconds())),
        ("process_resident_memory_bytes", GAUGE, "Resident memory size.", resident_bytes()),
        ("process_open_fds", GAUGE, "Open file descriptors.", open_files()),
        ("process_max_fds", GAUGE, "Limit of open file descriptors.", max_files()),
    ];
    for (name, kind, help, value) in usage {
        if let Some(value) = value {
            page.single(kind, name, help, value);
        }
    }
}

fn start() -> Option<f64> {
    let stat = fs::read_to_string("/proc/self/stat").ok()?;
    // Field 2 is the program name in parentheses; field 22 is the start time.
    let ticks = stat.rsplit_once(')')?.1.split_whitespace().nth(19)?.parse::<f64>().ok()?;
    Some(field("/proc/stat", "btime ")? + ticks / TICKS_PER_SECOND)
}

fn cpu_seconds() -> f64 {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    time.tv_sec as f64 + time.tv_nsec as f64 / 1e9
}

fn resident_bytes() -> Option<f64> {
    field("/proc/self/status", "VmRSS:").map(|kib| kib * 1024.0)
}

fn open_files() -> Option<f64> {
    // Excludes the descriptor that reads the directory.
    Some(fs::read_dir("/proc/self/fd").ok()?.count().saturating_sub(1) as f64)
}

/// `None` if there is no limit.
fn max_files() -> Option<f64> {
    getrlimit(Resource::Nofile).current.map(|files| files as f64)
}

/// The number in the line that starts with `name`.
fn field(path: &str, name: &str) -> Option<f64> {
    let text = fs::read_to_string(path).ok()?;
    let rest = text.lines().find_map(|line| line.strip_prefix(name))?;
    rest.split_whitespace().next()?.parse().ok()
}
