//! Read-only views of holders and waiters, for operators. Each call does a bounded amount of work,
//! because it blocks request processing.

use crate::engine::Engine;
use crate::state::grant::GrantId;
use crate::state::ids::{LockId, WaiterId};
use crate::state::waiters::Waiter;
use crate::types::{ConnId, ExpiredLease, Nanos, Share};

/// A key that is held. If it has several holders, the fields of a grant describe the one with the
/// smallest token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeldKey<'a> {
    /// The lock's name.
    pub key: &'a [u8],
    /// Owner of the acquire.
    pub owner: u64,
    /// Fencing token.
    pub token: u64,
    /// The connection that was granted the lock, or that last renewed or verified it on this leader.
    pub connection: Option<ConnId>,
    /// The hold time in seconds.
    pub held_secs: u32,
    /// The remaining lease or deferral, or `None` if the grant has not committed yet.
    pub left: Option<Nanos>,
    /// Whether the holder has finished its work, so that only a minimum hold keeps the grant.
    pub is_finished: bool,
    /// The length of the queue.
    pub waiters: u32,
    /// The number of holders.
    pub holders: u32,
    /// The smallest limit of any holder; 1 for an exclusive lock.
    pub limit: u16,
    /// The value that the holder has declared.
    pub value: Option<&'a [u8]>,
}

/// One grant of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Holding {
    /// Owner of the acquire.
    pub owner: u64,
    /// Fencing token.
    pub token: u64,
    /// The connection that received the grant, or that last renewed or verified it on this leader.
    pub connection: Option<ConnId>,
    /// The hold time in seconds.
    pub held_secs: u32,
    /// The remaining lease or deferral, or `None` if the grant has not committed yet.
    pub left: Option<Nanos>,
    /// Whether the holder has finished its work, so that only a minimum hold keeps the grant.
    pub is_finished: bool,
    /// `None` if the grant is exclusive.
    pub share: Option<Share>,
}

/// A queued acquire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Waiting {
    /// Owner of the acquire.
    pub owner: u64,
    /// The waiter's current or last connection, or `None` if that was to a previous leader.
    pub connection: Option<ConnId>,
    /// The remaining wait.
    pub left: Nanos,
    /// The waiter's limit; 1 for an exclusive acquire.
    pub limit: u16,
}

/// The key and the age of a queued acquire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyWait<'a> {
    /// The lock's name.
    pub key: &'a [u8],
    /// The time in the queue. It may exclude the time before a failover.
    pub waited_ms: u64,
}

impl Engine {
    /// Returns a sample of the leases whose expiry has committed since the last call, earliest first. A deposed
    /// leader also expires leases that its successor has renewed, but cannot commit that.
    pub fn take_expired(&mut self) -> Vec<ExpiredLease> {
        std::mem::take(&mut self.pipeline.expirations.sample)
    }

    /// Returns the number of leases that qualified for [that sample](Self::take_expired) since the last call.
    pub fn take_expired_count(&mut self) -> u64 {
        std::mem::take(&mut self.pipeline.expirations.count)
    }

    /// Adds an expiring lease to the sample.
    pub(crate) fn sample_expired(&mut self, now: Nanos, id: GrantId) {
        if let Some(lock) = self.locks.lock_of(id).and_then(|lock| self.locks.get(lock))
            && let Some(Holding { owner, token, connection, held_secs, .. }) = self.holding(now, id)
        {
            let describe = || ExpiredLease { key: (&*lock.key).into(), owner, token, connection, held_secs };
            self.pipeline.record_expired(describe);
        }
    }

