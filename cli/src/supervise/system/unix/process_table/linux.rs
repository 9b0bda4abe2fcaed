//! The process table of Linux.
//!
//! `/proc` stays open, and everything that identifies an orphan comes from system calls. A scan therefore
//! also works during a shortage of descriptors.

use std::path::Path;
use std::sync::LazyLock;
use std::{fs, io, ptr};

use nix::libc;
use rustix::fs::Dir;
use rustix::process::{
    Pid, Resource, Rlimit, WaitId, WaitIdOptions, getpid, getrlimit, set_child_subreaper, setrlimit, waitid,
};

use crate::supervise::system::unix::process_table::process::{Mark, Process, base_name};

/// Field numbers of `/proc/PID/stat`, as in proc(5).
const PARENT: usize = 4;
const TERMINAL: usize = 7;
const THREADS: usize = 20;
const START_TIME: usize = 22;
const MEMORY_BYTES: usize = 23;
const IGNORED_SIGNALS: usize = 33;

/// Whether `/proc` is mounted, and uses the PIDs of this namespace.
static IS_PROC_USABLE: LazyLock<bool> = LazyLock::new(|| {
    fs::read_link("/proc/self").is_ok_and(|link| link == Path::new(&getpid().as_raw_pid().to_string()))
});

/// The open `/proc`, if it is available.
#[derive(Debug)]
pub(crate) struct ProcessTable(Option<Dir>);

impl ProcessTable {
    pub(crate) fn open() -> Self {
        let file = IS_PROC_USABLE.then(|| fs::File::open("/proc").ok()).flatten();
        Self(file.and_then(|file| Dir::new(file).ok()))
    }

    /// The processes that `select` accepts by their ID, group and session.
    pub(crate) fn scan(&mut self, select: impl Fn(&Process) -> bool) -> Vec<Process> {
        if self.0.is_none() {
            *self = Self::open();
        }
        let Some(directory) = &mut self.0 else { return Vec::new() };
        directory.rewind();
        let pids = directory
            .map_while(Result::ok)
            .filter_map(|entry| Pid::from_raw(entry.file_name().to_str().ok()?.parse().ok()?));
        pids.filter_map(Process::of).filter(select).map(describe).collect()
    }
}

fn describe(process: Process) -> Process {
    let pid = process.pid;
    let mark = read_mark(pid);
    if let Some([parent, terminal, memory, ignored]) =
        read_stat(pid, [PARENT, TERMINAL, MEMORY_BYTES, IGNORED_SIGNALS])
    {
        let parent = parent.try_into().ok().and_then(Pid::from_raw);
        let has_exited = memory == 0 && has_exited(pid);
        return Process { parent, has_terminal: terminal != 0, mark, has_exited, ignored, ..process };
    }
    let options = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
    Process { parent: waitid(WaitId::Pid(pid), options).is_ok().then(getpid), mark, ..process }
}

/// Whether the process is a zombie without live threads. The state alone is that of its first thread.
pub(crate) fn has_exited(pid: Pid) -> bool {
    *IS_PROC_USABLE && state(pid) == Some('Z') && read_stat(pid, [THREADS]) == Some([1])
}

fn read_stat<const N: usize>(pid: Pid, numbers: [usize; N]) -> Option<[u64; N]> {
    let stat = fs::read(format!("/proc/{}/stat", pid.as_raw_pid())).ok()?;
    // Field 2, the name, is in parentheses and can contain any byte.
    let rest = str::from_utf8(stat.rsplit(|byte| *byte == b')').next()?).ok()?;
    let mut values = [0; N];
    for (value, number) in values.iter_mut().zip(numbers) {
        *value = rest.split_whitespace().nth(number - 3)?.parse().ok()?;
    }
    Some(values)
}

/// The time at which the process started, which distinguishes it from others with the same PID.
pub(crate) fn start_time(pid: Pid) -> Option<u64> {
    IS_PROC_USABLE.then(|| read_stat(pid, [START_TIME]))?.map(|[ticks]| ticks)
}

/// The real and the effective user ID.
pub(crate) fn users(pid: Pid) -> Option<(i64, i64)> {
    let line = read_status(pid, "Uid:")?;
    let mut ids = line.split_whitespace().map(|id| id.parse().ok());
    ids.next()?.zip(ids.next()?)
}

pub(crate) fn name(pid: Pid) -> Option<String> {
    read_status(pid, "Name:")
}

/// The name of the running program. Unlike [`name`], that is the interpreter of a script.
pub(crate) fn program(pid: Pid) -> Option<String> {
    let line = fs::read(format!("/proc/{}/cmdline", pid.as_raw_pid())).ok()?;
    base_name(String::from_utf8_lossy(&line).split('\0').next()?)
}

/// The state letter, as `ps` shows it.
pub(crate) fn state(pid: Pid) -> Option<char> {
    read_status(pid, "State:")?.chars().next()
}

fn read_status(pid: Pid, field: &str) -> Option<String> {
    let status = fs::read(format!("/proc/{}/status", pid.as_raw_pid())).ok()?;
    String::from_utf8_lossy(&status)
        .lines()
        .find_map(|line| Some(line.strip_prefix(field)?.trim().to_owned()))
}

/// Marks this process and its future descendants. Async-signal-safe.
///
/// The mark is the soft `RLIMIT_LOCKS`, which Linux has not enforced since 2.4.25. An environment variable
/// would not survive `env -i` or a new process title, and programs close inherited descriptors. The guard
/// can miss an orphan that changes this limit, as with `ulimit -x`.
pub(crate) fn set_mark(mark: Mark) {
    // Fails if the hard limit is not the default. Only the guard depends on the mark, and only for orphans.
    let _ = setrlimit(Resource::Locks, Rlimit { current: Some(mark.as_raw()), ..getrlimit(Resource::Locks) });
}

#[allow(unsafe_code, reason = "rustix cannot read another process's limit without setting it")]
fn read_mark(pid: Pid) -> Option<Mark> {
    let mut limit = libc::rlimit64 { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: a null pointer leaves the limit unchanged, and `limit` is valid for writes.
    if unsafe { libc::prlimit64(pid.as_raw_pid(), libc::RLIMIT_LOCKS, ptr::null(), &raw mut limit) } == 0 {
        return Mark::from_raw(limit.rlim_cur);
    }
    if io::Error::last_os_error().kind() != io::ErrorKind::PermissionDenied {
        return None;
    }
    // Root in a container may signal other users, but lacks the capability for that call.
    let limits = fs::read_to_string(format!("/proc/{}/limits", pid.as_raw_pid())).ok()?;
    let line = limits.lines().find_map(|line| line.strip_prefix("Max file locks"))?;
    Mark::from_raw(line.split_whitespace().next()?.parse().ok()?)
}

/// Makes this process the parent of its orphaned descendants. Returns whether that succeeded: QEMU user-mode
/// emulation rejects it.
pub(crate) fn adopt_orphans() -> bool {
    set_child_subreaper(Some(getpid())).is_ok()
}

/// Whether this process, which adopts orphans, may have any child but `guard`. This is cheaper than a scan.
pub(crate) fn has_orphans(guard: Option<Pid>) -> bool {
    let Ok(children) = fs::read_to_string(format!("/proc/self/task/{}/children", getpid().as_raw_pid()))
    else {
        return true;
    };
    children.split_whitespace().any(|child| child.parse().ok().and_then(Pid::from_raw) != guard)
}
