//! The guard: a watchdog process that kills the command's group when `ticketing` cannot.
//!
//! `ticketing lock` terminates its command before the lease expires, unless it is
//! killed or stopped itself. The command would then keep running without its lock.
//! The guard reads from a pipe and kills the group if the pipe closes before the
//! guard is dismissed, or if the lease is about to expire. It runs in its own process
//! group, so terminal signals do not reach it. `PR_SET_PDEATHSIG` is not sufficient: it
//! signals only the group leader, is cleared on a change of user, and does not fire
//! when the parent is stopped.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use nix::sys::signal::SigSet;
use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::{Errno, ioctl_fionread};
use rustix::process::{Pid, Signal, getpid, kill_process_group};
use rustix::time::{ClockId, Timespec, clock_gettime};

use crate::supervise::system::unix::exec;

/// The argument that starts this program as a guard.
pub(crate) const ARGUMENT: &str = "__guard";

/// Timeouts pause during system suspend but leases do not, so the deadline is rechecked this often.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Smaller lease extensions are not sent to the guard.
const MIN_EXTENSION: Duration = Duration::from_millis(50);

/// A point in time on the guard's clock.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Deadline(Duration);

impl Deadline {
    /// The deadline `left` from now. The clock is read first, so that a pause between the two reads
    /// cannot make the deadline later.
    pub(crate) fn after(left: impl FnOnce() -> Duration) -> Self {
        let start = now();
        Self(start + left())
    }
}

/// A running guard.
#[derive(Debug)]
pub(crate) struct Guard {
    process: Child,
    /// The deadline last sent to the guard.
    deadline: Duration,
}

impl Guard {
    /// Spawns the guard process.
    pub(crate) fn start() -> io::Result<Self> {
        match Self::spawn(&mut Command::new(std::env::current_exe()?)) {
            // An upgrade has replaced the file. The link is only a fallback, because it names the process `exe`.
            Err(error) if cfg!(target_os = "linux") && error.kind() == io::ErrorKind::NotFound => {
                Self::spawn(Command::new("/proc/self/exe").arg0("ticketing"))
            }
            result => result,
        }
    }

    #[allow(unsafe_code, reason = "runs code between fork and exec")]
    fn spawn(command: &mut Command) -> io::Result<Self> {
        // A service manager signals every process of a service, and the guard must outlast the command's
        // drain. The mask survives exec, so it also covers the guard's startup.
        // SAFETY: the closure makes only async-signal-safe calls and does not allocate.
        unsafe { command.pre_exec(|| Ok(SigSet::all().thread_block()?)) };
        let process = command
            .arg(ARGUMENT)
            // The guard needs no environment, which may contain secrets.
            .env_clear()
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()?;
        Ok(Self { process, deadline: Duration::ZERO })
    }

    /// Replaces a guard that an operator or the OOM killer has killed. The new guard is not armed yet.
    fn replace_if_killed(&mut self) -> io::Result<()> {
        let signal = self.process.try_wait()?.and_then(|status| status.signal());
        if signal == Some(Signal::KILL.as_raw()) && !self.has_fired() {
            *self = Self::start()?;
        }
        Ok(())
    }

    /// Arms the guard to kill the command's process group at `deadline`, unless the guard is dismissed
    /// or the deadline is extended first.
    ///
    /// The child sends the message itself before exec, because this process could be killed
    /// immediately after the fork.
    #[allow(unsafe_code, reason = "runs code between fork and exec")]
    pub(crate) fn arm(&mut self, command: &mut Command, Deadline(deadline): Deadline) -> io::Result<()> {
        self.replace_if_killed()?;
        self.deadline = deadline;
        let deadline_ms = self.deadline.as_millis();
        let pipe =
            self.process.stdin.as_ref().ok_or(io::ErrorKind::BrokenPipe)?.as_fd().try_clone_to_owned()?;
        let send_message = move || {
            let mut message = [0; 64];
            let mut rest = &mut message[..];
            writeln!(rest, "{} {deadline_ms}", getpid().as_raw_pid())?;
            let unused = rest.len();
            rustix::io::write(&pipe, message.split_at(message.len() - unused).0)?;
            Ok(())
        };
        // SAFETY: the closure is async-signal-safe. It makes two system calls and formats integers
        // into a stack buffer.
        unsafe { exec::with_pre_exec(command, send_message) }
    }

