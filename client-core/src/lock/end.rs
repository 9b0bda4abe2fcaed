//! Sends the confirmations and releases that the [state machine](crate::state::lifecycle) chooses at the end of a lock.

use std::borrow::Cow;
use std::future::ready;

use futures_util::future::{Either, FutureExt as _, join_all};
use tracing::Instrument as _;

use crate::lease::holder::{Holder, Lease};
use crate::lock::release::ExplicitRelease;
use crate::operation::error::{Cause, TicketError};
use crate::state::acquisition::{BackgroundEnd, Lock};
use crate::state::lifecycle::{
    CONFIRMATION_SECS, EndKind, EndStep, Lifecycle, Moment, NotEnded, ReleaseStep,
};
use crate::state::quota::QuotaClass;
use crate::types::connection_error::chain;
use crate::types::loss_reason::LossReason;

/// An end that has been decided. If it is dropped instead of run, any release continues in the background.
pub(crate) struct PendingEnd<'a> {
    /// Borrowed if possible, because each clone updates a reference count that all threads share.
    pub(crate) holder: Cow<'a, Holder>,
    step: EndStep,
    /// See [`Lifecycle::is_block_end`].
    pub(crate) is_block_end: bool,
    /// When the step started. The timeout of a release is measured from then.
    pub(crate) started_at: u64,
}

impl Holder {
    /// See [`Lifecycle::end`].
    pub(crate) fn end(&self, kind: EndKind) -> Result<PendingEnd<'_>, NotEnded> {
        PendingEnd::new(Cow::Borrowed(self), |lifecycle, now| lifecycle.end(kind, now))
    }

    /// The outcome of a block whose call returns while other work still uses the locks.
    pub(crate) fn confirm(self) -> impl Future<Output = Result<(), TicketError>> {
        // Before the first poll, because the other work may end the locks meanwhile.
        let (loss, rules) = (self.update(Lifecycle::block_loss), self.acquisition.rules);
        async move {
            if loss.is_some() || !rules.is_hold || rules.lacks_renewal {
                return self.report(loss);
            }
            let results = self.confirm_each().await;
            // The other work may have released the locks meanwhile, which can be the reason for an `N`.
            let is_ending = !self.acquisition.read(Lifecycle::is_active);
            if is_ending && results.iter().any(|result| matches!(result, Err(Cause::NotHeld))) {
                return self.final_outcome().await;
            }
            outcome(self.failures(results), Some(log_unconfirmed))
        }
    }

    /// Waits for the end of the locks, and fails if it has found them lost.
    pub(crate) async fn final_outcome(self) -> Result<(), TicketError> {
        self.report(self.wait_for(|it| it.has_ended().then(|| it.outcome())).await)
    }

    async fn confirm_each(&self) -> Vec<Result<(), Cause>> {
        let confirm = async |lease: Lease| {
            let secs = CONFIRMATION_SECS.min(self.acquisition.rules.lease_secs);
            // The number of tickets bounds these requests.
            lease.confirm(self.shared.quotas.admit_unbounded(QuotaClass::Release), secs).await
        };
        join_all(self.leases().map(confirm)).await
    }

    /// The failures of a block, from one result for each of its locks.
    fn failures(&self, results: impl IntoIterator<Item = Result<(), Cause>>) -> Vec<TicketError> {
        let failure = |(lock, result): (_, Result<_, _>)| {
            self.failure(lock, result.map_err(|cause| self.error(cause, lock)), true)
        };
        (0..).zip(results).filter_map(failure).collect()
    }

    /// Records a loss that a confirmation or a release has revealed.
    fn failure(
        &self,
        lock: usize,
        result: Result<(), TicketError>,
        is_block_end: bool,
    ) -> Option<TicketError> {
        let error = result.err()?;
        if !error.is_not_held() {
            return Some(error);
        }
        self.acquisition.update(|lifecycle| lifecycle.reveal_loss(lock));
        self.acquisition.recorder.get().inspect(|recorder| recorder.was_lost(LossReason::NotHeld));
        Some(if is_block_end { self.error(Cause::Lost(LossReason::NotHeld.into()), lock) } else { error })
    }

    /// Starts the release of one lock. It continues in the background if the future is dropped.
    fn release(
        &self,
        index: usize,
        lock: &Lock,
        now: u64,
        is_block_end: bool,
    ) -> impl Future<Output = Result<(), TicketError>> {
        let quotas = &self.shared.quotas;
        // The outcome of a block must not depend on a quota, and only the first lock of a set counts.
        let unbounded = || (is_block_end || index > 0).then(|| quotas.admit_unbounded(QuotaClass::Release));
        let admit = || unbounded().or_else(|| quotas.admit(QuotaClass::Release));
        match self.release_step(index, now) {
            ReleaseStep::Now if let Some(permit) = admit() => {
                let span = tracing::debug_span!("release", key = &*lock.key, token = lock.token);
                let mut release = ExplicitRelease::new(&self.shared, permit, lock.clone(), now);
                release.acquisition = Some(&self.acquisition);
                Either::Right(release.instrument(span))
            }
            ReleaseStep::Now => {
                self.release_in_background(lock);
                Either::Left(
                    ready(Err(self.error(Cause::ClientCapacity(quotas.max_pending()), index))).boxed(),
                )
            }
            ReleaseStep::At(time) => {
                let lease = Lease { holder: self.clone(), index };
                let permit = quotas.admit_unbounded(QuotaClass::Ending);
                Either::Left(lease.defer_release(time, permit).boxed())
            }
            ReleaseStep::Never => Either::Left(ready(Ok(())).boxed()),
        }
    }

    fn release_in_background(&self, lock: &Lock) {
        self.shared.quotas.release_in_background(lock.clone(), Some(BackgroundEnd::new(&self.acquisition)));
    }
}

