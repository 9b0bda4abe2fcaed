//! How a lock goes from one owner to the next, and how waiters leave without it.
//!
//! # How a lease ends
//! 1. The timer of the lease is set when the batch with its grant has committed (`begin`); a new
//!    leader sets it anew from the replicated state ([`Engine::restore`]). The driver sleeps until
//!    [`Engine::next_deadline`], and then hands in [`Input::Tick`](crate::Input::Tick).
//! 2. `tick` takes the lease that is due, and `end_grant` stages an [`Effect::Expire`]. If somebody
//!    waits, it stages an [`Effect::HandOff`] instead: the end and the next grant are one change.
//! 3. The driver proposes what was staged as one batch. When that has committed, each node applies
//!    it to its [`Replica`](crate::Replica). Only then is the next owner told.
//!
//! The holder is not told. It knows the end of its lease, and a late release is answered `NotHeld`.

use crate::connections::Presence;
use crate::engine::{Engine, Mode};
use crate::lease::{ends_ms, seconds};
use crate::locks::{Claims, Holder, Lock, Locks};
use crate::queue::Queue;
use crate::tombstones::Tombstones;
use crate::turns::{CommitDependency, Pending, refused};
use crate::types::{Answer, ConnId, Effect, MILLISECOND, Nanos, SECOND, Seq};
use crate::waiters::{Waiter, Waiters};

impl Engine {
    /// Ends the grant of a held key. With a waiter, end and next grant are one
    /// effect: there is no moment at which the key is free.
    pub(crate) fn end_grant(&mut self, now: Nanos, id: u32, expired: bool) {
        if self.is_out_of_tokens() {
            self.refuse_queue(id);
        }
        while let Some(head) = self.locks.get(id).and_then(Lock::head) {
            let deadline = self.waiters.get(head).and_then(|waiter| self.waiters.deadline(waiter));
            let Some(waiter) = self.leave(head) else { break };
            if deadline.is_some_and(|deadline| deadline <= now) {
                self.wait_ran_out(&waiter);
                continue;
            }
            let Waiter { connection, owner, received, lease_secs, is_written, .. } = waiter;
            let Some(token) = self.take_token() else { break };
            self.hand_off(now, id, expired, (Holder { connection, owner, token }, lease_secs));
            let Some(lock) = self.locks.get(id) else { break };
            let ends_ms = ends_ms(received, now, lease_secs);
            let answer = Answer::Granted { token, owner, ends_ms, key: &lock.key };
            let dependency = CommitDependency::Lease { lock: id, secs: lease_secs, had_place: is_written };
            return self.turns.answer(&mut self.connections, connection, answer, dependency);
        }
        let Some(lock) = self.locks.remove(id) else { return };
        debug_assert_eq!(lock.waiters(), 0, "a key is free while somebody waits for it");
        if let Some(timer) = lock.lease {
            self.leases.cancel(timer);
        }
        let (key, token) = (&*lock.key, lock.token);
        self.turns.stage(if expired {
            Effect::Expire { key, token }
        } else {
            Effect::Release { key, token }
        });
    }

    /// A held key gets another grant: one change with the end of the one before.
    pub(crate) fn hand_off(
        &mut self,
        now: Nanos,
        id: u32,
        expired: bool,
        (holder, lease_secs): (Holder, u8),
    ) {
        let Some(lock) = self.locks.get_mut(id) else { return };
        let Holder { connection, owner, token } = holder;
        let ended = std::mem::replace(&mut lock.token, token);
        debug_assert!(ended < token, "a token is no greater than the one before");
        (lock.connection, lock.owner, lock.held_since) = (connection, owner, seconds(now));
        (lock.verified, lock.is_unclaimed, lock.lease_secs) = (false, false, lease_secs);
        lock.claims = Claims::None;
        if let Some(timer) = lock.lease.take()
            && !fault!(KeepsTheOldLease)
        {
            self.leases.cancel(timer);
        }
        self.stats.granted += 1;
        let key = &*lock.key;
        self.turns.stage(Effect::HandOff { key, ended, expired, owner, token, lease_secs });
    }

