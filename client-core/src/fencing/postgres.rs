//! Fencing for PostgreSQL.

use sqlx::{PgConnection, Postgres, Transaction, query_as};

use super::{Claim, FencingError, Rule, Shape};

/// The statement that creates the fence table, for use in a migration. One table serves all keys and
/// any number of applications.
pub const SCHEMA: &str = "CREATE TABLE ticketing_fence (
    lock_key text PRIMARY KEY,
    domain   text NOT NULL,
    token    numeric(20, 0) NOT NULL
)";

const COLUMNS: &[&str] = &["domain text, lock_key text PRIMARY KEY, token numeric(20,0)"];
const STORAGE: &str = "p";

const SHAPE: &str = "SELECT (SELECT string_agg(attname || ' ' || format_type(atttypid, atttypmod) ||
                          CASE WHEN indrelid IS NULL THEN '' ELSE ' PRIMARY KEY' END, ', ' ORDER BY attname)
          FROM pg_attribute LEFT JOIN pg_index ON indrelid = attrelid AND indisprimary AND attnum = ANY (indkey)
         WHERE attrelid = to_regclass(CAST('ticketing_fence' AS text)) AND NOT attisdropped
           AND (attname IN ('lock_key', 'domain', 'token') OR indrelid IS NOT NULL)) AS columns,
       (SELECT CAST(relpersistence AS text) FROM pg_class WHERE oid = to_regclass(CAST('ticketing_fence' AS text))) AS storage";

const UPSERT_RETURNING: &str = "INSERT INTO ticketing_fence AS fence (lock_key, domain, token)
VALUES ($1, $2, CAST(CAST($3 AS text) AS numeric))
ON CONFLICT (lock_key) DO UPDATE
   SET token = CASE WHEN fence.domain = EXCLUDED.domain THEN GREATEST(fence.token, EXCLUDED.token) ELSE fence.token END
RETURNING fence.domain AS domain, CAST(fence.token AS text) AS token";

/// Checks a ticket against the fence of its lock, and returns the transaction for the write.
///
/// # Errors
/// `StaleToken` if the fence has seen a greater token. The other variants describe a problem with the
/// fence or the database. The transaction is rolled back on error.
pub async fn guard<'t>(
    mut transaction: Transaction<'t, Postgres>,
    claim: impl Into<Claim<'_>>,
) -> Result<Transaction<'t, Postgres>, FencingError> {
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

async fn check(connection: &mut PgConnection, rule: Rule<'_>) -> Result<(), FencingError> {
    let shape: Shape = query_as(SHAPE).fetch_one(&mut *connection).await?;
    Rule::check_table(shape, COLUMNS, STORAGE, SCHEMA)?;
    let row =
        query_as(UPSERT_RETURNING).bind(rule.claim.key).bind(rule.domain.to_string()).bind(rule.token());
    rule.check_row(row.fetch_one(connection).await?)
}
