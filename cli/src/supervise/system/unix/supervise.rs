//! Supervises the command and terminates it before its lease expires.

mod job_control;

use std::io;
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::time::{Duration, Instant};

use rustix::io::Errno;
use rustix::process::{Pid, Signal, getpid};

use crate::args::LossSignal;
use crate::output;
use crate::output::exit::{self, Exit};
use crate::output::failure::Failure;
use crate::supervise::command_lease::CommandLease;
use crate::supervise::outcome::{CommandOutcome, background_time};
use crate::supervise::system::unix::caller;
use crate::supervise::system::unix::children::{self, MainProcess};
use crate::supervise::system::unix::descendants::{Ancestry, Descendants};
use crate::supervise::system::unix::guard::{Deadline, Guard};
use crate::supervise::system::unix::process_table::{self, Mark, Process, ProcessTable};
use crate::supervise::system::unix::relay::{self, Relay};
use crate::supervise::system::unix::signals::Signals;
use crate::supervise::system::unix::stop::{self, Stop};
use crate::supervise::system::unix::supervise::job_control::return_terminal;
use crate::supervise::system::unix::terminal::Terminal;

/// Timers pause during system suspend but leases do not, so the lease is rechecked this often.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// No event reports the exit of a process that is not a child, so it is checked this often. A drain can take hours.
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(10);
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Only a process in an uninterruptible system call survives SIGKILL for this long.
const KILL_TIMEOUT: Duration = Duration::from_secs(1);

/// A session can be recognized only while its `su` is running, so the processes are scanned periodically. Within
/// these limits, the interval is a multiple of the duration of a scan.
const SCAN_INTERVAL: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(10));
const SCAN_INTERVAL_FACTOR: u32 = 200;

/// The most processes that one message names.
const MAX_NAMED: usize = 20;

/// The signal handlers and the guard, which must exist before the command starts.
#[derive(Debug)]
pub(crate) struct Supervisor {
    signals: Signals,
    ancestry: Ancestry,
    table: ProcessTable,
    guard: Guard,
    /// Whether the caller can do without the terminal.
    is_terminal_spare: bool,
}

impl Supervisor {
    pub(crate) fn start() -> Result<Self, Failure> {
        let signals =
            Signals::install().map_err(|error| Failure::system("cannot install signal handlers", error))?;
        let adopter = (process_table::adopt_orphans() && !children::any()).then(getpid);
        let ancestry = Ancestry { mark: Mark::generate(), adopter };
        let mut table = ProcessTable::open();
        let is_terminal_spare = caller::can_spare_terminal(&mut table, &signals);
        let mut guard = Guard::new(ancestry);
        guard.start().map_err(guard_error)?;
        Ok(Self { signals, ancestry, table, guard, is_terminal_spare })
    }

    /// Prepares to run another command. A guard watches only one.
    pub(crate) fn reset(&mut self) {
        self.guard.dismiss();
        self.guard = Guard::new(self.ancestry);
        // Arming the guard tries again, and reports a failure.
        let _ = self.guard.start();
    }

    /// The signal stream, for use while no command is running.
    pub(crate) fn signals(&mut self) -> &mut Signals {
        &mut self.signals
    }

