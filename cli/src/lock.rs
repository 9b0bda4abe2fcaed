//! `ticketing lock`: runs a command while holding a lock.

use std::ffi::OsString;

use ticketing::{LossReason, TicketBroker};

use crate::args::{Connection, Lock};
use crate::command_lease::CommandLease;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::interrupt;
use crate::lease_plan::LeasePlan;
use crate::outcome::CommandOutcome;
use crate::output::{self, Format};
use crate::runtime::runtime;
use crate::system::exec;
use crate::system::supervise::Supervisor;

/// Runs the subcommand. Returns the exit code.
pub(crate) fn run(args: &Lock, connection: &Connection, format: Format) -> i32 {
    let acquire = async |broker: &TicketBroker| {
        CommandLease::acquire(broker, &args.keys, args.request.wait, LeasePlan::new(args)).await
    };
    let result = args.validate().and_then(|()| run_command(&args.keys, &args.command, connection, acquire));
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

/// Runs a command under the lease that `acquire` obtains for `keys`. Returns the command's exit code.
pub(crate) fn run_command(
    keys: &[String],
    command: &[OsString],
    connection: &Connection,
    acquire: impl AsyncFnOnce(&TicketBroker) -> Result<CommandLease, Failure>,
) -> Result<i32, Failure> {
    runtime()?.block_on(supervise(keys, command, connection, acquire))
}

async fn supervise(
    keys: &[String],
    command: &[OsString],
    connection: &Connection,
    acquire: impl AsyncFnOnce(&TicketBroker) -> Result<CommandLease, Failure>,
) -> Result<i32, Failure> {
    // Report a mistyped command before waiting for the lock.
    let mut command = exec::find(command)?;

    let broker = connection.broker()?;
    let mut supervisor = Supervisor::start()?;

    let result = match interrupt::wait(acquire(&broker), keys, supervisor.signals()).await {
        Ok(lease) => {
            if let Some(warning) = lease.warning() {
                output::note(&format!("warning: {warning}"));
            }
            lease.held().export(keys, &mut command);
            let outcome = tokio::select! {
                biased;
                outcome = supervisor.run(command, &lease) => outcome,
                never = lease.extend() => match never {},
            };
            finish(outcome, lease).await
        }
        Err(failure) => Err(failure),
    };
    let mut signals = supervisor.dismiss();
    interrupt::close(&broker, &mut signals).await;
    result
}

/// Releases the lock if that is safe, and returns the command's exit code.
async fn finish(outcome: Result<CommandOutcome, Failure>, lease: CommandLease) -> Result<i32, Failure> {
    let (names, single) = (lease.held().names(), lease.held().single());
    let failure = match outcome {
        Ok(CommandOutcome::Exited(code)) => {
            lease.finish().await;
            return Ok(code);
        }
        Ok(CommandOutcome::Lost) => {
            let reason = lease.loss().unwrap_or(LossReason::LeaseExpiring);
            // Work that the command started elsewhere may still be stopping, and the server may be unreachable.
            lease.let_expire();
            Failure::new(Exit::Lost, format!("command terminated: {}", describe_loss(reason, &names)))
                .with_loss_reason(reason)
        }
        Ok(CommandOutcome::Alive) => {
            lease.let_expire();
            let what = "cannot kill the command; it may still be running";
            Failure::new(Exit::Lost, format!("{what}; {names} stays locked until the lease expires"))
        }
        Err(failure) => {
            lease.finish().await;
            failure
        }
    };
    Err(match single {
        Some((key, token)) => failure.with_lock(&key, token),
        None => failure,
    })
}

fn describe_loss(reason: LossReason, names: &str) -> String {
    let expiring = format!("the lease of {names} was about to expire");
    if matches!(reason, LossReason::NotHeld | LossReason::Revoked) {
        format!("lost {names}; {reason}")
    } else if reason == LossReason::TimeLimit {
        format!("{expiring}; the --keep limit was reached")
    } else if reason == LossReason::LeaseExpiring {
        format!("{expiring}; increase --lease, or auto-renew with --keep DURATION")
    } else {
        format!("{expiring}; {reason}")
    }
}
