//! Builds a new leader's engine from the replicated table.
//!
//! Every field of the engine is replicated, derived or safe to lose. A new field needs a row here.
//!
//! | State | After a failover |
//! |---|---|
//! | Grant: key, owner, token, share, value, lease | Replicated. The lease runs from its proposal. |
//! | Grant: `held_since` | Derived. Each table counts the hold time, and renewals log it. |
//! | Grant: `verified`, `is_unclaimed`; `reservations` | Replicated as a [reservation](crate::engine::reservation). A grant without one counts as in use. |
//! | `deferrals` | Replicated as a [lease and a marker](crate::requests::defer), which round the time up to a second. |
//! | Grant: `claims` | Lost. Each leader allows one more claim at the hold limit, or restarts a hold that no client has received. |
//! | Grant: `connection` | Lost. It is only reported, and the next renewal sets it. |
//! | Grant: `timing`; waiter: `earlier_wait_secs` | Lost. They are only reported. |
//! | Waiter: key, owner, `arrival`, `limit`, `wait_secs` | Replicated with a delay. A waiter without an entry loses its position, and its attach reports that. |
//! | Waiter: `connection`, `received`, a changed `lease_secs` | Lost. The attach sets them, also for a grant that precedes it. |
//! | Waiter: an extended deadline | Lost. The wait restarts at the maximum, and the client enforces its own deadline. |
//! | Waiter: `position`, `keeps_place`, `is_replicated` | Derived from the entries and their order. |
//! | `tombstones`, `next_token` | Replicated. Tombstone quotas end with their connections. |
//! | `leases`, `admissible`, `backlog_at`, `restored_queues`, occupancy, indexes | Derived. |
//! | `tenants` | The quotas are local to each node, and the usage is derived. |
//! | `connections` | Lost. Waiters and reserved grants get a new grace period to find the leader. |
//! | `observers` | Lost. Clients repeat the request with the last token that they have seen. |
//! | `pipeline` | Lost. No response that depends on an uncommitted batch has been sent. |
//! | `renews`, `extended_records`, `long_deferrals` | Derived from the feature level, by the caller. |
//! | `limits`, `place_grace_secs`, `max_hold_secs`, `seed`, `mode`, `stats`, `recording`, `expired` | Local to each node. |

use std::collections::BTreeMap;
use std::hint::black_box;

use crate::config::Config;
use crate::engine::Engine;
use crate::replication::table::{LockRef, QueueEntryRef, Table};
use crate::state::deferrals::Deferral;
use crate::state::grant::{Grant, GrantId, Holder};
use crate::state::lease::seconds;
use crate::state::locks::Lock;
use crate::state::waiters::NewWaiter;
use crate::types::{ConnId, Effect, Nanos, SECOND, Share};

/// The cache misses of this many keys overlap. One after another, they would dominate the time for a large table.
const PREFETCH_KEYS: usize = 32;

impl Engine {
    /// Creates the engine of a new leader from its lock table.
    ///
    /// The caller must have applied an entry of its own term, so that no earlier decision can still
    /// commit. Leases and tombstones keep the start times in the table; any that have already
    /// expired are due at the first [`Tick`](crate::Input::Tick). Replicated waiters keep their
    /// order and have a grace period from `now` in which to reattach. Those with a limit also get a
    /// new wait of 255 s, and those that fit are admitted at the first input. A grant that the log
    /// records as unclaimed is revoked unless its owner reattaches within the same period.
    ///
    /// The first token is the greater of the table's next token and the one in `config`. The engine
    /// must use the same clock as the table.
    #[must_use]
    pub fn restore(now: Nanos, config: Config, table: &Table) -> Self {
        let mut engine = Self::new(config);
        engine.next_token =
            table.last_token().checked_add(1).map(|token| token.max(config.next_token.max(1)));

        // Timer lists are sorted by deadline, so inserting in order makes each insertion O(1).
        let shares = table.shares().filter(|_| !fault!(RestoreDropsShares));
        let mut shares = shares.collect::<Vec<_>>();
        shares.sort_unstable_by_key(|(held, _)| (held.since, held.token));
        let mut locks = table.locks().collect::<Vec<_>>();
        locks.sort_unstable_by_key(|held| (held.since, held.token));
        engine.locks.reserve(table.held());
        let mut shares = shares.into_iter().peekable();
        for chunk in locks.chunks(PREFETCH_KEYS) {
            black_box(chunk.iter().filter_map(|held| held.key.first()).fold(0, |sum, byte| sum ^ byte));
            engine.locks.prefetch(chunk.iter().map(|held| held.key));
            for &held in chunk {
                while let Some((earlier, share)) =
                    shares.next_if(|(it, _)| (it.since, it.token) < (held.since, held.token))
                {
                    engine.restore_grant(earlier, Some(share));
                }
                engine.restore_grant(held, None);
            }
        }
        shares.for_each(|(held, share)| engine.restore_grant(held, Some(share)));
        for (key, value) in table.values() {
            if let Some(lock) = engine.locks.find(key) {
                engine.locks.set_value(lock, value);
            }
        }

        let mut tombstones = table.tombstones().collect::<Vec<_>>();
        tombstones.sort_unstable_by_key(|tombstone| (tombstone.since, tombstone.owner, tombstone.key));
        for tombstone in tombstones {
            engine.tombstones.insert(tombstone.owner, tombstone.key);
            engine.tombstones.committed(tombstone.owner, tombstone.key, tombstone.since);
        }
        engine.restore_waiters(now, table);
        engine.restore_reservations(now, table);
        engine.restore_deferrals(table);
        if engine.connections.get(ConnId::FORMER).is_some() {
            // Limits do not apply to queue entries that were already admitted.
            engine.connections.entry(ConnId::FORMER).has_attached = true;
            engine.connections.detach(now, ConnId::FORMER, engine.place_grace_secs.max(1));
        }
        engine
    }

