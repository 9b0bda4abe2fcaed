//! Correctness with 100,000 waiters and a million locks.
//!
//! These tests assert no time bounds; the benchmarks measure speed. An accidental scan of the queue
//! per request would still stand out, because it makes a test take minutes instead of a fraction of
//! a second.

use ticketing_engine::{
    Answer, Config, ConnId, Effect, Engine, EngineLimits, Input, Nanos, Request, SECOND, Table, record,
};

const KEY: &[u8] = b"seat:1";
const WAITERS: u64 = 100_000;
const LOCKS: u64 = 1_000_000;
const HOLDER: ConnId = ConnId(u64::MAX);
const LONG_SECS: u8 = 250;

/// Drives an engine with instant commits.
struct Server {
    engine: Engine,
    now: Nanos,
}

impl Server {
    fn new() -> Self {
        let limits = EngineLimits {
            waiters_per_key: 200_000,
            in_flight_per_connection: 2_000_000,
            tombstones: 500_000,
            ..EngineLimits::default()
        };
        Self { engine: Engine::new(Config { limits, hash_seed: [3, 4], ..Config::default() }), now: SECOND }
    }

    fn handle(&mut self, input: Input<'_>) {
        self.engine.handle(self.now, input);
    }

    fn send(&mut self, conn: ConnId, request: Request<'_>) {
        self.handle(Input::Request(conn, request));
    }

    fn acquire(&mut self, conn: ConnId, key: &[u8], owner: u64, wait_secs: u8, lease_secs: u8) {
        let received = self.now;
        self.send(conn, Request::Acquire { wait_secs, lease_secs, owner, key, received, keeps_place: false });
    }

    fn release(&mut self, token: u64, key: &[u8]) {
        self.send(HOLDER, Request::Release { token, key });
    }

