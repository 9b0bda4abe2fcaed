//! Inputs other than requests: disconnects, timers, batch outcomes and the end of the epoch.

use std::collections::BTreeSet;

use ticketing_engine::{Answer, ConnId, Effect, Nanos, SECOND, Seq};

use super::{Key, Kind, Lock, Model, TOMBSTONE_SECS, Tombstone, Waiter, rejection};

impl Model {
    pub(super) fn close(&mut self, now: Nanos, conn: ConnId) {
        self.closed.insert(conn);
        self.detached.remove(&conn);
        self.stop_waiting(conn);
        // A committed grant whose response has not been drained counts as undelivered, like one in flight.
        let mut unsent = self.unsent();
        unsent.extend(
            self.unclaimed.extract_if(.., |(of, ..)| *of == conn).map(|(_, token, key)| (token, key)),
        );
        unsent.sort_unstable();
        self.revoke(now, unsent);
    }

    /// Detaches a connection whose client may reconnect.
    pub(super) fn detach(&mut self, now: Nanos, conn: ConnId) {
        self.drop_observers(conn);
        let unsent = self.pipeline.undelivered(&BTreeSet::from([conn]));
        let has_places = self.pending_acquires(conn) > 0
            || !unsent.is_empty()
            || self.unclaimed.iter().any(|(of, ..)| *of == conn);
        if !has_places || self.grace_secs == 0 || self.retired {
            return self.close(now, conn);
        }
        self.closed.insert(conn);
        let grace = self.timer(now, Kind::Grace, u16::from(self.grace_secs));
        self.detached.insert(conn, grace);
        for (_, token, key) in unsent {
            self.keep_unclaimed(now, conn, token, key);
        }
    }

    /// Holds a grant for its owner, extending a short lease to the grace period.
    pub(super) fn keep_unclaimed(&mut self, now: Nanos, conn: ConnId, token: u64, key: Key) {
        if !self.unclaimed.insert((conn, token, key)) {
            return;
        }
        if let Some(lock) = self.lock_mut(key, token) {
            lock.reported_secs = None;
        }
        self.reserve(token, key);
        let grace = u64::from(self.grace_secs) * SECOND;
        let is_short =
            |lock: &Lock| lock.key == key && lock.lease.is_some_and(|lease| lease.due < now + grace);
        if self.locks.get(&token).is_some_and(is_short) {
            let lease = self.timer(now, Kind::Lease, u16::from(self.grace_secs));
            self.lock_mut(key, token).unwrap().lease = Some(lease);
        }
    }

    /// Returns the unsent grants that no client will claim.
    fn unsent(&self) -> Vec<(u64, Key)> {
        let unsent = self.pipeline.undelivered(&self.closed).into_iter();
        unsent
            .filter(|(conn, ..)| !self.detached.contains_key(conn))
            .map(|(_, token, key)| (token, key))
            .collect()
    }

    pub(super) fn is_revocable(&self, token: u64, key: Key) -> bool {
        self.locks.get(&token).is_some_and(|lock| lock.key == key && !lock.verified)
    }

    pub(super) fn undelivered(&mut self, now: Nanos, token: u64, key: Key) {
        self.revoke(now, vec![(token, key)]);
    }

    /// Releases locks whose grant reached no client. A grant that a verify confirmed stays.
    fn revoke(&mut self, now: Nanos, grants: Vec<(u64, Key)>) {
        for (token, key) in grants {
            if self.is_revocable(token, key) && !self.retired {
                self.end(now, token, false);
            }
        }
    }

    pub(super) fn tick(&mut self, now: Nanos) {
        if self.retired {
            return;
        }
        for _ in 0..self.limits.timers_per_tick {
            let Some(timer) = self.earliest_timer().filter(|timer| timer.due <= now) else { return };
            match timer.kind {
                Kind::Wait => {
                    let waiter = self.remove_waiters(|waiter| waiter.wait == timer)[0];
                    self.respond(
                        waiter.conn,
                        waiter.key,
                        Answer::TimedOut { owner: waiter.owner, key: waiter.key },
                    );
                }
                Kind::Lease | Kind::Deferral => self.elapse(now, timer),
                Kind::Grace => {
                    let (&conn, _) = self.detached.iter().find(|(_, grace)| **grace == timer).unwrap();
                    self.close(now, conn);
                }
                Kind::Observer => {
                    let (&id, _) = self.observers.iter().find(|(_, it)| it.wait == timer).unwrap();
                    self.complete_observer(id);
                }
                Kind::Tombstone => {
                    let index = self.tombstones.iter().position(|tomb| tomb.age == Some(timer)).unwrap();
                    let Tombstone { owner, key, .. } = self.tombstones.remove(index);
                    self.effect(Effect::RemoveTombstone { key, owner });
                }
            }
        }
    }

