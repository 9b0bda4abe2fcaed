//! Release by key and token, retried until an absolute deadline.
//!
//! The token makes a release safe to send twice. If the future of an explicit release is dropped, the release
//! continues as a background release (a compensation).

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt as _};
use ticketing_protocol::RejectCode;
use tokio::sync::mpsc;

use crate::broker::{Phase, Shared};
use crate::connection::Response;
use crate::lock::orphan::resolve;
use crate::operation::error::{Cause, TicketError};
use crate::operation::retry::Retry;
use crate::session::Kind;
use crate::state::acquisition::{Acquisition, BackgroundEnd, Lock};
use crate::state::quota::{Background, Compensation, Permit, RELEASE_TIMEOUT, Release};

/// Maximum number of background releases in flight.
const MAX_BACKGROUND_RELEASES: usize = 512;

/// One release, including its retries.
pub(crate) struct ReleaseJob {
    token: u64,
    deferred_to: Option<u64>,
    end: Option<BackgroundEnd>,
    retry: Retry,
}

impl ReleaseJob {
    pub(super) fn new(shared: &Arc<Shared>, release: Release) -> Self {
        let Release { lock: Lock { key, token }, deferred_to, end, permit, until } = release;
        let kind = match deferred_to {
            None => Kind::Release { token },
            Some(release_at) => Kind::DeferRelease { token, release_at },
        };
        Self { token, deferred_to, end, retry: Retry::new(shared, key, kind, permit, until) }
    }

    /// The rest of the minimum hold.
    fn delay(&self) -> Duration {
        self.deferred_to.map_or(Duration::ZERO, |time| self.retry.shared.left(time))
    }
}

impl Future for ReleaseJob {
    type Output = Result<(), TicketError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let cause = match ready!(Pin::new(&mut self.retry).poll(cx)) {
            Ok(Response::Released) => return Poll::Ready(Ok(())),
            Ok(Response::ReleaseDeferred(delay_ms)) => {
                // The tolerance covers the rounding and the clock drift after a retry.
                if self.delay().saturating_sub(Duration::from_millis(delay_ms)) > Duration::from_secs(1) {
                    let (key, release_in_secs) = (&*self.retry.key, delay_ms / 1000);
                    tracing::warn!(
                        key,
                        release_in_secs,
                        "minimum hold exceeds the server's --max-hold, and was capped"
                    );
                }
                return Poll::Ready(Ok(()));
            }
            Ok(Response::Rejected(RejectCode::UPGRADE_UNFINISHED)) => Cause::UpgradeUnfinished,
            // An earlier attempt whose response was lost may have released the lock.
            Ok(Response::NotHeld) if self.retry.has_lost_a_response() && self.delay().is_zero() => {
                Cause::ReleasedOrExpired
            }
            Ok(Response::NotHeld) => Cause::NotHeld,
            Ok(Response::Rejected(RejectCode::FORBIDDEN)) => Cause::Forbidden,
            // No other response is valid for a release.
            Ok(_) => self.retry.unconfirmed(None, true),
            Err(cause) => cause,
        };
        Poll::Ready(Err(cause.for_token(&self.retry.key, self.token)))
    }
}

/// A release that a caller awaits. If dropped before completion, it continues in the background.
pub(crate) struct ExplicitRelease<'a> {
    job: Option<ReleaseJob>,
    /// The locks that receive the outcome if the release continues in the background.
    pub(super) acquisition: Option<&'a Arc<Acquisition>>,
}

impl ExplicitRelease<'_> {
    pub(crate) fn new(shared: &Arc<Shared>, permit: Permit, lock: Lock, now: u64) -> Self {
        let until = now.saturating_add(RELEASE_TIMEOUT);
        let release = Release { lock, deferred_to: None, end: None, permit, until };
        Self { job: Some(ReleaseJob::new(shared, release)), acquisition: None }
    }
}

impl Future for ExplicitRelease<'_> {
    type Output = Result<(), TicketError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let Some(job) = &mut self.job else { return Poll::Pending };
        let outcome = ready!(Pin::new(job).poll(cx));
        self.job = None;
        Poll::Ready(outcome)
    }
}

impl Drop for ExplicitRelease<'_> {
    fn drop(&mut self) {
        if let Some(mut job) = self.job.take() {
            job.end = self.acquisition.map(BackgroundEnd::new);
            job.retry.move_to_another_task();
            let quotas = Arc::clone(&job.retry.shared.quotas);
            let lock = Lock { key: Arc::clone(&job.retry.key), token: job.token };
            quotas.compensate(Compensation::InFlight(lock, Box::pin(in_background(job))));
        }
    }
}

/// The task that runs background releases.
pub(crate) async fn compensate(shared: Arc<Shared>, mut queue: mpsc::UnboundedReceiver<Compensation>) {
    let mut in_flight = FuturesUnordered::<Background>::new();
    let mut stopped = std::pin::pin!(shared.reached(Phase::Stopping));
    loop {
        tokio::select! {
            // A random branch order would make simulated runs irreproducible.
            biased;
            () = &mut stopped => return,
            Some(()) = in_flight.next() => {}
            Some(compensation) = queue.recv(), if in_flight.len() < MAX_BACKGROUND_RELEASES => {
                let job: Background = match compensation {
                    Compensation::New(release) => Box::pin(in_background(ReleaseJob::new(&shared, release))),
                    Compensation::InFlight(_, job) => job,
                    Compensation::Orphan(orphan) => Box::pin(resolve(Arc::clone(&shared), orphan)),
                };
                // Jobs wait on one channel, which wakes them in random order. The wrapper can order them.
                in_flight.push((shared.config.environment.task)(job));
            }
        }
    }
}

async fn in_background(mut job: ReleaseJob) {
    if let Err(error) = (&mut job).await {
        job.end.filter(|_| error.is_not_held()).inspect(|end| end.reveal_loss(job.token));
        log_failed_release(&error);
    }
}

/// Logs the failure of a release whose result no caller receives.
pub(super) fn log_failed_release(error: &TicketError) {
    if error.is_not_held() {
        tracing::debug!(%error, "background release found the lock no longer held");
    } else {
        tracing::warn!(%error, "background release is unconfirmed; at worst, the lock stays held until its lease expires");
    }
}
