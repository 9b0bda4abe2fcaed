//! Supervises the command and terminates it before its lease expires.

use std::io;
use std::process::Command;
use std::time::{Duration, Instant};

use nix::sys::signal::SigSet;
use rustix::io::Errno;
use rustix::process::{Signal, getpid, kill_current_process_group, kill_process};

use crate::args::LossSignal;
use crate::output;
use crate::output::exit::{self, Exit};
use crate::output::failure::Failure;
use crate::supervise::command_lease::CommandLease;
use crate::supervise::outcome::CommandOutcome;
use crate::supervise::system::unix::children::{self, MainProcess};
use crate::supervise::system::unix::descendants::{Ancestry, Descendants};
use crate::supervise::system::unix::guard::{Deadline, Guard};
use crate::supervise::system::unix::process_table::{self, Mark, ProcessTable};
use crate::supervise::system::unix::signals::{self, Signals};
use crate::supervise::system::unix::stop::{self, Stop};
use crate::supervise::system::unix::terminal::Terminal;

/// Timers pause during system suspend but leases do not, so the lease is rechecked this often.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// No event reports the exit of a process that is not a child, so it is checked this often. A drain can take hours.
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(10);
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Only a process in an uninterruptible system call survives SIGKILL for this long.
const KILL_TIMEOUT: Duration = Duration::from_secs(1);

/// Time for processes that are about to exit anyway, such as a `tee` writing its last lines.
const LINGER: Duration = Duration::from_millis(500);

/// Exit code of a command killed by Ctrl-C.
const INTERRUPTED: u8 = 130;

/// The signal handlers and the guard, which must exist before the command starts.
#[derive(Debug)]
pub(crate) struct Supervisor {
    signals: Signals,
    ancestry: Ancestry,
    table: ProcessTable,
    guard: Guard,
    /// The signal mask at startup, which every command inherits.
    mask: SigSet,
}

impl Supervisor {
    pub(crate) fn start() -> Result<Self, Failure> {
        let signals =
            Signals::install().map_err(|error| Failure::system("cannot install signal handlers", error))?;
        let mask = SigSet::thread_get_mask().map_err(|error| supervision_error(error.into()))?;
        let adopter = (process_table::adopt_orphans() && !children::any()).then(getpid);
        let ancestry = Ancestry { mark: Mark::generate(), adopter };
        let table = ProcessTable::open();
        let mut guard = Guard::new(ancestry);
        guard.start().map_err(guard_error)?;
        Ok(Self { signals, ancestry, table, guard, mask })
    }

    /// Prepares to run another command. A guard watches only one.
    pub(crate) fn reset(&mut self) -> Result<(), Failure> {
        self.guard.dismiss();
        self.guard = Guard::new(self.ancestry);
        // Arming the guard tries again, and reports a failure.
        let _ = self.guard.start();
        self.mask.thread_set_mask().map_err(|error| supervision_error(error.into()))
    }

    /// The signal stream, for use while no command is running.
    pub(crate) fn signals(&mut self) -> &mut Signals {
        &mut self.signals
    }

    /// Runs the command. On error, none of its processes remain.
    pub(crate) async fn run(
        &mut self,
        mut command: Command,
        lease: &CommandLease,
    ) -> Result<CommandOutcome, Failure> {
        let Self { signals, ancestry, table, guard, .. } = self;
        let terminal = Terminal::open();
        guard.arm(&mut command, Deadline::after(|| lease.until_guard())).map_err(guard_error)?;
        let main = MainProcess::spawn(command).map_err(|error| spawn_error(&error))?;
        let mut running = RunningCommand {
            descendants: Descendants::new(table, *ancestry, Some(main.id())),
            main,
            terminal: terminal.filter(|terminal| terminal.block_sigttou().is_ok()),
            lease,
            signals,
            guard,
            stop: None,
            idle_since: None,
            was_interrupted: false,
            is_finished: false,
        };
        let result = running.wait().await.map(|code| code.filter(|&code| !running.was_killed_by_guard(code)));
        running.clean_up(result).await
    }

    /// Dismisses the guard after the command has exited.
    pub(crate) fn dismiss(mut self) -> Signals {
        self.guard.dismiss();
        self.signals
    }
}

/// State of a running command.
#[derive(Debug)]
struct RunningCommand<'a> {
    main: MainProcess,
    descendants: Descendants<'a>,
    terminal: Option<Terminal>,
    lease: &'a CommandLease,
    signals: &'a mut Signals,
    guard: &'a mut Guard,
    /// The latest request to stop.
    stop: Option<Stop>,
    /// The time since which only background jobs remain.
    idle_since: Option<Instant>,
    /// Whether Ctrl-C killed the command while it had the terminal, so that no other process received it.
    was_interrupted: bool,
    /// Whether no process remains, which is final.
    is_finished: bool,
}

