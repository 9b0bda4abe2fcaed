//! Request handling. Requests are evaluated against the speculative state, in which everything
//! proposed so far has been applied.

use crate::config::Limits;
use crate::connections::ConnState;
use crate::engine::{Engine, Mode};
use crate::lease::{ends_ms, seconds};
use crate::locks::{Holder, Lock};
use crate::pipeline::CommitDependency;
use crate::renew::Renewal;
use crate::types::{Answer, ConnId, Effect, Nanos, Request, SECOND};
use crate::waiters::{NewWaiter, ReattachingWaiter};

impl Engine {
    pub(crate) fn request(&mut self, now: Nanos, connection: ConnId, request: Request<'_>) {
        match request {
            Request::Acquire { wait_secs, lease_secs, owner, key, received, keeps_place } => {
                let new_waiter =
                    NewWaiter { connection, owner, received, wait_secs, lease_secs, keeps_place };
                self.acquire(now, new_waiter, key);
            }
            Request::Release { .. } | Request::Verify { .. } | Request::Renew { .. }
                if self.mode == Mode::Retired =>
            {
                self.answer(connection, Answer::NotLeader, CommitDependency::Independent);
            }
            Request::Release { token, key } => self.release(now, connection, token, key),
            Request::Renew { lease_secs, token, key, received } => {
                self.renew(now, connection, Renewal { token, lease_secs, received }, key);
            }
            Request::Cancel { owner, key } => self.cancel(connection, owner, key),
            Request::Place { owner, key } => self.queue_position(connection, owner, key),
            Request::Verify { owner, key } => self.verify(connection, owner, key),
            Request::Attach { lease_secs, owner, key, received } => {
                let reattaching = ReattachingWaiter { connection, owner, received, lease_secs };
                self.attach(now, reattaching, key);
            }
        }
    }

    fn acquire(&mut self, now: Nanos, new_waiter: NewWaiter, key: &[u8]) {
        let NewWaiter { connection, owner, received, wait_secs, lease_secs, .. } = new_waiter;
        if self.mode == Mode::Retired || self.tombstones.contains(owner, key) {
            return self.busy(connection, owner, key);
        }
        let held = self.locks.find(key);
        if held.is_some() && wait_secs == 0 {
            return self.timed_out(connection, owner, key);
        }
        let in_flight = self.connections.get(connection).map_or(0, |connection| connection.in_flight);
        if self.mode == Mode::Draining || in_flight >= self.limits.in_flight_per_connection {
            return self.busy(connection, owner, key);
        }
        if let Some(lock) = held {
            if self.is_queue_full(lock, owner) {
                self.busy(connection, owner, key);
            } else if received.saturating_add(u64::from(wait_secs) * SECOND) <= now {
                self.timed_out(connection, owner, key);
            } else {
                self.join(lock, new_waiter);
            }
            return;
        }
        let has_room = self.locks.len() < self.limits.held as usize;
        let Some(token) = has_room.then(|| self.take_token()).flatten() else {
            return self.busy(connection, owner, key);
        };
        let lock = self.locks.insert(key, Holder { connection, owner, token }, seconds(now), lease_secs);
        self.connections.entry(connection).in_flight += 1;
        self.stats.granted += 1;
        self.pipeline.stage(Effect::Grant { key, owner, token, lease_secs });
        let ends_ms = ends_ms(received, now, lease_secs);
        let answer = Answer::Granted { token, owner, ends_ms, key };
        let dependency = CommitDependency::Lease { lock, secs: lease_secs, was_replicated: false };
        self.answer(connection, answer, dependency);
    }

    fn is_queue_full(&self, lock: u32, owner: u64) -> bool {
        let of_key = self.locks.get(lock).map_or(0, Lock::waiters);
        self.is_out_of_tokens()
            || of_key >= self.limits.waiters_per_key
            || self.waiters.len() >= self.limits.waiters as usize
            || self.waiters.of_owner(owner, lock).nth(Limits::SAME_OWNER as usize - 1).is_some()
    }

    pub(crate) fn join(&mut self, lock: u32, new_waiter: NewWaiter) {
        let Some(held) = self.locks.get_mut(lock) else { return };
        let queue = held.queue.get_or_insert_default();
        self.waiters.insert(new_waiter, lock, &mut self.connections, |id| queue.push(id));
    }

    fn release(&mut self, now: Nanos, connection: ConnId, token: u64, key: &[u8]) {
        let is_current = |&lock: &u32| {
            fault!(ReleasesUnderAnyToken) || self.locks.get(lock).is_some_and(|it| it.token == token)
        };
        match self.locks.find(key).filter(is_current) {
            Some(lock) => {
                self.stats.released += 1;
                self.answer(connection, Answer::Released { token, key }, CommitDependency::Commit);
                self.end_grant(now, lock, false);
            }
            None if fault!(ConfirmsEveryRelease) => {
                self.answer(connection, Answer::Released { token, key }, CommitDependency::Commit);
            }
            None => {
                // 0 is never a token. Clients release it as a liveness probe, so it is not counted.
                self.stats.not_held += u64::from(token != 0);
                self.answer(connection, Answer::NotHeld { token, key }, CommitDependency::Commit);
            }
        }
    }

    fn cancel(&mut self, connection: ConnId, owner: u64, key: &[u8]) {
        if let Some(lock) = self.locks.find(key) {
            self.reject_owner(lock, owner, key, Some(connection));
        }
    }

