"""The fencing SQL for each database. docs/fencing.md quotes it verbatim."""

from __future__ import annotations

import re
from dataclasses import dataclass

#: The name of the fence table where none is given.
TABLE = "ticketing_fence"


@dataclass(frozen=True)
class Dialect:
    """The SQL for one database. `:name` is a parameter."""

    name: str
    #: Creates the fence table.
    create: str
    #: Returns the fence table's storage type and columns, and the transaction ID if the database has one.
    shape: str
    #: Whether `shape` runs before the token update. PostgreSQL requires that, because a statement that
    #: fails on a missing table aborts the transaction. Elsewhere it must run afterwards: a plain read
    #: fixes the transaction's snapshot, which would hide the previous holder's writes.
    shape_first: bool
    #: The required storage type.
    storage: str
    #: The accepted column definitions, which can store every key and token.
    columns: tuple[str, ...]
    #: Statements that store the token unless the stored one is higher. The last returns the stored
    #: domain and token, and the transaction ID.
    raise_and_look: tuple[str, ...]


POSTGRESQL = Dialect(
    name="postgresql",
    create="""\
CREATE TABLE ticketing_fence (
    lock_key text PRIMARY KEY,
    domain   text NOT NULL,
    token    numeric(20, 0) NOT NULL
)""",
    shape="""\
SELECT (SELECT CAST(relpersistence AS text) FROM pg_class WHERE oid = to_regclass(CAST(:table AS text))) AS storage,
       (SELECT string_agg(attname || ' ' || format_type(atttypid, atttypmod) ||
                          CASE WHEN indrelid IS NULL THEN '' ELSE ' PRIMARY KEY' END, ', ' ORDER BY attname)
          FROM pg_attribute LEFT JOIN pg_index ON indrelid = attrelid AND indisprimary AND attnum = ANY (indkey)
         WHERE attrelid = to_regclass(CAST(:table AS text)) AND NOT attisdropped
           AND (attname IN ('lock_key', 'domain', 'token') OR indrelid IS NOT NULL)) AS columns,
       CAST(txid_current() AS text) AS tx""",
    shape_first=True,
    # Permanent. A crash truncates unlogged tables (`u`), and temporary ones (`t`) are per session.
    storage="p",
    columns=("domain text, lock_key text PRIMARY KEY, token numeric(20,0)",),
    raise_and_look=(
        """\
INSERT INTO ticketing_fence AS fence (lock_key, domain, token)
VALUES (:key, :domain, CAST(CAST(:token AS text) AS numeric))
ON CONFLICT (lock_key) DO UPDATE
   SET token = CASE WHEN fence.domain = EXCLUDED.domain THEN GREATEST(fence.token, EXCLUDED.token) ELSE fence.token END
RETURNING fence.domain AS domain, CAST(fence.token AS text) AS token, CAST(txid_current() AS text) AS tx""",
    ),
)

MYSQL = Dialect(
    name="mysql",
    create="""\
CREATE TABLE ticketing_fence (
    lock_key VARBINARY(128) NOT NULL PRIMARY KEY,
    domain   CHAR(32) CHARACTER SET ascii NOT NULL,
    token    BIGINT UNSIGNED NOT NULL
) ENGINE = InnoDB""",
    shape="""\
SELECT (SELECT CAST(engine AS CHAR) FROM information_schema.tables
         WHERE table_schema = DATABASE() AND table_name = :table) AS storage,
       (SELECT CAST(GROUP_CONCAT(LOWER(column_name), ' ', column_type, IF(column_key = 'PRI', ' PRIMARY KEY', '')
                                 ORDER BY column_name SEPARATOR ', ') AS CHAR)
          FROM information_schema.columns
         WHERE table_schema = DATABASE() AND table_name = :table
           AND (column_name IN ('lock_key', 'domain', 'token') OR column_key = 'PRI')) AS columns,
       NULL AS tx""",
    shape_first=False,
    # Other engines are not transactional.
    storage="InnoDB",
    columns=(
        "domain char(32), lock_key varbinary(128) PRIMARY KEY, token bigint unsigned",
        # MariaDB also reports a display width, which does not affect the range.
        "domain char(32), lock_key varbinary(128) PRIMARY KEY, token bigint(20) unsigned",
    ),
    raise_and_look=(
        """\
INSERT INTO ticketing_fence (lock_key, domain, token)
VALUES (:key, :domain, CAST(:token AS UNSIGNED))
ON DUPLICATE KEY UPDATE token = IF(domain = :domain, GREATEST(token, CAST(:token AS UNSIGNED)), token)""",
        """\
SELECT domain AS domain, CAST(token AS CHAR) AS token, NULL AS tx
  FROM ticketing_fence WHERE lock_key = :key FOR UPDATE""",
    ),
)

SQLITE = Dialect(
    name="sqlite",
    create="""\
CREATE TABLE ticketing_fence (
    lock_key TEXT NOT NULL PRIMARY KEY,
    domain   TEXT NOT NULL,
    token    TEXT NOT NULL CHECK (length(token) = 20 AND token NOT GLOB '*[^0-9]*')
)""",
    shape="""\
SELECT 'file' AS storage,
       (SELECT group_concat(shape, ', ')
          FROM (SELECT name || ' ' || upper(type) || CASE pk WHEN 0 THEN '' ELSE ' PRIMARY KEY' END AS shape
                  FROM pragma_table_info(:table)
                 WHERE name IN ('lock_key', 'domain', 'token') OR pk > 0 ORDER BY name)) AS columns,
       NULL AS tx""",
    shape_first=False,
    storage="file",
    columns=("domain TEXT, lock_key TEXT PRIMARY KEY, token TEXT",),
    raise_and_look=(
        """\
INSERT INTO ticketing_fence (lock_key, domain, token)
VALUES (:key, :domain, :token)
ON CONFLICT (lock_key) DO UPDATE
   SET token = CASE WHEN domain = EXCLUDED.domain THEN MAX(token, EXCLUDED.token) ELSE token END""",
        "SELECT domain AS domain, token AS token, NULL AS tx FROM ticketing_fence WHERE lock_key = :key",
    ),
)

DIALECTS = {"postgresql": POSTGRESQL, "mysql": MYSQL, "mariadb": MYSQL, "sqlite": SQLITE}

_VALID_TABLE_NAME = re.compile(r"[a-z_][a-z0-9_]{0,62}")


def with_table(sql: str, table: str) -> str:
    """Substitutes a custom fence table name into the SQL."""
    if _VALID_TABLE_NAME.fullmatch(table) is None:
        raise ValueError(
            f"invalid fence table name {table!r}: expected 1 to 63 of a-z, 0-9 and _, with no leading digit"
        )
    return sql.replace(TABLE, table)


def schema(dialect: str, *, table: str = TABLE) -> str:
    """Returns the statement that creates the fence table, for `postgresql`, `mysql`, `mariadb` or `sqlite`.

    Use it in a migration, for example. One table serves all keys and any number of applications.

    >>> print(schema("postgresql"))
    CREATE TABLE ticketing_fence (
        lock_key text PRIMARY KEY,
        domain   text NOT NULL,
        token    numeric(20, 0) NOT NULL
    )
    """
    return with_table(get_dialect(dialect).create, table)


def get_dialect(dialect: str) -> Dialect:
    """Looks up a dialect by name."""
    if dialect not in DIALECTS:
        raise ValueError(f"unsupported database {dialect!r}: expected one of {', '.join(DIALECTS)}")
    return DIALECTS[dialect]
