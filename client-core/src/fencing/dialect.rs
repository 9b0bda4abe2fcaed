//! The fence table of each database, and the query that validates it.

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

    /// Replaces the default table name in `sql`, also inside quotes.
    pub(super) fn substitute(&self, sql: &str) -> String {
        sql.replace(TABLE, &self.0)
    }
}

/// The storage type that [`Sql::inspect`] returns if it detects a read-only transaction.
pub(super) const READ_ONLY: &str = "read-only";

/// The SQL for one database. `:name` is a parameter. Every query of a guard returns three text columns.
pub(super) struct Sql {
    /// Creates the fence table.
    pub(super) schema: &'static str,
    /// Returns the storage type and the columns of the fence table.
    pub(super) inspect: &'static str,
    /// A fragment of `inspect`, and its replacement for a table name that has a schema.
    pub(super) qualify: (&'static str, &'static str),
    /// The required storage type.
    pub(super) storage: &'static str,
    /// The accepted column definitions, which can store every key and token.
    pub(super) columns: &'static [&'static str],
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
    // Some drivers have it planned for every guard, which costs more than its execution. It therefore has no join, and
    // `OFFSET 0` makes the planner look up the table and its primary key once.
    inspect: "\
SELECT CASE current_setting('transaction_read_only') WHEN 'on' THEN 'read-only' ELSE
       (WITH RECURSIVE part (id) AS (
          SELECT CAST(rel AS oid)
          UNION ALL SELECT unnest(ARRAY(SELECT inhrelid FROM pg_inherits WHERE inhparent = id)) FROM part)
        SELECT max((SELECT CAST(relpersistence AS text) FROM pg_class WHERE oid = id)) FROM part) END AS storage,
       array_to_string(ARRAY(
         SELECT concat(attname, ' ', format_type(atttypid, atttypmod),
                       (SELECT concat(' COLLATE ', collname) FROM pg_collation WHERE oid = nullif(attcollation, 100)
                           AND to_json(pg_collation) ->> 'collisdeterministic' = 'false'),
                       CASE WHEN attnum = ANY (pk) THEN ' PRIMARY KEY' END)
           FROM pg_attribute
          WHERE attrelid = rel AND NOT attisdropped AND (attname IN ('lock_key', 'domain', 'token') OR attnum = ANY (pk))
          ORDER BY attname), ', ') AS columns,
       NULL AS tx
  FROM (SELECT rel, (SELECT indkey FROM pg_index WHERE indrelid = rel AND indisprimary) AS pk
          FROM to_regclass(CAST(:table AS text)) AS rel OFFSET 0) AS fence",
    qualify: ("CAST(:table AS text)", "CAST(:schema AS text) || '.' || CAST(:table AS text)"),
    // Permanent. A crash truncates an unlogged table or partition (`u`), and a temporary one (`t`) is per session.
    storage: "p",
    // A nondeterministic collation would merge keys. The default one, with OID 100, is always deterministic.
    // `to_json` reads a column that PostgreSQL 11 lacks.
    columns: &["domain text, lock_key text PRIMARY KEY, token numeric(20,0)"],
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
    // Other engines are not transactional.
    storage: "InnoDB",
    columns: &[
        "domain char(32), lock_key varbinary(128) PRIMARY KEY, token bigint unsigned",
        // MariaDB also reports a display width, which does not affect the range.
        "domain char(32), lock_key varbinary(128) PRIMARY KEY, token bigint(20) unsigned",
        // Rails' `schema.rb` has no fixed-length strings, so a table that is loaded from it has a `varchar`.
        "domain varchar(32), lock_key varbinary(128) PRIMARY KEY, token bigint unsigned",
        "domain varchar(32), lock_key varbinary(128) PRIMARY KEY, token bigint(20) unsigned",
    ],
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
          FROM (SELECT name || ' ' || upper(type) || CASE pk WHEN 0 THEN '' ELSE ' PRIMARY KEY' END ||
                       coalesce((SELECT ' COLLATE ' || part.coll
                                   FROM pragma_index_list(:table, NULL) AS list, pragma_index_xinfo(list.name, NULL) AS part
                                  WHERE list.origin = 'pk' AND part.name = info.name AND upper(part.coll) <> 'BINARY'), '') AS shape
                  FROM pragma_table_info(:table, NULL) AS info
                 WHERE name IN ('lock_key', 'domain', 'token') OR pk > 0 ORDER BY name)) AS columns,
       NULL AS tx",
    qualify: (", NULL)", ", :schema)"),
    storage: "file",
    columns: &["domain TEXT, lock_key TEXT PRIMARY KEY, token TEXT"],
    read_only_errors: &["readonly database"],
};
