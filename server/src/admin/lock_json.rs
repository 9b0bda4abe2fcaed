//! The JSON form of held locks.

use std::time::Duration;

use serde_json::{Value, json};
use ticketing_engine::Nanos;

use crate::admin::selection::{LockInfo, Selection};
use crate::admin::state::Admin;

/// The selected locks, and the cursor of the next page.
pub(crate) fn page(admin: &Admin, selection: Selection) -> Value {
    let (locks, next) = selection.into_page();
    json!({ "locks": locks.iter().map(|it| lock(admin, it)).collect::<Vec<_>>(), "next": next })
}

/// The selected locks, without a cursor.
pub(crate) fn locks(admin: &Admin, selection: Selection) -> Vec<Value> {
    selection.into_page().0.iter().map(|it| lock(admin, it)).collect()
}

pub(crate) fn lock(admin: &Admin, lock: &LockInfo) -> Value {
    let (client, client_name) = admin.client(lock.connection, lock.owner);
    json!({
        "key": String::from_utf8_lossy(&lock.key),
        // Strings, because JSON parsers round 64-bit numbers.
        "token": lock.token.to_string(),
        "owner": lock.owner.to_string(),
        "client": client,
        "client_name": client_name,
        "credential": admin.credential(lock.connection).as_deref(),
        "held_seconds": lock.held_secs,
        "lease_left_seconds": lock.left.map(seconds),
        // The engine describes only the first of several holders, and another may still be running.
        "finished": lock.is_finished && lock.holders == 1,
        "connection_closed_seconds": admin.closed_secs(lock.connection, lock.owner, lock.is_finished).filter(|_| lock.holders == 1),
        "waiters": lock.waiters,
        "holder_count": lock.holders,
        "limit": lock.limit,
        "value": lock.value.as_deref().map(String::from_utf8_lossy),
    })
}

pub(crate) fn seconds(nanos: Nanos) -> f64 {
    Duration::from_millis(nanos / 1_000_000).as_secs_f64()
}