    /// A batch has been applied, and so have those before it.
    pub(crate) fn committed(&mut self, now: Nanos, seq: Seq) {
        self.turns.commit(seq);
        while let Some(turn) = self.turns.settle_next() {
            self.begin(now, turn);
        }
    }

    /// A batch was not applied, or nobody knows: what was decided on top of it may
    /// never be true.
    pub(crate) fn lost(&mut self, seq: Seq, instead: impl Fn(Pending) -> Answer<'static>) {
        if self.turns.lose(seq, instead) {
            self.retire();
        }
    }

    /// Leases and tombstones of a turn begin, and what was granted to a connection
    /// that is gone goes on to the next.
    fn begin(&mut self, now: Nanos, turn: usize) {
        let mut index = 0;
        while let Some((pending, key)) = self.turns.pending(turn, index) {
            index += 1;
            match (pending.dependency, pending.answer) {
                (
                    CommitDependency::Lease { lock: id, secs, .. },
                    Answer::Granted { token, .. } | Answer::Claimed { token, .. },
                ) => {
                    let presence = self.connections.settle_acquire(pending.connection);
                    let Some(lock) = self.locks.get_mut(id).filter(|lock| lock.token == token) else {
                        continue;
                    };
                    if presence == Presence::Gone && !lock.verified {
                        self.give_back(now, id);
                        continue;
                    }
                    let secs = if fault!(HalvesLeases) { secs.div_ceil(2) } else { secs };
                    lock.lease = Some(self.leases.set(now, u16::from(secs), id));
                    if presence == Presence::Away {
                        self.keep_unclaimed(now, pending.connection, (id, token));
                    }
                }
                (CommitDependency::Tombstone, Answer::VerifiedBusy { owner, .. }) => {
                    self.tombstones.committed(owner, key, now);
                }
                _ => {}
            }
        }
    }

    /// Runs out what is due, the earliest first.
    pub(crate) fn tick(&mut self, now: Nanos) {
        for _ in 0..self.limits.timers_per_tick {
            self.turns.cut();
            let Some(deadline) = self.next_deadline().filter(|&deadline| deadline <= now) else { return };
            if self.waiters.next_deadline() == Some(deadline) {
                if let Some(waiter) = self.waiters.due(now).and_then(|id| self.leave(id)) {
                    self.wait_ran_out(&waiter);
                }
            } else if self.connections.next_deadline() == Some(deadline) {
                // What waits for its owner goes back before its lease can run out.
                if let Some(connection) = self.connections.pop_due(now) {
                    self.closed(now, connection);
                }
            } else if self.leases.next_deadline() == Some(deadline) {
                let due = self.leases.pop_due(now);
                if let Some((id, lock)) = due.and_then(|id| Some((id, self.locks.get_mut(id)?))) {
                    lock.lease = None;
                    self.stats.expired += 1;
                    self.remember_expired(now, id);
                    self.end_grant(now, id, true);
                }
            } else if let Some(old) = self.tombstones.pop_due(now) {
                self.turns.stage(Effect::Forget { key: &old.key, owner: old.owner });
            }
        }
    }

    /// The client never heard of its grant: the next one gets it.
    pub(crate) fn undelivered(&mut self, now: Nanos, token: u64, key: &[u8]) {
        if let Some(id) = self.locks.find(key)
            && (fault!(GivesBackWhateverIsHeld)
                || self.locks.get(id).is_some_and(|lock| lock.token == token && !lock.verified))
        {
            self.give_back(now, id);
        }
    }

    /// The same, of a connection that parts: the grant waits for its owner.
    pub(crate) fn unclaimed(&mut self, now: Nanos, connection: ConnId, token: u64, key: &[u8]) {
        let Some(id) = self.locks.find(key) else { return };
        if self.locks.get(id).is_some_and(|lock| lock.token == token && !lock.verified)
            && !self.keep_unclaimed(now, connection, (id, token))
        {
            self.give_back(now, id);
        }
    }

