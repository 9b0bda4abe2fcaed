//! The reconnect loop of one connection.

use std::sync::Arc;
use std::time::Duration;

use ticketing_protocol::handshake::Domain;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, timeout};

use super::directory::Phase;
use super::driver::{Driver, Socket};
use super::shared::Shared;
use crate::address::Address;
use crate::connection::{Command, ServerInfo, SessionHandle, Stream, connect};
use crate::connection_error::{At, ConnectionError, Stage, chain};
use crate::quota::QuotaClass;

const MIN_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_millis(3200);

/// The backoff limit while acquires are pending: a queue entry survives a disconnect for only 3 s.
const MAX_BACKOFF_WITH_WAITERS: Duration = Duration::from_millis(400);

/// A session must last this long to reset the backoff.
const HEALTHY_AFTER: Duration = Duration::from_secs(1);

/// An attempt that takes longer is reported as slow.
const SLOW_CONNECT: Duration = Duration::from_millis(500);

/// Timeout for the graceful close of a finished stream.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_millis(100);

/// Exponential backoff between connection attempts.
#[derive(Debug)]
struct Backoff {
    pause: Duration,
    random: fn() -> u64,
}

impl Backoff {
    const fn new(random: fn() -> u64) -> Self {
        Self { pause: MIN_BACKOFF, random }
    }

    /// Doubles each time.
    fn next(&mut self) -> Pause {
        let usual = self.pause;
        self.pause = (usual * 2).min(MAX_BACKOFF);
        Pause { usual: self.jitter(usual), with_waiters: self.jitter(usual.min(MAX_BACKOFF_WITH_WAITERS)) }
    }

    /// Adds up to 25% jitter, so that clients do not all reconnect at once when a server recovers.
    fn jitter(&self, pause: Duration) -> Duration {
        const PARTS: u32 = 1024;
        let part = u32::try_from((self.random)() % u64::from(PARTS)).unwrap_or(0);
        pause + pause / 4 * part / PARTS
    }
}

/// How long to wait before the next attempt.
#[derive(Clone, Copy, Debug)]
struct Pause {
    usual: Duration,
    /// Applies while acquires are pending.
    with_waiters: Duration,
}

impl Pause {
    async fn wait(self, shared: &Shared) {
        let started = Instant::now();
        loop {
            let has_waiters = shared.quotas.pending(QuotaClass::Acquire) > 0;
            let pause = if has_waiters { self.with_waiters } else { self.usual };
            let left = pause.saturating_sub(started.elapsed());
            if left.is_zero() {
                return;
            }
            // An acquire may start in the meantime.
            tokio::time::sleep(left.min(MAX_BACKOFF_WITH_WAITERS)).await;
        }
    }
}

/// Keeps a session to one address open until the client stops or the address is forgotten. If `domain`
/// is set, the server must belong to it.
pub(super) async fn supervise(
    shared: Arc<Shared>,
    connection: usize,
    address: Address,
    domain: Option<Domain>,
) {
    let random = shared.config.environment.random;
    let mut backoff = Backoff::new(random);
    let mut failures = 0_u32;
    loop {
        let attempt = tokio::select! {
            biased;
            () = shared.reached(Phase::Stopping) => return,
            attempt = open(&shared, connection, &address, domain) => attempt,
        };
        let started = Instant::now();
        let ended = match attempt {
            Err(what) => Err(what),
            Ok((stream, server_info, first)) => {
                let (handle, queue) = SessionHandle::new(connection, Arc::clone(&address.text), server_info);
                match stream {
                    Stream::Plain(socket) => serve(socket, &first, handle, queue, &shared).await,
                    Stream::Tls(socket) => serve(*socket, &first, handle, queue, &shared).await,
                    Stream::Simulated(socket) => serve(socket, &first, handle, queue, &shared).await,
                }
            }
        };
        match ended {
            Ok(None) => return,
            Ok(Some(_)) if shared.directory.forget(connection) => return,
            Ok(Some(why)) => {
                if started.elapsed() >= HEALTHY_AFTER {
                    backoff = Backoff::new(random);
                    failures = 0;
                }
                report(&why, failures);
            }
            Err(what) => {
                let why = Arc::new(At { address: Arc::clone(&address.text), what });
                shared.directory.failed(connection, &why);
                report(&why, failures);
            }
        }
        failures = failures.saturating_add(1);
        tokio::select! {
            biased;
            () = shared.reached(Phase::Stopping) => return,
            () = backoff.next().wait(&shared) => {}
            () = named_leader(&shared, connection) => {}
        }
        if shared.directory.forget(connection) {
            return;
        }
    }
}

