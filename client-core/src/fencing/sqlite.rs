//! Fencing for SQLite.

use sqlx::{Sqlite, SqliteConnection, Transaction, query, query_as};

use super::{Claim, FenceRow, FencingError, Rule};

/// The statement that creates the fence table, for use in a migration. One table serves all keys and
/// any number of applications.
pub const SCHEMA: &str = "CREATE TABLE ticketing_fence (
    lock_key TEXT NOT NULL PRIMARY KEY,
    domain   TEXT NOT NULL,
    token    TEXT NOT NULL CHECK (length(token) = 20 AND token NOT GLOB '*[^0-9]*')
)";

const COLUMNS: &[&str] = &["domain TEXT, lock_key TEXT PRIMARY KEY, token TEXT"];
const STORAGE: &str = "file";

const SHAPE: &str = "SELECT (SELECT group_concat(shape, ', ')
          FROM (SELECT name || ' ' || upper(type) || CASE pk WHEN 0 THEN '' ELSE ' PRIMARY KEY' END AS shape
                  FROM pragma_table_info('ticketing_fence')
                 WHERE name IN ('lock_key', 'domain', 'token') OR pk > 0 ORDER BY name)) AS columns,
       'file' AS storage";

const UPSERT: &str = "INSERT INTO ticketing_fence (lock_key, domain, token)
VALUES (?1, ?2, ?3)
ON CONFLICT (lock_key) DO UPDATE
   SET token = CASE WHEN domain = EXCLUDED.domain THEN MAX(token, EXCLUDED.token) ELSE token END";

const SELECT_ROW: &str = "SELECT domain AS domain, token AS token FROM ticketing_fence WHERE lock_key = ?1";

/// Checks a ticket against the fence of its lock, and returns the transaction for the write.
///
/// Start the transaction with `pool.begin_with("BEGIN IMMEDIATE")`. A transaction that has only read so
/// far cannot wait for another writer, and fails with "database is locked" if there is one.
///
/// # Errors
/// `StaleToken` if the fence has seen a greater token. The other variants describe a problem with the
/// fence or the database. The transaction is rolled back on error.
pub async fn guard<'t>(
    mut transaction: Transaction<'t, Sqlite>,
    claim: impl Into<Claim<'_>>,
) -> Result<Transaction<'t, Sqlite>, FencingError> {
    let rule = Rule::of(claim.into())?;
    match check(&mut transaction, rule).await {
        Ok(()) => Ok(transaction),
        Err(error) => {
            // If the rollback fails, the connection is lost, which also aborts the transaction.
            let _ = transaction.rollback().await;
            Err(error)
        }
    }
}

/// Upserts the row before querying the schema. A transaction that starts with a write waits for other
/// writers, whereas one that has already read cannot.
async fn check(connection: &mut SqliteConnection, rule: Rule<'_>) -> Result<(), FencingError> {
    let row = upsert_and_select(&mut *connection, rule).await;
    let shape = query_as(SHAPE).fetch_one(connection).await;
    rule.check_table_and_row(row, shape, COLUMNS, STORAGE, SCHEMA)
}

async fn upsert_and_select(connection: &mut SqliteConnection, rule: Rule<'_>) -> sqlx::Result<FenceRow> {
    let upsert = query(UPSERT).bind(rule.claim.key).bind(rule.domain.to_string()).bind(rule.token());
    upsert.execute(&mut *connection).await?;
    query_as(SELECT_ROW).bind(rule.claim.key).fetch_one(connection).await
}
