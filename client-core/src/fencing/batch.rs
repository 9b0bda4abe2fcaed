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
//! All locks and settings end with the transaction, so a connection pooler sees no session state. Many drivers therefore
//! cannot prepare the statements. Planning then costs more than the execution, so the common case has short statements.

use std::collections::HashMap;

use serde_json::{Value, json};

use super::claims::FenceRow;
use super::dialect::Table;
use super::statement::{Parameter, Placeholder, Statement};

/// The PostgreSQL call that sets an unset `lock_timeout` to 50 s, which is InnoDB's default. The extra millisecond
/// marks the value as a guard's. The upsert can therefore restore the setting without a saved copy, which concurrent
/// guards on one connection would overwrite.
macro_rules! bound_lock_waits {
    () => {
        "set_config('lock_timeout', coalesce(nullif(current_setting('lock_timeout'), '0'), '50001ms'), true)"
    };
}

/// Describes the fence table for [`is_standard`], and returns the transaction ID unless the transaction is read-only.
///
/// This statement must already bound the waits, because the upsert locks the table before it executes anything.
pub(super) const DESCRIBE: &str = concat!(
    "\
SELECT (SELECT concat(relpersistence, relhassubclass, (SELECT indkey FROM pg_index WHERE indrelid = rel AND indisprimary))
          FROM pg_class WHERE oid = rel) AS storage,
       concat(ARRAY(SELECT ROW(attnum, attname, atttypid, atttypmod, attcollation) FROM pg_attribute WHERE attrelid = rel)) AS columns,
       CASE current_setting('transaction_read_only') WHEN 'off' THEN CAST(txid_current() AS text) END AS tx
  FROM ROWS FROM (to_regclass(CAST(:name AS text)), ",
    bound_lock_waits!(),
    ") AS named (rel)"
);

/// Whether the result of [`DESCRIBE`] shows a writable table that was created from the default schema. Such a table
/// would pass the full inspection, which takes four times as long to plan. Any other table needs that inspection.
pub(super) fn is_standard(row: &[Option<String>]) -> bool {
    // Permanent, without partitions, and with the first column as its primary key.
    const STORAGE: &str = "pf1";
    // PostgreSQL's OIDs are fixed: 25 is `text`, 1700 is `numeric`, and 100 is the default collation. 1310724 encodes
    // the precision (20, 0). The quotes delimit an array element, and would be escaped within a column's name.
    const COLUMNS: [&str; 3] =
        [r#""(1,lock_key,25,-1,100)""#, r#""(2,domain,25,-1,100)""#, r#""(3,token,1700,1310724,0)""#];
    let [Some(storage), Some(columns), Some(_transaction)] = row else { return false };
    storage == STORAGE && COLUMNS.iter().all(|column| columns.contains(column))
}

/// Appears in the server's log, and in the errors of libraries that quote the statement.
macro_rules! comment {
    () => {
        "/* Ticketing guard. After a lock timeout, see \"Paused holders\" in docs/reference/fence-table.md */"
    };
}

/// Waits for the advisory lock on the key `$key`, and is then true.
///
/// The table's OID seeds the hash, so two tables share no queue, and all spellings of one table do. The advisory locks
/// are taken after the table lock, so they cannot deadlock with `LOCK TABLE`.
///
/// The timeout is an argument of the lock, so it is set first. [`DESCRIBE`] has already set it, but a concurrent guard on
/// the same connection can have restored it since. Only the wait for the table lock is then unbounded, and only if that
/// guard used another table.
macro_rules! wait_in_order {
    ($key:literal) => {
        concat!(
            "pg_advisory_xact_lock(hashtextextended(",
            $key,
            ", CASE WHEN ",
            bound_lock_waits!(),
            " IS NOT NULL THEN CAST(CAST('ticketing_fence' AS regclass) AS bigint) END)) IS NOT NULL"
        )
    };
}

/// Stores the token unless the row has a greater one or another domain.
///
/// Shares need the update too: above READ COMMITTED, a transaction that has waited for a mere row lock continues with a
/// snapshot that lacks the previous holder's writes.
macro_rules! store_greatest {
    () => {
        "ON CONFLICT (lock_key) DO UPDATE
     SET token = CASE WHEN fence.domain = EXCLUDED.domain THEN GREATEST(fence.token, EXCLUDED.token) ELSE fence.token END"
    };
}

/// Restores the timeout, and returns the transaction ID. It must be evaluated after the last wait.
macro_rules! finish {
    () => {
        "CASE WHEN set_config('lock_timeout', coalesce(nullif(current_setting('lock_timeout'), '50001ms'), '0'), true) IS NOT NULL
            THEN CAST(txid_current() AS text) END AS tx"
    };
}

/// Like [`UPSERT_ALL`] for a single row, which takes half as long to plan.
const UPSERT_ONE: &str = concat!(
    comment!(),
    "
INSERT INTO ticketing_fence AS fence (lock_key, domain, token)
VALUES (CASE WHEN ",
    wait_in_order!("CAST(:key AS text)"),
    " THEN CAST(:key AS text) END,
        CAST(:domain AS text), CAST(CAST(:token AS text) AS numeric))
",
    store_greatest!(),
    "
RETURNING NULL AS unused, CAST(json_build_object(lock_key, ARRAY[domain, CAST(token AS text)]) AS text) AS stored,
       ",
    finish!()
);

/// Fences several rows in order, and returns their domains and tokens by key. The keys reveal a connection whose
/// encoding has changed one, and so has fenced another row.
///
/// Data flow fixes the order of the side effects. The advisory lock is a condition of the row, and the aggregate needs
/// every row before the timeout is restored.
const UPSERT_ALL: &str = concat!(
    comment!(),
    "
WITH stored AS (
  INSERT INTO ticketing_fence AS fence (lock_key, domain, token)
  SELECT key, domain, token
    FROM json_to_recordset(CAST(CAST(:claims AS text) AS json)) AS claim (key text, domain text, token numeric)
   WHERE ",
    wait_in_order!("key"),
    "
  ",
    store_greatest!(),
    "
  RETURNING lock_key, domain, token
)
SELECT NULL AS unused, CAST(json_object_agg(lock_key, ARRAY[domain, CAST(token AS text)]) AS text) AS stored,
       ",
    finish!(),
    "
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
    let text = |name, value| Parameter { name, value, is_binary: false };
    if let [FenceRow { row, domain, token, .. }] = locks {
        let claim =
            [text("key", row.clone()), text("domain", domain.to_string()), text("token", token.to_string())];
        return Statement::new(&table.substitute(UPSERT_ONE), style, &claim, true);
    }
    // One statement cannot update a row twice. The first lock of a row has its greatest token.
    let claim = |locks: &[FenceRow]| {
        let FenceRow { row, domain, token, .. } = locks.first()?;
        Some(json!({ "key": row, "domain": domain.to_string(), "token": token }))
    };
    let claims = locks.chunk_by(|a, b| a.row == b.row).filter_map(claim).collect::<Value>().to_string();
    Statement::new(&table.substitute(UPSERT_ALL), style, &[text("claims", claims)], true)
}

/// Returns the stored domain and token of each row. A malformed result has no rows, so no lock passes.
pub(super) fn parse(stored: &str) -> HashMap<String, Vec<Option<String>>> {
    serde_json::from_str(stored).unwrap_or_default()
}
