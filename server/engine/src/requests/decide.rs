//! Request handling. Requests are evaluated against the speculative state, in which everything
//! proposed so far has been applied.

use crate::config::EngineLimits;
use crate::engine::{Engine, Mode, Restart};
use crate::invariant::DebugExpect as _;
use crate::quotas::Resource;
use crate::replication::pipeline::CommitDependency;
use crate::requests::admission::Admitted;
use crate::requests::adopt::Adoption;
use crate::requests::chain::ChainedAcquire;
use crate::requests::defer::DeferredRelease;
use crate::requests::election::Observation;
use crate::requests::extend::Extension;
use crate::requests::renew::Renewal;
use crate::state::busy::BusyReason;
use crate::state::connections::{ConnState, Connection};
use crate::state::grant::Holder;
use crate::state::hold_events::HoldChange;
use crate::state::ids::{LockId, WaiterId};
use crate::state::locks::Lock;
use crate::state::waiters::{NewWaiter, ReattachingWaiter};
use crate::types::{Answer, ConnId, Effect, Nanos, Operation, Rejection, Request, SECOND};

impl Engine {
    pub(crate) fn request(&mut self, now: Nanos, connection: ConnId, request: Request<'_>) {
        match request {
            Request::Acquire { wait_secs, lease_secs, owner, key, received, keeps_place } => {
                let new_waiter =
                    NewWaiter { connection, owner, received, wait_secs, lease_secs, limit: 0, keeps_place };
                self.acquire(now, new_waiter, key);
            }
            Request::AcquireWithLimit { wait_secs, lease_secs, limit, owner, key, received, keeps_place } => {
                let new_waiter =
                    NewWaiter { connection, owner, received, wait_secs, lease_secs, limit, keeps_place };
                self.acquire_with_limit(now, new_waiter, key);
            }
            Request::ChainedAcquire { lease_secs, owner, previous, key, received, keeps_place } => {
                let request = ChainedAcquire { owner, previous, lease_secs, received, keeps_place };
                self.acquire_chained(now, connection, request, key);
            }
            Request::Release { .. }
            | Request::Verify { .. }
            | Request::Renew { .. }
            | Request::Declare { .. }
            | Request::DeferRelease { .. }
            | Request::Adopt { .. }
                if self.mode == Mode::Retired =>
            {
                self.answer(connection, Answer::NotLeader, CommitDependency::Independent);
            }
            Request::Release { token, key } => self.release(now, connection, token, key),
            Request::DeferRelease { token, delay_ms, key, received } => {
                self.defer_release(now, connection, DeferredRelease { token, delay_ms, received }, key);
            }
            Request::Renew { lease_secs, token, key, received } => {
                self.renew(now, connection, Renewal { token, lease_secs, received }, key);
            }
            Request::Adopt { lease_secs, token, owner, key } => {
                self.adopt(now, connection, Adoption { token, owner, lease_secs }, key);
            }
            Request::Cancel { owner, key } => self.cancel(connection, owner, key),
            Request::Place { owner, key } => self.queue_position(connection, owner, key),
            Request::Verify { owner, key } => self.verify(connection, owner, key),
            Request::Attach { lease_secs, owner, key, received } => {
                let reattaching = ReattachingWaiter { connection, owner, received, lease_secs };
                self.attach(now, reattaching, key);
            }
            Request::Extend { wait_secs, limit, owner, key, received } => {
                self.extend(connection, Extension { owner, wait_secs, limit, received }, key);
            }
            Request::Declare { token, key, value } => self.declare(now, connection, token, key, value),
            Request::Observe { wait_secs, id, seen, tenant, key, received } => {
                self.observe(now, connection, Observation { id, seen, tenant, wait_secs, received }, key);
            }
            Request::Denied { operation: Operation::Verify, id, key } if fault!(DeniedVerifyBuries) => {
                self.verify(connection, id, key);
            }
            Request::Denied { operation, id, key } => self.deny(connection, operation, id, key),
        }
    }