    fn queue_position(&mut self, connection: ConnId, owner: u64, key: &[u8]) {
        let lock = self.locks.find(key);
        let queue = lock.and_then(|lock| self.locks.get(lock)).and_then(|lock| lock.queue.as_deref());
        let (place, waiters) = match (lock, queue) {
            (Some(lock), Some(queue)) => {
                let position = self.waiters.of_owner(owner, lock).map(|(_, waiter)| waiter.position).min();
                (position.map_or(0, |position| queue.ahead_of(position) + 1), queue.len())
            }
            _ => (0, 0),
        };
        let answer = Answer::Place { owner, place, waiters, key };
        self.pipeline.answer_immediately(&mut self.connections, connection, answer);
    }

    fn verify(&mut self, connection: ConnId, owner: u64, key: &[u8]) {
        let held = self.locks.find(key);
        let lock = held.and_then(|lock| self.locks.get_mut(lock));
        if let Some(lock) = lock.filter(|lock| lock.owner == owner) {
            lock.verified = !fault!(RevokesVerifiedGrants);
            lock.connection = connection;
            let answer = Answer::Verified { token: lock.token, owner, key };
            return self.answer(connection, answer, CommitDependency::Commit);
        }
        if let Some(lock) = held
            && !fault!(VerifyLeavesTheWaiter)
        {
            self.reject_owner(lock, owner, key, None);
        }
        let rejection = Answer::VerifiedBusy { owner, key };
        if self.tombstones.contains(owner, key) || fault!(VerifyLeavesNoTombstone) {
            self.answer(connection, rejection, CommitDependency::Commit);
        } else if !self.tombstones.has_room(self.limits.tombstones, connection) {
            self.answer(connection, Answer::CloseOverloaded, CommitDependency::Independent);
        } else {
            self.tombstones.insert_charged(owner, key, connection);
            self.pipeline.stage(Effect::AddTombstone { key, owner });
            self.answer(connection, rejection, CommitDependency::Tombstone);
        }
    }

    /// Moves an existing waiter to this connection. If the owner was granted the key meanwhile, it
    /// gets a new grant, because the client cannot know how much of the old lease remains.
    fn attach(&mut self, now: Nanos, reattaching: ReattachingWaiter, key: &[u8]) {
        let ReattachingWaiter { connection, owner, received, lease_secs } = reattaching;
        if self.mode == Mode::Retired {
            let elsewhere = Answer::Elsewhere { owner, key };
            return self.pipeline.answer_immediately(&mut self.connections, connection, elsewhere);
        }
        if self.tombstones.contains(owner, key) {
            return self.busy(connection, owner, key);
        }
        // `Unknown` waits for a commit. A deposed leader can never commit, so it cannot deny a
        // queue entry that its successor may have.
        let unknown = Answer::Unknown { owner, key };
        let Some(lock) = self.locks.find(key) else {
            return self.answer(connection, unknown, CommitDependency::Commit);
        };

        if self.locks.get(lock).is_some_and(|lock| lock.owner == owner) {
            return self.claim(now, reattaching, lock, key);
        }

        let waiting = self.waiters.of_owner(owner, lock).min_by_key(|(_, waiter)| waiter.position);
        let Some((id, before)) = waiting.map(|(id, waiter)| (id, *waiter)) else {
            if fault!(AttachCreatesQueueEntry) {
                self.connections.entry(connection).in_flight += 1;
                let (wait_secs, keeps_place) = (255, true);
                let new_waiter =
                    NewWaiter { connection, owner, received, wait_secs, lease_secs, keeps_place };
                return self.join(lock, new_waiter);
            }
            return self.answer(connection, unknown, CommitDependency::Commit);
        };
        if self.connections.settle_acquire(before.connection) == ConnState::Connected {
            // The acquire ends on the previous connection. If this attach was delayed in transit,
            // the client may be waiting on that connection by now; `Elsewhere` makes it attach
            // again.
            if before.keeps_place {
                let elsewhere = Answer::Elsewhere { owner, key };
                self.pipeline.answer_immediately(&mut self.connections, before.connection, elsewhere);
            } else {
                self.busy(before.connection, owner, key);
            }
        }
        self.waiters.move_to(id, reattaching, &mut self.connections);
    }

    /// Removes and rejects an owner's waiters for a key, on connection `only` or on all connections.
    fn reject_owner(&mut self, lock: u32, owner: u64, key: &[u8], only: Option<ConnId>) {
        let wanted = |connection| only.is_none_or(|only| only == connection);
        let mut found = self
            .waiters
            .of_owner(owner, lock)
            .filter(|(_, waiter)| wanted(waiter.connection))
            .map(|(id, waiter)| (waiter.position, id))
            .collect::<Vec<_>>();
        found.sort_unstable();
        for (_, id) in found {
            if let Some(waiter) = self.leave(id) {
                self.connections.settle_acquire(waiter.connection);
                self.busy(waiter.connection, owner, key);
            }
        }
    }

    fn busy(&mut self, connection: ConnId, owner: u64, key: &[u8]) {
        self.stats.busy += 1;
        self.pipeline.answer_immediately(&mut self.connections, connection, Answer::Busy { owner, key });
    }

    fn timed_out(&mut self, connection: ConnId, owner: u64, key: &[u8]) {
        self.stats.timed_out += 1;
        self.pipeline.answer_immediately(&mut self.connections, connection, Answer::TimedOut { owner, key });
    }

    pub(crate) fn answer(&mut self, connection: ConnId, answer: Answer<'_>, dependency: CommitDependency) {
        self.pipeline.answer(&mut self.connections, connection, answer, dependency);
    }
}
