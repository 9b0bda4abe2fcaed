//! The rules of a [`hold`](crate::TicketBroker::hold), for every language.

use super::Ticket;
use crate::lease::monitor::Kept;
use crate::lease::timing::Lease;
use crate::lock::release::ExplicitRelease;
use crate::operation::error::{Cause, TicketError};
use crate::state::quota::{Permit, QuotaClass};
use crate::system::clock::MILLISECOND;
use crate::types::connection_error::chain;
use crate::types::loss_reason::LossReason;

/// A block that ran for this long confirms its grant before the release. A release whose response is lost cannot
/// reveal an earlier loss, because its retry finds the lock not held either way. A shorter block saves the round trip.
const CONFIRM_AFTER: u64 = 100 * MILLISECOND;

impl Ticket {
    pub(crate) const fn is_hold(&self) -> bool {
        self.params.is_hold
    }

    /// Starts the auto-renewal of a section that has started, and returns the section's monitor.
    pub(crate) fn start_hold(&self) -> Kept {
        self.monitors.start_hold(&self.broker_ref.0, vec![self.lease()], &self.params)
    }

    /// Ends the section. It fails if, and only if, the lock was lost.
    pub(super) async fn exit_hold(mut self) -> Result<(), TicketError> {
        if let Some(reason) = self.pending_loss() {
            return Err(self.lost(reason));
        }
        let mut not_before = 0;
        self.update(|hold| not_before = hold.not_before).map_err(|_| self.lost(LossReason::Closed))?;
        let now = self.broker_ref.0.now();
        // A deferred release responds too late to reveal a loss.
        let confirmed = if not_before > now {
            Box::pin(self.lease().confirm(self.hold_permit())).await
        } else if now.saturating_sub(self.granted_at) >= CONFIRM_AFTER {
            Box::pin(self.lease().confirm_in_use(self.hold_permit(), self.params.lease_secs)).await
        } else {
            Ok(())
        };
        if let Err(error) = confirmed {
            // Without a loss, dropping the ticket releases the lock in the background.
            return outcome(&self.lease(), &error).inspect_err(|_| drop(self.take()));
        }
        // Before the section ends, so that a close waits for the release.
        let permit = self.hold_permit();
        let Some(hold) = self.take() else { return Ok(()) };
        let Some(lock) = self.unless_deferred(hold) else { return Ok(()) };
        let released = ExplicitRelease::new(&self.broker_ref.0, permit, lock).await;
        released.or_else(|error| outcome(&self.lease(), &error))
    }

    /// Like [`exit_hold`](Self::exit_hold), for a lock that stays held.
    pub(crate) fn confirm_hold(&self) -> impl Future<Output = Result<(), TicketError>> + use<> {
        let (lease, permit, lease_secs) = (self.lease(), self.hold_permit(), self.params.lease_secs);
        async move { lease.confirm_in_use(permit, lease_secs).await.or_else(|error| outcome(&lease, &error)) }
    }

    pub(crate) fn lost(&self, reason: LossReason) -> TicketError {
        self.error(Cause::Lost(reason))
    }

    /// The number of tickets bounds these requests.
    fn hold_permit(&self) -> Permit {
        self.broker_ref.0.quotas.admit_unbounded(QuotaClass::Release)
    }
}

/// The outcome of a `hold` whose last request has failed.
fn outcome(lease: &Lease, error: &TicketError) -> Result<(), TicketError> {
    if error.is_not_held() {
        lease.state.record(|hold| hold.was_lost(LossReason::NotHeld));
        return Err(Cause::Lost(LossReason::NotHeld).for_token(&lease.key, lease.token));
    }
    tracing::warn!(error = chain(error), "end of a hold is unconfirmed; its block ran within the lease");
    Ok(())
}
