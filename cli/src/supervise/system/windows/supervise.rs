//! Supervises the command and terminates it before its lease expires.
//!
//! The command and its descendants run in a job object. Windows kills the job when the process that
//! created it exits for any reason, so the command cannot outlive `ticketing`.

use std::io;
use std::process::{Command, ExitStatus};
use std::time::Duration;

use process_wrap::tokio::{ChildWrapper, CommandWrap, JobObject, KillOnDrop};
use tokio::time::timeout;

use crate::output;
use crate::output::exit::Exit;
use crate::output::failure::Failure;
use crate::supervise::command_lease::CommandLease;
use crate::supervise::outcome::CommandOutcome;
use crate::supervise::system::windows::signals::Signals;

/// Timers pause during system suspend but leases do not, so the lease is rechecked this often.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Time for processes that are about to exit anyway.
const LINGER: Duration = Duration::from_millis(500);

/// Time to wait after killing the job, which a process cannot prevent.
const KILL_TIMEOUT: Duration = Duration::from_secs(1);

/// The Windows error for a file that is not an executable.
const ERROR_BAD_EXE_FORMAT: i32 = 193;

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

    /// Prepares to run another command. Each has its own job, so no state remains.
    pub(crate) const fn reset(&mut self) -> Result<(), Failure> {
        Ok(())
    }

    /// The event stream, for use while no command is running.
    pub(crate) fn signals(&mut self) -> &mut Signals {
        &mut self.signals
    }

    /// Runs the command. On error, none of its processes remain.
    pub(crate) async fn run(
        &mut self,
        command: Command,
        lease: &CommandLease,
    ) -> Result<CommandOutcome, Failure> {
        let mut command = CommandWrap::from(tokio::process::Command::from(command));
        let mut job =
            command.wrap(KillOnDrop).wrap(JobObject).spawn().map_err(|error| spawn_error(&error))?;
        let status = loop {
            let left = lease.until_term();
            if left.is_zero() {
                let names = lease.held().names();
                output::note(&format!("cannot hold {names} any longer; terminating the command"));
                break Ok(None);
            }
            tokio::select! {
                status = job.inner_mut().wait() => break status.map(Some),
                // The command receives the same event and decides how to react.
                _ = self.signals.next_termination() => {}
                () = lease.sleep(left.min(POLL_INTERVAL)) => {}
            }
        };
        let has_exited = matches!(status, Ok(Some(_)));
        let linger = if has_exited { LINGER.min(lease.held().remaining() / 2) } else { Duration::ZERO };
        // After an error, too, the lock may be released only if the job is known to be empty.
        if !drain_job(&mut *job, linger).await.unwrap_or(false) {
            return Ok(CommandOutcome::Alive);
        }
        let status = status.map_err(supervision_error)?;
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
