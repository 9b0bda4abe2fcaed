//! Waits for a grant. A terminal shows the queue position.

use std::convert::Infallible;
use std::future;
use std::io::{self, IsTerminal as _};
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressFinish};
use ticketing::{Acquire, AcquireOptions, Ticket, TicketBroker, TicketError, Verdict};

use crate::exit::Exit;
use crate::failure::{Failure, chain};
use crate::held_locks::{HeldLocks, format_keys};
use crate::output;

/// Shorter waits show no progress.
const SHOW_AFTER: Duration = Duration::from_millis(500);
const SHOW_EVERY: Duration = Duration::from_secs(1);

/// A wait above `LONG_WAIT` warns if no server is usable after this long. A shorter one fails soon enough.
const CONNECT_WARNING_DELAY: Duration = Duration::from_secs(5);
const LONG_WAIT: Duration = Duration::from_secs(255);

/// Minimum time to wait for a new leader, even with `--wait 0`. Most failovers are faster.
const MIN_FAILOVER_WAIT: Duration = Duration::from_secs(1);

/// Extra time after the wait for resolving an indeterminate acquire.
const VERIFY_TIMEOUT: Duration = Duration::from_secs(5);

/// Initial backoff after a server rejects the request. Doubles on each retry.
pub(crate) const INITIAL_BACKOFF: Duration = Duration::from_millis(50);
pub(crate) const MAX_BACKOFF: Duration = Duration::from_secs(1);

/// Acquires the lock, as one of up to `limit` holders. Anything but a confirmed grant is an error.
pub(crate) async fn wait_for(
    broker: &TicketBroker,
    key: &str,
    options: AcquireOptions,
    limit: u16,
) -> Result<Ticket, Failure> {
    let attempt = async |options| acquire(broker.acquire_with(key, options).limit(limit), key).await;
    with_connect_warning(broker, options.wait, queue(attempt, options)).await
}

/// Like [`wait_for`], for one or more locks. A repeated key is acquired once, and `limit` applies only to a
/// single lock.
pub(crate) async fn wait_for_all(
    broker: &TicketBroker,
    keys: &[String],
    options: AcquireOptions,
    limit: u16,
) -> Result<HeldLocks, Failure> {
    if let [first, rest @ ..] = keys
        && rest.iter().all(|key| key == first)
    {
        return wait_for(broker, first, options, limit).await.map(HeldLocks::One);
    }
    let names = format_keys(keys);
    let attempt = async |options| {
        let acquire = broker.acquire_all_with(keys, options);
        with_progress(acquire, async || format!("waiting for {names}")).await.map(HeldLocks::Several)
    };
    with_connect_warning(broker, options.wait, queue(attempt, options)).await
}

/// Runs a request that waits up to `wait`. Without the warning, a mistyped address would look like a long queue.
pub(crate) async fn with_connect_warning<T>(
    broker: &TicketBroker,
    wait: Duration,
    request: impl Future<Output = T>,
) -> T {
    let warn = async {
        if let Err(error) = broker.wait_ready(CONNECT_WARNING_DELAY).await {
            output::note(&format!("warning: {}; still trying", chain(&error)));
        }
        future::pending::<Infallible>().await
    };
    tokio::select! {
        biased;
        result = request => result,
        never = warn, if wait > LONG_WAIT => match never {},
    }
}

/// Retries until the lock is granted or the wait times out.
///
/// A server shutdown or leader change can drop queue entries. The user asked for the full wait, so
/// this queues again for the remaining time.
async fn queue<T: From<Ticket>>(
    attempt: impl AsyncFn(AcquireOptions) -> Result<T, TicketError>,
    options: AcquireOptions,
) -> Result<T, Failure> {
    let deadline = Instant::now() + options.wait.max(MIN_FAILOVER_WAIT);
    let mut backoff = INITIAL_BACKOFF;
    let mut wait = options.wait;
    loop {
        let error = match attempt(AcquireOptions { wait, ..options }).await {
            Ok(held) => return Ok(held),
            Err(error) => error,
        };
        let failure = if error.is_indeterminate() {
            let message = "connection to the server lost while waiting; nothing was acquired";
            let message = format!("lock {:?}: {message}", error.key().unwrap_or_default());
            if let Some(ticket) = resolve_indeterminate(error, deadline + VERIFY_TIMEOUT).await? {
                return Ok(ticket.into());
            }
            Failure::new(Exit::Busy, message)
        } else if error.is_busy() {
            error.into()
        } else {
            return Err(error.into());
        };
        if Instant::now() + backoff >= deadline {
            return Err(failure);
        }
        tokio::time::sleep(backoff).await;
        backoff = (backoff * 2).min(MAX_BACKOFF);
        // `--wait 0` stays 0: never wait for another holder.
        wait = deadline.saturating_duration_since(Instant::now()).min(options.wait);
    }
}

/// Resolves an acquire whose response was lost. `None` means that it was not granted and never will be.
async fn resolve_indeterminate(error: TicketError, deadline: Instant) -> Result<Option<Ticket>, Failure> {
    match error.verify(deadline.saturating_duration_since(Instant::now())).await {
        Ok(Verdict::Held(ticket)) => Ok(Some(ticket)),
        Ok(Verdict::NotAcquired) => Ok(None),
        // The grant was so old that the client has already released it.
        Err(verify_error) if verify_error.is_insufficient_lease() => Ok(None),
        Err(verify_error) if verify_error.is_unsupported() => Err(error.into()),
        Err(verify_error) => Err(verify_error.into()),
    }
}

/// Makes one acquire attempt and shows its queue position on a terminal.
async fn acquire(acquire: Acquire, key: &str) -> Result<Ticket, TicketError> {
    let placement = acquire.placement();
    let place = async || match placement.place().await {
        Ok(place) if place.place > 0 => {
            format!("waiting for {key:?}: {} of {} in the queue", place.place, place.waiters)
        }
        // Not queued yet, or the server does not report positions.
        Ok(_) | Err(_) => format!("waiting for {key:?}"),
    };
    with_progress(acquire, place).await
}

/// Shows a progress message on a terminal while `wait` is pending.
pub(crate) async fn with_progress<T>(wait: impl Future<Output = T>, message: impl AsyncFn() -> String) -> T {
    tokio::select! {
        biased;
        result = wait => result,
        never = show(message) => match never {},
    }
}

async fn show(message: impl AsyncFn() -> String) -> Infallible {
    if !io::stderr().is_terminal() {
        return future::pending().await;
    }
    tokio::time::sleep(SHOW_AFTER).await;
    let line = ProgressBar::new_spinner().with_finish(ProgressFinish::AndClear);
    line.enable_steady_tick(Duration::from_millis(120));
    loop {
        line.set_message(message().await);
        tokio::time::sleep(SHOW_EVERY).await;
    }
}
