//! Giving locks back: by exact key and token, tried until an absolute deadline.
//!
//! A release may be sent twice: the token makes the second one harmless. So an
//! explicit release whose future is dropped half way simply goes on among the
//! compensations, the releases that nobody waits for.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures_util::stream::{FuturesUnordered, StreamExt as _};
use tokio::sync::mpsc;

use crate::broker::{Phase, Shared};
use crate::connection::Response;
use crate::error::{Cause, TicketError};
use crate::held_locks::Lock;
use crate::quota::{Background, Compensation, Permit, Quotas, Release};
use crate::retry::{NoResponse, Retry};

/// How many releases that nobody waits for may be under way at a time.
const COMPENSATIONS_AT_A_TIME: usize = 512;

/// One release, from its request to its end.
pub(crate) struct ReleaseJob {
    quotas: Arc<Quotas>,
    key: Arc<str>,
    token: u64,
    tries: Retry,
}

impl ReleaseJob {
    fn new(shared: &Arc<Shared>, release: Release) -> Self {
        let Release { lock, permit, until } = release;
        let (key, token) = (Arc::clone(&lock.key), lock.token);
        let tries = Retry::release(shared, lock, permit, until);
        Self { quotas: Arc::clone(&shared.quotas), key, token, tries }
    }
}

impl Future for ReleaseJob {
    type Output = Result<(), TicketError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let cause = match ready!(Pin::new(&mut self.tries).poll(cx)) {
            Ok(Response::Released) => return Poll::Ready(Ok(())),
            // An earlier try may have released it: its answer was lost, and nobody can know.
            Ok(Response::NotHeld) if self.tries.has_lost_a_response() => Cause::ReleasedOrExpired,
            Ok(Response::NotHeld) => Cause::NotHeld,
            // The others are no answers of a release, and every server knows one.
            Ok(_) | Err(NoResponse::Unsupported) => Cause::ReleaseUnconfirmed { why: None, sent: true },
            Err(NoResponse::Closed) => Cause::Closed,
            Err(NoResponse::Refused(error)) => Cause::Refused(error),
            Err(NoResponse::Late { why, sent }) => Cause::ReleaseUnconfirmed { why, sent },
        };
        Poll::Ready(Err(cause.about_release(&self.key, self.token)))
    }
}

/// A release that a caller waits for. Dropped before its end, it goes on
/// without the caller.
pub(crate) struct Explicit(Option<ReleaseJob>);

impl Explicit {
    pub(crate) fn new(shared: &Arc<Shared>, permit: Permit, lock: Lock) -> Self {
        Self(Some(ReleaseJob::new(shared, Release::new(permit, lock))))
    }
}

impl Future for Explicit {
    type Output = Result<(), TicketError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let Some(job) = &mut self.0 else { return Poll::Pending };
        let outcome = ready!(Pin::new(job).poll(cx));
        self.0 = None;
        Poll::Ready(outcome)
    }
}

impl Drop for Explicit {
    fn drop(&mut self) {
        if let Some(mut job) = self.0.take() {
            job.tries.move_to_another_task();
            let quotas = Arc::clone(&job.quotas);
            let lock = Lock { key: Arc::clone(&job.key), token: job.token };
            quotas.compensate(Compensation::UnderWay(lock, Box::pin(in_background(job))));
        }
    }
}

/// The task that sees to the releases that nobody waits for.
pub(crate) async fn compensate(shared: Arc<Shared>, mut queue: mpsc::UnboundedReceiver<Compensation>) {
    let mut under_way = FuturesUnordered::<Background>::new();
    let mut stopped = std::pin::pin!(shared.reached(Phase::Stopping));
    loop {
        tokio::select! {
            () = &mut stopped => return,
            Some(()) = under_way.next() => {}
            Some(compensation) = queue.recv(), if under_way.len() < COMPENSATIONS_AT_A_TIME => {
                under_way.push(match compensation {
                    Compensation::New(release) => Box::pin(in_background(ReleaseJob::new(&shared, release))),
                    Compensation::UnderWay(_, job) => job,
                });
            }
        }
    }
}

async fn in_background(job: ReleaseJob) {
    match job.await {
        Ok(()) => {}
        Err(error) if error.is_not_held() => {
            tracing::debug!(%error, "a lock was not held any more when it was released in the background");
        }
        Err(error) => tracing::warn!(%error, "a lock is left to its lease"),
    }
}