    /// Visits the held keys among the `count` lock IDs starting at `from`. Returns the cursor for
    /// the next call, or `None` at the end.
    ///
    /// A key that is held throughout the scan is visited exactly once. A key that is granted or
    /// released during the scan may or may not be visited.
    ///
    /// ```
    /// # use ticketing_engine::{Config, ConnId, Engine, Input, Request};
    /// # let mut engine = Engine::new(Config::default());
    /// # let (wait_secs, lease_secs, owner, received, keeps_place) = (0, 60, 7, 0, false);
    /// # for key in [&b"a"[..], b"b"] {
    /// #     let acquire = Request::Acquire { wait_secs, lease_secs, owner, key, received, keeps_place };
    /// #     engine.handle(0, Input::Request(ConnId(1), acquire));
    /// # }
    /// let (mut next, mut keys) = (Some(0), Vec::new());
    /// while let Some(from) = next {
    ///     next = engine.held_keys(0, from, 64, |held| keys.push(held.key.to_vec()));
    /// }
    /// assert_eq!(keys, [b"a", b"b"]);
    /// ```
    pub fn held_keys(
        &self,
        now: Nanos,
        from: u32,
        count: u32,
        visit: impl FnMut(HeldKey<'_>),
    ) -> Option<u32> {
        let end = self.locks.end();
        let upto = from.saturating_add(count).min(end);
        (from..upto).filter_map(|index| self.view(now, LockId(index))).for_each(visit);
        (upto < end).then_some(upto)
    }

    /// Returns one key, if it is held.
    #[must_use]
    pub fn held_key(&self, now: Nanos, key: &[u8]) -> Option<HeldKey<'_>> {
        self.view(now, self.locks.find(key)?)
    }

    /// Returns the holders of a key in token order.
    pub fn holders_of(&self, now: Nanos, key: &[u8]) -> impl Iterator<Item = Holding> {
        let grants = self.locks.find(key).into_iter().flat_map(|lock| self.locks.grants_of(lock));
        grants.filter_map(move |id| self.holding(now, id))
    }

    /// Returns the holder of a key that has this token, if any.
    #[must_use]
    pub fn holder_with_token(&self, now: Nanos, key: &[u8], token: u64) -> Option<Holding> {
        self.holding(now, self.locks.find_grant(key, token)?)
    }

    /// Returns the waiters for a key in FIFO order.
    pub fn queue_of(&self, now: Nanos, key: &[u8]) -> impl Iterator<Item = Waiting> {
        let queue = self.locks.find(key).and_then(|id| self.locks.get(id)?.queue.as_ref());
        queue.into_iter().flat_map(|queue| queue.iter()).filter_map(move |id| {
            let waiter = self.waiters.get(id)?;
            Some(Waiting {
                owner: waiter.owner,
                connection: known(waiter.connection),
                left: self.waiters.deadline(waiter)?.saturating_sub(now),
                limit: waiter.limit.max(1),
            })
        })
    }

