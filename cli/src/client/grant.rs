//! Waits for a grant. A terminal shows the queue position.

use std::convert::Infallible;
use std::future;
use std::io::{self, IsTerminal as _};
use std::time::Duration;

use indicatif::{ProgressBar, ProgressFinish};
use ticketing::{Acquire, AcquireOptions, Ticket, TicketBroker, TicketError};

use crate::client::held_locks::{HeldLocks, format_keys};
use crate::client::wait::Wait;
use crate::output;
use crate::output::failure::{Failure, causes};

/// Shorter waits show no progress.
const SHOW_AFTER: Duration = Duration::from_millis(500);
const SHOW_EVERY: Duration = Duration::from_secs(1);

/// A wait above `LONG_WAIT` warns if no server is usable for this long. A shorter one fails soon enough.
const CONNECT_WARNING_DELAY: Duration = Duration::from_secs(5);
const LONG_WAIT: Duration = Duration::from_secs(255);

/// Minimum time to wait for a new leader, even with `--wait 0`. Most failovers are faster.
const MIN_FAILOVER_WAIT: Duration = Duration::from_secs(1);

/// Initial backoff after a server rejects the request. Doubles on each retry.
const INITIAL_BACKOFF: Duration = Duration::from_millis(50);
const MAX_BACKOFF: Duration = Duration::from_secs(1);

/// Acquires the lock, as one of up to `limit` holders. Anything but a confirmed grant is an error.
pub(crate) async fn wait_for(
    broker: &TicketBroker,
    key: &str,
    options: AcquireOptions,
    limit: u16,
    wait: &Wait,
) -> Result<Ticket, Failure> {
    let attempt = async || {
        let options = AcquireOptions { wait: wait.left(), ..options };
        let mut request = broker.acquire_with(key, options).limit(limit).resolve();
        if let Some(deadline) = wait.deadline() {
            request = request.deadline(deadline);
        }
        acquire(request, key).await
    };
    queue(broker, wait, attempt).await
}

/// Like [`wait_for`], for one or more locks. A repeated key is acquired once, and `limit` applies only to a
/// single lock.
pub(crate) async fn wait_for_all(
    broker: &TicketBroker,
    keys: &[String],
    options: AcquireOptions,
    limit: u16,
    wait: &Wait,
) -> Result<HeldLocks, Failure> {
    if let [first, rest @ ..] = keys
        && rest.iter().all(|key| key == first)
    {
        return wait_for(broker, first, options, limit, wait).await.map(HeldLocks::One);
    }
    let names = format_keys(keys);
    let attempt = async || {
        let options = AcquireOptions { wait: wait.left(), ..options };
        let mut request = broker.acquire_all_with(keys, options).resolve();
        if let Some(deadline) = wait.deadline() {
            request = request.deadline(deadline);
        }
        with_progress(request, async || format!("waiting for {names}")).await.map(HeldLocks::Several)
    };
    queue(broker, wait, attempt).await
}

async fn queue<T>(
    broker: &TicketBroker,
    wait: &Wait,
    attempt: impl AsyncFn() -> Result<T, TicketError>,
) -> Result<T, Failure> {
    let request = retry_while_busy(wait, MIN_FAILOVER_WAIT, attempt);
    if wait.total > LONG_WAIT { with_outage_warnings(broker, request).await } else { request.await }
}

/// Warns once for each outage during `request`. A mistyped address would otherwise look like a long queue.
pub(crate) async fn with_outage_warnings<T>(broker: &TicketBroker, request: impl Future<Output = T>) -> T {
    tokio::select! {
        biased;
        result = request => result,
        never = warn_of_outages(broker) => match never {},
    }
}

async fn warn_of_outages(broker: &TicketBroker) -> Infallible {
    let mut has_warned = false;
    loop {
        let ready = broker.wait_ready(CONNECT_WARNING_DELAY).await;
        match &ready {
            Err(error) if !has_warned => {
                let cause = causes(error);
                output::note(&format!("warning: no server is available{cause}; still trying"));
            }
            Ok(()) if has_warned => output::note("connected to a server; still waiting"),
            Ok(()) | Err(_) => {}
        }
        has_warned = ready.is_err();
        tokio::time::sleep(SHOW_EVERY).await;
    }
}

/// The client never retries a request that a server rejects as busy, for example during its shutdown. The
/// user asked for the full wait, so this queues again for the remaining time.
pub(crate) async fn retry_while_busy<T>(
    wait: &Wait,
    min_wait: Duration,
    attempt: impl AsyncFn() -> Result<T, TicketError>,
) -> Result<T, Failure> {
    let has_time_for = |pause| {
        wait.elapsed() + pause < wait.total.max(min_wait) && wait.deadline().is_none_or(|left| pause < left)
    };
    let mut backoff = INITIAL_BACKOFF;
    loop {
        match attempt().await {
            Err(error) if error.is_busy() && has_time_for(backoff) => {}
            Err(error) if error.is_timeout() && wait.is_past_deadline() => {
                return Err(Failure::with_advice(&error, "increase --deadline or retry later"));
            }
            result => return Ok(result?),
        }
        tokio::time::sleep(backoff).await;
        backoff = (backoff * 2).min(MAX_BACKOFF);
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
