//! The fencing SQL for each database. docs/reference/fence-table.md quotes it verbatim.

use std::str::FromStr;

use super::rejection::InvalidInput;

/// The default name of the fence table.
pub const TABLE: &str = "ticketing_fence";

/// PostgreSQL truncates longer identifiers.
const MAX_TABLE_NAME: usize = 63;

/// A supported database. Parses from `postgresql`, `mysql`, `mariadb` or `sqlite`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Dialect {
    /// PostgreSQL.
    Postgres,
    /// MySQL and MariaDB.
    MySql,
    /// SQLite.
    Sqlite,
}

impl FromStr for Dialect {
    type Err = InvalidInput;

    fn from_str(name: &str) -> Result<Self, InvalidInput> {
        match name {
            "postgresql" => Ok(Self::Postgres),
            "mysql" | "mariadb" => Ok(Self::MySql),
            "sqlite" => Ok(Self::Sqlite),
            _ => Err(InvalidInput::Dialect(name.to_owned())),
        }
    }
}

impl Dialect {
    /// Returns the statement that creates the fence table under its [default name](TABLE).
    #[must_use]
    pub const fn default_schema(self) -> &'static str {
        self.sql().schema
    }

    /// Returns the statement that creates the fence table `table`, which can have the form `schema.name`.
    ///
    /// # Errors
    /// An invalid table name.
    pub fn schema(self, table: &str) -> Result<String, InvalidInput> {
        Ok(Table::new(table)?.substitute(self.default_schema()))
    }

    pub(super) const fn sql(self) -> &'static Sql {
        match self {
            Self::Postgres => &POSTGRES,
            Self::MySql => &MYSQL,
            Self::Sqlite => &SQLITE,
        }
    }
}

/// A table name that is safe to splice into SQL. An identifier cannot be a bind parameter.
#[derive(Debug)]
pub(super) struct Table(String);

impl Table {
    pub(super) fn new(name: &str) -> Result<Self, InvalidInput> {
        let is_valid = name.splitn(2, '.').all(|part| {
            (1..=MAX_TABLE_NAME).contains(&part.len())
                && !part.starts_with(|first: char| first.is_ascii_digit())
                && part.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_'))
        });
        if is_valid { Ok(Self(name.to_owned())) } else { Err(InvalidInput::Table(name.to_owned())) }
    }

    /// The name as given, with its schema if it has one.
    pub(super) fn name(&self) -> &str {
        &self.0
    }

    /// The schema and the unqualified name.
    pub(super) fn parts(&self) -> (Option<&str>, &str) {
        self.0.split_once('.').map_or((None, &self.0), |(schema, name)| (Some(schema), name))
    }

    /// Replaces the default table name in `sql`. A second occurrence names the advisory lock, and stays, so
    /// that all spellings of one table share a queue.
    pub(super) fn substitute(&self, sql: &str) -> String {
        sql.replacen(TABLE, &self.0, 1)
    }
}

/// The storage type that [`Sql::inspect`] returns if it detects a read-only transaction.
pub(super) const READ_ONLY: &str = "read-only";

/// The SQL for one database. `:name` is a parameter. Every query returns three text columns, of which the
/// last is the transaction ID, or `NULL` if the database has none.
pub(super) struct Sql {
    /// Creates the fence table.
    pub(super) schema: &'static str,
    /// Returns the storage type and the columns of the fence table.
    pub(super) inspect: &'static str,
    /// A fragment of `inspect`, and its replacement for a table name that has a schema.
    pub(super) qualify: (&'static str, &'static str),
    /// Whether `inspect` runs before the upserts. PostgreSQL requires that, because a statement that fails
    /// on a missing table aborts the transaction. The others require the opposite. In MySQL a plain read
    /// establishes the transaction's snapshot, which would hide the previous holder's writes. In SQLite a
    /// transaction that has already read cannot wait for another writer.
    pub(super) inspect_first: bool,
    /// The required storage type.
    pub(super) storage: &'static str,
    /// The accepted column definitions, which can store every key and token.
    pub(super) columns: &'static [&'static str],
    /// Locks the key's row, and stores the token unless the row has a greater one or another domain.
    pub(super) upsert: &'static str,
    /// Returns the stored domain and token. `None` if `upsert` returns them.
    pub(super) select: Option<&'static str>,
    /// Phrases that identify the error of a write in a read-only transaction, where no query can detect one.
    /// Each contains a space, so it cannot match a key that the driver quotes.
    pub(super) read_only_errors: &'static [&'static str],
}

