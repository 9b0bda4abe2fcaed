//! An entry of the process table.

use std::hash::{BuildHasher as _, RandomState};

use nix::errno::Errno;
use nix::unistd;
use rustix::process::{Pid, Signal, kill_process};

/// The program names of POSIX shells.
pub(crate) const SHELLS: [&str; 6] = ["ash", "bash", "dash", "ksh", "sh", "zsh"];

/// A process or zombie.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Process {
    pub(crate) pid: Pid,
    pub(crate) group: Pid,
    /// `None` if the leader is in another PID namespace.
    pub(crate) session: Option<Pid>,
    pub(crate) has_terminal: bool,
    pub(crate) parent: Option<Pid>,
    pub(crate) mark: Option<Mark>,
    /// Whether it is known to be a zombie without live threads.
    pub(crate) has_exited: bool,
    /// The mask of the signals that the process is known to ignore.
    pub(super) ignored: u64,
}

impl Process {
    /// The group and session of a process. This needs no descriptor.
    ///
    /// It uses nix because rustix cannot represent ID 0, which stands for another PID namespace.
    pub(crate) fn of(pid: Pid) -> Option<Self> {
        let id = Some(unistd::Pid::from_raw(pid.as_raw_pid()));
        let session = Pid::from_raw(unistd::getsid(id).ok()?.as_raw());
        // Group 1, which is never signaled as a whole, stands in for a group of another namespace.
        let group = Pid::from_raw(unistd::getpgid(id).ok()?.as_raw()).unwrap_or(Pid::INIT);
        Some(Self {
            pid,
            group,
            session,
            has_terminal: false,
            parent: None,
            mark: None,
            has_exited: false,
            ignored: 0,
        })
    }

    /// Whether the PID is still in the same session and group, which a process that reused it is not.
    pub(crate) fn is_current(&self) -> bool {
        Self::of(self.pid).is_some_and(|now| (now.session, now.group) == (self.session, self.group))
    }

    /// Sends a signal to this process only.
    pub(crate) fn signal(&self, signal: Signal) {
        if self.is_current() {
            // Fails if the process has exited or changed its user.
            let _ = kill_process(self.pid, signal);
        }
    }

    pub(crate) const fn ignores(&self, signal: Signal) -> bool {
        self.ignored >> (signal.as_raw() - 1) & 1 == 1
    }
}

/// The program name in an `argv[0]`, without its directory or the `-` of a login shell.
pub(super) fn base_name(argument: &str) -> Option<String> {
    Some(argument.rsplit('/').next()?.trim_start_matches('-').to_owned())
}

/// The group of this process, with the same stand-in as in [`Process::of`].
pub(crate) fn own_group() -> Pid {
    Pid::from_raw(unistd::getpgrp().as_raw()).unwrap_or(Pid::INIT)
}

/// Whether any process or zombie has this PID.
pub(crate) fn exists(pid: Pid) -> bool {
    unistd::getpgid(Some(unistd::Pid::from_raw(pid.as_raw_pid()))) != Err(Errno::ESRCH)
}

/// A random number that the descendants of one `ticketing` inherit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Mark(u64);

impl Mark {
    /// The upper 16 bits of every mark.
    const PREFIX: u64 = 0x746B;

    pub(crate) fn generate() -> Self {
        Self(Self::PREFIX << 48 | RandomState::new().hash_one(0_u8) >> 16)
    }

    pub(crate) fn from_raw(raw: u64) -> Option<Self> {
        (raw >> 48 == Self::PREFIX).then_some(Self(raw))
    }

    pub(crate) const fn as_raw(self) -> u64 {
        self.0
    }
}
