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
//! | Grant: `timing`; waiter: `earlier_wait_secs`; deferral: `finished_at` | Lost. They are only reported. |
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
//! | `limits`, `place_grace_secs`, `max_hold_secs`, `seed`, `mode`, `stats`, `recording`, `expired` | Local to each node. |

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

/// Progress is reported after this many steps. A step handles one item, or compares two.
const STEPS_PER_REPORT: u32 = 32;

/// Counts the work of a restore, so that a watchdog can distinguish a long one from a hung one.
struct Progress<'a> {
    steps: u32,
    report: &'a dyn Fn(),
}

impl Progress<'_> {
    #[inline(always)]
    fn step(&mut self) {
        self.steps = self.steps.wrapping_add(1);
        if self.steps.is_multiple_of(STEPS_PER_REPORT) {
            (self.report)();
        }
    }

    fn sort<T, K: Ord>(&mut self, items: &mut [T], key: impl Fn(&T) -> K) {
        items.sort_unstable_by(|one, other| {
            self.step();
            key(one).cmp(&key(other))
        });
    }

    fn sorted<T, K: Ord>(&mut self, items: impl Iterator<Item = T>, key: impl Fn(&T) -> K) -> Vec<T> {
        let mut items = items.inspect(|_| self.step()).collect::<Vec<_>>();
        self.sort(&mut items, key);
        items
    }
}

/// What a reservation or a deferral marker needs to know of the grant that it names by its token.
#[derive(Clone, Copy)]
struct RestoredGrant {
    token: u64,
    id: GrantId,
    since: Nanos,
    lease_secs: u8,
}