impl<'a> PendingEnd<'a> {
    /// Applies an event that ends the locks.
    pub(crate) fn new(
        holder: Cow<'a, Holder>,
        event: impl FnOnce(&mut Lifecycle, Moment) -> Result<EndStep, NotEnded>,
    ) -> Result<Self, NotEnded> {
        let (Holder { shared, acquisition }, now) = (&*holder, holder.shared.moment());
        // Counted under the mutex, so a close that finds the locks ended also waits for their release.
        let end = |it: &mut Lifecycle| {
            let step = event(it, now)?;
            shared.quotas.add(QuotaClass::Ending);
            Ok((step, it.is_block_end()))
        };
        let (step, is_block_end) = acquisition.update_with(end, || shared.connection_error())?;
        // A close waits for a confirmation as it does for a block.
        if step != EndStep::Confirm {
            shared.held.remove(acquisition, now);
        }
        Ok(Self { holder, step, is_block_end, started_at: now.time })
    }

    pub(crate) fn run(self) -> impl Future<Output = Result<(), TicketError>> {
        self.run_with(false, log_unconfirmed)
    }

    /// After an unanswered confirmation, the release continues in the background, unless the caller `always_waits`
    /// because its process is about to exit. `on_unconfirmed` receives the failures of a block that are not losses.
    pub(crate) async fn run_with(
        mut self,
        always_waits: bool,
        on_unconfirmed: fn(&TicketError),
    ) -> Result<(), TicketError> {
        let (mut failures, requested_at) = (Vec::new(), self.started_at);
        if self.step == EndStep::Confirm {
            failures = Box::pin(self.confirm()).await;
        }
        let (holder, locks) = (&*self.holder, self.holder.acquisition.locks.as_slice());
        match self.step {
            EndStep::Release if always_waits || !failures.iter().any(TicketError::is_release_unconfirmed) => {
                // From here on, each release continues by itself if this future is dropped.
                self.step = EndStep::Expire;
                // The release reports any other failure itself, if its cause remains.
                failures.retain(TicketError::is_not_held);
                let release = |index, lock| {
                    // Without a clear response, a lease that has expired by the client's clock is a loss, as in a block.
                    let has_expired = holder.acquisition.read(|it| it.expiry(index)) <= requested_at;
                    // Before any result, because the loss of one lock of a set changes the expected reason.
                    let expiry_reason =
                        has_expired.then(|| holder.update(|it, now| it.expected_loss_reason(now)));
                    let release = holder.release(index, lock, self.started_at, self.is_block_end);
                    let is_block_end = self.is_block_end;
                    release.map(move |mut result| {
                        if let Some(reason) = expiry_reason
                            && result.as_ref().is_err_and(TicketError::is_release_unconfirmed)
                        {
                            result = Err(holder.error(Cause::Lost(holder.explain(reason)), index));
                        }
                        holder.failure(index, result, is_block_end)
                    })
                };
                if let [lock] = locks {
                    failures.extend(release(0, lock).await);
                } else {
                    let releases: Vec<_> =
                        (0..).zip(locks).map(|(index, lock)| release(index, lock)).collect();
                    failures.extend(join_all(releases).await.into_iter().flatten());
                }
            }
            EndStep::Confirm | EndStep::Release | EndStep::Expire => {}
            EndStep::ExpireAndFail(loss) => return holder.report(Some(loss)),
            EndStep::Closed => {
                failures.extend((0..locks.len()).map(|lock| holder.error(Cause::Closed, lock)));
            }
        }
        // A loss takes precedence. Otherwise an explicit release reports that it has had no success response.
        let is_explicit = || holder.acquisition.read(Lifecycle::end_kind) == Some(EndKind::Release);
        let reports_all =
            !failures.is_empty() && !failures.iter().any(TicketError::is_not_held) && is_explicit();
        outcome(failures, (self.is_block_end && !reports_all).then_some(on_unconfirmed))
    }

