//! The minimum hold. A lock that ends before its minimum sends one deferred release, and the server frees it on time.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{FutureExt as _, join_all};
use tokio::sync::oneshot;

use crate::lease::holder::{Holder, Lease};
use crate::lock::end::PendingEnd;
use crate::lock::release::ReleaseJob;
use crate::operation::error::{Cause, TicketError};
use crate::state::acquisition::BackgroundEnd;
use crate::state::lifecycle::{Lifecycle, ReleaseStep};
use crate::state::quota::{Permit, QuotaClass, Release};

/// The pause after a deferred release that has failed without a response.
const RETRY_DELAY: Duration = Duration::from_millis(100);

impl Lease {
    /// Starts a release that takes effect at the time `at`. It continues if the future of its outcome is dropped, and a
    /// close waits for its `permit`.
    pub(super) fn defer_release(
        self,
        at: u64,
        permit: Permit,
    ) -> impl Future<Output = Result<(), TicketError>> {
        let (sender, outcome) = oneshot::channel();
        let (lease, request) = (self.clone(), self.request_deferral(at));
        let end = BackgroundEnd::new(&self.holder.acquisition);
        self.holder.shared.spawn(async move {
            let result = request.await;
            if result.as_ref().is_err_and(TicketError::is_release_unconfirmed) {
                lease.clone().repeat_in_background(at);
            }
            if result.as_ref().is_err_and(TicketError::is_not_held) {
                end.reveal_loss(lease.lock().token);
            }
            // First, so that a caller that receives the result finds the outcome final.
            drop(end);
            if let Err(unreported) = sender.send(result) {
                log_failure(unreported);
            }
            drop(permit);
        });
        outcome.map(move |outcome| outcome.unwrap_or_else(|_| Err(self.error(Cause::Closed))))
    }

    /// One deferred release, whose 5 s deadline starts now.
    fn request_deferral(&self, at: u64) -> impl Future<Output = Result<(), TicketError>> + use<> {
        let shared = &self.holder.shared;
        let release = Release::new(shared.quotas.admit_unbounded(QuotaClass::Release), self.lock().clone());
        ReleaseJob::new(shared, Release { deferred_to: Some(at), ..release })
    }

    /// Without a deferral, the lock would end with its lease, which can be a day early. So the client requests another
    /// one after an outage, for as long as the lease and the minimum last.
    fn repeat_in_background(self, at: u64) {
        let shared = Arc::clone(&self.holder.shared);
        let Some(permit) = shared.quotas.admit_dropped(self.lock()) else { return };
        shared.spawn(async move {
            // The first failure has been reported, and another one changes nothing.
            drop(self.repeat(at, self.request_deferral(at)).await);
            drop(permit);
        });
    }

    async fn repeat(
        &self,
        at: u64,
        first: impl Future<Output = Result<(), TicketError>>,
    ) -> Result<(), TicketError> {
        let (shared, mut result) = (&self.holder.shared, first.await);
        while result.as_ref().is_err_and(TicketError::is_release_unconfirmed)
            && shared.now() < at.min(self.expiry())
            && !shared.is_closing()
        {
            shared.pause(RETRY_DELAY).await;
            result = self.request_deferral(at).await;
        }
        result
    }
}

impl Holder {
    /// Ends [lingering](Lifecycle::linger) locks, which are renewed until the server has deferred their release to `at`.
    pub(crate) fn end_lingering_at(self, at: u64) -> impl Future<Output = ()> {
        // After a loss, the work was promised the rest of the lease, which a deferral must not shorten.
        let is_protected = self.observe(Lifecycle::is_protected);
        let defer = |lease: Lease| {
            let step = self.release_step(lease.index, at);
            let at = if let ReleaseStep::At(later) = step { later } else { at };
            let first = lease.request_deferral(at);
            async move { lease.repeat(at, first).await }
        };
        // Created before the first poll, so that a close waits for them.
        let deferrals =
            join_all(self.leases().filter(|lease| is_protected || at >= lease.expiry()).map(defer));
        async move {
            log_failure(TicketError::merge(deferrals.await));
            drop(PendingEnd::new(Cow::Owned(self), Lifecycle::end_lingering));
        }
    }
}

fn log_failure(result: Result<(), TicketError>) {
    if let Some(error) = result.err().filter(|error| !error.is_not_held()) {
        tracing::warn!(%error, "deferred release is unconfirmed; the minimum hold may end with the lease");
    }
}
