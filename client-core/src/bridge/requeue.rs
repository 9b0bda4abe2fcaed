//! Keeps the waiting `hold` calls of a [stalled](super::reader) program from blocking their key.
//!
//! The client thread keeps them queued, and each grant would block the key for a whole lease. Such a grant is released
//! on arrival instead, before any code can use it, and its call queues again if the program recovers.
//!
//! This covers asyncio, greenlets, Node.js and C's completion queue. A call whose grant or wait has expired meanwhile
//! fails with `InsufficientLease`, and is never reported as skipped.

use std::sync::Arc;
use std::time::Duration;

use super::call::Sink;
use crate::broker::{Phase, Shared};
use crate::config::options::AcquirePolicy;
use crate::lock::locks::Locks;
use crate::lock::placement::SentTo;
use crate::operation::error::Cause;
use crate::state::quota::QuotaClass;
use crate::system::clock::{SECOND, nanos};
use crate::system::mutex::Mutex;
use crate::{AcquireOptions, Ticket, TicketBroker, TicketError};

/// What a call needs in order to queue again, in addition to its grant.
pub(super) struct Requeue {
    pub(super) sink: Arc<dyn Sink>,
    pub(super) started_at: u64,
    pub(super) policy: AcquirePolicy,
    /// The state behind the queue position of a single-key call.
    pub(super) sent_to: Option<Arc<Mutex<SentTo>>>,
}

impl Requeue {
    /// Returns the result of an acquire. Replaces a grant that the program cannot receive.
    pub(super) async fn prepare_grant(
        this: Option<Self>,
        result: Result<impl Into<Locks>, TicketError>,
    ) -> Result<Locks, TicketError> {
        let locks = result?.into();
        match this.filter(|this| this.sink.is_stalled()) {
            Some(this) => Box::pin(this.run(locks)).await,
            None => Ok(locks),
        }
    }

    async fn run(self, mut locks: Locks) -> Result<Locks, TicketError> {
        let (broker, params) = (TicketBroker(Arc::clone(&locks.first().broker_ref)), locks.first().params);
        let (shared, key) = (broker.shared(), locks.first().shared_key());
        let keys: Vec<_> = locks.tickets().iter().map(Ticket::shared_key).collect();
        let wait_ends_at = self.started_at.saturating_add(u64::from(params.wait_secs) * SECOND);
        let cancel_at = self.policy.deadline.map(|after| self.started_at.saturating_add(nanos(after)));
        while self.sink.is_stalled() {
            let owner = locks.first().owner();
            tracing::debug!(key = &*key, owner, "event loop is blocked; releasing an unused grant");
            drop(locks);
            let recovered = self.recovery(&shared, wait_ends_at.min(cancel_at.unwrap_or(u64::MAX))).await;
            recovered.map_err(|cause| cause.for_acquire(&key, owner))?;
            let options = AcquireOptions {
                wait: shared.left(wait_ends_at),
                lease: Duration::from_secs(params.lease_secs.into()),
                min_remaining: Some(Duration::from_nanos(params.min_remaining)),
            };
            let policy = AcquirePolicy { deadline: cancel_at.map(|at| shared.left(at)), ..self.policy };
            locks = match &self.sent_to {
                Some(sent_to) => {
                    broker.acquire_with(&key, options).replacing(sent_to).with_policy(policy).await?.into()
                }
                None => broker.acquire_all_with(&keys, options).with_policy(policy).await?.into(),
            };
        }
        Ok(locks)
    }

    /// Waits for the reader to resume. The failure at `until` is not a timeout, which a `try_hold` would skip.
    async fn recovery(&self, shared: &Shared, until: u64) -> Result<(), Cause> {
        let _permit = shared.quotas.admit_unbounded(QuotaClass::Acquire);
        let resumed = self.sink.reader().resumed.notified();
        if self.sink.is_stalled() {
            // An idle reader that has merely left a result unclaimed polls in response.
            self.sink.notify();
            tokio::select! {
                biased;
                () = shared.reached(Phase::Draining) => return Err(Cause::Closed),
                () = shared.pause(shared.left(until)) => return Err(Cause::ReaderStalled),
                () = resumed => {}
            }
        }
        if shared.now() < until { Ok(()) } else { Err(Cause::ReaderStalled) }
    }
}
