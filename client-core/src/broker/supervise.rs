//! The reconnect loop of one connection.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};

use super::backoff::{Backoff, MIN_BACKOFF};
use super::balancer::{Search, is_settled};
use super::dial::Dialler;
use super::directory::Phase;
use super::driver::{Driver, Socket};
use super::linger::linger;
use super::loan::Loan;
use super::shared::Shared;
use crate::connection::{Command, Dialled, SessionHandle, Stream};
use crate::types::connection_error::{At, ConnectionError, chain};
use crate::types::log_topic::ROUTINE;

/// A session must last this long to reset the backoff.
const HEALTHY_AFTER: Duration = Duration::from_secs(1);

/// Timeout for the graceful close of a finished stream.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_millis(100);

/// How long a former leader has to send its remaining responses before the search for the leader closes its
/// session.
const RETIRE_TIMEOUT: Duration = Duration::from_millis(500);

/// What follows a session.
enum Next {
    /// An attempt after the backoff delay.
    Backoff,
    /// An immediate attempt, because the delay elapsed while the session was open.
    Redial,
    /// A session on this connection.
    Replacement(Box<Dialled>),
}

/// Keeps a session to one address open until the client stops or the address is forgotten.
pub(super) async fn supervise(dialler: Dialler) {
    // The application's log subscriber runs in this task too.
    while AssertUnwindSafe(reconnect(&dialler)).catch_unwind().await.is_err() {
        tokio::time::sleep(HEALTHY_AFTER).await;
        tracing::error!(address = %dialler.address.text, "connection task panicked; restarting it");
    }
}

async fn reconnect(dialler: &Dialler) {
    let Dialler { ref shared, connection, ref address, .. } = *dialler;
    let random = shared.config.environment.random;
    let mut backoff = Backoff::new(random);
    let mut failures = 0_u32;
    let mut next = Next::Backoff;
    let search = &mut Search::default();
    // Behind a load balancer or NAT, it is normal that an advertised address is unreachable.
    let is_hinted = shared.directory.is_hinted(connection);
    let mut warns = !is_hinted;
    let is_urgent = || !(is_hinted && shared.directory.route().leads) && shared.needs_prompt_reconnect();
    loop {
        let attempt = async {
            match std::mem::replace(&mut next, Next::Backoff) {
                Next::Replacement(dialled) => Ok(*dialled),
                // The builder has just read the credential files.
                Next::Backoff if failures == 0 && !is_hinted => dialler.first_dial().await,
                Next::Backoff | Next::Redial => dialler.redial().await,
            }
        };
        let attempt = tokio::select! {
            biased;
            () = shared.reached(Phase::Stopping) => return,
            attempt = attempt => attempt,
        };
        let started = Instant::now();
        let ended = match attempt {
            Err(what) => Err(what),
            Ok(Dialled { stream, server_info, first }) => {
                let (handle, queue) = SessionHandle::new(connection, Arc::clone(&address.text), server_info);
                match stream {
                    Stream::Plain(socket) => serve(socket, &first, handle, queue, dialler, search).await,
                    Stream::Tls(socket) => serve(*socket, &first, handle, queue, dialler, search).await,
                    Stream::Simulated(socket) => serve(socket, &first, handle, queue, dialler, search).await,
                }
            }
        };
        match ended {
            Ok(None) => return,
            Ok(Some(_)) if shared.directory.forget(connection) => return,
            Ok(Some((why, then))) => {
                next = then;
                if started.elapsed() >= HEALTHY_AFTER {
                    backoff = Backoff::new(random);
                    (failures, warns) = (0, true);
                }
                report(&why, failures, warns);
            }
            Err(what) => {
                let why = Arc::new(At { address: Arc::clone(&address.text), what });
                shared.directory.failed(connection, &why);
                report(&why, failures, warns);
            }
        }
        (failures, warns) = (failures.saturating_add(1), false);
        if !matches!(next, Next::Backoff) {
            continue;
        }
        tokio::select! {
            biased;
            () = shared.reached(Phase::Stopping) => return,
            () = backoff.next().wait_with(is_urgent) => {}
            () = named_leader(shared, connection) => {}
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

/// Runs one session after its handshake. Returns why it closed and what follows, or `None` if the client
/// has stopped.
async fn serve<S: Socket>(
    socket: S,
    first: &[u8],
    handle: Arc<SessionHandle>,
    queue: mpsc::UnboundedReceiver<Command>,
    dialler: &Dialler,
    search: &mut Search,
) -> Result<Option<(Arc<At<ConnectionError>>, Next)>, ConnectionError> {
    let opened = Driver::open(socket, first, Arc::clone(&handle), queue, Arc::clone(&dialler.shared))?;
    let Some(driver) = opened else { return Ok(None) };
    tracing::debug!(address = %handle.address, greeting = ?handle.server_info, "session open");
    let (silence, loan) = (driver.watch_silence(), Loan::new(driver));
    let replacement = dialler.replacement(silence, || loan.lock().driver.is_irreplaceable());
    // Polled only when their own wakers fire, not for every request.
    let mut replacement = FuturesUnordered::from_iter([replacement]);
    let is_idle = || loan.lock().driver.is_idle();
    let mut closed = std::pin::pin!(loan.run(&dialler.shared));
    let (why, next) = loop {
        let mut attempt = FuturesUnordered::from_iter([search.next_attempt(&dialler.shared, &handle)]);
        tokio::select! {
            biased;
            why = &mut closed => break (why, Next::Backoff),
            Some(Some(next)) = replacement.next() => {
                break (loan.finish(ConnectionError::Replaced), Next::Replacement(next.into()));
            }
            _ = attempt.next() => {}
        }
        if !is_idle()
            && let Ok(why) = timeout(RETIRE_TIMEOUT, &mut closed).await
        {
            break (why, Next::Redial);
        }
        // This server may have been elected in the meantime.
        if !is_settled(&dialler.shared.directory.route(), &handle) {
            let what = if is_idle() { ConnectionError::Retired } else { ConnectionError::LeaderChanged };
            break (loan.finish(what), Next::Redial);
        }
    };
    if handle.lingers_after(&why.what) {
        linger(&dialler.shared, loan.share());
    } else if !matches!(next, Next::Replacement(_)) {
        // All requests are complete, so a graceful close is best effort.
        let _ = timeout(SHUTDOWN_TIMEOUT, loan.shut_down()).await;
    }
    Ok(if matches!(why.what, ConnectionError::Stopped) { None } else { Some((why, next)) })
}

/// Logs only the first of consecutive failures as a warning.
fn report(why: &At<ConnectionError>, failures: u32, warns: bool) {
    let reason = chain(&why.what);
    if matches!(why.what, ConnectionError::Retired) {
        tracing::debug!(address = %why.address, reason, "session closed");
    } else if warns {
        tracing::warn!(
            name: ROUTINE,
            address = %why.address,
            reason,
            "connection failed; reconnecting in the background"
        );
    } else {
        tracing::debug!(address = %why.address, reason, failures, "reconnect failed");
    }
}