    fn acquire_with_limit(&mut self, now: Nanos, new_waiter: NewWaiter, key: &[u8]) {
        let NewWaiter { connection, owner, limit, .. } = new_waiter;
        if self.mode != Mode::Retired && limit == 0 {
            let rejected = Answer::AcquireRejected { owner, reason: Rejection::Conflict, key };
            return self.pipeline.answer_immediately(&mut self.connections, connection, rejected);
        }
        // Verify and attach identify a share by its owner, so an owner must not get two.
        let is_present = |lock| {
            self.locks.grant_of_owner(lock, owner).is_some()
                || self.waiters.of_owner(owner, lock).next().is_some()
        };
        if limit > 1 && self.locks.find(key).is_some_and(is_present) {
            return self.busy(connection, owner, key, BusyReason::DuplicateOwner);
        }
        self.acquire(now, new_waiter, key);
    }

    fn acquire(&mut self, now: Nanos, new_waiter: NewWaiter, key: &[u8]) {
        let NewWaiter { connection, owner, received, wait_secs, lease_secs, limit, .. } = new_waiter;
        if self.mode == Mode::Retired && new_waiter.keeps_place {
            return self.pipeline.answer_immediately(
                &mut self.connections,
                connection,
                Answer::Elsewhere { owner, key },
            );
        }
        if self.mode == Mode::Retired || self.tombstones.contains(owner, key) {
            let reason = if self.is_retired() { BusyReason::NotLeader } else { BusyReason::Abandoned };
            return self.busy(connection, owner, key, reason);
        }
        let held = self.locks.find(key);
        let fits = |lock: &Lock| lock.admits(limit) && (lock.waiters() == 0 || fault!(ReadersBarge));
        let blocking = held.filter(|&lock| limit <= 1 || !self.locks.get(lock).is_some_and(fits));
        if let Some(lock) = blocking.filter(|_| wait_secs == 0) {
            return self.reject_try_lock(lock, new_waiter, key);
        }
        let in_flight = self.connections.get(connection).map_or(0, Connection::unchained);
        // An exclusive waiter replaces a grant. A shared one may add a grant, and cannot be rejected then.
        let adds_grant = blocking.is_none() || limit > 1;
        if self.tenants.is_some() && self.reject_at_quota(new_waiter, key, adds_grant, blocking.is_some()) {
            return;
        }
        if self.mode == Mode::Draining || self.restart == Restart::Imminent && !new_waiter.keeps_place {
            return self.busy(connection, owner, key, BusyReason::ShuttingDown);
        }
        if in_flight >= self.limits.in_flight_per_connection {
            return self.busy(connection, owner, key, BusyReason::MaxInFlight);
        }
        if adds_grant && self.locks.grant_count() >= self.limit(Resource::Held) {
            return self.busy(connection, owner, key, BusyReason::MaxHeld);
        }
        if let Some(lock) = blocking {
            if let Some(reason) = self.queue_rejection(lock, owner) {
                self.busy(connection, owner, key, reason);
            } else if received.saturating_add(u64::from(wait_secs) * SECOND) <= now {
                self.count_failed_wait(lock);
                self.timed_out(connection, owner, key);
            } else {
                self.join(lock, new_waiter);
            }
            return;
        }
        let Some(token) = self.take_token() else {
            return self.busy(connection, owner, key, BusyReason::TokensExhausted);
        };
        let lock = held.unwrap_or_else(|| self.locks.insert(key));
        let state = self.connections.entry(connection);
        state.in_flight += 1;
        state.last_grant = Some((lock, token));
        let holder = Holder { connection, owner, token };
        self.grant(
            now,
            lock,
            Admitted {
                holder,
                lease_secs,
                limit,
                received,
                wait_ms: 0,
                can_reattach: new_waiter.keeps_place,
                is_chained: false,
            },
        );
    }

