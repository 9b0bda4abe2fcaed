//! `ticketing lock`: a command runs while a lock is held.

use std::time::Duration;

use ticketing::AcquireOptions;

use crate::args::{Connection, Lock};
use crate::ending::Ending;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::grant;
use crate::held::Held;
use crate::output::{self, Format};
use crate::runtime::runtime;
use crate::system::exec;
use crate::system::supervise::{Grace, Supervisor};

/// The most that is taken from a lease by default to end a command in peace.
const MOST_GRACE: Duration = Duration::from_secs(5);

/// Runs it; the exit code.
pub(crate) fn run(args: &Lock, connection: &Connection, format: Format) -> i32 {
    let result = runtime().and_then(|runtime| runtime.block_on(lock(args, connection)));
    result.unwrap_or_else(|failure| {
        if args.request.reports(&failure) {
            failure.report_aside(format);
        }
        failure.code.into()
    })
}

async fn lock(args: &Lock, connection: &Connection) -> Result<i32, Failure> {
    let grace = Grace::new(args.grace.unwrap_or_else(|| (args.request.lease / 10).min(MOST_GRACE)));
    if args.grace.is_some() && grace.least_lease() >= args.request.lease {
        return Err(Failure::new(Exit::Usage, "--grace leaves nothing of the --lease for the command"));
    }
    if args.keep.is_some_and(|keep| keep <= args.request.lease) {
        return Err(Failure::new(Exit::Usage, "--keep is for longer than the --lease, which ends anyway"));
    }
    // A renewal is asked for when two thirds of the lease are left, and needs some time.
    if args.keep.is_some() && args.grace.is_some_and(|grace| grace > args.request.lease / 2) {
        let told = "with --keep, --grace may be half of the --lease at most: a longer one ends the command \
                    before the lease is renewed";
        return Err(Failure::new(Exit::Usage, told));
    }
    // A typing error should show before the wait and not after it.
    let mut command = exec::find(&args.command)?;

    let broker = connection.broker()?;
    let mut supervisor = Supervisor::start()?;

    let options = AcquireOptions {
        wait: args.request.wait,
        lease: args.request.lease,
        min_remaining: Some(args.request.min_remaining.unwrap_or_default().max(grace.least_lease())),
    };
    let result = match grant::wait_for_all(&broker, &args.keys, options, supervisor.signals()).await {
        Ok(held) => {
            held.export(&args.keys, &mut command);
            let ending = match args.keep.map(|up_to| held.keep(up_to)).transpose() {
                Ok(kept) => supervisor.run(command, &held, kept, grace).await,
                Err(refused) => Err(refused.into()),
            };
            conclude(ending, held, args.keep.is_some()).await
        }
        Err(failure) => Err(failure),
    };
    let mut signals = supervisor.dismiss();
    grant::close(&broker, &mut signals).await;
    result
}

/// Releases. What the command said stands, whatever becomes of the release: its work is done.
async fn conclude(ending: Result<Ending, Failure>, held: Held, is_kept: bool) -> Result<i32, Failure> {
    let (names, single) = (held.names(), held.single());
    let released = if matches!(ending, Ok(Ending::Alive)) {
        // It may still be at work, so only its lease may give the lock to another.
        held.detach();
        Ok(())
    } else {
        held.release().await.map_err(Failure::from)
    };
    let failure = match ending {
        Ok(Ending::Exited(code)) => {
            if let Err(failure) = released {
                output::note(failure.message());
            }
            return Ok(code);
        }
        Ok(Ending::Lost) => {
            let advice = if is_kept {
                "it was not renewed in time, an operator has released it, or the time of --keep or the server's --max-hold was over"
            } else {
                "ask for a longer --lease, or have it renewed with --keep DURATION"
            };
            let what = format!("the lease of {names} was about to end before the command, which was ended");
            Failure::new(Exit::Lost, format!("{what}; {advice}"))
        }
        Ok(Ending::Alive) => {
            let what = "the command could not be ended, and may go on";
            Failure::new(Exit::Lost, format!("{what}; {names} stays locked until the lease ends"))
        }
        Err(failure) => failure,
    };
    Err(match single {
        Some((key, token)) => failure.about(&key, token),
        None => failure,
    })
}