const POSTGRES: Sql = Sql {
    schema: "\
CREATE TABLE ticketing_fence (
    lock_key text PRIMARY KEY,
    domain   text NOT NULL,
    token    numeric(20, 0) NOT NULL
)",
    inspect: "\
SELECT CASE current_setting('transaction_read_only') WHEN 'on' THEN 'read-only' ELSE
       (SELECT CAST(relpersistence AS text) FROM pg_class WHERE oid = to_regclass(CAST(:table AS text))) END AS storage,
       (SELECT string_agg(attname || ' ' || format_type(atttypid, atttypmod) ||
                          CASE WHEN indrelid IS NULL THEN '' ELSE ' PRIMARY KEY' END, ', ' ORDER BY attname)
          FROM pg_attribute LEFT JOIN pg_index ON indrelid = attrelid AND indisprimary AND attnum = ANY (indkey)
         WHERE attrelid = to_regclass(CAST(:table AS text)) AND NOT attisdropped
           AND (attname IN ('lock_key', 'domain', 'token') OR indrelid IS NOT NULL)) AS columns,
       CASE WHEN NOT pg_is_in_recovery() THEN CAST(txid_current() AS text) END AS tx",
    qualify: ("CAST(:table AS text)", "CAST(:schema AS text) || '.' || CAST(:table AS text)"),
    inspect_first: true,
    // Permanent. A crash truncates an unlogged table (`u`), and a temporary one (`t`) is per session.
    storage: "p",
    columns: &["domain text, lock_key text PRIMARY KEY, token numeric(20,0)"],
    // The update provides safety. Shares need it too: above READ COMMITTED, a transaction that has waited for
    // a mere row lock continues with a snapshot that lacks the previous holder's writes.
    //
    // The advisory lock provides fairness, because waiters for a row race for each new version of it. As part
    // of this statement it is taken after the table lock, so it cannot deadlock with `LOCK TABLE`.
    upsert: "\
INSERT INTO ticketing_fence AS fence (lock_key, domain, token)
SELECT :key, :domain, CAST(CAST(:token AS text) AS numeric)
  FROM pg_advisory_xact_lock(hashtextextended('ticketing_fence ' || :key, 0))
ON CONFLICT (lock_key) DO UPDATE
   SET token = CASE WHEN fence.domain = EXCLUDED.domain THEN GREATEST(fence.token, EXCLUDED.token) ELSE fence.token END
RETURNING fence.domain AS domain, CAST(fence.token AS text) AS token, CAST(txid_current() AS text) AS tx",
    select: None,
    read_only_errors: &[],
};

const MYSQL: Sql = Sql {
    schema: "\
CREATE TABLE ticketing_fence (
    lock_key VARBINARY(128) NOT NULL PRIMARY KEY,
    domain   CHAR(32) CHARACTER SET ascii NOT NULL,
    token    BIGINT UNSIGNED NOT NULL
) ENGINE = InnoDB",
    inspect: "\
SELECT (SELECT CAST(engine AS CHAR) FROM information_schema.tables
         WHERE table_schema = DATABASE() AND table_name = :table) AS storage,
       (SELECT CAST(GROUP_CONCAT(LOWER(column_name), ' ', column_type, IF(column_key = 'PRI', ' PRIMARY KEY', '')
                                 ORDER BY column_name SEPARATOR ', ') AS CHAR)
          FROM information_schema.columns
         WHERE table_schema = DATABASE() AND table_name = :table
           AND (column_name IN ('lock_key', 'domain', 'token') OR column_key = 'PRI')) AS columns,
       NULL AS tx",
    qualify: ("DATABASE()", ":schema"),
    inspect_first: false,
    // Other engines are not transactional.
    storage: "InnoDB",
    columns: &[
        "domain char(32), lock_key varbinary(128) PRIMARY KEY, token bigint unsigned",
        // MariaDB also reports a display width, which does not affect the range.
        "domain char(32), lock_key varbinary(128) PRIMARY KEY, token bigint(20) unsigned",
    ],
    upsert: "\
INSERT INTO ticketing_fence (lock_key, domain, token)
VALUES (:key, :domain, CAST(:token AS UNSIGNED))
ON DUPLICATE KEY UPDATE token = IF(domain = :domain, GREATEST(token, CAST(:token AS UNSIGNED)), token)",
    select: Some("\
SELECT domain AS domain, CAST(token AS CHAR) AS token, NULL AS tx
  FROM ticketing_fence WHERE lock_key = :key FOR UPDATE"),
    // The server's error 1792, and the client-side check of MySQL Connector/J.
    read_only_errors: &["READ ONLY transaction", "Connection is read-only"],
};

const SQLITE: Sql = Sql {
    schema: "\
CREATE TABLE ticketing_fence (
    lock_key TEXT NOT NULL PRIMARY KEY,
    domain   TEXT NOT NULL,
    token    TEXT NOT NULL CHECK (length(token) = 20 AND token NOT GLOB '*[^0-9]*')
)",
    inspect: "\
SELECT 'file' AS storage,
       (SELECT group_concat(shape, ', ')
          FROM (SELECT name || ' ' || upper(type) || CASE pk WHEN 0 THEN '' ELSE ' PRIMARY KEY' END AS shape
                  FROM pragma_table_info(:table)
                 WHERE name IN ('lock_key', 'domain', 'token') OR pk > 0 ORDER BY name)) AS columns,
       NULL AS tx",
    qualify: (":table", ":table, :schema"),
    inspect_first: false,
    storage: "file",
    columns: &["domain TEXT, lock_key TEXT PRIMARY KEY, token TEXT"],
    upsert: "\
INSERT INTO ticketing_fence (lock_key, domain, token)
VALUES (:key, :domain, :token)
ON CONFLICT (lock_key) DO UPDATE
   SET token = CASE WHEN domain = EXCLUDED.domain THEN MAX(token, EXCLUDED.token) ELSE token END",
    select: Some(
        "\
SELECT domain AS domain, token AS token, NULL AS tx FROM ticketing_fence WHERE lock_key = :key",
    ),
    read_only_errors: &["readonly database"],
};