    /// Returns why the owner cannot join the queue, if it cannot.
    fn queue_rejection(&self, lock: LockId, owner: u64) -> Option<BusyReason> {
        let of_key = self.locks.get(lock).map_or(0, Lock::waiters);
        if self.is_out_of_tokens() {
            Some(BusyReason::TokensExhausted)
        } else if of_key >= self.limits.waiters_per_key {
            Some(BusyReason::MaxWaitersPerKey)
        } else if self.waiters.len() >= self.limit(Resource::Waiters) {
            Some(BusyReason::MaxWaiters)
        } else {
            let last = self.waiters.of_owner(owner, lock).nth(EngineLimits::SAME_OWNER as usize - 1);
            last.map(|_| BusyReason::DuplicateOwner)
        }
    }

    /// Appends a waiter to a key's queue and returns its ID.
    pub(crate) fn join(&mut self, lock: LockId, new_waiter: NewWaiter) -> Option<WaiterId> {
        let held = self.locks.get_mut(lock).debug_expect("the key is held")?;
        if let Some(tenants) = &mut self.tenants {
            tenants.add_for_key(Resource::Waiters, &held.key, 1);
        }
        let queue = held.queue.get_or_insert_default();
        Some(self.waiters.insert(new_waiter, lock, &mut self.connections, |id| queue.push(id)))
    }

    fn release(&mut self, now: Nanos, connection: ConnId, token: u64, key: &[u8]) {
        let found = if fault!(ReleasesUnderAnyToken) {
            self.locks.find(key).and_then(|lock| self.locks.grants_of(lock).next())
        } else {
            self.locks.find_grant(key, token)
        };
        match found {
            Some(id) => {
                self.stats.released += 1;
                self.answer(connection, Answer::Released { token, key }, CommitDependency::Commit);
                let change = if connection.is_operator() { HoldChange::Forced } else { HoldChange::Released };
                self.record(now, id, change, Some(connection));
                self.end_grant(now, id, false);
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
            let before = self.waiters.len();
            self.reject_owner(lock, owner, key, Some(connection), BusyReason::Cancelled);
            if self.waiters.len() < before {
                self.count_failed_wait(lock);
            }
        }
        if self.observers.key_of((connection, owner)) == Some(key) {
            self.pipeline.busy.add(BusyReason::Cancelled, 1, key);
            self.reject_observer((connection, owner), |owner, key| Answer::Busy { owner, key });
        }
    }

    fn queue_position(&mut self, connection: ConnId, owner: u64, key: &[u8]) {
        let lock = self.locks.find(key);
        let position =
            lock.and_then(|lock| self.waiters.of_owner(owner, lock).map(|(_, it)| it.position).min());
        let (place, waiters) = self.rank(lock, position);
        let answer = Answer::Place { owner, place, waiters, key };
        self.pipeline.answer_immediately(&mut self.connections, connection, answer);
    }

    /// Returns the 1-based rank of a position in a lock's queue, or 0 for none, and the queue's length.
    pub(crate) fn rank(&self, lock: Option<LockId>, position: Option<u64>) -> (u32, u32) {
        let Some(queue) = lock.and_then(|lock| self.locks.get(lock)?.queue.as_deref()) else { return (0, 0) };
        (position.map_or(0, |position| queue.ahead_of(position) + 1), queue.len())
    }

    fn verify(&mut self, connection: ConnId, owner: u64, key: &[u8]) {
        let held = self.locks.find(key);
        if let Some(id) = held.and_then(|lock| self.locks.grant_of_owner(lock, owner))
            && let Some(grant) = self.locks.grant_mut(id)
        {
            grant.verified = !fault!(RevokesVerifiedGrants);
            grant.connection = connection;
            let answer = Answer::Verified { token: grant.token, owner, share: self.locks.share(id), key };
            if !fault!(VerifyKeepsReservation) {
                self.end_reservation(id);
            }
            return self.answer(connection, answer, CommitDependency::Commit);
        }
        let needs_tombstone = !self.tombstones.contains(owner, key) && !fault!(VerifyLeavesNoTombstone);
        // Checked first, so that a rejected verify changes nothing and the outcome of the acquire stays open.
        if needs_tombstone && !self.has_room_for_tombstone(connection, key) {
            let (operation, reason) = (Operation::Verify, Rejection::QuotaExceeded);
            let rejected = Answer::Rejected { operation, reason, id: owner, key };
            return self.answer(connection, rejected, CommitDependency::Independent);
        }
        if let Some(lock) = held
            && !fault!(VerifyLeavesTheWaiter)
        {
            self.reject_owner(lock, owner, key, None, BusyReason::Abandoned);
        }
        self.pipeline.busy.add(BusyReason::Abandoned, 1, key);
        let rejection = Answer::VerifiedBusy { owner, key };
        if !needs_tombstone {
            return self.answer(connection, rejection, CommitDependency::Commit);
        }
        if let Some(tenants) = &mut self.tenants {
            tenants.add_for_key(Resource::Tombstones, key, 1);
        }
        self.tombstones.insert_charged(owner, key, connection);
        self.pipeline.stage(Effect::AddTombstone { key, owner });
        self.answer(connection, rejection, CommitDependency::Tombstone);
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
            return self.busy(connection, owner, key, BusyReason::Abandoned);
        }
        // `Unknown` waits for a commit. A deposed leader can never commit, so it cannot deny a
        // queue entry that its successor may have.
        let unknown = Answer::Unknown { owner, key };
        let Some(lock) = self.locks.find(key) else {
            return self.answer(connection, unknown, CommitDependency::Commit);
        };

        if let Some(id) = self.locks.grant_of_owner(lock, owner) {
            return self.claim(now, reattaching, id, key);
        }

        let waiting = self.waiters.of_owner(owner, lock).min_by_key(|(_, waiter)| waiter.position);
        let Some((id, before)) = waiting.map(|(id, waiter)| (id, *waiter)) else {
            if fault!(AttachCreatesQueueEntry) {
                self.connections.entry(connection).in_flight += 1;
                let (wait_secs, keeps_place) = (255, true);
                let new_waiter =
                    NewWaiter { connection, owner, received, wait_secs, lease_secs, limit: 0, keeps_place };
                self.join(lock, new_waiter);
                return;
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
                self.busy(before.connection, owner, key, BusyReason::DuplicateOwner);
            }
        }
        self.waiters.move_to(id, reattaching, &mut self.connections);
    }

