//! The command's process group.

use std::cell::Cell;
use std::io;
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::time::{Duration, Instant};

use rustix::io::Errno;
use rustix::process::{
    Pid, Signal, WaitId, WaitIdOptions, WaitOptions, kill_process_group, test_kill_process_group, waitid,
    waitpgid,
};

use crate::output::exit;

/// No event reports that a group is empty, so it is checked this often.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Only a process in an uninterruptible system call survives SIGKILL for this long.
const KILL_TIMEOUT: Duration = Duration::from_secs(1);

/// A process group whose leader is a child of this process.
#[derive(Debug)]
pub(crate) struct Group {
    leader: Pid,
    has_killed_member: Cell<bool>,
}

impl Group {
    /// Spawns the command as the leader of a new process group.
    pub(crate) fn spawn(mut command: Command) -> io::Result<Self> {
        // Become the subreaper for the group's orphans, because a container's init process may not reap them.
        // QEMU user-mode emulation rejects the call. Orphans then go to init, as on other systems.
        #[cfg(target_os = "linux")]
        let _ = rustix::process::set_child_subreaper(Some(rustix::process::getpid()));
        let child = command.process_group(0).spawn()?;
        Ok(Self { leader: Pid::from_child(&child), has_killed_member: Cell::new(false) })
    }

    /// The process group ID, which is the leader's PID.
    pub(crate) const fn id(&self) -> Pid {
        self.leader
    }

    /// Sends a signal to every process in the group.
    pub(crate) fn signal(&self, signal: Signal) {
        // Fails if the group is empty or this user may not signal any of its members.
        let _ = kill_process_group(self.leader, signal);
    }

    /// The leader's exit code, or `None` if it is still running.
    ///
    /// The leader is left as a zombie so that the group ID cannot be reused.
    pub(crate) fn exit_code(&self) -> io::Result<Option<u8>> {
        let options = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        let Some(status) = waitid(WaitId::Pid(self.leader), options)? else { return Ok(None) };
        let code = status.exit_status().map(|code| u8::try_from(code).unwrap_or(u8::MAX));
        Ok(code.or_else(|| status.terminating_signal().map(exit::of_signal)))
    }

    /// The signal that stopped the leader since the last call, if any.
    pub(crate) fn stopped(&self) -> io::Result<Option<Signal>> {
        match waitid(WaitId::Pid(self.leader), WaitIdOptions::STOPPED | WaitIdOptions::NOHANG) {
            Ok(status) => {
                Ok(status.and_then(|status| status.stopping_signal()).and_then(Signal::from_named_raw))
            }
            // The leader has exited in the meantime.
            Err(Errno::CHILD) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Sends `signal` to the group, then SIGKILL once `must_kill` returns true.
    /// Returns whether the group is empty.
    pub(crate) async fn terminate(&self, signal: Signal, must_kill: impl Fn() -> bool) -> bool {
        if self.is_empty() {
            return true;
        }
        self.signal(signal);
        // A stopped process handles the signal only after it is continued.
        self.signal(Signal::CONT);
        while !self.is_empty() {
            if must_kill() {
                return self.kill().await;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        true
    }

    /// Sends SIGKILL to the group. Returns whether the group is empty.
    pub(crate) async fn kill(&self) -> bool {
        self.signal(Signal::KILL);
        let killed = Instant::now();
        while !self.is_empty() {
            if killed.elapsed() > KILL_TIMEOUT {
                return false;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        true
    }

    /// Whether [`is_empty`](Self::is_empty) has reaped a process that died of SIGKILL.
    pub(crate) const fn has_killed_member(&self) -> bool {
        self.has_killed_member.get()
    }

    /// Whether every process has exited. This discards the leader's exit code.
    pub(crate) fn is_empty(&self) -> bool {
        // Reap first: zombies count as group members.
        while let Ok(Some((_, status))) = waitpgid(self.leader, WaitOptions::NOHANG) {
            if status.terminating_signal() == Some(Signal::KILL.as_raw()) {
                self.has_killed_member.set(true);
            }
        }
        test_kill_process_group(self.leader) == Err(Errno::SRCH)
    }
}
