//! Fills a server with locks and waiters.

use std::ops::Range;

use ticketing_test_support::{Raw, Server, TIMEOUT, wait_until, wire};

/// Requests per write. A connection may have at most 16,384 in flight.
const BURST: usize = 10_000;

pub(super) const KEY_BYTES: usize = 16;
pub(super) const MAX_LEASE_SECS: u8 = 250;

fn key(number: u32, bytes: usize) -> String {
    format!("{number:0bytes$}")
}

/// Acquires these locks, which must be free.
pub(super) fn hold(server: &Server, locks: Range<u32>, key_bytes: usize, lease_secs: u8) {
    let mut client = Raw::open_with_all_extensions(server.addr());
    for burst in Vec::from_iter(locks).chunks(BURST) {
        let acquire = |&lock: &u32| wire::acquire(key(lock, key_bytes), lock.into(), 0, lease_secs);
        client.send(burst.iter().flat_map(acquire).collect::<Vec<_>>());
        for &lock in burst {
            client.expect_granted_until(key(lock, key_bytes), lock.into());
        }
    }
}

/// Queues waiters for lock 0, until the returned connections are dropped.
pub(super) fn queue(server: &Server, waiters: u32) -> Vec<Raw> {
    let acquire = |&owner: &u32| wire::acquire(key(0, KEY_BYTES), owner.into(), u8::MAX, MAX_LEASE_SECS);
    let connect = |owners: &[u32]| {
        let mut client = Raw::open_with_all_extensions(server.addr());
        client.send(owners.iter().flat_map(acquire).collect::<Vec<_>>());
        client
    };
    let clients = Vec::from_iter(1..=waiters).chunks(BURST).map(connect).collect();
    wait_until("all waiters are queued", TIMEOUT, || {
        server.metric("ticketing_waiters") == Some(waiters.into())
    });
    clients
}
