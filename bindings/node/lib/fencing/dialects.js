'use strict';

// The SQL of the fencing rule for each database. It must match docs/fencing.md and the Python SDK exactly.
//
// `create` creates the fence table. `shape` returns the table's storage type, its columns, and the transaction ID if
// the database has one. `raiseAndRead` raises the high-water mark unless it is already higher; its last statement
// returns the stored domain, the stored token and the transaction ID. `:name` is a bind parameter.
//
// `shapeFirst` runs `shape` before the mark is raised. PostgreSQL requires this, because a statement that fails on a
// missing table aborts the transaction. The other databases require the opposite: a plain read would pin the
// transaction's snapshot, and hide the previous holder's writes from the application.

/**
 * The location of the fence.
 *
 * @typedef {object} FenceOptions
 * @property {string | undefined} [table] The name of the fence table. Default: `ticketing_fence`.
 */

const TABLE = 'ticketing_fence';

const postgresql = {
  name: 'postgresql',
  create: `CREATE TABLE ticketing_fence (
    lock_key text PRIMARY KEY,
    domain   text NOT NULL,
    token    numeric(20, 0) NOT NULL
)`,
  shape: `SELECT (SELECT CAST(relpersistence AS text) FROM pg_class WHERE oid = to_regclass(CAST(:table AS text))) AS storage,
       (SELECT string_agg(attname || ' ' || format_type(atttypid, atttypmod) ||
                          CASE WHEN indrelid IS NULL THEN '' ELSE ' PRIMARY KEY' END, ', ' ORDER BY attname)
          FROM pg_attribute LEFT JOIN pg_index ON indrelid = attrelid AND indisprimary AND attnum = ANY (indkey)
         WHERE attrelid = to_regclass(CAST(:table AS text)) AND NOT attisdropped
           AND (attname IN ('lock_key', 'domain', 'token') OR indrelid IS NOT NULL)) AS columns,
       CAST(txid_current() AS text) AS tx`,
  shapeFirst: true,
  // Permanent. A crash truncates an unlogged table (`u`), and other sessions cannot see a temporary one (`t`).
  storage: 'p',
  columns: ['domain text, lock_key text PRIMARY KEY, token numeric(20,0)'],
  raiseAndRead: [
    `INSERT INTO ticketing_fence AS fence (lock_key, domain, token)
VALUES (:key, :domain, CAST(CAST(:token AS text) AS numeric))
ON CONFLICT (lock_key) DO UPDATE
   SET token = CASE WHEN fence.domain = EXCLUDED.domain THEN GREATEST(fence.token, EXCLUDED.token) ELSE fence.token END
RETURNING fence.domain AS domain, CAST(fence.token AS text) AS token, CAST(txid_current() AS text) AS tx`,
  ],
};

const mysql = {
  name: 'mysql',
  create: `CREATE TABLE ticketing_fence (
    lock_key VARBINARY(128) NOT NULL PRIMARY KEY,
    domain   CHAR(32) CHARACTER SET ascii NOT NULL,
    token    BIGINT UNSIGNED NOT NULL
) ENGINE = InnoDB`,
  shape: `SELECT (SELECT CAST(engine AS CHAR) FROM information_schema.tables
         WHERE table_schema = DATABASE() AND table_name = :table) AS storage,
       (SELECT CAST(GROUP_CONCAT(LOWER(column_name), ' ', column_type, IF(column_key = 'PRI', ' PRIMARY KEY', '')
                                 ORDER BY column_name SEPARATOR ', ') AS CHAR)
          FROM information_schema.columns
         WHERE table_schema = DATABASE() AND table_name = :table
           AND (column_name IN ('lock_key', 'domain', 'token') OR column_key = 'PRI')) AS columns,
       NULL AS tx`,
  shapeFirst: false,
  // Other engines are not transactional.
  storage: 'InnoDB',
  columns: [
    'domain char(32), lock_key varbinary(128) PRIMARY KEY, token bigint unsigned',
    // MariaDB also reports a display width, which does not affect the range.
    'domain char(32), lock_key varbinary(128) PRIMARY KEY, token bigint(20) unsigned',
  ],
  raiseAndRead: [
    `INSERT INTO ticketing_fence (lock_key, domain, token)
VALUES (:key, :domain, CAST(:token AS UNSIGNED))
ON DUPLICATE KEY UPDATE token = IF(domain = :domain, GREATEST(token, CAST(:token AS UNSIGNED)), token)`,
    `SELECT domain AS domain, CAST(token AS CHAR) AS token, NULL AS tx
  FROM ticketing_fence WHERE lock_key = :key FOR UPDATE`,
  ],
};

const sqlite = {
  name: 'sqlite',
  create: `CREATE TABLE ticketing_fence (
    lock_key TEXT NOT NULL PRIMARY KEY,
    domain   TEXT NOT NULL,
    token    TEXT NOT NULL CHECK (length(token) = 20 AND token NOT GLOB '*[^0-9]*')
)`,
  shape: `SELECT 'file' AS storage,
       (SELECT group_concat(shape, ', ')
          FROM (SELECT name || ' ' || upper(type) || CASE pk WHEN 0 THEN '' ELSE ' PRIMARY KEY' END AS shape
                  FROM pragma_table_info(:table)
                 WHERE name IN ('lock_key', 'domain', 'token') OR pk > 0 ORDER BY name)) AS columns,
       NULL AS tx`,
  shapeFirst: false,
  storage: 'file',
  columns: ['domain TEXT, lock_key TEXT PRIMARY KEY, token TEXT'],
  raiseAndRead: [
    `INSERT INTO ticketing_fence (lock_key, domain, token)
VALUES (:key, :domain, :token)
ON CONFLICT (lock_key) DO UPDATE
   SET token = CASE WHEN domain = EXCLUDED.domain THEN MAX(token, EXCLUDED.token) ELSE token END`,
    `SELECT domain AS domain, token AS token, NULL AS tx FROM ticketing_fence WHERE lock_key = :key`,
  ],
};

const dialects = { postgresql, mysql, mariadb: mysql, sqlite };

/**
 * Substitutes a custom fence table name into `sql`.
 *
 * @type {(sql: string, table: string) => string}
 */
function withTable(sql, table) {
  if (typeof table !== 'string' || !/^[a-z_][a-z0-9_]{0,62}$/.test(table)) {
    throw new RangeError(`invalid fence table name ${table}: must be 1 to 63 characters of a-z, 0-9 and _, not starting with a digit`);
  }
  return sql.replaceAll(TABLE, table);
}

/**
 * Returns the statement that creates the fence table, for a migration. One table serves all keys and any number of
 * applications.
 *
 * @param {'postgresql' | 'mysql' | 'mariadb' | 'sqlite'} database
 * @param {FenceOptions} [options]
 */
function schema(database, options = {}) {
  const { table = TABLE } = options;
  if (!Object.hasOwn(dialects, database)) {
    throw new RangeError(`unsupported database ${database}: must be one of ${Object.keys(dialects).join(', ')}`);
  }
  return withTable(dialects[database].create, table);
}

module.exports = { TABLE, dialects, withTable, schema };
