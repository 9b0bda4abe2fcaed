//! Reads the leader's engine without delaying lock requests.

use std::sync::Arc;
use std::time::Duration;

use ticketing_engine::{Engine, HeldKey, Nanos};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

use crate::admin::commit::barrier;
use crate::admin::state::Admin;
use crate::client::mailbox::{Inspect, Message};

/// Locks or waiters scanned per step. A step blocks the driver for about 0.1 ms.
pub(super) const STEP: u32 = 4096;

/// The pause between steps, in which the driver serves clients.
pub(super) const PAUSE: Duration = Duration::from_millis(1);

/// A running scan takes a fifth of the driver's time. If the driver granted locks during a scan,
/// the next scan waits this multiple of its duration, so that repeated requests cannot sustain that
/// load.
const COOLDOWN_FACTOR: u32 = 4;
const MAX_COOLDOWN: Duration = Duration::from_secs(2);

/// How long to wait for the driver.
const DRIVER_TIMEOUT: Duration = Duration::from_secs(5);

/// The reason why the locks cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReadError {
    /// This node is not the leader, or cannot commit.
    NotLeader,
    /// The driver or the commit did not respond in time.
    Timeout,
}

/// Reads the leader's engine linearizably.
pub(crate) async fn read_linearizable<T: Send + 'static>(
    admin: &Admin,
    visit: impl FnOnce(Nanos, &Engine) -> T + Send + 'static,
) -> Result<T, ReadError> {
    confirmed(admin, read_stale(admin, visit)).await
}

/// Returns the result of `read` once a barrier behind it has committed in the same epoch.
///
/// That proves that no other leader had committed anything before the read, and that everything it saw is
/// committed. A leadership check alone would not prove the latter: the engine runs ahead of the log.
pub(super) async fn confirmed<T>(
    admin: &Admin,
    read: impl Future<Output = Result<T, ReadError>>,
) -> Result<T, ReadError> {
    let epoch = admin.epoch();
    let seen = read.await?;
    if admin.cluster.is_none() {
        return Ok(seen);
    }
    let is_committed = barrier(admin).await;
    if admin.epoch() != epoch || (!is_committed && !admin.can_commit()) {
        return Err(ReadError::NotLeader);
    }
    if is_committed { Ok(seen) } else { Err(ReadError::Timeout) }
}

/// Reads the leader's engine between two batches. The result may be stale or uncommitted.
pub(crate) async fn read_stale<T: Send + 'static>(
    admin: &Admin,
    visit: impl FnOnce(Nanos, &Engine) -> T + Send + 'static,
) -> Result<T, ReadError> {
    if !admin.can_commit() {
        return Err(ReadError::NotLeader);
    }
    let (sender, receiver) = oneshot::channel();
    let inspect = Inspect(Box::new(move |now, engine| {
        // The caller may have disconnected.
        let _ = sender.send(engine.map(|engine| visit(now, engine)));
    }));
    let request = async {
        admin.shared.driver.send(Message::Inspect(inspect)).await.ok()?;
        receiver.await.ok()
    };
    match timeout(DRIVER_TIMEOUT, request).await {
        Ok(Some(seen)) => seen.ok_or(ReadError::NotLeader),
        Ok(None) | Err(_) => Err(ReadError::Timeout),
    }
}

/// Visits all held locks in small steps, so that lock requests are not delayed.
/// Each lock is read linearizably; the whole is not an atomic snapshot.
pub(crate) async fn scan_linearizable<T: Send + 'static>(
    admin: &Admin,
    seen: T,
    visit: fn(&mut T, Nanos, &HeldKey<'_>),
) -> Result<T, ReadError> {
    confirmed(admin, scan(admin, seen, visit)).await
}

/// Like [`scan_linearizable`], but the result may be stale or uncommitted.
pub(super) async fn scan<T: Send + 'static>(
    admin: &Admin,
    mut seen: T,
    visit: fn(&mut T, Nanos, &HeldKey<'_>),
) -> Result<T, ReadError> {
    // Concurrent scans run one at a time.
    let permit = Arc::clone(&admin.scan_permit).acquire_owned().await;
    let granted = || admin.published.read().engine.granted;
    let (start, before, mut has_paused) = (Instant::now(), granted(), false);
    let mut next = Some(0);
    while let Some(from) = next {
        if from > 0 {
            sleep(PAUSE).await;
            has_paused = true;
        }
        (seen, next) = read_stale(admin, move |now, engine| {
            let next = engine.held_keys(now, from, STEP, |held| visit(&mut seen, now, &held));
            (seen, next)
        })
        .await?;
    }
    if has_paused && granted() != before {
        let cooldown = sleep(MAX_COOLDOWN.min(start.elapsed() * COOLDOWN_FACTOR));
        tokio::spawn(async move {
            cooldown.await;
            drop(permit);
        });
    }
    Ok(seen)
}