    /// Extends the deadline, unless the guard has already fired.
    pub(crate) fn extend(&mut self, group: Pid, Deadline(deadline): Deadline) -> io::Result<()> {
        self.replace_if_killed()?;
        if deadline <= self.deadline + MIN_EXTENSION {
            return Ok(());
        }
        self.deadline = deadline;
        let pipe = self.process.stdin.as_mut().ok_or(io::ErrorKind::BrokenPipe)?;
        // A single write, because this process could be stopped between two.
        let sent = pipe.write_all(format!("{} {}\n", group.as_raw_pid(), deadline.as_millis()).as_bytes());
        if self.has_fired() { Ok(()) } else { sent }
    }

    /// Whether the guard has killed the group or is about to.
    ///
    /// The guard reports this on its stdout. The deadline does not show it, because an extension can arrive
    /// too late.
    pub(crate) fn has_fired(&self) -> bool {
        self.process.stdout.as_ref().is_some_and(|report| ioctl_fionread(report).is_ok_and(|len| len > 0))
    }

    /// Terminates the guard once there is nothing left to watch.
    pub(crate) fn dismiss(mut self) {
        // The pipe must stay open until the guard has exited.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Main function of the guard process.
pub(crate) fn run() {
    // Bypass the buffer of `io::stdin`, which does not expose whether it holds unread data.
    let Ok(pipe) = io::stdin().as_fd().try_clone_to_owned() else { return };
    let mut messages = BufReader::new(File::from(pipe));
    // No message means that the command was never started.
    let Some((group, mut deadline)) = next_message(&mut messages) else { return };
    loop {
        let left = deadline.saturating_sub(now());
        let timeout = Timespec::try_from(left.min(POLL_INTERVAL)).unwrap_or_default();
        if messages.buffer().is_empty() {
            match poll(&mut [PollFd::new(messages.get_ref(), PollFlags::IN)], Some(&timeout)) {
                // Only the latest deadline counts: extensions queue up while this process is delayed.
                Ok(0) if left.is_zero() => break,
                Ok(0) | Err(Errno::INTR) => continue,
                Ok(_) => {}
                Err(_) => break,
            }
        }
        match next_message(&mut messages) {
            Some((_, later)) => deadline = later,
            None => break,
        }
    }
    // Report first, so that the supervisor never sees the kill without the report.
    let _ = rustix::io::write(io::stdout(), b"\n");
    let _ = kill_process_group(group, Signal::KILL);
}

/// Returns `None` when the pipe is closed.
fn next_message(messages: &mut BufReader<File>) -> Option<(Pid, Duration)> {
    let mut line = String::new();
    messages.read_line(&mut line).ok()?;
    parse_message(&line)
}

fn parse_message(line: &str) -> Option<(Pid, Duration)> {
    let (group, deadline_ms) = line.trim_end().split_once(' ')?;
    // Signaling process group 1 is `kill(-1)`, which would kill every process.
    let group = Pid::from_raw(group.parse().ok()?).filter(|group| *group != Pid::INIT)?;
    Some((group, Duration::from_millis(deadline_ms.parse().ok()?)))
}

/// Reads a clock that, like leases, keeps running during system suspend.
fn now() -> Duration {
    #[cfg(any(target_os = "linux", target_os = "android"))]
    const CLOCK: ClockId = ClockId::Boottime;
    #[cfg(not(any(target_os = "linux", target_os = "android")))]
    const CLOCK: ClockId = ClockId::Monotonic;
    let now = clock_gettime(CLOCK);
    Duration::new(now.tv_sec.unsigned_abs(), u32::try_from(now.tv_nsec).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pause_does_not_extend_the_deadline() {
        let lease_expiry = now() + Duration::from_secs(3600);
        let stop = || std::thread::sleep(Duration::from_millis(10));
        let Deadline(deadline) = Deadline::after(|| {
            stop();
            let left = lease_expiry.saturating_sub(now());
            stop();
            left
        });
        assert!(deadline <= lease_expiry);
    }
}
