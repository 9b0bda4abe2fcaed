//! Supervises the command and terminates it before its lease expires.

use std::io;
use std::process::Command;
use std::time::{Duration, Instant};

use nix::sys::signal::SigSet;
use rustix::io::Errno;
use rustix::process::{Signal, getpid, kill_current_process_group, kill_process};
use tokio::signal::unix::{self, SignalKind, signal};

use crate::args::LossSignal;
use crate::output;
use crate::output::exit::{self, Exit};
use crate::output::failure::Failure;
use crate::supervise::command_lease::CommandLease;
use crate::supervise::outcome::CommandOutcome;
use crate::supervise::system::unix::group::{self, Group};
use crate::supervise::system::unix::guard::{Deadline, Guard};
use crate::supervise::system::unix::signals::{self, Signals};
use crate::supervise::system::unix::terminal::Terminal;

/// Timers pause during system suspend but leases do not, so the lease is rechecked this often.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Time for processes that are about to exit anyway, such as a `tee` writing its last lines.
const LINGER: Duration = Duration::from_millis(500);

/// Exit code of a command killed by Ctrl-C.
const INTERRUPTED: u8 = 130;

/// The signal handlers and the guard, which must exist before the command starts.
#[derive(Debug)]
pub(crate) struct Supervisor {
    signals: Signals,
    guard: Guard,
    /// The signal mask at startup, which every command inherits.
    mask: SigSet,
}

impl Supervisor {
    pub(crate) fn start() -> Result<Self, Failure> {
        let signals =
            Signals::install().map_err(|error| Failure::system("cannot install signal handlers", error))?;
        let mask = SigSet::thread_get_mask().map_err(|error| supervision_error(error.into()))?;
        Ok(Self { signals, guard: start_guard()?, mask })
    }

    /// Prepares to run another command. A guard watches only one process group.
    pub(crate) fn reset(&mut self) -> Result<(), Failure> {
        std::mem::replace(&mut self.guard, start_guard()?).dismiss();
        self.mask.thread_set_mask().map_err(|error| supervision_error(error.into()))
    }

    /// The signal stream, for use while no command is running.
    pub(crate) fn signals(&mut self) -> &mut Signals {
        &mut self.signals
    }

    /// Runs the command. On error, no process of its group remains.
    pub(crate) async fn run(
        &mut self,
        mut command: Command,
        lease: &CommandLease,
    ) -> Result<CommandOutcome, Failure> {
        let Self { signals, guard, .. } = self;
        let child_changed = signal(SignalKind::child()).map_err(supervision_error)?;
        let terminal = Terminal::open();
        guard.arm(&mut command, Deadline::after(|| lease.until_guard())).map_err(guard_error)?;
        let group = Group::spawn(command).map_err(|error| spawn_error(&error))?;
        let terminal = terminal.filter(|terminal| terminal.block_sigttou().is_ok());
        let mut running =
            RunningCommand { group, terminal, lease, signals, guard, child_changed, exited: None };
        let result = running.wait().await.map(|code| code.filter(|&code| !running.was_killed_by_guard(code)));
        running.clean_up(result).await
    }

    /// Dismisses the guard after the command has exited.
    pub(crate) fn dismiss(self) -> Signals {
        self.guard.dismiss();
        self.signals
    }
}

/// State of a running command.
#[derive(Debug)]
struct RunningCommand<'a> {
    group: Group,
    terminal: Option<Terminal>,
    lease: &'a CommandLease,
    signals: &'a mut Signals,
    guard: &'a mut Guard,
    child_changed: unix::Signal,
    /// The exit code and time of the group's leader.
    exited: Option<(u8, Instant)>,
}

