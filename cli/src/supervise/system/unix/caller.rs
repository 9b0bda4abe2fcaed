//! Decides whether the enclosing script or pipeline can do without the terminal while the command runs.
//!
//! A background script receives no Ctrl-C, and its use of the terminal stops it or fails, which `ticketing` cannot
//! undo. The caller therefore keeps the terminal unless it consists of programs that are known to only wait.

use std::io::{self, IsTerminal as _};
use std::time::{Duration, Instant};
use std::{iter, thread};

use rustix::fs::{FileType, fstat, stat};
use rustix::process::{Pid, Signal, getpid, getppid};

use crate::supervise::system::unix::process_table::{self, Process, ProcessTable, SHELLS};
use crate::supervise::system::unix::relay;
use crate::supervise::system::unix::signals::Signals;

const WRAPPERS: [&str; 3] = ["sudo", "ticketing", "time"];

/// A relay stands for the pipeline of an enclosing `ticketing`, which has made its own decision.
const FILTERS: [&str; 3] = ["cat", "tee", relay::NAME];

/// Bounds the wait for a shell that is still starting the rest of the pipeline.
const STARTUP_TIMEOUT: Duration = Duration::from_millis(500);
const STARTUP_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Whether the command may take the terminal before it uses it. Can block, so call it before acquiring a lock.
pub(crate) fn can_spare_terminal(table: &mut ProcessTable, signals: &Signals) -> bool {
    // A script starts its background jobs with SIGINT ignored, and does not wait for them.
    if !io::stdin().is_terminal() || signals.ignores(Signal::INT) {
        return false;
    }
    // At its prompt, bash lets `ticketing` continue a stopped member of the pipeline.
    if process_table::own_group() == getpid()
        && getppid().and_then(process_table::program).is_some_and(|it| it == "bash")
    {
        return true;
    }
    let Some(job) = started_job(table) else { return false };
    let parent = |pid: &Pid| job.iter().find(|(it, _)| it.pid == *pid)?.0.parent;
    let ancestors: Vec<_> = iter::successors(getppid(), parent).take(job.len()).collect();
    let is_waiting = |(process, program): &(Process, String)| {
        if ancestors.contains(&process.pid) {
            SHELLS.iter().chain(&WRAPPERS).any(|it| it == program)
        } else {
            FILTERS.contains(&program.as_str())
        }
    };
    let filters: Vec<_> = job.iter().filter(|(it, _)| !ancestors.contains(&it.pid)).collect();
    job.iter().all(is_waiting) && !script_reads_output(filters)
}

/// Whether the output ends in a pipe that no filter reads. The script then reads it, and can prompt for each line.
fn script_reads_output(mut filters: Vec<&(Process, String)>) -> bool {
    // Without the descriptors of a filter, assume that it ends the pipeline.
    let file = |(process, program): &(Process, String), descriptor: u8| {
        let path = format!("/proc/{}/fd/{descriptor}", process.pid.as_raw_pid());
        stat(path).ok().filter(|_| program != relay::NAME)
    };
    let mut output = fstat(io::stdout()).ok();
    while let Some(pipe) = output.filter(|it| FileType::from_raw_mode(it.st_mode) == FileType::Fifo) {
        let reader =
            filters.iter().position(|it| file(it, 0).is_none_or(|input| input.st_ino == pipe.st_ino));
        let Some(reader) = reader else { return true };
        output = file(filters.swap_remove(reader), 1);
    }
    false
}

/// The other live processes of this group and their programs, once no shell among them is running.
fn started_job(table: &mut ProcessTable) -> Option<Vec<(Process, String)>> {
    let (started, group) = (Instant::now(), process_table::own_group());
    let mut was_idle = false;
    while started.elapsed() < STARTUP_TIMEOUT || was_idle {
        let mut members = table.scan(|it| it.group == group);
        // This process is missing only if the table is unavailable.
        members.swap_remove(members.iter().position(|it| it.pid == getpid())?);
        let (mut job, mut is_idle) = (Vec::new(), true);
        for process in members {
            let Some(state) = process_table::state(process.pid).filter(|&it| it != 'Z') else { continue };
            // The name is empty during an exec.
            let program = process_table::program(process.pid).unwrap_or_default();
            is_idle &=
                !(matches!(state, 'R' | 'D') && (program.is_empty() || SHELLS.contains(&program.as_str())));
            job.push((process, program));
        }
        // One scan can miss the last fork of a shell that it then finds idle.
        if is_idle && was_idle {
            return Some(job);
        } else if !is_idle {
            thread::sleep(STARTUP_POLL_INTERVAL);
        }
        was_idle = is_idle;
    }
    None
}