    /// Returns the waits of a connection, newest first. The caller must limit their number.
    pub fn waits_of(&self, now: Nanos, connection: ConnId) -> impl Iterator<Item = KeyWait<'_>> {
        let waiters =
            self.connections.get(connection).into_iter().flat_map(|it| self.waiters.of_connection(it));
        waiters.filter_map(move |waiter| self.key_wait(now, waiter))
    }

    /// Returns the oldest wait among the `count` waiter IDs starting at `from`, and a cursor like that of
    /// [`held_keys`](Self::held_keys). It skips the keys with an elected leader, whose candidates wait by design.
    #[must_use]
    pub fn oldest_wait(&self, now: Nanos, from: u32, count: u32) -> (Option<KeyWait<'_>>, Option<u32>) {
        let end = self.waiters.end();
        let upto = from.saturating_add(count).min(end);
        let waiters = (from..upto).filter_map(|index| self.waiters.get(WaiterId(index)));
        let oldest =
            waiters.filter(|it| self.locks.value(it.lock).is_none()).max_by_key(|it| it.wait_ms(now));
        (oldest.and_then(|waiter| self.key_wait(now, waiter)), (upto < end).then_some(upto))
    }

    /// Returns the key and the grant of the oldest running hold among the `count` lock and share IDs starting at `from`,
    /// and a cursor like that of [`held_keys`](Self::held_keys). It skips elected leaders and finished jobs, which
    /// hold their keys by design.
    #[must_use]
    pub fn oldest_hold(&self, now: Nanos, from: u32, count: u32) -> (Option<(&[u8], Holding)>, Option<u32>) {
        let Self { locks, .. } = self;
        let end = locks.end().max(locks.shares_end());
        let upto = from.saturating_add(count).min(end);
        let exclusive =
            (from..upto).map(LockId).filter(|&lock| locks.value(lock).is_none()).map(GrantId::exclusive);
        let ids = exclusive.chain((from..upto.min(locks.shares_end())).map(GrantId::share));
        let running = ids.filter_map(|id| Some((id, locks.grant(id).filter(|it| !it.timing.is_finished())?)));
        let oldest = running.min_by_key(|(_, grant)| (grant.held_since, grant.token));
        let found =
            oldest.and_then(|(id, _)| Some((&*locks.get(locks.lock_of(id)?)?.key, self.holding(now, id)?)));
        (found, (upto < end).then_some(upto))
    }

    fn key_wait(&self, now: Nanos, waiter: &Waiter) -> Option<KeyWait<'_>> {
        Some(KeyWait { key: &self.locks.get(waiter.lock)?.key, waited_ms: waiter.wait_ms(now) })
    }

    fn view(&self, now: Nanos, id: LockId) -> Option<HeldKey<'_>> {
        let lock = self.locks.get(id)?;
        let Holding { owner, token, connection, held_secs, left, is_finished, .. } =
            self.holding(now, self.locks.grants_of(id).next()?)?;
        Some(HeldKey {
            key: &lock.key,
            owner,
            token,
            connection,
            held_secs,
            left,
            is_finished,
            waiters: lock.waiters(),
            holders: lock.holder_count(),
            limit: lock.shared().map_or(1, |shared| shared.occupancy.limit()),
            value: self.locks.value(id),
        })
    }

    fn holding(&self, now: Nanos, id: GrantId) -> Option<Holding> {
        let grant = self.locks.grant(id)?;
        let ends = grant.lease.and_then(|timer| self.leases.get(timer)).map(|(deadline, _)| deadline);
        let ends = self.deferrals.get(id).map(|deferral| deferral.release_at).or(ends);
        Some(Holding {
            is_finished: grant.timing.is_finished(),
            owner: grant.owner,
            token: grant.token,
            connection: known(grant.connection),
            held_secs: grant.held_secs(now),
            left: ends.map(|deadline| deadline.saturating_sub(now)),
            share: self.locks.share(id),
        })
    }
}