    fn restore_grant(&mut self, held: LockRef<'_>, share: Option<Share>) {
        let lock =
            share.and_then(|_| self.locks.find(held.key)).unwrap_or_else(|| self.locks.insert(held.key));
        let holder = Holder { connection: ConnId::FORMER, owner: held.owner, token: held.token };
        let held_since = seconds(held.since).saturating_sub_unsigned(held.held_secs);
        // A previous leader may have acknowledged this grant.
        let grant = Grant { verified: true, ..Grant::new(holder, held_since, held.lease_secs) };
        let Some((id, _)) = self.locks.add_grant(lock, grant, share) else { return };
        let secs = if fault!(ExpiresRestoredLeases) { 1 } else { held.lease_secs };
        if let Some(grant) = self.locks.grant_mut(id) {
            grant.lease = Some(self.leases.set(held.since, u16::from(secs), id));
        }
    }

    /// Restores the replicated waiters, ahead of any that arrive at this leader.
    fn restore_waiters(&mut self, now: Nanos, table: &Table) {
        let mut places = table.places().filter(QueueEntryRef::is_waiter).collect::<Vec<_>>();
        if fault!(NewLeaderReversesQueues) {
            places.reverse();
        }
        if fault!(NewLeaderDropsQueues) {
            places.clear();
        }
        let mut with_limit = Vec::new();
        for QueueEntryRef { key, owner, place, wait_secs, lease_secs, limit, since } in places {
            let Some(lock) = self.locks.find(key) else {
                self.pipeline.stage(Effect::Leave { place });
                continue;
            };
            let since = if fault!(NewLeaderRestartsWaits) { now } else { since };
            // This wait restarts below. Its entry may date from a change of the limit, and that time would
            // delay the start of every wait that is inserted after it.
            let since = if limit > 0 && !fault!(RestoresOldDeadline) { 0 } else { since };
            let connection = ConnId::FORMER;
            let new_waiter = NewWaiter {
                connection,
                owner,
                received: since,
                wait_secs,
                lease_secs,
                limit,
                keeps_place: true,
            };
            let Some(id) = self.join(lock, new_waiter) else { continue };
            self.waiters.restored(id, place);
            let length = self.locks.get(lock).map_or(0, Lock::waiters);
            self.restored_queues = (self.restored_queues.0.max(length), self.waiters.len());
            with_limit.extend((limit > 0).then_some((id, lock)));
        }
        // A second pass, because no wait starts before that of an earlier insertion.
        for (id, lock) in with_limit {
            if !fault!(RestoresOldDeadline) {
                self.waiters.extend(id, now, u8::MAX);
            }
            // The waiter ahead of this one may not have been replicated.
            if !fault!(NoAdmissionOnRestore) {
                self.update_admissible(lock);
            }
        }
        self.backlog_at = now;
    }

    /// Continues the deferred releases, each from the end of its restored lease.
    fn restore_deferrals(&mut self, table: &Table) {
        let markers =
            table.places().filter_map(|it| it.deferral().map(|(token, secs)| (token, (it.place, secs))));
        let mut markers: BTreeMap<u64, (u64, u64)> = markers.collect();
        let Some(last) = markers.values().map(|&(marker, _)| marker).max() else { return };
        self.waiters.skip_entry_number(last);
        for held in table.locks().chain(table.shares().map(|(held, _)| held)) {
            if let Some((marker, further_secs)) = markers.remove(&held.token)
                && let Some(id) = self.locks.find_grant(held.key, held.token)
                && let Some(grant) = self.locks.grant_mut(id)
            {
                grant.timing.set_finished(true);
                let further_secs = if fault!(RestoreShortensDeferrals) { 0 } else { further_secs };
                let delay = further_secs.saturating_add(held.lease_secs.into()).saturating_mul(SECOND);
                self.deferrals.insert(id, Deferral { release_at: held.since.saturating_add(delay), marker });
            }
        }
        markers.into_values().for_each(|(place, _)| self.pipeline.stage(Effect::Leave { place }));
    }

    /// Marks the restored grants that have a reservation as unclaimed.
    fn restore_reservations(&mut self, now: Nanos, table: &Table) {
        let reservations = || table.places().filter_map(|it| Some((it.reserved_token()?, it.place)));
        let mut grants: BTreeMap<u64, Option<GrantId>> =
            reservations().map(|(token, _)| (token, None)).collect();
        if grants.is_empty() {
            return;
        }
        for held in table.locks().chain(table.shares().map(|(held, _)| held)) {
            if let Some(id) = grants.get_mut(&held.token) {
                *id = self.locks.find_grant(held.key, held.token);
            }
        }
        self.connections.entry(ConnId::FORMER);
        for (token, place) in reservations() {
            self.waiters.skip_entry_number(place);
            if let Some(id) = grants.remove(&token).flatten()
                && let Some(grant) = self.locks.grant_mut(id)
                && !fault!(RestoresUnclaimedAsDelivered)
            {
                grant.verified = false;
                self.reservations.insert(id, place);
                self.keep_unclaimed(now, ConnId::FORMER, (id, token));
            } else {
                self.pipeline.stage(Effect::Leave { place });
            }
        }
    }
}
