//! The rules of a [`hold`](crate::TicketBroker::hold), for every language.

use super::Ticket;
use crate::lease::monitor::Kept;
use crate::lock::release::ExplicitRelease;
use crate::operation::error::{Cause, TicketError};
use crate::state::quota::{Permit, QuotaClass};
use crate::types::connection_error::chain;
use crate::types::loss_reason::LossReason;

impl Ticket {
    pub(crate) const fn is_hold(&self) -> bool {
        self.params.is_hold
    }

    /// Starts the auto-renewal of a section that has started, and returns the section's monitor.
    pub(crate) fn start_hold(&self) -> Kept {
        self.monitors.start_hold(&self.broker_ref.0, vec![self.lease()], self.params.lease_secs)
    }

    /// Ends the section. It fails if, and only if, the lock was lost.
    pub(super) async fn exit_hold(mut self) -> Result<(), TicketError> {
        if let Some(reason) = self.pending_loss() {
            return Err(self.lost(reason));
        }
        // A deferred release responds too late to reveal a loss.
        if self.is_within_min_hold() {
            Box::pin(self.confirm_hold()).await?;
        }
        // Before the section ends, so that a close waits for the release.
        let permit = self.hold_permit();
        let hold = self.take().ok_or_else(|| self.lost(LossReason::Closed))?;
        let Some(lock) = self.unless_deferred(hold) else { return Ok(()) };
        self.outcome(ExplicitRelease::new(&self.broker_ref.0, permit, lock).await)
    }

    /// Like [`exit_hold`](Self::exit_hold), for a lock that stays held.
    pub(crate) async fn confirm_hold(&self) -> Result<(), TicketError> {
        self.outcome(self.lease().confirm(self.hold_permit()).await)
    }

    pub(crate) fn lost(&self, reason: LossReason) -> TicketError {
        self.error(Cause::Lost(reason))
    }

    fn is_within_min_hold(&self) -> bool {
        let mut not_before = 0;
        let _ = self.update(|hold| not_before = hold.not_before);
        not_before != 0 && not_before > self.broker_ref.0.now()
    }

    /// The number of tickets bounds these requests.
    fn hold_permit(&self) -> Permit {
        self.broker_ref.0.quotas.admit_unbounded(QuotaClass::Release)
    }

    fn outcome(&self, response: Result<(), TicketError>) -> Result<(), TicketError> {
        match response {
            Ok(()) => Ok(()),
            Err(error) if error.is_not_held() => {
                self.lease.record(|hold| hold.was_lost(LossReason::NotHeld));
                Err(self.lost(LossReason::NotHeld))
            }
            Err(error) => {
                let error = chain(&error);
                tracing::warn!(error, "end of a hold is unconfirmed; its block ran within the lease");
                Ok(())
            }
        }
    }
}
