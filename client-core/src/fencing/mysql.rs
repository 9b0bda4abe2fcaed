//! Fencing for MySQL and MariaDB.

use sqlx::{MySql, Transaction};

use super::claims::Claims;
use super::dialect::{Dialect, TABLE};
use super::driver;
use super::error::FencingError;
use super::statement::Placeholder;

/// The statement that creates the fence table, for use in a migration. One table serves all keys and
/// any number of applications.
pub const SCHEMA: &str = Dialect::MySql.default_schema();

/// Checks each lock against its fence, in key order, and returns the transaction for the write.
///
/// # Errors
/// `StaleToken` if a fence has seen a greater token. The other variants describe a problem with the
/// claims, the fence or the database. The transaction is rolled back on error.
pub async fn guard<'t>(
    transaction: Transaction<'t, MySql>,
    claims: impl Into<Claims>,
) -> Result<Transaction<'t, MySql>, FencingError> {
    guard_with_table(transaction, claims, TABLE).await
}

/// Like [`guard`], with the fence table `table`, which can have the form `schema.name`.
///
/// # Errors
/// Those of [`guard`], and `InvalidInput` for an invalid table name.
pub async fn guard_with_table<'t>(
    transaction: Transaction<'t, MySql>,
    claims: impl Into<Claims>,
    table: &str,
) -> Result<Transaction<'t, MySql>, FencingError> {
    driver::guard(transaction, Dialect::MySql, Placeholder::Question, table, claims.into()).await
}