impl RunningCommand<'_> {
    /// Returns the command's exit code, or `None` once it must be terminated.
    async fn wait(&mut self) -> io::Result<Option<u8>> {
        if let Some(terminal) = &mut self.terminal
            && terminal.should_lend_immediately()
        {
            terminal.lend(self.group.id());
        }
        loop {
            // Read the lease first, so that a pause of this process cannot hide an exit that preceded the loss.
            let left = if self.guard.has_fired() { Duration::ZERO } else { self.lease.until_term() };
            if self.exited.is_none() {
                match self.group.exit_code()? {
                    Some(code) if self.group.is_empty() => return Ok(Some(code)),
                    code => self.exited = code.map(|code| (code, Instant::now())),
                }
            }
            if let Some((code, at)) = self.exited {
                // A wrapper such as `npm start` exits on SIGTERM while the service behind it drains.
                let is_done = if self.signals.is_terminating() {
                    !left.is_zero() && self.group.is_empty()
                } else {
                    let linger = LINGER.min(self.lease.grace_period());
                    left.is_zero() || at.elapsed() >= linger || self.group.is_empty()
                };
                if is_done {
                    return Ok(Some(code));
                }
            }
            if left.is_zero() {
                return Ok(None);
            }
            self.guard.extend(self.group.id(), Deadline::after(|| self.lease.until_guard()))?;
            if let Some(signal) = self.group.stopped()? {
                self.command_stopped(signal);
            }
            let interval = if self.exited.is_some() { group::POLL_INTERVAL } else { POLL_INTERVAL };
            tokio::select! {
                _ = self.child_changed.recv() => {}
                signal = self.signals.next() => self.forward(signal),
                () = self.lease.sleep(left.min(interval)) => {}
            }
        }
    }

    /// Whether the guard killed the command because the lease ran down while this process was stopped.
    fn was_killed_by_guard(&self, code: u8) -> bool {
        // During a drain, the code can be that of a wrapper that exited before the kill.
        let is_drain_killed = self.signals.is_terminating() && self.group.has_killed_member();
        (is_drain_killed || code == exit::of_signal(Signal::KILL.as_raw())) && self.guard.has_fired()
    }

    /// Forwards a signal to the command's process group.
    fn forward(&mut self, signal: Signal) {
        if signal == Signal::CONT {
            // The lease kept running while the job was stopped.
            if self.lease.until_term().is_zero() {
                return;
            }
            if let Some(terminal) = &mut self.terminal {
                terminal.lend_again(self.group.id());
            }
        }
        self.group.signal(signal);
        if signal == Signal::TSTP
            && let Some(terminal) = &mut self.terminal
            && terminal.has_job_control()
        {
            terminal.take_back();
            // The shell continues this process, which then continues the command. A shell that
            // waits for another process of the job, such as a script, may already have sent
            // SIGCONT.
            if self.signals.is_stop_pending() {
                let _ = kill_process(getpid(), Signal::STOP);
            }
            // Consume the command's stop notification.
            let _ = self.group.stopped();
        }
    }

    /// Handles a stop of the command that this process did not cause.
    fn command_stopped(&mut self, signal: Signal) {
        // Without a terminal, the sender of the signal must continue the command. The lease still expires.
        let Some(terminal) = &mut self.terminal else { return };
        let needs_terminal = [Signal::TTIN, Signal::TTOU].contains(&signal);
        if needs_terminal && terminal.lend(self.group.id()) {
            self.group.signal(Signal::CONT);
        } else if terminal.has_job_control() && (needs_terminal || terminal.is_lent()) {
            // Ctrl-Z in the command, or a background command that needs the terminal: stop the
            // whole job. This process stops in its own SIGTSTP handler.
            terminal.take_back();
            let _ = kill_current_process_group(Signal::TSTP);
        } else if terminal.is_lent() {
            // No shell could continue the command later.
            self.group.signal(Signal::CONT);
        }
    }

    /// Terminates the rest of the group so that the lock can be released.
    async fn clean_up(mut self, result: io::Result<Option<u8>>) -> Result<CommandOutcome, Failure> {
        // The guard's deadline is no longer extended, so a renewal must not postpone the kill either.
        let (started, limit) = (Instant::now(), self.lease.until_kill());
        let must_kill = || started.elapsed() >= limit || self.lease.until_kill().is_zero();
        let is_empty = match result {
            Ok(Some(_)) => {
                let exited = self.exited.map_or(started, |(_, at)| at);
                let must_kill = || exited.elapsed() >= self.lease.grace_period() || must_kill();
                self.group.terminate(Signal::TERM, must_kill).await
            }
            Ok(None) => {
                let names = self.lease.held().names();
                output::note(&format!("cannot hold {names} any longer; terminating the command"));
                self.group.terminate(to_signal(self.lease.loss_signal()), must_kill).await
            }
            Err(_) => self.group.kill().await,
        };
        if let Some(terminal) = &mut self.terminal {
            let had_terminal = terminal.is_lent();
            terminal.take_back();
            if had_terminal && matches!(result, Ok(Some(code)) if code == INTERRUPTED) {
                // Only the command received Ctrl-C. Forward it to the enclosing script or pipeline.
                signals::record_interrupt();
                let _ = kill_current_process_group(Signal::INT);
            }
            // A command that exits normally is responsible for the terminal modes that it leaves.
            if !matches!(result, Ok(Some(code)) if code < 128) {
                terminal.restore_modes();
            }
        }
        match result {
            _ if !is_empty => Ok(CommandOutcome::Alive),
            Ok(Some(code)) => Ok(CommandOutcome::Exited(code.into())),
            Ok(None) => Ok(CommandOutcome::Lost),
            Err(error) => Err(supervision_error(error)),
        }
    }
}

const fn to_signal(signal: LossSignal) -> Signal {
    match signal {
        LossSignal::Term => Signal::TERM,
        LossSignal::Int => Signal::INT,
        LossSignal::Hup => Signal::HUP,
        LossSignal::Quit => Signal::QUIT,
        LossSignal::Usr1 => Signal::USR1,
        LossSignal::Usr2 => Signal::USR2,
        LossSignal::Kill => Signal::KILL,
    }
}

fn start_guard() -> Result<Guard, Failure> {
    Guard::start().map_err(|error| Failure::system("cannot start the guard process", error))
}

fn guard_error(error: io::Error) -> Failure {
    Failure::system("cannot arm the guard process", error)
}

fn spawn_error(error: &io::Error) -> Failure {
    let exit = match Errno::from_io_error(error) {
        // The file was removed after the lookup, or its `#!` interpreter does not exist.
        Some(Errno::NOENT) => Exit::NotFound,
        Some(Errno::ACCESS | Errno::NOEXEC) => Exit::NotExecutable,
        _ => Exit::System,
    };
    let hint = if Errno::from_io_error(error) == Some(Errno::NOEXEC) {
        "; a script must start with a line such as #!/bin/sh, without a byte order mark"
    } else {
        ""
    };
    Failure::new(exit, format!("cannot start the command: {error}{hint}"))
}

fn supervision_error(error: io::Error) -> Failure {
    Failure::system("cannot supervise the command, so it is not running", error)
}