impl<'a> RunningCommand<'a> {
    /// Returns the command's exit code, or `None` once it must be terminated.
    async fn wait(&mut self) -> io::Result<Option<u8>> {
        if let Some(terminal) = &mut self.terminal
            && terminal.should_lend_immediately()
        {
            terminal.lend(self.main.id());
        }
        let mut has_exited = false;
        loop {
            // Read the lease first, so that a pause of this process cannot hide an exit that preceded the loss.
            let left = if self.guard.has_fired() { Duration::ZERO } else { self.lease.until_term() };
            let mut interval = POLL_INTERVAL;
            if let Some(code) = self.main.reap() {
                let is_first = !std::mem::replace(&mut has_exited, true);
                if is_first {
                    self.was_interrupted =
                        code == INTERRUPTED && self.terminal.as_ref().is_some_and(Terminal::is_lent);
                }
                // During a drain, an exit that is noticed after the loss may also have happened after it.
                if self.is_empty() && (is_first || !left.is_zero() || self.idle_since.is_some()) {
                    return Ok(Some(code));
                }
                if self.is_draining(code) {
                    (self.idle_since, interval) = (None, DRAIN_POLL_INTERVAL);
                } else {
                    let idle = self.idle_since.get_or_insert_with(Instant::now).elapsed();
                    if left.is_zero() || idle >= LINGER.min(self.lease.grace_period()) {
                        return Ok(Some(code));
                    }
                    interval = EXIT_POLL_INTERVAL;
                }
                // Ctrl-C must still reach the other groups.
                if let (Some(terminal), None) = (&mut self.terminal, self.descendants.main_group()) {
                    terminal.take_back();
                }
            }
            if left.is_zero() {
                return Ok(None);
            }
            self.guard.extend(Deadline::after(|| self.lease.until_guard()));
            self.guard.maintain(self.descendants.main_group());
            // The guard stops the command before it kills it.
            if let Some(signal) = self.main.stopped()?.filter(|_| !self.guard.has_fired()) {
                self.command_stopped(signal);
            }
            tokio::select! {
                signal = self.signals.next() => self.forward(signal),
                () = self.lease.sleep(left.min(interval)) => {}
            }
        }
    }

