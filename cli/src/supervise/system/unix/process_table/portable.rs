//! The process table of other Unix systems, from `ps`. It has no marks, and orphans go to init.

use std::process::{Command, Stdio};

use rustix::process::Pid;

use crate::supervise::system::unix::process_table::process::{Mark, Process, base_name};

#[derive(Debug)]
pub(crate) struct ProcessTable;

impl ProcessTable {
    pub(crate) const fn open() -> Self {
        Self
    }

    /// The processes that `select` accepts, or none if `ps` fails.
    pub(crate) fn scan(&mut self, select: impl Fn(&Process) -> bool) -> Vec<Process> {
        let table = ps(&["-A", "-o", "pid=", "-o", "ppid="]).unwrap_or_default();
        table.lines().filter_map(parse_line).filter(select).collect()
    }
}

fn ps(arguments: &[&str]) -> Option<String> {
    let output = Command::new("/bin/ps").args(arguments).stdin(Stdio::null()).output().ok()?;
    Some(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// The real and the effective user ID.
pub(crate) fn users(pid: Pid) -> Option<(i64, i64)> {
    let line = ps(&["-o", "ruid=", "-o", "uid=", "-p", &pid.as_raw_pid().to_string()])?;
    let mut ids = line.split_whitespace().map(|id| id.parse().ok());
    ids.next()?.zip(ids.next()?)
}

pub(crate) fn name(pid: Pid) -> Option<String> {
    ps(&["-o", "comm=", "-p", &pid.as_raw_pid().to_string()])
}

pub(crate) fn program(pid: Pid) -> Option<String> {
    base_name(&name(pid)?)
}

pub(crate) fn state(pid: Pid) -> Option<char> {
    ps(&["-o", "state=", "-p", &pid.as_raw_pid().to_string()])?.chars().next()
}

fn parse_line(line: &str) -> Option<Process> {
    let mut pids = line.split_whitespace().map(|word| Pid::from_raw(word.parse().ok()?));
    let process = Process::of(pids.next()??)?;
    // The dispositions are unknown. If a background job were assumed to handle SIGINT, a drain would never end.
    Some(Process { parent: pids.next()?, ignored: u64::MAX, ..process })
}

pub(crate) const fn start_time(_: Pid) -> Option<u64> {
    None
}

pub(crate) const fn has_exited(_: Pid) -> bool {
    false
}

pub(crate) const fn set_mark(_: Mark) {}

pub(crate) const fn adopt_orphans() -> bool {
    false
}

pub(crate) const fn has_orphans(_: Option<Pid>) -> bool {
    false
}
