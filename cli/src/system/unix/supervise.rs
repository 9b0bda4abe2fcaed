//! Runs the command for as long as its lease allows.

use std::io;
use std::process::Command;
use std::time::{Duration, Instant};

use rustix::io::Errno;
use rustix::process::{Signal, getpid, kill_current_process_group, kill_process};
use ticketing::Kept;
use tokio::signal::unix::{self, SignalKind, signal};

use crate::ending::Ending;
use crate::exit::{self, Exit};
use crate::failure::Failure;
use crate::held::Held;
use crate::output;
use crate::system::unix::group::Group;
use crate::system::unix::guard::{Deadline, Guard};
use crate::system::unix::signals::{self, Signals};
use crate::system::unix::terminal::Terminal;

/// Timers stand still while the machine sleeps, and the lease does not: look again this often.
const LOOK: Duration = Duration::from_millis(250);

/// SIGKILL comes this long before the end of the lease, or a fifth of the grace if that is more.
const LEAST_MARGIN: Duration = Duration::from_millis(50);

/// How a command ends that Ctrl-C has killed.
const INTERRUPTED: u8 = 130;

/// When a command is ended, as time left of the lease.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Grace {
    term: Duration,
    kill: Duration,
}

impl Grace {
    /// SIGTERM when `grace` is left.
    pub(crate) fn new(grace: Duration) -> Self {
        let kill = (grace / 5).max(LEAST_MARGIN);
        Self { term: grace.max(kill), kill }
    }

    /// The guard acts only if nobody did before, and still within the lease.
    fn guard_acts(self, held: &Held) -> Deadline {
        Deadline::after(|| held.remaining().saturating_sub(self.kill / 2))
    }

    /// With less left than this a command would be ended as soon as it is started.
    pub(crate) const fn least_lease(self) -> Duration {
        self.term
    }
}

/// What must be there before a command runs.
#[derive(Debug)]
pub(crate) struct Supervisor {
    signals: Signals,
    guard: Guard,
}

impl Supervisor {
    pub(crate) fn start() -> Result<Self, Failure> {
        let signals =
            Signals::take().map_err(|error| Failure::system("signals cannot be passed on", error))?;
        let guard = Guard::start().map_err(|error| Failure::system("no guard could be started", error))?;
        Ok(Self { signals, guard })
    }

    /// For as long as no command runs.
    pub(crate) fn signals(&mut self) -> &mut Signals {
        &mut self.signals
    }

    /// Runs the command, with a lease that may be kept. If that fails, nothing of its group lives.
    pub(crate) async fn run(
        &mut self,
        mut command: Command,
        held: &Held,
        kept: Option<Kept>,
        grace: Grace,
    ) -> Result<Ending, Failure> {
        let Self { signals, guard } = self;
        let child_changed = signal(SignalKind::child()).map_err(not_watched)?;
        let terminal = Terminal::open();
        guard.watch_from_start(&mut command, grace.guard_acts(held)).map_err(not_guarded)?;
        let group = Group::spawn(command).map_err(|error| not_started(&error))?;
        let terminal = terminal.filter(|terminal| terminal.stay_awake().is_ok());
        let mut watch = Watch { group, terminal, held, kept, grace, signals, guard, child_changed };
        let over = watch.until_over().await;
        watch.end(over).await
    }

    /// When no command runs any more.
    pub(crate) fn dismiss(self) -> Signals {
        self.guard.dismiss();
        self.signals
    }
}

/// A command that runs, and what may happen to it.
#[derive(Debug)]
struct Watch<'a> {
    group: Group,
    terminal: Option<Terminal>,
    held: &'a Held,
    kept: Option<Kept>,
    grace: Grace,
    signals: &'a mut Signals,
    guard: &'a mut Guard,
    child_changed: unix::Signal,
}

