//! Restores a model from replicated state.

use ticketing_engine::{Config, ConnId, Nanos, SECOND};

use super::{Kind, Lock, Model, TOMBSTONE_SECS, Timer, Tombstone, Waiter, marker_secs};
use crate::model_table::{ModelQueueEntry, ModelTable};

/// The pseudo-connection of restored waiters.
const FORMER: ConnId = ConnId(u64::MAX);

impl Model {
    pub(crate) fn restore(now: Nanos, config: &Config, model_table: &ModelTable) -> Self {
        let mut model = Self::new(config);
        let next = model_table.last_token.checked_add(1);
        model.next_token = next.map(|next| next.max(config.next_token.max(1)));

        let mut locks = model_table.grants();
        locks.sort_by_key(|(_, lock, _)| (lock.since, lock.token));
        for (key, lock, share) in locks {
            let lease = Some(model.timer(lock.since, Kind::Lease, u16::from(lock.lease_secs)));
            let (owner, token) = (lock.owner, lock.token);
            // A previous leader may have acknowledged this grant.
            let mut restored = Lock::new(lock.since, (key, owner, token), lock.lease_secs, share);
            restored.held_since -= i64::from(lock.held_secs);
            let value = model_table.values.get(key).copied();
            model.locks.insert(token, Lock { lease, value, verified: true, ..restored });
        }

        let mut tombstones = model_table.tombstones.iter().collect::<Vec<_>>();
        tombstones.sort_by_key(|&(&tombstone, &since)| (since, tombstone));
        for (&(owner, key), &since) in tombstones {
            let age = Some(model.timer(since, Kind::Tombstone, TOMBSTONE_SECS));
            model.tombstones.push(Tombstone { owner, key, by: None, age });
        }

        for (&arrival, &ModelQueueEntry { key, owner, wait_secs, lease_secs, limit, since }) in
            &model_table.places
        {
            model.next_arrival = arrival + 1;
            if let Some(secs) = marker_secs(key) {
                let lock = model.locks.get_mut(&owner).unwrap();
                lock.deferral = Some(Timer::deferral(lock.lease.unwrap().due + secs * SECOND, arrival));
                continue;
            }
            if key.is_empty() {
                model.reservations.insert(owner, arrival);
                if let Some(lock) = model.locks.get_mut(&owner) {
                    lock.verified = false;
                    let key = lock.key;
                    model.keep_unclaimed(now, FORMER, owner, key);
                } else {
                    model.end_reservation(owner);
                }
                continue;
            }
            if limit == 0 {
                model.latest_received = model.latest_received.max(since);
            }
            let wait = model.timer(model.latest_received, Kind::Wait, wait_secs.into());
            model.waiters.push(Waiter {
                conn: FORMER,
                owner,
                key,
                lease_secs,
                limit,
                received: since,
                wait,
                arrival,
                keeps_place: true,
                is_replicated: true,
            });
        }
        for index in 0..model.waiters.len() {
            if model.waiters[index].limit > 0 {
                model.extend_wait(index, 255, now);
            }
        }
        model.latest_input = now;
        if model_table.places.values().any(|entry| marker_secs(entry.key).is_none()) {
            model.closed.insert(FORMER);
            let grace = model.timer(now, Kind::Grace, u16::from(config.place_grace_secs.max(1)));
            model.detached.insert(FORMER, grace);
        }
        model
    }
}
