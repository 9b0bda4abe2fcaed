//! Queue inspection, using extension 1.

use crate::{Raw, Reply, TIMEOUT, wait_until, wire};

/// Returns the queue position of `owner` and the length of the queue.
#[track_caller]
pub fn place(raw: &mut Raw, key: &str, owner: u64) -> (u32, u32) {
    raw.send(wire::place(key, owner));
    match raw.read() {
        Reply::Place { owner: id, place, waiters, key: of } if id == owner && of == key.as_bytes() => {
            (place, waiters)
        }
        other => panic!("expected a queue position, got {other:?}"),
    }
}

/// Waits until the key has exactly `waiters` waiters.
#[track_caller]
pub fn wait_for_queue(raw: &mut Raw, key: &str, waiters: usize) {
    wait_until(&format!("{waiters} waiters of {key}"), TIMEOUT, || {
        place(raw, key, u64::MAX).1 as usize == waiters
    });
}