impl Watch<'_> {
    /// Returns when the command has ended, with its exit code; or when its time is over.
    async fn until_over(&mut self) -> io::Result<Option<u8>> {
        if let Some(terminal) = &mut self.terminal
            && terminal.is_for_the_command()
        {
            terminal.lend(self.group.id());
        }
        loop {
            if let Some(code) = self.group.ended()? {
                return Ok(Some(code).filter(|code| !self.was_killed_in_time(*code)));
            }
            let left = self.held.remaining().saturating_sub(self.grace.term);
            if left.is_zero() || self.kept.as_ref().is_some_and(Kept::is_lost) {
                return Ok(None);
            }
            self.guard.watch(self.group.id(), self.grace.guard_acts(self.held))?;
            if let Some(signal) = self.group.stopped()? {
                self.command_stopped(signal);
            }
            tokio::select! {
                _ = self.child_changed.recv() => {}
                signal = self.signals.next() => self.pass_on(signal),
                () = tokio::time::sleep(left.min(LOOK)) => {}
            }
        }
    }

    /// Whether the guard ended the command: when this process was stopped, and the lease went on.
    fn was_killed_in_time(&self, code: u8) -> bool {
        code == exit::of_signal(Signal::KILL.as_raw()) && self.guard.has_acted()
    }

    /// A signal to this process, meant for what it runs.
    fn pass_on(&mut self, signal: Signal) {
        if signal == Signal::CONT {
            // While everything was stopped the lease went on.
            if self.held.remaining() <= self.grace.term {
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
            // The shell continues this process, and that continues the command. One that waits for
            // another process of the job, a script's, may have done so by now.
            if self.signals.is_still_to_stop() {
                let _ = kill_process(getpid(), Signal::STOP);
            }
            // That the command has stopped is no news any more.
            let _ = self.group.stopped();
        }
    }

    /// The command was stopped, but not by way of this process.
    fn command_stopped(&mut self, signal: Signal) {
        // Without a terminal, whoever stopped it continues it; the lease still ends.
        let Some(terminal) = &mut self.terminal else { return };
        let reached_for_terminal = [Signal::TTIN, Signal::TTOU].contains(&signal);
        if reached_for_terminal && terminal.lend(self.group.id()) {
            self.group.signal(Signal::CONT);
        } else if terminal.has_job_control() && (reached_for_terminal || terminal.is_lent()) {
            // Ctrl-Z in the command, or a command in the background that needs the
            // terminal: the job stops as a whole, this process by its own handler.
            terminal.take_back();
            let _ = kill_current_process_group(Signal::TSTP);
        } else if terminal.is_lent() {
            // Nobody could continue it.
            self.group.signal(Signal::CONT);
        }
    }

    /// Ends what is left of the group, so that the lock can be released.
    async fn end(mut self, over: io::Result<Option<u8>>) -> Result<Ending, Failure> {
        let time_is_over = || self.held.remaining() <= self.grace.kill;
        let gone = match over {
            Ok(Some(_)) => {
                let ended = Instant::now();
                self.group.end_rest(|| ended.elapsed() >= self.grace.term || time_is_over()).await
            }
            Ok(None) => {
                let names = self.held.names();
                output::note(&format!("the lease of {names} is about to end; ending the command"));
                self.group.end(time_is_over).await
            }
            Err(_) => self.group.kill().await,
        };
        if let Some(terminal) = &mut self.terminal {
            let was_alone = terminal.is_lent();
            terminal.take_back();
            if was_alone && matches!(over, Ok(Some(code)) if code == INTERRUPTED) {
                // Ctrl-C reached the command alone; the script or pipeline around has it coming too.
                signals::note_interrupt();
                let _ = kill_current_process_group(Signal::INT);
            }
            // What ends by itself leaves the modes as it wants them.
            if !matches!(over, Ok(Some(code)) if code < 128) {
                terminal.restore_modes();
            }
        }
        match over {
            _ if !gone => Ok(Ending::Alive),
            Ok(Some(code)) => Ok(Ending::Exited(code.into())),
            Ok(None) => Ok(Ending::Lost),
            Err(error) => Err(not_watched(error)),
        }
    }
}

fn not_guarded(error: io::Error) -> Failure {
    Failure::system("the command could not be guarded", error)
}

fn not_started(error: &io::Error) -> Failure {
    let exit = match Errno::from_io_error(error) {
        // It vanished meanwhile, or what its first line names does not exist.
        Some(Errno::NOENT) => Exit::NotFound,
        Some(Errno::ACCESS | Errno::NOEXEC) => Exit::NotExecutable,
        _ => Exit::System,
    };
    let hint = if Errno::from_io_error(error) == Some(Errno::NOEXEC) {
        "; a script must begin with a line such as #!/bin/sh"
    } else {
        ""
    };
    Failure::new(exit, format!("the command could not be started: {error}{hint}"))
}

fn not_watched(error: io::Error) -> Failure {
    Failure::system("the command could not be watched, so it does not run", error)
}