    /// A grant waits for its owner. False: the connection of its acquire is gone for good.
    fn keep_unclaimed(&mut self, now: Nanos, connection: ConnId, (id, token): (u32, u64)) -> bool {
        let Some(unclaimed) = self.connections.unclaimed_mut(connection) else { return false };
        if unclaimed.insert(token, id).is_some() {
            return true;
        }
        let Some(lock) = self.locks.get_mut(id).filter(|lock| lock.token == token) else { return true };
        lock.is_unclaimed = true;
        // A short lease must not run out before its owner can be back.
        let grace = u64::from(self.place_grace_secs) * SECOND;
        if let Some(timer) = lock.lease
            && self.leases.get(timer).is_some_and(|(deadline, _)| deadline < now + grace)
        {
            self.leases.cancel(timer);
            lock.lease = Some(self.leases.set(now, u16::from(self.place_grace_secs), id));
        }
        true
    }

    /// What a connection has stays for a while. Its client can come back on another one.
    pub(crate) fn parted(&mut self, now: Nanos, connection: ConnId) {
        let unheard = self.turns.committed_grants(connection);
        let waits = self.connections.get(connection).is_some_and(|it| it.in_flight > 0);
        let has_unclaimed = self.connections.has_unclaimed(connection);
        let has_places = waits || has_unclaimed || !unheard.is_empty();
        let has_places = has_places && !fault!(PlacesEndWithTheirConnection);
        if !has_places || self.place_grace_secs == 0 || self.mode == Mode::Retired {
            return self.closed(now, connection);
        }
        let grace_secs = if fault!(NobodyIsTooLate) { 250 } else { self.place_grace_secs };
        self.connections.part(now, connection, grace_secs);
        for grant in unheard {
            self.keep_unclaimed(now, connection, grant);
        }
    }

    /// The waiters of a connection leave without an answer, and grants of which it has not heard are
    /// given back. Those that have not committed follow when they do.
    pub(crate) fn closed(&mut self, now: Nanos, connection: ConnId) {
        // First, or a key would go from one waiter who is gone to the next.
        if !fault!(GivesBackBeforeTheWaitersLeave) {
            self.leave_queues(connection);
        }
        let mut unheard = self.connections.take_unclaimed(connection);
        unheard.extend(self.turns.committed_grants(connection).into_iter().map(|(id, token)| (token, id)));
        for (token, id) in unheard {
            let is_current = |lock: &Lock| fault!(GivesBackWhateverIsHeld) || lock.token == token;
            if self.locks.get(id).is_some_and(|lock| is_current(lock) && !lock.verified) {
                self.give_back(now, id);
            }
        }
        if fault!(GivesBackBeforeTheWaitersLeave) {
            self.leave_queues(connection);
        }
        self.connections.close(connection);
    }

    /// The waiters of a connection leave without an answer.
    pub(crate) fn leave_queues(&mut self, connection: ConnId) {
        while let Some(id) = self.connections.get(connection).map(|connection| connection.first_waiter)
            && self.leave(id).is_some()
        {
            self.connections.settle_acquire(connection);
        }
    }

    fn give_back(&mut self, now: Nanos, id: u32) {
        self.stats.given_back += 1;
        self.stats.released += 1;
        self.end_grant(now, id, false);
        self.turns.cut();
    }

    pub(crate) fn start_draining(&mut self) {
        if self.mode == Mode::Serving {
            self.mode = Mode::Draining;
            for id in self.locks.ids() {
                let queue = self.locks.get(id).and_then(|lock| lock.queue.as_deref());
                let waits = queue.into_iter().flat_map(Queue::positions).map(|(_, waiter)| waiter);
                let has_place =
                    |waiter: &u32| self.waiters.get(*waiter).is_some_and(|waiter| waiter.is_written);
                let refused = waits.filter(|waiter| !has_place(waiter)).collect::<Vec<_>>();
                refused.into_iter().for_each(|waiter| self.refuse_waiter(waiter));
            }
        }
    }

    /// Writes the places of those who have waited for a while, or of the first of them.
    pub(crate) fn write_places(&mut self, now: Nanos) {
        if self.mode != Mode::Retired && self.place_grace_secs > 0 {
            self.waiters.age();
            self.write_old_places(now, self.limits.places_at_a_time);
        }
    }

