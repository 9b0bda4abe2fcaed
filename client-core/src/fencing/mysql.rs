//! Fencing for MySQL and MariaDB.

use sqlx::{MySql, MySqlConnection, Transaction, query, query_as};

use super::{Claim, FenceRow, FencingError, Rule};

/// The statement that creates the fence table, for use in a migration. One table serves all keys and
/// any number of applications.
pub const SCHEMA: &str = "CREATE TABLE ticketing_fence (
    lock_key VARBINARY(128) NOT NULL PRIMARY KEY,
    domain   CHAR(32) CHARACTER SET ascii NOT NULL,
    token    BIGINT UNSIGNED NOT NULL
) ENGINE = InnoDB";

const COLUMNS: &[&str] = &[
    "domain char(32), lock_key varbinary(128) PRIMARY KEY, token bigint unsigned",
    "domain char(32), lock_key varbinary(128) PRIMARY KEY, token bigint(20) unsigned",
];
const STORAGE: &str = "InnoDB";

const SHAPE: &str = "SELECT (SELECT CAST(GROUP_CONCAT(LOWER(column_name), ' ', column_type, IF(column_key = 'PRI', ' PRIMARY KEY', '')
                                 ORDER BY column_name SEPARATOR ', ') AS CHAR)
          FROM information_schema.columns
         WHERE table_schema = DATABASE() AND table_name = 'ticketing_fence'
           AND (column_name IN ('lock_key', 'domain', 'token') OR column_key = 'PRI')) AS columns,
       (SELECT CAST(engine AS CHAR) FROM information_schema.tables
         WHERE table_schema = DATABASE() AND table_name = 'ticketing_fence') AS storage";

const UPSERT: &str = "INSERT INTO ticketing_fence (lock_key, domain, token)
VALUES (?, ?, CAST(? AS UNSIGNED))
ON DUPLICATE KEY UPDATE token = IF(domain = ?, GREATEST(token, CAST(? AS UNSIGNED)), token)";

const SELECT_ROW: &str = "SELECT domain AS domain, CAST(token AS CHAR) AS token
  FROM ticketing_fence WHERE lock_key = ? FOR UPDATE";

/// Checks a ticket against the fence of its lock, and returns the transaction for the write.
///
/// # Errors
/// `StaleToken` if the fence has seen a greater token. The other variants describe a problem with the
/// fence or the database. The transaction is rolled back on error.
pub async fn guard<'t>(
    mut transaction: Transaction<'t, MySql>,
    claim: impl Into<Claim<'_>>,
) -> Result<Transaction<'t, MySql>, FencingError> {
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

/// Upserts the row before querying the schema. In MySQL a plain read of table metadata establishes the
/// transaction's snapshot, which could hide the previous holder's writes from the application.
async fn check(connection: &mut MySqlConnection, rule: Rule<'_>) -> Result<(), FencingError> {
    let row = upsert_and_select(&mut *connection, rule).await;
    let shape = query_as(SHAPE).fetch_one(connection).await;
    rule.check_table_and_row(row, shape, COLUMNS, STORAGE, SCHEMA)
}

async fn upsert_and_select(connection: &mut MySqlConnection, rule: Rule<'_>) -> sqlx::Result<FenceRow> {
    let (domain, token) = (rule.domain.to_string(), rule.token());
    let upsert =
        query(UPSERT).bind(rule.claim.key.as_bytes()).bind(&domain).bind(&token).bind(&domain).bind(&token);
    upsert.execute(&mut *connection).await?;
    query_as(SELECT_ROW).bind(rule.claim.key.as_bytes()).fetch_one(connection).await
}
