//! Builds a new leader's engine from the replicated table.

use crate::config::Config;
use crate::engine::Engine;
use crate::lease::seconds;
use crate::locks::Holder;
use crate::table::{QueueEntryRef, Table};
use crate::types::{ConnId, Effect, Nanos};
use crate::waiters::NewWaiter;

impl Engine {
    /// Creates the engine of a new leader from its lock table.
    ///
    /// The caller must have applied an entry of its own term, so that no earlier decision can still
    /// commit. Leases and tombstones keep the start times in the table; any that have already
    /// expired are due at the first [`Tick`](crate::Input::Tick). Replicated waiters keep their
    /// order and have a grace period from `now` in which to reattach.
    ///
    /// The first token is the greater of the table's next token and the one in `config`. The engine
    /// must use the same clock as the table.
    #[must_use]
    pub fn restore(now: Nanos, config: Config, table: &Table) -> Self {
        let mut engine = Self::new(config);
        engine.next_token =
            table.last_token().checked_add(1).map(|token| token.max(config.next_token.max(1)));

        // Timer lists are sorted by deadline, so inserting in order makes each insertion O(1).
        let mut locks = table.locks().collect::<Vec<_>>();
        locks.sort_unstable_by_key(|held| (held.since, held.token));
        engine.locks.reserve(locks.len());
        for held in locks {
            let holder = Holder { connection: ConnId::FORMER, owner: held.owner, token: held.token };
            let held_since = seconds(held.since).saturating_sub_unsigned(held.held_secs);
            let id = engine.locks.insert(held.key, holder, held_since, held.lease_secs);
            let secs = if fault!(ExpiresRestoredLeases) { 1 } else { held.lease_secs };
            let lease = engine.leases.set(held.since, u16::from(secs), id);
            if let Some(lock) = engine.locks.get_mut(id) {
                lock.lease = Some(lease);
                // A previous leader may have acknowledged this grant.
                lock.verified = true;
            }
        }

        let mut tombstones = table.tombstones().collect::<Vec<_>>();
        tombstones.sort_unstable_by_key(|tombstone| (tombstone.since, tombstone.owner, tombstone.key));
        for tombstone in tombstones {
            engine.tombstones.insert(tombstone.owner, tombstone.key);
            engine.tombstones.committed(tombstone.owner, tombstone.key, tombstone.since);
        }
        engine.restore_waiters(now, table);
        engine
    }

    /// Restores the replicated waiters, ahead of any that arrive at this leader.
    fn restore_waiters(&mut self, now: Nanos, table: &Table) {
        let mut places = table.places().collect::<Vec<_>>();
        if fault!(NewLeaderReversesQueues) {
            places.reverse();
        }
        if fault!(NewLeaderDropsQueues) {
            places.clear();
        }
        for QueueEntryRef { key, owner, place, wait_secs, lease_secs, since } in places {
            let Some(lock) = self.locks.find(key) else {
                self.pipeline.stage(Effect::Leave { place });
                continue;
            };
            let since = if fault!(NewLeaderRestartsWaits) { now } else { since };
            let connection = ConnId::FORMER;
            let new_waiter =
                NewWaiter { connection, owner, received: since, wait_secs, lease_secs, keeps_place: true };
            self.join(lock, new_waiter);
            self.waiters.restored(owner, lock, place);
        }
        if self.waiters.len() > 0 {
            // Limits do not apply to queue entries that were already admitted.
            self.connections.entry(ConnId::FORMER).has_attached = true;
            self.connections.detach(now, ConnId::FORMER, self.place_grace_secs.max(1));
        }
    }
}
