//! `ticketing hold`: runs a command while holding a lock.

use std::ffi::OsString;
use std::path::Path;
use std::process::Command;

use ticketing::{LossReason, TicketBroker};

use crate::args::{Connection, Hold};
use crate::client::held_locks::Describe as _;
use crate::client::wait::Wait;
use crate::output::exit::Exit;
use crate::output::failure::Failure;
use crate::output::{self, Format};
use crate::runtime::runtime;
use crate::supervise::command_lease::{CommandLease, Loss};
use crate::supervise::interrupt;
use crate::supervise::lease_plan::LeasePlan;
use crate::supervise::outcome::CommandOutcome;
use crate::supervise::system::exec;
use crate::supervise::system::supervise::Supervisor;

/// Runs the subcommand. Returns the exit code.
pub(crate) fn run(args: &Hold, connection: &Connection, format: Format) -> i32 {
    let wait = &Wait::new(args.request.wait, args.request.deadline).for_hold(args.keep);
    let keys = &args.keys();
    let acquire =
        async |broker: &TicketBroker| CommandLease::acquire(broker, keys, wait, LeasePlan::new(args)).await;
    let job = Job { keys, command: &args.command, wait, restart: false, foreground: args.foreground, format };
    let result = args.validate().and_then(|()| job.run(connection, acquire));
    exit_code(result, args.request.quiet, format)
}

/// Reports a failure on stderr, because stdout belongs to the command.
pub(crate) fn exit_code(result: Result<i32, Failure>, quiet: bool, format: Format) -> i32 {
    result.unwrap_or_else(|failure| {
        if !(quiet && failure.is_timeout()) {
            failure.report_to_stderr(format);
        }
        failure.code.into()
    })
}

/// A command and the locks that it needs.
pub(crate) struct Job<'a> {
    pub(crate) keys: &'a [String],
    pub(crate) command: &'a [OsString],
    pub(crate) wait: &'a Wait,
    /// Whether to acquire and run again after an exit or a loss.
    pub(crate) restart: bool,
    /// Whether the command stays in this process group.
    pub(crate) foreground: bool,
    pub(crate) format: Format,
}

impl Job<'_> {
    /// Runs the command under the lease that `acquire` obtains. Returns the command's exit code.
    pub(crate) fn run(
        &self,
        connection: &Connection,
        mut acquire: impl AsyncFnMut(&TicketBroker) -> Result<CommandLease, Failure>,
    ) -> Result<i32, Failure> {
        // Report a mistyped command before waiting for the lock.
        let command = exec::find(self.command)?;
        // The arguments can contain secrets.
        let program = self.command.first().and_then(|path| Path::new(path).file_name());
        let program = program.unwrap_or_default().to_string_lossy();
        let work = async {
            let broker = connection.threadless_broker(&program)?;
            let mut supervisor = Supervisor::start()?;
            #[cfg(unix)]
            if self.restart {
                supervisor.signals().ignore_reloads();
            }
            let result = self.supervise(command, &mut supervisor, async || acquire(&broker).await).await;
            let is_overdue = result.is_err() && self.wait.is_overdue();
            interrupt::close(&broker, &mut supervisor.dismiss(), is_overdue).await;
            result
        };
        output::stderr::with_queue(|| runtime()?.block_on(work))
    }

    async fn supervise(
        &self,
        mut command: Command,
        supervisor: &mut Supervisor,
        mut acquire: impl AsyncFnMut() -> Result<CommandLease, Failure>,
    ) -> Result<i32, Failure> {
        loop {
            let lease = interrupt::wait(acquire(), self.keys, supervisor.signals()).await?;
            if let Some(warning) = lease.warning() {
                output::note(&format!("warning: {warning}"));
                output::stderr::flush(lease.until_term() / 4).await;
            }
            lease.held().export(self.keys, &mut command);
            let outcome = supervisor.run(command, &lease, self.foreground).await;
            let can_restart = match &outcome {
                Ok(outcome) => *outcome != CommandOutcome::Alive,
                Err(failure) => failure.is_shortage,
            };
            let result = finish(outcome, lease).await;
            let code = result.as_ref().map_or_else(|failure| failure.code.into(), |code| *code);
            if !self.restart || !can_restart || supervisor.signals().is_stop_requested(code) {
                return result;
            }
            #[cfg(unix)]
            supervisor.reset();
            if let Err(failure) = result {
                failure.report_to_stderr(self.format);
            }
            output::note(&format!("term ended with exit code {code}; campaigning again"));
            command = exec::find(self.command)?;
        }
    }
}

/// Releases the lock if that is safe, and returns the command's exit code.
async fn finish(outcome: Result<CommandOutcome, Failure>, lease: CommandLease) -> Result<i32, Failure> {
    let single = lease.held().one().map(|ticket| (ticket.key().to_owned(), ticket.token()));
    let failure = match outcome {
        Ok(CommandOutcome::Exited { code, terminated }) => {
            match (lease.finish().await, terminated.as_deref().map(describe_terminated)) {
                (Ok(()), Some(message)) if code == 0 => Failure::new(Exit::BackgroundTerminated, message),
                (result, warning) => {
                    warning.iter().for_each(|warning| output::note(&format!("warning: {warning}")));
                    let Err(Loss { reason, message, names }) = result else { return Ok(code) };
                    let message = format!("command exited with {code}, but {names} was lost: {message}");
                    Failure::new(Exit::Lost, message).with_loss_reason(reason)
                }
            }
        }
        Ok(CommandOutcome::Lost) => {
            let is_renewed = lease.is_renewed();
            let loss = lease.finish_terminated().await;
            Failure::new(Exit::Lost, format!("command terminated: {}", describe_loss(&loss, is_renewed)))
                .with_loss_reason(loss.reason)
        }
        Ok(CommandOutcome::Alive) => {
            let names = lease.held().names();
            lease.let_expire();
            let what = "cannot kill the command; it may still be running";
            Failure::new(Exit::Lost, format!("{what}; {names} stays locked until the lease expires"))
        }
        Err(failure) => {
            // The failure to run the command matters more than a loss.
            let _ = lease.finish().await;
            failure
        }
    };
    Err(match single {
        Some((key, token)) => failure.with_lock(&key, token),
        None => failure,
    })
}

fn describe_terminated(names: &str) -> String {
    let separator = if names.is_empty() { "" } else { ": " };
    let remedy = if cfg!(unix) {
        "end the command with `wait`, or let them outlive it with --leave-background or setsid"
    } else {
        "wait for them in the command, because --leave-background has no effect on Windows"
    };
    format!("terminated background processes that the command did not wait for{separator}{names}; {remedy}")
}

fn describe_loss(loss: &Loss, is_renewed: bool) -> String {
    let Loss { reason, ref message, ref names } = *loss;
    let expiring = format!("the lease of {names} was about to expire");
    if matches!(reason, LossReason::NotHeld | LossReason::Revoked) {
        format!("lost {names}; {message}")
    } else if reason == LossReason::TimeLimit && is_renewed {
        format!("{expiring}; the --keep limit was reached")
    } else if reason == LossReason::TimeLimit {
        format!("{expiring}; increase --lease, or omit --keep to auto-renew the lease")
    } else {
        format!("{expiring}; {message}")
    }
}
