//! Waits for a grant. A terminal shows the queue position.

use std::convert::Infallible;
use std::future;
use std::time::{Duration, Instant};

use ticketing::bridge::Locks;
use ticketing::{Acquire, AcquireOptions, ErrorKind, Ticket, TicketBroker, TicketError};

use crate::client::held_locks::format_keys;
use crate::client::progress::with_progress;
use crate::client::wait::Wait;
use crate::output;
use crate::output::exit::Exit;
use crate::output::failure::{Failure, causes};
use crate::output::grant_format::quoted;

/// A wait above `LONG_WAIT` warns if no server is usable for this long. A shorter one fails soon enough.
const CONNECT_WARNING_DELAY: Duration = Duration::from_secs(5);
const LONG_WAIT: Duration = Duration::from_secs(10);
const OUTAGE_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Minimum time to wait for a new leader, even with `--wait 0`. Most failovers are faster.
const MIN_FAILOVER_WAIT: Duration = Duration::from_secs(1);

/// How long after the wait an attempt is abandoned. The client allows 5 s for a response, and would resolve its
/// absence for another 5 s, but a leader that can respond needs far less.
const MAX_OVERRUN: Duration = Duration::from_secs(6);

/// Several locks are acquired one after another, so each further key extends that time.
const OVERRUN_PER_KEY: Duration = Duration::from_millis(250);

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
    let attempt = async |deadline| {
        let options = AcquireOptions { wait: wait.left(), ..options };
        let request = broker.acquire_with(key, options).limit(limit);
        let request = if wait.is_hold { request.for_hold(wait.keep) } else { request };
        acquire(broker, request.resolve().deadline(deadline), key).await
    };
    queue(broker, wait, &[key.to_owned()], attempt).await
}

/// Like [`wait_for`], for the locks of a hold. A repeated key is acquired once, and `limit` applies only to a
/// single lock.
pub(crate) async fn wait_for_all(
    broker: &TicketBroker,
    keys: &[String],
    options: AcquireOptions,
    limit: u16,
    wait: &Wait,
) -> Result<Locks, Failure> {
    if let [first, rest @ ..] = keys
        && rest.iter().all(|key| key == first)
    {
        return wait_for(broker, first, options, limit, wait).await.map(Locks::from);
    }
    let names = format_keys(keys);
    let attempt = async |deadline| {
        let options = AcquireOptions { wait: wait.left(), ..options };
        let request = broker.acquire_all_with(keys, options).for_hold(wait.keep).resolve().deadline(deadline);
        with_progress(broker, request, async || format!("waiting for {names}")).await.map(Locks::from)
    };
    queue(broker, wait, keys, attempt).await
}

async fn queue<T>(
    broker: &TicketBroker,
    wait: &Wait,
    keys: &[String],
    attempt: impl AsyncFn(Duration) -> Result<T, TicketError>,
) -> Result<T, Failure> {
    let request = retry_while_busy(broker, wait, MIN_FAILOVER_WAIT, keys, attempt);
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
        tokio::time::sleep(OUTAGE_POLL_INTERVAL).await;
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
    }
}

/// The client never retries a request that a server rejects as busy, for example during its shutdown. The
/// user asked for the full wait, so this queues again for the remaining time. `attempt` receives its deadline.
pub(crate) async fn retry_while_busy<T>(
    broker: &TicketBroker,
    wait: &Wait,
    min_wait: Duration,
    keys: &[String],
    attempt: impl AsyncFn(Duration) -> Result<T, TicketError>,
) -> Result<T, Failure> {
    let has_time_for = |pause| {
        wait.elapsed() + pause < wait.total.max(min_wait) && wait.deadline().is_none_or(|left| pause < left)
    };
    let mut backoff = INITIAL_BACKOFF;
    loop {
        let (started, limit) = (Instant::now(), attempt_limit(wait.left().max(min_wait), keys));
        let is_unsent = wait.is_past_deadline();
        let mut was_connected = false;
        let watch_connection = async {
            if let Some(left) = wait.deadline() {
                was_connected = broker.wait_ready(left).await.is_ok();
            }
            future::pending::<Infallible>().await
        };
        let result = tokio::select! {
            biased;
            never = watch_connection => match never {},
            result = attempt(wait.deadline().map_or(limit, |left| left.min(limit))) => result,
        };
        // A server that stops responding during a wait is a timeout. For `hold`, or without a wait, that would mean "held".
        let is_outage_a_timeout = was_connected && !wait.total.is_zero() && !wait.is_hold;
        let is_timeout = |error: &TicketError| {
            error.is_timeout() || error.kind() == ErrorKind::NotConnected && is_outage_a_timeout
        };
        match result {
            Err(error) if error.is_busy() && has_time_for(backoff) => {}
            Err(error) if is_unsent && error.is_transient() => {
                let failure = Failure::with_advice(&error, "increase --deadline, or omit it");
                return Err(if wait.total.is_zero() { failure } else { failure.with_exit(Exit::Timeout) });
            }
            Err(error) if is_timeout(&error) && wait.is_past_deadline() => {
                return Err(timed_out(&error, "increase --deadline or retry later"));
            }
            Err(error)
                if matches!(error.kind(), ErrorKind::Timeout | ErrorKind::NotConnected)
                    && started.elapsed() >= limit =>
            {
                return Err(Failure::unanswered(&error, &format_keys(keys)));
            }
            // A single attempt is deliberate: with a longer wait, a cron job would run on every host in turn.
            Err(error) if error.is_timeout() && wait.total.is_zero() => {
                return Err(timed_out(&error, "--wait 0 does not queue for a held lock"));
            }
            Err(error) if error.is_timeout() => return Err(timed_out(&error, Exit::Timeout.advice())),
            result => return Ok(result?),
        }
        tokio::time::sleep(backoff).await;
        backoff = (backoff * 2).min(MAX_BACKOFF);
    }
}

/// A timeout, with the command that shows the lock unless the server has stopped responding.
fn timed_out(error: &TicketError, advice: &str) -> Failure {
    let show = error.key().filter(|_| error.is_timeout()).map(|key| {
        let separator = if key.starts_with('-') { "-- " } else { "" };
        format!("{advice}; for details, run: ticketing show --admin ADDR {separator}{}", quoted(key))
    });
    Failure::with_advice(error, show.as_deref().unwrap_or(advice)).with_exit(Exit::Timeout)
}

/// The longest time for an attempt with this wait, which the server rounds up to a second.
fn attempt_limit(wait: Duration, keys: &[String]) -> Duration {
    let wait = Duration::from_secs(wait.as_secs().saturating_add((wait.subsec_nanos() > 0).into()));
    keys.iter()
        .skip(1)
        .fold(wait, |limit, _| limit.saturating_add(OVERRUN_PER_KEY))
        .saturating_add(MAX_OVERRUN)
}

/// Makes one acquire attempt and shows its queue position on a terminal.
async fn acquire(broker: &TicketBroker, acquire: Acquire, key: &str) -> Result<Ticket, TicketError> {
    let placement = acquire.placement();
    let place = async || match placement.place().await {
        Ok(place) if place.place > 0 => {
            format!("waiting for {key:?}: {} of {} in the queue", place.place, place.waiters)
        }
        // Not queued yet, or the server does not report positions.
        Ok(_) | Err(_) => format!("waiting for {key:?}"),
    };
    with_progress(broker, acquire, place).await
}
