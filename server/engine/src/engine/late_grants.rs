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
    /// the previous epoch may have sent.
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{ConnId, Input, Request};
    use crate::{BatchOutcome, Config, Decider, Epoch};

    const EPOCH: Epoch = Epoch { term: 1, run: 1 };

    fn leader() -> Decider {
        let mut decider = Decider::new(Config::default());
        decider.begin_epoch(0, EPOCH, Engine::new(Config::default()));
        decider
    }

    /// Handles a request at time 0, and returns its batch.
    fn propose(decider: &mut Decider, connection: u64, request: Request<'_>) -> Seq {
        decider.handle(0, Input::Request(ConnId(connection), request));
        decider.seal().unwrap().1.seq()
    }

    const fn acquire(key: &[u8]) -> Request<'_> {
        Request::Acquire { wait_secs: 0, lease_secs: 9, owner: 1, key, received: 0, keeps_place: true }
    }

    fn responses(decider: &mut Decider) -> Vec<String> {
        let mut responses = Vec::new();
        decider.drain(|_, answer| {
            responses.push(if let Answer::Granted { token, ends_ms, .. } = answer {
                format!("granted {token} until {ends_ms}")
            } else if let Answer::Released { token, .. } = answer {
                format!("released {token}")
            } else {
                format!("{answer:?}")
            });
        });
        responses
    }

    #[test]
    fn an_unsettled_grant_is_stale_after_a_third_of_its_lease() {
        let mut decider = leader();
        let seq = propose(&mut decider, 1, acquire(b"k"));
        assert!(!decider.has_stale_grants(3 * SECOND, EPOCH));
        assert!(decider.has_stale_grants(3 * SECOND + 1, EPOCH));

        let next = Epoch { term: 2, run: 1 };
        decider.begin_epoch(4 * SECOND, next, Engine::new(Config::default()));
        assert!(decider.has_stale_grants(4 * SECOND, EPOCH));
        assert!(!decider.has_stale_grants(4 * SECOND, next));
        decider.settle(4 * SECOND, EPOCH, seq, BatchOutcome::Applied);
        assert!(!decider.has_stale_grants(4 * SECOND, EPOCH));
    }

    #[test]
    fn only_a_renewed_grant_reports_the_later_expiry() {
        let (mut decider, now) = (leader(), 5 * SECOND);
        propose(&mut decider, 1, acquire(b"held"));
        propose(&mut decider, 2, acquire(b"released"));
        propose(&mut decider, 3, Request::Release { token: 2, key: b"released" });
        let renewal = decider.renew_pending_grants(now).unwrap();
        let (_, batch) = decider.seal().unwrap();
        assert!(batch.effects().eq([Effect::Renew { key: b"held", token: 1, lease_secs: 9, held_secs: 5 }]));

        decider.confirm_renewed_grants(now);
        (1..=renewal).for_each(|seq| decider.settle(now, EPOCH, seq, BatchOutcome::Applied));
        assert_eq!(responses(&mut decider), ["granted 1 until 14000", "granted 2 until 9000", "released 2"]);
    }

    #[test]
    fn a_committed_release_is_acknowledged_early_unless_it_would_overtake_a_grant() {
        let mut decider = leader();
        for key in [b"a", b"b"] {
            let seq = propose(&mut decider, 1, acquire(key));
            decider.settle(0, EPOCH, seq, BatchOutcome::Applied);
        }
        assert_eq!(responses(&mut decider).len(), 2);

        propose(&mut decider, 1, acquire(b"c"));
        propose(&mut decider, 1, Request::Release { token: 3, key: b"c" });
        let committed = propose(&mut decider, 1, Request::Release { token: 1, key: b"a" });
        propose(&mut decider, 1, Request::Release { token: 2, key: b"b" });
        decider.acknowledge_holders(committed);
        assert_eq!(responses(&mut decider), ["released 1"]);
    }

    #[test]
    fn a_new_leader_prolongs_only_the_grants_that_committed_late() {
        let (config, mut table, now) = (Config::default(), Table::new([1, 2]), 8 * SECOND);
        for (token, key) in (1..).zip([b"a", b"b", b"c"]) {
            table.apply(0, Effect::Grant { key, owner: token, token, lease_secs: 9 }).unwrap();
        }
        let mut engine = Engine::restore(now, config, &table);
        engine.prolong_late_grants(now, &table, 2);

        let grace_end = now + u64::from(config.place_grace_secs) * SECOND;
        let held = [9 * SECOND, grace_end - 1, grace_end].map(|now| {
            engine.handle(now, Input::Tick);
            [b"a", b"b", b"c"].map(|key| engine.locks.find(key).is_some())
        });
        assert_eq!(held, [[false, false, true], [false, false, true], [false; 3]]);
    }
}
