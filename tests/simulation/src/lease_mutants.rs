//! The client bugs that count a lease from the wrong extension of its wait.
//!
//! The production client has no injection points. These mutants instead derive the lease end that the
//! faulty client would claim from the frames at its socket.

use std::collections::BTreeMap;

use crate::mutant::Mutant;
use crate::time::{MILLISECOND, SECOND, Time};

/// The extensions of each owner.
#[derive(Debug, Default)]
pub(crate) struct Extensions(BTreeMap<u64, Wait>);

#[derive(Debug, Default)]
struct Wait {
    lease_secs: u8,
    /// When the last extension on the current connection was sent.
    sent: Option<Time>,
    /// When the last extension that found the waiter was sent, or slightly earlier.
    acknowledged: Option<Time>,
    /// When the oldest extension since the last response was sent.
    unanswered: Option<Time>,
    is_verifying: bool,
}

impl Extensions {
    /// An acquire with a limit or an attach was sent.
    pub(crate) fn started(&mut self, owner: u64, lease_secs: u8) {
        self.0.insert(owner, Wait { lease_secs, ..Wait::default() });
    }

    pub(crate) fn sent(&mut self, now: Time, owner: u64) {
        if let Some(wait) = self.0.get_mut(&owner) {
            wait.sent = Some(now);
            wait.unanswered.get_or_insert(now);
        }
    }

    pub(crate) fn answered(&mut self, owner: u64, position: u32) {
        if let Some(wait) = self.0.get_mut(&owner) {
            wait.acknowledged = wait.unanswered.take().filter(|_| position > 0).or(wait.acknowledged);
        }
    }

    pub(crate) fn verifies(&mut self, owner: u64) {
        if let Some(wait) = self.0.get_mut(&owner) {
            wait.is_verifying = true;
        }
    }

    /// A grant arrived. Returns the lease end that `mutant` claims, if it affects this grant.
    pub(crate) fn granted(&mut self, mutant: Option<Mutant>, owner: u64, ends_ms: u32) -> Option<Time> {
        let wait = self.0.remove(&owner)?;
        let (origin, lasts) = if wait.is_verifying {
            let origin = wait.acknowledged.filter(|_| mutant == Some(Mutant::VerifyCountsFromExtend))?;
            (origin, u64::from(wait.lease_secs) * SECOND)
        } else {
            (wait.sent.filter(|_| mutant == Some(Mutant::RebasesOnSend))?, u64::from(ends_ms) * MILLISECOND)
        };
        Some(origin + lasts / 1_000 * 995)
    }
}
