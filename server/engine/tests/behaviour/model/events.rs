//! What happens without a request: connections end, time passes, batches have their fate, the epoch ends.

use std::collections::BTreeSet;

use ticketing_engine::{Answer, ConnId, Effect, Nanos, SECOND, Seq};

use super::{Key, Kind, Lock, Model, TOMBSTONE_SECS, Tombstone, Waiter, refusal};

impl Model {
    pub(super) fn close(&mut self, now: Nanos, conn: ConnId) {
        self.closed.insert(conn);
        self.away.remove(&conn);
        self.take_out(|waiter| waiter.conn == conn);
        // A grant that committed, but whose answer was not drained yet, is as
        // undelivered as one in flight.
        let mut unheard = self.unheard();
        unheard.extend(
            self.unclaimed.extract_if(.., |(of, ..)| *of == conn).map(|(_, token, key)| (token, key)),
        );
        unheard.sort_unstable();
        self.give_back(now, unheard);
    }

    /// A connection ends, and its client may come back on another one.
    pub(super) fn part(&mut self, now: Nanos, conn: ConnId) {
        let unheard = self.turns.undelivered(&BTreeSet::from([conn]));
        let has_places = self.pending_acquires(conn) > 0
            || !unheard.is_empty()
            || self.unclaimed.iter().any(|(of, ..)| *of == conn);
        if !has_places || self.grace_secs == 0 || self.retired {
            return self.close(now, conn);
        }
        self.closed.insert(conn);
        let grace = self.timer(now, Kind::Grace, u16::from(self.grace_secs));
        self.away.insert(conn, grace);
        for (_, token, key) in unheard {
            self.keep(now, conn, token, key);
        }
    }

    /// A grant waits for its owner, for as long as that may take.
    pub(super) fn keep(&mut self, now: Nanos, conn: ConnId, token: u64, key: Key) {
        if !self.unclaimed.insert((conn, token, key)) {
            return;
        }
        if let Some(lock) = self.locks.get_mut(key).filter(|lock| lock.token == token) {
            lock.told_secs = None;
        }
        let grace = u64::from(self.grace_secs) * SECOND;
        let is_short =
            |lock: &Lock| lock.token == token && lock.lease.is_some_and(|lease| lease.due < now + grace);
        if self.locks.get(key).is_some_and(is_short) {
            let lease = self.timer(now, Kind::Lease, u16::from(self.grace_secs));
            self.locks.get_mut(key).unwrap().lease = Some(lease);
        }
    }

    /// Grants that reached nobody, and for which nobody will come.
    fn unheard(&self) -> Vec<(u64, Key)> {
        let unheard = self.turns.undelivered(&self.closed).into_iter();
        unheard
            .filter(|(conn, ..)| !self.away.contains_key(conn))
            .map(|(_, token, key)| (token, key))
            .collect()
    }

    pub(super) fn relies_on_nobody(&self, token: u64, key: Key) -> bool {
        self.locks.get(key).is_some_and(|lock| lock.token == token && !lock.verified)
    }

    pub(super) fn undelivered(&mut self, now: Nanos, token: u64, key: Key) {
        self.give_back(now, vec![(token, key)]);
    }

