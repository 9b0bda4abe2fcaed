//! Supervises the command and terminates it before its lease expires.
//!
//! The command and its descendants run in a job object. Windows kills the job when the process that
//! created it exits for any reason, so the command cannot outlive `ticketing`.

use std::io;
use std::process::{Command, ExitStatus};
use std::time::Duration;

use process_wrap::tokio::{ChildWrapper, CommandWrap, JobObject, KillOnDrop};
use ticketing::Kept;
use tokio::time::timeout;

use crate::exit::Exit;
use crate::failure::Failure;
use crate::held_locks::HeldLocks;
use crate::outcome::CommandOutcome;
use crate::output;
use crate::system::windows::signals::Signals;

/// Timers pause during system suspend but leases do not, so the lease is rechecked this often.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Time for processes that are about to exit anyway.
const LINGER: Duration = Duration::from_millis(500);

/// Time to wait after killing the job, which a process cannot prevent.
const KILL_TIMEOUT: Duration = Duration::from_secs(1);

const MIN_GRACE: Duration = Duration::from_millis(50);

/// The Windows error for a file that is not an executable.
const ERROR_BAD_EXE_FORMAT: i32 = 193;

/// When to terminate the command, expressed as remaining lease time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Grace(Duration);

impl Grace {
    pub(crate) fn new(grace: Duration) -> Self {
        Self(grace.max(MIN_GRACE))
    }

    /// With less remaining lease than this, a command would be terminated as soon as it starts.
    pub(crate) const fn min_lease(self) -> Duration {
        self.0
    }
}

/// The console event handlers, which must exist before the command starts.
#[derive(Debug)]
pub(crate) struct Supervisor {
    signals: Signals,
}

impl Supervisor {
    pub(crate) fn start() -> Result<Self, Failure> {
        let signals = Signals::install()
            .map_err(|error| Failure::system("cannot install console event handlers", error))?;
        Ok(Self { signals })
    }

    /// The event stream, for use while no command is running.
    pub(crate) fn signals(&mut self) -> &mut Signals {
        &mut self.signals
    }

    /// Runs the command, optionally with auto-renewal. On error, none of its processes remain.
    pub(crate) async fn run(
        &mut self,
        command: Command,
        held: &HeldLocks,
        renewal: Option<Kept>,
        grace: Grace,
    ) -> Result<CommandOutcome, Failure> {
        let mut command = CommandWrap::from(tokio::process::Command::from(command));
        let mut job =
            command.wrap(KillOnDrop).wrap(JobObject).spawn().map_err(|error| spawn_error(&error))?;
        let status = loop {
            let left = held.remaining().saturating_sub(grace.0);
            if left.is_zero() || renewal.as_ref().is_some_and(Kept::is_lost) {
                output::note(&format!(
                    "the lease of {} is about to expire; terminating the command",
                    held.names()
                ));
                break None;
            }
            tokio::select! {
                status = job.inner_mut().wait() => break Some(status.map_err(supervision_error)?),
                // The command receives the same event and decides how to react.
                _ = self.signals.next_termination() => {}
                () = tokio::time::sleep(left.min(POLL_INTERVAL)) => {}
            }
        };
        let linger = if status.is_some() { LINGER.min(held.remaining() / 2) } else { Duration::ZERO };
        if !drain_job(&mut *job, linger).await.map_err(supervision_error)? {
            return Ok(CommandOutcome::Alive);
        }
        Ok(status.map_or(CommandOutcome::Lost, |status| CommandOutcome::Exited(code(status))))
    }

    /// Returns the event stream after the command has exited.
    pub(crate) fn dismiss(self) -> Signals {
        self.signals
    }
}

/// Kills the processes that do not exit within `linger`. Returns whether the job is empty.
async fn drain_job(job: &mut dyn ChildWrapper, linger: Duration) -> io::Result<bool> {
    if let Ok(exited) = timeout(linger, job.wait()).await {
        return exited.map(|_| true);
    }
    job.start_kill()?;
    timeout(KILL_TIMEOUT, job.wait()).await.map_or(Ok(false), |exited| exited.map(|_| true))
}

fn code(status: ExitStatus) -> i32 {
    status.code().unwrap_or_default()
}

fn spawn_error(error: &io::Error) -> Failure {
    let is_bad_format = error.raw_os_error() == Some(ERROR_BAD_EXE_FORMAT);
    let exit = if error.kind() == io::ErrorKind::NotFound {
        Exit::NotFound
    } else if is_bad_format || error.kind() == io::ErrorKind::PermissionDenied {
        Exit::NotExecutable
    } else {
        Exit::System
    };
    Failure::new(exit, format!("cannot start the command: {error}"))
}

fn supervision_error(error: io::Error) -> Failure {
    Failure::system("cannot supervise the command, so it is not running", error)
}
