//! The controlling terminal and its foreground process group.
//!
//! The command runs in its own process group, so that it can be terminated as a whole.
//! The kernel stops a background group that reads from the terminal, so an interactive
//! command must be moved to the foreground. Ctrl-C and Ctrl-Z then reach only the
//! command, not a script or pipeline that encloses `ticketing`. The terminal is
//! therefore lent immediately only if there is no enclosing script or pipeline, and
//! otherwise when the command first accesses it.

use std::fs::File;
use std::io::{self, IsTerminal as _};

use nix::sys::signal::{SigSet, Signal as MaskedSignal};
use rustix::io::Errno;
use rustix::process::{Pid, getpgid, getpgrp, getpid, getsid};
use rustix::termios::{OptionalActions, Termios, tcgetattr, tcgetpgrp, tcsetattr, tcsetpgrp};

/// The controlling terminal.
#[derive(Debug)]
pub(crate) struct Terminal {
    tty: File,
    modes: Option<Termios>,
    /// This process's own group.
    job: Pid,
    lent: bool,
    /// Whether the command should get the terminal whenever this job is in the foreground.
    wanted: bool,
}

impl Terminal {
    /// Returns `None` if there is no controlling terminal.
    pub(crate) fn open() -> Option<Self> {
        let tty = File::options().read(true).write(true).open("/dev/tty").ok()?;
        let modes = tcgetattr(&tty).ok();
        Some(Self { tty, modes, job: getpgrp(), lent: false, wanted: false })
    }

    /// Blocks SIGTTOU, so that terminal calls from the background cannot stop this process while it
    /// monitors the lease. Call this after spawning the command, which would inherit the mask.
    pub(crate) fn block_sigttou(&self) -> io::Result<()> {
        let mut mask = SigSet::empty();
        mask.add(MaskedSignal::SIGTTOU);
        Ok(mask.thread_block()?)
    }

    /// Whether the command should get the terminal immediately: an interactive shell started
    /// `ticketing` directly, outside any script or pipeline.
    pub(crate) fn should_lend_immediately(&self) -> bool {
        self.job == getpid()
            && io::stdin().is_terminal()
            && io::stdout().is_terminal()
            && io::stderr().is_terminal()
    }

    /// Moves `group` to the foreground if this job is there. Returns whether `group` is now in the
    /// foreground.
    pub(crate) fn lend(&mut self, group: Pid) -> bool {
        self.wanted = true;
        let foreground = tcgetpgrp(&self.tty).ok();
        if foreground == Some(self.job) {
            self.lent = tcsetpgrp(&self.tty, group).is_ok();
            return self.lent;
        }
        foreground == Some(group)
    }

    /// Returns the terminal to the command after the job is continued, if the command had it before.
    pub(crate) fn lend_again(&mut self, group: Pid) {
        if self.wanted {
            self.lend(group);
        }
    }

    /// Whether the terminal has been closed, or the leader of its session has exited.
    pub(crate) fn is_hung_up(&self) -> bool {
        matches!(tcgetpgrp(&self.tty), Err(Errno::IO | Errno::NOTTY | Errno::NXIO | Errno::BADF))
    }

    pub(crate) const fn is_lent(&self) -> bool {
        self.lent
    }

    /// Moves this job back to the foreground if the terminal was lent.
    pub(crate) fn take_back(&mut self) {
        if std::mem::take(&mut self.lent) {
            // Fails only if the terminal has been closed.
            let _ = tcsetpgrp(&self.tty, self.job);
        }
    }

    /// Restores the initial terminal modes, after a command was killed before it could do so.
    pub(crate) fn restore_modes(&self) {
        if let Some(modes) = &self.modes
            && tcgetpgrp(&self.tty) == Ok(self.job)
        {
            let _ = tcsetattr(&self.tty, OptionalActions::Now, modes);
        }
    }

    /// Whether a shell outside this job can continue it after a stop.
    pub(crate) fn has_job_control(&self) -> bool {
        getsid(None)
            .and_then(|leader| getpgid(Some(leader)))
            .is_ok_and(|group_of_leader| group_of_leader != self.job)
    }
}