    fn descendants(&mut self) -> &mut Descendants<'a> {
        self.descendants.set_guard(self.guard.id());
        &mut self.descendants
    }

    fn is_empty(&mut self) -> bool {
        if !self.is_finished {
            // Reap first: zombies count as processes.
            self.main.reap();
            self.is_finished = self.descendants().is_empty();
        }
        self.is_finished
    }

    /// Whether to wait for the remaining processes after the first has exited with `code`. A wrapper such as
    /// `npm start` exits on a request to stop, while the service behind it drains.
    fn is_draining(&mut self, code: u8) -> bool {
        if self.stop.is_none() {
            if self.was_interrupted {
                self.stop = Some(Stop::spread(self.descendants(), Signal::INT));
            } else if self.signals.is_hangup(code.into()) {
                self.stop = Some(Stop::send(self.descendants(), Signal::HUP));
            }
        }
        let is_reacting = self.stop.as_mut().is_some_and(|stop| stop.follow_up(&mut self.descendants));
        is_reacting || self.signals.is_terminating()
    }

    /// Whether the guard killed the command because the lease ran down while this process was stopped.
    fn was_killed_by_guard(&mut self, code: u8) -> bool {
        // During a drain, the code can be that of a wrapper that exited before the kill.
        let is_stopping = self.signals.is_stop_requested(code.into()) || self.was_interrupted;
        let is_drain_killed = is_stopping && self.main.has_killed_survivor();
        (is_drain_killed || code == exit::of_signal(Signal::KILL.as_raw())) && self.guard.has_fired()
    }

    /// Forwards a signal to the processes that it is meant for.
    fn forward(&mut self, signal: Signal) {
        let is_hangup = signal == Signal::HUP && self.terminal.as_ref().is_some_and(Terminal::is_hung_up);
        match signal {
            Signal::CHILD => {}
            Signal::HUP | Signal::USR1 | Signal::USR2 if !is_hangup => self.reload(signal),
            Signal::TERM | Signal::INT | Signal::QUIT | Signal::HUP => {
                self.stop = Some(Stop::send(self.descendants(), signal));
            }
            _ => self.forward_job_control(signal),
        }
    }

    /// Signals only the service, because a reload signal would kill the jobs that it runs.
    fn reload(&mut self, signal: Signal) {
        if !self.main.signal(signal) {
            // The service has outlived its wrapper.
            let services = stop::orphans(&self.descendants().scan());
            services.iter().for_each(|service| service.signal(signal));
        }
    }

    /// Signals the command's own process group, as its terminal would.
    fn forward_job_control(&mut self, signal: Signal) {
        if signal == Signal::CONT {
            // The lease kept running while the job was stopped.
            if self.lease.until_term().is_zero() {
                return;
            }
            self.descendants.prune();
            if let (Some(terminal), Some(group)) = (&mut self.terminal, self.descendants.main_group()) {
                terminal.lend_again(group);
            }
        }
        self.descendants.signal_main(signal);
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
            let _ = self.main.stopped();
        }
    }

    /// Handles a stop of the command that this process did not cause.
    fn command_stopped(&mut self, signal: Signal) {
        // Without a terminal, the sender of the signal must continue the command. The lease still expires.
        let Some(terminal) = &mut self.terminal else { return };
        let needs_terminal = [Signal::TTIN, Signal::TTOU].contains(&signal);
        if needs_terminal && terminal.lend(self.main.id()) {
            self.descendants.signal_main(Signal::CONT);
        } else if terminal.has_job_control() && (needs_terminal || terminal.is_lent()) {
            // Ctrl-Z in the command, or a background command that needs the terminal: stop the
            // whole job. This process stops in its own SIGTSTP handler.
            terminal.take_back();
            let _ = kill_current_process_group(Signal::TSTP);
        } else if terminal.is_lent() {
            // No shell could continue the command later.
            self.descendants.signal_main(Signal::CONT);
        }
    }

    /// Terminates the remaining processes so that the lock can be released.
    async fn clean_up(mut self, result: io::Result<Option<u8>>) -> Result<CommandOutcome, Failure> {
        // The guard's deadline is no longer extended, so a renewal must not postpone the kill either.
        let (started, limit) = (Instant::now(), self.lease.until_kill());
        let lease = self.lease;
        let must_kill = || started.elapsed() >= limit || lease.until_kill().is_zero();
        let is_empty = match result {
            Ok(Some(_)) => {
                let idle_since = self.idle_since.unwrap_or(started);
                let must_kill = || idle_since.elapsed() >= lease.grace_period() || must_kill();
                self.terminate(Signal::TERM, must_kill).await
            }
            Ok(None) => {
                let names = lease.held().names();
                output::note(&format!("cannot hold {names} any longer; terminating the command"));
                self.terminate(to_signal(lease.loss_signal()), must_kill).await
            }
            Err(_) => self.kill().await,
        };
        if let Some(terminal) = &mut self.terminal {
            terminal.take_back();
            if self.was_interrupted && matches!(result, Ok(Some(_))) {
                // Forward Ctrl-C to the enclosing script or pipeline.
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

    /// Sends `signal` to every process, then SIGKILL once `must_kill` returns true.
    /// Returns whether no process remains.
    async fn terminate(&mut self, signal: Signal, must_kill: impl Fn() -> bool) -> bool {
        if self.is_empty() {
            return true;
        }
        // After a forced release, the next holder may already be running, so a scan must not come first.
        if must_kill() {
            return self.kill().await;
        }
        Stop::send(self.descendants(), signal);
        // A stopped process handles the signal only after it is continued.
        self.descendants.signal_main(Signal::CONT);
        while !self.is_empty() {
            if must_kill() {
                return self.kill().await;
            }
            self.guard.maintain(self.descendants.main_group());
            tokio::time::sleep(EXIT_POLL_INTERVAL).await;
        }
        true
    }

    /// Sends SIGKILL to every process. Returns whether none remains.
    async fn kill(&mut self) -> bool {
        let started = Instant::now();
        loop {
            let is_last_attempt = started.elapsed() > KILL_TIMEOUT;
            self.descendants().kill();
            tokio::time::sleep(EXIT_POLL_INTERVAL).await;
            let is_empty = self.is_empty();
            if is_empty || is_last_attempt {
                return is_empty;
            }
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

#[expect(clippy::needless_pass_by_value, reason = "an argument of `map_err`")]
fn guard_error(error: io::Error) -> Failure {
    Failure::system("cannot start the guard process", &error).with_shortage(&error)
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
    Failure::new(exit, format!("cannot start the command: {error}{hint}")).with_shortage(error)
}

fn supervision_error(error: io::Error) -> Failure {
    Failure::system("cannot supervise the command, so it is not running", error)
}
