//! Who holds a key, and who waits for it: for people. Nothing here changes anything, and each look is
//! short, since everybody else waits meanwhile.

use crate::engine::Engine;
use crate::locks::Lock;
use crate::types::{ConnId, ExpiredLease, Nanos};

/// A key that is held.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeldKey<'a> {
    /// The lock's name.
    pub key: &'a [u8],
    /// Owner of the acquire.
    pub owner: u64,
    /// Fencing token.
    pub token: u64,
    /// The connection that it was granted to, or that has renewed or verified it since, if one did here.
    pub connection: Option<ConnId>,
    /// For how many seconds it has been held under this token.
    pub held_secs: u32,
    /// What is left of its lease; `None`: the grant has not committed yet.
    pub left: Option<Nanos>,
    /// How many wait for it.
    pub waiters: u32,
}

/// An acquire that waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Waiting {
    /// Its owner.
    pub owner: u64,
    /// The connection on which it waits, or has waited; `None`: at a former leader.
    pub connection: Option<ConnId>,
    /// What is left of its wait.
    pub left: Nanos,
}

/// Of so many leases something is remembered until somebody asks: thousands may end together.
const EXPIRED: usize = 16;

impl Engine {
    /// Some of the leases that have run out since the last call, the earliest first.
    pub fn take_expired(&mut self) -> Vec<ExpiredLease> {
        std::mem::take(&mut self.expired)
    }

    /// Remembers a lease that runs out.
    pub(crate) fn remember_expired(&mut self, now: Nanos, id: u32) {
        if self.expired.len() < EXPIRED
            && let Some(lock) = self.locks.get(id)
        {
            self.expired.push(ExpiredLease {
                key: (&*lock.key).into(),
                owner: lock.owner,
                token: lock.token,
                connection: known(lock.connection),
                held_secs: lock.held_secs(now),
            });
        }
    }

    /// Shows the held keys with the numbers from `from` on, of which `count` are looked at. Returns from
    /// where to go on; `None`: there are no more.
    ///
    /// Whatever is held from the first look to the last is shown once. What comes or goes meanwhile may be
    /// shown or not.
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
        mut see: impl FnMut(HeldKey<'_>),
    ) -> Option<u32> {
        let end = self.locks.end();
        let upto = from.saturating_add(count).min(end);
        (from..upto).filter_map(|id| self.locks.get(id)).for_each(|lock| see(self.view(now, lock)));
        (upto < end).then_some(upto)
    }

    /// One key, if it is held.
    #[must_use]
    pub fn held_key(&self, now: Nanos, key: &[u8]) -> Option<HeldKey<'_>> {
        Some(self.view(now, self.locks.get(self.locks.find(key)?)?))
    }

    /// Who waits for a key, in the order in which they will get it.
    pub fn queue_of(&self, now: Nanos, key: &[u8]) -> impl Iterator<Item = Waiting> {
        let queue = self.locks.find(key).and_then(|id| self.locks.get(id)?.queue.as_ref());
        queue.into_iter().flat_map(|queue| queue.iter()).filter_map(move |id| {
            let waiter = self.waiters.get(id)?;
            Some(Waiting {
                owner: waiter.owner,
                connection: known(waiter.connection),
                left: self.waiters.deadline(waiter)?.saturating_sub(now),
            })
        })
    }

    fn view<'a>(&self, now: Nanos, lock: &'a Lock) -> HeldKey<'a> {
        let ends = lock.lease.and_then(|timer| self.leases.get(timer)).map(|(deadline, _)| deadline);
        HeldKey {
            key: &lock.key,
            owner: lock.owner,
            token: lock.token,
            connection: known(lock.connection),
            held_secs: lock.held_secs(now),
            left: ends.map(|deadline| deadline.saturating_sub(now)),
            waiters: lock.waiters(),
        }
    }
}

