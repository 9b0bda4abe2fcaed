//! The children of `ticketing`: the command's first process, and adopted orphans.

use std::io;
use std::iter;
use std::process::Command;

use rustix::io::Errno;
use rustix::process::{
    Pid, Signal, WaitId, WaitIdOptions, WaitOptions, WaitStatus, kill_process, wait, waitid,
};

use crate::output::exit;

/// Whether this process has any child. It inherits those of a shell that runs `exec ticketing`.
pub(crate) fn any() -> bool {
    waitid(WaitId::All, WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT).is_ok()
}

/// Reaps the children that have exited, because zombies count against process limits.
pub(crate) fn reap() -> impl Iterator<Item = (Pid, WaitStatus)> {
    iter::from_fn(|| wait(WaitOptions::NOHANG).ok()?)
}

/// The command's first process.
#[derive(Debug)]
pub(crate) struct MainProcess {
    pid: Pid,
    /// Once this is set, the PID can be reused.
    exit_code: Option<u8>,
    has_killed_survivor: bool,
}

impl MainProcess {
    pub(crate) fn spawn(mut command: Command) -> io::Result<Self> {
        let child = command.spawn()?;
        Ok(Self { pid: Pid::from_child(&child), exit_code: None, has_killed_survivor: false })
    }

    /// The PID, which is also the ID of its process group, except with `--foreground`.
    pub(crate) const fn id(&self) -> Pid {
        self.pid
    }

    /// Reaps all exited children. Returns the exit code, or `None` while the process is running.
    pub(crate) fn reap(&mut self) -> Option<u8> {
        let mut is_any_killed = false;
        for (pid, status) in reap() {
            let signal = status.terminating_signal();
            if pid == self.pid && self.exit_code.is_none() {
                let code = status.exit_status().map(|code| u8::try_from(code).unwrap_or(u8::MAX));
                self.exit_code = code.or_else(|| signal.map(exit::of_signal));
            }
            is_any_killed |= signal == Some(Signal::KILL.as_raw());
        }
        self.has_killed_survivor |= is_any_killed && self.exit_code.is_some();
        self.exit_code
    }

    /// Whether a child was found to have died of SIGKILL when or after this process exited.
    pub(crate) const fn has_killed_survivor(&self) -> bool {
        self.has_killed_survivor
    }

    /// Sends a signal to this process only. Returns `false` if it has exited.
    pub(crate) fn signal(&mut self, signal: Signal) -> bool {
        // Its `SIGCHLD` may still be pending, and `kill` succeeds for a zombie.
        let is_running = self.reap().is_none();
        if is_running {
            // Fails if the process has changed its user.
            let _ = kill_process(self.pid, signal);
        }
        is_running
    }

    /// The signal that stopped the process since the last call, if any.
    pub(crate) fn stopped(&self) -> io::Result<Option<Signal>> {
        if self.exit_code.is_some() {
            return Ok(None);
        }
        match waitid(WaitId::Pid(self.pid), WaitIdOptions::STOPPED | WaitIdOptions::NOHANG) {
            Ok(status) => {
                Ok(status.and_then(|status| status.stopping_signal()).and_then(Signal::from_named_raw))
            }
            // The process has exited in the meantime.
            Err(Errno::CHILD) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }
}
