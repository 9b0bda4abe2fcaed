//! The fail-safe: a second process that kills the command's group when the
//! first one cannot.
//!
//! `ticketing lock` ends its command in time, unless it is killed itself, or
//! stopped. Then the command would run on without its lock. So a guard holds the
//! other end of a pipe: when that closes before it is dismissed, or when the
//! lease ends, it kills the group. It has a group of its own, away from the
//! terminal's signals. (`PR_SET_PDEATHSIG` would reach the first process of the
//! group only, none that changed its user, and says nothing when the parent is
//! stopped.)

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::Errno;
use rustix::process::{Pid, Signal, getpid, kill_process_group};
use rustix::time::{ClockId, Timespec, clock_gettime};

use crate::system::unix::exec;

/// What makes a process of this program a guard.
pub(crate) const ARGUMENT: &str = "__guard";

/// Time-outs stand still while the machine sleeps, and the lease does not: look again this often.
const LOOK: Duration = Duration::from_millis(250);

/// A lease that became longer by less is no news.
const NEWS: Duration = Duration::from_millis(50);

/// A moment on the clock of the guard.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Deadline(Duration);

impl Deadline {
    /// When what is `left` will be over. The clock is read first: a stop between the two must not make it later.
    pub(crate) fn after(left: impl FnOnce() -> Duration) -> Self {
        let start = now();
        Self(start + left())
    }
}

/// A running guard.
#[derive(Debug)]
pub(crate) struct Guard {
    process: Child,
    /// When it acts.
    end: Duration,
}

impl Guard {
    /// Starts it.
    pub(crate) fn start() -> io::Result<Self> {
        let process = Command::new(std::env::current_exe()?)
            .arg(ARGUMENT)
            // Nothing in it is of use to it, and some of it is secret.
            .env_clear()
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()?;
        Ok(Self { process, end: Duration::ZERO })
    }

    /// Makes it kill the group that a command leads at `end`, unless it is dismissed before, or told
    /// of a later end.
    ///
    /// The new process says so itself, before it becomes the command: this one may be killed as soon as it has
    /// started it.
    #[allow(unsafe_code, reason = "it acts between fork and exec")]
    pub(crate) fn watch_from_start(
        &mut self,
        command: &mut Command,
        Deadline(end): Deadline,
    ) -> io::Result<()> {
        self.end = end;
        let end_ms = self.end.as_millis();
        let pipe =
            self.process.stdin.as_ref().ok_or(io::ErrorKind::BrokenPipe)?.as_fd().try_clone_to_owned()?;
        let tell = move || {
            let mut order = [0; 64];
            let mut rest = &mut order[..];
            writeln!(rest, "{} {end_ms}", getpid().as_raw_pid())?;
            let unused = rest.len();
            rustix::io::write(&pipe, order.split_at(order.len() - unused).0)?;
            Ok(())
        };
        // SAFETY: after a fork only what is safe in a signal handler may be done. This is two system calls, and
        // numbers that are written down on the stack.
        unsafe { exec::act_before(command, tell) }
    }

    /// Tells it of a later end.
    pub(crate) fn watch(&mut self, group: Pid, Deadline(end): Deadline) -> io::Result<()> {
        if end <= self.end + NEWS {
            return Ok(());
        }
        self.end = end;
        let pipe = self.process.stdin.as_mut().ok_or(io::ErrorKind::BrokenPipe)?;
        // In one write: this process may be stopped between two.
        pipe.write_all(format!("{} {}\n", group.as_raw_pid(), end.as_millis()).as_bytes())
    }

    /// Whether it has killed the group by now, or is about to.
    pub(crate) fn has_acted(&self) -> bool {
        self.end <= now()
    }

    /// Ends it: there is nothing to watch any more.
    pub(crate) fn dismiss(mut self) {
        // Its pipe must not close while it lives.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// What the guard does.
pub(crate) fn run() {
    // Not the buffer of the standard library, which does not tell what it still has.
    let Ok(pipe) = io::stdin().as_fd().try_clone_to_owned() else { return };
    let mut orders = BufReader::new(File::from(pipe));
    // Without an order there is nothing to kill: the command was not started.
    let Some((group, mut end)) = next_order(&mut orders) else { return };
    while let Some(left) = end.checked_sub(now()).filter(|left| !left.is_zero()) {
        let timeout = Timespec::try_from(left.min(LOOK)).unwrap_or_default();
        if orders.buffer().is_empty() {
            match poll(&mut [PollFd::new(orders.get_ref(), PollFlags::IN)], Some(&timeout)) {
                Ok(0) | Err(Errno::INTR) => continue,
                Ok(_) => {}
                Err(_) => break,
            }
        }
        match next_order(&mut orders) {
            Some((_, later)) => end = later,
            None => break,
        }
    }
    let _ = kill_process_group(group, Signal::KILL);
}

/// `None`: the other end is closed.
fn next_order(orders: &mut BufReader<File>) -> Option<(Pid, Duration)> {
    let mut line = String::new();
    orders.read_line(&mut line).ok()?;
    read_order(&line)
}

fn read_order(line: &str) -> Option<(Pid, Duration)> {
    let (group, end_ms) = line.trim_end().split_once(' ')?;
    // To kill "the group 1" means to kill everything.
    let group = Pid::from_raw(group.parse().ok()?).filter(|group| *group != Pid::INIT)?;
    Some((group, Duration::from_millis(end_ms.parse().ok()?)))
}

/// A clock that goes on while the machine sleeps, as leases do.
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
    fn a_stop_makes_no_deadline_later() {
        let lease_ends = now() + Duration::from_secs(3600);
        let stop = || std::thread::sleep(Duration::from_millis(10));
        let Deadline(end) = Deadline::after(|| {
            stop();
            let left = lease_ends.saturating_sub(now());
            stop();
            left
        });
        assert!(end <= lease_ends);
    }
}
