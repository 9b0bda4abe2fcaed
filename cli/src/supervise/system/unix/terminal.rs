//! The controlling terminal and its foreground process group.
//!
//! The command runs in its own process group, so that its `kill 0` spares the caller. Only one group can be in the
//! foreground. A command whose stdin is the terminal starts there if the caller can spare it, because programs such
//! as Ansible skip their prompts in the background. After that, the terminal goes to the group that the kernel stops
//! for using it.

use std::fs::File;
use std::io::{self, IsTerminal as _};
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use nix::sys::signal::{SIGTTIN, SIGTTOU, SigHandler, SigSet, SigmaskHow, signal};
use rustix::io::Errno;
use rustix::process::{Pid, getpid, test_kill_process_group};
use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcgetpgrp, tcsetattr, tcsetpgrp};

use crate::supervise::system::unix::process_table::{self, Process};

/// The controlling terminal.
#[derive(Debug)]
pub(crate) struct Terminal {
    tty: File,
    modes: Option<Termios>,
    /// This process's own group.
    pub(crate) job: Pid,
    /// Whether the command has received the terminal. A shell or another `ticketing` may have taken it since.
    pub(crate) is_lent: bool,
    /// Whether the command should get the terminal whenever this job is in the foreground.
    pub(crate) is_wanted: bool,
    /// Whether the command is known to use the terminal, so that Ctrl-C and Ctrl-Z can be ordinary input.
    pub(crate) is_used: bool,
    /// Whether the command has been in raw mode at or after the latest Ctrl-C.
    pub(crate) is_raw_since_interrupt: bool,
}

impl Terminal {
    /// Returns `None` if there is no controlling terminal.
    pub(crate) fn open() -> Option<Self> {
        let tty = File::options().read(true).write(true).open("/dev/tty").ok()?;
        let modes = tcgetattr(&tty).ok();
        Some(Self {
            tty,
            modes,
            job: process_table::own_group(),
            is_lent: false,
            is_wanted: false,
            is_used: false,
            is_raw_since_interrupt: false,
        })
    }

    /// Whether an interactive shell started `ticketing` directly, outside any script or pipeline.
    pub(crate) fn is_whole_job(&self) -> bool {
        self.job == getpid() && io::stdout().is_terminal() && io::stderr().is_terminal()
    }

    /// Lets a command whose stdin is the terminal move to the foreground before it executes.
    #[allow(unsafe_code, reason = "runs code between fork and exec")]
    pub(crate) fn lend_at_start(&mut self, command: &mut Command, is_spare: bool) -> io::Result<()> {
        // Raw mode shows that another program, such as a pager, is reading the terminal.
        // With `stty tostop`, even a filter needs it.
        let modes = self.modes.as_ref().map(|it| it.local_modes & (LocalModes::ICANON | LocalModes::TOSTOP));
        let is_free = is_spare && modes == Some(LocalModes::ICANON);
        self.is_wanted = tcgetpgrp(io::stdin()).is_ok() && (is_free || self.is_whole_job());
        self.is_lent = self.is_wanted && self.foreground() == Some(self.job);
        if self.is_lent {
            let this = Self { tty: self.tty.try_clone()?, modes: None, ..*self };
            let take = move || {
                this.transfer(this.job, getpid());
                Ok(())
            };
            // SAFETY: the closure makes only async-signal-safe calls and does not allocate.
            unsafe { command.pre_exec(take) };
        } else if self.foreground() == Some(self.job) {
            // `$(…)` at a bash prompt ignores SIGTTIN, so a read would fail instead of requesting the terminal.
            // SAFETY: as above, and no handler is installed.
            unsafe { command.pre_exec(|| Ok(signal(SIGTTIN, SigHandler::SigDfl).map(drop)?)) };
        }
        Ok(())
    }

    /// Records whether the command has switched to raw mode, as line editors and full-screen programs do.
    pub(crate) fn check_use(&mut self) {
        let is_raw =
            self.is_lent && tcgetattr(&self.tty).is_ok_and(|it| !it.local_modes.contains(LocalModes::ICANON));
        self.is_used |= is_raw;
        self.is_raw_since_interrupt |= is_raw;
    }

    pub(crate) fn foreground(&self) -> Option<Pid> {
        tcgetpgrp(&self.tty).ok()
    }

    /// Moves group `to` to the foreground if group `from` is there. Returns whether it did. Async-signal-safe.
    pub(crate) fn transfer(&self, from: Pid, to: Pid) -> bool {
        without_sigttou(|| self.foreground() == Some(from) && tcsetpgrp(&self.tty, to).is_ok())
    }

    /// Moves the command's group to the foreground if it wants the terminal and this job is there.
    pub(crate) fn lend(&mut self, group: Option<Pid>) {
        self.is_lent |= self.is_wanted && group.is_some_and(|group| self.transfer(self.job, group));
    }

    /// Takes the terminal back from the command's group or an empty one, but never from a shell that has taken it
    /// after the enclosing script exited. Returns whether it did.
    pub(crate) fn take_back(&mut self, group: Option<Pid>) -> bool {
        let is_ours =
            |owner: &Pid| Some(*owner) == group || test_kill_process_group(*owner) == Err(Errno::SRCH);
        std::mem::take(&mut self.is_lent)
            && self.foreground().filter(is_ours).is_some_and(|owner| self.transfer(owner, self.job))
    }

    /// Whether the terminal has been closed, or the leader of its session has exited.
    pub(crate) fn is_hung_up(&self) -> bool {
        matches!(tcgetpgrp(&self.tty), Err(Errno::IO | Errno::NOTTY | Errno::NXIO | Errno::BADF))
    }

    /// Restores the initial terminal modes, after a command was killed before it could do so.
    pub(crate) fn restore_modes(&self) {
        if let Some(modes) = &self.modes
            && tcgetpgrp(&self.tty) == Ok(self.job)
        {
            without_sigttou(|| tcsetattr(&self.tty, OptionalActions::Now, modes).is_ok());
        }
    }

    /// Whether a shell outside this job can continue it after a stop.
    pub(crate) fn has_job_control(&self) -> bool {
        let session_leader = Process::of(getpid()).and_then(|this| Process::of(this.session?));
        session_leader.is_some_and(|leader| leader.group != self.job)
    }
}

/// Makes a terminal call that would stop this job if it were in the background.
fn without_sigttou(call: impl FnOnce() -> bool) -> bool {
    let Ok(mask) = SigSet::from(SIGTTOU).thread_swap_mask(SigmaskHow::SIG_BLOCK) else { return false };
    let result = call();
    let _ = mask.thread_set_mask();
    result
}