    /// Runs the step [`EndStep::Confirm`]. Without a response, or after the drain timeout, no release is sent in time.
    async fn confirm(&mut self) -> Vec<TicketError> {
        let results = self.holder.confirm_each().await;
        self.end_confirmation();
        let unconfirmed = |why| Err(Cause::ReleaseUnconfirmed { is_deferred: false, why, sent: false });
        self.holder.failures(results.into_iter().map(|result| match result {
            Err(Cause::RenewalUnconfirmed(why)) => unconfirmed(why),
            Ok(()) if self.step == EndStep::Expire => unconfirmed(None),
            result => result,
        }))
    }

    fn end_confirmation(&mut self) {
        let Holder { shared, acquisition } = &*self.holder;
        let now = shared.moment();
        shared.held.remove(acquisition, now);
        (self.step, self.started_at) = (acquisition.read(Lifecycle::confirmed), now.time);
    }
}

impl Drop for PendingEnd<'_> {
    fn drop(&mut self) {
        if self.step == EndStep::Confirm {
            self.end_confirmation();
        }
        let holder = &*self.holder;
        if self.step == EndStep::Release {
            for lease in holder.leases() {
                match holder.release_step(lease.index, holder.shared.now()) {
                    ReleaseStep::Now => holder.release_in_background(lease.lock()),
                    ReleaseStep::At(time) => {
                        let permit = holder.shared.quotas.admit_dropped(lease.lock());
                        drop(permit.map(|permit| lease.defer_release(time, permit)));
                    }
                    ReleaseStep::Never => {}
                }
            }
        }
        holder.acquisition.update(Lifecycle::finish);
        holder.shared.quotas.remove(QuotaClass::Ending);
    }
}

/// The end of a block fails only for a loss. Any other failure does not undo work that ran within its lease, and goes to
/// `on_unconfirmed`.
fn outcome(
    mut failures: Vec<TicketError>,
    on_unconfirmed: Option<fn(&TicketError)>,
) -> Result<(), TicketError> {
    if failures.is_empty() {
        return Ok(());
    }
    if let Some(on_unconfirmed) = on_unconfirmed {
        failures.extract_if(.., |error| !error.is_not_held()).for_each(|error| on_unconfirmed(&error));
    }
    TicketError::merge(failures.into_iter().map(Err))
}

fn log_unconfirmed(error: &TicketError) {
    tracing::warn!(error = chain(error), "end of a hold is unconfirmed; its block ran within the lease");
}
