//! Conditions for readiness that the state on disk cannot show. A rolling restart relies on them: it stops the
//! next node as soon as this one is ready.

use crate::node::{Cluster, lock};

impl Cluster {
    /// Whether this node is the leader, or has had contact with a quorum since it started. Until then, its
    /// leader and its role are only what it has recovered from disk.
    #[must_use]
    pub fn has_reached_leader(&self) -> bool {
        self.0
            .running()
            .is_some_and(|running| running.is_leader() || lock(&running.contact).last() > running.started)
    }

    /// Whether this node is the leader, or has called another member since it started. Until then, it can follow
    /// without being able to campaign, as when DNS is down.
    #[must_use]
    pub fn has_called_member(&self) -> bool {
        self.0.running().is_some_and(|running| running.is_leader())
            || lock(&self.0.fitness).outbound == Some(Ok(()))
    }

    /// The error of the latest call to another member, if none has succeeded since this node started.
    #[must_use]
    pub fn first_call_error(&self) -> Option<String> {
        let error = lock(&self.0.fitness).outbound.clone()?.err();
        error.filter(|_| !self.has_called_member())
    }

    /// Whether this node uses addresses that the log has not committed, so that a restart still needs its
    /// [`StartMode`](crate::StartMode).
    #[must_use]
    pub fn has_uncommitted_addresses(&self) -> bool {
        let is_relocated = self.0.running().is_some_and(|running| !running.relocations.0.is_empty());
        is_relocated && self.0.voters.borrow().is_none()
    }
}