    /// Frees locks whose grant reached nobody. One that a verify was told of is
    /// relied upon and stays.
    fn give_back(&mut self, now: Nanos, grants: Vec<(u64, Key)>) {
        for (token, key) in grants {
            if self.relies_on_nobody(token, key) && !self.retired {
                self.end(now, key, false);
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
                    let waiter = self.take_out(|waiter| waiter.wait == timer)[0];
                    self.say(
                        waiter.conn,
                        waiter.key,
                        Answer::TimedOut { owner: waiter.owner, key: waiter.key },
                    );
                }
                Kind::Lease => {
                    let (&key, _) = self.locks.iter().find(|(_, lock)| lock.lease == Some(timer)).unwrap();
                    self.end(now, key, true);
                }
                Kind::Grace => {
                    let (&conn, _) = self.away.iter().find(|(_, grace)| **grace == timer).unwrap();
                    self.close(now, conn);
                }
                Kind::Tombstone => {
                    let index = self.tombstones.iter().position(|tomb| tomb.age == Some(timer)).unwrap();
                    let Tombstone { owner, key, .. } = self.tombstones.remove(index);
                    self.effect(Effect::Forget { key, owner });
                }
            }
        }
    }

    pub(super) fn committed(&mut self, now: Nanos, seq: Seq) {
        self.turns.commit(seq);
        while let Some(effects) = self.turns.settle_next() {
            if !self.retired {
                self.begin(now, effects);
            }
        }
    }

    fn begin(&mut self, now: Nanos, effects: Vec<Effect<'static>>) {
        let unheard = self.turns.undelivered(&self.closed);
        for effect in effects {
            match effect {
                Effect::Grant { key, token, lease_secs, .. }
                | Effect::HandOff { key, token, lease_secs, .. } => {
                    let lease = self.timer(now, Kind::Lease, u16::from(lease_secs));
                    if let Some(lock) = self.locks.get_mut(key)
                        && lock.token == token
                    {
                        lock.lease = Some(lease);
                    }
                    let of = unheard.iter().find(|(_, unheard, _)| *unheard == token).map(|&(conn, ..)| conn);
                    if let Some(conn) = of.filter(|conn| self.away.contains_key(conn)) {
                        self.keep(now, conn, token, key);
                    }
                }
                Effect::Bury { key, owner } => {
                    let age = self.timer(now, Kind::Tombstone, TOMBSTONE_SECS);
                    let unborn = |tomb: &&mut Tombstone| (tomb.owner, tomb.key) == (owner, key);
                    self.tombstones.iter_mut().find(unborn).unwrap().age = Some(age);
                }
                Effect::Release { .. }
                | Effect::Expire { .. }
                | Effect::Renew { .. }
                | Effect::Wait { .. }
                | Effect::Leave { .. }
                | Effect::Forget { .. } => {}
            }
        }
        self.give_back(now, self.unheard());
    }

    /// What was decided later stands on this batch: there is no epoch without it.
    pub(super) fn lost(&mut self, seq: Seq, word: impl Fn(Key, Answer<'static>) -> Answer<'static>) {
        if self.turns.lose(seq, word) {
            self.retire();
        }
    }

    /// Who can come back, and waited at the last such moment already, has a place in the log from now on,
    /// or when those before have theirs.
    pub(super) fn write_places(&mut self, now: Nanos, all: bool) {
        if self.retired || self.grace_secs == 0 {
            return;
        }
        let mut unwritten = self.waiters.iter().filter(|it| it.keeps_place && !it.is_written);
        if all {
            (self.old_before, self.young_from) = (self.next_arrival, self.next_arrival);
        } else if !unwritten.any(|it| it.arrival < self.old_before) {
            self.old_before = std::mem::replace(&mut self.young_from, self.next_arrival);
        }
        let mut room = self.limits.places as usize - self.waiters.iter().filter(|it| it.is_written).count();
        if !all {
            room = room.min(self.limits.places_at_a_time as usize);
        }
        let mut places = Vec::new();
        for waiter in self.waiters.iter_mut().filter(|it| it.keeps_place && !it.is_written) {
            if waiter.arrival < self.old_before && room > 0 {
                waiter.is_written = true;
                room -= 1;
                places.push(*waiter);
            }
        }
        for Waiter { owner, key, lease_secs, wait, arrival: place, .. } in places {
            let waited_ms =
                u32::try_from((now - (wait.due - u64::from(wait.secs) * SECOND)) / 1_000_000).unwrap();
            let wait_secs = wait.secs.try_into().unwrap();
            self.effect(Effect::Wait { key, owner, place, wait_secs, waited_ms, lease_secs });
        }
    }

    pub(super) fn drain_server(&mut self) {
        if !self.drained && !self.retired {
            self.drained = true;
            self.refuse_waiters(|waiter| !waiter.is_written);
        }
    }

    pub(super) fn retire(&mut self) {
        if self.retired {
            return;
        }
        self.retired = true;
        self.turns.abandon(refusal(self.had_place.clone()));
        self.refuse_waiters(|_| true);
        self.away.clear();
    }
}