fn known(connection: ConnId) -> Option<ConnId> {
    Some(connection).filter(|&connection| connection != ConnId::FORMER)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{Input, Request, SECOND};
    use crate::{Config, Seq};

    fn acquire(engine: &mut Engine, now: Nanos, connection: u64, key: &[u8]) {
        let (wait_secs, lease_secs, owner) = (30, 60, 100 + connection);
        let request =
            Request::Acquire { wait_secs, lease_secs, owner, key, received: now, keeps_place: false };
        engine.handle(now, Input::Request(ConnId(connection), request));
    }

    #[test]
    fn holders_and_queues_are_shown_as_they_are() {
        let mut engine = Engine::new(Config::default());
        for connection in [1, 2, 3] {
            acquire(&mut engine, SECOND, connection, b"k");
        }
        let held = engine.held_key(2 * SECOND, b"k").unwrap();
        assert_eq!((held.owner, held.connection, held.waiters), (101, Some(ConnId(1)), 2));
        assert_eq!((held.left, held.held_secs), (None, 1), "its lease begins with the commit");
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
        };
        assert_eq!(queue(&engine), [waiting(2), waiting(3)]);
        let release = Request::Release { token: token.unwrap(), key: b"k" };
        engine.handle(11 * SECOND, Input::Request(ConnId(1), release));
        assert_eq!(engine.held_key(11 * SECOND, b"k").unwrap().connection, Some(ConnId(2)));
        assert_eq!(queue(&engine), [waiting(3)]);
        assert_eq!((engine.held_key(0, b"free"), engine.queue_of(0, b"free").count()), (None, 0));
    }

    #[test]
    fn whoever_asks_for_a_lock_that_it_holds_is_known_as_its_holder() {
        let mut engine = Engine::new(Config::default());
        engine.handle(0, Input::Renewals(true));
        acquire(&mut engine, SECOND, 1, b"k");
        let seq = engine.seal().unwrap().seq();
        engine.handle(SECOND, Input::Committed(seq));
        let token = engine.held_key(SECOND, b"k").unwrap().token;
        let renew = Request::Renew { lease_secs: 90, token, key: b"k", received: SECOND };
        for (connection, request) in [(2, renew), (3, Request::Verify { owner: 101, key: b"k" })] {
            engine.handle(SECOND, Input::Request(ConnId(connection), request));
            assert_eq!(engine.held_key(SECOND, b"k").unwrap().connection, Some(ConnId(connection)));
        }
        let stranger = Request::Renew { lease_secs: 90, token: token + 1, key: b"k", received: SECOND };
        engine.handle(SECOND, Input::Request(ConnId(4), stranger));
        assert_eq!(engine.held_key(SECOND, b"k").unwrap().connection, Some(ConnId(3)));
    }

    #[test]
    fn some_of_the_leases_that_ran_out_are_remembered() {
        let mut engine = Engine::new(Config::default());
        for number in 0..100_u64 {
            acquire(&mut engine, SECOND, number, &number.to_be_bytes());
        }
        let seq = engine.seal().unwrap().seq();
        engine.handle(SECOND, Input::Committed(seq));
        engine.handle(62 * SECOND, Input::Tick);
        let expired = engine.take_expired();
        assert_eq!((expired.len(), engine.stats().expired), (EXPIRED, 100));
        assert_eq!((expired[3].connection, expired[3].held_secs), (Some(ConnId(3)), 61));
        assert!(engine.take_expired().is_empty());
    }

    #[test]
    fn a_walk_in_steps_sees_all_that_stays() {
        let mut engine = Engine::new(Config::default());
        for number in 0..1_000_u64 {
            acquire(&mut engine, SECOND, number, &number.to_be_bytes());
        }
        let (mut next, mut seen, mut steps) = (Some(0), Vec::new(), 0_u64);
        while let Some(from) = next {
            next = engine.held_keys(SECOND, from, 100, |held| seen.push(held.owner));
            // One comes meanwhile.
            acquire(&mut engine, SECOND, 2_000 + steps, &(2_000 + steps).to_be_bytes());
            steps += 1;
        }
        seen.retain(|&owner| owner < 2_000);
        seen.sort_unstable();
        assert_eq!(seen, (100..1_100).collect::<Vec<_>>());
    }
}
