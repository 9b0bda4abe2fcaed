//! Keeps one connection up, for ever.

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

const FIRST_PAUSE: Duration = Duration::from_millis(100);
const LAST_PAUSE: Duration = Duration::from_millis(3200);

/// Not longer as long as somebody waits for an answer: a place in a queue outlives its connection for
/// three seconds only.
const WAITED_FOR: Duration = Duration::from_millis(400);

/// A session that ends sooner does not prove the server healthy.
const HEALTHY: Duration = Duration::from_secs(1);

/// An attempt that takes longer needs an explanation.
const QUICK: Duration = Duration::from_millis(500);

/// For the polite end of a stream, when everything that matters is over.
const GOODBYE: Duration = Duration::from_millis(100);

/// The pauses between attempts.
#[derive(Debug)]
struct Backoff {
    pause: Duration,
    random: fn() -> u64,
}

impl Backoff {
    const fn new(random: fn() -> u64) -> Self {
        Self { pause: FIRST_PAUSE, random }
    }

    /// Doubles each time.
    fn next(&mut self) -> Pause {
        let usual = self.pause;
        self.pause = (usual * 2).min(LAST_PAUSE);
        Pause { usual: self.by_chance(usual), if_waited_for: self.by_chance(usual.min(WAITED_FOR)) }
    }

    /// Up to a quarter longer, so that the clients of a server that comes back do not all arrive at
    /// once; never shorter.
    fn by_chance(&self, pause: Duration) -> Duration {
        const PARTS: u32 = 1024;
        let part = u32::try_from((self.random)() % u64::from(PARTS)).unwrap_or(0);
        pause + pause / 4 * part / PARTS
    }
}

/// How long to wait before the next attempt.
#[derive(Clone, Copy, Debug)]
struct Pause {
    usual: Duration,
    /// As long as somebody waits for an answer.
    if_waited_for: Duration,
}

impl Pause {
    async fn pass(self, shared: &Shared) {
        let began = Instant::now();
        loop {
            let is_waited_for = shared.quotas.pending(QuotaClass::Acquire) > 0;
            let pause = if is_waited_for { self.if_waited_for } else { self.usual };
            let left = pause.saturating_sub(began.elapsed());
            if left.is_zero() {
                return;
            }
            // Somebody may begin to wait meanwhile.
            tokio::time::sleep(left.min(WAITED_FOR)).await;
        }
    }
}

/// Opens sessions to one address, one after the other, until the broker stops or the
/// address is forgotten. Its server must belong to the domain, if there is one.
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
        let began = Instant::now();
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
                if began.elapsed() >= HEALTHY {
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
            () = backoff.next().pass(&shared) => {}
            () = named_leader(&shared, connection) => {}
        }
        if shared.directory.forget(connection) {
            return;
        }
    }
}

/// Returns when the server is said to be the new leader, but not before the shortest pause:
/// whatever the others say, it is not dialled in a spin.
async fn named_leader(shared: &Shared, connection: usize) {
    let Some(redial) = shared.directory.redial(connection) else { return std::future::pending().await };
    let mut redial = std::pin::pin!(redial.notified());
    redial.as_mut().enable();
    tokio::time::sleep(FIRST_PAUSE).await;
    redial.await;
}

/// One attempt. Whoever gives up before it ends is told what it waits for.
async fn open(
    shared: &Shared,
    connection: usize,
    address: &Address,
    domain: Option<Domain>,
) -> Result<(Stream, ServerInfo, Vec<u8>), ConnectionError> {
    let (stage, reached) = watch::channel(Stage::Connection);
    let mut attempt = std::pin::pin!(connect(&shared.config, address, domain, &stage));
    if let Ok(outcome) = timeout(QUICK, &mut attempt).await {
        return outcome;
    }
    let what = ConnectionError::NotYet(*reached.borrow());
    shared.directory.slow(connection, &Arc::new(At { address: Arc::clone(&address.text), what }));
    attempt.await
}

/// One session, from the end of its handshake. `None`: the broker has stopped.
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
    // The polite end of the stream, when everything that matters is over.
    let _ = timeout(GOODBYE, driver.shut_down()).await;
    Ok(if matches!(why.what, ConnectionError::Stopped) { None } else { Some(why) })
}

/// The first failure of a row is worth a line; the rest would only repeat it.
fn report(why: &At<ConnectionError>, failures: u32) {
    let reason = chain(&why.what);
    if failures == 0 {
        tracing::warn!(address = %why.address, reason, "no session; trying again in the background");
    } else {
        tracing::debug!(address = %why.address, reason, failures, "still no session");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_the_last_one_and_are_never_short() {
        let mut backoff = Backoff::new(rand::random);
        for nominal in [100, 200, 400, 800, 1600, 3200, 3200, 3200] {
            let nominal = Duration::from_millis(nominal);
            let Pause { usual, if_waited_for } = backoff.next();
            assert!(usual >= nominal && usual <= nominal * 5 / 4, "{usual:?} for {nominal:?}");
            assert!(if_waited_for >= nominal.min(WAITED_FOR) && if_waited_for <= WAITED_FOR * 5 / 4);
        }
    }

    #[test]
    fn pauses_differ_between_clients() {
        let mut pauses = (0..20).map(|_| Backoff::new(rand::random).next().usual).collect::<Vec<_>>();
        pauses.dedup();
        assert!(pauses.len() > 10, "{pauses:?}");
    }
}