/// The queue entry that marks a deferred release.
#[derive(Clone, Copy)]
struct Marker {
    token: u64,
    place: u64,
    further_secs: u64,
}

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
        Self::restore_with_progress(&|| now, config, table, &|| ())
    }

    /// Like [`Self::restore`], and calls `report` after every few items, so it must be cheap. A large table takes
    /// seconds, in which no client can reattach, so the grace period starts at the last reading of `clock`.
    #[must_use]
    pub fn restore_with_progress(
        clock: &dyn Fn() -> Nanos,
        config: Config,
        table: &Table,
        report: &dyn Fn(),
    ) -> Self {
        let progress = &mut Progress { steps: 0, report };
        let mut engine = Self::new(config);
        engine.next_token =
            table.last_token().checked_add(1).map(|token| token.max(config.next_token.max(1)));

        let (mut waiters, mut reservations, mut markers) = (Vec::new(), Vec::new(), Vec::new());
        for entry in table.places() {
            progress.step();
            if let Some(token) = entry.reserved_token() {
                reservations.push((token, entry.place));
            } else if let Some((token, further_secs)) = entry.deferral() {
                markers.push(Marker { token, place: entry.place, further_secs });
            } else {
                waiters.push(entry);
            }
        }
        // Looking the grants up again by key would cost several cache misses each.
        let (needs_grants, mut grants) = (!reservations.is_empty() || !markers.is_empty(), Vec::new());
        engine.restore_grants(table, progress, |grant| grants.extend(needs_grants.then_some(grant)));
        progress.sort(&mut grants, |grant| grant.token);
        for (key, value) in table.values() {
            progress.step();
            if let Some(lock) = engine.locks.find(key) {
                engine.locks.set_value(lock, value);
            }
        }

        for tombstone in progress.sorted(table.tombstones(), |it| (it.since, it.owner, it.key)) {
            progress.step();
            engine.tombstones.insert(tombstone.owner, tombstone.key);
            engine.tombstones.committed(tombstone.owner, tombstone.key, tombstone.since);
        }
        engine.restore_waiters(clock(), waiters, progress);
        engine.restore_reservations(clock(), &reservations, &grants, progress);
        engine.restore_deferrals(markers, grants, progress);
        if engine.connections.get(ConnId::FORMER).is_some() {
            // Limits do not apply to queue entries that were already admitted.
            engine.connections.entry(ConnId::FORMER).has_attached = true;
            engine.connections.detach(clock(), ConnId::FORMER, engine.place_grace_secs.max(1));
        }
        engine
    }

    fn restore_grants(
        &mut self,
        table: &Table,
        progress: &mut Progress<'_>,
        mut on_restored: impl FnMut(RestoredGrant),
    ) {
        // Timer lists are sorted by deadline, so inserting in order makes each insertion O(1).
        let shares = table.shares().filter(|_| !fault!(RestoreDropsShares));
        let mut shares = progress.sorted(shares, |(held, _)| (held.since, held.token)).into_iter().peekable();
        let locks = progress.sorted(table.locks(), |held| (held.since, held.token));
        let mut restore = |engine: &mut Self, held: LockRef<'_>, share| {
            progress.step();
            if let Some(id) = engine.restore_grant(held, share) {
                on_restored(RestoredGrant {
                    token: held.token,
                    id,
                    since: held.since,
                    lease_secs: held.lease_secs,
                });
            }
        };
        self.locks.reserve(table.held());
        for chunk in locks.chunks(PREFETCH_KEYS) {
            black_box(chunk.iter().filter_map(|held| held.key.first()).fold(0, |sum, byte| sum ^ byte));
            self.locks.prefetch(chunk.iter().map(|held| held.key));
            for &held in chunk {
                while let Some((earlier, share)) =
                    shares.next_if(|(it, _)| (it.since, it.token) < (held.since, held.token))
                {
                    restore(self, earlier, Some(share));
                }
                restore(self, held, None);
            }
        }
        shares.for_each(|(held, share)| restore(self, held, Some(share)));
    }

    fn restore_grant(&mut self, held: LockRef<'_>, share: Option<Share>) -> Option<GrantId> {
        let lock =
            share.and_then(|_| self.locks.find(held.key)).unwrap_or_else(|| self.locks.insert(held.key));
        let holder = Holder { connection: ConnId::FORMER, owner: held.owner, token: held.token };
        let held_since = seconds(held.since).saturating_sub_unsigned(held.held_secs);
        // A previous leader may have acknowledged this grant.
        let grant = Grant { verified: true, ..Grant::new(holder, held_since, held.lease_secs) };
        let (id, _) = self.locks.add_grant(lock, grant, share)?;
        let secs = if fault!(ExpiresRestoredLeases) { 1 } else { held.lease_secs };
        if let Some(grant) = self.locks.grant_mut(id) {
            grant.lease = Some(self.leases.set(held.since, u16::from(secs), id));
        }
        Some(id)
    }

    /// Restores the replicated waiters, ahead of any that arrive at this leader.
    fn restore_waiters(
        &mut self,
        now: Nanos,
        mut places: Vec<QueueEntryRef<'_>>,
        progress: &mut Progress<'_>,
    ) {
        if fault!(NewLeaderReversesQueues) {
            places.reverse();
        }
        if fault!(NewLeaderDropsQueues) {
            places.clear();
        }
        let mut with_limit = Vec::new();
        for QueueEntryRef { key, owner, place, wait_secs, lease_secs, limit, since } in places {
            progress.step();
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
            progress.step();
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

    /// Continues the deferred releases, each from the end of its restored lease. `grants` is sorted by token.
    fn restore_deferrals(
        &mut self,
        mut markers: Vec<Marker>,
        mut grants: Vec<RestoredGrant>,
        progress: &mut Progress<'_>,
    ) {
        let Some(last) = markers.last() else { return };
        self.waiters.skip_entry_number(last.place);
        progress.sort(&mut markers, |marker| (marker.token, marker.place));
        let mut orphans = Vec::new();
        // Descending, because a B-tree searches each node from its lowest key.
        for Marker { token, place, further_secs } in markers.into_iter().rev() {
            progress.step();
            while !fault!(RestoresOnlyNewestDeferrals) && grants.pop_if(|held| held.token > token).is_some() {
            }
            if let Some(held) = grants.pop_if(|held| held.token == token)
                && let Some(grant) = self.locks.grant_mut(held.id)
            {
                grant.timing.set_finished();
                let further_secs = if fault!(RestoreShortensDeferrals) { 0 } else { further_secs };
                let delay = further_secs.saturating_add(held.lease_secs.into()).saturating_mul(SECOND);
                self.deferrals.insert(
                    held.id,
                    Deferral {
                        release_at: held.since.saturating_add(delay),
                        marker: place,
                        finished_at: None,
                    },
                );
            } else {
                orphans.push(place);
            }
        }
        orphans.into_iter().rev().for_each(|place| self.pipeline.stage(Effect::Leave { place }));
    }

    /// Marks the grants that have a reservation, which is a token and an entry number, as unclaimed. `grants` is
    /// sorted by token.
    fn restore_reservations(
        &mut self,
        now: Nanos,
        reservations: &[(u64, u64)],
        grants: &[RestoredGrant],
        progress: &mut Progress<'_>,
    ) {
        for &(token, place) in reservations {
            progress.step();
            self.connections.entry(ConnId::FORMER);
            self.waiters.skip_entry_number(place);
            if let Ok(index) = grants.binary_search_by_key(&token, |held| held.token)
                && let Some(&RestoredGrant { id, .. }) = grants.get(index)
                && !self.reservations.contains_key(&id)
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

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    const ITEMS: u64 = 4096;

    /// The steps that the restore of a table reports. `effects` returns those of one key and token.
    fn steps(effects: impl Fn(&[u8], u64) -> Vec<Effect<'_>>) -> u64 {
        let (mut table, steps) = (Table::new([1, 2]), Cell::new(0));
        for token in 1..=ITEMS {
            for effect in effects(token.to_string().as_bytes(), token) {
                table.apply(token, effect).unwrap();
            }
        }
        let report = || steps.update(|steps| steps + u64::from(STEPS_PER_REPORT));
        drop(Engine::restore_with_progress(&|| SECOND, Config::default(), &table, &report));
        steps.get()
    }

    const fn grant(key: &[u8], token: u64) -> Effect<'_> {
        Effect::Grant { key, owner: 0, token, lease_secs: 9 }
    }

    const fn entry(key: &[u8], token: u64) -> Effect<'_> {
        Effect::Wait { key, owner: token, place: token, wait_secs: 9, waited_ms: 0, lease_secs: 9 }
    }

    #[test]
    fn the_grace_period_starts_when_the_restore_ends() {
        let (config, mut table, now) = (Config::default(), Table::new([1, 2]), Cell::new(0));
        table.apply(0, grant(b"k", 1)).unwrap();
        (1..=20).for_each(|place| table.apply(0, entry(b"k", place)).unwrap());
        let mut engine =
            Engine::restore_with_progress(&|| now.get(), config, &table, &|| now.set(4 * SECOND));
        let grace_end = (4 + u64::from(config.place_grace_secs)) * SECOND;
        let waiters = [grace_end - 1, grace_end].map(|now| {
            engine.handle(now, crate::Input::Tick);
            engine.waiters.len()
        });
        assert_eq!(waiters, [20, 0]);
    }

    #[test]
    fn every_kind_of_item_reports_progress() {
        // Each item is collected, compared with about twelve others, and inserted.
        let locks = steps(|key, token| vec![grant(key, token)]);
        let shares = steps(|key, token| {
            vec![Effect::Share { key, owner: 0, token, lease_secs: 9, generation: token, slot: 0, limit: 2 }]
        });
        let tombstones = steps(|key, owner| vec![Effect::AddTombstone { key, owner }]);
        assert!(locks.min(shares).min(tombstones) > 12 * ITEMS, "{locks} {shares} {tombstones}");

        // These accompany a lock, and add a constant number of steps to it.
        let values = steps(|key, token| vec![grant(key, token), Effect::Declare { key, token, value: b"v" }]);
        let waiters = steps(|key, token| vec![grant(key, token), entry(key, token)]);
        let reservations = steps(|key, token| vec![grant(key, token), entry(b"", token)]);
        let deferrals = steps(|key, token| vec![grant(key, token), entry(b"deferred 900", token)]);
        assert_eq!(
            [values, waiters, reservations, deferrals].map(|steps| (steps - locks).div_ceil(ITEMS)),
            [1, 2, 3, 4]
        );
    }
}