    /// Writes the places of all who wait.
    pub(crate) fn write_all_places(&mut self, now: Nanos) {
        if self.mode != Mode::Retired && self.place_grace_secs > 0 {
            self.waiters.age_all();
            self.write_old_places(now, u32::MAX);
        }
    }

    fn write_old_places(&mut self, now: Nanos, most: u32) {
        for _ in 0..most {
            if self.waiters.written() >= self.limits.places as usize {
                return;
            }
            let Some(waiter) = self.waiters.write_next() else { return };
            let Waiter { owner, arrival: place, wait_secs, lease_secs, .. } = waiter;
            let Some(deadline) = self.waiters.deadline(&waiter) else { continue };
            let Some(lock) = self.locks.get(waiter.lock) else { continue };
            let waited = now.saturating_sub(deadline.saturating_sub(u64::from(wait_secs) * SECOND));
            let waited_ms = u32::try_from(waited / MILLISECOND).unwrap_or(u32::MAX);
            let key = &*lock.key;
            self.turns.stage(Effect::Wait { key, owner, place, wait_secs, waited_ms, lease_secs });
            self.turns.cut();
        }
    }

    /// Another node may decide from here on, so this one says no more than what is
    /// true whatever that one does.
    pub(crate) fn retire(&mut self) {
        if self.mode == Mode::Retired {
            return;
        }
        self.turns.abandon(refused);
        // Nothing is staged any more, by those who leave now either.
        self.mode = Mode::Retired;
        for id in self.locks.ids() {
            self.refuse_queue(id);
        }
        self.connections.end_graces();
        self.locks = Locks::new(self.seed);
        self.leases = ticketing_timers::Timers::new();
        self.waiters = Waiters::new(self.seed);
        self.tombstones = Tombstones::new(self.seed);
    }

    pub(crate) const fn is_out_of_tokens(&self) -> bool {
        self.next_token.is_none()
    }

    pub(crate) fn take_token(&mut self) -> Option<u64> {
        let token = self.next_token?;
        self.next_token = token.checked_add(if fault!(SkipsTokens) { 2 } else { 1 });
        Some(token)
    }

    fn refuse_queue(&mut self, lock: u32) {
        while let Some(head) = self.locks.get(lock).and_then(Lock::head) {
            self.refuse_waiter(head);
        }
    }

    fn refuse_waiter(&mut self, id: u32) {
        let Some(waiter) = self.leave(id) else { return };
        if self.mode == Mode::Retired && waiter.is_written && !fault!(RefusesWhoHasAPlace) {
            // Another leader has its place.
            return self.last_word(&waiter, |owner, key| Answer::Elsewhere { owner, key });
        }
        self.stats.busy += 1;
        self.last_word(&waiter, |owner, key| Answer::Busy { owner, key });
    }

    fn wait_ran_out(&mut self, waiter: &Waiter) {
        self.stats.timed_out += 1;
        self.last_word(waiter, |owner, key| Answer::TimedOut { owner, key });
    }

    /// Tells a waiter that has left that it left without the lock.
    fn last_word(&mut self, waiter: &Waiter, word: impl FnOnce(u64, &[u8]) -> Answer<'_>) {
        let Some(lock) = self.locks.get(waiter.lock) else { return };
        let answer = word(waiter.owner, &lock.key);
        self.connections.settle_acquire(waiter.connection);
        self.turns.answer(&mut self.connections, waiter.connection, answer, CommitDependency::Independent);
    }

    /// Takes a waiter out of everything; its fate is the caller's to settle.
    pub(crate) fn leave(&mut self, id: u32) -> Option<Waiter> {
        let waiter = self.waiters.remove(id, &mut self.connections)?;
        if let Some(queue) = self.locks.get_mut(waiter.lock).and_then(|lock| lock.queue.as_deref_mut()) {
            queue.remove(waiter.position);
            if queue.is_sparse() {
                queue.pack(|id, position| self.waiters.moved(id, position));
            }
        }
        if waiter.is_written && self.mode != Mode::Retired && !fault!(PlacesNeverLeave) {
            self.turns.stage(Effect::Leave { place: waiter.arrival });
        }
        Some(waiter)
    }
}
