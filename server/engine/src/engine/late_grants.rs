//! Keeps a grant usable when its commit is delayed, as by a quorum outage or a stalled disk.
//!
//! The lease that a client and the followers see runs from the decision, so a delayed grant can be spent
//! before it is sent. A leader cannot avoid that by deciding nothing without a quorum, because it notices
//! an outage only afterwards. Nor may it simply report a later expiry, which its successor would not honour.

use crate::engine::Engine;
use crate::replication::pipeline::CommitDependency;
use crate::replication::table::Table;
use crate::types::{Answer, Effect, MILLISECOND, Nanos, SECOND, Seq};

/// Whether more than a third of a lease has elapsed, so that auto-renewal would be overdue.
fn is_stale(now: Nanos, since: Nanos, lease_secs: u8) -> bool {
    now.saturating_sub(since) > u64::from(lease_secs) * SECOND / 3
}

impl Engine {
    /// Logs a renewal of every uncommitted grant. Returns the batch of the last renewal, if there is one.
    pub(crate) fn renew_pending_grants(&mut self, now: Nanos) -> Option<Seq> {
        if !self.renews {
            return None;
        }
        let mut last = None;
        for (_, id, token) in self.pipeline.uncommitted_grants().collect::<Vec<_>>() {
            let grant = self.locks.grant(id).filter(|grant| grant.token == token);
            let lock = self.locks.lock_of(id).and_then(|lock| self.locks.get(lock));
            let Some((grant, lock)) = grant.zip(lock) else { continue };
            let (held_secs, _) = grant.hold_budget(now, self.max_hold_secs);
            self.pipeline.cut();
            self.pipeline.stage(Effect::Renew {
                key: &lock.key,
                token,
                lease_secs: grant.lease_secs,
                held_secs,
            });
            last = Some(self.pipeline.open_seq());
        }
        last
    }

    /// Updates the responses of the grants that were renewed at `renewed_at`.
    pub(crate) fn confirm_renewed_grants(&mut self, renewed_at: Nanos) {
        for pending in self.pipeline.uncommitted_mut() {
            if let CommitDependency::Lease { grant, since, .. } = &mut pending.dependency
                && let Answer::Granted { token, ends_ms, .. } | Answer::Claimed { token, ends_ms, .. } =
                    &mut pending.answer
                && *since < renewed_at
                && self.locks.grant(*grant).is_some_and(|grant| grant.token == *token)
            {
                let gained_ms = u32::try_from((renewed_at - *since) / MILLISECOND).unwrap_or(u32::MAX);
                (*since, *ends_ms) = (renewed_at, ends_ms.saturating_add(gained_ms));
            }
        }
    }

    pub(crate) fn has_stale_grants(&self, now: Nanos) -> bool {
        self.pipeline.uncommitted().any(|pending| {
            matches!(pending.dependency, CommitDependency::Lease { since, secs, .. } if is_stale(now, since, secs))
        })
    }

    /// Gives the owners of stale grants with a token above `last_token` the grace period to reattach before
    /// the grants expire. Call it after [`Engine::restore`], with the same table and with the last token that
    /// had committed when the previous epoch ended.
    ///
    /// A client may have received such a grant, so unlike one with a reservation it is never revoked.
    pub fn prolong_late_grants(&mut self, now: Nanos, table: &Table, last_token: u64) {
        if table.last_token() <= last_token {
            return;
        }
        let grants = table.locks().chain(table.shares().map(|(held, _)| held));
        let mut late = grants
            .filter(|held| held.token > last_token && is_stale(now, held.since, held.lease_secs))
            .collect::<Vec<_>>();
        // The order of expiry must not depend on the hash seed.
        late.sort_unstable_by_key(|held| held.token);
        for held in late {
            if let Some(id) = self.locks.find_grant(held.key, held.token) {
                self.prolong_for_reattach(now, id);
            }
        }
    }
}