    pub(super) fn committed(&mut self, now: Nanos, seq: Seq) {
        self.pipeline.commit(seq);
        while let Some(effects) = self.pipeline.settle_next() {
            if !self.retired {
                self.begin(now, effects);
            }
        }
    }

    fn begin(&mut self, now: Nanos, effects: Vec<Effect<'static>>) {
        let unsent = self.pipeline.undelivered(&self.closed);
        for effect in effects {
            match effect {
                Effect::Grant { key, token, lease_secs, .. }
                | Effect::Share { key, token, lease_secs, .. }
                | Effect::HandOff { key, token, lease_secs, .. } => {
                    let lease = self.timer(now, Kind::Lease, u16::from(lease_secs));
                    if let Some(lock) = self.lock_mut(key, token) {
                        lock.lease = Some(lease);
                    }
                    let of = unsent.iter().find(|(_, unsent, _)| *unsent == token).map(|&(conn, ..)| conn);
                    if let Some(conn) = of.filter(|conn| self.detached.contains_key(conn)) {
                        self.keep_unclaimed(now, conn, token, key);
                    } else if of.is_some() {
                        self.undelivered(now, token, key);
                    }
                }
                Effect::AddTombstone { key, owner } => {
                    let age = self.timer(now, Kind::Tombstone, TOMBSTONE_SECS);
                    let is_match = |tomb: &&mut Tombstone| (tomb.owner, tomb.key) == (owner, key);
                    self.tombstones.iter_mut().find(is_match).unwrap().age = Some(age);
                }
                Effect::Release { .. }
                | Effect::Expire { .. }
                | Effect::Renew { .. }
                | Effect::Declare { .. }
                | Effect::Wait { .. }
                | Effect::WaitWithLimit { .. }
                | Effect::Leave { .. }
                | Effect::RemoveTombstone { .. } => {}
            }
        }
    }

    /// Later decisions depend on a lost batch, so the epoch ends.
    pub(super) fn lost(&mut self, seq: Seq, replacement: impl Fn(Key, Answer<'static>) -> Answer<'static>) {
        if self.pipeline.lose(seq, replacement) {
            self.retire();
        }
    }

    /// Replicates, oldest first, the waiters that can reattach and were already waiting at the previous call.
    pub(super) fn write_places(&mut self, now: Nanos, all: bool) {
        if self.retired || self.grace_secs == 0 {
            return;
        }
        let mut unreplicated = self.waiters.iter().filter(|it| it.keeps_place && !it.is_replicated);
        if all {
            (self.old_before, self.young_from) = (self.next_arrival, self.next_arrival);
        } else if !unreplicated.any(|it| it.arrival < self.old_before) {
            self.old_before = std::mem::replace(&mut self.young_from, self.next_arrival);
        }
        let mut room =
            self.limits.places as usize - self.waiters.iter().filter(|it| it.is_replicated).count();
        if !all {
            room = room.min(self.limits.places_at_a_time as usize);
        }
        let mut places = Vec::new();
        for waiter in self.waiters.iter_mut().filter(|it| it.keeps_place && !it.is_replicated) {
            if waiter.arrival < self.old_before && room > 0 {
                waiter.is_replicated = true;
                room -= 1;
                places.push(*waiter);
            }
        }
        for Waiter { owner, key, lease_secs, limit, wait, arrival: place, .. } in places {
            if limit > 0 {
                self.effect(Effect::WaitWithLimit { key, owner, place, lease_secs, limit });
                continue;
            }
            let waited_ms =
                u32::try_from((now - (wait.due - u64::from(wait.secs) * SECOND)) / 1_000_000).unwrap();
            let wait_secs = wait.secs.try_into().unwrap();
            self.effect(Effect::Wait { key, owner, place, wait_secs, waited_ms, lease_secs });
        }
    }

    pub(super) fn drain_server(&mut self) {
        if !self.drained && !self.retired {
            self.drained = true;
            self.reject_all(|waiter| !waiter.is_replicated);
            self.reject_observers();
        }
    }

    pub(super) fn retire(&mut self) {
        if self.retired {
            return;
        }
        self.retired = true;
        self.pipeline.abandon(rejection(self.can_reattach.clone()));
        self.reject_all(|_| true);
        self.reject_observers();
        self.detached.clear();
    }
}
