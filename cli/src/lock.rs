//! `ticketing lock`: runs a command while holding a lock.

use std::time::Duration;

use ticketing::{AcquireOptions, Kept, LossReason};

use crate::args::{Connection, Lock};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::grant;
use crate::held_locks::HeldLocks;
use crate::outcome::CommandOutcome;
use crate::output::{self, Format};
use crate::runtime::runtime;
use crate::system::exec;
use crate::system::supervise::{Grace, Supervisor};

/// Upper limit of the default grace period.
const MAX_DEFAULT_GRACE: Duration = Duration::from_secs(5);

/// Runs the subcommand. Returns the exit code.
pub(crate) fn run(args: &Lock, connection: &Connection, format: Format) -> i32 {
    let result = runtime().and_then(|runtime| runtime.block_on(lock(args, connection)));
    result.unwrap_or_else(|failure| {
        if args.request.reports(&failure) {
            failure.report_to_stderr(format);
        }
        failure.code.into()
    })
}

async fn lock(args: &Lock, connection: &Connection) -> Result<i32, Failure> {
    let grace = Grace::new(args.grace.unwrap_or_else(|| (args.request.lease / 10).min(MAX_DEFAULT_GRACE)));
    if args.grace.is_some() && grace.min_lease() >= args.request.lease {
        return Err(Failure::new(Exit::Usage, "--grace must be shorter than --lease"));
    }
    if args.keep.is_some_and(|keep| keep <= args.request.lease) {
        return Err(Failure::new(Exit::Usage, "--keep must be longer than --lease"));
    }
    // Renewal starts when two thirds of the lease remain, and needs time to complete.
    if args.keep.is_some() && args.grace.is_some_and(|grace| grace > args.request.lease / 2) {
        let message = "with --keep, --grace must be at most half of --lease: a longer one would terminate \
            the command before the lease is renewed";
        return Err(Failure::new(Exit::Usage, message));
    }
    // Report a mistyped command before waiting for the lock.
    let mut command = exec::find(&args.command)?;

    let broker = connection.broker()?;
    let mut supervisor = Supervisor::start()?;

    let options = AcquireOptions {
        wait: args.request.wait,
        lease: args.request.lease,
        min_remaining: Some(args.request.min_remaining.unwrap_or_default().max(grace.min_lease())),
    };
    let result = match grant::wait_for_all(&broker, &args.keys, options, supervisor.signals()).await {
        Ok(held) => {
            held.export(&args.keys, &mut command);
            let renewal = args.keep.map(|up_to| held.keep(up_to)).transpose();
            let kept = renewal.as_ref().ok().cloned().flatten();
            let outcome = match renewal {
                Ok(renewal) => supervisor.run(command, &held, renewal, grace).await,
                Err(error) => Err(error.into()),
            };
            finish(outcome, held, kept).await
        }
        Err(failure) => Err(failure),
    };
    let mut signals = supervisor.dismiss();
    grant::close(&broker, &mut signals).await;
    result
}

/// Releases the lock. The command's exit code is returned even if the release fails, because its
/// work is done.
async fn finish(
    outcome: Result<CommandOutcome, Failure>,
    held: HeldLocks,
    kept: Option<Kept>,
) -> Result<i32, Failure> {
    let (names, single) = (held.names(), held.single());
    // Read the reason before the release replaces it.
    let loss_reason = kept.map(|kept| kept.expected_loss_reason());
    let released = if matches!(outcome, Ok(CommandOutcome::Alive)) {
        // A process may still be running, so the lock must stay held until its lease expires.
        held.detach();
        Ok(())
    } else {
        held.release().await.map_err(Failure::from)
    };
    let failure = match outcome {
        Ok(CommandOutcome::Exited(code)) => {
            if let Err(failure) = released {
                output::note(failure.message());
            }
            return Ok(code);
        }
        Ok(CommandOutcome::Lost) => {
            let advice = match loss_reason {
                Some(LossReason::TimeLimit) => "the --keep limit was reached".to_owned(),
                Some(reason) => reason.to_string(),
                None => "increase --lease, or auto-renew with --keep DURATION".to_owned(),
            };
            let what = format!("command terminated: the lease of {names} was about to expire");
            Failure::new(Exit::Lost, format!("{what}; {advice}"))
        }
        Ok(CommandOutcome::Alive) => {
            let what = "cannot kill the command; it may still be running";
            Failure::new(Exit::Lost, format!("{what}; {names} stays locked until the lease expires"))
        }
        Err(failure) => failure,
    };
    Err(match single {
        Some((key, token)) => failure.with_lock(&key, token),
        None => failure,
    })
}
