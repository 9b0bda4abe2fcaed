//! The process table of other Unix systems, from `ps`. It has no marks, and orphans go to init.

use std::process::{Command, Stdio};

use rustix::process::Pid;

use crate::supervise::system::unix::process_table::process::{Mark, Process};

#[derive(Debug)]
pub(crate) struct ProcessTable;

impl ProcessTable {
    pub(crate) const fn open() -> Self {
        Self
    }

    /// The processes of this session, or none if `ps` fails.
    pub(crate) fn scan(&mut self) -> Vec<Process> {
        let mut ps = Command::new("/bin/ps");
        let Ok(output) = ps.args(["-A", "-o", "pid=", "-o", "ppid="]).stdin(Stdio::null()).output() else {
            return Vec::new();
        };
        String::from_utf8_lossy(&output.stdout).lines().filter_map(parse_line).collect()
    }
}

fn parse_line(line: &str) -> Option<Process> {
    let mut pids = line.split_whitespace().map(|word| Pid::from_raw(word.parse().ok()?));
    let process = Process::in_session(pids.next()??)?;
    // The dispositions are unknown. If a background job were assumed to handle SIGINT, a drain would never end.
    Some(Process { parent: pids.next()?, ignored: u64::MAX, ..process })
}

pub(crate) const fn start_time(_: Pid) -> Option<u64> {
    None
}

pub(crate) const fn set_mark(_: Mark) {}

pub(crate) const fn adopt_orphans() -> bool {
    false
}

pub(crate) const fn has_orphans(_: Option<Pid>) -> bool {
    false
}