    /// Runs the command, in its own process group unless `foreground` is set. On error, none of its processes remain.
    pub(crate) async fn run(
        &mut self,
        mut command: Command,
        lease: &CommandLease,
        foreground: bool,
    ) -> Result<CommandOutcome, Failure> {
        let Self { signals, ancestry, table, guard, is_terminal_spare } = self;
        let mut terminal = Terminal::open();
        // A group of another PID namespace has no ID here, so it could not take the terminal back from the command.
        if !foreground && terminal.is_some() && nix::unistd::getpgrp().as_raw() == 0 {
            output::note(
                "warning: no job control in this PID namespace; a command that reads the terminal needs --foreground",
            );
        }
        let relay = terminal.as_ref().map(|_| Relay::start(&mut command, ancestry.mark));
        let relay = relay.transpose().map_err(guard_error)?;
        if !foreground {
            command.process_group(0);
            terminal
                .iter_mut()
                .try_for_each(|it| it.lend_at_start(&mut command, *is_terminal_spare))
                .map_err(guard_error)?;
        }
        guard.arm(&mut command, Deadline::after(|| lease.until_guard())).map_err(guard_error)?;
        signals.set_idle(false);
        let main = match MainProcess::spawn(command) {
            Ok(main) => main,
            Err(error) => {
                drop(relay);
                return_terminal(terminal.as_mut(), None, signals);
                return Err(spawn_error(&error));
            }
        };
        let mut running = RunningCommand {
            descendants: Descendants::new(table, *ancestry, Some(main.id())),
            main,
            foreground,
            terminal,
            relay,
            lease,
            signals,
            guard,
            stop: None,
            idle_since: None,
            exited_before_stop: false,
            terminated: None,
            interrupt: None,
            duplicate: None,
            request: None,
            is_shell: false,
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
    /// Whether the command shares the process group of `ticketing`.
    foreground: bool,
    terminal: Option<Terminal>,
    /// Runs as long as the first process, if there is a terminal.
    relay: Option<Relay>,
    lease: &'a CommandLease,
    signals: &'a mut Signals,
    guard: &'a mut Guard,
    /// The latest request to stop.
    stop: Option<Stop>,
    /// The time since which only background jobs remain.
    idle_since: Option<Instant>,
    /// Whether the first process exited before any stop request, so that its exit code does not reflect one.
    exited_before_stop: bool,
    /// The names of the background jobs that were signalled before they had finished.
    terminated: Option<String>,
    /// The latest Ctrl-C, Ctrl-\ or hangup that the terminal has sent to the command's group.
    interrupt: Option<Signal>,
    /// With `foreground`, the same signal until this process has received it too.
    duplicate: Option<Signal>,
    /// The stop signal that the terminal has sent to the command's group, until it is handled.
    request: Option<Signal>,
    /// Whether the first process is known to be a shell with job control.
    is_shell: bool,
    /// Whether no supervised process remains, which is final.
    is_finished: bool,
}

impl<'a> RunningCommand<'a> {
    /// Returns the command's exit code, or `None` once it must be terminated.
    async fn wait(&mut self) -> io::Result<Option<u8>> {
        let mut next_scan = Instant::now() + POLL_INTERVAL;
        let mut has_exited = false;
        loop {
            // Read the lease first, so that a pause of this process cannot hide an exit that preceded the loss.
            let left = if self.guard.has_fired() { Duration::ZERO } else { self.lease.until_term() };
            let mut interval = POLL_INTERVAL;
            let was_stopping = self.signals.is_stop_requested(0);
            if let Some(code) = self.main.reap() {
                let is_first = !std::mem::replace(&mut has_exited, true);
                if is_first {
                    self.exited_before_stop = !was_stopping;
                    self.poll_relay();
                    self.relay = None;
                    if self.may_leave_background(code) {
                        // Otherwise the guard would kill them if the release were slow or interrupted.
                        self.guard.dismiss();
                        self.is_finished = true;
                    } else if code < 128 && !self.signals.is_stop_requested(0) {
                        // What `su -c 'daemon &'` leaves must not depend on whether a scan has seen it.
                        self.descendants.unfollow(&[]);
                    }
                }
                // During a drain, an exit that is noticed after the loss may also have happened after it.
                if self.is_empty() && (is_first || !left.is_zero() || self.idle_since.is_some()) {
                    return Ok(Some(code));
                }
                if self.is_draining(code) {
                    (self.idle_since, interval) = (None, DRAIN_POLL_INTERVAL);
                    // Nothing reports a Ctrl-Z now, so it would block the terminal and the lock indefinitely.
                    if !left.is_zero() && self.terminal.as_ref().is_some_and(|it| it.is_lent) {
                        self.descendants.signal_main(Signal::CONT);
                    }
                } else {
                    let idle = self.idle_since.get_or_insert_with(Instant::now).elapsed();
                    if !left.is_zero() && background_time(idle, left).is_zero() {
                        return Ok(Some(code));
                    }
                    interval = (idle / 10).clamp(EXIT_POLL_INTERVAL, DRAIN_POLL_INTERVAL);
                }
                // Ctrl-C must still reach the other groups, and the exit code must report a job that it interrupts.
                if let Some(terminal) = &mut self.terminal
                    && (self.idle_since.is_some() || self.descendants.main_group().is_none())
                {
                    terminal.is_wanted = false;
                    terminal.take_back(Some(self.main.id()));
                }
            } else if self.stop.is_none() && self.interrupt.is_none() {
                self.descendants.unfollow_finished();
            } else if self.interrupt.is_some()
                && self.terminal.as_ref().is_some_and(|it| it.is_used && !it.is_raw_since_interrupt)
            {
                // No event reports the return to a prompt either.
                interval = EXIT_POLL_INTERVAL;
            }
            if left.is_zero() {
                return Ok(None);
            }
            let now = Instant::now();
            if cfg!(target_os = "linux") && now >= next_scan {
                self.descendants().scan();
                next_scan =
                    now + (now.elapsed() * SCAN_INTERVAL_FACTOR).clamp(SCAN_INTERVAL.0, SCAN_INTERVAL.1);
            }
            self.guard.extend(Deadline::after(|| self.lease.until_guard()));
            self.guard.maintain(&self.descendants);
            // The guard stops the command before it kills it.
            if !self.foreground && !self.guard.has_fired() {
                self.follow_job_control().await?;
            }
            tokio::select! {
                signal = self.signals.next() => self.forward(signal).await,
                () = self.lease.sleep(self.lease.until_term().min(interval)) => {}
            }
        }
    }

    fn descendants(&mut self) -> &mut Descendants<'a> {
        self.descendants.set_guard(self.guard.id());
        &mut self.descendants
    }

    fn is_empty(&mut self) -> bool {
        if !self.is_finished {
            // Reap first: this process's own zombies count as processes.
            self.main.reap();
            self.is_finished = self.descendants().is_empty();
        }
        self.is_finished
    }

    /// After a loss, a stop request or a fatal signal, the remaining processes can be the work itself, whose wrapper
    /// has exited.
    fn may_leave_background(&mut self, code: u8) -> bool {
        let was_killed = (129..=192).contains(&code);
        self.lease.leaves_background()
            && !was_killed
            && self.stop.is_none()
            && self.interrupt.is_none()
            && !self.signals.is_stop_requested(code.into())
            && !self.lease.until_term().is_zero()
            && !self.guard.has_fired()
    }

    /// Whether to wait for the remaining processes after the first has exited with `code`. A wrapper such as
    /// `npm start` exits on a request to stop, while the service behind it drains.
    fn is_draining(&mut self, code: u8) -> bool {
        if self.stop.is_none() {
            if let Some(signal) = self.interrupt {
                self.spread(signal);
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
        let is_stopping = self.signals.is_stop_requested(code.into());
        let is_drain_killed = is_stopping && self.main.has_killed_survivor();
        (is_drain_killed || code == exit::of_signal(Signal::KILL.as_raw())) && self.guard.has_fired()
    }

    /// Forwards a signal to the processes that it is meant for.
    async fn forward(&mut self, signal: Signal) {
        self.poll_relay();
        if self.duplicate.take_if(|duplicate| *duplicate == signal).is_some() {
            return;
        }
        let is_hangup = signal == Signal::HUP && self.terminal.as_ref().is_some_and(Terminal::is_hung_up);
        match signal {
            Signal::CHILD => {}
            Signal::HUP | Signal::USR1 | Signal::USR2 if !is_hangup => self.reload(signal),
            Signal::TERM | Signal::INT | Signal::QUIT | Signal::HUP => {
                // The command's exit code cannot report that this interrupts the jobs that it has left.
                if self.exited_before_stop || self.idle_since.is_some() {
                    let mut jobs = self.descendants().scan();
                    jobs.retain(|job| !job.ignores(signal));
                    self.terminated = names(&jobs, |it| Some(it.pid)).or(self.terminated.take());
                }
                self.stop = Some(Stop::send(self.descendants(), signal));
            }
            Signal::TTIN | Signal::TTOU => self.yield_terminal().await,
            _ => self.forward_job_control(signal),
        }
    }

    /// Signals only the service, because a reload signal would kill the jobs that it runs.
    fn reload(&mut self, signal: Signal) {
        // A service can outlive a wrapper that has received a stop request. Any other exit leaves only jobs.
        if !self.main.signal(signal) && self.stop.is_some() && !self.exited_before_stop {
            let services = stop::orphans(&self.descendants().scan());
            services.iter().for_each(|service| service.signal(signal));
        }
    }

    /// Terminates the remaining processes so that the lock can be released.
    async fn clean_up(mut self, result: io::Result<Option<u8>>) -> Result<CommandOutcome, Failure> {
        self.relay = None;
        // The guard's deadline is no longer extended, so a renewal must not postpone the kill either.
        let (started, limit) = (Instant::now(), self.lease.until_kill());
        let lease = self.lease;
        let must_kill = || started.elapsed() >= limit || lease.until_kill().is_zero();
        let is_empty = match result {
            Ok(Some(_)) => {
                if !self.is_empty() {
                    // A scan must not delay a kill that is due.
                    let jobs = if must_kill() { Vec::new() } else { self.descendants().scan() };
                    self.terminated = Some(names(&jobs, |it| Some(it.pid)).unwrap_or_default());
                }
                let must_kill = || started.elapsed() >= lease.grace_period() || must_kill();
                self.terminate(Signal::TERM, must_kill).await
            }
            Ok(None) => {
                lease.note_termination();
                self.terminate(to_signal(lease.loss_signal()), must_kill).await
            }
            Err(_) => self.kill().await,
        };
        if !matches!(result, Ok(Some(code)) if !self.signals.is_stop_requested(code.into()))
            && let Some(sessions) = names(&self.descendants().detached(), |it| it.session)
        {
            output::note(&format!("warning: detached sessions continue without the lock: {sessions}"));
        }
        return_terminal(self.terminal.as_mut(), Some(self.main.id()), self.signals);
        // A command that exits normally is responsible for the terminal modes that it leaves.
        if !matches!(result, Ok(Some(code)) if code < 128) {
            self.terminal.iter().for_each(Terminal::restore_modes);
        }
        // In a program such as `psql`, Ctrl-C cancels one query, which must not abort the caller later. Such a
        // program returns to its prompt and succeeds, unlike a script that has prompted and then rolls back.
        let has_resumed = matches!(result, Ok(Some(0)))
            && self.terminal.as_ref().is_some_and(|it| it.is_raw_since_interrupt);
        let was_input = |signal: Signal| {
            signal != Signal::HUP
                && (self.is_shell || has_resumed)
                && !matches!(result, Ok(Some(code)) if code == exit::of_signal(signal.as_raw()))
        };
        // Not earlier: if a script exits, its shell takes the terminal from a command that is still cleaning up.
        if let Some(signal) = self.interrupt.filter(|&signal| !self.foreground && !was_input(signal)) {
            relay::pass_on(signal);
        }
        match result {
            _ if !is_empty => Ok(CommandOutcome::Alive),
            Ok(Some(code)) => Ok(CommandOutcome::Exited { code: code.into(), terminated: self.terminated }),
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
        while !self.is_empty() {
            if must_kill() {
                return self.kill().await;
            }
            self.guard.maintain(&self.descendants);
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

/// Names the processes for a message, if there are any.
fn names(processes: &[Process], id: impl Fn(&Process) -> Option<Pid>) -> Option<String> {
    let describe = |it: &Process| {
        format!("{} ({})", Pid::as_raw(id(it)), process_table::name(it.pid).unwrap_or_default())
    };
    let names: Vec<_> = processes.iter().take(MAX_NAMED).map(describe).collect();
    let rest = if processes.len() > MAX_NAMED { " and others" } else { "" };
    (!names.is_empty()).then(|| names.join(", ") + rest)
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
