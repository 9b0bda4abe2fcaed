//! Release by key and token, retried until an absolute deadline.
//!
//! The token makes a release safe to send twice. If the future of an explicit release is dropped, the release
//! continues as a background release (a compensation).

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures_util::stream::{FuturesUnordered, StreamExt as _};
use ticketing_protocol::RejectCode;
use tokio::sync::mpsc;

use crate::broker::{Phase, Shared};
use crate::connection::Response;
use crate::lease::holder::Lease;
use crate::lock::orphan::resolve;
use crate::operation::error::{Cause, TicketError};
use crate::operation::retry::{NoResponse, Retry};
use crate::state::acquisition::Lock;
use crate::state::lifecycle::END_OF_WORK_SECS;
use crate::state::quota::{Background, Compensation, Permit, QuotaClass, Release};
use crate::system::clock::{MILLISECOND, SECOND};

/// How long a close waits to report the end of the work during a minimum hold.
const REPORT_TIMEOUT: u64 = 250 * MILLISECOND;

/// Maximum number of background releases in flight.
const MAX_BACKGROUND_RELEASES: usize = 512;

/// One release, including its retries.
pub(crate) struct ReleaseJob {
    token: u64,
    retry: Retry,
}

impl ReleaseJob {
    fn new(shared: &Arc<Shared>, release: Release) -> Self {
        let Release { lock, permit, until } = release;
        Self { token: lock.token, retry: Retry::release(shared, lock, permit, until) }
    }
}

impl Future for ReleaseJob {
    type Output = Result<(), TicketError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let cause = match ready!(Pin::new(&mut self.retry).poll(cx)) {
            Ok(Response::Released) => return Poll::Ready(Ok(())),
            // An earlier attempt whose response was lost may have released the lock.
            Ok(Response::NotHeld) if self.retry.has_lost_a_response() => Cause::ReleasedOrExpired,
            Ok(Response::NotHeld) => Cause::NotHeld,
            Ok(Response::Rejected(RejectCode::FORBIDDEN)) => Cause::Forbidden,
            // No other response is valid for a release, and every server supports releases.
            Ok(_) | Err(NoResponse::Unsupported) => Cause::ReleaseUnconfirmed { why: None, sent: true },
            Err(NoResponse::Closed) => Cause::Closed,
            Err(NoResponse::Refused(error)) => Cause::Refused(error),
            Err(NoResponse::Timeout { why, sent }) => Cause::ReleaseUnconfirmed { why, sent },
        };
        Poll::Ready(Err(cause.for_token(&self.retry.key, self.token)))
    }
}

/// A release that a caller awaits. If dropped before completion, it continues in the background.
pub(crate) struct ExplicitRelease(Option<ReleaseJob>);

impl ExplicitRelease {
    pub(crate) fn new(shared: &Arc<Shared>, permit: Permit, lock: Lock) -> Self {
        Self(Some(ReleaseJob::new(shared, Release::new(permit, lock))))
    }
}

impl Future for ExplicitRelease {
    type Output = Result<(), TicketError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let Some(job) = &mut self.0 else { return Poll::Pending };
        let outcome = ready!(Pin::new(job).poll(cx));
        self.0 = None;
        Poll::Ready(outcome)
    }
}

impl Drop for ExplicitRelease {
    fn drop(&mut self) {
        if let Some(mut job) = self.0.take() {
            job.retry.move_to_another_task();
            let quotas = Arc::clone(&job.retry.shared.quotas);
            let lock = Lock { key: Arc::clone(&job.retry.key), token: job.token };
            quotas.compensate(Compensation::InFlight(lock, Box::pin(in_background(job))));
        }
    }
}

/// Releases a lock in the background at the end of its minimum hold. Its lease covers that time, so if the
/// client closes first, the lease simply expires. For a `hold` whose lease is longer, a close waits instead, if its
/// drain timeout allows. Otherwise it briefly tries to report the end of the work, so that the server does not record
/// a crash.
pub(crate) fn release_at(lease: Lease, at: u64) {
    let is_hold = lease.holder.acquisition.rules.is_hold;
    let delays_close = is_hold && lease.expiry() > at.saturating_add(SECOND);
    let (shared, lock) = (Arc::clone(&lease.holder.shared), lease.lock.clone());
    let Some(permit) = shared.quotas.admit(QuotaClass::Deferred) else {
        let (key, token) = (&*lock.key, lock.token);
        return tracing::warn!(key, token, "too many minimum holds; lock stays held until its lease expires");
    };
    let client = Arc::clone(&shared);
    shared.spawn(async move {
        let is_closing = tokio::select! {
            biased;
            () = client.reached(Phase::Draining) => true,
            () = client.pause(client.left(at)) => false,
        };
        let waits = is_closing && delays_close && client.left(at) <= client.config.drain_timeout;
        if !is_closing || waits && pause_until(&client, at).await {
            client.quotas.release_in_background(lock);
        } else {
            // A `hold` has already reported its end. In the last second of the lease, the report would prolong it.
            if !is_hold && lease.expiry() > client.now().saturating_add(SECOND) {
                tokio::select! {
                    biased;
                    _ = lease.confirm(client.quotas.admit_unbounded(QuotaClass::Renewal), END_OF_WORK_SECS) => {}
                    _ = pause_until(&client, client.now().saturating_add(REPORT_TIMEOUT)) => {}
                }
            }
            tracing::info!(
                key = &*lock.key,
                token = lock.token,
                "client closed during a minimum hold; lock stays held until its lease expires"
            );
        }
        drop(permit);
    });
}

/// Returns `false` if the client stops sending first.
async fn pause_until(shared: &Shared, at: u64) -> bool {
    tokio::select! {
        biased;
        () = shared.reached(Phase::Stopping) => false,
        () = shared.pause(shared.left(at)) => true,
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

async fn in_background(job: ReleaseJob) {
    match job.await {
        Ok(()) => {}
        Err(error) if error.is_not_held() => {
            tracing::debug!(%error, "background release found the lock no longer held");
        }
        Err(error) => {
            tracing::warn!(%error, "background release is unconfirmed; at worst, the lock stays held until its lease expires");
        }
    }
}