    /// Removes and rejects an owner's waiters for a key, on connection `only` or on all connections.
    fn reject_owner(
        &mut self,
        lock: LockId,
        owner: u64,
        key: &[u8],
        only: Option<ConnId>,
        reason: BusyReason,
    ) {
        let wanted = |connection| only.is_none_or(|only| only == connection);
        let mut found = self
            .waiters
            .of_owner(owner, lock)
            .filter(|(_, waiter)| wanted(waiter.connection))
            .map(|(id, waiter)| (waiter.position, id))
            .collect::<Vec<_>>();
        found.sort_unstable();
        for (_, id) in found {
            if let Some(waiter) = self.leave(id).debug_expect("the waiter exists") {
                self.connections.settle_acquire(waiter.connection);
                self.busy(waiter.connection, owner, key, reason);
            }
        }
    }

    #[cold]
    pub(super) fn busy(&mut self, connection: ConnId, owner: u64, key: &[u8], reason: BusyReason) {
        self.pipeline.busy.add(reason, 1, key);
        self.stats.busy += 1;
        if reason == BusyReason::Cancelled {
            self.pipeline.confirm_withdrawal(&mut self.connections, connection, owner, key);
        } else {
            self.pipeline.answer_immediately(&mut self.connections, connection, Answer::Busy { owner, key });
        }
    }

    pub(super) fn timed_out(&mut self, connection: ConnId, owner: u64, key: &[u8]) {
        self.stats.timed_out += 1;
        self.pipeline.answer_immediately(&mut self.connections, connection, Answer::TimedOut { owner, key });
    }

    #[inline(always)]
    pub(crate) fn answer(&mut self, connection: ConnId, answer: Answer<'_>, dependency: CommitDependency) {
        self.pipeline.answer(&mut self.connections, connection, answer, dependency);
    }
}