/// Completes when the server is reported as the new leader, but not before the minimum backoff, so that
/// notices cannot cause a busy reconnect loop.
async fn named_leader(shared: &Shared, connection: usize) {
    let Some(redial) = shared.directory.redial(connection) else { return std::future::pending().await };
    let mut redial = std::pin::pin!(redial.notified());
    redial.as_mut().enable();
    tokio::time::sleep(MIN_BACKOFF).await;
    redial.await;
}

/// Makes one connection attempt. If it is slow, records its stage for callers that time out meanwhile.
async fn open(
    shared: &Shared,
    connection: usize,
    address: &Address,
    domain: Option<Domain>,
) -> Result<(Stream, ServerInfo, Vec<u8>), ConnectionError> {
    shared.config.reload().await;
    let (stage, reached) = watch::channel(Stage::Connection);
    let mut attempt = std::pin::pin!(connect(&shared.config, address, domain, &stage));
    if let Ok(outcome) = timeout(SLOW_CONNECT, &mut attempt).await {
        return outcome;
    }
    let what = ConnectionError::NotYet(*reached.borrow());
    shared.directory.slow(connection, &Arc::new(At { address: Arc::clone(&address.text), what }));
    attempt.await
}

/// Runs one session after its handshake. Returns `None` if the client has stopped.
async fn serve<S: Socket>(
    socket: S,
    first: &[u8],
    handle: Arc<SessionHandle>,
    queue: mpsc::UnboundedReceiver<Command>,
    shared: &Arc<Shared>,
) -> Result<Option<Arc<At<ConnectionError>>>, ConnectionError> {
    let opened = Driver::open(socket, first, Arc::clone(&handle), queue, Arc::clone(shared))?;
    let Some(mut driver) = opened else { return Ok(None) };
    tracing::debug!(address = %handle.address, greeting = ?handle.server_info, "session open");
    let why = (&mut driver).await;
    // All requests are complete, so a graceful close is best effort.
    let _ = timeout(SHUTDOWN_TIMEOUT, driver.shut_down()).await;
    Ok(if matches!(why.what, ConnectionError::Stopped) { None } else { Some(why) })
}

/// Logs only the first of consecutive failures as a warning.
fn report(why: &At<ConnectionError>, failures: u32) {
    let reason = chain(&why.what);
    if failures == 0 {
        tracing::warn!(address = %why.address, reason, "connection failed; reconnecting in the background");
    } else {
        tracing::debug!(address = %why.address, reason, failures, "reconnect failed");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backoff_doubles_up_to_the_limit_and_jitter_only_adds() {
        let mut backoff = Backoff::new(rand::random);
        for nominal in [100, 200, 400, 800, 1600, 3200, 3200, 3200] {
            let nominal = Duration::from_millis(nominal);
            let Pause { usual, with_waiters } = backoff.next();
            assert!(usual >= nominal && usual <= nominal * 5 / 4, "{usual:?} for {nominal:?}");
            assert!(
                with_waiters >= nominal.min(MAX_BACKOFF_WITH_WAITERS)
                    && with_waiters <= MAX_BACKOFF_WITH_WAITERS * 5 / 4
            );
        }
    }

    #[test]
    fn backoff_differs_between_clients() {
        let mut pauses = (0..20).map(|_| Backoff::new(rand::random).next().usual).collect::<Vec<_>>();
        pauses.dedup();
        assert!(pauses.len() > 10, "{pauses:?}");
    }
}