pub(super) fn known(connection: ConnId) -> Option<ConnId> {
    Some(connection).filter(|&connection| connection != ConnId::FORMER)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::expirations::MAX_SAMPLE;
    use crate::types::{Input, Request, SECOND};
    use crate::{BatchOutcome, Config, Decider, Epoch, Seq};

    fn acquire(engine: &mut Engine, now: Nanos, connection: u64, key: &[u8]) {
        let (wait_secs, lease_secs, owner) = (30, 60, 100 + connection);
        let request =
            Request::Acquire { wait_secs, lease_secs, owner, key, received: now, keeps_place: false };
        engine.handle(now, Input::Request(ConnId(connection), request));
    }

    #[test]
    fn reports_holders_and_queues() {
        let mut engine = Engine::new(Config::default());
        for connection in [1, 2, 3] {
            acquire(&mut engine, SECOND, connection, b"k");
        }
        let held = engine.held_key(2 * SECOND, b"k").unwrap();
        assert_eq!((held.owner, held.connection, held.waiters), (101, Some(ConnId(1)), 2));
        assert_eq!((held.left, held.held_secs), (None, 1), "the lease starts at the commit");
        let seq: Seq = engine.seal().unwrap().seq();
        engine.handle(SECOND, Input::Committed(seq));
        let token = engine.held_key(11 * SECOND, b"k").map(|held| {
            assert_eq!(held.left, Some(50 * SECOND));
            held.token
        });

        let queue = |engine: &Engine| engine.queue_of(11 * SECOND, b"k").collect::<Vec<_>>();
        let waiting = |connection: u64| Waiting {
            owner: 100 + connection,
            connection: Some(ConnId(connection)),
            left: 20 * SECOND,
            limit: 1,
        };
        assert_eq!(queue(&engine), [waiting(2), waiting(3)]);
        let release = Request::Release { token: token.unwrap(), key: b"k" };
        engine.handle(11 * SECOND, Input::Request(ConnId(1), release));
        assert_eq!(engine.held_key(11 * SECOND, b"k").unwrap().connection, Some(ConnId(2)));
        assert_eq!(queue(&engine), [waiting(3)]);
        assert_eq!((engine.held_key(0, b"free"), engine.queue_of(0, b"free").count()), (None, 0));
    }

    #[test]
    fn reports_shares_and_values() {
        let mut engine = Engine::new(Config::default());
        for (owner, limit) in [(1, 9), (2, 2), (3, 5)] {
            let (wait_secs, lease_secs, key, received, keeps_place) = (30, 60, b"k", 0, false);
            let request =
                Request::AcquireWithLimit { wait_secs, lease_secs, limit, owner, key, received, keeps_place };
            engine.handle(0, Input::Request(ConnId(owner), request));
        }
        let held = engine.held_key(0, b"k").unwrap();
        assert_eq!((held.token, held.holders, held.limit, held.waiters, held.value), (1, 2, 2, 1, None));
        let holders = engine.holders_of(0, b"k").collect::<Vec<_>>();
        let shares = [(0, 9), (1, 2)].map(|(slot, limit)| Some(Share { generation: 1, slot, limit }));
        assert!(holders.iter().map(|holder| holder.share).eq(shares));
        assert_eq!(engine.holder_with_token(0, b"k", 2), Some(holders[1]));
        assert!(engine.queue_of(0, b"k").map(|waiting| waiting.limit).eq([5]));

        acquire(&mut engine, 0, 4, b"led");
        engine.handle(0, Input::Request(ConnId(4), Request::Declare { token: 3, key: b"led", value: b"v" }));
        let held = engine.held_key(0, b"led").unwrap();
        assert_eq!((held.holders, held.limit, held.value), (1, 1, Some(b"v".as_slice())));
        assert_eq!(engine.holder_with_token(0, b"led", 2), None);
    }

    #[test]
    fn wait_statistics_exclude_candidates_and_try_locks() {
        let mut engine = Engine::new(Config::default());
        acquire(&mut engine, 0, 1, b"led");
        engine.handle(0, Input::Request(ConnId(1), Request::Declare { token: 1, key: b"led", value: b"v" }));
        acquire(&mut engine, 0, 1, b"k");
        for (secs, connection, key) in [(0, 2, "led"), (0, 3, "led"), (1, 2, "k"), (2, 3, "k")] {
            acquire(&mut engine, secs * SECOND, connection, key.as_bytes());
        }
        let now = 5 * SECOND;
        let wait = |key: &'static str, waited_ms| KeyWait { key: key.as_bytes(), waited_ms };
        assert_eq!(engine.oldest_wait(now, 0, 2), (None, Some(2)));
        assert_eq!(engine.oldest_wait(now, 0, u32::MAX), (Some(wait("k", 4000)), None));
        assert!(engine.waits_of(now, ConnId(3)).eq([wait("k", 3000), wait("led", 5000)]));
        assert_eq!(engine.waits_of(now, ConnId(1)).count(), 0);

        let try_lock = Request::Acquire {
            wait_secs: 0,
            lease_secs: 1,
            owner: 9,
            key: b"k",
            received: now,
            keeps_place: false,
        };
        let cancel = |key: &'static str| Request::Cancel { owner: 103, key: key.as_bytes() };
        for (request, failed) in [(try_lock, 0), (cancel("led"), 0), (cancel("k"), 1), (cancel("k"), 1)] {
            engine.handle(now, Input::Request(ConnId(3), request));
            assert_eq!(engine.stats().failed_waits, failed, "{request:?}");
        }
        engine.handle(40 * SECOND, Input::Tick);
        assert_eq!((engine.stats().timed_out, engine.stats().failed_waits), (3, 2));
    }

    #[test]
    fn renew_and_verify_update_the_holder_connection() {
        let mut engine = Engine::new(Config::default());
        acquire(&mut engine, SECOND, 1, b"k");
        let seq = engine.seal().unwrap().seq();
        engine.handle(SECOND, Input::Committed(seq));
        let token = engine.held_key(SECOND, b"k").unwrap().token;
        let renew = Request::Renew { lease_secs: 90, token, key: b"k", received: SECOND };
        for (connection, request) in [(2, renew), (3, Request::Verify { owner: 101, key: b"k" })] {
            engine.handle(SECOND, Input::Request(ConnId(connection), request));
            assert_eq!(engine.held_key(SECOND, b"k").unwrap().connection, Some(ConnId(connection)));
        }
        let wrong_token = Request::Renew { lease_secs: 90, token: token + 1, key: b"k", received: SECOND };
        engine.handle(SECOND, Input::Request(ConnId(4), wrong_token));
        assert_eq!(engine.held_key(SECOND, b"k").unwrap().connection, Some(ConnId(3)));
    }

    /// An engine with 100 expired leases, and the batch that removes them.
    fn expire_leases() -> (Engine, Seq) {
        let mut engine = Engine::new(Config::default());
        for number in 0..100_u64 {
            acquire(&mut engine, SECOND, number, &number.to_be_bytes());
        }
        let seq = engine.seal().unwrap().seq();
        engine.handle(SECOND, Input::Committed(seq));
        engine.handle(62 * SECOND, Input::Tick);
        let seq = engine.seal().unwrap().seq();
        (engine, seq)
    }

    #[test]
    fn expired_leases_are_sampled() {
        let (mut engine, seq) = expire_leases();
        engine.handle(62 * SECOND, Input::Committed(seq));
        let expired = engine.take_expired();
        assert_eq!(
            (expired.len(), engine.take_expired_count(), engine.stats().expired),
            (MAX_SAMPLE, 100, 100)
        );
        assert_eq!((expired[3].connection, expired[3].held_secs), (Some(ConnId(3)), 61));
        assert_eq!((engine.take_expired(), engine.take_expired_count()), (vec![], 0));
    }

    #[test]
    fn an_expiry_is_reported_if_a_new_epoch_starts_around_its_commit() {
        for commits_first in [true, false] {
            let (engine, seq) = expire_leases();
            let (now, epoch) = (62 * SECOND, Epoch { term: 1, run: 1 });
            let mut decider = Decider::new(Config::default());
            decider.begin_epoch(now, epoch, engine);
            if commits_first {
                decider.settle(now, epoch, seq, BatchOutcome::Applied);
            }
            decider.begin_epoch(now, Epoch { term: 2, ..epoch }, Engine::new(Config::default()));
            if !commits_first {
                decider.settle(now, epoch, seq, BatchOutcome::Applied);
            }
            decider.drain(|_, _| {});
            assert_eq!((decider.take_expired().len(), decider.take_expired_count()), (MAX_SAMPLE, 100));
        }
    }

    #[test]
    fn an_expiry_that_does_not_commit_is_not_reported() {
        for outcome in [|_| Input::Tick, |_| Input::Retire, Input::Refused, Input::Unknown] {
            let (mut engine, seq) = expire_leases();
            engine.handle(62 * SECOND, outcome(seq));
            assert_eq!((engine.take_expired(), engine.take_expired_count()), (vec![], 0));
        }
    }

    #[test]
    fn paged_scan_visits_every_key_that_stays_held() {
        let mut engine = Engine::new(Config::default());
        for number in 0..1_000_u64 {
            acquire(&mut engine, SECOND, number, &number.to_be_bytes());
        }
        let (mut next, mut seen, mut steps) = (Some(0), Vec::new(), 0_u64);
        while let Some(from) = next {
            next = engine.held_keys(SECOND, from, 100, |held| seen.push(held.owner));
            // Grant another key during the scan.
            acquire(&mut engine, SECOND, 2_000 + steps, &(2_000 + steps).to_be_bytes());
            steps += 1;
        }
        seen.retain(|&owner| owner < 2_000);
        seen.sort_unstable();
        assert_eq!(seen, (100..1_100).collect::<Vec<_>>());
    }
}
