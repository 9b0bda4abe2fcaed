//! The PostgreSQL statements, which fence all keys at once.
//!
//! The update of a key's row provides safety. An advisory lock on the key provides arrival order, because waiters for
//! a row race for each new version of it.
//!
//! A holder that pauses inside its transaction keeps both locks, and PostgreSQL has no default timeout for that. A
//! guard bounds its own wait, but never ends the transaction ahead. A higher token proves only that the earlier grant
//! has ended: its transaction can be healthy, and its result already confirmed to a customer. Idle and TCP timeouts
//! would end healthy transactions too.
//!
//! All locks and settings end with the transaction, so a connection pooler sees no session state.

use std::collections::HashMap;

use serde_json::{Value, json};

use super::claims::FenceRow;
use super::dialect::{Table, bound_lock_waits};
use super::statement::{Parameter, Placeholder, Statement};

/// Locks the keys in order, and stores each token unless the row has a greater one or another domain.
///
/// The table's OID seeds the hash of the advisory lock, so two tables share no queue, and all spellings of one table
/// do. The advisory locks are taken after the table lock, so they cannot deadlock with `LOCK TABLE`. Shares need the
/// update too: above READ COMMITTED, a transaction that has waited for a mere row lock continues with a snapshot that
/// lacks the previous holder's writes.
///
/// Data flow fixes the order of the side effects. The timeout is an argument of the lock, the lock is a condition of
/// the row, and the aggregate needs every row before the timeout is restored. The inspection has already set the
/// timeout, but a concurrent guard on the same connection can have restored it since. Only the wait for the table lock is
/// then unbounded, and only if that guard used another table.
///
/// The leading comment appears in the server's log, and in the errors of libraries that quote the statement.
const UPSERT: &str = concat!(
    "\
/* Ticketing guard. After a lock timeout, see \"Paused holders\" in docs/reference/fence-table.md */
WITH bounded AS (
  SELECT CAST(CAST('ticketing_fence' AS regclass) AS bigint) AS seed FROM ",
    bound_lock_waits!(),
    "
), stored AS (
  INSERT INTO ticketing_fence AS fence (lock_key, domain, token)
  SELECT key, domain, token
    FROM json_to_recordset(CAST(CAST(:claims AS text) AS json)) AS claim (key text, domain text, token numeric)
   WHERE pg_advisory_xact_lock(hashtextextended(key, (SELECT seed FROM bounded))) IS NOT NULL
  ON CONFLICT (lock_key) DO UPDATE
     SET token = CASE WHEN fence.domain = EXCLUDED.domain THEN GREATEST(fence.token, EXCLUDED.token) ELSE fence.token END
  RETURNING lock_key, domain, token
)
SELECT set_config('lock_timeout', coalesce(nullif(current_setting('lock_timeout'), '50001ms'), '0'), true) AS timeout,
       CAST(json_object_agg(lock_key, ARRAY[domain, CAST(token AS text)]) AS text) AS stored,
       CAST(txid_current() AS text) AS tx
  FROM stored"
);

/// Aborts a PostgreSQL transaction that a binding cannot roll back, because a library may own it.
///
/// The statement always fails. PostgreSQL then releases the transaction's locks, and rejects every statement until
/// the rollback.
pub const ABORT: &str = "SELECT CAST('ticketing rejected this transaction at its fence' AS int)";

/// Fails within a PostgreSQL savepoint, where a rollback to the savepoint would undo the [`ABORT`].
///
/// It also fails in a transaction that is already aborted, so run it after a rejection, and not after a driver's error.
pub const SAVEPOINT_PROBE: &str = "SELECT pg_export_snapshot()";

/// Returns the statement that fences `locks`, which are sorted by row.
pub(super) fn upsert(table: &Table, locks: &[FenceRow], style: Placeholder) -> Statement {
    // One statement cannot update a row twice. The first lock of a row has its greatest token.
    let claim = |locks: &[FenceRow]| {
        let FenceRow { row, domain, token, .. } = locks.first()?;
        Some(json!({ "key": row, "domain": domain.to_string(), "token": token }))
    };
    let value = locks.chunk_by(|a, b| a.row == b.row).filter_map(claim).collect::<Value>().to_string();
    let claims = Parameter { name: "claims", value, is_binary: false };
    Statement::new(&table.substitute(UPSERT), style, &[claims], true)
}

/// Returns the stored domain and token of each row. A malformed result has no rows, so no lock passes.
pub(super) fn parse(stored: &str) -> HashMap<String, Vec<Option<String>>> {
    serde_json::from_str(stored).unwrap_or_default()
}