    /// Commits everything, passes each response to `on_response`, and returns the number of effects.
    fn settle(&mut self, mut on_response: impl FnMut(ConnId, Answer<'_>)) -> usize {
        let mut effects = 0;
        while let Some(batch) = self.engine.seal() {
            effects += batch.effects().count();
            self.handle(Input::Committed(batch.seq()));
            self.engine.recycle(batch);
        }
        self.engine.drain(&mut on_response);
        effects
    }

    /// `KEY` is held with token 1, and waiter `n` has owner `n` and connection `conn(n)`.
    fn with_a_queue(conn: impl Fn(u64) -> ConnId) -> Self {
        let mut server = Self::new();
        server.acquire(HOLDER, KEY, 0, 0, LONG_SECS);
        for owner in 1..=WAITERS {
            server.acquire(conn(owner), KEY, owner, LONG_SECS, LONG_SECS);
        }
        server.settle(|_, _| {});
        assert_eq!(server.engine.stats().waiters, WAITERS);
        server
    }

    fn assert_idle(&self) {
        let stats = self.engine.stats();
        assert_eq!((stats.held, stats.waiters, stats.tombstones), (0, 0, 0));
        assert_eq!(self.engine.next_deadline(), None);
    }
}

fn key_number(number: u64) -> [u8; 8] {
    number.to_be_bytes()
}

/// Returns a deterministic shuffle of 1 to `WAITERS` in which neighbors are far apart.
fn scattered() -> impl Iterator<Item = u64> {
    (1..=WAITERS)
        .map(|number| number * 61_803 % (WAITERS + 3))
        .filter(|number| (1..=WAITERS).contains(number))
}

#[test]
fn long_queue_is_served_in_order() {
    let mut server = Server::with_a_queue(|owner| ConnId(owner % 100));
    for token in 1..=WAITERS {
        server.release(token, KEY);
        let mut next = None;
        server.settle(|conn, answer| {
            if let Answer::Granted { token, owner, .. } = answer {
                next = Some((conn, token, owner));
            }
        });
        assert_eq!(next, Some((ConnId(token % 100), token + 1, token)));
    }
    server.release(WAITERS + 1, KEY);
    server.settle(|_, _| {});
    server.assert_idle();
}

#[test]
fn all_waiters_cancel_in_any_order() {
    let orders: [(&str, Box<dyn Iterator<Item = u64>>); 3] = [
        ("from the head", Box::new(1..=WAITERS)),
        ("from the tail", Box::new((1..=WAITERS).rev())),
        ("scattered", Box::new(scattered().chain(1..=WAITERS))),
    ];
    for (order, owners) in orders {
        let mut server = Server::with_a_queue(|_| ConnId(1));
        for owner in owners {
            server.send(ConnId(1), Request::Cancel { owner, key: KEY });
        }
        let mut rejected = 0;
        server.settle(|_, answer| rejected += u64::from(matches!(answer, Answer::Busy { .. })));
        assert_eq!(rejected, WAITERS, "{order}");
        assert_eq!(server.engine.stats().waiters, 0, "{order}");
    }
}

#[test]
fn the_connections_of_all_waiters_close() {
    for connections in [1, 100, WAITERS] {
        let mut server = Server::with_a_queue(|owner| ConnId(owner % connections));
        for conn in 0..connections {
            server.handle(Input::Closed(ConnId(conn)));
        }
        assert_eq!(server.engine.stats().waiters, 0);
        server.settle(|_, _| panic!("response to a closed connection"));
        server.release(1, KEY);
        server.settle(|_, _| {});
        server.assert_idle();
    }
}

#[test]
fn all_waiters_time_out() {
    let mut server = Server::with_a_queue(|owner| ConnId(owner % 100));
    // The holder's lease equals the waits, and would otherwise expire first.
    server.release(1, KEY);
    server.settle(|_, _| {});
    let per_tick = u64::from(EngineLimits::default().timers_per_tick);
    let left = WAITERS - 1;
    server.now += u64::from(LONG_SECS) * SECOND;
    let mut next = 2;
    for tick in 1..=left.div_ceil(per_tick) {
        server.handle(Input::Tick);
        server.settle(|_, answer| {
            assert_eq!(answer, Answer::TimedOut { owner: next, key: KEY });
            next += 1;
        });
        assert_eq!(server.engine.stats().waiters, left.saturating_sub(tick * per_tick));
    }
}

#[test]
fn drain_and_retire_reject_all_waiters() {
    for end in [Input::Drain, Input::Retire] {
        let mut server = Server::with_a_queue(|owner| ConnId(owner % 100));
        server.handle(end);
        let mut next = 1;
        server.engine.drain(|_, answer| {
            assert_eq!(answer, Answer::Busy { owner: next, key: KEY });
            next += 1;
        });
        assert_eq!(next, WAITERS + 1);
    }
}

#[test]
fn all_waiters_are_removed_by_verifies() {
    let mut server = Server::with_a_queue(|owner| ConnId(owner % 100));
    for owner in scattered().chain(1..=WAITERS) {
        server.send(HOLDER, Request::Verify { owner, key: KEY });
    }
    let mut verified = 0;
    server.settle(|_, answer| verified += u64::from(matches!(answer, Answer::VerifiedBusy { .. })));
    assert!(verified >= WAITERS);
    assert_eq!((server.engine.stats().waiters, server.engine.stats().tombstones), (0, WAITERS));
}

/// The last waiter queries its position 100,000 times while every second waiter leaves.
#[test]
fn position_of_the_last_waiter_tracks_cancellations() {
    let mut server = Server::with_a_queue(|_| ConnId(1));
    let mut left = WAITERS;
    for owner in 1..=WAITERS {
        if owner % 2 == 1 {
            server.send(ConnId(1), Request::Cancel { owner, key: KEY });
            left -= 1;
        }
        server.send(HOLDER, Request::Place { owner: WAITERS, key: KEY });
        let expected = u32::try_from(left).unwrap();
        server.engine.drain(|_, answer| {
            if let Answer::Place { place, waiters, .. } = answer {
                assert_eq!((place, waiters), (expected, expected));
            }
        });
    }

    let middle = WAITERS / 2;
    server.send(HOLDER, Request::Place { owner: middle, key: KEY });
    let expected = u32::try_from(middle / 2).unwrap();
    server.engine.drain(|_, answer| {
        assert_eq!(answer, Answer::Place { owner: middle, place: expected, waiters: 2 * expected, key: KEY });
    });
}

#[test]
fn million_locks_are_held_and_released() {
    let mut server = Server::new();
    for number in 1..=LOCKS {
        server.acquire(ConnId(number % 100), &key_number(number), number, 0, LONG_SECS);
        if number % 1_000 == 0 {
            server.settle(|_, _| {});
        }
    }
    assert_eq!(server.engine.stats().held, LOCKS);
    server.acquire(ConnId(1), KEY, 0, 0, 1);
    server.settle(|_, answer| {
        assert_eq!(answer, Answer::Busy { owner: 0, key: KEY }, "one more than the limit");
    });
    let mut released = 0;
    for number in 1..=LOCKS {
        server.release(number, &key_number(number));
        if number % 1_000 == 0 {
            server.settle(|_, answer| released += u64::from(matches!(answer, Answer::Released { .. })));
        }
    }
    assert_eq!(released, LOCKS);
    server.assert_idle();
}

/// Covers the work of a follower, a joining node and a new leader.
#[test]
#[ignore = "slow: processes a million locks five times"]
fn million_locks_are_applied_snapshotted_and_restored() {
    let mut table = Table::new([1, 2]);
    let mut bytes = Vec::new();
    for first in (1..=LOCKS).step_by(1_000) {
        let keys = (first..first + 1_000).map(|number| (number, key_number(number))).collect::<Vec<_>>();
        let grants = keys.iter().map(|(number, key)| Effect::Grant {
            key,
            owner: *number,
            token: *number,
            lease_secs: LONG_SECS,
        });
        bytes.clear();
        record::encode(grants, &mut bytes);
        table.apply_batch(SECOND + first, record::decode(&bytes).unwrap()).unwrap();
    }

    bytes.clear();
    table.clone().write(10 * SECOND, &mut bytes);
    assert_eq!(bytes.len(), 41 * 1_000_000 + 61);

    let read = Table::read(1_010 * SECOND, [3, 4], &bytes).unwrap();
    assert_eq!((read.hash(), read.held() as u64), (table.hash(), LOCKS));

    let mut engine = Engine::restore(0, Config::default(), &read);
    assert_eq!(engine.stats().held, LOCKS);
    let end = (1_001 + u64::from(LONG_SECS)) * SECOND;
    assert_eq!(engine.next_deadline(), Some(end + 1));

    // All leases expire at once, in grant order.
    let mut expired = 0;
    while engine.next_deadline().is_some() {
        engine.handle(end + LOCKS, Input::Tick);
        let batch = engine.seal().unwrap();
        for effect in batch.effects() {
            expired += 1;
            assert_eq!(effect, Effect::Expire { key: &key_number(expired), token: expired });
        }
        table.apply_batch(end + LOCKS, batch.effects()).unwrap();
        engine.handle(end + LOCKS, Input::Committed(batch.seq()));
        engine.recycle(batch);
        engine.drain(|_, _| {});
    }
    assert_eq!((expired, table.held(), engine.stats().held), (LOCKS, 0, 0));
}

#[test]
fn mass_expiry_is_spread_over_bounded_ticks() {
    let mut server = Server::new();
    for number in 1..=WAITERS {
        server.acquire(ConnId(1), &key_number(number), 1, 0, 10);
        server.acquire(ConnId(2), &key_number(number), 2, 60, 10);
    }
    server.settle(|_, _| {});
    let per_tick = u64::from(EngineLimits::default().timers_per_tick);

    for storm in [1, 2] {
        server.now += 10 * SECOND;
        let mut left = WAITERS;
        while left > 0 {
            assert_eq!(server.engine.next_deadline(), Some(server.now), "storm {storm}: there is more to do");
            server.handle(Input::Tick);
            let effects = server.settle(|conn, answer| {
                assert_eq!(conn, ConnId(2));
                assert!(matches!(answer, Answer::Granted { owner: 2, .. }));
            });
            assert_eq!(effects as u64, left.min(per_tick), "storm {storm}");
            left -= effects as u64;
        }
    }
    server.assert_idle();
}

/// A hand-off skips all timed-out waiters in one step, visiting each only once.
#[test]
fn release_skips_a_queue_of_timed_out_waiters() {
    let mut server = Server::new();
    server.acquire(HOLDER, KEY, 0, 0, LONG_SECS);
    for owner in 1..=WAITERS {
        server.acquire(ConnId(1), KEY, owner, 5, 10);
    }
    server.acquire(ConnId(1), KEY, WAITERS + 1, 60, 10);
    server.settle(|_, _| {});
    server.now += 5 * SECOND;
    server.release(1, KEY);
    let batch = server.engine.seal().unwrap();
    let effects = batch.effects().collect::<Vec<_>>();
    assert!(matches!(effects[..], [Effect::HandOff { ended: 1, token: 2, .. }]), "{effects:?}");
    server.handle(Input::Committed(batch.seq()));
    let mut responses = 0;
    server.engine.drain(|_, _| responses += 1);
    assert_eq!(responses, WAITERS + 2);
    server.handle(Input::Tick);
    assert!(server.engine.seal().is_none());
}
